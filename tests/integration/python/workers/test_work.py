"""`Topic.work` and `AsyncTopic.work`."""

import asyncio
import gc
import pickle
import re
import signal
import subprocess
import threading
from collections.abc import AsyncIterator, Callable, Iterator
from concurrent.futures import Future, ThreadPoolExecutor
from contextlib import contextmanager
from functools import partial, wraps
from typing import Any
from urllib.request import urlopen

import pytest
from tests.integration.broker import environment
from tests.integration.python.logs import KINDS, Awaited, opened
from tests.integration.python.programs import output_of, program
from tests.integration.python.queues import Email, counts, filled
from tests.support.waiting import until

import logmq
from logmq.api.jobs.attempt import Attempt
from logmq.testing import Broker

WAIT_S = 60


@pytest.fixture(scope="module")
def broker() -> Iterator[Broker]:
    with Broker() as broker:
        yield broker


@pytest.fixture(scope="module", params=["Client", "AsyncClient"])
def log(request: pytest.FixtureRequest, broker: Broker) -> Iterator[Any]:
    with opened(request.param, broker, broker.address) as log:
        yield log


def work(topic: Any, handler: Callable[[Any], object], **options: Any) -> None:
    """Run a blocking handler with either kind of topic, in the group that has the topic's name."""

    async def on_thread(job: logmq.AsyncJob[Any]) -> None:
        await asyncio.to_thread(handler, Awaited(job, asyncio.get_running_loop()))

    topic.work(on_thread if isinstance(topic, Awaited) else handler, topic.name, **options)


@contextmanager
def working(topic: Any, handler: Callable[[Any], object], **options: Any) -> Iterator[Future[None]]:
    """A worker on another thread, which is stopped at the end of the block."""
    stop = options.setdefault("stop", threading.Event())
    with ThreadPoolExecutor(1) as pool:
        try:
            yield (result := pool.submit(work, topic, handler, **options))
        finally:
            stop.set()
        result.result()


class Gate:
    """A handler whose calls wait until the test lets them return."""

    def __init__(self) -> None:
        self.started: list[Any] = []
        self.open = threading.Event()

    def __call__(self, job: Any) -> None:
        self.started.append(job)
        assert self.open.wait(WAIT_S)


@pytest.fixture
def gate() -> Iterator[Gate]:
    yield (gate := Gate())
    gate.open.set()


def attempts(topic: Any) -> list[int]:
    """The attempt that each ready job gets next."""
    found: list[int] = []
    work(topic, lambda job: found.append(job.attempt), timeout=0)
    return found


# -- outcomes ----------------------------------------------------------------------------------------------------------


@pytest.mark.parametrize("kind", KINDS)
def test_each_job_is_handled_once_and_then_done(kind: str, broker: Broker, name: str) -> None:
    with opened(kind, broker, broker.address) as log:
        emails, seen = log.topic(name, type=Email), []
        emails.send_many([Email(f"{number:02}") for number in range(30)])
        log.topic(name).send(b"not an email")
        work(emails, lambda job: seen.append(job.value.to), concurrency=4, timeout=0)
        assert sorted(seen) == [f"{number:02}" for number in range(30)]
        until(lambda: counts(log.queue(name, name)) == (0, 0, 0, 1))


def test_an_exception_retries_the_job_with_its_traceback(log: Any, name: str, caplog: Any) -> None:
    def deliver(job: Any) -> None:
        if job.value == b"bad":
            raise ValueError("no such address")

    topic, queue = filled(log, name, b"bad", b"good", max_attempts=2, backoff=0)
    work(topic, deliver, concurrency=2, timeout=0)
    assert counts(queue) == (0, 0, 0, 1)
    (dead,) = queue.list_jobs("failed")
    assert dead.error.startswith("ValueError: no such address\nTraceback (most recent call last):\n")
    assert 'in deliver\n    raise ValueError("no such address")' in dead.error
    assert [one.exc_info[0] for one in caplog.records if one.name == "logmq.jobs"] == [ValueError, ValueError]


