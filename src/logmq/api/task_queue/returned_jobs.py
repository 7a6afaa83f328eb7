"""A job in the return value of a task is stored as None.

A task that ends with `return outbox.enqueue(...)` has committed its work, so it must not fail. That call returned None
in earlier releases, and such a task may still have this return type.
"""

from __future__ import annotations

from collections.abc import Callable
from contextlib import suppress
from typing import TypeVar

from logmq.api.task_queue.jobs import AsyncTaskJob, TaskJob

T = TypeVar("T")


def encode_returned(encode: Callable[[object], T], value: object) -> T:
    """Encode a return value. It is searched for jobs only if `encode` refuses it. Raises: TypeError."""
    try:
        return encode(value)
    except TypeError:
        with suppress(RecursionError):  # it contains itself
            if _has_job(value):
                return encode(_without_jobs(value))
        raise


def _has_job(value: object) -> bool:
    if isinstance(value, dict):
        return any(map(_has_job, value.values()))
    if isinstance(value, list | tuple):
        return any(map(_has_job, value))
    return isinstance(value, TaskJob | AsyncTaskJob)


def _without_jobs(value: object) -> object:
    if not _has_job(value):
        return value
    if isinstance(value, dict):
        return {key: _without_jobs(item) for key, item in value.items()}
    if isinstance(value, list):
        return list(map(_without_jobs, value))
    if isinstance(value, tuple):
        return tuple(map(_without_jobs, value))
    return None
