"""The only place where a handler is called for a job, in whichever thread, task or process.

An executor gives each call its own `contextvars` context and `job_scope`, and reports a failure within those.
"""

from __future__ import annotations

import inspect
from collections.abc import Awaitable, Callable
from contextlib import AbstractContextManager, nullcontext
from types import FrameType
from typing import Any, TypeVar

from logmq.api.work.options import wrong_handler

J = TypeVar("J")

around_handler: Callable[[Any], AbstractContextManager[object]] = nullcontext
"""`logmq.opentelemetry` puts a job's span here. A wrapper would add its frames to the job's traceback."""


def call_handler(handler: Callable[[J], object], job: J) -> None:
    """Run a job with a blocking handler. Raises: what it raises; WrongHandler."""
    with around_handler(job):
        result = handler(job)
    if inspect.iscoroutine(result):
        result.close()
        raise wrong_handler(handler, is_async_wanted=False)


async def await_handler(handler: Callable[[J], Awaitable[object]], job: J) -> None:
    """Run a job with an asynchronous handler. Raises: what it raises; WrongHandler."""
    with around_handler(job):
        result = handler(job)
        if not inspect.isawaitable(result):
            raise wrong_handler(handler, is_async_wanted=True)
        await result


def is_worker_frame(frame: FrameType) -> bool:
    """Whether a frame runs the worker's own code, which is of no interest in a job's traceback."""
    return str(frame.f_globals.get("__name__")).startswith("logmq.api.work.")


def drop_worker_frames(error: BaseException) -> None:
    """Make an exception's traceback start in the handler."""
    while error.__traceback__ is not None and is_worker_frame(error.__traceback__.tb_frame):
        error.__traceback__ = error.__traceback__.tb_next
