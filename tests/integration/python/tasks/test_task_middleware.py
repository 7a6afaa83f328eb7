"""Middleware surrounds every way of enqueueing and every executor, and hears once of a job's final failure."""

import asyncio
import json
import os
import threading
import time
from contextlib import asynccontextmanager, contextmanager, suppress
from contextvars import ContextVar
from functools import wraps
from typing import Annotated

import pytest
from pydantic import AfterValidator
from tests.integration.broker import run
from tests.integration.python.programs import output_of, script
from tests.support.waiting import until

import logmq
import logmq.testing
from logmq.runtime.loops import running_loop

tenant = ContextVar("tenant", default="nobody")

IN_BOTH_EXECUTORS = pytest.mark.parametrize("processes", [None, pytest.param(1, marks=pytest.mark.slow)])


@pytest.fixture
def log(logmq_own_broker):
    return logmq_own_broker


class Tenants(logmq.Middleware):
    def enqueueing(self, calls):
        for call in calls:
            call.headers.setdefault("tenant", tenant.get())

    def running(self, call):
        if call.headers["tenant"] != "nobody":
            tenant.set(call.headers["tenant"])
        call.provide(session=f"session of {tenant.get()}", unwanted=1)


@contextmanager
def as_tenant(name):
    token = tenant.set(name)
    yield
    tenant.reset(token)


class Recorder(logmq.Middleware):
    def __init__(self, name, events):
        self.name = name
        self.events = events

    @contextmanager
    def block(self, kind):
        self.events.append(f"{self.name} {kind}")
        try:
            yield
        except Exception as error:
            self.events.append(f"{self.name} saw {type(error).__name__}")
            raise
        self.events.append(f"{self.name} ends")

    def enqueueing(self, calls):
        return self.block(f"enqueues {len(calls)}")

    def running(self, call):
        return self.block("runs")

    def failed(self, call, error):
        self.events.append(f"{self.name} failed")


class Failures(logmq.Middleware):
    """Writes to a file, so that it works in any process."""

    def __init__(self, path):
        self.path = path
        path.touch()

    def failed(self, call, error):
        with self.path.open("a") as file:
            print(call.arguments["how"], call.headers["tenant"], type(error).__name__, file=file)

    def lines(self):
        return sorted(self.path.read_text().splitlines())


def whose(*, session: object = logmq.PROVIDED) -> str:
    return f"{tenant.get()}, {session}"


async def whose_async(*, session: object = logmq.PROVIDED) -> str:
    return whose(session=session)


# -- headers and arguments ---------------------------------------------------------------------------------------------


@IN_BOTH_EXECUTORS
@pytest.mark.parametrize("function", [whose, whose_async])
def test_a_header_and_an_argument_reach_their_own_job_only(log, function, processes):
    log.middleware = [Tenants()]
    task = log.task(function)
    with as_tenant("acme"):
        jobs = [
            task.enqueue(),
            task.job(asyncio.run(task.aenqueue()).uuid),
            *log.enqueue_many([task.bind()]),
            log.remote_task(task.name).enqueue(),
            task.using(headers={"tenant": "globex"}).enqueue(),
        ]
    jobs.append(task.enqueue())

    log.work(timeout=0, processes=processes, raise_errors=True)
    expected = ["acme"] * 4 + ["globex", "nobody"]
    assert [job.result(0) for job in jobs] == [f"{name}, session of {name}" for name in expected]


def test_headers_add_up_and_need_no_middleware(log):
    @log.task
    def headers() -> dict:
        return logmq.current_job().headers

    first = headers.using(headers={"a": "1", "b": "1"})
    jobs = [first.using(headers={"b": "2"}).enqueue(), first.enqueue()]
    log.work(timeout=0)
    assert [job.result() for job in jobs] == [{"a": "1", "b": "2"}, {"a": "1", "b": "1"}]
    with logmq.testing.FakeJob(headers={"a": "3"}):
        assert headers() == {"a": "3"}
    with pytest.raises(ValueError, match="reserved"):
        headers.using(headers={"logmq-job-delay": "1s"})
    with pytest.raises(TypeError, match="header 'a'"):
        headers.using(headers={"a": 1})


