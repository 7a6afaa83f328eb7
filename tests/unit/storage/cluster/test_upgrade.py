"""The protocol number of a cluster, which brokers may join, and the migration of stored formats."""

import asyncio
import json
from base64 import b64decode
from contextlib import nullcontext

import pytest
from tests.simulation.cluster.format_2 import writing_format_2
from tests.simulation.cluster.machine import CONFIG
from tests.simulation.cluster.virtual_time import run
from tests.simulation.cluster.world import World
from tests.unit.storage.cluster.brokers import Broker

from logmq.errors import StartupError
from logmq.model import TopicPartition
from logmq.storage.cluster import formats
from logmq.storage.cluster.formats import BROKERS, CHECKPOINTS, COUNTERS, DRAINS, SEGMENTS, UNSWEPT
from logmq.storage.cluster.log import paging
from logmq.storage.cluster.maintenance import segments
from logmq.storage.cluster.metadata.upgrade import check_members
from logmq.wire.protocol import PREVIOUS_PROTOCOL, PROTOCOL

OLDER_BROKER = {BROKERS + "older": b"{}", DRAINS + "older": b""}
WAIT_S = 3 * CONFIG.cluster_lease_ms / 1000


def older_cluster(world: World, protocol: int = 2) -> World:
    world.commit({}, {COUNTERS: b'{"cluster_id": "c"}'}, ())
    world.put("cluster", b'{"cluster_id": "c", "format": %d}' % protocol)
    return world


def formats_in(world: World) -> tuple[int, set[bytes]]:
    """The format in the mark, and the magics of checkpoints and pages."""
    names = [name for name in world.objects if name.startswith(CHECKPOINTS) or name.endswith(".index")]
    return json.loads(world.objects["cluster"])["format"], {world.objects[name][:4] for name in names}


