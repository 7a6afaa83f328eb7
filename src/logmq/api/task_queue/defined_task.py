"""`DefinedTask`: the public face of a `TaskDefinition`. `Task` and `AsyncTask` add the ways to enqueue it."""

from __future__ import annotations

from collections.abc import Callable, Iterable, Mapping
from copy import copy
from datetime import datetime
from functools import update_wrapper
from typing import TYPE_CHECKING, Generic, NoReturn, ParamSpec, Self, TypeVar, cast

from logmq.api.arguments.job_uuids import JobOrUuid, uuid_of
from logmq.api.arguments.values import Duration, bytes_of
from logmq.api.task_queue.applications import queue_topic
from logmq.api.task_queue.celery_habits import TASK_METHODS, explaining_options, no_such_attribute
from logmq.api.task_queue.conditions import KeyRule, LimitRule, Parent
from logmq.api.task_queue.definition import Sending, TaskDefinition
from logmq.api.task_queue.messages import checked_headers
from logmq.api.task_queue.options import TaskArguments
from logmq.api.task_queue.task_client import PublicClient, TaskClient

# Type checkers would infer that a task is invariant, because the overloads of its methods annotate `self`.
P = ParamSpec("P")
R_co = TypeVar("R_co", covariant=True)


class DefinedTask(Generic[P, R_co]):  # noqa: UP046
    """A task of a blocking or an asynchronous client. All its state is in its `TaskDefinition`."""

    def __init__(
        self,
        client: PublicClient,
        function: Callable[P, R_co],
        arguments: TaskArguments,
        *,
        is_remote: bool = False,
    ) -> None:
        self._definition = definition = TaskDefinition(self, TaskClient(client), function, arguments, is_remote)
        update_wrapper(self, function, updated=())
        if not is_remote:
            definition.client.registry.add(definition)

    @property
    def name(self) -> str:
        """The name by which workers find the task."""
        return self._definition.name

    def __call__(self, /, *args: P.args, **kwargs: P.kwargs) -> R_co:
        """Call the function here and now, without a broker and without middleware."""
        return cast(R_co, self._definition.call(args, kwargs))

    if not TYPE_CHECKING:  # or type checkers would accept any name

        def __getattr__(self, name: str) -> NoReturn:
            raise no_such_attribute(self, name, TASK_METHODS)

    @explaining_options
    def using(
        self,
        *,
        delay: Duration | None = None,
        due: datetime | None = None,
        priority: int | None = None,
        dedup_id: str | bytes | None = None,
        key: str | bytes | None = None,
        queue: str | None = None,
        headers: Mapping[str, str] | None = None,
        after: Parent | Iterable[Parent] | None = None,
        even_if_failed: bool | None = None,
        unique: KeyRule | None = None,
        unique_headers: Iterable[str] | None = None,
        exclusive: KeyRule | None = None,
        limit: LimitRule | None = None,
        max_per_key: int | None = None,
        rate_per_key: float | None = None,
        debounce: Duration | None = None,
        max_debounce: Duration | None = None,
        expires: Duration | datetime | None = None,
        tree: bool | JobOrUuid | None = None,
    ) -> Self:
        """Return a copy of the task that enqueues its jobs with these options.

            send_reminder.using(delay=3600).enqueue(user.id)

        - `queue` replaces the task's queue. Workers serve it by default only if a task names it in its decorator.
        - `headers` are your own, for `Middleware` and `current_job().headers`. They add to those of an earlier call.
        - `after` is a job or several, or their uuids. The new job waits until all these parents are done. If one fails
          for good, is cancelled or expires, the job ends in the same way, unless it is to run `even_if_failed`.
        - `unique`, `unique_headers`, `exclusive`, `max_per_key`, `rate_per_key`, `debounce`, `max_debounce` and
          `expires` replace the decorator's options. Here `expires` can also be a time. With `debounce=0`, a debounced
          task runs at once.
        - `limit` replaces the task's limit, for example to give a job other numbers. With False, the job has none.
        - `tree=True` makes each job the root of a tree, which `mq.tree(job)` follows. Whatever a running member
          enqueues in its application is a member too, unless that has `tree=False`. Other code adds a member by giving
          the root or its uuid. A root cannot be unique or debounced, have a `dedup_id`, or be enqueued by a member.
          A member is merged only with members of its tree, and its `dedup_id` lasts as long as the tree.
        - The other options are those of `Topic.send`.

        Raises `TypeError` or `ValueError` for a wrong option.
        """
        definition = copy(self._definition)
        raw_key = None if key is None else bytes_of(key, "key")
        topic = None if queue is None else queue_topic(queue, definition.client.registry.group)
        if headers is not None:
            headers = {**(definition.sending.own_headers or {}), **checked_headers(headers)}
        if tree is not None and not isinstance(tree, bool):
            tree = uuid_of(tree, "tree takes True, False, or the root of a tree or its uuid")
        given = Sending(delay, due, dedup_id, priority, raw_key, topic, headers, tree)
        definition.sending = definition.sending.changed(given)
        definition.conditions = definition.conditions.changed(
            after=after,
            even_if_failed=even_if_failed,
            unique=unique,
            unique_headers=unique_headers,
            exclusive=exclusive,
            limit=limit,
            max_per_key=max_per_key,
            rate_per_key=rate_per_key,
            debounce=debounce,
            max_debounce=max_debounce,
            expires=expires,
        )
        has_own_time = definition.sending.delay is not None or definition.sending.due is not None
        if has_own_time and definition.conditions.debounce_ms:
            raise ValueError(
                "debounce sets the job's due time, so it cannot have delay or due; debounce=0 turns it off"
            )
        if definition.sending.tree is True:
            _check_root(definition)
        return cast(Self, definition.task)

    def __repr__(self) -> str:
        return f"{type(self).__name__}({self.name!r})"

    def __reduce__(self) -> str:
        """A worker process that is not forked imports the task, as it would a function."""
        return self._definition.function.__qualname__


def _check_root(task: TaskDefinition) -> None:
    """A root that turned out to be a duplicate would leave its tree without a member. Raises: ValueError."""
    if task.conditions.debounce_ms:
        raise ValueError("the root of a tree cannot be debounced; add debounce=0 and unique=False to tree=True")
    if task.conditions.unique:
        raise ValueError("the root of a tree cannot be unique; add unique=False to tree=True")
    if task.sending.dedup_id is not None:
        raise ValueError("the root of a tree cannot have a dedup_id")


def definition_of(task: object) -> TaskDefinition:
    """The definition behind an argument that must be a task. Raises: TypeError."""
    if not isinstance(task, DefinedTask):
        raise TypeError(f"task must be a function with the decorator mq.task, not {type(task).__name__}")
    return task._definition
