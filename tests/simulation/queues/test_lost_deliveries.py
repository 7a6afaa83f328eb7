"""A job whose delivery was lost gets its attempt back, whatever happens to the request that says so."""

import asyncio

import pytest
from tests.simulation.queues.connections import Network, connected, supply
from tests.unit.broker.queues.rig import GROUP, TOPIC, SingleRig, on_one_broker

from logmq.api.jobs.attempt import Attempt
from logmq.api.jobs.worker import JobWorker
from logmq.api.jobs.worker_state import WorkPlan
from logmq.wire.job_messages import STREAM_JOBS, TAKE_JOBS
from logmq.wire.jobs import Outcome

PLAN = WorkPlan(GROUP, "w", 3_000, topics=[TOPIC])

in_each_way = pytest.mark.parametrize("key", [STREAM_JOBS, TAKE_JOBS], ids=["stream", "poll"])


def work(worker: JobWorker, key: int) -> list[Attempt]:
    """Wait for a job in the background. Returns the list to which it is added."""

    async def poll() -> None:
        attempts.extend(await worker.take([TOPIC], 1, None))

    attempts: list[Attempt] = []
    if key == STREAM_JOBS:
        supply(worker, 1, attempts.append)
    else:
        worker._tasks.start(poll())
    return attempts


async def lose_a_delivery(rig: SingleRig, network: Network) -> None:
    """The worker learns of the loss only when the caller cuts its connection. The lock is durable by then."""
    await asyncio.sleep(0.1)
    network.on_response = lambda _: False
    await rig.send(b"job")
    await asyncio.sleep(0.2)
    assert await rig.counts() == (0, 0, 1, 0)
    network.on_response = lambda _: True


@in_each_way
@on_one_broker
async def test_a_broker_that_is_stopping_does_not_make_the_worker_forget(rig: SingleRig, key: int) -> None:
    """It begins to stop when the request has arrived, but before its handler has looked at it."""

    def stop_once(server, request: bytes) -> None:
        if int.from_bytes(request[4:6]) == key:
            network.after_request = None
            if key == STREAM_JOBS:
                server.shutdown()
            else:
                asyncio.get_running_loop().call_soon(server.shutdown)
                server._context.session.rates.fetch = Debt()

    await rig.create()
    async with connected(rig) as network:
        attempts = work(network.worker(PLAN), key)
        await lose_a_delivery(rig, network)
        network.after_request = stop_once
        network.cut()
        await asyncio.sleep(10)
    assert [attempt.number for attempt in attempts] == [1]


class Debt:
    """A quota that makes a request wait."""

    async def paid(self) -> None:
        await asyncio.sleep(1)


@in_each_way
@on_one_broker
async def test_a_crash_just_after_the_answer_does_not_bring_the_lock_back(rig: SingleRig, key: int) -> None:
    """The queue is paused, so the answer has no job. A long poll is ended by the worker."""

    def note_answer(_: bytes) -> bool:
        answered.set()
        return True

    answered = asyncio.Event()
    await rig.create()
    async with connected(rig) as network:
        worker = network.worker(PLAN)
        work(worker, STREAM_JOBS)
        await lose_a_delivery(rig, network)
        await rig.broker.queues.set_paused(GROUP, TOPIC, True)
        network.cut()
        if key == TAKE_JOBS:
            await asyncio.sleep(0.001)
            worker.stop_soon()
        network.on_response = note_answer
        await answered.wait()
        await asyncio.sleep(0.001)
        assert not worker.state.lost_takes
        await network.crash_broker()
        assert await rig.counts() == (1, 0, 0, 0)


@on_one_broker
async def test_an_acknowledgement_whose_prefetch_fails_does_not_make_the_worker_forget(rig: SingleRig) -> None:
    """The broker answers such a request as if no job had been ready."""
    await rig.create()
    await rig.send(b"job")
    async with connected(rig) as network:
        worker = network.worker(PLAN._replace(prefetch=1, topics=[TOPIC, "missing"]))
        (attempt,) = await worker.take([TOPIC], 1, 0)
        worker.state.lose_takes(range(1, 2))
        worker.submit(attempt.decide(Outcome.DONE))
        await worker.flush()
        assert worker.state.lost_takes == [range(1, 2)]
