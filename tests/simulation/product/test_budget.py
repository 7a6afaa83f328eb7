"""What one task with default options costs, in steps. `test_worker_budget.py` has the rest."""

import asyncio
import sys
from collections.abc import Awaitable, Callable
from fnmatch import fnmatch
from typing import Any

import pytest
from tests.simulation.network import End
from tests.simulation.parties import Party, party_of
from tests.simulation.product.simulation import Simulation, on_a_cluster, on_one_broker
from tests.support.steps import Steps, check_budget

import logmq
from logmq.broker.queues.serving.handout import Handout
from logmq.storage.local.journal import Journal
from logmq.storage.local.store import LocalStore

JOB_COUNT = 200
STEPS = {
    End.write: "writes",
    Party.run: "callbacks",
    Party.run_timer: "callbacks",
    Journal.sync: "syncs",
    Handout.__init__: "takes",
    LocalStore.read_nowait: "reads",
}
"""A client writes once for each request. A callback is anything that the event loop runs, such as a step of a task."""

BACKLOG_BUDGETS = {
    1: {
        "broker: syncs": 1.15,
        "broker: writes": 1.08,
        "broker: callbacks": 4.3,
        "broker: encodings": 7.2,
        "broker: calls": 297,
        "worker: writes": 1.05,
        "worker: callbacks": 4.5,
        "worker: encodings": 6.1,
        "worker: calls": 180,
    },
    8: {
        "test: encodings": 1.05,
        "test: calls": 16.5,
        "broker: syncs": 0.16,
        "broker: writes": 0.18,
        "broker: callbacks": 0.75,
        "broker: encodings": 3.6,
        "broker: calls": 71.2,
        "worker: writes": 0.17,
        "worker: callbacks": 2.6,
        "worker: encodings": 3.5,
        "worker: calls": 104,
    },
}
"""By the worker's concurrency."""

CLUSTER_BUDGET = {"brokers: calls": 48, "worker: encodings": 3.1, "worker: calls": 92}
"""With 50 slots, for a task that returns None."""

ROUND_TRIP_BUDGET = {
    "broker: syncs": 2.15,
    "broker: writes": 4,
    "broker: callbacks": 17.2,
    "broker: encodings": 11.2,
    "broker: calls": 664,
    "worker: writes": 1.01,  # with one heartbeat
    "worker: callbacks": 5.5,
    "worker: encodings": 6.1,
    "worker: calls": 177,
    "test: writes": 2,
    "test: callbacks": 9.3,
    "test: encodings": 6,
    "test: calls": 250,
}

RESULT_BY_UUID_BUDGET = {"broker: calls": 555, "broker: reads": 2.05, "test: calls": 135}

GROUP_COUNT = 10
GROUP_BUDGETS = {
    None: {"broker: takes": 0, "broker: writes": 2.15, "broker: calls": 191},
    500: {"broker: takes": 0, "broker: writes": 2.15, "broker: calls": 209},
}
"""For each group and message, by the handlers' `batch_size`."""


def application(simulation: Simulation, on_job: Callable[[int], object] = int) -> tuple[logmq.AsyncClient, Any]:
    mq = simulation.client()

    @mq.task(name="echo")
    async def echo(number: int) -> int:
        on_job(number)
        return number

    return mq, echo


async def work_until(simulation: Simulation, last: int, concurrency: int = 1) -> None:
    """Run a worker until it has done the job with this number."""
    stop = asyncio.Event()
    mq, _ = application(simulation, lambda number: number == last and stop.set())
    await simulation.work(mq, concurrency=concurrency, stop=stop)


async def steps_per_job(work: Awaitable[object], job_count: int = JOB_COUNT) -> dict[str, float]:
    steps = Steps(STEPS, lambda: getattr(party_of(None), "name", "nobody"))
    earlier = sys.getprofile()
    sys.setprofile(steps)
    try:
        await work
        await asyncio.sleep(0.3)  # the results are moved to their topic
    finally:
        sys.setprofile(earlier)
    return {step: count / job_count for step, count in steps.counts.items()}


@pytest.mark.parametrize("concurrency", BACKLOG_BUDGETS)
@on_one_broker
async def test_a_job_of_a_backlog_stays_within_its_budget(simulation: Simulation, concurrency: int) -> None:
    mq, echo = application(simulation)
    jobs = []

    async def drain(count: int) -> None:
        jobs[:] = await mq.enqueue_many([echo.bind(number) for number in range(count)])
        await simulation.party("worker").start(work_until(simulation, count - 1, concurrency))

    await drain(JOB_COUNT)  # this opens the queue and its results, and fills caches
    await asyncio.sleep(1)

    check_budget(await steps_per_job(drain(JOB_COUNT)), BACKLOG_BUDGETS[concurrency])
    assert await jobs[-1].result(0) == JOB_COUNT - 1  # not counted, since it may or may not read a whole batch


