"""Log compaction of the local engine, from the outside."""

import asyncio
from pathlib import Path

import pytest
from tests.contract.stores import LocalBackend, SimulatedBackend
from tests.support.batches import with_producer
from tests.support.interruptions import interrupted
from tests.unit.storage.local.compaction.compacted_log import T0, Writer, batch_of, compact, compacted_bench, records_in

from logmq.config import DAY
from logmq.limits import MIB
from logmq.model import TopicPartition
from logmq.records import batches
from logmq.records.batches import Compression
from logmq.storage.compaction import outdated
from logmq.storage.engine import Append, Appended, ProducerBatch
from logmq.storage.local.compaction.compaction import LocalCompaction


@pytest.mark.parametrize("kind", ["real", "simulated"])
async def test_the_last_record_of_each_key_stays(kind: str, tmp_path: Path) -> None:
    """Offsets and order do not change; the log shrinks; a restart finds the same."""
    bench = compacted_bench()
    backend = LocalBackend(tmp_path / "data") if kind == "real" else SimulatedBackend(seed=1)
    writer = Writer(1, bench)
    async with backend.open(bench) as store:
        for _ in range(5):
            await writer.write(store, 100)
            await compact(store, bench)
            found = await records_in(store)
            writer.check(found)
            assert len(found) < 300
            assert store.bounds(T0).high_watermark == len(writer.written)
    async with backend.open(bench) as store:
        assert store.recovery.damaged_ranges == store.recovery.repaired_indexes == 0
        assert await records_in(store) == found
        await writer.write(store, 100)
        await compact(store, bench)
        writer.check(await records_in(store))


@pytest.mark.parametrize("fault", ["cut off", "too many", "not gzip"])
@pytest.mark.parametrize("listed_count_max", [1, 100])
async def test_an_unreadable_batch_stays_and_the_rest_is_compacted(
    fault: str, listed_count_max: int, monkeypatch: pytest.MonkeyPatch
) -> None:
    """Its readable records outdate nothing, and a tombstone after it does not expire."""
    monkeypatch.setattr(outdated, "_LISTED_COUNT_MAX", listed_count_max)
    bench = compacted_bench(delete_retention_ms=1)
    whole = batch_of([(b"kept", b"new"), (b"deleted", b"value")], bench.clock.ms, Compression.NONE).data
    header, body = batches.header_at(whole, 0), whole[batches.HEADER_SIZE :]
    faulty = {
        "cut off": batches.with_body(header, body[:-3]),
        "too many": batches.with_body(header, body + body),
        "not gzip": batches.with_body(header._replace(attributes=Compression.GZIP), body),
    }[fault]
    async with SimulatedBackend(seed=1).open(bench) as store:
        await store.append([batch_of([(b"kept", b"old")], bench.clock.ms, Compression.NONE)])
        await store.append([Append(T0, faulty, (0,), (0,), 2, bench.clock.ms)])
        await store.append([batch_of([(b"deleted", None)], bench.clock.ms, Compression.NONE)])
        for _ in range(4):
            await Writer(1, bench).write(store, 100)
            await compact(store, bench)

        later = await records_in(store, 3)
        assert later[3] == (b"deleted", None)
        assert len(later) < 300
        first = (await store.read(T0, 0, 3000)).data
        assert b"old" in first
        assert faulty[16:] in first


async def test_topics_may_be_created_while_a_compaction_ends() -> None:
    """The commit thread adds their logs at any moment, also while the event loop notes the result."""
    bench = compacted_bench()
    async with SimulatedBackend(seed=1).open(bench) as store:
        await Writer(1, bench).write(store, 100)
        await store.create([bench.spec("other")])
        logs, other = store._logs, store._logs[TopicPartition("other", 0)]
        with interrupted(LocalCompaction._note, lambda number: logs.setdefault(TopicPartition("new", number), other)):
            await compact(store, bench)
        assert store._maintenance.compaction._compacted.keys() == {logs[T0].spec.log_id}


