"""A job that crashes, hangs or freezes its worker harms no other job."""

import asyncio
import os
import subprocess
import sys
import threading
from collections.abc import Iterator
from typing import Any

import pytest
from tests.integration.broker import run
from tests.integration.python.lost_workers import lose_worker
from tests.integration.python.programs import program
from tests.integration.python.queues import counts, filled
from tests.support.waiting import until

from logmq.testing import Broker

WAIT_S = 30


@pytest.fixture(scope="module")
def broker() -> Iterator[Broker]:
    with Broker() as broker:
        yield broker


@pytest.fixture
def end() -> Iterator[threading.Event]:
    """What hanging jobs wait for."""
    yield (event := threading.Event())
    event.set()


# -- crashes -----------------------------------------------------------------------------------------------------------


@pytest.mark.slow
def test_only_the_job_that_kills_its_worker_becomes_a_dead_letter(broker: Broker, name: str) -> None:
    _, queue = filled(broker, name, *[b"good"] * 7, b"bad", max_attempts=3, backoff=0, lock_time=0.5)
    text = f"""
        import os, time, logmq
        def handle(job):
            if job.value == b"bad":
                os._exit(1)
            time.sleep(0.2)
        logmq.Client("{broker.address}").topic("{name}").work(handle, "{name}", concurrency=8, timeout=0)
    """
    while run(program(text))[0]:
        until(lambda: not queue.info().running)
    assert [job.message.value for job in queue.list_jobs("failed")] == [b"bad"]
    assert counts(queue) == (0, 0, 0, 1)


def test_jobs_that_have_lost_their_worker_run_alone(broker: Broker, name: str) -> None:
    topic, queue = filled(broker, name, *[b"suspect"] * 4, max_attempts=2, backoff=0)
    lose_worker(queue, broker.port)
    broker.restart()
    topic.send(b"urgent", priority=1)
    seen = []
    topic.work(lambda job: seen.append((job.attempt, queue.info().running)), name, concurrency=8, timeout=0)
    assert seen[1:] == [(2, 1)] * 4


def test_jobs_that_have_only_raised_exceptions_still_run_together(broker: Broker, name: str) -> None:
    def handle(job: Any) -> None:
        if job.attempt < 3:
            raise ConnectionError
        together.wait()

    together = threading.Barrier(3, timeout=WAIT_S)
    topic, queue = filled(broker, name, b"a", b"b", b"c", max_attempts=3, backoff=0)
    topic.work(handle, name, concurrency=3, timeout=0)
    assert counts(queue) == (0, 0, 0, 0)


# -- hanging jobs ------------------------------------------------------------------------------------------------------


def test_a_worker_with_too_many_stuck_threads_raises(broker: Broker, name: str, end: Any, caplog: Any) -> None:
    """By the time it raises, the jobs that were running when it reached the limit may be stuck too."""
    topic, _ = filled(broker, name, *[b"hang"] * 100, backoff=0)
    with pytest.raises(RuntimeError, match=r"^[56]\d jobs are stuck past their time limit"):
        topic.work(lambda _: end.wait(), name, concurrency=20, time_limit=0.05, stuck_timeout=0)

    until(lambda: "50 jobs are stuck past their time limit; taking no more" in caplog.text)


def test_overdue_tasks_do_not_use_up_the_threads_of_asyncio(broker: Broker, name: str, end: Any) -> None:
    async def handle(job: Any) -> None:
        await asyncio.to_thread(end.wait if job.value == b"hang" else end.set)

    async def main() -> bool:
        await broker.aio.topic(name).work(handle, name, concurrency=thread_count, time_limit=0.3, timeout=0)
        has_run = end.is_set()
        end.set()
        return has_run

    thread_count = min(32, os.cpu_count() + 4)
    filled(broker, name, *[b"hang"] * thread_count, b"good", max_attempts=1)
    assert asyncio.run(main())


