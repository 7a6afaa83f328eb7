"""What LogMQ adds to a Celery worker, where the interfaces of transports and backends are not enough.

Importing this module connects it to Celery's signals. It changes only tasks whose broker or backend is LogMQ.
"""

from __future__ import annotations

import re
import time
import traceback
import weakref
from collections.abc import Callable
from functools import partial
from importlib import import_module
from typing import TYPE_CHECKING, Any

from billiard.einfo import ExceptionInfo, ExceptionWithTraceback
from celery import concurrency, signals
from celery.app.task import Context
from celery.exceptions import Ignore, Retry, Terminated, TimeLimitExceeded, WorkerLostError
from kombu.exceptions import OperationalError

from logmq.api.jobs.reasons import printable, reason_text, with_traceback
from logmq.celery.descriptions import HID_ARGUMENTS
from logmq.celery.errors import waiting_out_outages
from logmq.celery.oversized import is_too_large
from logmq.celery.starting import Ticket, run_at_most_once
from logmq.celery.time_limits import TIME_LIMITS
from logmq.wire.jobs import RunOutcome
from logmq.wire.masking import MASK

if TYPE_CHECKING:
    from celery.worker.request import Request

    from logmq.celery.reporting import Report

_LOCAL_POOLS = ("celery.concurrency.solo", "celery.concurrency.thread")
_PROCESS_LOSSES = (WorkerLostError, SystemExit, KeyboardInterrupt)
_CHAINED = "During handling of the above exception"
"""Only the text of a traceback from another process tells that `retry` was called in an `except` block."""
_ENTRY_START = re.compile(r"(?<=\n)(?=  File |\S)")
_QUOTED_ARGUMENTS = re.compile(r"(Can't retry \S+ args:).*")
"""Celery's MaxRetriesExceededError ignores `argsrepr`. It may be anywhere in the text of a traceback."""


def _enable_mingle_and_gossip(**_: Any) -> None:
    """Celery lets workers talk to each other only over the transports that it lists."""
    from celery.worker.consumer import Gossip, Mingle  # noqa: PLC0415 - only workers need it

    Mingle.compatible_transports.add("logmq")
    Gossip.compatible_transports.add("logmq")


def _import_before_fork(**_: Any) -> None:
    """Otherwise each process of the pool imports these with its first result, and keeps a copy of its own."""
    import_module("logmq.celery.backend")


def _note_time_limits(sender: Any, **_: Any) -> None:
    """A task's own limit overrides the worker's. Celery's built-in tasks are short."""
    is_local = _is_local(concurrency.get_implementation(sender.pool_cls))
    for name, task in sender.app.tasks.items():
        if not name.startswith("celery."):
            TIME_LIMITS.add(task.time_limit or sender.time_limit, runs_in_main_process=is_local)


def _is_local(pool_class: Any) -> bool:
    """Whether a pool runs its tasks in the worker's main process."""
    return bool(pool_class.is_green or pool_class.__module__ in _LOCAL_POOLS)


def _on_task_received(request: Request, **_: Any) -> None:
    if isinstance(limit_s := request.time_limits[0], int | float):  # the caller has overridden the task's
        TIME_LIMITS.add(limit_s, runs_in_main_process=False)
    if _has_our_backend(request) or _has_our_broker(request):
        request.execute_using_pool = partial(_execute, request)
    if request.task.acks_late and _has_our_broker(request):
        request.on_failure = partial(_on_failure, weakref.ref(request))  # avoids a reference cycle


def _on_failure(get_request: Callable[[], Any], exc_info: Any, *args: Any, **kwargs: Any) -> Any:
    """Keep the traceback for the dead letter."""
    request = get_request()
    reason = _reason_of(exc_info, masks_arguments=_may_have_secrets(request))
    request.message.channel.note_failure(request.message.delivery_tag, reason)
    return type(request).on_failure(request, exc_info, *args, **kwargs)


