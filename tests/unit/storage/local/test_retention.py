"""When a log goes on in a new segment because of its age, and what a wrong date does to it."""

import errno
from collections.abc import Callable
from pathlib import Path

import pytest
from msgspec.structs import replace
from tests.contract.stores import Bench, SimulatedBackend, append
from tests.contract.test_store_retention import dated

from logmq.config import DAY, HOUR
from logmq.limits import INDEX_INTERVAL
from logmq.model import Format, TopicPartition
from logmq.storage.engine import LogStore
from logmq.storage.local import date_note

T0 = TopicPartition("t", 0)
NOW_MS = 1_790_000_000_000


async def put(store: LogStore, size: int = 96) -> None:
    await store.append([append(T0, bytes(size))])


async def test_a_segment_ends_at_its_age() -> None:
    """`segment.ms` counts from the first record, also without retention and across restarts."""
    bench, backend = Bench(), SimulatedBackend(seed=1)
    bench.spec("t", segment_ms=HOUR)
    for day in range(3):
        async with backend.open(bench) as store:
            for _ in range(4):
                await put(store, INDEX_INTERVAL)
                bench.clock.ms += HOUR // 4 - 1
                await store.maintain()
            assert store.statistics(T0).segment_count == 1 + day, "not yet"
        async with backend.open(bench) as store:
            bench.clock.ms += 1000
            await put(store)
            await store.maintain()
            assert store.statistics(T0).segment_count == 2 + day


async def test_a_silent_log_gets_no_new_segment() -> None:
    """Without retention there is nothing to gain; as in Kafka, only a record ends a segment."""
    bench, backend = Bench(), SimulatedBackend(seed=1)
    bench.spec("t")
    async with backend.open(bench) as store:
        await put(store)
        for _ in range(20):
            bench.clock.ms += DAY
            await store.maintain()
        assert store.statistics(T0).segment_count == 1
        await put(store)
        bench.clock.ms += bench.config.retention_check_interval_ms
        await store.maintain()
        assert store.statistics(T0).segment_count == 2


async def test_a_full_disk_keeps_nothing_from_expiring() -> None:
    """There may be no room for a new segment, but old ones make room."""
    bench, backend = Bench(), SimulatedBackend(seed=1)
    bench.spec("t", segment_bytes=1024, retention_ms=DAY)
    async with backend.open(bench) as store:
        for _ in range(20):
            await put(store)
        bench.clock.ms += 2 * DAY
        await put(store)
        backend.disk.fail("create", 1, errno.ENOSPC)
        await store.maintain()
        assert store.bounds(T0).log_start_offset > 0


async def test_a_dropped_log_gets_no_new_files() -> None:
    """Even if it is dropped while retention is about to begin a segment."""
    bench, backend = Bench(), SimulatedBackend(seed=1)
    bench.spec("t", retention_ms=DAY)
    async with backend.open(bench) as store:
        await put(store)
        bench.clock.ms += 2 * DAY
        dropped = store.drop([T0])
        looked = store.maintain()
        await dropped
        await looked
        assert not [name for name in backend.disk.sizes() if name.startswith("t")]