def test_the_handler_may_choose_the_outcome(log: Any, name: str, caplog: Any) -> None:
    outcomes = {
        b"retry": lambda job: job.retry(3600, "busy"),
        b"reject": lambda job: job.reject("never", wait=False),
        b"done": lambda job: job.done(),
    }
    topic, queue = filled(log, name, *outcomes)
    work(topic, lambda job: outcomes[job.value](job), timeout=0)
    assert counts(queue) == (0, 1, 0, 1)
    assert [queue.list_jobs(state)[0].error for state in ("delayed", "failed")] == ["busy", "never"]
    assert not [one for one in caplog.records if one.name == "logmq.jobs"]


class Abort(BaseException):
    pass


@pytest.mark.parametrize(("error", "options"), [(Abort, {}), (ValueError, {"raise_errors": True})])
def test_an_error_that_is_raised_stops_the_worker(log: Any, name: str, error: Any, options: Any) -> None:
    def fail(_: object) -> None:
        raise error

    topic, queue = filled(log, name, b"a", b"b", backoff=3600)
    with pytest.raises(error):
        work(topic, fail, **options)
    assert counts(queue) == (1, 1, 0, 0)


async def test_a_task_that_awaits_something_cancelled_has_failed(broker: Broker, name: str) -> None:
    async def handle(_: object) -> None:
        (future := asyncio.Future[None]()).cancel()
        await future

    _, queue = filled(broker, name, b"a", b"b", backoff=3600)
    await broker.aio.topic(name).work(handle, name, timeout=0)
    assert counts(queue) == (0, 2, 0, 0)


# -- taking ------------------------------------------------------------------------------------------------------------


def test_it_holds_only_the_jobs_that_are_running(log: Any, name: str, gate: Gate) -> None:
    topic, queue = filled(log, name, b"first")
    with working(topic, gate, concurrency=3):
        until(lambda: gate.started)
        topic.send_many([b"x"] * 9)
        until(lambda: len(gate.started) == 3)
        assert counts(queue) == (7, 0, 3, 0)
        gate.open.set()
        until(lambda: counts(queue) == (0, 0, 0, 0))
    assert len(gate.started) == 10


def test_a_worker_sends_one_request_for_each_job(log: Any, broker: Broker, name: str) -> None:
    """Besides, it starts and ends its stream. Having a timeout costs no request."""
    topic, queue = filled(log, name, *[b"x"] * 49, b"last")
    before = job_request_count(broker)
    stop = threading.Event()
    work(topic, lambda job: job.value == b"last" and stop.set(), timeout=60, stop=stop)
    assert counts(queue) == (0, 0, 0, 0)
    assert job_request_count(broker) - before <= 60


def job_request_count(broker: Broker) -> int:
    with urlopen(f"http://{broker.address}/metrics") as response:
        lines = response.read().decode().splitlines()
    return sum(int(float(line.split()[-1])) for line in lines if re.match(r"logmq_requests_total.*Jobs", line))


def test_the_timeout_does_not_run_while_a_job_does(log: Any, name: str) -> None:
    def handle(job: Any) -> None:
        seen.append(job.value)
        if job.value == b"first":
            until(lambda: len(seen) == 2 or not topic.send(b"second", dedup_id="once"))

    topic, _ = filled(log, name, b"first")
    seen: list[bytes] = []
    work(topic, handle, concurrency=2, timeout=0)
    assert seen == [b"first", b"second"]


def test_jobs_finish_across_a_restart_of_the_broker(log: Any, broker: Broker, name: str, gate: Gate) -> None:
    topic, queue = filled(log, name, b"a", b"b")
    with working(topic, gate, concurrency=3):
        until(lambda: len(gate.started) == 2)
        broker.restart()
        gate.open.set()
        topic.send(b"c")
        until(lambda: counts(queue) == (0, 0, 0, 0))
    assert sorted((job.value, job.attempt) for job in gate.started) == [(b"a", 1), (b"b", 1), (b"c", 1)]


