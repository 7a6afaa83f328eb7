"""Records become batches, and batches are stored at their offsets."""

from contextlib import AsyncExitStack
from pathlib import Path
from random import Random

import pytest

from logmq.broker.migration.contents import pieces
from logmq.broker.migration.from_kafka.batching import Batcher, Periods
from logmq.broker.migration.from_kafka.errors import WrongCopy
from logmq.broker.migration.from_kafka.target import Target
from logmq.config import DAY, Config, topic_settings
from logmq.errors import MigrationRefused
from logmq.limits import DECOMPRESSED_SIZE_MAX
from logmq.model import TopicPartition
from logmq.records import batches
from logmq.records.batches import Compression
from logmq.records.records import BatchRecord, decode
from logmq.storage.engine import Engine
from logmq.storage.local.engine import LocalEngine
from logmq.storage.local.files import Directory
from logmq.storage.local.names import DATE

PARTITION = TopicPartition("orders", 0)


async def open_engine(path: Path, stack: AsyncExitStack) -> Engine:
    directory = Directory(path)
    stack.callback(directory.close)
    return await LocalEngine.open(directory, Config(data_dir=path), ("", 0), stack, print, opens_epoch=False)


async def target_of(engine: Engine, policy: str = "delete") -> Target:
    target = Target(engine.meta, engine.store)
    await target.open("kafka:test")
    await target.shape("orders", None, 1, {"cleanup.policy": policy})
    return target


@pytest.mark.parametrize("compression", Compression)
async def test_any_records_are_stored_at_their_offsets(tmp_path: Path, compression: Compression) -> None:
    """With gaps of all sizes, both types of time, and records without a time."""
    rng = Random(compression.value)
    offset = start = 1 << 40
    expected = []
    async with AsyncExitStack() as stack:
        target = await target_of(await open_engine(tmp_path, stack))
        await target.start_at({PARTITION: start})
        batcher = Batcher(PARTITION, start, compression)
        for _ in range(300):
            offset += rng.choice([1, 1, 1, 2, 1000, 1 << 31, 1 << 33])
            record = BatchRecord(offset, rng.choice([-1, 0, 5, 1 << 41]), None, bytes(rng.choice([0, 10, 30_000])))
            expected.append(record)
            batcher.add(record, has_append_time=record.timestamp_ms > 0 and rng.random() < 0.3)
            if rng.random() < 0.05:
                await target.append(batcher.take())
        batcher.end_at(offset + 10)
        await target.append(batcher.take())

    async with AsyncExitStack() as stack:
        engine = await open_engine(tmp_path, stack)
        bounds = engine.store.bounds(PARTITION)
        assert (bounds.log_start_offset, bounds.high_watermark) == (start, offset + 10)
        data = b"".join([chunk.data async for chunk in pieces(engine.store, PARTITION, start, offset + 10)])
        found = [one for position, _ in batches.headers(data) for one in decode(data[position:], DECOMPRESSED_SIZE_MAX)]
        assert found == expected
        assert await Target(engine.meta, engine.store).last_record(PARTITION) == expected[-1]


async def test_a_piece_that_is_stored_at_other_offsets_is_noticed(tmp_path: Path) -> None:
    batcher = Batcher(PARTITION, 1, Compression.NONE)
    batcher.add(BatchRecord(1, 0, None, b"x"), has_append_time=False)
    async with AsyncExitStack() as stack:
        target = await target_of(await open_engine(tmp_path, stack))
        with pytest.raises(WrongCopy):
            await target.append([batcher.take()[0]._replace(first_offset=0, next_offset=1)])


async def test_the_copy_is_not_taken_for_a_directory_of_the_first_release(tmp_path: Path) -> None:
    """Its compaction would be postponed for ever. On macOS, no note of the date tells the two apart."""
    async with AsyncExitStack() as stack:
        await target_of(await open_engine(tmp_path, stack), "compact")
    (tmp_path / DATE).unlink(missing_ok=True)
    async with AsyncExitStack() as stack:
        engine = await open_engine(tmp_path, stack)
        assert (await Target(engine.meta, engine.store).topics())["orders"].overrides == {"cleanup.policy": "compact"}


def test_a_record_that_logmq_could_not_read_is_refused() -> None:
    batcher = Batcher(PARTITION, 0, Compression.NONE)
    batcher.add(BatchRecord(7, 0, None, bytes(DECOMPRESSED_SIZE_MAX)), has_append_time=False)
    with pytest.raises(MigrationRefused, match="offset 7 of orders/0"):
        batcher.take()


@pytest.mark.parametrize("retention_ms", [1, 60_000, 7 * DAY])
def test_times_of_any_range_make_few_segments(retention_ms: int) -> None:
    now_ms = 1000 * DAY
    periods = Periods.of(topic_settings(Config(), {"retention.ms": retention_ms, "segment.ms": 1}), now_ms)
    times_ms = sorted([*range(0, 2 * now_ms, DAY), *range(now_ms - retention_ms, now_ms, 1 + retention_ms // 500)])
    batcher = Batcher(PARTITION, 0, Compression.NONE, periods)
    for offset, time_ms in enumerate(times_ms):
        batcher.add(BatchRecord(offset, time_ms, None, b"x"), has_append_time=False)
    assert 2 <= len(batcher.take()) <= 40
