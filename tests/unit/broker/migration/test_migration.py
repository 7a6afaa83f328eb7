"""Migrations from a data directory to a cluster, and the other way round."""

from collections.abc import Callable
from pathlib import Path
from random import Random

import pytest
from tests.contract.transactions import data, marker, part
from tests.simulation.seeds import more_at_length
from tests.support.clocks import MovedClock
from tests.unit.broker.migration.interrupting import Interrupted, after, nothing
from tests.unit.broker.migration.sides import ClusterSide, LocalSide, batch, plain, put, topic

from logmq.broker.broker import BrokerCore
from logmq.broker.migration.contents import Lost, checksums, pieces
from logmq.broker.migration.migration import LostRange, Migration, Side
from logmq.config import Config
from logmq.errors import Damaged, MigrationRefused, OutOfOrderSequence, ProducerFenced, StartupError
from logmq.model import Format, TopicPartition
from logmq.storage.cluster.store import ClusterStore
from logmq.storage.engine import ENTRY_KINDS, Appended, Chunk, ProducerBatch, Role
from logmq.storage.epochs import CURRENT, ENTRY_KIND, HISTORY, Epochs, Loss, decode_current, encode_current
from logmq.storage.local.store import LocalStore

P0, P1 = TopicPartition("plain", 0), TopicPartition("plain", 1)
B0, B1 = TopicPartition("batch", 0), TopicPartition("batch", 1)
OFFSETS = TopicPartition("__consumer_offsets", 0)
T0 = TopicPartition("t", 0)

Ends = tuple[LocalSide | ClusterSide, LocalSide | ClusterSide]


@pytest.fixture(params=["to a cluster", "to a directory"])
def ends(request: pytest.FixtureRequest, tmp_path: Path) -> Ends:
    clock = MovedClock()
    pair = LocalSide(tmp_path / "data", clock), ClusterSide(clock)
    return pair if request.param == "to a cluster" else (pair[1], pair[0])


def both(first: Callable[[int], None], second: Callable[[int], None]) -> Callable[[int], None]:
    """An `advance` that is two."""

    def advance(size: int) -> None:
        first(size)
        second(size)

    return advance


async def migrate(source: Side, target: Side, advance: Callable[[int], None] = nothing) -> list[LostRange]:
    migration = Migration(source, target)
    await migration.begin()
    await migration.copy(advance)
    await target.meta.refresh()  # as beside it all the time; and nothing may be past its retention meanwhile
    await target.store.maintain()
    lost = await migration.compare(nothing)
    await migration.finish()
    return lost


async def fill(side: Side, clock: MovedClock) -> None:
    """Topics of both formats: trimmed in the middle of a batch and of a frame, empty, with producers and settings."""
    await topic(side, "__consumer_offsets", Format.PLAIN)
    await topic(side, "gone", Format.PLAIN)
    await topic(side, "plain", Format.PLAIN, 2, retention_ms=1, segment_bytes=1 << 20)
    await topic(side, "batch", Format.BATCH, 3)
    await side.meta.begin_drop("gone")
    await side.store.drop([TopicPartition("gone", 0)])
    await side.meta.finish_drop("gone")
    await put(side, plain(OFFSETS, b'{"group":"g"}'))
    for number in range(40):
        clock.ms += 1000
        produced = batch(B0, 10, clock.ms, ProducerBatch(7, 1, number * 10, 10)), batch(B1, 3, clock.ms)
        await put(side, plain(P0, *[b"%d" % number * 50] * 100), plain(P1, b"one"), *produced)
    await side.store.trim(P1, 25)  # frames of seven bytes
    await side.store.trim(B1, 50)  # batches of three records
    await side.store.trim(TopicPartition("batch", 2), 0)
    for kind in ENTRY_KINDS:
        for first in range(0, 150, 50):  # etcd takes no more than some 100 keys at once
            entries = {f"{kind} {number}": f"{number}" for number in range(first, first + 50)}
            await side.meta.change_entries(kind, entries)


