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
from contextlib import AbstractContextManager, nullcontext, suppress
from dataclasses import dataclass
from functools import partial
from itertools import dropwhile
from math import inf
from types import FrameType
from typing import Any, NamedTuple, TypeVar, cast

from asgiref.sync import async_to_sync, iscoroutinefunction
from django.db import connections
from django.tasks import TaskContext, task_backends
from django.tasks.exceptions import InvalidTask
from django.tasks.signals import task_finished, task_started
from django.utils import timezone, translation
from django.utils.json import normalize_json
from msgspec.structs import replace

import logmq
from logmq.api.jobs import observing
from logmq.api.jobs.reasons import printable, reason_text
from logmq.api.task_queue.deployments import can_snooze, next_delay_s
from logmq.api.task_queue.returned_jobs import encode_returned
from logmq.api.worker.databases.django.connections import ending_its_transactions
from logmq.api.worker.runner import reporting
from logmq.api.worker.slots.process.child import JobRunner
from logmq.api.worker.slots.process.interrupts import JobInterrupted, Reaction
from logmq.api.worker.slots.threads import ThreadExecutor, TimeoutHooks
from logmq.api.worker.stacks import Stack, task_stack, thread_stack, with_stack
from logmq.diagnostics.log_relay import logger
from logmq.django.backend import TaskBackend, django_time
from logmq.django.event_loop import Caller, LoopOptions, Router
from logmq.django.lookup import check_arguments, import_task
from logmq.django.messages import Call, Failure, Result, decode
from logmq.runtime.threads import gevent_monkey
from logmq.wire.retries import RetryPolicy, retry_after

T = TypeVar("T")

_log = logger("logmq.django")

CLEAN_UP_S = 5.0
"""How long an attempt has to store its failure after the time limit. Its thread is then replaced."""
_TRACEBACK_SIZE_MAX = 16_000
_ERRORS_MAX = 10
"""A result keeps the ends of its last tracebacks only, so that it stays within the size limit of a message."""
_UNSTORABLE = (logmq.MessageTooLarge, TypeError, ValueError, RecursionError)
"""What storing a result raises if its return value is too large, or cannot be JSON."""
_CANCEL_CHECK_S = 0.1
"""How often the event loop of an async task checks whether to cancel it."""
_BRIDGE_PACKAGES = ("asgiref", "threading")
"""An async task's thread waits in these, and runs the functions of `sync_to_async` from there."""


@dataclass
class TaskRunner:
    """Handles the jobs of one worker. It can be passed to a child process."""

    alias: str
    queue_names: dict[str, str]
    """By topic."""
    worker_id: str
    time_limit_s: float
    loop_options: LoopOptions

    def run(self, job: logmq.Job[bytes]) -> None:
        """Run the task in a job, unless it has already succeeded."""
        backend = task_backends[self.alias]
        try:
            call = _call_of(job, self.queue_names[job.topic])
        except (ValueError, RecursionError) as error:
            _log.error("rejected job %s of topic %s, which is not a Django task: %s", job.id, job.topic, error)
            job.reject(f"not a Django task: {error}")
            return
        with self.untimed(job):
            earlier = _despite_outages(partial(backend._store.load, call.id)) or Result(call)
        if earlier.status == "SUCCESSFUL":
            return
        translation.deactivate()  # as in a request, whatever an earlier task has left on this thread
        timezone.deactivate()
        if not _leave_to_other_workers(backend, job, call):
            _Attempt(backend, self, job, replace(earlier, call=call)).run()

    def untimed(self, job: logmq.Job[bytes]) -> AbstractContextManager[None]:
        """A block that waits for the broker, so that an outage does not make a task exceed its time limit."""
        if self.time_limit_s == inf:
            return nullcontext()
        return _host_of(job).untimed(job._attempt)

    def on_killed(self, job: logmq.Job[bytes], error: BaseException) -> None:
        """In the parent, store that a task's process has crashed or had to be killed."""
        backend = task_backends[self.alias]
        call = _call_of(job, self.queue_names[job.topic])
        try:
            result = backend._store.load(call.id)
            # Unless it has started, the import of its module may be what crashed, and would crash the parent too.
            if result is not None and result.status == "RUNNING":
                _Attempt(backend, self, job, result).fail_in_parent(error)
        finally:
            connections.close_all()