def test_deleting_the_topic_ends_the_worker_with_an_error(log: Any, name: str) -> None:
    topic, queue = filled(log, name)
    with pytest.raises(logmq.UnknownTopic), working(topic, print) as result:
        until(lambda: queue.info().workers)
        log.delete_topic(name)
        result.result()


async def test_a_worker_in_a_background_task_logs_why_it_has_stopped(broker: Broker, name: str, caplog: Any) -> None:
    """A web application awaits that task only when it shuts down."""
    filled(broker, name, b"a")
    worker = asyncio.create_task(broker.aio.topic(name).work(lambda _: broker.aio.delete_topic(name), name))
    await asyncio.wait([worker])
    assert isinstance(worker.exception(), logmq.UnknownTopic)
    assert f"the worker of group {name} has stopped: there is no topic" in caplog.text


def test_pickling_a_job_says_what_to_pass_instead(broker: Broker, name: str) -> None:
    topic, _ = filled(broker, name, b"a")
    with pytest.raises(TypeError, match=r"pass job\.value"):
        work(topic, pickle.dumps, raise_errors=True)


# -- time limits -------------------------------------------------------------------------------------------------------


def test_an_overdue_thread_is_replaced_and_ignored(broker: Broker, name: str, gate: Gate, caplog: Any) -> None:
    topic, queue = filled(broker, name, b"a", b"b", b"c", backoff=3600)
    with working(topic, gate, time_limit=0.5):
        until(lambda: len(gate.started) == 3 and counts(queue)[1] >= 2)
        reasons = [job.error for job in queue.list_jobs("delayed")]
        assert reasons[0].startswith("TimeoutError: the job exceeded the time limit of 0.5 s\nTraceback")
        assert "self.open.wait(WAIT_S)" in "".join(reasons)
        with pytest.raises(logmq.JobFinished, match="retried, since it had exceeded the time limit"):
            gate.started[0].done()
        gate.open.set()
        until(lambda: caplog.text.count("its outcome is ignored") >= 2 and len(gate.started) == 3)
    assert [job.message.value for job in queue.list_jobs("delayed")][:2] == [b"a", b"b"]


def test_a_finished_job_leaves_no_timer_behind(broker: Broker, name: str) -> None:
    """The timer would keep the job in memory until the time limit, and then report a timeout."""

    def count_jobs_in_memory() -> int:
        gc.collect()
        return sum(type(one) is Attempt for one in gc.get_objects())

    topic, queue = filled(broker, name, *[b"a"] * 20)
    before = count_jobs_in_memory()
    work(topic, plain, time_limit=3600, timeout=0)
    assert counts(queue) == (0, 0, 0, 0)
    assert count_jobs_in_memory() - before < 10


# -- stopping ----------------------------------------------------------------------------------------------------------


def test_stopping_lets_the_running_job_finish_and_takes_no_other(log: Any, name: str, gate: Gate) -> None:
    topic, queue = filled(log, name, b"a", b"b")
    with working(topic, gate, stop=(stop := threading.Event())):
        until(lambda: gate.started)
        stop.set()
        gate.open.set()
    assert (len(gate.started), counts(queue)) == (1, (1, 0, 0, 0))


def test_after_the_grace_period_jobs_are_released_without_using_an_attempt(log: Any, name: str, gate: Gate) -> None:
    topic, _ = filled(log, name, b"a", b"b")
    with working(topic, gate, concurrency=2, grace_period=0.01):
        until(lambda: len(gate.started) == 2)
    assert attempts(topic) == [1, 1]


def test_closing_the_client_ends_the_worker(broker: Broker, name: str, gate: Gate) -> None:
    _, queue = filled(broker, name, b"a")
    with logmq.Client(broker.address) as log, working(log.topic(name), gate) as result:
        until(lambda: gate.started)
        log.close()
        result.result(WAIT_S)
    assert counts(queue) == (1, 0, 0, 0)


