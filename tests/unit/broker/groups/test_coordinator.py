"""The coordinator: timers, bounds and the log of committed offsets, over a real store."""

import asyncio
import json
from collections.abc import AsyncIterator, Mapping
from pathlib import Path
from typing import Any

import pytest
from msgspec.structs import replace
from tests.contract.stores import Bench, append
from tests.unit.broker.groups.classic.scene import request, subscription
from tests.unit.broker.groups.coordinators import LOG, NOBODY, ORDERS, classic, coordinating

from logmq.broker.groups import coordinator, group_type, offsets
from logmq.broker.groups.caller import Caller
from logmq.broker.groups.classic.group import GroupState
from logmq.broker.groups.coordinator import GroupCoordinator
from logmq.broker.groups.offsets import OffsetEntry, StoredOffset
from logmq.broker.groups.refusal import GroupRefusal
from logmq.broker.groups.subscription import subscribed_topics
from logmq.broker.tables import table as tables
from logmq.config import Config
from logmq.errors import InvalidGroupName, Throttled
from logmq.limits import KIB
from logmq.model import OFFSETS_TOPIC, TopicPartition
from logmq.storage.engine import Appending, AppendResult


@pytest.fixture
async def groups(tmp_path: Path) -> AsyncIterator[GroupCoordinator]:
    async with coordinating(tmp_path, Bench()) as made:
        yield made


async def test_the_timer_ends_sessions(tmp_path: Path) -> None:
    """A silent member expires without any request, when the group's timer fires."""
    bench = Bench()
    async with coordinating(tmp_path, bench) as groups:
        await classic(groups).join("g", replace(request("a"), session_timeout_ms=1_000))
        for _, timer in list(classic(groups).timers.values()):
            bench.clock.ms += 2_000
            timer._run()  # instead of waiting for the loop
        assert groups.describe("g").state is GroupState.EMPTY
        assert not classic(groups).timers and classic(groups).size == 0


async def test_members_of_all_groups_are_bounded(groups: GroupCoordinator, monkeypatch: pytest.MonkeyPatch) -> None:
    """At the size limit for the members of all groups, no group accepts a new member until one leaves."""
    size = request("a").size
    monkeypatch.setattr(group_type, "GROUPS_SIZE_MAX", 2 * size)
    await classic(groups).join("g", request("a"))
    await classic(groups).join("h", request("b"))
    assert (await classic(groups).join("i", request("c"))).refusal is GroupRefusal.GROUP_FULL
    grown = request("x", "a", protocols=(("range", subscription("orders", user_data=b"more")),))
    assert (await classic(groups).join("g", grown)).refusal is GroupRefusal.GROUP_FULL
    assert classic(groups).leave("g", [Caller("a")]) == [None]
    assert (await classic(groups).join("i", request("c"))).refusal is None


async def test_ids_that_were_given_out_are_bounded(groups: GroupCoordinator, monkeypatch: pytest.MonkeyPatch) -> None:
    """Clients that ask for member ids and never return take no more memory than members."""
    monkeypatch.setattr(group_type, "GROUPS_SIZE_MAX", 10_000)
    asked = [replace(request(f"m{number}"), requires_member_id=True) for number in range(100)]
    refusals = [(await classic(groups).join("g", one)).refusal for one in asked]
    assert refusals[0] is GroupRefusal.MEMBER_ID_REQUIRED and refusals[-1] is GroupRefusal.GROUP_FULL


async def test_groups_are_bounded(groups: GroupCoordinator, monkeypatch: pytest.MonkeyPatch) -> None:
    """At the limit on groups, new ones can neither be joined nor committed to; existing ones continue."""
    monkeypatch.setattr(coordinator, "GROUP_COUNT_MAX", 1)
    await classic(groups).join("g", request("a"))
    await groups.commit("h", NOBODY, -1, {ORDERS: StoredOffset(1, 0)})
    assert (await classic(groups).join("i", request("c"))).refusal is GroupRefusal.GROUP_FULL
    with pytest.raises(Throttled):
        await groups.commit("i", NOBODY, -1, {ORDERS: StoredOffset(1, 0)})
    assert await groups.commit("h", NOBODY, -1, {ORDERS: StoredOffset(2, 0)}) is None


@pytest.mark.parametrize("name", ["", "g" * 250, "ü" * 125])
async def test_names(groups: GroupCoordinator, name: str) -> None:
    """A group's name has 1 to 249 bytes, with any characters."""
    with pytest.raises(InvalidGroupName):
        await groups.commit(name, NOBODY, -1, {})
    assert (await classic(groups).join("a group, ü!", request("a"))).refusal is None


