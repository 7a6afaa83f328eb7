"""What the tools say about workers that die or take no jobs, and about tasks that fail."""

import asyncio

import msgspec
import pytest
from tests.simulation.product.simulation import Simulation, on_both_engines, on_one_broker
from tests.simulation.product.slots import block_on

from logmq.cli.jobs.task_failures import print_groups
from logmq.wire.http.tasks import FailureList


@on_both_engines
async def test_a_death_in_a_prefetched_job_is_listed_but_is_no_failed_attempt(simulation: Simulation, capsys) -> None:
    mq, own, worker = simulation.client(), simulation.client(), simulation.party("worker")
    has_hung = asyncio.Event()

    @own.task(name="resize")
    async def resize(number: int) -> None:
        if number == 20:
            has_hung.set()
            await asyncio.Event().wait()

    await mq.enqueue_many([mq.remote_task("resize").bind(number) for number in range(30)])
    worker.start(simulation.work(own, prefetch="auto", concurrency=1, lock_time=3))
    await has_hung.wait()
    simulation.network.kill(worker)
    await asyncio.sleep(6)

    (group,) = [one for one in await mq.list_failures(attempts=True) if not one.attempts]
    assert (group.task, group.exception) == ("resize", "the lock of a prefetched job expired")
    assert (group.prefetched > 0, group.retrying, group.count) == (True, 0, 0)
    assert (await mq.list_tasks())[0].retried <= 1  # a job for the free slot may have been on its way

    print_groups(msgspec.convert((await simulation.http("GET", "/failures?attempts=true")).json, FailureList).groups)
    printed = capsys.readouterr().out
    assert f"{group.prefetched} jobs of resize" in printed
    assert "example" in printed


@on_one_broker
async def test_a_worker_whose_threads_are_stuck_is_not_reported_as_busy(simulation: Simulation) -> None:
    mq, may_end = simulation.client(), asyncio.Event()
    hang = mq.task(name="hang", time_limit=1, max_attempts=1)(lambda: block_on(may_end.wait()))
    jobs = await mq.enqueue_many([hang.bind()] * 50)
    working = asyncio.create_task(simulation.work(mq, concurrency=25))
    await asyncio.sleep(5)
    job = await hang.enqueue()
    await asyncio.sleep(35)

    (queue,) = (await simulation.http("GET", "/queues")).json["queues"]
    assert (queue["failed"], queue["unattended_ms"] > 30_000) == (len(jobs), True)
    assert "takes no jobs, since too many of its jobs are stuck" in queue["problems"][0]

    may_end.set()
    await job.result(timeout=1)
    assert [worker.problem for worker in await mq.list_workers()] == [None]
    working.cancel()


@pytest.mark.parametrize(
    ("bad_count", "has_outage", "broken"),
    [(10, False, []), (10, True, []), (30, False, [{"task": "mail", "jobs": 40, "failed": 30}])],
    ids=["a few bad jobs", "the same after an outage", "mostly bad jobs"],
)
@on_one_broker
async def test_a_task_is_broken_only_if_most_of_its_jobs_fail(
    simulation: Simulation, bad_count: int, has_outage: bool, broken: list
) -> None:
    """The verdict outlasts a restart, and the five minutes after the first attempts."""
    mq, seen = simulation.client(), set()

    @mq.task(name="mail", backoff=400)
    async def mail(number: int) -> None:
        if number < bad_count or (has_outage and number not in seen):
            seen.add(number)
            raise ConnectionError

    await mq.enqueue_many(map(mail.bind, range(40)))
    for _ in range(3):
        simulation.skip(1200)
        await simulation.work(mq, timeout=1)
    await simulation.hosts[0].restart()

    (queue,) = (await simulation.http("GET", "/queues")).json["queues"]
    assert queue["failing_tasks"] == [{"task": "mail", "attempts": bad_count, "failed": bad_count}]
    assert queue["broken_tasks"] == broken


@on_one_broker
async def test_the_successes_of_the_last_release_do_not_hide_a_bad_one(simulation: Simulation) -> None:
    mq = simulation.client()
    divide = mq.task(name="divide", backoff=0.01, max_attempts=6)(lambda number: 1 / number)
    for release, numbers in ("good", [1] * 20), ("bad", [0] * 6):
        await mq.enqueue_many(map(divide.bind, numbers))
        await simulation.work(mq, timeout=1, release=release)

    (queue,) = (await simulation.http("GET", "/queues")).json["queues"]
    assert queue["broken_tasks"] == [{"task": "divide", "jobs": 6, "failed": 6}]


@pytest.mark.parametrize(("numbers", "broken_count"), [([0] * 5, 1), ([1, 1, 0, 1, 0], 0)])
@on_one_broker
async def test_a_rare_task_is_judged_by_its_last_five_jobs(simulation: Simulation, numbers, broken_count) -> None:
    mq = simulation.client()
    divide = mq.task(name="divide", backoff=0.01, max_attempts=6)(lambda number: 1 / number)
    for number in numbers:
        simulation.skip(3600)
        await divide.enqueue(number)
        await simulation.work(mq, timeout=1)

    (queue,) = (await simulation.http("GET", "/queues")).json["queues"]
    assert (len(queue["failing_tasks"]), len(queue["broken_tasks"])) == (1, broken_count)
