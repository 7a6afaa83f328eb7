"""`Snooze`, the exception with which a task or a handler puts its job off."""

from __future__ import annotations

from collections.abc import Iterator
from contextlib import suppress
from functools import lru_cache
from typing import TYPE_CHECKING, Any

from logmq.api.arguments.values import Duration, duration_ms
from logmq.diagnostics.log_relay import logger
from logmq.errors import InvalidJobHeader
from logmq.limits import JOB_DELAY_MAX_MS
from logmq.records.job_headers import read_conditions
from logmq.records.job_keys import keys_of
from logmq.values.arguments import check_seconds, checked, seconds_of
from logmq.wire.job_records import identity_in

if TYPE_CHECKING:
    from logmq.api.jobs.handles import HeldJob

_log = logger("logmq.jobs")

_OVERDUE_DELAY_S = 1
"""Not 0, since a job whose deadline stays in the past would run without a pause."""


class Snooze(Exception):
    """Raise this to run the current job again after `delay` (seconds or a `timedelta`), without using an attempt.

    It works in a task, in a declared handler, and in a function that is given to `work`. A batch comes back whole.
    A negative delay, as from `deadline - now()`, counts as one second.

    With `whole_key=True`, no job that has this job's key in its `Limit` starts for that time, in any task or queue.
    Jobs that are already running or prefetched may finish. A job without a limit only snoozes.
    """

    def __init__(self, delay: Duration, *, whole_key: bool = False) -> None:
        if seconds_of(delay, "delay") < 0:
            delay = _OVERDUE_DELAY_S
        duration_ms(delay, "delay", 0, JOB_DELAY_MAX_MS)
        super().__init__(delay)
        self.delay = delay
        self.whole_key = checked(whole_key, bool, "whole_key")

    def __reduce__(self) -> tuple[Any, ...]:
        return Exception.__new__, (type(self),), {**self.__dict__, "args": self.args}


def has_only(error: Exception, kinds: tuple[type[Exception], ...]) -> bool:
    """Whether an exception is of these kinds, or is a group in which all are."""
    if isinstance(error, kinds):
        return True
    return isinstance(error, ExceptionGroup) and all(has_only(one, kinds) for one in error.exceptions)


def snooze_if_asked(job: HeldJob[Any], error: Exception) -> bool:
    """Snooze a job that has raised `Snooze`, or a TaskGroup's group of nothing else. Returns whether it has."""
    if not has_only(error, (Snooze,)):
        return False
    snoozes = list(_snoozes_in(error))
    longest = max(snoozes, key=lambda one: check_seconds(one.delay, "delay"))
    pauses_ms = [duration_ms(one.delay, "delay", 0, JOB_DELAY_MAX_MS) for one in snoozes if one.whole_key]
    if pauses_ms:
        _warn_if_without_limit(job)
    job._snooze(longest.delay, wait=False, key_pause_ms=max(pauses_ms, default=0))
    return True


def _snoozes_in(error: Exception) -> Iterator[Snooze]:
    if isinstance(error, Snooze):
        yield error
    elif isinstance(error, ExceptionGroup):
        for one in error.exceptions:
            yield from _snoozes_in(one)


def _warn_if_without_limit(job: HeldJob[Any]) -> None:
    """Log that a job has no key that it could pause, unless that was logged for its task before."""
    record = job._attempt.record
    task = identity_in(record.value, record.raw_headers).task
    with suppress(InvalidJobHeader):  # a broker that hands such a job out knows no limit for it either
        if keys_of(task, read_conditions(record.raw_headers, due_ms=0)).limit is not None:
            return
    _warn_once(f"task {task}" if task else f"topic {job.topic}")


@lru_cache(maxsize=1_000)
def _warn_once(subject: str) -> None:
    _log.warning("a job of %s has no limit, so Snooze(whole_key=True) puts off only that job; give it a Limit", subject)
