"""Users and what is kept of their passwords."""

import asyncio
from contextlib import suppress
from typing import cast

import pytest
from tests.support.clocks import MovedClock as SetClock
from tests.support.security import EntriesInMemory
from tests.unit.security.surroundings import SlowEntries

from logmq.errors import InvalidPassword, InvalidUserName, LastSuperuser, UnknownUser, UserExists
from logmq.limits import PASSWORD_SIZE_MAX
from logmq.runtime.clock import SYSTEM_CLOCK, Clock
from logmq.security.credentials import Credential, Mechanism
from logmq.security.hashing import Hashing
from logmq.security.users import Users
from logmq.storage.engine import Meta

PASSWORD = "correct horse"


async def users_over(meta: EntriesInMemory, clock: Clock = SYSTEM_CLOCK, gone: list[str] | None = None) -> Users:
    """Loaded users, which add the name of each deleted one to `gone`."""
    users = Users(cast(Meta, meta), clock, Hashing(), ([] if gone is None else gone).append)
    await users.load()
    return users


async def test_a_user_survives_a_restart_without_its_password_being_stored() -> None:
    """Another process knows it, with both mechanisms; nothing that is kept holds the password."""
    meta = EntriesInMemory()
    await (await users_over(meta)).add("alice", PASSWORD, superuser=True)
    again = await users_over(meta)
    user = again.get("alice")
    assert user is not None
    assert set(user.credentials) == set(Mechanism)
    assert user.password is not None
    assert user.password.find_match(PASSWORD)
    assert not user.password.find_match(PASSWORD + " ")
    assert again.is_superuser("alice")
    assert PASSWORD not in str(meta.kinds)


@pytest.mark.parametrize("name", ["", "a b", "a:b", "a;b", "CN=alice", "a" * 129, "ä", "anonymous", "a/b", "a\n"])
async def test_ambiguous_names_are_refused(name: str) -> None:
    """No user is called like a certificate's subject, or like those without a name."""
    users = await users_over(EntriesInMemory())
    with pytest.raises(InvalidUserName):
        await users.add(name, PASSWORD)


@pytest.mark.parametrize("password", ["", "1234567", "a" * (PASSWORD_SIZE_MAX + 1), "a password\n", "with\0nul0"])
async def test_an_invalid_password_is_refused_and_not_echoed(password: str) -> None:
    """The reason does not hold it: reasons are shown and logged."""
    users = await users_over(EntriesInMemory())
    with pytest.raises(InvalidPassword) as refused:
        await users.add("alice", password)
    assert not password or password not in str(refused.value)


async def test_adding_or_deleting_a_user_twice_fails() -> None:
    """The second time says why not; whoever listens is told of the end."""
    gone: list[str] = []
    users = await users_over(EntriesInMemory(), gone=gone)
    await users.add("alice", PASSWORD)
    with pytest.raises(UserExists):
        await users.add("alice", PASSWORD)
    await users.delete("alice")
    assert gone == ["alice"]
    with pytest.raises(UnknownUser):
        await users.delete("alice")
    with pytest.raises(UnknownUser):
        await users.set_password("alice", PASSWORD)


async def test_a_recreated_user_is_a_different_user() -> None:
    """Its predecessor's sessions end, even if no broker but the one that was asked saw the time in between."""
    meta, clock = EntriesInMemory(), SetClock()
    gone: list[str] = []
    here, there = await users_over(meta, clock), await users_over(meta, clock, gone)
    await here.add("bob", PASSWORD)
    await there.load()
    await here.set_password("bob", "another horse")
    await there.load()
    assert gone == []
    await here.delete("bob")
    clock.ms += 1
    await here.add("bob", PASSWORD)
    await there.load()
    assert gone == ["bob"]


async def test_changes_by_other_brokers_are_loaded() -> None:
    """Users that are gone are told of, new ones are there, and one that has not changed stays the same object."""
    meta, gone = EntriesInMemory(), list[str]()
    here, there = await users_over(meta), await users_over(meta, gone=gone)
    await here.add("alice", PASSWORD)
    await here.add("bob", PASSWORD)
    await there.load()
    before = there.get("alice")
    await here.delete("bob")
    await there.load()
    assert there.get("alice") is before
    assert gone == ["bob"]
    await here.set_password("alice", "another horse")
    await there.load()
    assert there.get("alice") == here.get("alice") != before


async def test_credentials_are_added_and_removed_individually() -> None:
    """As Kafka's clients change them: the first one makes the user, the last one takes it away."""
    users = await users_over(EntriesInMemory())
    one, other = (Credential.of_password(mechanism, PASSWORD) for mechanism in Mechanism)
    await users.alter_credentials("alice", [one], [])
    await users.alter_credentials("alice", [other], [])
    await users.alter_credentials("alice", [], [Mechanism.SHA_256])
    user = users.get("alice")
    assert user is not None
    assert user.credentials == {Mechanism.SHA_512: other}
    assert user.password == other
    with pytest.raises(UnknownUser):
        await users.alter_credentials("alice", [], [Mechanism.SHA_256])
    await users.alter_credentials("alice", [], [Mechanism.SHA_512])
    assert users.get("alice") is None


async def test_a_stale_reload_does_not_restore_a_deleted_user() -> None:
    """Whoever looks for changes of other brokers meanwhile does not take this one back."""
    users = Users(cast(Meta, SlowEntries()), SYSTEM_CLOCK, Hashing())
    await users.add("alice", PASSWORD)
    await asyncio.gather(users.load(), users.delete("alice"))
    assert users.get("alice") is None


@pytest.mark.parametrize(
    ("named", "flagged", "is_last"),
    [
        ((), ["ada"], True),
        (("ada",), [], True),
        (("nobody",), ["ada"], True),
        (("bob",), ["ada"], False),
        (("ada",), ["bob"], False),
        (("CN=admin",), ["ada"], False),
        ((), [], False),
        (None, ["ada"], False),
    ],
)
async def test_the_last_superuser_stays(named: tuple[str, ...] | None, flagged: list[str], is_last: bool) -> None:
    """A name in the setting counts only if it is a user's or a certificate's."""
    users = Users(cast(Meta, EntriesInMemory()), SYSTEM_CLOCK, Hashing(), named_superusers=named)
    for name in ("ada", "bob"):
        await users.add(name, PASSWORD, superuser=name in flagged)

    with suppress(LastSuperuser):
        await users.delete("ada")
    assert (users.get("ada") is not None) == is_last
