"""`Snooze`, the exception with which a task or a handler puts its job off."""

from __future__ import annotations

from collections.abc import Iterator
from typing import TYPE_CHECKING, Any

from logmq.api.arguments.values import Duration, duration_ms
from logmq.limits import JOB_DELAY_MAX_MS
from logmq.values.arguments import check_seconds, seconds_of

if TYPE_CHECKING:
    from logmq.api.jobs.handles import HeldJob

_OVERDUE_DELAY_S = 1
"""Not 0, since a job whose deadline stays in the past would run without a pause."""


class Snooze(Exception):
    """Raise this to run the current job again after `delay` (seconds or a `timedelta`), without using an attempt.

    It works in a task, in a declared handler, and in a function that is given to `work`. A batch comes back whole.
    A negative delay, as from `deadline - now()`, counts as one second.
    """

    def __init__(self, delay: Duration) -> None:
        if seconds_of(delay, "delay") < 0:
            delay = _OVERDUE_DELAY_S
        duration_ms(delay, "delay", 0, JOB_DELAY_MAX_MS)
        super().__init__(delay)
        self.delay = delay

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
    job._snooze(max(_delays_in(error), key=lambda delay: check_seconds(delay, "delay")), wait=False)
    return True


def _delays_in(error: Exception) -> Iterator[Duration]:
    if isinstance(error, Snooze):
        yield error.delay
    elif isinstance(error, ExceptionGroup):
        for one in error.exceptions:
            yield from _delays_in(one)
