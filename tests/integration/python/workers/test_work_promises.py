"""Small programs that were written for earlier releases of `work`. They use only the public API."""

import asyncio
import decimal
import logging
import signal
import threading
from collections.abc import AsyncIterator, Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import asynccontextmanager, contextmanager
from contextvars import ContextVar
from typing import Any

import pytest
from tests.integration.python.programs import output_of
from tests.integration.python.queues import counts, filled

from logmq.testing import Broker

WAIT_S = 30


@pytest.fixture(scope="module")
def broker() -> Iterator[Broker]:
    with Broker() as broker:
        yield broker


# -- context variables -------------------------------------------------------------------------------------------------

DECIMAL_SET_UPS = {
    "changed": lambda: setattr(decimal.getcontext(), "rounding", decimal.ROUND_HALF_UP),
    "replaced": lambda: decimal.setcontext(decimal.Context(rounding=decimal.ROUND_HALF_UP)),
}


@pytest.mark.parametrize("how", DECIMAL_SET_UPS)
@pytest.mark.parametrize(
    ("options", "expected"),
    [
        ({}, ["2.67 nobody", "2.67 nobody"]),
        ({"keep_context": True}, ["2.67 nobody", "2.67 ada"]),
        ({"keep_context": False}, ["2.67 nobody", "2.66 nobody"]),
    ],
)
def test_what_a_thread_keeps_between_jobs(broker: Broker, name: str, how: str, options: Any, expected: Any) -> None:
    def handle(job: Any) -> None:
        if not hasattr(thread, "is_set_up"):
            DECIMAL_SET_UPS[how]()
            thread.is_set_up = True
        seen.append(f"{decimal.Decimal('2.665').quantize(decimal.Decimal('0.01'))} {user.get()}")
        user.set(job.value.decode())

    thread, user, seen = threading.local(), ContextVar("user", default="nobody"), []
    topic, _ = filled(broker, name, b"ada", b"bob")
    topic.work(handle, name, timeout=0, **options)
    assert seen == expected


@pytest.mark.slow
@pytest.mark.parametrize("keep_context", [None, True])
def test_sentrys_user_and_the_trace_end_with_their_job(broker: Broker, name: str, keep_context: bool | None) -> None:
    broker.topic(name).send(b"ada", headers={"traceparent": f"00-{7:032x}-{9:016x}-01"})
    broker.topic(name).send(b"anonymous")
    text = f"""
        import sys; sys.modules["eventlet"] = None  # sentry-sdk 2 would import it, which warns
        import logmq.opentelemetry, sentry_sdk
        from opentelemetry import trace
        from opentelemetry.sdk.trace import TracerProvider
        logmq.opentelemetry.LogMQInstrumentor().instrument(tracer_provider=TracerProvider())
        def show(event, _):
            print(event.get("user"), trace.get_current_span().get_span_context().trace_id == 7)
        sentry_sdk.init("http://key@127.0.0.1/1", before_send=show, default_integrations=False)
        def handle(job):
            if job.value == b"ada":
                sentry_sdk.set_user(dict(id="ada"))
            sentry_sdk.capture_message("hello")
        logmq.Client().topic("{name}").work(handle, "{name}", timeout=0, keep_context={keep_context})
    """
    assert output_of(text, broker) == "{'id': 'ada'} True\nNone False\n"


# -- signals -----------------------------------------------------------------------------------------------------------


async def test_a_job_that_raises_its_own_error_after_sigterm_runs_once(broker: Broker, name: str) -> None:
    async def charge(_: object) -> None:
        signal.raise_signal(signal.SIGTERM)
        raise ValueError("charged, but the receipt failed")

    _, queue = filled(broker, name, b"a", max_attempts=1)
    await broker.aio.topic(name).work(charge, name)
    assert counts(queue) == (0, 0, 0, 1)


# -- stuck threads -----------------------------------------------------------------------------------------------------


def test_a_worker_carries_on_when_its_stuck_threads_come_back(broker: Broker, name: str) -> None:
    class EndsOutage(logging.Handler):
        def emit(self, record: logging.LogRecord) -> None:
            if "stuck" in record.getMessage():
                threading.Timer(0.2, dependency_is_back.set).start()

    def handle(job: Any) -> None:
        if dependency_is_back.is_set():
            done.add(job.id)
        else:
            stuck.append(job.id)
            dependency_is_back.wait(WAIT_S)
            raise ConnectionError  # on a busy machine, the outage may end before this attempt's time limit

    dependency_is_back, done, stuck = threading.Event(), set(), []
    topic, queue = filled(broker, name, *[b"x"] * 100, backoff=0, max_attempts=100)
    logging.getLogger("logmq").addHandler(handler := EndsOutage())
    try:
        topic.work(handle, name, concurrency=20, time_limit=0.05, timeout=0)
    finally:
        logging.getLogger("logmq").removeHandler(handler)
    assert (len(done), counts(queue)) == (100, (0, 0, 0, 0))
    assert len(stuck) <= 90  # it has taken no more jobs in the meantime


# -- the program's own pools -------------------------------------------------------------------------------------------