async def everything(side: Side) -> dict[str, object]:
    found: dict[str, object] = {kind: await side.meta.entries(kind) for kind in ENTRY_KINDS}
    for one in await side.topics():
        found[one.name] = (one.format, one.log_ids, one.overrides, one.created_ms)
        for partition in one.partitions():
            found[str(partition)] = (
                await checksums(side.store, partition),
                side.store.bounds(partition).high_watermark,
            )
            found[f"{partition} time"] = [
                await side.store.find_timestamp(partition, time_ms) for time_ms in range(1_000_000, 1_050_000, 10_000)
            ]
    return found


async def test_the_target_continues_in_the_epoch_of_the_source(tmp_path: Path) -> None:
    """Running Kafka clients would ignore an earlier epoch. Leader epochs are left out when batches are compared."""
    clock, epochs = MovedClock(), Epochs(31_064_400, Loss(31_000_000, 77))
    source, target = LocalSide(tmp_path / "data", clock), ClusterSide(clock)
    async with source.open() as side:
        side.store.enter_epoch(epochs, [])
        await side.meta.change_entries(ENTRY_KIND, {CURRENT: encode_current(epochs), HISTORY: "{}"})
        await fill(side, clock)
    async with source.open() as old, target.open() as new:
        assert await migrate(old, new) == []
        entries = await new.meta.entries(ENTRY_KIND)
        assert (decode_current(entries), HISTORY in entries) == (epochs, False)


async def test_the_target_has_the_same_topics_records_and_offsets(ends: Ends) -> None:
    """This includes ids, settings, the starts of trimmed logs, and lookups by time."""
    source, target = ends
    async with source.open() as side:
        await fill(side, source.clock)
    source.clock.ms += 10_000_000  # retention would take all of it by now
    async with source.open() as old, target.open() as new:
        assert await migrate(old, new) == []
        wanted = await everything(old)
    async with target.open() as new:
        found = await everything(new)
        assert {name: one for name, one in found.items() if "time" not in name} == {
            name: one for name, one in wanted.items() if "time" not in name
        }
        assert new.store.bounds(P1).log_start_offset == 28, "the first whole frame"
        assert new.store.bounds(B1).log_start_offset == 50
        for name in wanted:
            if "time" in name:  # as precise as the index on one side, as a piece that was copied on the other
                assert all(a <= b or a <= b + 512 * 1024 for a, b in zip(found[name], wanted[name], strict=True))  # type: ignore[call-overload]
        assert await new.store.find_timestamp(P0, 999_000) == 0
        assert await new.store.find_timestamp(P0, 1_050_000) == new.store.bounds(P0).high_watermark
        made = await topic(new, "later", Format.PLAIN)
        assert made.log_ids[0] > max(
            log_id for one in await new.topics() for log_id in one.log_ids if one.name != "later"
        )


async def test_idempotent_producers_continue_after_a_migration(ends: Ends) -> None:
    """A duplicate batch returns its offsets, a gap in the sequence is refused, and no producer id is reused."""
    source, target = ends
    async with source.open() as side:
        await fill(side, source.clock)
        used = await side.meta.take_producer_ids(5000)
    async with source.open() as old, target.open() as new:
        await migrate(old, new)
    async with target.open() as new:
        (again,) = await new.store.append([batch(B0, 10, 1, ProducerBatch(7, 1, 390, 10))])
        assert isinstance(again, Appended)
        assert again[:2] == (390, 400)
        (gap,) = await new.store.append([batch(B0, 10, 1, ProducerBatch(7, 1, 430, 10))])
        assert isinstance(gap, OutOfOrderSequence)
        (following,) = await new.store.append([batch(B0, 10, 1, ProducerBatch(7, 1, 400, 10))])
        assert isinstance(following, Appended)
        assert following.first_offset == 400
        assert await new.meta.take_producer_ids(1) >= used + 5000