async def test_commits_at_the_same_time(tmp_path: Path) -> None:
    """Overlapping commits are stored in the order of their calls, also in the log."""
    bench = Bench()
    async with coordinating(tmp_path, bench) as groups:
        await asyncio.gather(
            *[groups.commit("g", NOBODY, -1, {ORDERS: StoredOffset(number, 0)}) for number in range(200)]
        )
        assert groups.offsets.get("g", ORDERS) == StoredOffset(199, 0)
    async with coordinating(tmp_path, bench) as groups:
        assert groups.offsets.get("g", ORDERS) == StoredOffset(199, 0)


async def test_the_log_is_compacted(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    """The log of offsets does not grow with the number of commits, and compaction loses no offset."""
    monkeypatch.setattr(tables, "OFFSETS_LOG_SIZE_MIN", 16 * KIB)
    bench = Bench()
    expected: dict[str, Mapping[TopicPartition, StoredOffset]] = {}
    async with coordinating(tmp_path, bench) as groups:
        await groups.commit("still", NOBODY, -1, {ORDERS: StoredOffset(1, 0, "kept")})
        for number in range(2_000):
            await groups.commit(f"g{number % 5}", NOBODY, -1, {ORDERS: StoredOffset(number, 0, "m", 4)})
        await groups.delete("g0")
        table = groups.offsets
        expected = {name: dict(table.of_group(name)) for name in table.groups()}
        bounds = table.store.bounds(LOG)
        assert 0 < bounds.high_watermark - bounds.log_start_offset < 64 * KIB
    async with coordinating(tmp_path, bench) as groups:
        assert {name: dict(groups.offsets.of_group(name)) for name in groups.offsets.groups()} == expected
        assert set(expected) == {"still", "g1", "g2", "g3", "g4"}


async def test_the_log_is_compacted_while_groups_commit(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    """The log of offsets stays short even if a commit is in progress at any time, and no offset is lost."""
    monkeypatch.setattr(tables, "OFFSETS_LOG_SIZE_MIN", 4 * KIB)
    bench = Bench()
    async with coordinating(tmp_path, bench) as groups:
        append = groups.offsets.store.append

        async def slowly(appending: Appending) -> list[AppendResult]:
            results = await appending
            for _ in range(10):
                await asyncio.sleep(0)
            return results

        monkeypatch.setattr(groups.offsets.store, "append", lambda appends, **how: slowly(append(appends, **how)))
        commits = []
        for number in range(1_000):
            commit = groups.commit(f"g{number % 5}", NOBODY, -1, {ORDERS: StoredOffset(number, 0)})
            commits.append(asyncio.ensure_future(commit))
            await commits[max(0, number - 5)]  # so that a slow disk slows down the commits, too
        await asyncio.gather(*commits)
        bounds = groups.offsets.store.bounds(LOG)
        assert bounds.high_watermark - bounds.log_start_offset < 32 * KIB
    async with coordinating(tmp_path, bench) as groups:
        assert [groups.offsets.get(f"g{number}", ORDERS) for number in range(5)] == [
            StoredOffset(995 + number, 0) for number in range(5)
        ]


async def test_the_log_of_an_empty_table(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    """A log whose groups are all gone is compacted, too, and can be read back."""
    monkeypatch.setattr(tables, "OFFSETS_LOG_SIZE_MIN", 100)
    bench = Bench()
    async with coordinating(tmp_path, bench) as groups:
        await groups.commit("g", NOBODY, -1, {ORDERS: StoredOffset(1, 0, "m" * 200)})
        await groups.delete("g")
        compacting = groups.offsets._snapshotting
        assert compacting is not None
        await compacting
    async with coordinating(tmp_path, bench) as groups:
        assert groups.offsets.groups() == []


async def test_a_damaged_log_of_offsets(tmp_path: Path, caplog: pytest.LogCaptureFixture) -> None:
    """A damaged range in the log of offsets loses the commits in it, which is logged; all others are kept."""
    bench = Bench()
    async with coordinating(tmp_path, bench) as groups:
        for number in range(1_000):
            await groups.commit(f"g{number:04}", NOBODY, -1, {ORDERS: StoredOffset(number, 0)})
    log = tmp_path / f"{OFFSETS_TOPIC}.log"
    data = bytearray(log.read_bytes())
    data[len(data) // 2] ^= 0x10
    log.write_bytes(data)
    async with coordinating(tmp_path, bench) as groups:
        found = {name: groups.offsets.get(name, ORDERS) for name in groups.offsets.groups()}
    assert found["g0000"] == StoredOffset(0, 0) and found["g0999"] == StoredOffset(999, 0)
    assert 500 < len(found) < 1_000
    assert "rows of a table cannot be read" in caplog.text


async def test_a_transaction_commits_for_a_member_that_it_does_not_name(groups: GroupCoordinator) -> None:
    """Older clients cannot name it. Without a transaction, only members may commit."""
    await classic(groups).join("g", request("a1"))
    offsets = {ORDERS: StoredOffset(5, 0)}
    assert await groups.commit("g", NOBODY, -1, offsets) is GroupRefusal.UNKNOWN_MEMBER
    assert await groups.commit("g", Caller("a2"), 1, offsets, producer_id=7) is GroupRefusal.UNKNOWN_MEMBER
    assert await groups.commit("g", NOBODY, -1, offsets, producer_id=7) is None


async def test_members_hear_of_a_generation_when_it_is_stored(groups: GroupCoordinator) -> None:
    """Members receive no assignment that would be lost in a restart of the broker."""
    await classic(groups).join("g", request("a"))
    table = groups.offsets
    stored, store = [], table.store_membership

    async def slowly(group: str, membership: Mapping[str, object] | None) -> None:
        await asyncio.sleep(0)
        await store(group, membership)
        stored.append(group)

    table.store_membership = slowly  # type: ignore[method-assign]
    answer = await classic(groups).sync("g", Caller("a"), 1, [("a", b"mine")])
    assert (answer.assignment, stored) == (b"mine", ["g"])


async def test_a_restart_while_the_members_are_being_stored(groups: GroupCoordinator) -> None:
    """A static member that takes its place back meanwhile is answered when its new id is stored, not before."""
    await classic(groups).join("g", request("a1", instance_id="a"))
    table = groups.offsets
    stored: list[str] = []
    store, released = table.store_membership, asyncio.Event()

    async def slowly(group: str, membership: Mapping[str, Any] | None) -> None:
        await released.wait()
        await store(group, membership)
        assert membership is not None
        stored.append(membership["members"][0]["member_id"])

    table.store_membership = slowly  # type: ignore[method-assign]
    first = asyncio.ensure_future(classic(groups).sync("g", Caller("a1"), 1, [("a1", b"mine")]))
    await asyncio.sleep(0)
    second = asyncio.ensure_future(classic(groups).join("g", request("a2", instance_id="a")))
    await asyncio.sleep(0)
    assert not first.done() and not second.done()
    released.set()
    assert ((await second).member_id, stored) == ("a2", ["a1", "a2"])
    assert (await first).refusal is None


async def test_memberships_survive_compaction(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    """A compacted log begins with the current members, without those that have left."""
    monkeypatch.setattr(tables, "OFFSETS_LOG_SIZE_MIN", 4 * KIB)
    bench = Bench()
    async with coordinating(tmp_path, bench) as groups:
        for name in ("g", "h"):
            await classic(groups).join(name, request(f"{name}1"))
            await classic(groups).sync(name, Caller(f"{name}1"), 1, [(f"{name}1", b"mine")])
        classic(groups).leave("h", [Caller("h1")])
        for number in range(500):
            await groups.commit("other", NOBODY, -1, {ORDERS: StoredOffset(number, 0)})
        assert groups.offsets.store.bounds(LOG).log_start_offset > 0
    async with coordinating(tmp_path, bench) as groups:
        assert list(groups.offsets.memberships()) == ["g"]
        groups.start()
        assert classic(groups).heartbeat("g", Caller("g1"), 1) is None


async def test_records_without_the_new_fields(tmp_path: Path) -> None:
    """Offsets that were stored before metadata and leader epochs existed are read without them."""
    bench = Bench()
    async with coordinating(tmp_path, bench) as groups:
        line = b'{"group":"g","topic":"orders","partition":0,"offset":4711,"committed_ms":5}'
        await groups.offsets.store.append([append(LOG, line)])
    async with coordinating(tmp_path, bench) as groups:
        assert groups.offsets.get("g", ORDERS) == StoredOffset(4711, 5, "", -1)


@pytest.mark.parametrize("text", ["billing", 'a "group"\\', "ü\u2028\U0001f600", "\n\x00\x7f", "\udcff"])
@pytest.mark.parametrize("epoch", [-1, 0, 7])
def test_records_are_json(text: str, epoch: int) -> None:
    """Any name and metadata is stored as JSON that reads back as the same entry."""
    for entry in (
        OffsetEntry(text, None, None),
        OffsetEntry(text, ORDERS, None),
        OffsetEntry(text, ORDERS, StoredOffset(1 << 62, 1_764_000_000_000, text, epoch)),
        OffsetEntry(text, ORDERS, StoredOffset(0, 0, "", epoch)),
    ):
        fields = json.loads(offsets._encode(entry))
        assert offsets._decode(fields) == entry
        assert offsets._encode(entry) == json.dumps(fields, separators=(",", ":")).encode()


async def test_a_commit_under_way_is_not_expired(tmp_path: Path) -> None:
    """An offset whose renewal is in progress is not deleted, even if its old value has expired."""
    bench = Bench(Config(offsets_retention_ms=1_000))
    async with coordinating(tmp_path, bench) as groups:
        await groups.commit("g", NOBODY, -1, {ORDERS: StoredOffset(1, bench.clock.now_ms())})
        bench.clock.ms += 30 * 24 * 3_600_000
        renewed = asyncio.ensure_future(groups.commit("g", NOBODY, -1, {ORDERS: StoredOffset(2, bench.clock.now_ms())}))
        await asyncio.sleep(0)
        await groups.expire()
        await renewed
        assert groups.offsets.get("g", ORDERS) == StoredOffset(2, bench.clock.now_ms())


async def test_offsets_of_topics_that_a_group_no_longer_reads_expire(tmp_path: Path) -> None:
    """Those of the topics that its members read are kept, however old they are (KIP-211)."""
    bench = Bench(Config(offsets_retention_ms=1_000))
    async with coordinating(tmp_path, bench) as groups:
        refunds = TopicPartition("refunds", 0)
        now_ms = bench.clock.now_ms()
        await groups.commit("billing", NOBODY, -1, dict.fromkeys((ORDERS, refunds), StoredOffset(5, now_ms)))
        joined = await classic(groups).join("billing", request("a"))
        bench.clock.ms += 1_001
        await groups.expire()
        assert set(groups.offsets.of_group("billing")) == {ORDERS, refunds}, "the group rebalances"
        await classic(groups).sync("billing", Caller(joined.member_id), joined.generation, [(joined.member_id, b"")])
        await groups.expire()
        assert set(groups.offsets.of_group("billing")) == {ORDERS}


@pytest.mark.parametrize("retention", ["auto", 1_000])
async def test_expiry_gives_others_their_turn(groups: GroupCoordinator, monkeypatch, retention) -> None:
    """Looking through the offsets of very many groups does not block all clients."""
    monkeypatch.setattr("logmq.broker.groups.coordinator.GROUP_COUNT_MAX", 2_000)
    groups.config = Config(offsets_retention_ms=retention)
    for number in range(2_000):
        groups.offsets._set(OffsetEntry(f"g{number}", ORDERS, StoredOffset(0, 0)))
    expiring, turns = asyncio.ensure_future(groups.expire()), 0
    while not expiring.done():
        await asyncio.sleep(0)
        turns += 1
    assert turns > 3


async def test_a_clock_that_is_set_expires_no_offsets(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    """A group without members keeps its offsets for the whole retention time after a start, whatever the date is."""
    bench = Bench(Config(offsets_retention_ms=7 * 24 * 3_600_000))
    async with coordinating(tmp_path, bench) as groups:
        await groups.commit("g", NOBODY, -1, {ORDERS: StoredOffset(1, bench.clock.now_ms())})
        month_ms = 30 * 24 * 3_600_000
        monkeypatch.setattr(bench.clock, "now_ms", lambda: bench.clock.ms + month_ms)
        await groups.expire()
        assert groups.offsets.get("g", ORDERS) is not None
        bench.clock.ms += month_ms
        await groups.expire()
        assert groups.offsets.get("g", ORDERS) is None


@pytest.mark.parametrize(
    ("metadata", "topics"),
    [
        (b"\x00\x00\x00\x00\x00\x00", frozenset()),
        (b"\x00\x01\x00\x00\x00\x01\x00\x01t\x00\x00\x00\x00", frozenset({"t"})),
        (b"", None),
        (b"\x00\x00\x7f\xff\xff\xff", None),
        (b"\x00\x00\xff\xff\xff\xff", None),
        (b"\x00\x00\x00\x00\x00\x01\x00\x09t", None),
        (b"\x00\x00\x00\x00\x00\x01\xff\xfft", None),
        (b"\x00\x00\x00\x00\x00\x01\x00\x01\xff", None),
        (b"\xff\xff\x00\x00\x00\x00", None),
    ],
)
def test_subscriptions(metadata: bytes, topics: frozenset[str] | None) -> None:
    """Topics are read from a consumer's metadata. Anything else is not a subscription, and never raises."""
    assert subscribed_topics(metadata) == topics
