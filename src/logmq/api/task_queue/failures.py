"""Decides whether a job has failed for good, and tells the middleware.

That happens in the attempt itself if possible. A thread or a process that is past its time limit may never get there,
nor does a process that has died, so the worker's main process then starts a thread for it.
"""

from __future__ import annotations

import asyncio
import threading
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from typing import TYPE_CHECKING, Any

from logmq.api.jobs import observing
from logmq.api.jobs.bookmarks import is_stop_at_bookmark
from logmq.api.jobs.handles import HeldJob
from logmq.api.jobs.reasons import printable
from logmq.api.task_queue.jobs import TaskFailed, TaskStatus
from logmq.api.task_queue.middleware import Middleware, TaskCall
from logmq.api.worker.databases import django
from logmq.api.worker.runner import decide_failure, host_of
from logmq.api.worker.stacks import drop_worker_frames
from logmq.diagnostics.log_relay import logger
from logmq.runtime.clock import monotonic
from logmq.runtime.loops import running_loop
from logmq.wire.jobs import Outcome

if TYPE_CHECKING:
    from logmq.api.jobs.attempt import Attempt
    from logmq.api.task_queue.definition import Definition

_log = logger("logmq.jobs")

_CLOSE_S = 5.0
"""How long a worker that stops waits for the threads that call middleware."""


def interruption_of(job: HeldJob[Any]) -> BaseException | None:
    """Why the worker has ended an attempt early, if it has. That counts instead of whatever the task raises."""
    if (raised := host_of(job).raised_interruption()) is not None:
        return raised
    if why := job._attempt.given_up_because:
        return TimeoutError(f"the task was given up, since {why}")
    return None


def final_failure(job: HeldJob[Any], raised: BaseException | None) -> BaseException | None:
    """At the end of an attempt, return the error for the middleware if the job has failed for good; otherwise None.

    Each failure is returned only once, and never for a cancelled job. If a last attempt has raised, this also sets its
    outcome.
    """
    attempt = job._attempt
    interruption = interruption_of(job)
    is_last = attempt.ack is None and attempt.is_last
    if is_last and raised is not None and interruption is None:
        _decide_last_attempt(job, raised)

    if not _has_failed_for_good(attempt) or job.is_cancelled or not attempt.claim_failure():
        return None
    if interruption is not None:
        return interruption
    return _rejection(job) if raised is None else raised


def _decide_last_attempt(job: HeldJob[Any], error: BaseException) -> None:
    """Set the outcome of a last attempt that has raised `error`, unless the error only interrupts the job.

    The runner would do this next, but by then a time limit or a signal could have changed the outcome.
    """
    if isinstance(error, KeyboardInterrupt | GeneratorExit) or _is_cancellation(error) or is_stop_at_bookmark(error):
        return

    drop_worker_frames(error)
    decide_failure(job._attempt, printable(error), lambda: host_of(job).was_signalled or job.is_stopping)


def _is_cancellation(error: BaseException) -> bool:
    """Whether an error means that the job's own task was cancelled, and not something that the job has awaited."""
    task = asyncio.current_task() if running_loop() is not None else None
    return isinstance(error, asyncio.CancelledError) and task is not None and task.cancelling() > 0


def _has_failed_for_good(attempt: Attempt) -> bool:
    """Whether an attempt's outcome ends its job as failed: a rejection, or a retry with no attempts left."""
    if attempt.ack is None:
        return False
    is_last = attempt.policy is not None and attempt.is_last
    return attempt.ack.outcome is Outcome.REJECT or (attempt.ack.outcome is Outcome.RETRY and is_last)


def _rejection(job: HeldJob[Any]) -> TaskFailed:
    """The error that middleware gets for a job that has failed for good without raising an exception."""
    reason = job._attempt.ack.reason
    status: TaskStatus[None] = TaskStatus("failed", job.attempt, None, None, reason, uuid=job.uuid)
    return TaskFailed(reason or "the task has rejected its job", status)


# -- telling the middleware --------------------------------------------------------------------------------------------


def report(task: Definition, call: TaskCall, error: BaseException) -> None:
    """Call `failed` of each middleware, the innermost first."""
    for middleware in reversed(task.client.registry.middleware):
        with _logging_errors(middleware, call):
            middleware.failed(call, error)


async def report_async(task: Definition, call: TaskCall, error: BaseException) -> None:
    """Await `afailed` of each middleware, the innermost first. Their errors are logged."""
    for middleware in reversed(task.client.registry.middleware):
        with _logging_errors(middleware, call):
            await middleware.afailed(call, error)


@contextmanager
def _logging_errors(middleware: Middleware, call: TaskCall) -> Iterator[None]:
    """A block in which an error of a middleware's failure hook is logged and reported, instead of being raised."""
    try:
        yield
    except Exception as error:
        observing.failed(error)
        _log.exception("middleware %s could not handle the failure of task %s", type(middleware).__name__, call.task)


class LostAttempts:
    """Reports the final failures of attempts that cannot do so themselves. It stays in the worker's main process."""

    def __init__(self, call_of: Callable[[Attempt], tuple[Definition, TaskCall] | None], awaited: set[Attempt]) -> None:
        """Prepare to report failures. `call_of` decodes a job into its task and its arguments.

        `awaited` has the running async jobs. At their time limit they are cancelled, and report that themselves.
        """
        self._call_of = call_of
        self._awaited = awaited
        self._errors: dict[Attempt, Exception] = {}
        self._threads: set[threading.Thread] = set()

    def on_interrupted(self, attempt: Attempt, error: Exception) -> None:
        """Remember the error with which a running job is about to be failed, as at its time limit."""
        if attempt.ack is None and attempt not in self._awaited:
            self._errors[attempt] = error

    def on_killed(self, job: HeldJob[Any], error: Exception) -> None:
        """Remember the error of a job whose process has crashed or had to be killed."""
        self._errors[job._attempt] = error

    def on_ended(self, attempt: Attempt) -> None:
        """Report on a thread that a job has failed for good, if its attempt was interrupted or killed.

        Call this when an attempt has its outcome. It does not block.
        """
        error = self._errors.pop(attempt, None)
        if error is not None and _has_failed_for_good(attempt) and not attempt.is_cancelled and attempt.claim_failure():
            thread = threading.Thread(target=self._report, args=(attempt, error), name="task-failure", daemon=True)
            thread.start()
            self._threads = {thread, *filter(threading.Thread.is_alive, self._threads)}

    def wait(self) -> None:
        """Give the reports that are under way some time to end."""
        deadline_s = monotonic() + _CLOSE_S
        for thread in self._threads:
            thread.join(max(0, deadline_s - monotonic()))

    def _report(self, attempt: Attempt, error: Exception) -> None:
        """Tell the middleware of a job's final failure, on the thread that `on_ended` has started for that."""
        if (found := self._call_of(attempt)) is None:
            return
        task, call = found
        with observing.job_scope(attempt):
            if task.options.rules.is_async:
                asyncio.run(report_async(task, call, error))
            else:
                report(task, call, error)
        django.end_thread()
