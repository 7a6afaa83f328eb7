"""The option `TASK_LIMITS`, which gives Django's tasks a `logmq.Limit`."""

from collections.abc import Mapping, Sequence
from typing import Any

from django.tasks import Task

from logmq.api.task_queue.conditions import limit_headers
from logmq.api.task_queue.limit import Limit
from logmq.api.task_queue.middleware import TaskCall
from logmq.django.messages import Call
from logmq.values.signatures import signature_of


def headers_of(task: Task, call: Call, limits: Mapping[str, Limit]) -> list[tuple[str, bytes | None]]:
    """The job headers for the limit of a call, if its task has one. Raises: whatever the limit's `key` raises."""
    if (limit := limits.get(task.module_path)) is None:
        return []
    visible = TaskCall(_CalledTask(task), call.args, call.kwargs, topic=task.queue_name, uuid=None, headers={})
    return limit_headers(limit, visible)


class _CalledTask:
    """One of Django's tasks, as a `TaskCall` needs it."""

    provided = frozenset[str]()
    is_remote = False

    def __init__(self, task: Task) -> None:
        self.name: str = task.module_path
        self.signature = self
        self._task = task

    def by_name(self, args: Sequence[object], kwargs: Mapping[str, object]) -> Mapping[str, Any]:
        """The arguments of a call, including defaults. The task's context is None."""
        context = [None] if self._task.takes_context else []
        bound = signature_of(self._task.func).bind_partial(*context, *args, **kwargs)
        bound.apply_defaults()
        return bound.arguments

    def call(self, args: Sequence[object], kwargs: Mapping[str, object]) -> Any:
        """Call the function here and now."""
        return self._task.call(*args, **kwargs)