def test_a_provided_argument_comes_only_from_middleware_or_a_direct_call(log):
    task = log.task(max_attempts=1)(whose)
    assert task(session="mine") == "nobody, mine"
    with pytest.raises(TypeError, match="provided by middleware"):
        task.enqueue(session="mine")
    with pytest.raises(TypeError, match="must come after"):
        log.task(lambda session=logmq.PROVIDED: None)

    job = task.enqueue()
    assert log.enqueued(task) == [{}]
    log.work(timeout=0)
    assert "no middleware has provided" in job.status().error


@pytest.mark.parametrize("use", [str, bool, lambda value: value == "guest", lambda value: value.user])
def test_the_placeholder_cannot_be_used_as_a_value(use):
    with pytest.raises((TypeError, AttributeError), match="no middleware or decorator has provided"):
        use(logmq.PROVIDED)


@pytest.mark.parametrize("provides", [True, False])
def test_a_decorator_can_provide_an_argument(log, provides):
    """If it does not, the task must not go on with the placeholder as its value."""

    def decorator(function):
        return wraps(function)(lambda: function(session="own session") if provides else function())

    job = log.task(max_attempts=1)(decorator(whose)).enqueue()
    log.work(timeout=0)
    if provides:
        assert job.result() == "nobody, own session"
    else:
        assert "no middleware or decorator has provided" in job.status().error


@pytest.mark.parametrize(
    ("method", "change", "attribute"),
    [
        ("enqueueing", lambda calls: setattr(calls[0], "queue", "urgent"), "queue"),
        ("enqueueing", lambda calls: calls[0].arguments.update(rows=[]), "arguments"),
        ("enqueueing", lambda calls: calls[0].arguments["rows"].append(2), "arguments"),
        ("running", lambda call: call.arguments.update(rows=[]), "arguments"),
    ],
)
def test_a_change_without_effect_is_refused(log, request, method, change, attribute):
    log.middleware = [type("Changes", (logmq.Middleware,), {method: staticmethod(change)})()]
    task = log.task(name=request.node.name, max_attempts=1)(lambda rows: rows)

    def run():
        task.enqueue([1])
        log.work(timeout=0, raise_errors=True)

    for _ in range(2):
        with pytest.raises(TypeError, match=f"middleware has changed call.{attribute}"):
            run()


def test_middleware_may_read_the_arguments(log):
    class Counts(logmq.Middleware):
        def enqueueing(self, calls):
            calls[0].headers["count"] = str(len(calls[0].arguments["rows"]))

    log.middleware = [Counts()]
    job = log.task(name="count")(lambda rows: logmq.current_job().headers["count"]).enqueue([1])
    log.work(timeout=0, raise_errors=True)
    assert job.result() == "1"


def test_middleware_can_await_around_async_tasks(log):
    failures = []

    class Sessions(logmq.Middleware):
        @asynccontextmanager
        async def arunning(self, call):
            call.provide(session=await asyncio.sleep(0, "async session"))
            yield

        async def afailed(self, call, error):
            failures.append(await asyncio.sleep(0, (call.queue, call.uuid, str(error))))

    @log.task(max_attempts=1)
    async def fail(*, session: object = logmq.PROVIDED):
        raise ValueError(session)

    log.middleware = [Sessions()]
    job = fail.enqueue()
    log.work(timeout=0)
    assert failures == [("default", job.uuid, "async session")]


def test_middleware_whose_code_would_never_run_is_refused(log):
    class Undecorated(logmq.Middleware):
        def running(self, call):
            yield

    class Awaiting(logmq.Middleware):
        async def failed(self, call, error): ...

    for wrong, message in [(Undecorated(), "contextmanager"), (Awaiting(), "afailed"), (Tenants, r"Tenants\(\)")]:
        with pytest.raises(TypeError, match=message):
            log.middleware = [wrong]


