"""Readers that catch up give way while commits are slow, and run freely otherwise."""

import asyncio
from contextlib import asynccontextmanager
from itertools import count
from random import Random

import pytest
from tests.contract.stores import Bench, SimulatedBackend, append
from tests.simulation.interleaving import scheduler

from logmq.diagnostics.metrics import StorageMetrics
from logmq.errors import Unavailable
from logmq.limits import WORK_THREADS
from logmq.model import TopicPartition
from logmq.storage.local.catch_up import CATCH_UP_SIZE_MIN, STEP_S, TURN_MAX_S, CatchUpReads, ReadLimit

A, B = TopicPartition("a", 0), TopicPartition("b", 0)
LARGE = CATCH_UP_SIZE_MIN
FRAME_SIZE = LARGE + 4
MANY = 1000


def limit_after(commits_s, read_count=0):
    limit = ReadLimit()
    for took_s in commits_s:
        limit.observe(0, commit_count=1, mean_s=took_s, read_count=read_count)
    return limit


def allowed_count(limit, now_s):
    return next(running for running in count() if running == MANY or not limit.allows_another(now_s, running))


def test_a_slow_commit_allows_one_read_and_then_more_and_more():
    limit = limit_after([0.0002] * 200)
    limit.observe(10, commit_count=1, mean_s=0.005, read_count=8)
    counts = [allowed_count(limit, 10 + (step + 0.5) * STEP_S) for step in range(WORK_THREADS + 1)]
    assert counts == [*range(1, WORK_THREADS + 1), MANY]


def test_a_disk_that_is_always_slow_is_read_freely():
    limit = limit_after([0.001, 0.003, 0.005] * 200)
    limit.observe(0, commit_count=1, mean_s=0.005, read_count=8)
    assert allowed_count(limit, 0) == MANY


def test_commits_before_the_first_read_teach_the_usual_time_at_once():
    limit = ReadLimit()
    limit.observe(0, commit_count=1000, mean_s=0.005, read_count=0)
    limit.observe(0, commit_count=1, mean_s=0.005, read_count=8)
    assert allowed_count(limit, 0) == MANY


@pytest.mark.parametrize(("read_count", "allowed"), [(1, MANY), (2, 1)])
def test_slow_commits_become_usual_only_if_giving_way_does_not_help(read_count, allowed):
    limit = limit_after([0.02] * 500, read_count)
    limit.observe(10, commit_count=1, mean_s=0.02, read_count=8)
    assert allowed_count(limit, 10) == allowed


def test_one_stall_does_not_become_usual():
    limit = limit_after([0.0002] * 200 + [5])
    limit.observe(10, commit_count=1, mean_s=0.005, read_count=8)
    assert allowed_count(limit, 10) == 1


def in_virtual_time(test):
    return lambda: scheduler.run(test(), Random(1))


class Readers:
    """Reads that last until they are cancelled."""

    def __init__(self):
        self.metrics = StorageMetrics()
        self.reads = CatchUpReads(self.metrics)
        self.started = []

    async def add(self, name):
        task = asyncio.create_task(self._read(name))
        await self.commit_slowly(0.02)
        return task

    async def _read(self, name):
        async with self.reads.turn():
            self.started.append(name)
            await asyncio.Event().wait()

    async def commit_slowly(self, duration_s):
        for _ in range(round(duration_s / 0.01)):
            await asyncio.sleep(0.01)
            self.metrics.commit_seconds.observe(1)


@in_virtual_time
async def test_reads_start_in_order_and_cancelled_ones_free_their_place():
    readers = Readers()
    tasks = {name: await readers.add(name) for name in "abcd"}
    assert readers.started == ["a"]
    assert readers.metrics.catch_up_wait_seconds == 0

    tasks["b"].cancel()
    await readers.commit_slowly(0.02)
    tasks["a"].cancel()
    await readers.commit_slowly(0.02)
    assert readers.started == ["a", "c"]
    assert readers.metrics.catch_up_wait_seconds > 0.05


@in_virtual_time
async def test_a_read_that_hangs_does_not_stop_the_next():
    readers = Readers()
    for name in "ab":
        await readers.add(name)
    await readers.commit_slowly(TURN_MAX_S + STEP_S)
    assert readers.started == ["a", "b"]


@in_virtual_time
async def test_reads_stay_off_the_loop_only_while_somebody_writes():
    metrics = StorageMetrics()
    reads = CatchUpReads(metrics)
    async with reads.turn(), reads.turn():
        assert not reads.is_contended()
        metrics.commit_seconds.observe(0.0001)
        assert reads.is_contended()
        await asyncio.sleep(1.1 * STEP_S)
        assert not reads.is_contended()


@asynccontextmanager
async def store_that_gives_way():
    """One reader has taken two of A's four frames, and another has caught up with B. The only turn is taken."""
    bench = Bench()
    bench.spec("a")
    bench.spec("b")
    backend = SimulatedBackend(seed=1)
    backend.disk.cache_miss_rate = 0
    async with backend.open(bench) as store:
        for partition in (A, A, A, A, B):
            await store.append([append(partition, bytes(LARGE))])
        await store.read(A, 0, LARGE)
        assert store.read_nowait(A, FRAME_SIZE, LARGE).next_offset == 2 * FRAME_SIZE
        await store.read(B, 0, LARGE)
        await store.append([append(B, b"new")])

        async with store._catch_up.turn():
            store.metrics.commit_seconds.observe(1)
            yield store


@in_virtual_time
async def test_only_large_reads_of_a_backlog_give_way():
    async with store_that_gives_way() as store:
        assert store.read_nowait(A, 2 * FRAME_SIZE, LARGE) is None
        waiting = asyncio.create_task(store.read(A, 2 * FRAME_SIZE, LARGE))

        for read in [(A, 0, LARGE - 1), (A, 3 * FRAME_SIZE, LARGE), (B, FRAME_SIZE, LARGE)]:
            assert store.read_nowait(*read).data == (await store.read(*read)).data
        await asyncio.sleep(STEP_S / 4)
        assert not waiting.done()
        assert (await waiting).first_offset == 2 * FRAME_SIZE


@in_virtual_time
async def test_a_waiting_read_fails_when_the_store_closes():
    async with store_that_gives_way() as store:
        waiting = asyncio.create_task(store.read(A, 0, LARGE))
        await asyncio.sleep(STEP_S / 4)
    with pytest.raises(Unavailable, match="stopping"):
        await waiting
