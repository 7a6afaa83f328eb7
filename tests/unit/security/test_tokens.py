"""Tokens."""

import asyncio
from typing import cast

import pytest
from tests.support.clocks import MovedClock
from tests.support.security import EntriesInMemory, no_refresh, required_security
from tests.unit.security.surroundings import SlowEntries

from logmq.errors import InvalidTokenName, TokenExists, TooManyTokens, UnknownToken, UnknownUser
from logmq.limits import USER_TOKENS_MAX
from logmq.security.security import Security
from logmq.security.tokens import Tokens
from logmq.storage.engine import Meta

PASSWORD = "correct horse"


async def with_alice(clock: MovedClock) -> Security:
    security = required_security(clock=clock)
    await security.users.add("alice", PASSWORD)
    return security


async def test_a_token_is_recognized_but_not_stored() -> None:
    """It has 256 random bits, is found by its text alone, and what is kept of it is a hash."""
    security = await with_alice(MovedClock(1_000))
    text = await security.tokens.create("alice", "ci")
    found = security.tokens.find(text)
    assert text.startswith("lmq_")
    assert len(text) == 47
    assert found is not None
    assert (found.user, found.name) == ("alice", "ci")
    entries: EntriesInMemory = security.tokens._meta  # type: ignore[assignment]
    assert text not in str(entries.kinds)
    for wrong in ("", text[:-1], text + "x", text[:-1] + ("A" if text[-1] != "A" else "B"), found.hash):
        assert security.tokens.find(wrong) is None


async def test_a_token_ends_on_expiry_revocation_or_user_deletion() -> None:
    """And a user who gets the name later does not get the tokens."""
    clock = MovedClock(1_000)
    security = await with_alice(clock)
    short = await security.tokens.create("alice", "short", clock.ms + 10)
    long = await security.tokens.create("alice", "long")
    revoked = await security.tokens.create("alice", "revoked")
    await security.tokens.revoke("alice", "revoked")
    assert [security.tokens.find(text) is not None for text in (short, long, revoked)] == [True, True, False]
    clock.ms += 10
    assert security.tokens.find(short) is None
    await security.users.delete("alice")  # as Kafka's clients do it, without a look at tokens
    assert security.tokens.find(long) is None
    clock.ms += 10
    await security.users.add("alice", PASSWORD)
    assert security.tokens.find(long) is None
    assert security.tokens.all() == []
    assert security.tokens.find(await security.tokens.create("alice", "long")) is not None


async def test_invalid_requests_are_refused_with_a_reason() -> None:
    """Unknown users and tokens, names that are taken or none, too many."""
    security = await with_alice(MovedClock(1_000))
    tokens = security.tokens
    await tokens.create("alice", "t0")
    with pytest.raises(UnknownUser):
        await tokens.create("bob", "t")
    with pytest.raises(InvalidTokenName):
        await tokens.create("alice", "a/b")
    with pytest.raises(TokenExists):
        await tokens.create("alice", "t0")
    with pytest.raises(UnknownToken):
        await tokens.revoke("alice", "t1")
    for number in range(1, USER_TOKENS_MAX):
        await tokens.create("alice", f"t{number}")
    with pytest.raises(TooManyTokens):
        await tokens.create("alice", "more")
    await security.delete_user("alice")
    assert tokens._by_hash == tokens._by_key == {}


async def test_a_stale_reload_does_not_restore_a_revoked_token() -> None:
    """Whoever looks for changes of other brokers meanwhile does not take this one back."""
    clock = MovedClock(1_000)
    tokens = Tokens(cast(Meta, SlowEntries()), clock, (await with_alice(clock)).users, no_refresh)
    text = await tokens.create("alice", "ci")
    await asyncio.gather(tokens.load(), tokens.revoke("alice", "ci"))
    assert tokens.find(text) is None
