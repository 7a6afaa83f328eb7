"""LogMQ's errors as those that kombu and Celery expect."""

import functools
import time
from collections.abc import Callable, Iterator
from contextlib import AbstractContextManager, contextmanager
from contextvars import ContextVar

from kombu.exceptions import OperationalError

import logmq
from logmq.celery.celery_state import is_in_task, is_terminating
from logmq.results.namespace import hurry

RETRY_PAUSE_S = 1.0
TASK_OUTAGE_MAX_S = 3600.0
"""How long a running task waits for the broker. If it gave up, its result and the rest of its chain would be lost."""
_waits_out_outages = ContextVar("logmq.celery.waits_out_outages", default=False)


class ConnectionFailed(OperationalError):
    """The broker cannot be reached or refuses the login. Celery reconnects according to its retry settings."""


def kombu_error(error: Exception) -> OperationalError:
    """The error for Celery. A request that cannot work, such as a task that is too large, is not retried."""
    if isinstance(error, logmq.NotAuthenticated):
        return ConnectionFailed("the broker requires a login: write a URL such as logmq://user:password@host:8080")
    if isinstance(error, logmq.CannotConnect):
        return ConnectionFailed(f"cannot reach a broker at {error.server}: {error.reason}")
    if isinstance(error, logmq.RequestError) and not isinstance(error, logmq.AuthenticationFailed):
        return OperationalError(str(error))
    return ConnectionFailed(str(error))


def translating_errors[**P, T](function: Callable[P, T]) -> Callable[P, T]:
    """Make `function` raise kombu's errors. Inside a task, call it again until an outage is over."""

    @functools.wraps(function)
    def translated(*args: P.args, **kwargs: P.kwargs) -> T:
        deadline_s = time.monotonic() + TASK_OUTAGE_MAX_S
        while True:
            try:
                return function(*args, **kwargs)
            except logmq.LogMQError as error:
                if not (isinstance(error, logmq.TimedOut) and acts_for_task() and time.monotonic() < deadline_s):
                    raise kombu_error(error) from error
            time.sleep(RETRY_PAUSE_S)

    return translated


def waiting_out_outages() -> AbstractContextManager[None]:
    """Within this block, wait for the broker for as long as a task would."""
    return setting(_waits_out_outages, True)


def failing_at_once() -> AbstractContextManager[None]:
    """Within this block, do not wait for a broker that cannot be reached, except on behalf of a task."""
    return setting(hurry, not acts_for_task())


def is_hurried() -> bool:
    """Whether `failing_at_once` applies."""
    return hurry.get()


@contextmanager
def setting[T](variable: ContextVar[T], value: T) -> Iterator[None]:
    """Set a context variable within this block."""
    token = variable.set(value)
    try:
        yield
    finally:
        variable.reset(token)


def acts_for_task() -> bool:
    """Whether the caller is a running task, or the worker while it finishes one."""
    return is_in_task() or (_waits_out_outages.get() and not is_terminating())