@pytest.mark.parametrize("seed", more_at_length(2, 5))
async def test_an_interrupted_migration_resumes(ends: Ends, seed: int) -> None:
    """It does not copy again what is already there. Until it is complete, no broker starts on the target."""
    print("seed", seed)
    random = Random(seed)
    source, target = ends
    async with source.open() as side:
        await fill(side, source.clock)
    copied = 0

    def count(size: int) -> None:
        nonlocal copied
        copied += size

    for _ in range(3):
        interrupt = after(random.randrange(400_000))
        with pytest.raises(Interrupted):
            async with source.open() as old, target.open() as new:
                await migrate(old, new, both(count, interrupt))
                raise Interrupted  # between copying and its end
        async with target.open() as new:
            if any(one.name == "__migration" for one in await new.meta.topics()):
                with pytest.raises(StartupError, match="interrupted"):
                    await BrokerCore.start(new.meta, new.store, Config(), source.clock)
            else:
                return  # it was through
    async with source.open() as old, target.open() as new:
        size = await old.size()
        assert await migrate(old, new, count) == []
        for partition in (P0, P1, B0, B1, OFFSETS):
            assert await checksums(old.store, partition) == await checksums(new.store, partition)
    assert copied <= size + 3 * 512 * 1024


async def test_a_resumed_migration_copies_changed_settings(ends: Ends) -> None:
    """Retention takes effect only at the end. A topic that was recreated since the interruption is refused."""
    source, target = ends
    async with source.open() as side:
        made = await topic(side, "t", Format.PLAIN)
    async with source.open() as old, target.open() as new:
        await Migration(old, new).begin()
    async with source.open() as old, target.open() as new:
        await old.meta.alter_topic("t", {"retention.ms": 5000, "segment.bytes": 1 << 20})
        migration = Migration(old, new)
        await migration.begin()
        (copied,) = await new.topics()
        assert (copied.settings.retention_ms, copied.settings.segment_size_bytes) == (None, 1 << 20)
        await migration.finish()
        assert [one.overrides for one in await new.topics()] == [{"retention.ms": 5000, "segment.bytes": 1 << 20}]
    async with source.open() as old, target.open() as new:
        await new.meta.begin_drop("t")
        await new.store.drop(made.partitions())
        await new.meta.finish_drop("t")
        await Migration(old, new).begin()
        await old.meta.begin_drop("t")
        await old.store.drop(made.partitions())
        await old.meta.finish_drop("t")
        await topic(old, "t", Format.PLAIN)
        with pytest.raises(MigrationRefused, match="'t' of the source has changed"):
            await Migration(old, new).begin()


async def test_a_damaged_range_is_reported_and_stays_damaged_in_the_target(ends: Ends) -> None:
    """The records around it keep their offsets."""
    source, target = ends
    async with source.open() as side:
        await topic(side, "t", Format.PLAIN)
        hundred_kb = plain(T0, *[b"a" * 96] * 1000)
        await put(side, *[hundred_kb] * 12, plain(T0, b"x" * 20_000), *[hundred_kb] * 12)
    source.damage("t", 1_205_000)
    async with source.open() as old, target.open() as new:
        (lost,) = await migrate(old, new)
        assert lost.partition == T0
        assert 0 < lost.first_offset <= 1_205_000 < lost.next_offset < 2_420_004
    async with target.open() as new:
        with pytest.raises(Damaged) as caught:
            await new.store.read(T0, 1_205_000, 100)
        assert (caught.value.first_offset, caught.value.next_offset) == (lost.first_offset, lost.next_offset)
        read = [one async for one in pieces(new.store, T0, 0, 2_420_004)]
        assert read[-1].next_offset == new.store.bounds(T0).high_watermark == 2_420_004
        whole = sum(len(one.data) for one in read if isinstance(one, Chunk))
        assert whole == 2_420_004 - (lost.next_offset - lost.first_offset)
        assert sum(isinstance(one, Lost) for one in read) == 1


