"""With a bug planted in one layer, the next one refuses to skip records, and removes none."""

import asyncio
from pathlib import Path

import pytest
from tests.contract.plain_appends import T0, put, read_all
from tests.contract.stores import Bench, ClusterBackend, SimulatedBackend, make_backend
from tests.contract.transactions import marker, part
from tests.simulation.cluster.world import LinkObjects
from tests.support.wrong_reads import Mistake, misreading, shows_nothing, skips_one, skips_to_the_end
from tests.unit.storage.local.compaction.compacted_log import Writer, batch_of, compact, compacted_bench, records_in

from logmq.broker.tables.table import read_rows
from logmq.config import Config
from logmq.diagnostics.problems import ProblemKind
from logmq.errors import OffsetOutOfRange, Unavailable
from logmq.model import Format
from logmq.records.batches import Compression, header_at
from logmq.records.compacting import gap
from logmq.storage.cluster.log.lane import LaneLog
from logmq.storage.compaction.outdated import Outdated
from logmq.storage.conversion import CopySpec, copy_logs
from logmq.storage.engine import Role
from logmq.storage.local.compaction import cleaner
from logmq.storage.local.index import Index

PAYLOADS = [bytes([number]) * 20_000 for number in range(4)]
SECOND = 20_004


@pytest.fixture
def bench() -> Bench:
    bench = Bench()
    bench.spec("t")
    return bench


def plant_wrong_search(patch: pytest.MonkeyPatch, kind: type[Index | LaneLog], distance: int) -> None:
    find = kind.find
    patch.setattr(kind, "find", lambda self, offset: find(self, offset) + distance)


@pytest.mark.parametrize("distance", [1, 3])
@pytest.mark.parametrize(("engine", "index"), [("simulated", Index), ("cluster", LaneLog)])
async def test_an_engine_refuses_a_wrong_answer_of_its_index(
    engine: str, index: type[Index | LaneLog], distance: int, bench: Bench, tmp_path: Path, caplog
) -> None:
    async with make_backend(engine, tmp_path).open(bench) as store:
        for payload in PAYLOADS:
            await put(store, T0, payload)
        with pytest.MonkeyPatch.context() as patch:
            plant_wrong_search(patch, index, distance)
            with pytest.raises(Unavailable, match=f"at offset {SECOND}"):
                await store.read(T0, SECOND, 1)
            with pytest.raises(Unavailable):
                store.read_nowait(T0, SECOND, 1)
        assert caplog.text.count("report this bug") == 2
        assert await read_all(store, T0) == PAYLOADS


async def test_erasure_does_not_cut_off_live_records(bench: Bench) -> None:
    async with SimulatedBackend(1).open(bench) as store:
        await put(store, T0, *PAYLOADS)
        await store.trim(T0, SECOND)
        with pytest.MonkeyPatch.context() as patch:
            plant_wrong_search(patch, Index, 1)
            await compact(store, bench)
        assert await read_all(store, T0, SECOND) == PAYLOADS[1:]


@pytest.mark.parametrize("kept", [slice(1, None), slice(-1)], ids=["first", "last"])
async def test_compaction_fails_if_it_is_not_shown_a_batch(kept: slice, monkeypatch: pytest.MonkeyPatch) -> None:
    bench = compacted_bench()
    writer = Writer(1, bench, key_count=1000)
    read_segment = cleaner.read_segment
    monkeypatch.setattr(cleaner, "read_segment", lambda *arguments: list(read_segment(*arguments))[kept])
    async with SimulatedBackend(1).open(bench) as store:
        await writer.write(store, 16)
        await compact(store, bench)
        assert await records_in(store) == writer.written
        assert store.metrics.problems.count(ProblemKind.COMPACTION)


@pytest.mark.parametrize("mistake", [skips_one, skips_to_the_end, shows_nothing])
@pytest.mark.parametrize("engine", ["simulated", "cluster"])
async def test_conversions_and_tables_leave_out_no_frame(
    engine: str, mistake: Mistake, bench: Bench, tmp_path: Path
) -> None:
    spec = bench.spec("copy", format=Format.BATCH)
    copy = CopySpec(spec.partition, spec.log_id, spec.format, spec.settings, original=T0)
    async with make_backend(engine, tmp_path).open(bench) as store:
        await put(store, T0, *PAYLOADS)
        with misreading(store, "t", mistake):
            with pytest.raises(Unavailable):
                await anext(read_rows(store, T0))
            with pytest.raises(Unavailable):
                await copy_logs(store, [copy])
        assert store.bounds(copy.partition).high_watermark == 0


