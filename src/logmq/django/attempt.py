"""The worker's handler for `django.tasks`: finds a job's task, stores its result, and sends Django's signals.

The result is stored before the job is acknowledged. A worker that dies in between leaves a job whose result is
SUCCESSFUL, which is then not run again. The exception is a job whose bookmark a restore has set back.
"""

import hashlib
import threading
import traceback
from collections.abc import Callable, Mapping
from contextlib import AbstractContextManager, nullcontext, suppress
from dataclasses import dataclass
from functools import partial
from math import inf
from typing import Any, NoReturn

from asgiref.sync import iscoroutinefunction
from django.db import connections
from django.tasks import TaskContext, task_backends
from django.tasks.signals import task_finished, task_started
from django.utils import timezone, translation
from django.utils.json import normalize_json
from msgspec.structs import astuple, replace

import logmq
from logmq.api.jobs import observing
from logmq.api.jobs.attempt import Attempt
from logmq.api.jobs.bookmarks import is_stop_at_bookmark
from logmq.api.jobs.handles import log_rejection
from logmq.api.jobs.reasons import printable, reason_text
from logmq.api.task_queue import current
from logmq.api.task_queue.current_job import CurrentJob
from logmq.api.task_queue.returned_jobs import encode_returned, is_job
from logmq.api.worker.databases.django.connections import ending_its_transactions
from logmq.api.worker.rules import JobRules
from logmq.api.worker.runner import host_of, reporting
from logmq.api.worker.shared_loop.call import SharedLoopCall
from logmq.api.worker.shared_loop.loops import Caller, LoopOptions
from logmq.api.worker.signals import is_due_to_signal
from logmq.diagnostics.log_relay import logger
from logmq.django.backend import TaskBackend, django_time
from logmq.django.deployments import leave_to_other_workers
from logmq.django.messages import Call, Failure, Result, decode
from logmq.django.options import attempts_max_of
from logmq.values.signatures import signature_of
from logmq.wire.job_records import task_in
from logmq.wire.jobs import Outcome
from logmq.wire.retries import RetryPolicy, retry_after

_log = logger("logmq.django")

CLEAN_UP_S = 5.0
"""How long an attempt has to store its failure after the time limit. Its thread is then replaced."""
_TRACEBACK_SIZE_MAX = 16_000
_ERRORS_MAX = 10
"""A result keeps the ends of its last tracebacks only, so that it stays within the size limit of a message."""
_UNSTORABLE = (logmq.MessageTooLarge, TypeError, ValueError, RecursionError)
"""What storing a result raises if its return value is too large, or cannot be JSON."""


@dataclass
class TaskRunner:
    """Handles the jobs of one worker. It can be passed to a child process."""

    alias: str
    queue_names: dict[str, str]
    """By topic."""
    worker_id: str
    time_limit_s: float
    loop_options: LoopOptions
    instance: int
    """The instance number in the worker's profile."""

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
        if earlier.status == "SUCCESSFUL" and not _has_lost_saves(earlier, job):
            return
        if job._attempt.is_spent:  # `get_result` takes the failure from the job
            log_rejection(job._attempt, job._attempt.reject_spent())
            return
        translation.deactivate()  # as in a request, whatever an earlier task has left on this thread
        timezone.deactivate()
        if not _despite_outages(partial(leave_to_other_workers, backend, job, call, self.instance)):
            adapter = _Adapter(backend, self, job, replace(earlier, call=call))
            SharedLoopCall(job, Caller(call.task, self.loop_options), adapter).run()

    def untimed(self, job: logmq.Job[bytes]) -> AbstractContextManager[None]:
        """A block that waits for the broker, so that an outage does not make a task exceed its time limit."""
        if self.time_limit_s == inf:
            return nullcontext()
        return host_of(job).untimed(job._attempt)

    def on_killed(self, job: logmq.Job[bytes], error: BaseException) -> None:
        """In the parent, store that a task's process has crashed or had to be killed."""
        backend = task_backends[self.alias]
        call = _call_of(job, self.queue_names[job.topic])
        try:
            result = backend._store.load(call.id)
            # Unless it has started, the import of its module may be what crashed, and would crash the parent too.
            if result is not None and result.status == "RUNNING":
                _Adapter(backend, self, job, result).fail_in_parent(error)
        finally:
            connections.close_all()