async def test_a_target_with_other_content_is_refused(ends: Ends) -> None:
    """It may have neither topics nor another source's migration. Empty internal topics do not count."""
    source, target = ends
    async with source.open() as side:
        await fill(side, source.clock)
    async with source.open() as old, target.open() as new:
        await topic(new, "__consumer_offsets", Format.PLAIN)
        await Migration(old, new).begin()
        other = ClusterSide(source.clock)
        async with other.open() as third:
            await topic(third, "t", Format.PLAIN)
            with pytest.raises(MigrationRefused, match="another source"):
                await Migration(third, new).begin()
            with pytest.raises(MigrationRefused, match=r"already has topics \(t\)"):
                await Migration(old, third).begin()
            with pytest.raises(MigrationRefused, match="finish that one first"):
                await Migration(new, third).begin()


async def test_comparing_detects_a_changed_record(ends: Ends) -> None:
    source, target = ends
    async with source.open() as side:
        await topic(side, "t", Format.PLAIN)
        await put(side, plain(T0, b"right"))
    async with source.open() as old, target.open() as new:
        migration = Migration(old, new)
        await migration.begin()
        await put(new, plain(T0, b"wrong"))
        await migration.copy(nothing)
        with pytest.raises(MigrationRefused, match="t/0 differs"):
            await migration.compare(nothing)


async def test_migrates_a_hundred_thousand_records(ends: Ends) -> None:
    """Half are plain, and half are in batches."""
    source, target = ends
    async with source.open() as side:
        await topic(side, "p", Format.PLAIN)
        await topic(side, "b", Format.BATCH)
        for _ in range(50):
            await put(side, plain(TopicPartition("p", 0), *[b"x" * 100] * 1000))
            await put(side, batch(TopicPartition("b", 0), 1000, source.clock.ms))
    async with source.open() as old, target.open() as new:
        assert await migrate(old, new) == []
        assert new.store.bounds(TopicPartition("b", 0)).high_watermark == 50_000


async def test_open_and_aborted_transactions_survive_a_migration(ends: Ends) -> None:
    """So do the epochs and sequence numbers of their producers."""
    source, target = ends

    async def seen(side: Side) -> object:
        bounds, chunk = side.store.bounds(T0), await side.store.read(T0, 0, 1 << 20)
        return side.store.undecided(T0), side.store.aborted(T0, 0, 100), bounds, chunk.first_offset, chunk.data

    async with source.open() as side:
        await topic(side, "t", Format.BATCH)
        for number in range(8):
            await put(side, data("a"), part(7, number, "b"), marker(7, Role.ABORT if number < 4 else Role.COMMIT))
        await put(side, part(8, 0, "c"), marker(8, Role.ABORT, epoch=1), part(9, 0, "d"), data("e"))
        known = await seen(side)
        async with target.open() as other:
            await migrate(side, other)
            assert await seen(other) == known
    async with target.open() as side:
        assert await seen(side) == known
        (fenced,) = await side.store.append([part(8, 1, "x")])
        assert isinstance(fenced, ProducerFenced)
        await put(side, part(7, 8, "f"), part(9, 1, "g"), marker(9, Role.COMMIT))
        assert side.store.undecided(T0) == {7: 28}


async def test_the_target_is_not_compacted_during_a_migration(ends: Ends) -> None:
    """It has to be compared first, and gets the source's cleanup policy at the end."""
    source, target = ends
    settings = {"cleanup_policy": "compact", "segment_bytes": 1024, "min_cleanable_dirty_ratio": "0.0"}
    async with source.open() as old, target.open() as new:
        made = await topic(old, "t", Format.BATCH, **settings)  # type: ignore[arg-type]
        await put(old, *[batch(T0, 10, source.clock.ms) for _ in range(50)])
        migration = Migration(old, new)
        await migration.begin()
        await migration.copy(nothing)
        target.clock.ms += 10_000_000
        await new.store.maintain()
        assert isinstance(new.store, LocalStore | ClusterStore)
        compaction = new.store._maintenance.compaction if isinstance(new.store, LocalStore) else new.store.compaction
        if compaction.task is not None:
            await compaction.task
        assert await migration.compare(nothing) == []
        await migration.finish()
        assert [one.overrides for one in await new.topics()] == [made.overrides]
