"""`TaskBackend`, through which Django enqueues tasks and looks up their results."""

from __future__ import annotations

import time
from collections.abc import Mapping, Sequence
from typing import Any
from uuid import uuid4

from django.tasks import Task, TaskResult, TaskResultStatus
from django.tasks.backends.base import BaseTaskBackend
from django.tasks.base import TaskError
from django.tasks.exceptions import InvalidTask, InvalidTaskBackend, TaskResultDoesNotExist
from django.tasks.signals import task_enqueued
from django.utils import timezone
from django.utils.json import normalize_json
from django.utils.module_loading import import_string

from logmq.django.messages import Call, Result
from logmq.django.options import Options
from logmq.django.store import TaskStore
from logmq.limits import JOB_DELAY_MAX_MS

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

    def __init__(self, alias: str, params: Mapping[str, Any]) -> None:
        super().__init__(alias, params)
        try:
            self._options = Options.parse(self.options)
        except (TypeError, ValueError) as error:
            raise InvalidTaskBackend(f"TASKS[{alias!r}]: {error}") from None
        self._store = TaskStore(self._options)

    def enqueue(self, task: Task, args: Sequence[Any], kwargs: Mapping[str, Any]) -> TaskResult:
        """Send a task to its queue, and return its result once both are durable.

        Raises `InvalidTask`, `TypeError` for an argument that JSON cannot hold, and a `logmq.LogMQError` such as
        `TimedOut` or `MessageTooLarge`.
        """
        self.validate_task(task)
        if task.run_after is not None and (task.run_after.timestamp() - time.time()) * 1000 > JOB_DELAY_MAX_MS:
            raise InvalidTask(f"run_after must be within 100 years, not {task.run_after}")
        _import_task(task.module_path)  # as the worker will
        call = Call(
            task.module_path,
            normalize_json(args),
            normalize_json(kwargs),
            uuid4().hex,
            task.queue_name,
            int(task.priority),
            task.run_after,
            timezone.now(),
        )
        self._store.enqueue(call)
        task_result = self._task_result(Result(call), task)
        task_enqueued.send(type(self), task_result=task_result)
        return task_result

    def get_result(self, result_id: str) -> TaskResult:
        """Return the current result of a task. Raises `TaskResultDoesNotExist` if it is unknown or has expired."""
        id = str(result_id)
        if not 0 < len(id) <= _ID_SIZE_MAX or (result := self._store.load(id)) is None:
            raise TaskResultDoesNotExist(result_id)
        return self._task_result(result, self._task_of(result.call))

    def _task_of(self, call: Call) -> Task:
        """The task as it was enqueued. Raises: InvalidTask."""
        options = {"priority": call.priority, "queue_name": call.queue_name, "run_after": call.run_after}
        return _import_task(call.task).using(backend=self.alias, **options)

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


def _import_task(path: str) -> Task:
    """Only a task is accepted, so that a job cannot name any other function. Raises: InvalidTask."""
    try:
        task = import_string(path)
    except ImportError as error:
        raise InvalidTask(f"cannot import the task {path}: {error}") from error
    if not isinstance(task, Task):
        raise InvalidTask(f"{path} is not a task; use @task as its outermost decorator")
    return task
