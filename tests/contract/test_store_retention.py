"""Retention deletes all expired records and no others, on every engine."""

from itertools import batched
from pathlib import Path

import pytest
from msgspec.structs import replace
from tests.contract.stores import BACKENDS, Backend, Bench, append, make_backend

from logmq.config import DAY, HOUR, SECOND, Config
from logmq.limits import INDEX_INTERVAL, MIB
from logmq.model import Format, TopicPartition
from logmq.records.batches import headers
from logmq.records.records import BatchRecord, decode_from, encode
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


async def put(bench: Bench, store: LogStore, plain_size: int = 96) -> int:
    """A record as a client on the same machine makes it; returns its offset."""
    plain = bench.specs[0].format is Format.PLAIN
    (result,) = await store.append([append(T0, b"x" * plain_size) if plain else dated(bench.clock.now_ms())])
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


def start_of(store: LogStore) -> int:
    return store.bounds(T0).log_start_offset


async def set_retention(bench: Bench, store: LogStore, retention_ms: int) -> None:
    spec = bench.specs[0]
    bench.specs[0] = replace(spec, settings=replace(spec.settings, retention_ms=retention_ms))
    await store.configure([bench.specs[0]])


@pytest.mark.parametrize("batch_size", [1, 7, 20])
async def test_an_import_loses_its_expired_records_whenever_the_oldest_is_a_quarter_too_old(
    backend: Backend, bench: Bench, batch_size: int
) -> None:
    """The twenty days are in one segment or extent. Its rest is not copied for each record that expires."""
    times = [NOW_MS - days * DAY + 12 * HOUR for days in range(20, 0, -1)]
    bench.spec("t", format=Format.BATCH)
    async with backend.open(bench) as store:
        await store.append([dated(*some) for some in batched(times, batch_size, strict=False)])
        await pass_time(bench, store, HOUR)
        await set_retention(bench, store, 7 * DAY)
        await pass_time(bench, store, HOUR)
        assert start_of(store) == 13
        await pass_time(bench, store, 2 * DAY)
        assert start_of(store) == 13
    async with backend.open(bench) as store:
        await pass_time(bench, store, HOUR)
        assert start_of(store) == 13
        await pass_time(bench, store, 6 * HOUR)
        assert start_of(store) == 15
        data = (await store.read(T0, 15, MIB)).data
        kept = [record for position, _ in headers(data) for record in decode_from(data[position:], 15, MIB)]
        assert [record.timestamp_ms for record in kept] == times[15:]


async def pass_check_interval(bench: Bench, store: LogStore) -> None:
    """Let one interval pass, with the background work of each second."""
    for _ in range(bench.config.retention_check_interval_ms // SECOND):
        bench.clock.ms += SECOND
        await store.maintain()


async def test_many_overdue_logs_are_all_cut_within_one_check_interval(backend: Backend, bench: Bench) -> None:
    """A cluster that has just started has to download a part of each log, and does only a few in each round."""
    partitions = [TopicPartition(f"t{number}", 0) for number in range(40)]
    for partition in partitions:
        bench.spec(partition.topic, format=Format.BATCH, retention_ms=7 * DAY)
    async with backend.open(bench) as store:
        await store.append([replace(dated(NOW_MS - 20 * DAY, NOW_MS), partition=one) for one in partitions])

    async with backend.open(bench) as store:
        await pass_check_interval(bench, store)
        assert [store.bounds(one).log_start_offset for one in partitions] == [1] * len(partitions)


@pytest.mark.parametrize("kept", [NOW_MS - DAY, -1], ids=["recent", "undated"])
async def test_a_record_that_has_not_expired_keeps_older_ones_after_it(
    backend: Backend, bench: Bench, kept: int
) -> None:
    old_ms = NOW_MS - 20 * DAY
    bench.spec("t", format=Format.BATCH, retention_ms=7 * DAY)
    async with backend.open(bench) as store:
        await store.append([dated(old_ms), dated(kept), dated(old_ms, NOW_MS)])
        await pass_time(bench, store, HOUR)
        assert start_of(store) == 1


async def test_a_hold_keeps_the_expired_records_of_an_import(backend: Backend, bench: Bench) -> None:
    bench.spec("t", format=Format.BATCH, retention_ms=7 * DAY)
    async with backend.open(bench) as store:
        for held, start in [(0, 0), (2, 2), (None, 3)]:
            store.hold_back(lambda _, held=held: held)
            if held == 0:
                await store.append([dated(*[NOW_MS - 20 * DAY] * 3, NOW_MS)])
            await pass_time(bench, store, HOUR)
            assert start_of(store) == start


@FORMATS
async def test_records_from_before_a_jump_of_the_clock_are_not_cut_off_their_segment(
    backend: Backend, bench: Bench, format: Format
) -> None:
    """Their own dates and their entries in the index look fifteen days older than they are."""
    bench.clock.wrong_by_ms = -15 * DAY
    bench.spec("t", format=format)
    async with backend.open(bench) as store:
        for wrong_by_ms in (-15 * DAY, -15 * DAY, 0, 0):
            bench.clock.wrong_by_ms = wrong_by_ms
            await store.maintain()
            await put(bench, store, plain_size=INDEX_INTERVAL)
            await pass_time(bench, store, HOUR)
    async with backend.open(bench) as store:
        await set_retention(bench, store, 7 * DAY)
        await pass_time(bench, store, 6 * DAY)
        assert start_of(store) == 0
