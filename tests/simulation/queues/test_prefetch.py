"""Workers that take jobs in advance, in virtual time."""

import asyncio

import pytest
from tests.simulation.queues.connections import Network, connected
from tests.simulation.queues.workers import Worker
from tests.unit.broker.queues.rig import GROUP, TOPIC, SingleRig, on_one_broker

from logmq.api.jobs.attempt import Attempt
from logmq.api.worker import machine
from logmq.wire.job_state import (
    COUNTED_STATES,
)
from logmq.wire.jobs import JobId

LOCK_S = 3


def freeze(network: Network) -> None:
    """As when a job holds the GIL: the connections stay open, and nothing is sent."""
    network.on_request = lambda _: False
    network.on_response = lambda _: False
    network.cluster.watchdog.watch = lambda _: None


async def running(rig: SingleRig) -> list[int]:
    return [job.id.offset for job in await rig.broker.queues.jobs(GROUP, TOPIC, "running")]


@pytest.mark.parametrize("prefetch", [0, 3])
@on_one_broker
async def test_a_worker_holds_its_running_jobs_and_the_prefetched_ones(rig: SingleRig, prefetch: int) -> None:
    """The others are left to the next worker. At a stop, those that have not started keep their attempts."""
    await rig.create()
    await rig.send(*[b"10"] * 9)
    async with connected(rig) as network:
        worker = Worker(network, concurrency=2, prefetch=prefetch)
        await asyncio.sleep(5)
        assert (worker.offsets, await running(rig)) == ([0, 1], [*range(2 + prefetch)])
        await asyncio.sleep(10)
        assert (worker.offsets, await running(rig)) == ([0, 1, 2, 3], [*range(2, 4 + prefetch)])

        stopping = asyncio.ensure_future(worker.stop())
        await asyncio.sleep(1)
        assert await running(rig) == [2, 3]
        await stopping
    assert worker.offsets == [0, 1, 2, 3]
    assert [(job.id.offset, job.attempt) for job in await rig.take(9)] == [(offset, 1) for offset in range(4, 9)]


@on_one_broker
async def test_prefetched_jobs_start_without_the_broker(rig: SingleRig) -> None:
    await rig.create()
    await rig.send(*[b"0.01"] * 9)
    async with connected(rig) as network:
        worker = Worker(network, prefetch=4)
        worker.on_start = lambda _: freeze(network)
        await asyncio.sleep(1)
        assert worker.offsets == [0, 1, 2, 3, 4]


@on_one_broker
async def test_a_job_keeps_its_lock_and_its_whole_time_limit_however_long_it_waits(rig: SingleRig) -> None:
    await rig.create()
    await rig.send(*[b"9"] * 20)
    async with connected(rig) as network:
        worker = Worker(network, prefetch=19, time_limit=10, lock_time=LOCK_S)
        await asyncio.sleep(185)
        await worker.stop()
    assert worker.offsets == [*range(20)]
    assert (await rig.counts(), (await rig.report()).counters.done) == ((0, 0, 0, 0), 20)


@pytest.mark.parametrize("waited_s", [0.5, 0.99, 5, 9.5])
@pytest.mark.parametrize("own_limit_s", [None, 4])
@on_one_broker
async def test_the_broker_counts_a_time_limit_from_the_start_of_the_job(
    rig: SingleRig, waited_s: float, own_limit_s: float | None
) -> None:
    """The second job freezes the worker. The third is kept for as long as any job may run, despite its own limit."""
    frozen = asyncio.Event()
    limit_s = own_limit_s or 10
    await rig.create()
    await rig.configure(queue_backoff_ms=3_600_000, queue_backoff_max_ms=3_600_000)
    await rig.send(b"%f" % waited_s, b"1000 %f" % limit_s, b"0 1")
    async with connected(rig) as network:
        worker = Worker(network, prefetch=2, time_limit=10, lock_time=LOCK_S)
        worker.on_start = lambda attempt: attempt.record.offset == 1 and (freeze(network), frozen.set())
        await frozen.wait()
        await asyncio.sleep(limit_s)
        assert await running(rig) == [1, 2]
        await asyncio.sleep(LOCK_S)
        assert await running(rig) == ([2] if own_limit_s else [])