def _host_of(job: logmq.Job[bytes]) -> ThreadExecutor | JobRunner:
    """What runs a job in this process."""
    handle = job._handle
    return handle if isinstance(handle, JobRunner) else cast(ThreadExecutor, handle.executor)


def _leave_to_other_workers(backend: TaskBackend, job: logmq.Job[bytes], call: Call) -> bool:
    """Put a task off if this worker's code cannot run it, as during a deployment. Returns whether it did."""
    if call.waited_s is None:
        return False
    try:
        check_arguments(import_task(call.task), call)
    except InvalidTask as error:
        reason = str(error)
    else:
        return False

    store = backend._store
    waited_s = _despite_outages(partial(store.waited_s, call))
    if (delay_s := next_delay_s(job, reason, waited_s, backend._options.deployment_wait_s)) is None:
        return False
    later = replace(call, waited_s=waited_s + delay_s)
    if can_snooze(job):
        _despite_outages(partial(store.save_wait, later))
        job.snooze(delay_s, wait=False)
    else:
        _despite_outages(partial(store.send_again, later, job, delay_s))
    return True


def _call_of(job: logmq.Job[bytes], queue_name: str) -> Call:
    """The call in a job. One from a schedule has no id, and gets the same one in each attempt. Raises: ValueError."""
    call = decode(job.value, Call)
    call.id = call.id or hashlib.sha256(f"{job.topic} {job.id} {job.timestamp_ms}".encode()).hexdigest()[:32]
    call.queue_name = queue_name
    if call.enqueued_at is None and (sent_at := job.timestamp) is not None:
        call.enqueued_at = django_time(sent_at)
    return call


def _failure_of(error: BaseException) -> Failure:
    module = type(error).__module__
    name = type(error).__qualname__
    if isinstance(error, logmq.LogMQError) and name in logmq.__all__:  # its class may be made at run time
        module = "logmq"
    return Failure(f"{module}.{name}", "".join(traceback.format_exception(error))[-_TRACEBACK_SIZE_MAX:])


def _despite_outages(call: Callable[[], T]) -> T:
    """Repeat a call until the broker answers. Giving up would lose the result, and run the task again."""
    while True:
        with suppress(logmq.TimedOut):  # the client has logged the outage
            return call()


def _package_of(frame: FrameType) -> str:
    return str(frame.f_globals.get("__name__")).partition(".")[0]


class _AsyncCall(NamedTuple):
    """An async task that has started."""

    task: asyncio.Task[Any]
    thread_id: int
    frame: FrameType

    def blocking_stack(self) -> Stack:
        """Where it is if it occupies the event loop; empty otherwise."""
        return thread_stack(self.thread_id, self.frame)