async def test_a_read_that_meets_a_compaction_is_not_reported_as_a_bug(
    monkeypatch: pytest.MonkeyPatch, caplog: pytest.LogCaptureFixture
) -> None:
    """It searches the old index file, takes its entries from the new one, and is then repeated."""
    bench = compacted_bench(segment_bytes=200_000)
    loop = asyncio.get_running_loop()
    find = Index.find

    def find_and_compact(index: Index, offset: int) -> int:
        monkeypatch.undo()
        number = find(index, offset)
        asyncio.run_coroutine_threadsafe(compact(store, bench), loop).result()
        return number

    async with SimulatedBackend(1).open(bench) as store:
        for number in range(25):
            key = b"odd" if number % 2 else b"%d" % number
            await store.append([batch_of([(key, bytes(20_000))], bench.clock.ms, Compression.NONE)])
        monkeypatch.setattr(Index, "find", find_and_compact)
        chunk = await store.read(T0, 3, 1)
        assert chunk.first_offset <= 3 < chunk.next_offset
    assert "report this bug" not in caplog.text


async def test_compaction_reports_no_problem_if_its_segments_are_deleted(monkeypatch: pytest.MonkeyPatch) -> None:
    bench = compacted_bench()
    loop = asyncio.get_running_loop()
    read_segment = cleaner.read_segment

    def trim_and_read(*arguments: object) -> object:
        asyncio.run_coroutine_threadsafe(store.trim(T0, 1000), loop).result()
        return read_segment(*arguments)

    monkeypatch.setattr(cleaner, "read_segment", trim_and_read)
    async with SimulatedBackend(1).open(bench) as store:
        await Writer(1, bench).write(store, 16)
        await compact(store, bench)
        assert store.bounds(T0).log_start_offset > 0
        assert not store.metrics.problems.current()


def test_compaction_resumes_inside_an_empty_batch() -> None:
    """A round that is interrupted can leave one across the offset up to which the log is noted as compacted."""
    outdated = Outdated(12, 0, lambda _: False, lambda: None, Config())
    for data in [*gap(0, 62), *gap(62, 70)]:
        assert outdated.add(header_at(data, 0), data)
    assert outdated.next_offset == 70


# -- a log that changes while an object is being fetched ---------------------------------------------------------------


def hold_fetches(monkeypatch: pytest.MonkeyPatch) -> tuple[asyncio.Event, asyncio.Event]:
    """Returns an event for the start of a fetch, and one that lets it end."""
    has_begun, may_end = asyncio.Event(), asyncio.Event()
    get = LinkObjects.get

    async def slow_get(*arguments: object) -> bytes:
        data = await get(*arguments)
        has_begun.set()
        await may_end.wait()
        return data

    monkeypatch.setattr(LinkObjects, "get", slow_get)
    return has_begun, may_end


async def test_a_read_from_inside_the_last_frame_does_not_skip_new_ones(
    bench: Bench, monkeypatch: pytest.MonkeyPatch
) -> None:
    backend = ClusterBackend()
    async with backend.open(bench) as store:
        await put(store, T0, b"old")
    async with backend.open(bench) as store:
        has_begun, may_end = hold_fetches(monkeypatch)
        reading = asyncio.create_task(store.read(T0, 1, 100))
        await has_begun.wait()
        await put(store, T0, b"new")
        may_end.set()
        assert (await reading).data == b"\0\0\0\3new"


async def test_aborted_records_stay_hidden_if_they_are_deleted_during_a_read(monkeypatch: pytest.MonkeyPatch) -> None:
    backend, bench = ClusterBackend(), Bench()
    bench.spec("t", format=Format.BATCH)
    async with backend.open(bench) as store:
        await store.append([part(7, 0, "aborted")])
        await store.append([marker(7, Role.ABORT)])
    async with backend.open(bench) as store:
        has_begun, may_end = hold_fetches(monkeypatch)
        reading = asyncio.create_task(store.read(T0, 0, 100))
        await has_begun.wait()
        await store.trim(T0, 2)
        may_end.set()
        with pytest.raises(OffsetOutOfRange):
            await reading