UPLOADS = {
    "threads": """
        ThreadPoolExecutor().submit(upload)
        logmq.Client().topic(name).work(hang, name, grace_period=0)
    """,
    "tasks": """
        async def main():
            ThreadPoolExecutor().submit(upload)
            await logmq.AsyncClient().topic(name).work(lambda _: asyncio.to_thread(hang), name, grace_period=0)
        asyncio.run(main())
    """,
    "an earlier job's": """
        async def handle(job):
            if job.value == b"first":
                asyncio.get_running_loop().run_in_executor(None, upload)
            else:
                await asyncio.to_thread(hang)
        asyncio.run(logmq.AsyncClient().topic(name).work(handle, name, grace_period=0))
    """,
}


@pytest.mark.slow
@pytest.mark.parametrize("kind", UPLOADS)
def test_an_upload_ends_although_sigterm_releases_an_unrelated_job(broker: Broker, name: str, kind: str) -> None:
    filled(broker, name, b"first", b"second")
    text = f"""
        import asyncio, logging, os, signal, threading, time, logmq
        from concurrent.futures import ThreadPoolExecutor
        logging.disable()
        name = "{name}"
        was_signalled = threading.Event()
        def upload():
            was_signalled.wait()
            time.sleep(2)
            print("uploaded")
        def hang(*_):
            os.kill(os.getpid(), signal.SIGTERM)
            was_signalled.set()
            time.sleep(600)
        {UPLOADS[kind]}
    """
    assert output_of(text, broker) == "uploaded\n"


class TracingPool(ThreadPoolExecutor):
    """A program's own kind of pool."""


def threads_of_jobs(broker: Broker, name: str, loop: str, pool: ThreadPoolExecutor | None) -> list[str]:
    """The names of the threads on which a job's call of `asyncio.to_thread` runs, in two workers one after another."""

    async def handle(_: object) -> None:
        threads.append((await asyncio.to_thread(threading.current_thread)).name)

    async def main() -> None:
        if pool is not None:
            asyncio.get_running_loop().set_default_executor(pool)
        await asyncio.to_thread(int)
        for _ in range(2):
            filled(broker, name, b"a")
            await broker.aio.topic(name).work(handle, name, timeout=0)

    threads: list[str] = []
    with asyncio.Runner(loop_factory=pytest.importorskip(loop).new_event_loop) as runner:
        runner.run(main())
    return [thread.partition("_")[0] for thread in threads]


@pytest.mark.parametrize("loop", ["asyncio", "uvloop"])
@pytest.mark.parametrize("difference", ["name", "size", "initializer", "class"])
def test_a_default_executor_of_the_program_is_kept(broker: Broker, name: str, difference: str, loop: str) -> None:
    prefix = "mine" if difference == "name" else loop
    kind = TracingPool if difference == "class" else ThreadPoolExecutor
    pool = kind(64 if difference == "size" else None, prefix, int if difference == "initializer" else None)
    assert threads_of_jobs(broker, name, loop, pool) == [prefix] * 2


@pytest.mark.parametrize("loop", ["asyncio", "uvloop"])
def test_jobs_get_threads_of_their_own_instead_of_the_loops(broker: Broker, name: str, loop: str) -> None:
    assert threads_of_jobs(broker, name, loop, None) == ["asyncio-job"] * 2


# -- set-up and tear-down ----------------------------------------------------------------------------------------------


@pytest.mark.parametrize("kind", ["threads", "tasks", "processes", "async processes"])
def test_jobs_run_within_the_lifespan_and_see_its_variables(broker: Broker, name: str, kind: str) -> None:
    @contextmanager
    def lifespan() -> Iterator[None]:
        events.send("up")
        token = pool.set("pool")
        yield
        pool.reset(token)
        events.send("down")

    @asynccontextmanager
    async def async_lifespan() -> AsyncIterator[None]:
        async with asyncio.TaskGroup():
            with lifespan():
                yield

    async def handle(_: object) -> None:
        events.send(pool.get())

    options: dict[str, Any] = {"timeout": 0, "raise_errors": True}
    expected = ["up", "pool", "pool", "pool", "down"]
    if "processes" in kind:
        options |= {"processes": 1, "max_jobs_per_process": 2}
        expected = ["up", "pool", "pool", "down", "up", "pool", "down"]
    pool, events = ContextVar("pool"), broker.topic(f"{name}-events", type=str)
    topic, _ = filled(broker, name, b"a", b"b", b"c")
    if kind in ("threads", "processes"):
        topic.work(lambda _: events.send(pool.get()), name, lifespan=lifespan, **options)
    else:
        asyncio.run(broker.aio.topic(name).work(handle, name, lifespan=async_lifespan, **options))
    assert [one.value for one in events.read()] == expected


def test_a_lifespan_that_is_no_context_manager_is_refused(broker: Broker, name: str) -> None:
    topic, queue = filled(broker, name, b"a")
    with pytest.raises(TypeError, match="contextmanager"):
        topic.work(print, name, lifespan=lambda: (yield), timeout=0)
    assert counts(queue) == (1, 0, 0, 0)
