"""Calls the hooks for jobs: Sentry's, which need no installation, and then those that are installed."""

from collections.abc import Iterator
from contextlib import AbstractContextManager, ExitStack, contextmanager, nullcontext
from typing import Any

from logmq.api.jobs.attempt import Attempt
from logmq.api.jobs.hooks import JobHooks
from logmq.api.jobs.sentry import SentryHooks
from logmq.api.record import Record

_SENTRY = SentryHooks()
_NO_BLOCK = nullcontext()
_installed: tuple[JobHooks, ...] = ()


def install(*hooks: JobHooks) -> None:
    """Call these hooks from now on, instead of any that were installed earlier."""
    global _installed  # noqa: PLW0603 - they apply to the whole process
    _installed = hooks


def _all() -> tuple[JobHooks, ...]:
    return (_SENTRY, *_installed)


def job_scope(attempt: Attempt) -> AbstractContextManager[object]:
    """The block around an attempt, including the report of its failure."""
    if not _installed:
        return _SENTRY.scope(attempt) or _NO_BLOCK
    return _as_one([block for one in _all() if (block := one.scope(attempt)) is not None])


def running(job: Record[Any]) -> AbstractContextManager[object]:
    """The block around the call of a handler."""
    if not _installed:
        return _NO_BLOCK
    return _as_one([block for one in _installed if (block := one.running(job)) is not None])


def failed(error: BaseException, **tags: str) -> None:
    """Report the error with which an attempt has failed."""
    for one in _all():
        one.failed(error, tags)


def killed(attempt: Attempt, group: str, error: Exception, duration_s: float) -> None:
    """Report that a job's process has ended while its handler was running."""
    for one in _all():
        one.killed(attempt, group, error, duration_s)


def reports_failures() -> bool:
    """Whether `failed` has an effect in this process."""
    return any(one.reports_failures() for one in _all())


def flush_failures() -> None:
    """Wait briefly until the reports of failures have been sent."""
    for one in _all():
        if one.reports_failures():
            one.flush()


def flush() -> None:
    """Wait briefly until all hooks have sent what they have buffered."""
    for one in _all():
        one.flush()


def _as_one(blocks: list[AbstractContextManager[object]]) -> AbstractContextManager[object]:
    if not blocks:
        return _NO_BLOCK
    return blocks[0] if len(blocks) == 1 else _nested(blocks)


@contextmanager
def _nested(blocks: list[AbstractContextManager[object]]) -> Iterator[None]:
    with ExitStack() as stack:
        for block in blocks:
            stack.enter_context(block)
        yield