def _error_of(exc_info: Any) -> Any:
    error = exc_info.exception
    return error.exc if isinstance(error, ExceptionWithTraceback) else error


def _is_snooze(exc_info: Any) -> bool:
    """Whether a task has asked to run again although nothing has failed, as `chord_unlock` does while it waits."""
    error = _error_of(exc_info)
    return isinstance(error, Retry) and error.exc is None and not error.excs and _CHAINED not in exc_info.traceback


def _reason_of(exc_info: Any, *, masks_arguments: bool) -> str:
    """An error with its traceback. That is text already, since it may come from another process."""
    summary = "".join(traceback.format_exception_only(printable(_error_of(exc_info)))).strip()
    text = exc_info.traceback
    if masks_arguments:
        summary = _QUOTED_ARGUMENTS.sub(rf"\1{MASK}", summary)
        text = _QUOTED_ARGUMENTS.sub(rf"\1{MASK}", text)
    return with_traceback(summary, _ENTRY_START.split(text))


def _may_have_secrets(request: Request) -> bool:
    return (request.message.properties or {}).get(HID_ARGUMENTS) is not False


def _has_our_broker(request: Request) -> bool:
    return hasattr(request.message.channel, "ack_durably")


def _has_our_backend(request: Request) -> bool:
    return hasattr(request.task.backend, "resume_chord")


def _needs_ticket(request: Request) -> bool:
    return not request.task.acks_late and _has_our_broker(request)


def _is_retried_if_lost(request: Request) -> bool:
    """Whether Celery will send the task again if its process is lost, which it can since version 5.7."""
    task = request.task
    if not getattr(task, "retry_on_worker_lost", False):
        return False
    return task.max_retries is None or request.request_dict.get("retries", 0) < task.max_retries


def _execute(request: Request, pool: Any, **options: Any) -> Any:
    """Use the method of the base class, since the one that Celery generates ignores its argument `pool`."""
    from celery.worker.request import Request  # noqa: PLC0415 - only workers need it

    del request.execute_using_pool  # a reference cycle
    return Request.execute_using_pool(request, _Execution(request, pool), **options)


class _Execution:
    """Stands between one request and the pool."""

    def __init__(self, request: Request, pool: Any) -> None:
        self._request = request
        self._pool = pool
        self._acknowledge: Callable[[], bool] | None = None
        self._is_accepted = False
        self._run = _Run(request)

    def apply_async(self, trace: Callable[..., Any], **options: Any) -> Any:
        """Hand the task to the pool."""
        request = self._request
        may_be_skipped = request.delivery_info["redelivered"] and request.app.conf.worker_deduplicate_successful_tasks
        callbacks: list[tuple[str, Callable[..., None], bool]] = [
            ("callback", self._run.on_result, may_be_skipped),
            ("error_callback", self._run.on_error, True),
            ("timeout_callback", self._run.on_timeout, False),
        ]
        for name, observe, resumes_chord in callbacks:
            options[name] = partial(self._report, options[name], observe, resumes_chord)
        options["accept_callback"] = self._on_accepted
        if is_local := _is_local(type(self._pool)):
            trace = partial(self._run.observing, partial(_failing_if_too_large, request, trace))
        if _needs_ticket(request):
            self._acknowledge = partial(_acknowledge, request.message, self._run)
            trace = partial(run_at_most_once, Ticket.issue(self._acknowledge, for_other_process=not is_local), trace)
        return self._pool.apply_async(trace, **options)

    def _on_accepted(self, pid: int, time_accepted: float) -> None:
        self._run.start(time_accepted)
        if self._acknowledge is not None:  # the ticket takes the place of Celery's acknowledgement
            self._request.acknowledged = self._is_accepted = True
        self._request.on_accepted(pid, time_accepted)

    def _report(
        self,
        callback: Callable[..., None],
        observe: Callable[..., None],
        resumes_chord: bool,
        /,
        *args: Any,
        **kwargs: Any,
    ) -> None:
        """Tell the request how the task ended. If its process was lost, this stores the result in its place."""
        if self._is_accepted:  # the process may have died before it used its ticket
            self._request.message.channel.basic_ack(self._request.message.delivery_tag)
        with waiting_out_outages():
            try:
                if resumes_chord and self._request.chord and _has_our_backend(self._request):
                    self._request.task.backend.resume_chord(self._request)
                observe(*args, **kwargs)
            finally:
                callback(*args, **kwargs)