@pytest.mark.parametrize("how", ["cancel", "cancel all", "end of asyncio.run"])
def test_cancellation_releases_the_jobs_at_once(broker: Broker, name: str, how: str) -> None:
    async def main() -> None:
        async def hang(_: object) -> None:
            jobs.append(asyncio.current_task())
            await started.wait()
            await asyncio.Event().wait()

        jobs, started = [], asyncio.Barrier(3)
        task = asyncio.create_task(log.topic(name).work(hang, name, concurrency=2, grace_period=None))
        await started.wait()
        if how == "cancel all":  # in the order that `asyncio.run` may choose: the jobs first
            for one in jobs:
                one.cancel()
        if how != "end of asyncio.run":
            task.cancel()
            with pytest.raises(asyncio.CancelledError):
                await task
            assert counts(queue) == (2, 0, 0, 0)

    topic, queue = filled(broker, name, b"a", b"b")
    log = logmq.AsyncClient(broker.address)
    asyncio.run(main())
    assert attempts(topic) == [1, 1]


async def test_the_programs_own_signal_handlers_stay(broker: Broker, name: str) -> None:
    """As those of uvicorn. The default handler is replaced, and comes back."""

    async def look(_: object) -> None:
        seen.extend(map(signal.getsignal, (signal.SIGTERM, signal.SIGINT)))

    seen: list[object] = []
    filled(broker, name, b"a")
    before = signal.signal(signal.SIGTERM, print), signal.signal(signal.SIGINT, signal.default_int_handler)
    try:
        await broker.aio.topic(name).work(look, name, timeout=0)
    finally:
        after = signal.signal(signal.SIGTERM, before[0]), signal.signal(signal.SIGINT, before[1])
    assert after == (print, signal.default_int_handler)
    assert [one in after for one in seen] == [True, False]


PROGRAMS = {
    "threads": """
        import logmq, os
        def handle(job):
            print("started", flush=True)
            os.read(0, 1)
        logmq.Client().topic("{name}").work(handle, "{name}", grace_period=None)
        print("returned")
    """,
    "tasks": """
        import asyncio, logmq
        async def handle(job):
            print("started", flush=True)
            asyncio.get_running_loop().add_reader(0, (typed := asyncio.Event()).set)
            await typed.wait()
        asyncio.run(logmq.AsyncClient().topic("{name}").work(handle, "{name}", grace_period=None))
        print("returned")
    """,
}


@pytest.mark.parametrize("kind", PROGRAMS)
@pytest.mark.parametrize(("number", "is_repeated"), [(signal.SIGTERM, False), (signal.SIGINT, True)])
def test_a_signal_waits_for_the_job_and_a_second_one_does_not(
    broker: Broker, name: str, kind: str, number: int, is_repeated: bool
) -> None:
    topic, _ = filled(broker, name, b"a", b"b")
    command, pipe = program(PROGRAMS[kind].format(name=name)), subprocess.PIPE
    options = {"env": {**environment(), "LOGMQ_SERVER": broker.address}, "stdin": pipe, "stdout": pipe, "stderr": pipe}
    options["preexec_fn"] = partial(signal.signal, signal.SIGINT, signal.SIG_DFL)  # a background job ignores it
    with subprocess.Popen(command, text=True, **options) as worker:
        try:
            assert worker.stdout.readline() == "started\n"
            worker.send_signal(number)
            assert "waiting for running jobs (1)" in worker.stderr.readline()
            worker.send_signal(number) if is_repeated else print(file=worker.stdin, flush=True)
            assert (worker.wait(WAIT_S), worker.stdout.read()) == (0, "returned\n")
            assert "Traceback" not in worker.stderr.read()
        finally:
            worker.kill()
    assert attempts(topic) == ([1, 1] if is_repeated else [1])


