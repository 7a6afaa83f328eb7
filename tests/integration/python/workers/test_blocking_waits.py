"""An async task that blocks its worker's event loop while it waits for another job."""

import asyncio
import threading
from concurrent.futures import ThreadPoolExecutor

import pytest

import logmq


@pytest.fixture
def mq(logmq_own_broker):
    with logmq.Client(logmq_own_broker.address) as client:
        yield client


async def one() -> int:
    return 1


@pytest.mark.parametrize("is_merged", [False, True])
def test_a_wait_for_a_job_of_the_same_loop_fails_and_frees_the_loop(mq, is_merged):
    part = mq.task(one, unique=is_merged)
    parts = []

    @mq.task(max_attempts=1)
    async def whole():
        parts.extend(mq.enqueue_many([part.bind(), part.bind()]))
        parts[1].result()

    job = whole.enqueue()
    mq.work(timeout=0, concurrency=3)
    assert job.status().error.startswith("RuntimeError: deadlock")
    assert parts[1].result() == 1


@pytest.mark.parametrize("how", ["result", "queue", "subtasks"])
def test_cancelling_ends_the_wait_once(mq, how):
    part = mq.task(one)
    never = part.using(delay=3600).enqueue()
    cleaned_up = []

    async def wait():
        return mq.queue("tasks", "tasks.queue.default").wait(never.id) if how == "queue" else never.result()

    async def cancel_and_wait():
        job.cancel()
        await wait()

    @mq.task
    async def whole():
        try:
            if how == "subtasks":
                await asyncio.gather(cancel_and_wait(), wait(), asyncio.Event().wait(), return_exceptions=True)
            else:
                await cancel_and_wait()
        except asyncio.CancelledError:
            await asyncio.sleep(0)
            cleaned_up.append(True)
            raise

    job, later = whole.enqueue(), part.enqueue()
    mq.work(timeout=0)
    assert (job.status().state, later.result(), cleaned_up) == ("cancelled", 1, [True])


def test_the_time_limit_ends_the_wait(mq):
    part = mq.task(one)
    never = part.using(delay=3600).enqueue()

    @mq.task(max_attempts=1, time_limit=0.3)
    async def whole():
        never.result()

    job, later = whole.enqueue(), part.enqueue()
    mq.work(timeout=0)
    assert "time limit" in job.status().error
    assert later.result() == 1


def test_waits_that_can_end_are_left_alone(mq):
    """The delays make each wait outlast the first check for a deadlock."""
    on_loop = mq.task(one)
    elsewhere = mq.task(one, name="elsewhere", queue="other")
    on_thread = mq.task(lambda: 1)

    @mq.task
    async def whole() -> list[int]:
        held_up = on_loop.enqueue()
        with pytest.raises(logmq.TimedOut):
            held_up.result(timeout=0.3)
        results = [task.using(delay=0.3).enqueue().result() for task in (on_thread, elsewhere)]
        return [*results, await asyncio.to_thread(held_up.result)]

    job = whole.enqueue()
    stop = threading.Event()
    with ThreadPoolExecutor() as pool:
        pool.submit(mq.work, queues=["other"], stop=stop)
        try:
            mq.work(queues=["default"], timeout=0, concurrency=3, raise_errors=True)
        finally:
            stop.set()
    assert job.result() == [1, 1, 1]
