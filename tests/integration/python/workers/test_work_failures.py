"""What the owner of a failed job gets to see, and what a job inherits from earlier ones."""

import asyncio
import json
import logging
import socket
import traceback
from collections.abc import Iterator
from contextvars import ContextVar
from dataclasses import dataclass
from typing import Any

import httpx2
import pytest
import sqlalchemy  # noqa: F401 - so that errors also pass through the blocks for databases
from tests.integration.python.programs import output_of
from tests.integration.python.queues import counts, filled

from logmq.testing import Broker


@pytest.fixture(scope="module")
def broker() -> Iterator[Broker]:
    with Broker() as broker:
        yield broker


def test_the_reason_has_the_handlers_frames_and_the_causes(broker: Broker, name: str) -> None:
    def fetch() -> None:
        with socket.socket() as refusing:
            refusing.bind(("127.0.0.1", 0))
            httpx2.get(f"http://127.0.0.1:{refusing.getsockname()[1]}", trust_env=False, verify=False)

    def deliver(_: object) -> None:
        fetch()

    topic, queue = filled(broker, name, b"a", max_attempts=1)
    topic.work(deliver, name, timeout=0)
    reason = queue.list_jobs("failed")[0].error
    for part in ("in deliver", "in fetch", "\nhttpcore2.ConnectError", "direct cause", "\nhttpx2.ConnectError"):
        assert part in reason


async def test_stop_iteration_in_an_async_handler_has_a_traceback(broker: Broker, name: str) -> None:
    async def deliver(_: object) -> None:
        next(iter([]))

    _, queue = filled(broker, name, b"a", max_attempts=1)
    await broker.aio.topic(name).work(deliver, name, timeout=0)
    assert "in deliver\n    next(iter([]))" in queue.list_jobs("failed")[0].error


@pytest.mark.parametrize("kind", ["threads", "tasks"])
def test_a_job_does_not_see_the_context_variables_of_an_earlier_one(broker: Broker, name: str, kind: str) -> None:
    user = ContextVar("user", default=b"nobody")
    seen = []

    def handle(job: Any) -> None:
        seen.append(user.get())
        user.set(job.value)

    async def handle_async(job: Any) -> None:
        handle(job)
        await job.done(wait=False)

    topic, _ = filled(broker, name, b"ada", b"bob", b"eve")
    if kind == "threads":
        topic.work(handle, name, timeout=0)
    else:
        asyncio.run(broker.aio.topic(name).work(handle_async, name, timeout=0))
    assert seen == [b"nobody"] * 3


class Unprintable(Exception):
    """Like the errors of some HTTP clients, it looks up unknown attributes in the response."""

    def __getattr__(self, name: str) -> object:
        raise KeyError(name)

    @property
    def __suppress_context__(self) -> bool:
        """Newer versions of Python can print it in spite of its `__getattr__`."""
        raise KeyError


def test_an_error_that_cannot_be_printed_does_not_end_a_loop_over_jobs(broker: Broker, name: str) -> None:
    topic, queue = filled(broker, name, b"a", b"b", max_attempts=1)
    for job in topic.jobs(name, timeout=0):
        with job:
            raise Unprintable
    assert all("Unprintable was raised" in queue.job(id).error for id in ["0-0", "0-1"])


class WithoutText(Exception):
    def __str__(self) -> str:
        raise ValueError


@dataclass(frozen=True)
class Frozen(Exception):
    code: int


class UnpicklesAsText(Exception):
    def __reduce__(self) -> Any:
        return str, ("no exception",)


def nested(depth: int) -> list[Any]:
    value: list[Any] = []
    for _ in range(depth):
        value = [value]
    return value


ODD_ERRORS = {
    "Unprintable": Unprintable,
    "WithoutText": WithoutText,
    "Frozen": lambda: Frozen(1),
    "UnpicklesAsText": UnpicklesAsText,
    "KeyError": lambda: KeyError(nested(20_000), lambda: "Python 3.14 can pickle that list, but not this"),
    "OSError": lambda: OSError("\udc80", lambda: "this cannot be pickled"),
}


def misbehave(job: Any) -> None:
    if (how := job.value.decode()) in ODD_ERRORS:
        raise ODD_ERRORS[how]()
    if how != "fine":
        getattr(job, how)(nested(400_000))


async def misbehave_async(job: Any) -> None:
    misbehave(job)


class Fragile(logging.Handler):
    """A program's handler, which does not catch its own errors."""

    def emit(self, record: logging.LogRecord) -> None:
        if record.exc_info:
            str(record.exc_info[1])


