"""`TaskBackend`, through which Django enqueues tasks and looks up their results."""

import time
from collections.abc import Mapping, Sequence
from datetime import datetime
from functools import cached_property
from typing import Any, cast
from uuid import UUID

from django.conf import settings
from django.core import checks
from django.tasks import DEFAULT_TASK_QUEUE_NAME, Task, TaskResult, TaskResultStatus
from django.tasks.backends.base import BaseTaskBackend
from django.tasks.base import TaskError
from django.tasks.exceptions import InvalidTask, InvalidTaskBackend, TaskResultDoesNotExist
from django.tasks.signals import task_enqueued
from django.utils import timezone
from django.utils.json import normalize_json
from msgspec.structs import replace

from logmq.api.job_reports import JobInfo
from logmq.api.task_queue.membership import inherited_member
from logmq.django import job_keys
from logmq.django.declared import Declarations
from logmq.django.limits import headers_of
from logmq.django.lookup import check_arguments, import_task, placeholder, positional_names
from logmq.django.messages import Call, Failure, Result
from logmq.django.options import Options
from logmq.django.outbox.backend import BackendOutbox
from logmq.django.store import TaskStore
from logmq.limits import JOB_DELAY_MAX_MS
from logmq.runtime.clock import SYSTEM_CLOCK
from logmq.wire.job_records import new_uuid

_ID_SIZE_MAX = 64
"""Django's limit for the id of a result."""


