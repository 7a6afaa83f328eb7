"""Rules as they are kept: durable when they hold, and the same after a start."""

import asyncio
from collections.abc import Mapping

import pytest
from tests.support.security import no_refresh

from logmq.errors import InvalidRule, StartupError, TooManyRules, Unavailable
from logmq.security.access_rules import AccessRules, Authorizer
from logmq.security.rule_filter import EVERY_RULE, RuleFilter, exactly
from logmq.security.rule_store import RuleStore
from logmq.storage.engine import Meta
from logmq.wire.acl import parse_rule

READ = parse_rule("allow alice read topic:orders")
WRITE = parse_rule("deny User:* write topic:audit.* 10.0.0.7")


class KeptEntries:
    """`Meta`, as far as rules need it."""

    def __init__(self) -> None:
        self.kept: dict[str, str] = {}
        self.changes: list[int] = []
        self.fails = False

    async def entries(self, kind: str) -> dict[str, str]:
        assert kind == "acl"
        return dict(self.kept)

    async def change_entries(self, kind: str, changes: Mapping[str, str | None]) -> None:
        await asyncio.sleep(0)
        if self.fails:
            raise Unavailable("no room")
        self.changes.append(len(changes))
        for key, value in changes.items():
            if value is None:
                del self.kept[key]
            else:
                self.kept[key] = value


async def opened(meta: KeptEntries) -> tuple[RuleStore, AccessRules]:
    table = AccessRules()
    kept: Meta = meta  # type: ignore[assignment]  # the rest of it has nothing to do with rules
    store = RuleStore(kept, Authorizer(table, lambda _: False), no_refresh)
    await store.reload()
    return store, table


async def test_rules_survive_a_restart() -> None:
    """What was added is found again by who opens the store anew, and what was removed is not."""
    meta = KeptEntries()
    store, _ = await opened(meta)
    assert await store.add([READ, WRITE, READ]) == [READ, WRITE]
    assert await store.add([READ]) == []
    again, table = await opened(meta)
    assert set(table) == {READ, WRITE} == set(again.matching())
    assert await again.remove([exactly(READ), RuleFilter(name="nobody")]) == [[READ], []]
    assert set((await opened(meta))[1]) == {WRITE}


async def test_a_rule_that_was_not_stored_is_not_enforced() -> None:
    """The table never says what a start would not say."""
    meta = KeptEntries()
    store, table = await opened(meta)
    await store.add([WRITE])
    meta.fails = True
    with pytest.raises(Unavailable):
        await store.add([READ])
    with pytest.raises(Unavailable):
        await store.remove([EVERY_RULE])
    assert set(table) == {WRITE}


async def test_concurrent_changes_are_serialized() -> None:
    """A rule that is added and removed at the same time ends in the table as it ends in the store."""
    meta = KeptEntries()
    store, table = await opened(meta)
    await asyncio.gather(*(store.add([READ]) if number % 2 else store.remove([EVERY_RULE]) for number in range(9)))
    assert set(map(str, table)) == set(meta.kept)


async def test_many_changes_are_stored_in_batches() -> None:
    """No transaction is larger than etcd takes, and there is an end to rules."""
    meta = KeptEntries()
    store, table = await opened(meta)
    rules = [parse_rule(f"allow alice read topic:t{number}") for number in range(250)]
    await store.add(rules)
    await store.remove([EVERY_RULE])
    assert meta.changes == [100, 100, 50] * 2
    with pytest.raises(TooManyRules):
        await store.add(parse_rule(f"allow alice read topic:t{number}") for number in range(10_001))
    assert not len(table)


async def test_changes_by_other_brokers_are_loaded() -> None:
    """A reload makes of the table what is kept, and wakes who waits for a change only if there is one."""
    meta = KeptEntries()
    store, table = await opened(meta)
    await store.add([READ])
    version = table.version
    await store.reload()
    assert table.version == version
    meta.kept = {str(WRITE): ""}
    await store.reload()
    assert set(table) == {WRITE}


async def test_a_rule_of_another_version_stops_the_start() -> None:
    """It may deny something: to leave it out would let somebody in."""
    meta = KeptEntries()
    meta.kept["deny alice levitate topic:a *"] = ""
    with pytest.raises(StartupError, match="levitate"):
        await opened(meta)


async def test_a_stray_space_in_a_users_name_is_refused_only_in_a_new_rule() -> None:
    stored = parse_rule("allow alice%20 read topic:orders")
    meta = KeptEntries()
    meta.kept[str(stored)] = ""
    store, _ = await opened(meta)
    assert await store.add([stored]) == []
    assert await store.remove([exactly(stored)]) == [[stored]]

    for user in ("alice%20", "%20alice"):
        with pytest.raises(InvalidRule, match="remove the space"):
            await store.add([READ, parse_rule(f"allow {user} read topic:orders")])
    assert meta.kept == {}
    subjects = [parse_rule(f"allow {user} read topic:orders") for user in ("CN=Ada%20L", "CN=ada\\%20")]
    assert await store.add(subjects) == subjects
