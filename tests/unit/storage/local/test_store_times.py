"""Times of records that producers date, and of those that the broker dates."""

from tests.contract.stores import Bench, SimulatedBackend, append

from logmq.config import DAY, Config
from logmq.model import Format, TopicPartition
from logmq.records.records import BatchRecord, encode
from logmq.storage.engine import Append, Appended

DATED, PLAIN = TopicPartition("dated", 0), TopicPartition("plain", 0)
NOW_MS = 1_790_000_000_000
FAR_FUTURE_MS = NOW_MS * 1_000
"""What a producer sends that takes microseconds for milliseconds."""


def dated(*times: int) -> Append:
    """A batch of records with these times."""
    data = encode([BatchRecord(number, time_ms, None, bytes(100)) for number, time_ms in enumerate(times)])
    return Append(DATED, data, (0,), (0,), len(times), max(times))


async def test_a_record_from_the_future_dates_no_others() -> None:
    """Not even after a restart: other topics expire when they should."""
    bench = Bench(Config(retention_ms=DAY))
    bench.clock.ms = NOW_MS
    bench.spec("dated", format=Format.BATCH)
    bench.spec("plain")
    backend = SimulatedBackend(seed=1)
    async with backend.open(bench) as store:
        await store.append([dated(FAR_FUTURE_MS)])
    async with backend.open(bench) as store:
        (appended,) = await store.append([append(PLAIN, b"x")])
        assert isinstance(appended, Appended)
        assert appended.timestamp_ms == NOW_MS
        bench.clock.ms += 2 * DAY
        await store.maintain()
        assert store.bounds(PLAIN).log_start_offset == 5


async def test_a_record_from_the_future_keeps_only_its_own_segment() -> None:
    """Once it is deleted, what came after it expires."""
    bench = Bench(Config(retention_ms=DAY))
    bench.clock.ms = NOW_MS
    bench.spec("dated", format=Format.BATCH, segment_bytes=300)
    backend = SimulatedBackend(seed=1)
    async with backend.open(bench) as store:
        for time_ms in (FAR_FUTURE_MS, NOW_MS, NOW_MS, NOW_MS):
            await store.append([dated(time_ms)])
        bench.clock.ms += 2 * DAY
        await store.maintain()
        assert store.bounds(DATED).log_start_offset == 0
        await store.trim(DATED, 2)
        bench.clock.ms += bench.config.retention_check_interval_ms
        await store.maintain()
        assert store.bounds(DATED).log_start_offset == 4


async def test_a_time_never_leads_to_before_the_log_start() -> None:
    """Although the index knows only the beginning of the interval in which the record lies."""
    bench = Bench()
    bench.clock.ms = NOW_MS
    bench.spec("dated", format=Format.BATCH)
    async with SimulatedBackend(seed=1).open(bench) as store:
        for _ in range(3):
            await store.append([dated(NOW_MS)])
        await store.trim(DATED, 2)
        assert await store.find_timestamp(DATED, NOW_MS) == 2


async def test_records_without_a_time() -> None:
    """Kafka's producers may send -1 for it, which an index cannot hold: checkpoints and restarts go on."""
    bench = Bench()
    bench.spec("dated", format=Format.BATCH)
    backend = SimulatedBackend(seed=1)
    for end in (1, 2):
        async with backend.open(bench) as store:
            await store.append([dated(-1)])
            assert store.bounds(DATED).high_watermark == end