def rules_of(limits: Mapping[str, int], attempt: Attempt) -> JobRules:
    """The rules of a job, by which a worker applies the `limits` of `MAX_ATTEMPTS` also to lost workers and stops."""
    attempts_max = attempts_max_of(task_in(attempt.record.value) or "", limits)
    return JobRules() if attempts_max is None else JobRules(attempts_max=attempts_max)


def _call_of(job: logmq.Job[bytes], queue_name: str) -> Call:
    """The call in a job. One without an id gets the same one in each attempt. Raises: ValueError."""
    call = decode(job.value, Call)
    call.id = call.id or hashlib.sha256(f"{job.topic} {job.id} {job.timestamp_ms}".encode()).hexdigest()[:32]
    call.queue_name = queue_name
    if call.enqueued_at is None and (sent_at := job.timestamp) is not None:
        call.enqueued_at = django_time(sent_at)
    return call


def _bookmark_hash(job: logmq.Job[bytes]) -> str:
    return hashlib.sha256(job._attempt.bookmark or b"").hexdigest()[:32]


def _has_lost_saves(success: Result, job: logmq.Job[bytes]) -> bool:
    """Whether the broker was restored just before it stored a success, and lacks the end of that run."""
    return success.job_id == job.id and success.bookmark_hash not in {None, _bookmark_hash(job)}


def _refuse_outcome(*_: object, **__: object) -> NoReturn:
    raise RuntimeError("Django's result would not show this outcome; end the task by returning, or raise an exception")


class _BlockingView(logmq.Job[bytes], eq=False):
    """The job of a task, as that task sees it. Only the worker gives the job its outcome."""

    _original: Any = None
    done = retry = reject = snooze = release = _refuse_outcome

    def __del__(self) -> None:
        """The attempt ends with the original job, not with this view."""


class _AsyncView(CurrentJob, eq=False):
    """The blocking job of an async task. Only the worker gives the job its outcome."""

    done = retry = reject = snooze = release = _refuse_outcome


def _make_current(job: logmq.Job[bytes], *, is_async: bool) -> None:
    """Let `logmq.current_job` return the job. Each job has its own context, so this need not be undone."""
    view: Any = _AsyncView if is_async else _BlockingView
    current.foreign_job.set(view(*astuple(job), _original=job))


def _returns_none(function: Callable[..., object]) -> bool:
    """Whether a function is declared to return None. Its annotations may be strings."""
    return signature_of(function).return_annotation in (None, "None")


def _failure_of(error: BaseException) -> Failure:
    module = type(error).__module__
    name = type(error).__qualname__
    if isinstance(error, logmq.LogMQError) and name in logmq.__all__:  # its class may be made at run time
        module = "logmq"
    return Failure(f"{module}.{name}", "".join(traceback.format_exception(error))[-_TRACEBACK_SIZE_MAX:])


def _despite_outages[T](call: Callable[[], T]) -> T:
    """Repeat a call until the broker answers. Giving up would lose the result, and run the task again."""
    while True:
        with suppress(logmq.TimedOut):  # the client has logged the outage
            return call()