POOL_JOBS = {
    "own pool": "work(lambda _: list(ThreadPoolExecutor(1).map(hang, range(3))))",
    "shared pool": "pool.submit(int).result(); work(lambda _: pool.submit(hang).result())",
    "process pool": "work(lambda _: ProcessPoolExecutor(1, fork).submit(hang).result())",
    "to_thread": "asyncio.run(work(lambda _: asyncio.to_thread(hang), logmq.AsyncClient))",
    "uvloop": "import uvloop; uvloop.run(work(lambda _: asyncio.to_thread(hang), logmq.AsyncClient))",
    "awaited pool": "asyncio.run(work(lambda _: asyncio.wrap_future(pool.submit(hang)), logmq.AsyncClient))",
}


@pytest.mark.slow
@pytest.mark.parametrize("kind", POOL_JOBS)
def test_the_pool_of_a_released_job_does_not_delay_the_exit(broker: Broker, name: str, kind: str) -> None:
    """The program's own threads, its exit handlers and its exit code are not affected."""
    if sys.version_info >= (3, 15) and kind in {"shared pool", "awaited pool"}:
        pytest.skip("the interpreter waits for the threads of these pools")
    _, queue = filled(broker, name, b"a")
    text = f"""
        import asyncio, atexit, logging, multiprocessing, os, sys, threading, time, logmq
        from concurrent.futures import ProcessPoolExecutor, ThreadPoolExecutor
        logging.disable()
        fork = multiprocessing.get_context("fork")
        stop = fork.Event()
        pool = ThreadPoolExecutor(1)
        def hang(*_):
            stop.set()
            time.sleep(20)
            print("too late", flush=True)
            os._exit(1)
        def work(handler, kind=logmq.Client):
            return kind("{broker.address}").topic("{name}").work(handler, "{name}", **options)
        options = dict(stop=stop, grace_period=0, abandon_pools={kind not in ("to_thread", "uvloop")})
        atexit.register(print, "atexit")
        threading.Thread(target=lambda: (threading.main_thread().join(), print("thread"))).start()
        {POOL_JOBS[kind]}
        sys.exit(7)
    """
    code, output = run(program(text))
    assert (code, output.splitlines()) == (7, ["thread", "atexit"])
    assert counts(queue) == (1, 0, 0, 0)


@pytest.mark.slow
def test_a_program_exits_when_an_abandoned_pool_has_finished(broker: Broker, name: str) -> None:
    filled(broker, name, b"a")
    text = f"""
        import threading, time, logmq
        from concurrent.futures import ThreadPoolExecutor
        stop, pool = threading.Event(), ThreadPoolExecutor(1)
        pool.submit(int).result()
        def handle(job):
            pool.submit(lambda: (stop.set(), time.sleep(3))).result()
        topic = logmq.Client("{broker.address}").topic("{name}")
        topic.work(handle, "{name}", stop=stop, grace_period=0, abandon_pools=True)
    """
    assert run(program(text))[0] == 0


# -- frozen workers ----------------------------------------------------------------------------------------------------

FROZEN_JOBS = {
    "stopped": "work(lambda _: signal.raise_signal(signal.SIGSTOP))",
    "GIL held after a renewal": "work(lambda _: (time.sleep(1.2), ctypes.PyDLL(None).sleep(600)))",
    "event loop blocked": "asyncio.run(work(lambda _: time.sleep(600), logmq.AsyncClient))",
}


@pytest.mark.slow
@pytest.mark.parametrize("kind", FROZEN_JOBS)
def test_a_frozen_worker_loses_its_job_after_the_time_limit(broker: Broker, name: str, kind: str) -> None:
    """The broker has half of the lock time for each renewal, which must be enough on a busy machine too."""
    _, queue = filled(broker, name, b"a", max_attempts=1, lock_time=2.4)
    text = f"""
        import asyncio, ctypes, signal, time, logmq
        def work(handler, kind=logmq.Client):
            return kind("{broker.address}").topic("{name}").work(handler, "{name}", time_limit=5)
        {FROZEN_JOBS[kind]}
    """
    with subprocess.Popen(program(text)) as worker:
        try:
            (running,) = until(lambda: queue.list_jobs("running"))
            (dead,) = until(lambda: queue.list_jobs("failed"))
        finally:
            worker.kill()
    assert "expired" in dead.error
    assert (dead.time - running.time).total_seconds() >= 5
