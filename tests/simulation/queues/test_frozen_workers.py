"""Workers that are frozen and continue later, or wait for a slow disk, in virtual time."""

import asyncio
from typing import Any

import pytest
from tests.simulation.queues.connections import Network, connected
from tests.simulation.queues.test_prefetch import LOCK_S, freeze, running
from tests.simulation.queues.workers import Worker
from tests.unit.broker.queues.rig import GROUP, SingleRig, on_one_broker

from logmq.api.worker import line
from logmq.api.worker.sources import stream

Patch = pytest.MonkeyPatch


@pytest.fixture
def late_heartbeat(monkeypatch: Patch) -> None:
    """The first one follows the end of each freeze, since a stream cannot go on after a lost request."""
    monkeypatch.setattr(stream, "HEARTBEAT_S", 8)
    monkeypatch.setattr("logmq.api.jobs.worker_state._REQUEST_INTERVAL_MIN_S", 8)


def thaw(network: Network) -> None:
    network.on_request = network.on_response = lambda _: True


def stall_disk(rig: SingleRig, monkeypatch: Patch) -> asyncio.Event:
    """Nothing is stored until the event is set."""
    is_working = asyncio.Event()
    append = rig.store.append

    async def append_later(*arguments: Any, **options: Any) -> Any:
        await is_working.wait()
        return await append(*arguments, **options)

    monkeypatch.setattr(
        rig.store, "append", lambda *given, **named: asyncio.ensure_future(append_later(*given, **named))
    )
    return is_working


@pytest.mark.usefixtures("late_heartbeat")
@on_one_broker
async def test_a_worker_that_lets_a_lock_expire_gets_no_jobs_until_it_is_heard_from(rig: SingleRig) -> None:
    await rig.create()
    await rig.configure(queue_backoff_ms=0)
    await rig.send(b"1000")
    async with connected(rig) as network:
        worker = Worker(network, concurrency=4, time_limit=2, lock_time=LOCK_S)
        await asyncio.sleep(0.5)
        network.on_request = lambda _: False
        network.cluster.watchdog.watch = lambda _: None
        worker.driver.on_timed(worker.started[0], is_timed=False)
        worker.driver._sources[GROUP].worker.renew_on_stream = None  # as for `late_heartbeat`
        await asyncio.sleep(6.5)
        assert (worker.offsets, await running(rig)) == ([0], [])

        thaw(network)
        await asyncio.sleep(1.5)
        assert await running(rig) == [0]


@pytest.mark.usefixtures("late_heartbeat")
@pytest.mark.parametrize("prefetch", [0, 3])
@pytest.mark.parametrize("away_s", [2, 7])
@on_one_broker
async def test_a_job_that_has_lain_unread_for_longer_than_its_lock_does_not_start(
    rig: SingleRig, prefetch: int, away_s: float
) -> None:
    """After the longer absence, another worker has finished it. New jobs run in either case."""
    await rig.create()
    await rig.configure(queue_backoff_ms=0)
    async with connected(rig) as network:
        worker = Worker(network, prefetch=prefetch, time_limit=1, lock_time=LOCK_S)
        await asyncio.sleep(0.1)
        network.on_request = lambda _: False
        with network.unread():
            await rig.send(b"0")
            await asyncio.sleep(away_s)
            for job in await rig.take():
                await rig.ack(job)
            thaw(network)
        await asyncio.sleep(0.1)
        await rig.send(b"0")
        await asyncio.sleep(10)
    assert worker.offsets == ([0, 1] if away_s < LOCK_S else [1])


@on_one_broker
async def test_an_idle_worker_starts_a_job_without_another_request(rig: SingleRig) -> None:
    """It has been waiting for longer than the lock time."""
    await rig.create()
    async with connected(rig) as network:
        worker = Worker(network, lock_time=LOCK_S)
        await asyncio.sleep(LOCK_S + 1)
        network.on_request = lambda _: False
        await rig.send(b"5")
        await asyncio.sleep(0.1)
        assert worker.offsets == [0]


@on_one_broker
async def test_a_prefetched_job_does_not_start_after_a_lock_time_without_renewals(rig: SingleRig) -> None:
    await rig.create()
    await rig.send(b"2", b"2", b"0")
    async with connected(rig) as network:
        worker = Worker(network, prefetch=2, lock_time=LOCK_S)
        worker.on_start = lambda _: freeze(network)
        await asyncio.sleep(5)
        assert worker.offsets == [0, 1]


@pytest.mark.parametrize("renewer", ["worker", "broker"])
@on_one_broker
async def test_a_job_keeps_its_lock_while_the_outcome_of_another_waits_for_the_disk(
    rig: SingleRig, monkeypatch: Patch, renewer: str
) -> None:
    """They share the lock. The renewals of either side are enough."""
    await rig.create()
    await rig.send(b"0.5", b"20")
    async with connected(rig) as network:
        worker = Worker(network, concurrency=2, lock_time=LOCK_S)
        if renewer == "worker":
            monkeypatch.setattr("logmq.protocols.kafka.kept_locks.JOBS_KEPT_MAX", 0)
        await asyncio.sleep(0.3)
        is_working = stall_disk(rig, monkeypatch)
        await asyncio.sleep(0.3)
        if renewer == "broker":
            freeze(network)
        await asyncio.sleep(2 * LOCK_S)
        is_working.set()
        assert (worker.offsets, await running(rig)) == ([0, 1], [1])


@on_one_broker
async def test_prefetched_jobs_wait_while_large_results_are_unconfirmed(rig: SingleRig, monkeypatch: Patch) -> None:
    monkeypatch.setattr(line, "JOB_RESULTS_UNCONFIRMED_SIZE", 2500)
    await rig.create()
    await rig.send(*[b"0.5"] * 10)
    async with connected(rig) as network:
        worker = Worker(network, prefetch=9)
        worker.on_start = lambda attempt: setattr(attempt, "result", b"1" * 1000)
        await asyncio.sleep(0.3)
        is_working = stall_disk(rig, monkeypatch)
        await asyncio.sleep(6)
        assert worker.offsets == [0, 1, 2]

        is_working.set()
        await asyncio.sleep(6)
        await worker.stop()
    assert (worker.offsets, await rig.counts()) == ([*range(10)], (0, 0, 0, 0))