# -- order and exceptions ----------------------------------------------------------------------------------------------


@pytest.mark.parametrize(
    ("error", "state", "after"),
    [(logmq.Snooze(3600), "delayed", []), (KeyError(), "failed", ["inner failed", "outer failed"])],
)
def test_the_first_middleware_is_the_outermost(log, error, state, after):
    events = []
    log.middleware = [Recorder("outer", events), Recorder("inner", events)]

    @log.task(max_attempts=1)
    def fail():
        raise error

    job = fail.enqueue()
    log.work(timeout=0)
    name = type(error).__name__
    assert events[:4] == ["outer enqueues 1", "inner enqueues 1", "inner ends", "outer ends"]
    assert events[4:] == ["outer runs", "inner runs", f"inner saw {name}", f"outer saw {name}", *after]
    assert job.status().state == state


def test_an_exception_of_middleware_counts_as_the_tasks(log):
    class Deciding(logmq.Middleware):
        @contextmanager
        def running(self, call):
            how = call.arguments["how"]
            if how == "snooze":
                raise logmq.Snooze(3600)
            with suppress(KeyError):
                yield
            if how == "fail to commit":
                raise OSError

    @log.task(max_attempts=1)
    def task(how: str) -> int:
        return {"fail to commit": 1}[how]

    log.middleware = [Deciding()]
    jobs = [task.enqueue(how) for how in ("snooze", "suppress", "fail to commit")]
    log.work(timeout=0)
    statuses = [(job.status().state, job.status().result) for job in jobs]
    assert statuses == [("delayed", None), ("done", None), ("failed", None)]


def test_middleware_can_refuse_a_call_but_cannot_hide_that(log):
    class Hiding(logmq.Middleware):
        def enqueueing(self, calls):
            return suppress(Exception)

    class Refusing(logmq.Middleware):
        def enqueueing(self, calls):
            raise PermissionError

    log.middleware = [Hiding(), Refusing()]
    task = log.task(whose)
    with pytest.raises(PermissionError):
        task.enqueue()
    assert log.enqueued(task) == []


# -- final failures ----------------------------------------------------------------------------------------------------


def end(how: str):
    job = logmq.current_job()
    if how == "reject":
        job.reject("no", wait=False)
    elif how == "retry":
        job.retry(wait=False)
    elif how == "crash":
        os._exit(1)
    elif how == "at once":
        raise KeyError
    elif how == "always" or (how == "once" and job.attempt == 1):
        raise ConnectionError


async def end_async(how: str):
    end(how)


@IN_BOTH_EXECUTORS
@pytest.mark.parametrize("function", [end, end_async])
def test_each_final_failure_is_reported_once(log, tmp_path, function, processes):
    class Broken(logmq.Middleware):
        def failed(self, call, error):
            raise RuntimeError

    failures = Failures(tmp_path / "failures")
    log.middleware = [Tenants(), failures, Broken()]
    task = log.task(max_attempts=2, backoff=0, retry_on=ConnectionError)(function)
    expected = {"always": "ConnectionError", "at once": "KeyError", "reject": "TaskFailed", "retry": "TaskFailed"}
    if processes:
        expected["crash"] = "ChildProcessError"
    with as_tenant("acme"):
        jobs = {how: task.enqueue(how) for how in [*expected, "once", "never"]}

    log.work(timeout=0, processes=processes)
    assert failures.lines() == sorted(f"{how} acme {error}" for how, error in expected.items())
    attempts = {how: job.status().attempts for how, job in jobs.items() if job.status().state == "failed"}
    assert attempts == {how: 1 if how in {"at once", "reject"} else 2 for how in expected}


may_end = threading.Event()


def hang(how: str):
    may_end.wait(600)


async def hang_async(how: str):
    await asyncio.sleep(600)