def _failing_if_too_large(request: Request, trace: Callable[..., Any], /, *args: Any, **kwargs: Any) -> Any:
    """Run a task in the main process. If not even its failure can be stored, store the refusal, as `prefork` does.

    That happens with the backend `rpc://`, which does not shorten exceptions.
    """
    try:
        return trace(*args, **kwargs)
    except OperationalError as error:
        if not is_too_large(error):
            raise
        context = Context(request.request_dict)
        with waiting_out_outages():
            request.task.backend.mark_as_failure(request.id, error, request=context, store_result=request.store_errors)
        return True, ExceptionInfo(), None  # what `trace` returns for a task that has failed


def _acknowledge(message: Any, run: _Run) -> bool:
    """The task starts only after this, which may have waited through an outage."""
    is_confirmed: bool = message.channel.ack_durably(message.delivery_tag)
    run.start(time.monotonic())
    return is_confirmed


class _Run:
    """Learns from the callbacks of the pool how one task has run, and reports that."""

    def __init__(self, request: Request) -> None:
        message = request.message
        self._report: Report | None = None
        if _has_our_broker(request):
            self._report = message.channel.reporter_of(message.delivery_tag)
        self._started_s: float | None = None
        self._may_have_secrets = _may_have_secrets(request)
        self._retried_errors = (Retry, *_PROCESS_LOSSES) if _is_retried_if_lost(request) else (Retry,)

    def start(self, time_s: float) -> None:
        """Note that the task has not begun before this monotonic time."""
        self._started_s = max(time_s, self._started_s or time_s)

    def observing(self, trace: Callable[..., Any], /, *args: Any, **kwargs: Any) -> Any:
        """Run the task. A pool in the main process calls no callback if the result backend or a hook fails."""
        try:
            return trace(*args, **kwargs)
        except Exception as error:
            self._end("failed", reason_text(printable(error)))
            raise

    def on_result(self, result: Any, **_: Any) -> None:
        """Celery's `trace` has returned, or has raised an exception such as SystemExit in the main process."""
        if isinstance(result, ExceptionInfo):
            self.on_error(result)
            return
        has_failed, value, running_s = result
        if has_failed:
            self.on_error(value)
        elif running_s is not None:  # otherwise it was skipped as a duplicate, or its greenlet was killed
            self._end("done", "", running_s)

    def on_error(self, exc_info: Any, **_: Any) -> None:
        """The task has raised an exception, or its process was lost."""
        error = _error_of(exc_info)
        if _is_snooze(exc_info):
            self._end("retried", "")
        elif not isinstance(error, Ignore | Terminated):  # those say nothing about success or failure
            reason = _reason_of(exc_info, masks_arguments=self._may_have_secrets)
            self._end("retried" if isinstance(error, self._retried_errors) else "failed", reason)

    def on_timeout(self, soft: bool, timeout: float) -> None:
        """A task goes on after its soft limit."""
        if not soft:
            self._end("failed", reason_text(TimeLimitExceeded(timeout)))

    def _end(self, outcome: RunOutcome, error: str, running_s: float | None = None) -> None:
        """Only the first end counts. A hard time limit leads to two callbacks."""
        report, self._report = self._report, None
        if report is not None and self._started_s is not None:
            report(outcome, error, time.monotonic() - self._started_s if running_s is None else running_s)


signals.worker_init.connect(_enable_mingle_and_gossip)
signals.worker_init.connect(_import_before_fork)
signals.worker_init.connect(_note_time_limits)
signals.task_received.connect(_on_task_received)
