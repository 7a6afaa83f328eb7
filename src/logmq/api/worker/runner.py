"""The only place where a handler is called for a job, in whichever thread, task or process.

An executor gives each call its own `contextvars` context and `job_scope`, and reports a failure within those.
"""

from __future__ import annotations

import inspect
import traceback
from collections.abc import Awaitable, Callable, Iterator
from contextlib import contextmanager
from types import FrameType
from typing import Any, TypeVar

from logmq.api.jobs import observing
from logmq.api.jobs.attempt import Attempt
from logmq.api.jobs.handles import HeldJob
from logmq.api.worker.databases import django
from logmq.api.worker.options import wrong_handler
from logmq.diagnostics.log_relay import logger
from logmq.wire.jobs import Outcome

J = TypeVar("J", bound=HeldJob[Any])

_log = logger("logmq.jobs")


def call_handler(handler: Callable[[J], object], job: J, threads: django.JobThreads) -> None:
    """Run a job with a blocking handler. Raises: what it raises; WrongHandler."""
    with observing.running(job), threads.job():
        result_of(handler, job)


async def await_handler(handler: Callable[[J], Awaitable[object]], job: J) -> None:
    """Run a job with an asynchronous handler. Raises: what it raises; WrongHandler."""
    with observing.running(job):
        async with django.async_job():
            await awaitable_of(handler, job)


def result_of(handler: Callable[[J], object], job: J) -> object:
    """Call a blocking handler. Raises: what it raises; WrongHandler."""
    result = handler(job)
    if inspect.iscoroutine(result):
        result.close()
        raise wrong_handler(handler, is_async_wanted=False)
    return result


def awaitable_of(handler: Callable[[J], object], job: J) -> Awaitable[object]:
    """Call an asynchronous handler. Raises: what it raises; WrongHandler."""
    result = handler(job)
    if not inspect.isawaitable(result):
        raise wrong_handler(handler, is_async_wanted=True)
    return result


def releases_last_attempt(
    attempt: Attempt, error: BaseException, is_due_to_signal: Callable[[BaseException], bool]
) -> bool:
    """Release a job whose last attempt has failed because of the worker's stop. Returns whether it did."""
    if attempt.ack is not None or attempt.number < attempt.attempts_max or not is_due_to_signal(error):
        return False
    attempt.decide(Outcome.RETURN)
    message = "%s failed because its worker was being stopped, so the attempt does not count"
    with reporting():
        _log.warning(message, attempt, exc_info=error)
    return True


@contextmanager
def reporting() -> Iterator[None]:
    """A block that logs a job's failure. The program's log handlers may fail on its error, which must end nothing."""
    try:
        yield
    except Exception:
        traceback.print_exc(chain=False)  # as `logging` does for the errors that it catches


def is_worker_frame(frame: FrameType) -> bool:
    """Whether a frame runs the worker's own code, which is of no interest in a job's traceback."""
    return str(frame.f_globals.get("__name__")).startswith(("logmq.api.worker.", "logmq.api.task_queue."))


def drop_worker_frames(error: BaseException) -> None:
    """Make an exception's traceback start in the handler."""
    while error.__traceback__ is not None and is_worker_frame(error.__traceback__.tb_frame):
        error.with_traceback(error.__traceback__.tb_next)  # a frozen dataclass would refuse an assignment
