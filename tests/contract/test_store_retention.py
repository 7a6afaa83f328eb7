"""Retention deletes all expired records and no others, on every engine."""

from pathlib import Path

import pytest
from tests.contract.stores import BACKENDS, Backend, Bench, append, make_backend

from logmq.config import DAY, HOUR, Config
from logmq.limits import MIB
from logmq.model import Format, TopicPartition
from logmq.records.records import BatchRecord, encode
from logmq.storage.engine import Append, Appended, LogStore

T0 = TopicPartition("t", 0)
NOW_MS = 1_790_000_000_000


@pytest.fixture(params=BACKENDS)
def backend(request: pytest.FixtureRequest, tmp_path: Path) -> Backend:
    return make_backend(request.param, tmp_path)


@pytest.fixture
def bench() -> Bench:
    bench = Bench(Config(cluster_linger_ms=0))
    bench.clock.ms = NOW_MS
    return bench


def dated(*times: int) -> Append:
    """A batch of records with these times."""
    data = encode([BatchRecord(number, time_ms, None, bytes(100)) for number, time_ms in enumerate(times)])
    return Append(T0, data, (0,), (0,), len(times), max(times))


async def test_records_without_a_timestamp_age_from_their_commit(backend: Backend, bench: Bench) -> None:
    """Retention and lookups by time do not treat them as from 1970."""
    bench.spec("t", format=Format.BATCH, retention_ms=7 * DAY)
    async with backend.open(bench) as store:
        await store.append([dated(-1)])
        bench.clock.ms += 6 * DAY
        await store.maintain()
        assert store.bounds(T0).log_start_offset == 0
        assert await store.find_timestamp(T0, NOW_MS) == 0
        assert await store.find_timestamp(T0, NOW_MS + 1) == 1
        bench.clock.ms += 2 * DAY
        await store.maintain()
        assert store.bounds(T0).log_start_offset == 1


async def trickle(bench: Bench, store: LogStore, count: int, interval_ms: int) -> list[Appended]:
    """One record at a time, with the background work in between."""
    stored: list[Appended] = []
    step_ms = min(interval_ms, max(1000, interval_ms // 2))
    for _ in range(count):
        (result,) = await store.append([append(T0, b"x" * 96)])
        assert isinstance(result, Appended)
        stored.append(result)
        for _ in range(0, interval_ms, step_ms):
            bench.clock.ms += step_ms
            await store.maintain()
    return stored


@pytest.mark.parametrize(("retention_ms", "interval_ms"), [(3_000, 500), (7 * DAY, 12 * HOUR)])
async def test_retention_does_not_wait_for_a_slow_segment_to_fill(
    backend: Backend, bench: Bench, retention_ms: int, interval_ms: int
) -> None:
    """The oldest record that is left is at most twice as old as `retention.ms`."""
    bench.spec("t", retention_ms=retention_ms)
    async with backend.open(bench) as store:
        stored = await trickle(bench, store, 4 * retention_ms // interval_ms, interval_ms)
        start = store.bounds(T0).log_start_offset
        ages = {result.first_offset: bench.clock.ms - result.timestamp_ms for result in stored}
        assert min(age for offset, age in ages.items() if offset < start) > retention_ms
        assert ages[start] <= 2 * retention_ms


async def test_retention_bytes_is_exceeded_by_at_most_a_quarter(backend: Backend, bench: Bench) -> None:
    """This holds although segments may have 1 GiB. Between two retention checks, the excess is at most a half."""
    bench.spec("t", retention_bytes=MIB)
    async with backend.open(bench) as store:
        await store.maintain()
        for _ in range(10):
            for _ in range(16):
                await store.append([append(T0, *[b"x" * 1020] * 32)])
            bench.clock.ms += 1000
            await store.maintain()
            assert store.statistics(T0).size_bytes <= 1.5 * MIB
        bench.clock.ms += bench.config.retention_check_interval_ms
        await store.maintain()
        assert MIB <= store.statistics(T0).size_bytes <= 1.25 * MIB


FORMATS = pytest.mark.parametrize("format", list(Format))


async def put(bench: Bench, store: LogStore) -> int:
    """A record as a client on the same machine makes it; returns its offset."""
    plain = bench.specs[0].format is Format.PLAIN
    (result,) = await store.append([append(T0, b"x" * 96) if plain else dated(bench.clock.now_ms())])
    assert isinstance(result, Appended)
    return result.first_offset


async def pass_time(bench: Bench, store: LogStore, time_ms: int) -> None:
    """Let time pass, with the background work at its beginning and end."""
    for passing_ms in (0, bench.config.retention_check_interval_ms, time_ms):
        bench.clock.ms += passing_ms
        await store.maintain()


@FORMATS
async def test_setting_the_date_forward_does_not_expire_records(backend: Backend, bench: Bench, format: Format) -> None:
    """A machine starts with an old date, which is then corrected. Records keep their age, also after a restart."""
    bench.clock.wrong_by_ms = -15 * DAY
    bench.spec("t", format=format, retention_ms=7 * DAY)
    async with backend.open(bench) as store:
        await put(bench, store)
        await pass_time(bench, store, HOUR)
        bench.clock.wrong_by_ms = 0
        await pass_time(bench, store, HOUR)
        assert store.bounds(T0).log_start_offset == 0
        later = await put(bench, store)
        await pass_time(bench, store, 3 * DAY)
    async with backend.open(bench) as store:
        await pass_time(bench, store, 3 * DAY)
        assert store.bounds(T0).log_start_offset == 0
        assert await store.find_timestamp(T0, NOW_MS + 90 * 60_000) <= later
        last = await put(bench, store)
        await pass_time(bench, store, 3 * DAY)
        assert store.bounds(T0).log_start_offset == last
        await pass_time(bench, store, 5 * DAY)
        assert store.bounds(T0).log_start_offset == store.bounds(T0).high_watermark


@FORMATS
async def test_records_expire_after_the_date_was_set_back(backend: Backend, bench: Bench, format: Format) -> None:
    """Records written while the date was ten years ahead expire after the usual time, and so do later ones."""
    bench.clock.wrong_by_ms = 3650 * DAY
    bench.spec("t", format=format, retention_ms=7 * DAY)
    async with backend.open(bench) as store:
        await put(bench, store)
        await pass_time(bench, store, DAY)
        bench.clock.wrong_by_ms = 0
        await pass_time(bench, store, DAY)
        later = await put(bench, store)
        await pass_time(bench, store, 4 * DAY)
        assert store.bounds(T0).log_start_offset == 0
        await pass_time(bench, store, 2 * DAY)
        assert store.bounds(T0).log_start_offset == later
    async with backend.open(bench) as store:
        last = await put(bench, store)
        await pass_time(bench, store, 3 * DAY)
        assert store.bounds(T0).log_start_offset == last
        await pass_time(bench, store, 5 * DAY)
        assert store.bounds(T0).log_start_offset == store.bounds(T0).high_watermark
