"""G3: the records around a missing commit are served, while its lane waits for the object."""

import asyncio

import pytest
from tests.contract.stores import append
from tests.simulation.cluster.virtual_time import run
from tests.unit.storage.cluster.brokers import Broker
from tests.unit.storage.cluster.recoveries import T, serve, with_topic

from logmq.errors import Damaged, PartitionUnreadable
from logmq.records import frames
from logmq.storage.cluster.formats import CHECKPOINTS, WAL, Piece, ProducerMark, Section
from logmq.storage.cluster.log.damaged_lanes import SalvagedLane, _Commit
from logmq.storage.cluster.log.lane import Lane
from logmq.storage.engine import Role


async def commit(broker: Broker, text: str) -> str:
    """Append to the first partition; returns the object."""
    await broker.put(T[0], text.encode())
    return max(broker.world.names(WAL, late=False))


async def contents(broker: Broker) -> list[str]:
    """The messages of the first partition, and the errors on the way."""
    found: list[str] = []
    offset = 0
    while True:
        try:
            chunk = await broker.member.store.read(T[0], offset, 1)
        except Damaged as damage:
            found.append(f"damaged from {damage.first_offset} to {damage.next_offset}")
            offset = damage.next_offset
            continue
        except PartitionUnreadable:
            return [*found, "unknown"]
        if not chunk.data:
            return found
        found += [payload.decode() for payload in frames.cut(chunk.data, *frames.walk(chunk.data))]
        offset = chunk.next_offset


@pytest.mark.parametrize(
    ("lost", "expected"),
    [
        (["one"], ["old", "damaged from 7 to 14", "two", "six"]),
        (["one", "two"], ["old", "damaged from 7 to 21", "six"]),
        (["six"], ["old", "one", "two", "unknown"]),
        (["one", "six"], ["old", "damaged from 7 to 14", "two", "unknown"]),
    ],
)
def test_the_lane_is_read_only_until_its_objects_are_restored(lost: list[str], expected: list[str]) -> None:
    async def scenario() -> None:
        a = await with_topic()
        names = {text: await commit(a, text) for text in ("one", "two", "six")}
        a.crash()
        kept = {names[text]: a.world.objects.pop(names[text]) for text in lost}

        b = await serve(a.world, "b")
        store = b.member.store
        assert store.leads(T[0])
        assert await contents(b) == expected
        assert isinstance((await store.append([append(T[0], b"new")]))[0], PartitionUnreadable)
        with pytest.raises(PartitionUnreadable):
            await store.trim(T[0], 7)
        assert names[lost[-1]] in store.metrics.problems.messages()[0]

        a.world.objects.update(kept)
        await asyncio.sleep(6)
        await commit(b, "new")
        assert await contents(b) == ["old", "one", "two", "six", "new"]
        assert store.metrics.problems.messages() == []

    run(scenario())


@pytest.mark.parametrize(
    ("lost", "expected"),
    [(["one"], ["old", "damaged from 7 to 14", "two", "six"]), (["one", "two"], ["damaged from 0 to 21", "six"])],
)
def test_what_the_former_leader_never_committed_does_not_fill_a_gap(lost: list[str], expected: list[str]) -> None:
    async def scenario() -> None:
        a = await with_topic()
        a.link.loses_transactions = True
        a.member.store.append([append(T[0], b"bad")])
        await asyncio.sleep(1)
        a.crash()
        b = await serve(a.world, "b")
        names = {text: await commit(b, text) for text in ("one", "two", "six")}
        b.crash()
        a.world.delete([names[text] for text in lost])
        assert await contents(await serve(a.world, "c")) == expected

    run(scenario())


def test_without_its_checkpoint_only_logs_with_later_records_are_served() -> None:
    async def scenario() -> None:
        a = await with_topic()
        await a.member.store.maintenance.checkpoint()
        await commit(a, "one")
        a.crash()
        a.world.delete(a.world.names(CHECKPOINTS, late=False))

        b = await serve(a.world, "b")
        assert await contents(b) == ["damaged from 0 to 7", "one"]
        with pytest.raises(PartitionUnreadable):
            b.member.store.bounds(T[1])

    run(scenario())


def test_a_transaction_whose_marker_may_be_missing_stays_undecided() -> None:
    """It may have been aborted, so the producer's next commit must not make it visible."""
    salvaged = SalvagedLane(Lane(1), has_checkpoint=True)
    for number, role in [(1, Role.PART), (3, Role.PART), (4, Role.COMMIT)]:
        piece = Piece(1, number - 1, number, 0, 10, 0, 0)
        mark = ProducerMark(1, 7, 0, number, 1, number - 1, number, 0, role)
        salvaged.apply(_Commit(Section(1, number, None, [piece], [mark]), f"wal/a/{number}", 0))
    assert salvaged.lane.logs[1].stable_end == 0
    assert not salvaged.known_ends
