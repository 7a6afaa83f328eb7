"""One attempt at a task, in the worker: calls it, stores its result, and sends Django's signals.

The result is stored before the job is acknowledged. A worker that dies in between leaves a job whose result is
SUCCESSFUL, which is then not run again.
"""

from __future__ import annotations

import asyncio
import hashlib
import sys
import threading
import traceback
from collections.abc import Awaitable, Callable
from contextlib import suppress
from dataclasses import dataclass
from functools import partial
from math import inf
from typing import Any, TypeVar, cast

from asgiref.sync import async_to_sync, iscoroutinefunction
from django.conf import settings
from django.db import connections
from django.tasks import TaskContext, task_backends
from django.tasks.exceptions import InvalidTask
from django.tasks.signals import task_finished, task_started
from django.utils import timezone
from django.utils.json import normalize_json
from msgspec.structs import replace

import logmq
from logmq.api.jobs import sentry
from logmq.api.jobs.reasons import TRACEBACK_TITLE, awaited_frames, reason_text, with_traceback
from logmq.api.work.threads import ThreadExecutor
from logmq.django.backend import TaskBackend
from logmq.django.environment import as_in_a_request, close_before_fork
from logmq.django.lookup import check_arguments, import_task
from logmq.django.messages import Call, Failure, Result, decode
from logmq.log_relay import logger

T = TypeVar("T")

_log = logger("logmq.django")

_TRACEBACK_SIZE_MAX = 16_000
_ERRORS_MAX = 10
"""A result keeps the ends of its last tracebacks only, so that it stays within the size limit of a message."""
_CANCEL_CHECK_S = 0.1
"""How often the event loop of an async task checks whether to cancel it."""
_DELAY_MIN_S = 1
_DELAY_MAX_S = 60
"""The range of the growing delay with which a task is offered again during a deployment."""


@dataclass
class TaskRunner:
    """Handles the jobs of one worker. Without `threads`, it can be passed to a child process."""

    alias: str
    queue_names: dict[str, str]
    """By topic."""
    worker_id: str
    time_limit_s: float
    threads: ThreadExecutor | None = None
    """None if the tasks run in child processes, which are killed rather than given up."""

    def run(self, job: logmq.Job[bytes]) -> None:
        """Run the task in a job, unless it has already succeeded."""
        backend = task_backends[self.alias]
        try:
            call = _call_of(job, self.queue_names[job.topic])
        except ValueError as error:
            _log.error("rejected job %s of topic %s, which is not a Django task: %s", job.id, job.topic, error)
            job.reject(f"not a Django task: {error}")
            return
        earlier = _despite_outages(partial(backend._store.load, call.id)) or Result(call)
        if earlier.status == "SUCCESSFUL":
            return
        with as_in_a_request():
            if not _leave_to_other_workers(backend, job, call):
                attempt = _Attempt(backend, self.threads, job, replace(earlier, call=call))
                attempt.run(self.worker_id, self.time_limit_s)

    def on_killed(self, job: logmq.Job[bytes], error: BaseException) -> None:
        """In the parent, store that a task's process has crashed or was killed at the time limit."""
        backend = task_backends[self.alias]
        call = _call_of(job, self.queue_names[job.topic])
        try:
            result = backend._store.load(call.id)
            # Unless it has started, the import of its module may be what crashed, and would crash the parent too.
            if result is not None and result.status == "RUNNING":
                _Attempt(backend, None, job, result).fail_in_parent(error)
        finally:
            close_before_fork()


