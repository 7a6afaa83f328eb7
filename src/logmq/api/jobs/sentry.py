"""Reports failed jobs to Sentry, if the program has set it up. LogMQ never imports it.

Logging is not enough: sentry-sdk 3 makes no events of log records. Nor is a new context for each job, since Sentry's
scopes are mutable objects that copies of a context share.
"""

from __future__ import annotations

import sys
from collections.abc import Iterator
from contextlib import AbstractContextManager, contextmanager, nullcontext
from typing import TYPE_CHECKING, Any

if TYPE_CHECKING:
    from logmq.api.jobs.state import Hold

_NO_SCOPE = nullcontext()


def _sdk() -> Any:
    """The module, if it is of version 2 or later and has been initialised."""
    sdk = sys.modules.get("sentry_sdk")
    if sdk is not None and hasattr(sdk, "is_initialized") and sdk.is_initialized():
        return sdk
    return None


def is_active() -> bool:
    """Whether this process reports to Sentry."""
    return _sdk() is not None


def job_scope(hold: Hold) -> AbstractContextManager[None]:
    """A block whose events name the job, and whose user, tags and breadcrumbs end with it."""
    if sdk := _sdk():
        return _isolated(sdk, hold)
    return _NO_SCOPE


@contextmanager
def _isolated(sdk: Any, hold: Hold) -> Iterator[None]:
    with sdk.isolation_scope() as scope:
        scope.clear_breadcrumbs()
        scope.set_new_propagation_context()
        job_id = f"{hold.partition}-{hold.record.offset}"
        scope.set_context("job", {"topic": hold.topic, "id": job_id, "attempt": hold.attempt})
        yield


def capture(error: BaseException, **tags: str) -> None:
    """Make an event of an exception. If it is logged afterwards, Sentry drops the duplicate."""
    if sdk := _sdk():
        sdk.capture_exception(error, tags=tags)


def flush() -> None:
    """Wait briefly until the events have been sent."""
    if sdk := _sdk():
        sdk.flush()
