"""What a crash leaves of what was known about idempotent producers: as much as a clean stop."""

import asyncio

from tests.contract.stores import Bench, SimulatedBackend
from tests.support.batches import with_producer

from logmq.config import DAY
from logmq.errors import Throttled
from logmq.model import Format, TopicPartition
from logmq.records.records import BatchRecord, encode
from logmq.storage.engine import Append, Appended, AppendResult, ProducerBatch

A = TopicPartition("a", 0)
NOW_MS = 1_790_000_000_000


def sent(producer_id: int, base_sequence: int, *, time_ms: int = NOW_MS, count: int = 1) -> Append:
    """A producer's batch."""
    data = encode([BatchRecord(number, time_ms, None, b"v") for number in range(count)])
    batch = ProducerBatch(producer_id, 0, base_sequence, count)
    return Append(A, with_producer(data, producer_id, 0, base_sequence), (0,), (0,), count, time_ms, batch)


def first_offset(results: list[AppendResult]) -> int:
    """Where the one append went."""
    (result,) = results
    assert isinstance(result, Appended), result
    return result.first_offset


async def test_a_batch_of_old_records_is_known_after_a_crash() -> None:
    """A producer is forgotten after a day of silence, however old what it sent was."""
    bench = Bench()
    bench.clock.ms = NOW_MS
    bench.spec("a", format=Format.BATCH)
    backend = SimulatedBackend(seed=1)
    async with backend.open(bench) as store:
        await store.append([sent(7, 0, time_ms=NOW_MS - 30 * DAY)])
        disk = backend.disk.kill()
    backend.disk = disk
    async with backend.open(bench) as store:
        await store.maintain()
        assert first_offset(await store.append([sent(7, 0, time_ms=NOW_MS - 30 * DAY)])) == 0
        assert store.bounds(A).high_watermark == 1


async def test_producers_are_known_whose_batches_were_deleted() -> None:
    """Their last batches came after the last checkpoint, and their segments are gone when the process is killed."""
    bench = Bench()
    bench.clock.ms = NOW_MS
    bench.spec("a", format=Format.BATCH, segment_bytes=1_000)
    backend = SimulatedBackend(seed=1)
    async with backend.open(bench) as store:
        await store.append([sent(7, 0)])
        bench.clock.ms += bench.config.checkpoint_interval_ms
        await store.maintain()
        await asyncio.sleep(0)
        await store.trim(A, 0)  # waits for the checkpoint
        for sequence in range(1, 6):
            await store.append([sent(7, sequence)])
        for _ in range(2):
            await store.append([sent(8, 0, count=500)])
            await store.append([sent(9, 0, count=500)])
        assert await store.trim(A, 506) == 506
        disk = backend.disk.kill()
    backend.disk = disk
    async with backend.open(bench) as store:
        assert first_offset(await store.append([sent(7, 6)])) == 1_006


async def test_a_plain_log_knows_nobody_after_a_start() -> None:
    """Its journal does not say who sent what. A producer goes on with its next number, wherever the checkpoint is."""
    bench = Bench()
    bench.clock.ms = NOW_MS
    bench.spec("a")
    backend = SimulatedBackend(seed=1)

    def framed(base_sequence: int) -> Append:
        return Append(A, b"\0\0\0\1v", (0,), (0,), 5, producer=ProducerBatch(7, 0, base_sequence, 1))

    async with backend.open(bench) as store:
        places = [first_offset(await store.append([framed(number)])) for number in (0, 0, 1)]
        await store.maintain()
        assert places == [0, 0, 5]
    async with backend.open(bench) as store:
        assert isinstance((await store.append([framed(4)]))[0], Throttled)
        assert first_offset(await store.append([framed(4)])) == 10