@pytest.fixture
def boot(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Callable[[str], object]:
    """Starts the machine, which gets this id; it has been started as `first`."""
    path = tmp_path / "boot_id"
    path.write_text("first\n")
    monkeypatch.setattr(date_note, "_BOOT_ID", path)
    return lambda boot_id: path.write_text(f"{boot_id}\n")


@pytest.mark.parametrize("is_same_boot", [True, False])
async def test_a_date_that_is_set_while_the_broker_is_stopped(
    boot: Callable[[str], object], is_same_boot: bool
) -> None:
    """If the machine was running meanwhile, it knows the time that has passed; otherwise only the date says it."""
    bench, backend = Bench(), SimulatedBackend(seed=1)
    bench.clock.ms = NOW_MS
    bench.clock.wrong_by_ms = -15 * DAY
    bench.spec("t", retention_ms=7 * DAY)
    async with backend.open(bench) as store:
        await store.maintain()
        await put(store)
    bench.clock.ms += HOUR
    bench.clock.wrong_by_ms = 0
    if not is_same_boot:
        boot("second")
    async with backend.open(bench) as store:
        await store.maintain()
        assert store.bounds(T0).log_start_offset == (0 if is_same_boot else 100)


async def test_a_damaged_note_of_the_date_says_nothing(boot: Callable[[str], object]) -> None:
    """Any flipped bit in it: no record expires for that."""
    disk = SimulatedBackend(seed=1).disk
    assert date_note.read(disk, "first") is None
    date_note.write(disk, date_note.boot_id(), -1234)
    assert (date_note.read(disk, "first"), date_note.read(disk, "second")) == (-1234, None)
    for position in range(len(disk.content("date")) - 1):
        disk.flip("date", position, position % 7)
        assert date_note.read(disk, "first") is None
        disk.flip("date", position, position % 7)
    date_note.write(disk, None, 5)
    assert date_note.read(disk, "first") == -1234


async def test_a_machine_that_forgets_the_date(boot: Callable[[str], object]) -> None:
    """Each start is years ago until the date is set. Ages go on where the last record left them."""
    bench, backend = Bench(), SimulatedBackend(seed=1)
    bench.clock.ms = NOW_MS
    bench.spec("t", retention_ms=7 * DAY)
    offsets = []
    for number in range(12):
        boot(str(number))
        bench.clock.wrong_by_ms = -2000 * DAY
        async with backend.open(bench) as store:
            offsets.append(store.bounds(T0).high_watermark)
            for wrong_by_ms, time_ms in ((-2000 * DAY, HOUR), (0, DAY)):
                bench.clock.wrong_by_ms = wrong_by_ms
                await put(store)
                await store.maintain()
                bench.clock.ms += time_ms
                await store.maintain()
            await put(store)
            start = store.bounds(T0).log_start_offset
    assert offsets[-10] <= start <= offsets[-7]


async def test_a_record_from_the_future_is_no_change_of_the_date(boot: Callable[[str], object]) -> None:
    """It was stored while its topic allowed such timestamps. Other records that are dated ahead do not age by that."""
    bench, backend = Bench(), SimulatedBackend(seed=1)
    bench.clock.ms = NOW_MS
    bench.spec("t", format=Format.BATCH, retention_ms=7 * DAY)
    other = bench.spec("other", format=Format.BATCH).partition
    async with backend.open(bench) as store:
        await store.append([dated(NOW_MS + HOUR // 2)])
        await store.append([replace(dated(NOW_MS + 30 * DAY), partition=other)])
    boot("second")
    async with backend.open(bench) as store:
        await store.maintain()
        assert store.bounds(T0).log_start_offset == 0


async def test_a_date_that_was_set_is_in_the_files() -> None:
    """Ages survive a power cut right after it, and commits go on with the new date."""
    bench, backend = Bench(), SimulatedBackend(seed=1)
    bench.clock.ms = NOW_MS
    bench.clock.wrong_by_ms = -15 * DAY
    bench.spec("t", segment_bytes=1024, retention_ms=7 * DAY)
    async with backend.open(bench) as store:
        for _ in range(30):
            await put(store)
            bench.clock.ms += HOUR
            await store.maintain()
        bench.clock.wrong_by_ms = 0
        await store.maintain()
        after_the_cut = backend.disk.crash()
    backend.disk = after_the_cut
    async with backend.open(bench) as store:
        await store.maintain()
        assert store.bounds(T0).log_start_offset == 0
        bench.clock.ms += 6 * DAY + 12 * HOUR
        await store.maintain()
        assert 0 < store.bounds(T0).log_start_offset < store.bounds(T0).high_watermark


async def test_a_lower_retention_applies_inside_the_segment_of_a_plain_log() -> None:
    """Each entry of the index tells when the records before it have arrived."""
    bench, backend = Bench(), SimulatedBackend(seed=1)
    bench.clock.ms = NOW_MS
    bench.spec("t", segment_ms=30 * DAY)
    async with backend.open(bench) as store:
        for _ in range(20):
            bench.clock.ms += DAY
            await put(store, INDEX_INTERVAL - 4)

    bench.specs.clear()
    bench.spec("t", retention_ms=7 * DAY)
    async with backend.open(bench) as store:
        for passing_ms, deleted_count in [(HOUR, 13), (2 * DAY, 13), (DAY, 16)]:
            bench.clock.ms += passing_ms
            await store.maintain()
            assert store.bounds(T0).log_start_offset == INDEX_INTERVAL * deleted_count
