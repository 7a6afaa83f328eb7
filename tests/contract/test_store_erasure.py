"""Deleted records are in no file and in no object once the documented time has passed, and nothing else is lost."""

import asyncio
import errno
from collections.abc import Iterable
from contextlib import suppress
from itertools import count
from pathlib import Path

import pytest
from tests.contract.stores import (
    SHAKEN,
    Backend,
    Bench,
    ClusterBackend,
    LocalBackend,
    SimulatedBackend,
    append,
    make_backend,
)
from tests.contract.transactions import marker
from tests.simulation.faults import OperationName
from tests.simulation.machine import LIMITS
from tests.support.batches import in_transaction
from tests.unit.storage.local.compaction.compacted_log import T0, batch_of, compacted_bench

from logmq.config import Config
from logmq.errors import Unavailable
from logmq.limits import KIB, MIB
from logmq.model import OFFSETS_TOPIC, TRANSACTIONS_TOPIC, Bounds, Format, TopicPartition
from logmq.records import batches, frames
from logmq.records.batches import Compression
from logmq.records.records import decode
from logmq.storage.cluster.maintenance import compaction, segments
from logmq.storage.cluster.store import ClusterStore
from logmq.storage.engine import Append, LogStore, ProducerBatch, Role
from logmq.storage.local import erasure
from logmq.storage.local.store import LocalStore

OTHER = TopicPartition("other", 0)
MINUTE_MS = 60_000
HOUR_MS = 60 * MINUTE_MS


@pytest.fixture(params=["local", "cluster", SHAKEN])
def backend(request: pytest.FixtureRequest, tmp_path: Path) -> Backend:
    return make_backend(request.param, tmp_path)


def contents(backend: Backend) -> dict[str, bytes]:
    """All files or objects, by name."""
    if isinstance(backend, ClusterBackend):
        return dict(backend.world.objects)
    if isinstance(backend, SimulatedBackend):
        return {name: backend.disk.content(name) for name in backend.disk.sizes()}
    return {path.name: path.read_bytes() for path in backend.path.iterdir()}


def holding(backend: Backend, text: bytes) -> list[str]:
    """The files or objects that contain these bytes."""
    return [name for name, data in contents(backend).items() if text in data]


