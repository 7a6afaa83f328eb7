"""What copying a log from another store requires of an engine: the same offsets, gaps and producers."""

from contextlib import suppress
from pathlib import Path

import pytest
from tests.contract.batch_appends import batch, offsets
from tests.contract.plain_appends import T0, put, read_all
from tests.contract.stores import BACKENDS, Backend, Bench, LocalBackend, SimulatedBackend, make_backend

from logmq.errors import Damaged, OutOfOrderSequence, Unavailable
from logmq.model import Format
from logmq.storage.engine import Appended, LogStore, ProducerBatch


@pytest.fixture(params=BACKENDS)
def backend(request: pytest.FixtureRequest, tmp_path: Path) -> Backend:
    return make_backend(request.param, tmp_path)


@pytest.fixture
def bench() -> Bench:
    return Bench()


async def damage_at(store: LogStore, offset: int) -> tuple[int, int]:
    with pytest.raises(Damaged) as caught:
        await store.read(T0, offset, 100)
    return caught.value.first_offset, caught.value.next_offset


async def test_a_log_can_start_at_any_offset(backend: Backend, bench: Bench) -> None:
    """After `skip_to` and `trim` to an offset the log is empty and continues from there, even after a restart."""
    bench.spec("t")
    async with backend.open(bench) as store:
        await store.skip_to(T0, 5_000_000_000)
        assert await store.trim(T0, 5_000_000_000) == 5_000_000_000
    async with backend.open(bench) as store:
        assert store.bounds(T0).log_start_offset == store.bounds(T0).high_watermark == 5_000_000_000
        assert (await put(store, T0, b"item-1"))[:2] == (5_000_000_000, 5_000_000_010)
    async with backend.open(bench) as store:
        assert await read_all(store, T0, 5_000_000_000) == [b"item-1"]
        assert store.recovery.damaged_ranges == 0


async def test_a_segment_after_a_gap_is_named_after_its_first_offset(tmp_path: Path, bench: Bench) -> None:
    """`logmq dump` needs this to derive a record's offset from its position in the file."""
    bench.spec("t")
    backend = LocalBackend(tmp_path / "data")
    async with backend.open(bench) as store:
        await put(store, T0, b"aaaa")
        await store.skip_to(T0, 1000)
        await put(store, T0, b"bbbb")
        await store.trim(T0, 1000)
    files = {path.name: path.stat().st_size for path in backend.path.glob("t*.log")}
    assert files == {"t+00000000000000001000.log": 8}


@pytest.mark.parametrize("change", range(1, 25))
async def test_skip_to_is_atomic_under_power_cuts(bench: Bench, change: int) -> None:
    """The skip is durable once `skip_to` has returned, and no record is lost."""
    bench.spec("t")
    backend = SimulatedBackend(seed=change)
    done = False
    async with backend.open(bench) as store:
        await put(store, T0, b"aaaa")
        backend.disk.cut_after(change)
        with suppress(Unavailable):
            await store.skip_to(T0, 1000)
            done = True
        backend.disk = backend.disk.crash()
    assert not done or change > 5, "there are so many changes at least"
    async with backend.open(bench) as store:
        end = store.bounds(T0).high_watermark
        assert end == 1000 if done else end in {8, 1000}
        assert (await put(store, T0, b"bbbb"))[:2] == (end, end + 8)
        assert (await store.read(T0, 0, 8)).data.startswith(b"\0\0\0\4aaaa")
        assert await read_all(store, T0, end) == [b"bbbb"]
    async with backend.open(bench) as store:
        assert await read_all(store, T0, end) == [b"bbbb"]
        assert store.recovery.clean


async def test_skipped_offsets_are_reported_as_damaged(backend: Backend, bench: Bench) -> None:
    """Reading any offset in the gap fails, and the records before and after it are served."""
    bench.spec("t")
    async with backend.open(bench) as store:
        await put(store, T0, b"aaaa")
        await store.skip_to(T0, 1000)
        assert (await put(store, T0, b"bbbb")).first_offset == 1000
        await store.skip_to(T0, 500)  # it is there already
    async with backend.open(bench) as store:
        assert (await store.read(T0, 0, 100)).next_offset == 8
        for offset in (3, 8, 9, 999):
            assert await damage_at(store, offset) == (8, 1000)
        assert await read_all(store, T0, 1000) == [b"bbbb"]
        assert store.bounds(T0).high_watermark == 1008
        await store.maintain()


async def test_batches_keep_their_offsets_after_a_gap(backend: Backend, bench: Bench) -> None:
    """In the `batch` format offsets are record numbers, and a gap has as many as requested."""
    bench.spec("t", format=Format.BATCH)
    async with backend.open(bench) as store:
        await store.append([batch(3)])
        await store.skip_to(T0, 40)
        await store.append([batch(2)])
    async with backend.open(bench) as store:
        assert await offsets(store, 40) == [40, 41]
        assert (await store.read(T0, 0, 1000)).next_offset == 3
        assert await damage_at(store, 3) == (3, 40)
        assert await store.trim(T0, 40) == 40
        assert await offsets(store, 40) == [40, 41]


async def test_remember_restores_the_state_of_producers(backend: Backend, bench: Bench) -> None:
    """After `remember`, repeated batches are recognised, even after a restart, and gaps in the sequence are refused."""
    bench.spec("t", format=Format.BATCH)
    first, second, gap = ProducerBatch(7, 0, 0, 3), ProducerBatch(7, 0, 3, 2), ProducerBatch(7, 0, 9, 1)
    async with backend.open(bench) as store:
        for one in (first, second):
            append = batch(one.record_count, producer=one)
            append.producer = None
            await store.append([append])
        await store.remember(T0, [(first, Appended(0, 3, bench.clock.ms)), (second, Appended(3, 5, bench.clock.ms))])
    async with backend.open(bench) as store:
        for one, expected in ((first, (0, 3)), (second, (3, 5))):
            (result,) = await store.append([batch(one.record_count, producer=one)])
            assert isinstance(result, Appended)
            assert result[:2] == expected
        (refused,) = await store.append([batch(1, producer=gap)])
        assert isinstance(refused, OutOfOrderSequence)
        assert [one[:3] for one in await store.producers(T0)] == [(7, 0, 4)]
