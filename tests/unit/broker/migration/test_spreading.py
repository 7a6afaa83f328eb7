"""A migration into a cluster spreads groups, transactional ids and queues over several coordinators."""

from collections.abc import AsyncIterator, Callable
from contextlib import asynccontextmanager
from pathlib import Path

import pytest
from tests.support.brokers import core_on
from tests.support.clocks import MovedClock
from tests.unit.broker.migration.interrupting import Interrupted, after, nothing
from tests.unit.broker.migration.sides import ClusterSide, LocalSide, plain, put, topic
from tests.unit.broker.queues.rig import TOPIC, Rig

from logmq.broker.groups.entries import StoredOffset
from logmq.broker.groups.offsets import CommittedOffsets
from logmq.broker.migration.migration import LostRange, Migration
from logmq.broker.migration.spreading import TABLES
from logmq.broker.queues.storing import state_log
from logmq.broker.tables.coordinators import index_of
from logmq.config import Config
from logmq.errors import MigrationRefused, OffsetsLost
from logmq.model import OFFSETS_TOPIC, TRANSACTIONS_TOPIC, Format, TopicPartition
from logmq.wire.jobs import Outcome

COUNT = 4
NAMES = [f"name-{number}" for number in range(6)]
"""Of groups and of transactional ids. Every partition gets at least one."""
PARTITION = TopicPartition(TOPIC, 0)
OFFSETS = TopicPartition(OFFSETS_TOPIC, 0)

Location = LocalSide | ClusterSide


@pytest.fixture
def directory(tmp_path: Path) -> LocalSide:
    return LocalSide(tmp_path / "data", MovedClock())


@pytest.fixture
def cluster(directory: LocalSide) -> ClusterSide:
    return ClusterSide(directory.clock)


@asynccontextmanager
async def running(location: Location) -> AsyncIterator[Rig]:
    async with location.open() as side, core_on(side.meta, side.store, Config(), location.clock) as core:
        rig = Rig()
        rig.broker = core.broker
        rig.clock = location.clock
        yield rig


async def migrate(
    source: Location, target: Location, count: int = COUNT, advance: Callable[[int], None] = nothing
) -> list[LostRange]:
    async with source.open() as old, target.open() as new:
        migration = Migration(old, new, count)
        await migration.begin()
        await migration.copy(advance)
        lost = await migration.compare(nothing)
        await migration.finish()
        return lost


async def partition_counts(location: Location) -> set[int]:
    async with location.open() as side:
        return {one.partition_count for one in await side.topics() if one.name in TABLES}


async def fill(rig: Rig, monkeypatch: pytest.MonkeyPatch) -> None:
    """Give every name committed offsets, a queue with a failed job, and an open transaction that commits an offset."""
    await rig.create()
    await rig.send(b"job")
    transactions, groups = rig.broker.transactions, rig.broker.group_admin
    await transactions.coordinators.open()
    for number, name in enumerate(NAMES):
        await groups.commit(name, {PARTITION: StoredOffset(number, rig.clock.now_ms())})
        producer = await transactions.begin(name, 60_000)
        decision = await transactions.take_part(name, producer, group=name, adds=True)
        pending = StoredOffset(100 + number, rig.clock.now_ms(), last_decision=decision)
        await groups.commit(name, {PARTITION: pending}, producer.producer_id)
        with monkeypatch.context() as patch:
            if number == 2:  # so that some queues are in a snapshot, and others follow it
                patch.setattr(state_log, "QUEUE_LOG_SIZE_MIN", 0)
            (job,) = await rig.take(group=f"queue-{name}")
            await rig.ack(job, outcome=Outcome.RETRY, duration_ms=3_600_000, reason=f"{name} is busy")


async def state_of(rig: Rig) -> dict[str, object]:
    broker, found = rig.broker, {}
    for name in NAMES:
        (job,) = await broker.queues.jobs(f"queue-{name}", TOPIC, "delayed")
        assert (job.attempts, job.error) == (1, f"{name} is busy")
        (transaction,) = [row for row in broker.transactions.of(name).rows() if row.id == name]
        found[name] = dict(broker.groups.offsets_of(name)), broker.groups.pending_offsets(name), transaction, job
    return found