async def test_a_deleted_key_eventually_disappears() -> None:
    """Its values are removed first, and the tombstone after `delete.retention.ms`."""
    bench, backend = compacted_bench(delete_retention_ms=DAY, min_cleanable_dirty_ratio="0.0"), SimulatedBackend(seed=1)
    writer = Writer(1, bench)
    async with backend.open(bench) as store:
        await writer.write(store, 50)
        await store.append([batch_of([(writer.keys[0], None)], bench.clock.ms, Compression.NONE)])
        deleted = store.bounds(T0).high_watermark - 1
        writer.written[deleted] = (writer.keys.pop(0), None)
        for age_ms, is_there in ((0, True), (DAY - 1, True), (DAY, False)):
            await writer.write(store, 50)
            bench.clock.ms = max(bench.clock.ms, age_ms + 1_000_000)
            await compact(store, bench)
            found = await records_in(store)
            writer.check(found)
            assert (deleted in found) is is_there
            assert not any(offset < deleted and key == b"key-0" for offset, (key, _) in found.items())


async def test_a_key_may_be_as_large_as_a_message() -> None:
    """Of five records with a key of 1 MiB, the last one stays."""
    bench, backend = compacted_bench(min_cleanable_dirty_ratio="0.0"), SimulatedBackend(seed=1)
    async with backend.open(bench) as store:
        for number in range(5):
            await store.append([batch_of([(b"k" * MIB, b"%d" % number)], bench.clock.ms, Compression.NONE)])
        await compact(store, bench)
        assert await records_in(store) == {4: (b"k" * MIB, b"4")}


async def test_more_keys_than_fit_in_memory_take_several_rounds(monkeypatch: pytest.MonkeyPatch) -> None:
    """Each round continues where the keys of the last one ended."""
    monkeypatch.setattr(outdated, "COMPACTION_KEYS_MAX", 40)
    bench, backend = compacted_bench(min_cleanable_dirty_ratio="0.0"), SimulatedBackend(seed=1)
    writer = Writer(1, bench, key_count=100)
    async with backend.open(bench) as store:
        await writer.write(store, 200)
        sizes = []
        for _ in range(30):
            await compact(store, bench)
            sizes.append(store.store_statistics().log_size)
            writer.check(await records_in(store))
        assert sizes == sorted(sizes, reverse=True)
        assert len(set(sizes)) > 5
        active_offset = store._logs[T0].segments[-1].base_offset  # the last segment is not compacted
        keys = [key for offset, (key, _) in (await records_in(store)).items() if offset < active_offset]
        assert len(keys) == len(set(keys))


async def test_reads_succeed_while_segments_are_replaced() -> None:
    """A reader that began with the old files gets no error and skips no record."""
    bench, backend = compacted_bench(), SimulatedBackend(seed=1)
    writer = Writer(1, bench)
    async with backend.open(bench) as store:
        for _ in range(8):
            await writer.write(store, 40)
            compacting = asyncio.ensure_future(compact(store, bench))
            while not compacting.done():
                writer.check(await records_in(store))
            await compacting


async def test_producers_are_recovered_from_compacted_logs_alone() -> None:
    """Their last batches are kept, even if empty, and hold their sequence numbers."""
    bench, backend = compacted_bench(), SimulatedBackend(seed=1)
    writer = Writer(1, bench, key_count=3)
    producer = ProducerBatch(7, 0, 0, 2)

    def again(sequence: int) -> Append:
        append = batch_of([(b"key-0", b"x"), (b"key-1", b"x")], bench.clock.ms, Compression.ZSTD)
        data = with_producer(bytes(append.data), 7, 0, sequence)
        return Append(T0, data, (0,), (0,), 2, bench.clock.ms, producer._replace(base_sequence=sequence))

    async with backend.open(bench) as store:
        await store.append([again(0)])
        await writer.write(store, 300)
        await compact(store, bench)
        assert 0 not in await records_in(store)
    for name in backend.disk.sizes():
        if not name.endswith(".log"):
            backend.disk.unlink(name)
    async with backend.open(bench) as store:
        (repeated,) = await store.append([again(0)])
        assert isinstance(repeated, Appended)
        assert repeated.first_offset == 0
        (following,) = await store.append([again(2)])
        assert isinstance(following, Appended)


async def test_a_read_skips_empty_segments_until_it_has_a_record() -> None:
    """Kafka clients cannot handle a response that has only empty batches."""
    bench, backend = compacted_bench(), SimulatedBackend(seed=1)
    writer = Writer(1, bench, key_count=1)
    async with backend.open(bench) as store:
        await writer.write(store, 500)
        await compact(store, bench)
        assert store.statistics(T0).segment_count > 5
        chunk = await store.read(T0, 0, 1)
        assert (chunk.first_offset, len([header for _, header in batches.headers(chunk.data)]) > 5) == (0, True)
        assert any(header.record_count for _, header in batches.headers(chunk.data))
        assert len(await records_in(store)) < 50
