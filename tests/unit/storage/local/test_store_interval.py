"""Under a sync interval: what is written, what is durable and what readers see are three things."""

import asyncio

from tests.contract.stores import Bench, SimulatedBackend, append

from logmq.config import Config
from logmq.config.sync_mode import SyncMode
from logmq.model import TopicPartition

A = TopicPartition("a", 0)
HOUR_MS = 3_600_000


async def test_readers_hear_of_what_a_checkpoint_has_synced() -> None:
    """It may come before the interval has passed."""
    bench = Bench(Config(sync=SyncMode.every(HOUR_MS)))
    bench.spec("a")
    async with SimulatedBackend(seed=1).open(bench) as store:
        waiting = asyncio.create_task(store.wait_any({A: 0}, 20))
        await store.append([append(A, b"x")])
        assert store.bounds(A).high_watermark == 0
        bench.clock.ms += bench.config.checkpoint_interval_ms
        await store.maintain()
        assert await waiting
        assert store.bounds(A).high_watermark == 5


async def test_a_segment_is_counted_once() -> None:
    """Also while the one after it holds nothing that is durable: retention by size goes by that."""
    bench = Bench(Config(sync=SyncMode.every(HOUR_MS)))
    bench.spec("a", segment_bytes=10_000, retention_bytes=15_000)
    async with SimulatedBackend(seed=1).open(bench) as store:
        await store.append([append(A, bytes(9_996))])
        await store.append([append(A, bytes(96))])
        assert store.statistics(A).size_bytes == 10_100
        await store.maintain()
        assert store.bounds(A).log_start_offset == 0