class TaskBackend(BaseTaskBackend):
    """Runs Django's tasks as jobs of LogMQ, and stores their results there.

        TASKS = {"default": {"BACKEND": "logmq.django.TaskBackend", "OPTIONS": {"URL": "logmq://127.0.0.1:8080"}}}

    It connects on first use, and raises `InvalidTaskBackend` for a wrong option. It is thread-safe.
    """

    supports_defer = True
    supports_async_task = True
    supports_get_result = True
    supports_priority = True

    @cached_property
    def _options(self) -> Options:
        """Parsed on first use, since `check` needs a backend in order to report a mistake."""
        try:
            return Options.parse(self.options)
        except (TypeError, ValueError) as error:
            raise InvalidTaskBackend(f"TASKS[{self.alias!r}]: {error}") from None

    @cached_property
    def _store(self) -> TaskStore:
        return TaskStore(self._options)

    @cached_property
    def _outbox(self) -> BackendOutbox | None:
        if (database := self._options.outbox_database) is None:
            return None
        try:
            return BackendOutbox(self.alias, database, self._store)
        except ValueError as error:
            raise InvalidTaskBackend(f"TASKS[{self.alias!r}]: {error}") from None

    def check(self, **_: Any) -> list[checks.Error]:
        """Return the mistakes in `OPTIONS`, for `manage.py check`. This does not connect to the broker."""
        try:
            self._outbox  # noqa: B018 - this checks its option
            problems = Declarations(self).problems
        except InvalidTaskBackend as error:
            problems = [str(error)]
        return [checks.Error(problem, id="logmq.E001") for problem in problems]

    def enqueue(self, task: Task, args: Sequence[Any], kwargs: Mapping[str, Any]) -> TaskResult:
        """Send a task to its queue, and return its result once both are durable.

        With the option `OUTBOX`, it is inserted into the database instead, as part of the current transaction.

        Raises `InvalidTask`, `TypeError` for an argument that JSON cannot hold, and a `logmq.LogMQError` such as
        `TimedOut` or `MessageTooLarge`.
        """
        self.validate_task(task)
        if task.run_after is not None and (task.run_after.timestamp() - time.time()) * 1000 > JOB_DELAY_MAX_MS:
            raise InvalidTask(f"run_after must be within 100 years, not {task.run_after}")
        import_task(task.module_path)  # as the worker will
        call = Call(
            task.module_path,
            normalize_json(args),
            normalize_json(kwargs),
            UUID(new_uuid(SYSTEM_CLOCK.now_ms())).hex,
            task.queue_name,
            int(task.priority),
            task.run_after,
            timezone.now(),
            names=positional_names(task)[: len(args)],
        )
        try:
            check_arguments(task, call)
        except InvalidTask:
            call.waited_s = None  # a mistake in the call, for which no deployment is to blame
        headers = headers_of(task, call, self._options.task_limits)
        if (member := inherited_member(self._store.group)) is not None:
            headers.append(member.header())
        if self._outbox is None:
            self._store.enqueue(call, headers)
        else:
            self._outbox.add(call, headers)
        task_result = self._task_result(Result(call), task)
        task_enqueued.send(type(self), task_result=task_result)
        return task_result

    def get_result(self, result_id: str) -> TaskResult:
        """Return the current result of a task. Raises `TaskResultDoesNotExist` if it is unknown or has expired."""
        id = str(result_id)
        is_valid = 0 < len(id) <= _ID_SIZE_MAX and not id.startswith((*job_keys.PREFIXES, "waited:"))
        if not is_valid or (result := self._current_result(id)) is None:
            raise TaskResultDoesNotExist(result_id)
        return self._task_result(result, self._task_of(result.call))

    def _current_result(self, id: str) -> Result | None:
        """A relay stores the first result of a task from the outbox before it deletes the row, so the order matters."""
        if (result := self._store.load(id)) is None:
            if self._outbox is not None and (call := self._outbox.find(id)) is not None:
                return Result(call)  # its queue would not know it, as if its job had been deleted
            result = self._store.job_keys.relayed(id)
        if result is None and self._outbox is not None:
            result = self._store.queued(id) or self._store.load(id)  # it may have ended since the first look
        return result if result is None or result.is_finished else self._with_state_of_job(result)

    def _with_state_of_job(self, result: Result) -> Result:
        """Add what no worker was there to store. It is not stored now either, as a failed job may be retried."""
        job = self._store.job_of(result)
        if job is None or job.worker is not None:  # even a cancelled job may still store its result while it runs
            return result
        if job.state in {"ready", "delayed", "waiting"}:
            return replace(result, status="READY")

        result = self._store.load(result.call.id) or result  # a worker may have finished it meanwhile
        if result.is_finished:
            return result

        if job.ended is None:
            finished_at = result.last_attempted_at or result.call.enqueued_at
        else:
            finished_at = django_time(job.ended.finished)
        return replace(result, status="FAILED", finished_at=finished_at, errors=[*result.errors, _failure_of(job)])

    def _task_of(self, call: Call) -> Task:
        """The task as it was enqueued, as far as this process knows the task and its queue."""
        queue_name = call.queue_name or DEFAULT_TASK_QUEUE_NAME
        if self.queues and queue_name not in self.queues:
            queue_name = min(self.queues)
        try:
            task = import_task(call.task)
            return task.using(
                backend=self.alias, priority=call.priority, queue_name=queue_name, run_after=call.run_after
            )
        except InvalidTask as error:
            return placeholder(call.task, self.alias, queue_name, error)

    def _task_result(self, result: Result, task: Task) -> TaskResult:
        task_result = TaskResult(
            task=task,
            id=result.call.id,
            status=TaskResultStatus(result.status),
            enqueued_at=result.call.enqueued_at,
            started_at=result.started_at,
            last_attempted_at=result.last_attempted_at,
            finished_at=result.finished_at,
            args=result.call.args,
            kwargs=result.call.kwargs,
            backend=self.alias,
            errors=[
                TaskError(exception_class_path=one.exception_class_path, traceback=one.traceback)
                for one in result.errors
            ],
            worker_ids=list(result.worker_ids),
        )
        object.__setattr__(task_result, "_return_value", result.return_value)  # it is frozen, and has no such argument
        return task_result


def django_time(moment: datetime) -> datetime:
    """A time of the broker, with a time zone only if the project uses them."""
    return moment if settings.USE_TZ else cast(datetime, timezone.make_naive(moment))


def _failure_of(job: JobInfo[bytes]) -> Failure:
    """Why a job has ended although no worker has stored a final result."""
    if job.state != "failed":
        return Failure("concurrent.futures.CancelledError", "CancelledError: the job was cancelled or deleted\n")
    if not job.in_queue and job.ended is not None:  # its group keeps no dead letters
        return Failure("builtins.RuntimeError", f"RuntimeError: the job has failed: {job.ended.error}\n")
    return Failure("builtins.RuntimeError", f"RuntimeError: the job has failed: {job.error}\n")