def hang_and_raise(how: str):
    try:
        time.sleep(600)
    finally:
        raise KeyError


@pytest.mark.parametrize(
    ("function", "processes"),
    [(hang, None), (hang_async, None)]
    + [pytest.param(function, 1, marks=pytest.mark.slow) for function in (hang, hang_async, hang_and_raise)],
)
def test_a_time_limit_is_retried_whichever_errors_retry_on_names_and_reported_once(log, tmp_path, function, processes):
    failures = Failures(tmp_path / "failures")
    log.middleware = [Tenants(), failures]
    job = log.task(max_attempts=2, backoff=0, retry_on=ZeroDivisionError, time_limit=0.1)(function).enqueue("hang")

    may_end.clear()
    log.work(timeout=0, processes=processes)
    may_end.set()
    assert (job.status().state, job.status().attempts) == ("failed", 2)
    assert failures.lines() == ["hang nobody TimeoutError"]


def test_a_time_limit_that_passes_while_the_arguments_are_checked_is_reported_once(log, tmp_path):
    failures = Failures(tmp_path / "failures")
    log.middleware = [Tenants(), failures]

    def block_the_attempt(how):
        if running_loop() is not None:
            until(failures.lines)
        return how

    async def hang_later(how: Annotated[str, AfterValidator(block_the_attempt)]):
        await asyncio.sleep(600)

    log.task(max_attempts=1, time_limit=0.1)(hang_later).enqueue("hang")
    log.work(timeout=0)
    assert failures.lines() == ["hang nobody TimeoutError"]


# -- other processes and libraries -------------------------------------------------------------------------------------

SET_UP_TOO_LATE = """
    import multiprocessing, logmq
    log = logmq.Client()
    @log.task
    def task(): print("ran without its middleware")
    if __name__ == "__main__":
        multiprocessing.set_start_method("spawn")
        log.middleware = [logmq.Middleware()]
        task.enqueue()
        log.work(processes=1, timeout=0)
"""


@pytest.mark.slow
def test_a_spawned_process_without_the_middleware_runs_no_job(log, tmp_path):
    code, output = run(script(tmp_path, SET_UP_TOO_LATE), variables={"LOGMQ_SERVER": log.address})
    assert (code, "lacks the middleware Middleware" in output, "ran without" in output) == (1, True, False), output
    assert log.queue("tasks", "tasks.queue.default").info().ready == 1


WITH_SENTRY = """
    import sys; sys.modules["eventlet"] = None  # sentry-sdk 2 would import it, which warns
    import contextlib, json, logging, logmq, sentry_sdk
    class Printer(sentry_sdk.transport.Transport):
        def capture_envelope(self, envelope):
            if event := envelope.get_event():
                print(json.dumps([event["transaction"], event["tags"]]))
    sentry_sdk.init("http://key@127.0.0.1/1", transport=Printer, auto_enabling_integrations=False)
    logging.getLogger().addHandler(logging.NullHandler())
    class Tags(logmq.Middleware):
        @contextlib.contextmanager
        def running(self, call):
            for name, value in call.headers.items():
                sentry_sdk.set_tag(name, value)
            yield
    log = logmq.Client()
    log.middleware = [Tags()]
    @log.task(name="shop.fail", retry_on=())
    def fail(): raise KeyError
    print(json.dumps([fail.using(headers={"tenant": "acme"}).enqueue().uuid, fail.enqueue().uuid]))
    log.work(timeout=0)
"""


@pytest.mark.slow
def test_sentry_gets_the_task_its_job_and_the_tags_of_middleware(log):
    uuids, *events = map(json.loads, output_of(WITH_SENTRY, log).splitlines())
    assert events == [
        ["shop.fail", {"logmq.task": "shop.fail", "logmq.job": uuids[0], "tenant": "acme"}],
        ["shop.fail", {"logmq.task": "shop.fail", "logmq.job": uuids[1]}],
    ]