class _Attempt:
    """Ends either on the task's thread, or on another one when the worker's time limit is reached."""

    def __init__(self, backend: TaskBackend, runner: TaskRunner, job: logmq.Job[bytes], result: Result) -> None:
        self._backend = backend
        self._runner = runner
        self._host = _host_of(job)
        self._job = job
        self._result = result
        self._task = backend._task_of(result.call)
        self._policy = RetryPolicy(min(backend._options.attempts_max_of(result.call.task), job.max_attempts))
        """Only for the task's own failures. Those of the worker, as when it cannot store a result, have the group's."""
        self._is_in_parent = False
        self._thread_id = threading.get_ident()
        self._caller = Caller(result.call.task, runner.loop_options)
        self._calling_frame: FrameType | None = None
        self._async_call: _AsyncCall | None = None
        self._is_over = False
        self._ending = threading.Lock()
        """Guards `_is_over`. A timeout holds it until the job has its outcome, or the job could count as done."""

    def run(self) -> None:
        if gevent_monkey() is not None:  # all greenlets would see a running loop, and Django would refuse their queries
            self._run()
        else:
            Router.of_this_process().call(self._caller, self._run)

    def _run(self) -> None:
        host = self._host
        try:
            self._start()
            if isinstance(host, ThreadExecutor):
                host.on_timeout(self._job, TimeoutHooks(self._caller.take_held_up_s, self._time_out))
            else:
                host.interrupts.react = self._react
            with ending_its_transactions():  # before a success is stored
                value = self._call()
        except KeyboardInterrupt:
            raise
        except BaseException as error:  # as in Django's own backend, SystemExit only fails the task
            if isinstance(host, JobRunner) and host.interrupts.received is not None:
                self._end_interrupted(host.interrupts.failure())
            elif self._may_end(was_cancelled=isinstance(error, asyncio.CancelledError)):
                self._fail_with(error, may_release=True)
        else:
            if self._may_end():
                self._succeed(value)

    def _react(self, own_stack: Stack) -> Reaction:
        """In a child process, cancel an async task at an interruption. Other code gets the exception."""
        stack = self._stack(own_stack)
        if (call := self._async_call) is None or call.task.done():
            return Reaction(stack, is_cancelled=False)
        call.task.get_loop().call_soon_threadsafe(call.task.cancel)
        return Reaction(stack, is_cancelled=not (call.blocking_stack() or self._own_calls(own_stack)))

    def _end_interrupted(self, failure: BaseException) -> None:
        if not isinstance(failure, JobInterrupted):  # otherwise the job is released
            self._fail_from_outside(failure, is_reported=True)

    def fail_in_parent(self, error: BaseException) -> None:
        self._is_in_parent = True
        if not isinstance(error, TimeoutError):  # a crash need not be the task's fault
            self._policy = RetryPolicy(self._job.max_attempts)
        self._fail_from_outside(error, is_reported=True)

    def _fail_from_outside(self, error: BaseException, *, is_reported: bool = False) -> None:
        """Fail with an error that the task has not raised, but whose traceback shows where it was."""
        stack = error.__traceback__
        try:
            raise error from None
        except BaseException:
            self._fail_with(error.with_traceback(stack), is_reported=is_reported)

    def _is_given_up(self) -> bool:
        """Whether its job was released, retried or cancelled. A child process is interrupted instead."""
        if not isinstance(self._host, ThreadExecutor):
            return False
        return self._host.has_given_up(self._job) or self._job.is_cancelled

    def _start(self) -> None:
        now = timezone.now()
        result = self._result
        result.status = "RUNNING"
        result.started_at = result.started_at or now
        result.last_attempted_at = now
        result.finished_at = None
        result.worker_ids.append(self._runner.worker_id)
        result.job_id = self._job.id
        self._save(result)
        if result.call.run_after is not None:
            self._ask_broker(partial(self._backend._store.forget_deferred, result.call.id))

    def _call(self) -> Any:
        task_result = self._backend._task_result(self._result, self._task)
        task_started.send(type(self._backend), task_result=task_result)
        context = [TaskContext(task_result=task_result)] if self._task.takes_context else []
        args = [*context, *task_result.args]
        kwargs = task_result.kwargs
        self._calling_frame = sys._getframe()
        if iscoroutinefunction(self._task.func):
            value = async_to_sync(self._call_async)(partial(self._task.acall, *args, **kwargs))
        else:
            value = self._task.call(*args, **kwargs)
        return encode_returned(normalize_json, value)

    async def _call_async(self, call: Callable[[], Awaitable[T]]) -> T:
        """Cancel the call at the time limit, or when its job is released or cancelled."""

        def cancel_if_over() -> None:
            if self._is_over or self._is_given_up():
                task.cancel()
            elif not task.done():
                task.get_loop().call_later(_CANCEL_CHECK_S, cancel_if_over)

        if self._is_over:  # another task has blocked the event loop for all of this one's time
            raise asyncio.CancelledError
        task = cast("asyncio.Task[Any]", asyncio.current_task())
        self._async_call = _AsyncCall(task, threading.get_ident(), sys._getframe())
        task.get_loop().call_later(_CANCEL_CHECK_S, cancel_if_over)
        return await call()

    def _may_end(self, *, was_cancelled: bool = False) -> bool:
        with self._ending:
            has_timed_out = self._is_over
            self._is_over = True
        if has_timed_out and not was_cancelled:
            _log.warning("task %s ended after its time limit, so its outcome is ignored", self._result.call.id)
        return not has_timed_out

    def _succeed(self, value: Any) -> None:
        result = replace(self._result, status="SUCCESSFUL", finished_at=timezone.now(), return_value=value)
        try:
            self._save(result)
        except _UNSTORABLE as error:
            self._fail_with(error)
        else:
            self._announce(result)

    def _fail_with(self, error: BaseException, *, may_release: bool = False, is_reported: bool = False) -> None:
        """Call this while the exception is being handled: Django logs it from its signal.

        `is_reported` makes an event in Sentry even if the task is retried.
        """
        if self._is_given_up():
            return
        if (shown := printable(error)) is not error:
            self._fail_from_outside(shown, is_reported=is_reported)
            return
        job = self._job
        result = self._result
        is_last = retry_after(job.attempt, self._policy) is None
        if is_last and may_release and self._host.is_due_to_signal(error):
            self._release(error)
            return
        result.errors = [*result.errors, _failure_of(error)][-_ERRORS_MAX:]
        if is_last:
            result.status = "FAILED"
            result.finished_at = timezone.now()
        else:
            result.status = "READY"
        try:
            self._save(result)
        except logmq.MessageTooLarge:
            self._save(replace(result, call=replace(result.call, args=[], kwargs={})))

        call = result.call
        if is_last or is_reported:
            observing.failed(error, task=call.task, task_id=call.id)
        job._attempt.follow(self._policy)
        job.retry(reason=reason_text(error), wait=False)
        if is_last:
            self._announce(result)
        else:
            message = "task %s (%s) failed in attempt %d and is retried"
            with reporting():
                _log.warning(message, call.id, call.task, job.attempt, exc_info=error)

    def _release(self, error: BaseException) -> None:
        self._save(replace(self._result, status="READY"))
        self._job.release(wait=False)
        call = self._result.call
        message = "task %s (%s) failed because its worker was being stopped, so it runs again"
        _log.warning(message, call.id, call.task, exc_info=error)

    def _stack(self, own_stack: Stack) -> Stack:
        """Where the task is, given the stack of its thread. For an async task, that only runs `sync_to_async`."""
        if (call := self._async_call) is None:
            return self._own_calls(own_stack)
        return call.blocking_stack() or [*task_stack(call.task), *self._own_calls(own_stack)]

    def _own_calls(self, own_stack: Stack) -> Stack:
        """The task's code in the stack of its thread."""
        from_call = list(dropwhile(lambda place: place.frame is not self._calling_frame, own_stack))
        return list(dropwhile(lambda place: _package_of(place.frame) in _BRIDGE_PACKAGES, from_call[1:]))

    def _time_out(self, error: Exception, own_stack: Stack) -> None:
        stack = self._stack(own_stack)
        loop = self._caller.loop
        with self._ending, observing.job_scope(self._job._attempt):
            if self._is_over:
                return
            self._is_over = True
            if loop is not None and loop.replace_if_blocked() and loop.is_blocked_for(self._caller):
                error = type(error)(f"{error} while another one blocked the event loop")
                self._policy = RetryPolicy(self._job.max_attempts)
            try:
                with suppress(logmq.JobFinished, logmq.ClientClosed):  # the worker has stopped, or has retried the job
                    self._fail_from_outside(with_stack(error, stack))
            finally:
                connections.close_all()  # those that receivers have opened on this thread

    def _save(self, result: Result) -> None:
        self._ask_broker(partial(self._backend._store.save, result))

    def _ask_broker(self, request: Callable[[], None]) -> None:
        if self._is_in_parent:  # which must not wait out an outage, since the other children need it
            request()
        elif threading.get_ident() != self._thread_id:  # the time limit has been reached
            _despite_outages(request)
        else:
            with self._runner.untimed(self._job):
                _despite_outages(request)

    def _announce(self, result: Result) -> None:
        """An error in a receiver is only logged, since the task has its outcome."""
        task_finished.send_robust(type(self._backend), task_result=self._backend._task_result(result, self._task))