@on_a_cluster
async def test_a_job_of_a_cluster_stays_within_its_budget(simulation: Simulation) -> None:
    async def drain() -> None:
        mq = simulation.client()

        @mq.task(name="empty")
        async def empty() -> None:
            pass

        await mq.enqueue_many([empty.bind() for _ in range(10 * JOB_COUNT)])
        await simulation.work(mq, concurrency=50, timeout=0)

    worker = simulation.party("worker")
    await worker.start(drain())
    per_job = await steps_per_job(worker.start(drain()), 10 * JOB_COUNT)
    per_job["brokers: calls"] = sum(count for step, count in per_job.items() if fnmatch(step, "broker*: calls"))
    check_budget(per_job, CLUSTER_BUDGET)


@on_one_broker
async def test_a_job_from_enqueueing_to_its_result_stays_within_its_budget(simulation: Simulation) -> None:
    _, echo = application(simulation)

    async def round_trips(count: int) -> None:
        for number in range(count):
            job = await echo.enqueue(number)
            assert await job.result() == number

    worker = simulation.party("worker").start(work_until(simulation, JOB_COUNT - 1))
    await round_trips(10)
    await asyncio.sleep(1)

    check_budget(await steps_per_job(round_trips(JOB_COUNT)), ROUND_TRIP_BUDGET)
    await worker


@on_one_broker
async def test_the_result_of_an_ended_job_takes_one_request_and_decodes_no_other_jobs(simulation: Simulation) -> None:
    mq, echo = application(simulation)
    jobs = await mq.enqueue_many(map(echo.bind, range(JOB_COUNT)))
    await work_until(simulation, JOB_COUNT - 1, concurrency=50)
    await asyncio.sleep(1)

    async def results_by_uuid(numbers: range) -> None:
        for number in numbers:
            assert await mq.job(jobs[number].uuid).result() == number

    await results_by_uuid(range(1))
    per_job = await steps_per_job(results_by_uuid(range(JOB_COUNT)))
    assert per_job["test: writes"] < 1.1
    check_budget(per_job, RESULT_BY_UUID_BUDGET)


@on_one_broker
async def test_live_jobs_need_no_takes_although_their_worker_is_often_busy(simulation: Simulation) -> None:
    _, echo = application(simulation)

    async def enqueue(numbers: range) -> None:
        for number in numbers:
            await echo.enqueue(number)

    async def enqueue_from_four_callers() -> None:
        await asyncio.gather(*[enqueue(range(first, JOB_COUNT, 4)) for first in range(4)])
        await enqueue(range(JOB_COUNT, JOB_COUNT + 1))
        await worker

    worker = simulation.party("worker").start(work_until(simulation, JOB_COUNT, concurrency=3))
    await enqueue(range(1))
    await asyncio.sleep(1)

    per_job = await steps_per_job(enqueue_from_four_callers())
    assert per_job.get("broker: takes", 0) < 0.02


@pytest.mark.parametrize("batch_size", GROUP_BUDGETS)
@on_one_broker
async def test_a_message_for_many_idle_groups_stays_within_its_budget(
    simulation: Simulation, batch_size: int | None
) -> None:
    stop = asyncio.Event()
    options = {} if batch_size is None else {"batch_size": batch_size}
    topic = simulation.client().topic("t")
    handled = []

    async def handle(job_or_batch: object) -> None:
        handled.append(job_or_batch)

    async def work() -> None:
        own = simulation.client().topic("t")
        groups = [f"g{number}" for number in range(GROUP_COUNT)]
        await asyncio.gather(*[own.work(handle, group, concurrency=4, stop=stop, **options) for group in groups])

    async def send(count: int) -> None:
        for _ in range(count):
            await topic.send(b"event")
            await asyncio.sleep(0.01)

    await send(1)
    worker = simulation.party("worker").start(work())
    await asyncio.sleep(1)
    await send(5)
    handled.clear()

    message_count = JOB_COUNT // 4
    check_budget(await steps_per_job(send(message_count), message_count * GROUP_COUNT), GROUP_BUDGETS[batch_size])
    assert len(handled) == message_count * GROUP_COUNT
    stop.set()
    await worker


@on_one_broker
async def test_two_slots_that_expect_each_other_share_their_commits(simulation: Simulation) -> None:
    """Worker processes do so. Their outcomes begin out of step, with one waiting for the answer to the other."""

    async def handle(job: logmq.AsyncJob[bytes]) -> None:
        worker = job._handle.worker
        job._handle.host.expects_outcome = lambda: any(hold.ack is None for hold in worker.state.held)
        await asyncio.sleep(0.0015 if job.offset == 1 else 0.0002)

    topic = simulation.client().topic("t")
    await topic.send_many([b"job"] * JOB_COUNT)
    simulation.slow_down_storage(0.005)
    per_job = await steps_per_job(topic.work(handle, "g", concurrency=2, timeout=0))
    assert per_job["broker: writes"] < 0.65
