"""The storage contract for the expiry of idempotent producers, and for topics that are only compacted."""

from pathlib import Path

import pytest
from tests.contract.stores import SHAKEN, Backend, Bench, append, make_backend
from tests.support.batches import with_producer

from logmq.config import DAY, Config
from logmq.limits import PRODUCER_GRACE_MS
from logmq.model import Format, TopicPartition
from logmq.records.records import BatchRecord, encode
from logmq.storage.engine import ActiveProducer, Append, LogStore, ProducerBatch

T0 = TopicPartition("t", 0)


@pytest.fixture(params=["local", "simulated", SHAKEN])
def backend(request: pytest.FixtureRequest, tmp_path: Path) -> Backend:
    return make_backend(request.param, tmp_path)


async def produce(store: LogStore, producer: ProducerBatch) -> None:
    data = encode([BatchRecord(number, 0, None, b"v") for number in range(producer.record_count)])
    data = with_producer(data, producer.producer_id, producer.epoch, producer.base_sequence)
    await store.append([Append(T0, data, (0,), (0,), producer.record_count, 0, producer)])


async def test_idle_producers_expire(backend: Backend) -> None:
    """Until producer_id_expiration_ms has passed, they are listed with their state, also after a restart."""
    bench = Bench(Config(retention_check_interval_ms=100))
    bench.spec("t", format=Format.BATCH)
    async with backend.open(bench) as store:
        await produce(store, ProducerBatch(7, 1, 0, 3))
        first_ms = bench.clock.ms
        bench.clock.ms += DAY // 2
        await produce(store, ProducerBatch(8, 0, 0, 1))
        known = [ActiveProducer(7, 1, 2, first_ms), ActiveProducer(8, 0, 0, bench.clock.ms)]
        assert await store.producers(T0) == known
    async with backend.open(bench) as store:
        assert await store.producers(T0) == known
        await store.maintain()
        assert await store.producers(T0) == known
        bench.clock.ms += DAY // 2 + 1
        await store.maintain()
        assert await store.producers(T0) == known[1:]


async def test_a_producer_can_repeat_its_batch_after_a_long_stop(backend: Backend) -> None:
    """The broker repeats dead letters and ticks only once their tables are loaded, which may be after maintenance."""
    bench = Bench(Config(retention_check_interval_ms=100))
    bench.spec("t", format=Format.BATCH)
    async with backend.open(bench) as store:
        await produce(store, ProducerBatch(7, 1, 0, 3))
    bench.clock.ms += 3 * DAY
    async with backend.open(bench) as store:
        await store.maintain()
        await produce(store, ProducerBatch(7, 1, 0, 3))
        assert store.bounds(T0).high_watermark == 3

        bench.clock.ms += PRODUCER_GRACE_MS
        await store.maintain()
        assert await store.producers(T0) == []


@pytest.mark.parametrize(("policy", "is_kept"), [("delete", False), ("compact", True), ("compact,delete", False)])
async def test_retention_applies_only_if_the_cleanup_policy_includes_delete(
    backend: Backend, policy: str, is_kept: bool
) -> None:
    """A topic that is only compacted loses nothing by age or size."""
    bench = Bench(Config(retention_check_interval_ms=100, retention_ms=1000, retention_bytes=1, cleanup_policy=policy))
    bench.spec("t", segment_bytes=1024)
    async with backend.open(bench) as store:
        for _ in range(4):
            await store.append([append(T0, b"x" * 1000)])
        bench.clock.ms += 10_000
        await store.maintain()
        assert (store.bounds(T0).log_start_offset == 0) is is_kept