def _leave_to_other_workers(backend: TaskBackend, job: logmq.Job[bytes], call: Call) -> bool:
    """Put a task off if this worker's code cannot run it, as during a deployment. Returns whether it did."""
    wait_s = backend._options.deployment_wait_s
    if call.waited_s is None or not 0 <= call.waited_s < wait_s:
        return False
    try:
        check_arguments(import_task(call.task), call)
    except InvalidTask as error:
        if not call.waited_s:
            _log.warning("task %s waits up to %g s for a worker with other code: %s", call.id, wait_s, error)
        delay_s = min(max(_DELAY_MIN_S, call.waited_s // 2), _DELAY_MAX_S)
        later = replace(call, waited_s=call.waited_s + delay_s)
        _despite_outages(partial(backend._store.send_again, later, job, delay_s))
        return True
    return False


def _call_of(job: logmq.Job[bytes], queue_name: str) -> Call:
    """The call in a job. One from a schedule has no id, and gets the same one in each attempt. Raises: ValueError."""
    call = decode(job.value, Call)
    call.id = call.id or hashlib.sha256(f"{job.topic} {job.id} {job.timestamp_ms}".encode()).hexdigest()[:32]
    call.queue_name = queue_name
    if call.enqueued_at is None and (sent_at := job.timestamp) is not None:
        call.enqueued_at = sent_at if settings.USE_TZ else timezone.make_naive(sent_at)
    return call


def _despite_outages(call: Callable[[], T]) -> T:
    """Repeat a call until the broker answers. Giving up would lose the result, and run the task again."""
    while True:
        with suppress(logmq.TimedOut):  # the client has logged the outage
            return call()


class _Attempt:
    """Ends either on the task's thread, or on another one when the worker's time limit is reached."""

    def __init__(
        self, backend: TaskBackend, executor: ThreadExecutor | None, job: logmq.Job[bytes], result: Result
    ) -> None:
        self._backend = backend
        self._executor = executor
        self._job = job
        self._result = result
        self._task = backend._task_of(result.call)
        self._attempts_max = min(backend._options.attempts_of(result.call.task), job.max_attempts)
        self._waits_out_outages = True
        self._async_call: asyncio.Task[Any] | None = None
        self._is_over = False
        self._ending = threading.Lock()
        """Guards `_is_over`. A timeout holds it until the job has its outcome, or the job could count as done."""

    def run(self, worker_id: str, time_limit_s: float) -> None:
        try:
            self._start(worker_id)
            if self._executor is not None and time_limit_s != inf:
                self._executor.on_timeout(self._job, partial(self._time_out, time_limit_s))
            value = self._call()
        except KeyboardInterrupt:
            raise
        except BaseException as error:  # as in Django's own backend, SystemExit only fails the task
            if self._may_end():
                self._fail_with(error)
        else:
            if self._may_end():
                self._succeed(value)

    def fail_in_parent(self, error: BaseException) -> None:
        self._waits_out_outages = False  # the other children need their parent
        if not isinstance(error, TimeoutError):  # a crash need not be the task's fault
            self._attempts_max = self._job.max_attempts
        try:
            raise error
        except BaseException:
            self._fail_with(error)

    def _is_given_up(self) -> bool:
        return self._executor is not None and self._executor.has_given_up(self._job)

    def _start(self, worker_id: str) -> None:
        now = timezone.now()
        result = self._result
        result.status = "RUNNING"
        result.started_at = result.started_at or now
        result.last_attempted_at = now
        result.finished_at = None
        result.worker_ids.append(worker_id)
        result.job_id = self._job.id
        self._save(result)
        if result.call.run_after is not None:
            _despite_outages(partial(self._backend._store.forget_deferred, result.call.id))

    def _call(self) -> Any:
        task_result = self._backend._task_result(self._result, self._task)
        task_started.send(type(self._backend), task_result=task_result)
        context = [TaskContext(task_result=task_result)] if self._task.takes_context else []
        args = [*context, *task_result.args]
        kwargs = task_result.kwargs
        if iscoroutinefunction(self._task.func):
            return normalize_json(async_to_sync(self._call_async)(partial(self._task.acall, *args, **kwargs)))
        return normalize_json(self._task.call(*args, **kwargs))

    async def _call_async(self, call: Callable[[], Awaitable[T]]) -> T:
        """Cancel the call at the time limit, or when its job is released."""

        def cancel_if_over() -> None:
            if self._is_over or self._is_given_up():
                task.cancel()
            elif not task.done():
                task.get_loop().call_later(_CANCEL_CHECK_S, cancel_if_over)

        if self._is_over:  # another task has blocked the event loop for all of this one's time
            raise asyncio.CancelledError
        task = self._async_call = cast("asyncio.Task[Any]", asyncio.current_task())
        task.get_loop().call_later(_CANCEL_CHECK_S, cancel_if_over)
        return await call()

    def _may_end(self) -> bool:
        with self._ending:
            has_timed_out = self._is_over
            self._is_over = True
        if has_timed_out:
            _log.warning("task %s ended after its time limit, so its outcome is ignored", self._result.call.id)
        return not has_timed_out

    def _succeed(self, value: Any) -> None:
        result = replace(self._result, status="SUCCESSFUL", finished_at=timezone.now(), return_value=value)
        try:
            self._save(result)
        except (logmq.MessageTooLarge, TypeError, ValueError) as error:  # the return value cannot be stored
            self._fail_with(error)
        else:
            self._announce(result)

    def _fail_with(self, error: BaseException) -> None:
        module, name = type(error).__module__, type(error).__qualname__
        is_ours = isinstance(error, logmq.LogMQError) and name in logmq.__all__  # its class may be made at run time
        path = f"{'logmq' if is_ours else module}.{name}"
        self._fail(Failure(path, "".join(traceback.format_exception(error))[-_TRACEBACK_SIZE_MAX:]), reason_text(error))

    def _fail(self, failure: Failure, reason: str) -> None:
        """Call this while the exception is being handled: Django logs it from its signal."""
        if self._is_given_up():
            return
        job = self._job
        result = self._result
        is_last = job.attempt >= self._attempts_max
        result.errors = [*result.errors, failure][-_ERRORS_MAX:]
        if is_last:
            result.status = "FAILED"
            result.finished_at = timezone.now()
        else:
            result.status = "READY"
        try:
            self._save(result)
        except logmq.MessageTooLarge:
            self._save(replace(result, call=replace(result.call, args=[], kwargs={})))
        if is_last:
            job.reject(reason, wait=False)
            sentry.capture(cast("BaseException", sys.exception()))
            self._announce(result)
        else:
            job.retry(reason=reason, wait=False)
            _log.warning("task %s failed in attempt %d and is retried", result.call.id, job.attempt, exc_info=True)

    def _time_out(self, limit_s: float, frames: list[str]) -> None:
        if self._async_call is not None:  # the task's thread only waits for it
            frames = awaited_frames(self._async_call)
        with self._ending:
            if not self._is_over:
                self._is_over = True
                self._fail_with_timeout(limit_s, frames)

    def _fail_with_timeout(self, limit_s: float, frames: list[str]) -> None:
        message = f"the task exceeded the time limit of {limit_s:g} s"
        entries = [TRACEBACK_TITLE, *frames, f"TimeoutError: {message}\n"]
        try:
            raise TimeoutError(message)
        except TimeoutError:
            failure = Failure("builtins.TimeoutError", "".join(entries)[-_TRACEBACK_SIZE_MAX:])
            with suppress(logmq.JobFinished, logmq.ClientClosed):  # the worker has stopped, or has retried the job
                self._fail(failure, with_traceback(f"TimeoutError: {message}", entries))
        finally:
            connections.close_all()  # those that receivers have opened on this thread

    def _save(self, result: Result) -> None:
        if self._waits_out_outages:
            _despite_outages(partial(self._backend._store.save, result))
        else:
            self._backend._store.save(result)

    def _announce(self, result: Result) -> None:
        """An error in a receiver is only logged, since the task has its outcome."""
        task_finished.send_robust(type(self._backend), task_result=self._backend._task_result(result, self._task))