@pytest.mark.parametrize("count", [COUNT, 1], ids=["spread", "as earlier versions did"])
async def test_coordinators_find_their_state_in_the_cluster_and_back(
    directory: LocalSide, cluster: ClusterSide, tmp_path: Path, monkeypatch: pytest.MonkeyPatch, count: int
) -> None:
    """Offsets, queues and open transactions are unchanged after each migration, and the transactions can commit."""
    assert len({index_of(name, COUNT) for name in NAMES}) == COUNT
    async with running(directory) as rig:
        await fill(rig, monkeypatch)
        expected = await state_of(rig)
    back, again = LocalSide(tmp_path / "back", directory.clock), ClusterSide(directory.clock)
    for source, target, asked, has in (
        (directory, cluster, count, count),
        (cluster, back, 1, count),
        (back, again, COUNT, COUNT),
    ):
        assert await migrate(source, target, asked) == []
        assert await partition_counts(target) == {has}
        async with running(target) as rig:
            assert await state_of(rig) == expected
    async with running(again) as rig:
        for row in rig.broker.transactions.rows():
            await rig.broker.transactions.end(row.id, row.identity, commit=True)
        offsets = await rig.broker.group_admin.offsets(NAMES)
        assert [offsets[name][PARTITION].offset for name in NAMES] == list(range(100, 106))


async def test_a_resumed_migration_spreads_the_tables_again(
    directory: LocalSide, cluster: ClusterSide, monkeypatch: pytest.MonkeyPatch
) -> None:
    """It also copies what the source has stored since the interruption, and no log ends before the source's."""
    async with running(directory) as rig:
        await fill(rig, monkeypatch)
    with pytest.raises(Interrupted):
        await migrate(directory, cluster, advance=after(2500))
    async with running(directory) as rig:
        await rig.broker.group_admin.commit(NAMES[0], {PARTITION: StoredOffset(1, rig.clock.now_ms())})
        expected = await state_of(rig)
        end = rig.broker.records.bounds(TopicPartition(TRANSACTIONS_TOPIC, 0)).high_watermark
    await migrate(directory, cluster)
    async with running(cluster) as rig:
        assert await state_of(rig) == expected
        parts = rig.broker.topics.get(TRANSACTIONS_TOPIC).partitions()
        assert min(rig.broker.records.bounds(part).log_start_offset for part in parts) >= end > 0


async def test_a_new_topic_of_the_source_may_not_take_a_log_id_of_the_target(
    directory: LocalSide, cluster: ClusterSide
) -> None:
    """The target has given the next ids to partitions of its own, so the migration cannot resume."""
    async with directory.open() as old, cluster.open() as new:
        await topic(old, OFFSETS_TOPIC, Format.PLAIN)
        await Migration(old, new, COUNT).begin()
        await topic(old, "later", Format.PLAIN)
        with pytest.raises(MigrationRefused, match="'later' of the source has changed"):
            await Migration(old, new, COUNT).begin()


async def test_decisions_and_damage_reach_every_partition(directory: LocalSide, cluster: ClusterSide) -> None:
    """Any group may be part of a transaction, and any group's offsets may have been in a damaged range."""
    filler = plain(OFFSETS, *[b'{"group":"gone","deleted":true}'] * 500)
    async with directory.open() as side:
        await topic(side, OFFSETS_TOPIC, Format.PLAIN)
        await put(side, filler, filler)
        table = CommittedOffsets(side.store, OFFSETS)
        await table.end_transaction(7, 4711, commit=True)
        await table.commit("intact", {PARTITION: StoredOffset(5, 0)})
    directory.damage(OFFSETS_TOPIC, 100)
    (lost,) = await migrate(directory, cluster)
    assert (lost.partition, lost.first_offset) == (OFFSETS, 0)
    async with cluster.open() as side:
        for index in range(COUNT):
            table = CommittedOffsets(side.store, TopicPartition(OFFSETS_TOPIC, index))
            await table.load()
            assert table.decisions == {7: 4711}
            assert table.groups() == (["intact"] if index == index_of("intact", COUNT) else [])
            with pytest.raises(OffsetsLost):
                table.check("other", PARTITION)


async def test_comparing_finds_a_row_that_the_source_does_not_have(directory: LocalSide, cluster: ClusterSide) -> None:
    """Each partition is compared with the rows that belong in it."""
    async with directory.open() as old, cluster.open() as new:
        await topic(old, OFFSETS_TOPIC, Format.PLAIN)
        migration = Migration(old, new, COUNT)
        await migration.begin()
        await migration.copy(nothing)
        await put(new, plain(TopicPartition(OFFSETS_TOPIC, 2), b"{}"))
        with pytest.raises(MigrationRefused, match="__consumer_offsets/2 differs"):
            await migration.compare(nothing)