@pytest.mark.parametrize("kind", ["threads", "tasks", "mixed", pytest.param("processes", marks=pytest.mark.slow)])
def test_an_outcome_that_cannot_be_stored_fails_only_its_own_job(
    broker: Broker, name: str, kind: str, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(logging.getLogger("logmq"), "handlers", [Fragile()])
    monkeypatch.setattr(logging.getLogger("logmq"), "propagate", False)
    bad = [*ODD_ERRORS, "set_result", "set_progress"]
    topic, queue = filled(broker, name, *map(str.encode, [*bad, "fine"]), max_attempts=1)
    if kind == "tasks":
        asyncio.run(broker.aio.topic(name).work(misbehave_async, name, timeout=0))
    elif kind == "mixed":
        broker.work({name: misbehave_async}, group=name, timeout=0)
    else:
        topic.work(misbehave, name, timeout=0, processes=1 if kind == "processes" else None)

    assert counts(queue) == (0, 0, 0, len(bad))
    for dead, expected in zip(queue.list_jobs("failed"), [*ODD_ERRORS, "Error", "Error"], strict=True):
        assert expected in dead.error.partition("\n")[0]
        assert "in misbehave" in dead.error


@pytest.mark.slow
@pytest.mark.parametrize("how", ODD_ERRORS)
def test_any_error_of_a_child_can_be_raised_in_its_parent(broker: Broker, name: str, how: str) -> None:
    topic, queue = filled(broker, name, how.encode(), max_attempts=1)
    with pytest.raises((RuntimeError, WithoutText)) as caught:
        topic.work(misbehave, name, timeout=0, processes=1, raise_errors=True)
    assert how in caught.value.__notes__[-1]
    assert counts(queue) == (0, 0, 0, 1)


SENTRY_PROGRAM = """
    import sys; sys.modules["eventlet"] = None  # sentry-sdk 2 would import it, which warns
    import asyncio, json, logging, multiprocessing, time, logmq, sentry_sdk
    class Printer(sentry_sdk.transport.Transport):
        def capture_envelope(self, envelope):
            if event := envelope.get_event():
                print(json.dumps([event["exception"]["values"][-1]["type"], event.get("user"), event.get("tags")]))
    sentry_sdk.init("http://key@127.0.0.1/1", transport=Printer, auto_enabling_integrations=False)
    sentry_sdk.set_tag("app", "shop")
    logging.getLogger().addHandler(logging.NullHandler())
    def handle(job):
        if job.value == b"hang":
            time.sleep(600)
        if job.value == b"ada":
            sentry_sdk.set_user(dict(id="ada"))
            sentry_sdk.set_tag("plan", "free")
        raise KeyError
    async def handle_async(job):
        await asyncio.sleep(600 * (job.value == b"hang"))
        handle(job)
    name = "{name}"
    options = dict(timeout=0, time_limit=2)
    {call}
"""
SENTRY_CALLS = {
    "threads": "logmq.Client().topic(name).work(handle, name, **options)",
    "processes": "logmq.Client().topic(name).work(handle, name, processes=1, **options)",
    "tasks": "asyncio.run(logmq.AsyncClient().topic(name).work(handle_async, name, **options))",
}


@pytest.mark.slow
@pytest.mark.parametrize("kind", SENTRY_CALLS)
def test_sentry_gets_each_failure_once_with_only_its_own_user(broker: Broker, name: str, kind: str) -> None:
    filled(broker, name, b"ada", b"anonymous", b"hang", max_attempts=1)
    output = output_of(SENTRY_PROGRAM.format(name=name, call=SENTRY_CALLS[kind]), broker)
    assert list(map(json.loads, output.splitlines())) == [
        ["KeyError", {"id": "ada"}, {"app": "shop", "plan": "free"}],
        ["KeyError", None, {"app": "shop"}],
        ["TimeoutError", None, {"app": "shop"}],
    ]


def test_a_timeout_has_a_real_traceback_for_error_trackers(broker: Broker, name: str, caplog: Any) -> None:
    async def hang(_: object) -> None:
        await asyncio.sleep(600)

    filled(broker, name, b"a", max_attempts=1)
    asyncio.run(broker.aio.topic(name).work(hang, name, time_limit=0.05, timeout=0))
    (logged,) = [record.exc_info[2] for record in caplog.records if record.exc_info]
    assert [(frame.name, frame.line) for frame in traceback.extract_tb(logged, 1)] == [
        ("hang", "await asyncio.sleep(600)")
    ]


@pytest.mark.slow
def test_the_parent_reports_to_sentry_for_a_child_that_has_not_set_it_up(broker: Broker, name: str) -> None:
    filled(broker, name, b"a", max_attempts=1)
    call = 'multiprocessing.set_start_method("spawn", True); ' + SENTRY_CALLS["processes"].replace("handle", "len")
    output = output_of(SENTRY_PROGRAM.format(name=name, call=call), broker)
    assert output.count('["TypeError", null, {"app": "shop"}]') == 1
