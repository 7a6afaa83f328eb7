"""The counters and statistics of every engine."""

from pathlib import Path

import pytest
from tests.contract.stores import SHAKEN, Backend, Bench, append, make_backend

from logmq.model import Format, TopicPartition
from logmq.records.records import BatchRecord, encode
from logmq.storage.engine import Append

T0, T1 = TopicPartition("t", 0), TopicPartition("t", 1)


@pytest.fixture(params=["local", "simulated", SHAKEN])
def backend(request: pytest.FixtureRequest, tmp_path: Path) -> Backend:
    return make_backend(request.param, tmp_path)


@pytest.fixture
def bench() -> Bench:
    return Bench()


async def test_appends_and_records_are_counted(backend: Backend, bench: Bench) -> None:
    """Each partition of a call counts as an append; records are frames in `plain`, and records of batches in
    `batch`."""
    bench.spec("t", 0)
    bench.spec("t", 1, Format.BATCH)
    three = encode([BatchRecord(number, 0, None, b"x") for number in range(3)])
    async with backend.open(bench) as store:
        await store.append([append(T0, b"one", b"two"), Append(T1, three, [0], [0], 3)])
        await store.append([append(T0, b"three")])
        done = store.metrics
        assert (done.appends, done.records, done.commits) == (3, 2 + 3 + 1, 2)
        assert done.appended_bytes == 7 + 7 + 9 + len(three)
        assert done.sync_seconds.count == done.commit_seconds.count == 2


async def test_refused_appends_are_not_counted(backend: Backend, bench: Bench) -> None:
    """An append to a partition that does not exist changes no counter."""
    bench.spec("t")
    async with backend.open(bench) as store:
        await store.append([append(TopicPartition("nothing", 0), b"x")])
        assert (store.metrics.appends, store.metrics.records, store.metrics.commits) == (0, 0, 0)


async def test_reads_are_counted(backend: Backend, bench: Bench) -> None:
    """Reads, cold reads and the bytes read are counted."""
    bench.spec("t")
    async with backend.open(bench) as store:
        await store.append([append(T0, b"x" * 96)])
        await store.read(T0, 0, 1000)
        assert (store.metrics.reads, store.metrics.cold_reads, store.metrics.read_bytes) == (1, 1, 100)
        if store.read_nowait(T0, 0, 1000) is not None:
            assert (store.metrics.reads, store.metrics.cold_reads, store.metrics.read_bytes) == (2, 1, 200)


async def test_statistics_show_waiting_appends(backend: Backend, bench: Bench) -> None:
    """Bytes and calls count as waiting from the call until the result, and then no more."""
    bench.spec("t")
    async with backend.open(bench) as store:
        calls = [store.append([append(T0, b"x" * 96)]) for _ in range(3)]
        held = store.store_statistics()
        assert (held.waiting_calls, held.waiting_bytes) == (3, 300)
        for call in calls:
            await call
        held = store.store_statistics()
        assert (held.waiting_calls, held.waiting_bytes, held.log_size) == (0, 0, 300)
        assert 0 < held.disk_free_size <= held.disk_size
        assert store.failure is None


async def test_recovery_is_reported_as_clean_after_a_close(backend: Backend, bench: Bench) -> None:
    bench.spec("t")
    for _ in range(2):
        async with backend.open(bench) as store:
            assert store.recovery.clean
            await store.append([append(T0, b"x")])