async def pass_time(store: LogStore, bench: Bench, duration_ms: int, step_ms: int = 30_000) -> None:
    """Move the clock in steps, and let the store finish its background work at each."""
    for _ in range(duration_ms // step_ms):
        bench.clock.ms += step_ms
        await store.maintain()
        if isinstance(store, LocalStore):
            work = store._maintenance
            tasks = [work._checkpoint_task, work.compaction.task, *work.erasure.tasks.values()]
        else:
            assert isinstance(store, ClusterStore)
            tasks = [store.compaction.task, store.erasure.task]
        await asyncio.gather(*filter(None, tasks))


async def pass_bound(store: LogStore, bench: Bench) -> None:
    """Let the time pass after which docs/running/broker.md says that deleted records are gone."""
    await pass_time(store, bench, 2 * MINUTE_MS if isinstance(store, LocalStore) else HOUR_MS + 3 * MINUTE_MS)


def bench_with(format: Format = Format.BATCH, **settings: int) -> Bench:
    """A store with the topic `t`, and another topic whose records share its commits."""
    bench = Bench(Config(journal_file_size_bytes=8 * MIB))
    bench.spec("t", format=format, **settings)
    bench.spec("other")
    return bench


async def put(store: LogStore, bench: Bench, records: Iterable[tuple[bytes, bytes | None]]) -> None:
    """Append one batch or some frames to `t`, in one commit with a record of the other topic."""
    records = list(records)
    if bench.specs[0].format is Format.PLAIN:
        first = append(T0, *[value or b"" for _, value in records])
    else:
        first = batch_of(records, bench.clock.ms, Compression.NONE)
    await store.append([first, append(OTHER, b"neighbour")])


async def values(store: LogStore, bench: Bench, partition: TopicPartition = T0) -> list[bytes | None]:
    """The values in all frames or batches that readers get, even those before the log's start."""
    found: list[bytes | None] = []
    offset = store.bounds(partition).log_start_offset
    while (chunk := await store.read(partition, offset, 1 << 20)).data:
        if partition == OTHER or bench.specs[0].format is Format.PLAIN:
            found += frames.cut(chunk.data, *frames.walk(chunk.data))
        else:
            for position, header in batches.headers(chunk.data):
                found += [record.value for record in decode(chunk.data[position : position + header.size], MIB)]
        offset = chunk.next_offset
    return found


def keep_only_logs(backend: LocalBackend) -> None:
    for path in backend.path.iterdir():
        if path.suffix != ".log":
            path.unlink()


@pytest.mark.parametrize("format", list(Format))
@pytest.mark.parametrize("gone", [1, 37, 100])
@pytest.mark.parametrize("is_old", [False, True])
async def test_deleted_records_are_erased(backend: Backend, format: Format, gone: int, is_old: bool) -> None:
    """This holds if the log is emptied or trimmed inside a batch, for new records and for older ones."""
    bench = bench_with(format)
    written = [(b"secret" if number < gone else b"public") + b"%0500d" % number for number in range(100)]
    async with backend.open(bench) as store:
        for first in range(0, 100, 10):
            await put(store, bench, [(b"key", value) for value in written[first : first + 10]])
        if is_old:
            await pass_time(store, bench, 11 * MINUTE_MS)
        start = gone * (510 if format is Format.PLAIN else 1)
        await store.trim(T0, start)
        await pass_bound(store, bench)
        assert holding(backend, b"secret") == []
        await put(store, bench, [(b"key", b"later")])
        assert await values(store, bench) == [*written[gone:], b"later"]
        assert await values(store, bench, OTHER) == [b"neighbour"] * 11
    if isinstance(backend, LocalBackend):
        keep_only_logs(backend)
    async with backend.open(bench) as store:
        assert await values(store, bench) == [*written[gone:], b"later"]


@pytest.mark.parametrize("start", [3, 12])
async def test_trimming_inside_a_frame_erases_that_frame(backend: Backend, start: int) -> None:
    """This includes the last frame. The offset must stay valid, because Kafka consumers have such positions."""
    bench = bench_with(Format.PLAIN)
    kept = [b"public"] if start < 10 else []
    async with backend.open(bench) as store:
        await put(store, bench, [(b"", b"secret"), (b"", b"public" if kept else b"secret")])
        await store.trim(T0, start)
        await pass_bound(store, bench)
        assert (holding(backend, b"secret"), await values(store, bench)) == ([], kept)
    async with backend.open(bench) as store:
        assert (store.bounds(T0).log_start_offset, store.recovery.damaged_ranges) == (start, 0)
        await put(store, bench, [(b"", b"later")])
        assert await values(store, bench) == [*kept, b"later"]


async def test_expired_records_are_erased(backend: Backend) -> None:
    """This holds although they were committed together with records that stay."""
    bench = bench_with(retention_ms=4 * MINUTE_MS)
    async with backend.open(bench) as store:
        await put(store, bench, [(b"key", b"secret")])
        await pass_time(store, bench, 5 * MINUTE_MS)
        await pass_bound(store, bench)
        assert (holding(backend, b"secret"), await values(store, bench, OTHER)) == ([], [b"neighbour"])


@pytest.mark.parametrize("size", [10, 600 * KIB])
async def test_dropped_topics_are_erased(backend: Backend, size: int) -> None:
    """This holds even if their commit also has a large record of another topic."""
    bench = bench_with(Format.PLAIN)
    async with backend.open(bench) as store:
        await store.append([append(T0, b"secret"), append(OTHER, b"x" * size)])
        await pass_time(store, bench, 2 * MINUTE_MS)
        await store.drop([T0])
        await pass_bound(store, bench)
        assert (holding(backend, b"secret"), await values(store, bench, OTHER)) == ([], [b"x" * size])


@pytest.mark.parametrize("restarts", [False, True])
async def test_an_idle_compacted_topic_erases_a_deleted_key(backend: Backend, restarts: bool) -> None:
    """The value goes after `max.compaction.lag.ms` and the tombstone after `delete.retention.ms`, despite restarts."""
    bench = compacted_bench(max_compaction_lag_ms=10 * MINUTE_MS, delete_retention_ms=4 * HOUR_MS)
    bench.spec("other")
    async with backend.open(bench) as store:
        await put(store, bench, [(b"stays", b"public"), (b"person", b"secret")])
        await put(store, bench, [(b"person", None)])
        await pass_time(store, bench, 15 * MINUTE_MS)
        await pass_bound(store, bench)
        assert (holding(backend, b"secret"), await values(store, bench)) == ([], [b"public", None])
        if not restarts:
            await pass_time(store, bench, 6 * HOUR_MS, 10 * MINUTE_MS)
    for _ in range(3 * restarts):
        async with backend.open(bench) as store:
            await pass_time(store, bench, 2 * HOUR_MS, 10 * MINUTE_MS)
    async with backend.open(bench) as store:
        assert (holding(backend, b"person"), await values(store, bench)) == ([], [b"public"])
        assert store.bounds(T0).high_watermark == 3


async def test_a_trickle_of_records_does_not_postpone_compaction(backend: Backend) -> None:
    """A deleted value is erased in time while a record arrives every ten minutes."""
    bench = compacted_bench(max_compaction_lag_ms=2 * HOUR_MS, segment_bytes=1 << 30)
    bench.spec("other")
    async with backend.open(bench) as store:
        await put(store, bench, [(b"person", b"secret"), (b"person", None)])
        for number in range(4 * 6):
            await put(store, bench, [(b"%d" % number, b"public")])
            await pass_time(store, bench, 10 * MINUTE_MS, 5 * MINUTE_MS)
        assert holding(backend, b"secret") == []


@pytest.mark.parametrize("producer_count", [1, 300])
async def test_abort_markers_expire(backend: Backend, producer_count: int) -> None:
    """300 aborted transactions leave almost nothing behind, and the next transaction commits normally."""
    bench = compacted_bench(max_compaction_lag_ms=MINUTE_MS, delete_retention_ms=48 * HOUR_MS)
    bench.spec(TRANSACTIONS_TOPIC)

    def transaction(producer: int, sequence: int, value: bytes, role: Role) -> list[Append]:
        data = in_transaction(
            bytes(batch_of([(b"key", value)], bench.clock.ms, Compression.NONE).data), producer, 0, sequence
        )
        batch = ProducerBatch(producer, 0, sequence, 1, Role.PART)
        return [Append(T0, data, (0,), (0,), 1, bench.clock.ms, batch), marker(producer, role)]

    async with backend.open(bench) as store:
        aborts = [transaction(one % producer_count, one // producer_count, b"secret", Role.ABORT) for one in range(300)]
        await store.append([one for pair in aborts for one in pair])
        await pass_time(store, bench, 5 * MINUTE_MS)
        await pass_time(store, bench, 66 * HOUR_MS, 6 * HOUR_MS)
        assert store.statistics(T0).size_bytes < 700
        assert (holding(backend, b"secret"), store.aborted(T0, 0, 600)) == ([], [])
        await store.append(transaction(0, 0, b"public", Role.COMMIT))
    if isinstance(backend, LocalBackend):
        keep_only_logs(backend)
    async with backend.open(bench) as store:
        assert (await values(store, bench), store.undecided(T0)) == ([b"public"], {})


async def test_compaction_in_a_cluster_replaces_the_whole_object(monkeypatch: pytest.MonkeyPatch) -> None:
    """The old object is deleted, even if only its last extent loses a record and it takes several runs."""
    monkeypatch.setattr(compaction, "RUN_SIZE", 1)
    monkeypatch.setattr(segments, "CLUSTER_EXTENT_SIZE_MAX", 100)
    backend, bench = ClusterBackend(), compacted_bench(max_compaction_lag_ms=HOUR_MS)
    bench.spec("other")
    async with backend.open(bench) as store:
        await put(store, bench, [(b"stays", b"public" * 20)])
        await put(store, bench, [(b"person", b"secret" * 20)])
        await pass_time(store, bench, 15 * MINUTE_MS)
        assert [name.split("/")[0] for name in holding(backend, b"secret")] == ["segments"]
        await put(store, bench, [(b"person", None)])
        await pass_time(store, bench, 3 * HOUR_MS, 5 * MINUTE_MS)
        assert (holding(backend, b"secret"), await values(store, bench)) == ([], [b"public" * 20, None])


async def test_an_idle_cluster_does_not_rewrite_objects() -> None:
    """A small log ends up in one object, and without changes nothing more is written."""
    backend, bench = ClusterBackend(), bench_with()
    async with backend.open(bench) as store:
        for _ in range(4):
            await put(store, bench, [(b"key", b"a"), (b"key", b"b")])
            await pass_time(store, bench, HOUR_MS, 5 * MINUTE_MS)
        await store.trim(T0, 1)
        await pass_time(store, bench, 2 * HOUR_MS, 5 * MINUTE_MS)
        before = contents(backend).keys()
        await pass_time(store, bench, 3 * HOUR_MS, 5 * MINUTE_MS)
        assert contents(backend).keys() == before
        assert len(holding(backend, b"neighbour")) == 1


# -- a single broker ---------------------------------------------------------------------------------------------------


@pytest.mark.parametrize("format", list(Format))
async def test_emptying_a_log_erases_its_files_at_once(tmp_path: Path, format: Format) -> None:
    """A start from the `.log` files alone therefore brings no record back and reuses no offset."""
    backend, bench = SimulatedBackend(1), bench_with(format)
    async with backend.open(bench) as store:
        await put(store, bench, [(b"key", b"secret")])
        end = await store.trim(T0, 1 << 40)
        logs = {name: data for name, data in contents(backend).items() if name.endswith(".log")}
    for name, data in logs.items():
        (tmp_path / name).write_bytes(data)
    async with LocalBackend(tmp_path).open(bench) as store:
        assert (store.bounds(T0), store.statistics(T0).size_bytes) == (Bounds(end, end, end, 0), 0)


@pytest.mark.parametrize("has_spare", [False, True])
async def test_a_clean_stop_erases_deleted_records(tmp_path: Path, has_spare: bool) -> None:
    """They are erased from the journal and from a small first segment."""
    backend, bench = LocalBackend(tmp_path), bench_with()
    async with backend.open(bench) as store:
        await put(store, bench, [(b"key", b"secret"), (b"key", b"public")])
        await pass_time(store, bench, has_spare * MINUTE_MS)
        await store.trim(T0, 1)
    assert holding(backend, b"secret") == []


async def test_the_next_start_erases_after_a_crash() -> None:
    backend, bench = SimulatedBackend(1), bench_with()
    async with backend.open(bench) as store:
        await put(store, bench, [(b"key", b"secret"), (b"key", b"public")])
        await store.trim(T0, 1)
        killed = backend.disk.kill()
    backend.disk = killed
    assert len(holding(backend, b"secret")) == 2
    async with backend.open(bench) as store:
        await pass_bound(store, bench)
        assert (holding(backend, b"secret"), await values(store, bench)) == ([], [b"public"])


async def test_erasure_waits_ten_minutes_if_it_has_to_copy_much(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """The time counts from the first deletion. The copy keeps the timestamps of the records."""
    monkeypatch.setattr(erasure, "LARGE_COPY_SIZE", 100)
    backend, bench = LocalBackend(tmp_path), bench_with(Format.PLAIN)
    async with backend.open(bench) as store:
        times = []
        for number in range(30):
            await put(store, bench, [(b"", b"secret" if number < 9 else b"public")])
            times.append(bench.clock.ms)
            await pass_time(store, bench, MINUTE_MS)
        for number in range(1, 10):
            await store.trim(T0, 10 * number)
            await pass_time(store, bench, MINUTE_MS)
        assert holding(backend, b"secret") == ["t.log"]
        await pass_time(store, bench, 2 * MINUTE_MS)
        assert holding(backend, b"secret") == []
        assert await store.find_timestamp(T0, times[20]) == 200


@pytest.mark.parametrize("operation", ["create", "write", "truncate", "rename", "unlink", "sync", "sync_names"])
@pytest.mark.slow
async def test_a_failing_call_only_delays_erasure(operation: OperationName) -> None:
    """Whichever file operation fails, no live record is lost, and a later attempt succeeds."""
    error = errno.ENOSPC if operation in ("create", "write") else errno.EIO
    for nth in count(1):
        backend, bench = SimulatedBackend(nth), bench_with()
        bench.config = Config(journal_file_size_bytes=LIMITS.journal_file_size)
        with LIMITS.in_force():
            async with backend.open(bench) as store:
                await put(store, bench, [(b"key", b"secret"), (b"key", b"public")])
                await store.trim(T0, 1)
                fault = backend.disk.fail(operation, nth, error)
                with suppress(Unavailable):
                    await pass_time(store, bench, 12 * MINUTE_MS, MINUTE_MS)
                if not fault.struck:
                    assert nth > 1
                    return
                assert bench.failures or holding(backend, b"secret") == [], nth
            backend.disk = backend.disk.crash()
            async with backend.open(bench) as store:
                await pass_bound(store, bench)
                assert (holding(backend, b"secret"), await values(store, bench)) == ([], [b"public"]), nth
                assert not store.recovery.damaged_ranges


async def test_erasure_is_in_no_hurry_to_rename_the_file_of_committed_offsets() -> None:
    """A backup of a running broker must find the committed offsets under the name that it has listed."""
    backend, bench = SimulatedBackend(1), bench_with()
    offsets = bench.spec(OFFSETS_TOPIC).partition
    async with backend.open(bench) as store:
        await store.append([append(offsets, b"old", b"new")])
        await store.trim(offsets, 7)
        await pass_bound(store, bench)
    assert f"{OFFSETS_TOPIC}.log" in backend.disk.sizes()


async def test_erasure_leaves_a_damaged_segment_alone(caplog: pytest.LogCaptureFixture) -> None:
    """The damage is neither dropped nor given a new checksum, and the problem is logged."""
    backend, bench = SimulatedBackend(1), bench_with(Format.PLAIN)
    async with backend.open(bench) as store:
        await put(store, bench, [(b"", bytes(996))] * 50)
        backend.disk.flip("t.log", 45_000, 1)
        before = backend.disk.content("t.log")
        await store.trim(T0, 1_000)
        await pass_bound(store, bench)
        assert backend.disk.content("t.log") == before
        assert "compaction.records" not in backend.disk.sizes()
        assert "cannot erase deleted records from a segment" in caplog.text
        assert any("cannot erase deleted records" in problem for problem in store.metrics.problems.messages())


async def test_a_full_segment_is_compacted_at_the_next_check(tmp_path: Path) -> None:
    """It waits neither for another record nor for the next checkpoint."""
    backend, bench = LocalBackend(tmp_path), compacted_bench()
    bench.config = Config(checkpoint_interval_ms=HOUR_MS, retention_check_interval_ms=100)
    bench.spec("other")
    async with backend.open(bench) as store:
        await put(store, bench, [(b"key", bytes(5_000)), (b"key", b"last")])
        await pass_time(store, bench, 100, 100)
        assert await values(store, bench) == [b"last"]