class _Adapter:
    """Keeps the result of one attempt up to date. It is the `Adapter` of a `SharedLoopCall`."""

    def __init__(self, backend: TaskBackend, runner: TaskRunner, job: logmq.Job[bytes], result: Result) -> None:
        self._backend = backend
        self._runner = runner
        self._job = job
        self._result = result
        self._task = backend._task_of(result.call)
        own_max = attempts_max_of(result.call.task, backend._options.attempts_max) or 1
        self._policy = RetryPolicy(min(own_max, job._attempt.attempts_max))
        """For the task's own failures. Without `MAX_ATTEMPTS`, those of the worker have the group's limit."""
        job._attempt.is_resumable = backend._options.is_resumable(result.call.task)
        self._is_in_parent = False
        self._thread_id = threading.get_ident()

    def prepare(self) -> None:
        now = timezone.now()
        result = self._result
        result.status = "RUNNING"
        result.started_at = result.started_at or now
        result.last_attempted_at = now
        result.finished_at = None
        result.return_value = None
        result.bookmark_hash = None
        result.worker_ids.append(self._runner.worker_id)
        result.job_id = self._job.id
        self._save(result)
        if result.call.run_after is not None:
            self._ask_broker(partial(self._backend._store.forget_deferred, result.call.id))

    def call(self, call: SharedLoopCall) -> object:
        with ending_its_transactions():  # before a success is stored
            task_result = self._backend._task_result(self._result, self._task)
            task_started.send(type(self._backend), task_result=task_result)
            context = [TaskContext(task_result=task_result)] if self._task.takes_context else []
            is_async = iscoroutinefunction(self._task.func)
            function = self._task.acall if is_async else self._task.call
            _make_current(self._job, is_async=is_async)
            value = call.invoke(partial(function, *context, *task_result.args, **task_result.kwargs), is_async=is_async)
            if (swallowed := self._job._attempt.stop_at_bookmark) is not None:
                raise swallowed
            if is_job(value) and _returns_none(self._task.func):
                return None
            return encode_returned(normalize_json, value)

    def on_returned(self, value: Any) -> None:
        result = replace(self._result, status="SUCCESSFUL", finished_at=timezone.now(), return_value=value)
        if self._job._attempt.last_save is not None:
            if not self._confirm_saves():
                return
            result.bookmark_hash = _bookmark_hash(self._job)

        try:
            self._save(result)
        except _UNSTORABLE as error:
            self._fail_with(error)
        else:
            self._announce(result)

    def _confirm_saves(self) -> bool:
        """Repeat the run's last save. If the broker refuses that, as after a restore, another run resumes the job.

        The broker would refuse the acknowledgement too, but that comes after the success has been reported.
        """
        attempt = self._job._attempt
        if attempt.ack is not None:
            return not attempt.given_up_because
        try:
            with suppress(logmq.WrongJobState):  # a cancelled job may still store its result
                self._ask_broker(partial(self._job._handle.save, attempt, attempt.last_save))
        except logmq.LockLost as error:
            _log.warning("the success of task %s is not stored: %s", self._result.call.id, error)
            attempt.give_up(Outcome.RETURN, None, "", "it had lost its lock")
            return False
        return True

    def on_raised(self, error: BaseException) -> None:
        if is_stop_at_bookmark(error):
            self._give_back()
        else:
            self._fail_with(error, may_release=True)

    def on_interrupted(self, error: BaseException) -> None:
        self._fail_from_outside(error, is_reported=True)

    def on_timed_out(self, error: Exception, *, was_held_up: bool) -> None:
        if was_held_up:
            self._policy = RetryPolicy(self._job._attempt.attempts_max)
        try:
            with suppress(logmq.JobFinished, logmq.ClientClosed):  # the worker has stopped, or has retried the job
                self._fail_from_outside(error)
        finally:
            connections.close_all()  # those that receivers have opened on this thread

    def report_late_end(self) -> None:
        _log.warning("task %s ended after its time limit, so its outcome is ignored", self._result.call.id)

    def fail_in_parent(self, error: BaseException) -> None:
        self._is_in_parent = True
        if not isinstance(error, TimeoutError):  # a crash need not be the task's fault
            self._policy = RetryPolicy(self._job._attempt.attempts_max)
        self._fail_from_outside(error, is_reported=True)

    def _fail_from_outside(self, error: BaseException, *, is_reported: bool = False) -> None:
        """Fail with an error that the task has not raised, but whose traceback shows where it was."""
        stack = error.__traceback__
        try:
            raise error from None
        except BaseException:
            self._fail_with(error.with_traceback(stack), is_reported=is_reported)

    def _fail_with(self, error: BaseException, *, may_release: bool = False, is_reported: bool = False) -> None:
        """Call this while the exception is being handled: Django logs it from its signal.

        `is_reported` makes an event in Sentry even if the task is retried.
        """
        if self._job._attempt.is_unwanted and not self._is_in_parent:
            return
        if (shown := printable(error)) is not error:
            self._fail_from_outside(shown, is_reported=is_reported)
            return
        job = self._job
        result = self._result
        job._attempt.note_raised(error)
        is_last = job._attempt.is_hopeless or retry_after(job.attempt - job._attempt.forgiven, self._policy) is None
        may_release = may_release and not job._attempt.runs_once
        if is_last and may_release and is_due_to_signal(error, lambda: host_of(job).was_signalled):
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

    def _give_back(self) -> None:
        if self._job._attempt.ack is None:  # otherwise the grace period has ended, and another worker may have it
            self._save(replace(self._result, status="READY"))
            self._job._attempt.interrupted()
            self._job.release(wait=False)

    def _release(self, error: BaseException) -> None:
        self._give_back()
        call = self._result.call
        message = "task %s (%s) failed because its worker was being stopped, so it runs again"
        _log.warning(message, call.id, call.task, exc_info=error)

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