def test_signals_in_a_program_with_forks_threads_and_its_own_handler(broker: Broker, name: str) -> None:
    """A forked child still ends on SIGTERM. A signal stops other threads' workers. `sys.exit` waits for the job."""
    _, queue = filled(broker, name, b"fork", b"exit")
    text = f"""
        import logging, os, signal, sys, threading, logmq
        log = logmq.Client()
        def handle(job):
            if job.value == b"fork":
                if not os.fork():
                    signal.raise_signal(signal.SIGTERM)
                    os._exit(0)
                print(os.waitstatus_to_exitcode(os.wait()[1]))
                other.start()
                has_started.wait()
            signal.pthread_kill(threading.main_thread().ident, signal.SIGTERM)
            has_logged.wait()  # that the worker is stopping
        class Notice(logging.Handler):
            def emit(self, record):
                has_logged.set()
        has_started, has_logged = threading.Event(), threading.Event()
        other = threading.Thread(target=log.topic("{name}").work, args=(lambda _: has_started.set(), "other-{name}"))
        logging.getLogger().addHandler(Notice())
        log.topic("{name}").work(handle, "{name}")
        other.join()
        has_logged.clear()
        signal.signal(signal.SIGTERM, lambda *_: sys.exit(0))
        log.topic("{name}").work(handle, "{name}")
        print("not reached")
    """
    assert output_of(text, broker) == "-15\n"
    assert counts(queue) == (0, 0, 0, 0)


def test_under_gevent_the_jobs_run_in_greenlets(broker: Broker, name: str) -> None:
    filled(broker, name, *[b"x"] * 6)
    text = f"""
        from gevent import monkey; monkey.patch_all()
        import threading, logmq
        barrier = threading.Barrier(3)
        logmq.Client().topic("{name}").work(lambda _: print(barrier.wait()), "{name}", concurrency=3, timeout=0)
    """
    assert sorted(output_of(text, broker).split()) == list("001122")


# -- bad input ---------------------------------------------------------------------------------------------------------


def plain(job: object) -> None:
    pass


async def coroutine(job: object) -> None:
    pass


def generator(job: object) -> Iterator[None]:
    yield


async def async_generator(job: object) -> AsyncIterator[None]:
    yield


class AsyncCallable:
    async def __call__(self, job: object) -> None:
        pass


@wraps(coroutine)
def decorated(job: object) -> Any:
    return coroutine(job)


ASYNC_HANDLERS = [coroutine, partial(coroutine), AsyncCallable(), decorated, lambda job: coroutine(job)]  # noqa: PLW0108


def test_a_handler_of_the_wrong_kind_is_refused_and_costs_no_attempt(log: Any, name: str) -> None:
    topic, _ = filled(log, name, b"a")
    wrong = [plain, partial(plain), Gate(), lambda _: None] if isinstance(log, Awaited) else ASYNC_HANDLERS
    for handler in wrong:
        with pytest.raises(TypeError, match="coroutine function"):
            topic.work(handler, name, timeout=0)
    for handler, message in [
        (generator, "generator"),
        (async_generator, "generator"),
        (lambda: None, "one argument"),
        ("deliver", "must be a function"),
    ]:
        with pytest.raises(TypeError, match=message):
            topic.work(handler, name, timeout=0)
    assert attempts(topic) == [1]


async def test_whatever_returns_a_coroutine_can_be_an_async_handler(broker: Broker, name: str) -> None:
    topic, queue = filled(broker, name)
    for handler in ASYNC_HANDLERS:
        topic.send(b"a")
        await broker.aio.topic(name).work(handler, name, timeout=0)
    assert counts(queue) == (0, 0, 0, 0)


@pytest.mark.parametrize(
    ("option", "value", "error"),
    [
        ("concurrency", 0, ValueError),
        ("concurrency", 10_001, ValueError),
        ("concurrency", "5", TypeError),
        ("time_limit", 0, ValueError),
        ("grace_period", -1, ValueError),
        ("lifespan", contextmanager(lambda: (yield))(), TypeError),
        ("lifespan", "app.lifespan", TypeError),
        ("stuck_timeout", -1, ValueError),
        ("abandon_pools", "yes", TypeError),
        ("stop", True, TypeError),
        ("timeout", "1s", TypeError),
    ],
)
def test_a_wrong_argument_is_named(log: Any, name: str, option: str, value: object, error: Any) -> None:
    with pytest.raises(error, match=option):
        work(log.topic(name), plain, **{"timeout": 0, option: value})