@on_one_broker
async def test_a_worker_whose_event_loop_is_blocked_loses_its_prefetched_jobs(
    rig: SingleRig, monkeypatch: pytest.MonkeyPatch
) -> None:
    """Another thread goes on renewing locks, but the driver's timers do not run. The jobs do not start later."""

    def block(attempt: Attempt) -> None:
        worker.driver.on_timed(attempt, is_timed=False)
        attempt.renewed_until_s = rig.clock.monotonic() + 10

    monkeypatch.setattr(machine, "_REFRESH_S", 3600)
    await rig.create()
    await rig.configure(queue_backoff_ms=3_600_000, queue_backoff_max_ms=3_600_000)
    await rig.send(b"100", b"0")
    async with connected(rig) as network:
        worker = Worker(network, prefetch=1, time_limit=10, lock_time=LOCK_S)
        worker.on_start = block
        await asyncio.sleep(90)
        assert await running(rig) == []
        await asyncio.sleep(20)
        assert worker.offsets == [0]


@on_one_broker
async def test_a_cancelled_job_does_not_start(rig: SingleRig) -> None:
    """It makes room for another one at once."""
    await rig.create()
    await rig.send(b"5", b"0", b"0", b"0")
    async with connected(rig) as network:
        worker = Worker(network, prefetch=2)
        await asyncio.sleep(0.5)
        await rig.broker.queues.cancel(GROUP, TOPIC, [JobId(0, 1)], COUNTED_STATES)
        await asyncio.sleep(0.1)
        assert await running(rig) == [0, 2, 3]
        await asyncio.sleep(10)
        await worker.stop()
    assert (worker.offsets, await rig.counts()) == ([0, 2, 3], (0, 0, 0, 0))


@on_one_broker
async def test_a_suspect_runs_alone_in_a_worker_that_holds_nothing_else(rig: SingleRig) -> None:
    """It is in its last attempt, so it waits at the broker until the prefetched jobs have run."""
    await rig.create()
    await rig.configure(share_delivery_count_limit=2, queue_backoff_ms=0)
    await rig.send(*[b"5"] * 5)
    await rig.take(1, lock_ms=1000)
    async with connected(rig) as network:
        worker = Worker(network, concurrency=2, prefetch=5)
        await asyncio.sleep(2)
        await rig.send(*[b"5"] * 2)
        await asyncio.sleep(10)
        assert (worker.offsets, await running(rig)) == ([1, 2, 3, 4, 0], [0])
        await asyncio.sleep(10)
        await worker.stop()
    started = [(attempt.record.offset, attempt.number) for attempt in worker.started]
    assert started == [(1, 1), (2, 1), (3, 1), (4, 1), (0, 2), (5, 1), (6, 1)]


@on_one_broker
async def test_large_jobs_are_not_prefetched_beyond_a_size(rig: SingleRig, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("logmq.api.worker.prefetch.JOBS_PREFETCHED_SIZE", 2500)
    await rig.create()
    async with connected(rig) as network:
        worker = Worker(network, prefetch=100)
        for _ in range(10):
            await rig.send(b"5".ljust(1000))
            await asyncio.sleep(0.1)
        assert await running(rig) == [0, 1, 2, 3]
        await asyncio.sleep(60)
        await worker.stop()
    assert worker.offsets == [*range(10)]


@on_one_broker
async def test_the_death_of_a_worker_costs_each_prefetched_job_one_attempt(rig: SingleRig) -> None:
    await rig.create()
    await rig.configure(queue_backoff_ms=0)
    await rig.send(*[b"1000"] * 4)
    async with connected(rig) as network:
        Worker(network, prefetch=2, lock_time=LOCK_S)
        await asyncio.sleep(1)
        freeze(network)
        network.cut()
        await asyncio.sleep(LOCK_S + 1)
        assert [job.attempt for job in await rig.take(4)] == [2, 2, 2, 1]
