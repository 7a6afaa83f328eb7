"""While a client is attached to a test broker, its async tasks stay on one event loop."""

import asyncio
import sys
import threading
from concurrent.futures import ThreadPoolExecutor
from contextvars import ContextVar

import pytest
from tests.support.ports import refusing_address

import logmq

tenant = ContextVar("tenant", default="none")


@pytest.fixture
def mq():
    with logmq.Client(refusing_address()) as client:
        yield client


@pytest.fixture
def loops():
    return []


@pytest.fixture
def note_loop(mq, loops):
    @mq.task(name="note_loop", max_attempts=1)
    async def note_loop(fails: bool = False) -> str:
        loops.append(asyncio.get_running_loop())
        if fails:
            raise KeyError("as planned")
        return tenant.get()

    return note_loop


def test_a_pool_with_a_task_of_its_own_lasts_until_the_block_ends(logmq_own_broker, mq):
    requests, serving = asyncio.Queue(), []

    async def serve():
        while True:
            (await requests.get()).set_result("answer")

    @mq.task(name="query", time_limit=5)
    async def query() -> str:
        if not serving:
            serving.append(asyncio.create_task(serve()))
        answer = asyncio.get_running_loop().create_future()
        requests.put_nowait(answer)
        return await answer

    with logmq_own_broker.attach(mq):
        jobs = [query.enqueue(), query.using(delay=60).enqueue()]
        logmq_own_broker.work_until_done(mq, raise_errors=True)
        assert [job.result(timeout=0) for job in jobs] == ["answer", "answer"]
    assert serving[0].cancelled()


def test_the_loop_outlasts_a_raised_error_but_not_its_block(logmq_own_broker, mq, note_loop, loops):
    with logmq_own_broker.attach(mq):
        note_loop.enqueue(fails=True)
        with pytest.raises(KeyError):
            mq.work(timeout=0, raise_errors=True)
        note_loop.enqueue()
        mq.work(timeout=0, raise_errors=True)
    with logmq_own_broker.attach(mq):
        note_loop.enqueue()
        mq.work(timeout=0, raise_errors=True)

    assert loops[0] is loops[1] is not loops[2]
    assert all(loop.is_closed() for loop in loops)


def test_each_call_of_work_has_the_context_of_its_caller(logmq_own_broker, mq, note_loop):
    with logmq_own_broker.attach(mq):
        for name in "ada", "bob":
            job = note_loop.enqueue()
            with tenant.set(name):
                mq.work(timeout=0, raise_errors=True)
            assert job.result(timeout=0) == name


async def test_an_async_test_keeps_the_loop_on_any_thread(logmq_own_broker, mq, note_loop, loops):
    with logmq_own_broker.attach(mq):
        for _ in range(2):
            await note_loop.aenqueue()
            with ThreadPoolExecutor(1) as thread:
                await asyncio.wrap_future(thread.submit(mq.work, timeout=0, raise_errors=True))
    assert loops[0] is loops[1]
    assert loops[0].is_closed()


def test_a_task_can_enqueue_after_a_restart_between_two_calls(logmq_own_broker, mq, note_loop, loops):
    """The connections of the kept loop have died while it stood still."""

    @mq.task(name="pass_on")
    async def pass_on() -> None:
        await note_loop.aenqueue()

    with logmq_own_broker.attach(mq):
        for _ in range(2):
            logmq_own_broker.restart()
            pass_on.enqueue()
            mq.work(timeout=0, raise_errors=True)
    assert len(loops) == 2


def test_a_second_worker_at_the_same_time_gets_another_loop(logmq_own_broker, mq, note_loop, loops):
    has_started, stop = threading.Event(), threading.Event()

    @mq.task(name="announce", queue="background")
    async def announce() -> None:
        loops.append(asyncio.get_running_loop())
        has_started.set()

    with logmq_own_broker.attach(mq), ThreadPoolExecutor(1) as thread:
        announce.enqueue()
        background = thread.submit(mq.work, queues=["background"], stop=stop)
        try:
            assert has_started.wait(30)
            note_loop.enqueue()
            mq.work(queues=["default"], timeout=0, raise_errors=True)
        finally:
            stop.set()
        background.result()

    assert loops[0] is not loops[1]
    assert all(loop.is_closed() for loop in loops)


def test_a_worker_that_an_exit_has_interrupted_does_not_go_on_later(logmq_own_broker, mq, note_loop, loops):
    @mq.task(name="leave", max_attempts=1)
    async def leave() -> None:
        loops.append(asyncio.get_running_loop())
        loops[0].call_soon(sys.exit)
        await asyncio.Event().wait()

    with logmq_own_broker.attach(mq):
        leave.enqueue()
        with pytest.raises(SystemExit):
            mq.work(timeout=0)
        assert loops[0].is_closed()

        job = note_loop.enqueue()
        mq.work(timeout=0, raise_errors=True)
        assert job.status().state == "done"