def test_a_cluster_of_format_2_migrates_with_its_next_checkpoint(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(segments, "_SMALL", 10)
    monkeypatch.setattr(paging, "CLUSTER_TAIL_EXTENTS", 1)

    async def scenario() -> None:
        world = older_cluster(World())
        a = await Broker(world, "a").start()
        await a.create("t")
        with writing_format_2(a.member.store):
            for _ in range(6):
                await a.put(TopicPartition("t", 0), b"one")
                await a.member.store.maintenance.checkpoint()
        assert formats_in(world) == (PROTOCOL, {b"LMC1"})
        assert not world.names(UNSWEPT, late=False)

        a.crash()
        b = await Broker(world, "b").start()
        await b.member.store.maintenance.checkpoint()
        assert formats_in(world) == (PROTOCOL, {b"LMC3", b"LMI1"})

    run(scenario())


def member_with(facts: dict) -> dict[str, bytes]:
    return {BROKERS + "other": json.dumps(facts).encode(), DRAINS + "other": b""}


def test_the_cluster_has_the_number_of_its_lowest_member_and_never_falls() -> None:
    """Meanwhile it writes the newest format of objects, which both numbers know."""
    previous = member_with({"format": PREVIOUS_PROTOCOL})

    async def scenario() -> None:
        world = older_cluster(World())
        world.commit({}, previous, ())
        a = await Broker(world, "a").start()
        await a.member.store.maintain()
        await a.member.store.maintenance.checkpoint()
        assert a.member.membership.protocol == PREVIOUS_PROTOCOL
        assert formats_in(world) == (PREVIOUS_PROTOCOL, {b"LMC3"})

        await asyncio.sleep(WAIT_S)
        world.commit({}, {}, previous)
        await a.member.store.maintain()
        assert a.member.membership.protocol == formats_in(world)[0] == PROTOCOL

        world.commit({}, previous, ())  # that broker will see the mark, and exit
        await a.member.store.maintain()
        assert a.member.membership.protocol == PROTOCOL

    run(scenario())


async def numbers_after(seconds: float, broker: Broker) -> tuple[int, int]:
    """The numbers of the broker and of the mark, after some time and the broker's background work."""
    await asyncio.sleep(seconds)
    await broker.member.store.maintain()
    return broker.member.membership.protocol, formats_in(broker.world)[0]


def test_older_brokers_have_time_to_return_after_all_leases_have_lapsed() -> None:
    async def scenario() -> None:
        a = await Broker(older_cluster(World(), PREVIOUS_PROTOCOL), "a").start()
        assert a.member.membership.protocol == PREVIOUS_PROTOCOL
        assert await numbers_after(WAIT_S - 1, a) == (PREVIOUS_PROTOCOL, PREVIOUS_PROTOCOL)

        a.world.commit({}, member_with({"format": PREVIOUS_PROTOCOL}), ())
        assert await numbers_after(WAIT_S, a) == (PREVIOUS_PROTOCOL, PREVIOUS_PROTOCOL)

    run(scenario())


def test_the_previous_number_rises_if_no_older_broker_returns() -> None:
    """A broker that has joined later follows the mark without a wait of its own."""

    async def scenario() -> None:
        a = await Broker(older_cluster(World(), PREVIOUS_PROTOCOL), "a").start()
        await asyncio.sleep(WAIT_S)
        b = await Broker(a.world, "b").start()
        assert await numbers_after(0, a) == await numbers_after(0, b) == (PROTOCOL, PROTOCOL)

    run(scenario())


@pytest.mark.parametrize("marked", [None, PREVIOUS_PROTOCOL - 1, PROTOCOL])
def test_with_any_other_mark_a_starting_broker_has_its_number_at_once(marked: int | None) -> None:
    async def scenario() -> None:
        a = await Broker(World() if marked is None else older_cluster(World(), marked), "a").start()
        assert a.member.membership.protocol == formats_in(a.world)[0] == PROTOCOL

    run(scenario())


def test_a_broker_whose_own_lease_has_lapsed_does_not_raise_the_number() -> None:
    async def scenario() -> None:
        a = await Broker(older_cluster(World(), PREVIOUS_PROTOCOL), "a").start()
        await asyncio.sleep(WAIT_S)
        a.crash()
        await a.member.store.format_gate.advance()
        assert formats_in(a.world)[0] == PREVIOUS_PROTOCOL

    run(scenario())


def test_the_wait_begins_again_after_an_outage_that_only_this_lease_has_survived() -> None:
    async def scenario() -> None:
        a = await Broker(older_cluster(World(), PREVIOUS_PROTOCOL), "a").start()
        await asyncio.sleep(WAIT_S)
        a.link.faults.lost_request = 1
        await asyncio.sleep(WAIT_S)
        a.link.faults.heal()
        assert await numbers_after(1, a) == (PREVIOUS_PROTOCOL, PREVIOUS_PROTOCOL)
        assert await numbers_after(WAIT_S, a) == (PROTOCOL, PROTOCOL)

    run(scenario())


@pytest.mark.parametrize(
    ("facts", "may_join"),
    [
        ({}, False),
        ({"format": 3, "version": "0.14.1", "debounce": True}, False),
        ({"format": PREVIOUS_PROTOCOL}, True),
        ({"format": PROTOCOL + 1}, True),
        ({"format": PROTOCOL + 2}, False),
    ],
)
def test_a_broker_joins_only_members_whose_number_differs_by_one_at_most(facts: dict, may_join: bool) -> None:
    async def scenario() -> None:
        a = await Broker(older_cluster(World()), "a").start()
        a.world.commit({}, member_with(facts), ())
        with nullcontext() if may_join else pytest.raises(StartupError, match="may differ by one at most"):
            await check_members(a.member.store.leadership.kv)

    run(scenario())


@pytest.mark.parametrize("older", [OLDER_BROKER, member_with({"format": PREVIOUS_PROTOCOL - 1})])
def test_an_older_broker_that_joins_just_before_the_mark_changes_is_noticed(older: dict[str, bytes]) -> None:
    """The older broker has seen the old mark and keeps running, so ours must write nothing."""

    class Racing(World):
        def put(self, name: str, data: bytes) -> None:
            if name == "cluster" and name in self.objects:
                self.commit({}, older, ())
            super().put(name, data)

    async def scenario() -> None:
        world = older_cluster(Racing())
        with pytest.raises(StartupError, match="may differ by one at most"):
            await Broker(world, "a").start()
        assert formats_in(world) == (PROTOCOL, set())

    run(scenario())


def test_an_old_segment_is_collected_if_its_broker_dies_in_its_first_merge(monkeypatch: pytest.MonkeyPatch) -> None:
    """Such a segment is in no block, and is only looked for while a checkpoint of the old format exists."""
    monkeypatch.setattr(segments, "_SMALL", 10)

    async def scenario() -> None:
        class Fatal(World):
            def put(self, name: str, data: bytes) -> None:
                super().put(name, data)
                if name.startswith(SEGMENTS + "a/"):
                    merging.cancel()

        world = older_cluster(Fatal())
        a = await Broker(world, "a").start()
        await a.create("t")
        for _ in range(2):
            await a.put(TopicPartition("t", 0), b"one")
        with writing_format_2(a.member.store):
            await a.member.store.maintenance._checkpoint(merge=False)  # as those brokers did before their first segment
            merging = asyncio.create_task(a.member.store.maintenance.checkpoint())
            await asyncio.wait([merging])
        a.crash()
        assert world.names(SEGMENTS + "a/", late=False)

        b = await Broker(world, "b").start()
        await b.member.store.maintenance.checkpoint()
        assert not world.names(SEGMENTS + "a/", late=False)

    run(scenario())


LEAF = "TE1JMQAAAC+/LPpGkpgABKxzZWdtZW50cy9hLzEABAcKkgAJmAQJrHNlZ21lbnRzL2EvMQQFCBSSAAk="
ROOT = "TE1JMQAAABhna5eKkZoACaRsZWFmO87iB1qXAAoUlAkCAAEA"
CHECKPOINT = (
    "TE1DMwAAABWAMUz1lJGWAQEAX84lILYPkaRyb290gJADkwECkZoBBAkUkJDAgMCVmgAJpHJvb3Qkzv1Y8eEBChSUCQIAAgGUBQEA"
    "AJgECaxzZWdtZW50cy9hLzEEBQgUkgAJkZgECaxzZWdtZW50cy9hLzEEBQgUkgAJkZP7HgA="
)


def test_format_3_can_be_read_for_ever() -> None:
    """A checkpoint of a trimmed log with two levels of pages."""
    header, body = formats.decode_checkpoint(b64decode(CHECKPOINT))
    (log,) = formats.decode_snapshot(b64decode(CHECKPOINT)[body:], header.lanes[0].crc).logs
    (leaf,) = formats.decode_page(b64decode(ROOT), log.paged.root)
    _, extent = formats.decode_page(b64decode(LEAF), leaf)
    assert header.format == 3
    assert (leaf.object, leaf.next_offset, leaf.earliest_ms, leaf.timestamp_ms) == ("leaf", 9, 10, 20)
    assert leaf.totals == formats.Totals(size=9, extent_count=2, gap_count=0, object_count=1)
    assert (extent.first_offset, extent.size, extent.span) == (4, 5, (0, 9))
    assert [log.paged.first] == log.paged.unerased == [extent]
    assert log.paged.date_changes == [formats.DateChange(change_ms=-5, now_ms=30, floor_ms=0)]
