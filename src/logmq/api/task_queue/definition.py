"""A function with its options and its client. A `TaskDefinition` also makes the messages of jobs, but sends none."""

from __future__ import annotations

from abc import ABC, abstractmethod
from collections.abc import Callable, Iterable, Mapping, Sequence
from datetime import datetime
from functools import cached_property, update_wrapper
from typing import TYPE_CHECKING, Any, Generic, NamedTuple, NoReturn, ParamSpec, Protocol, Self, TypeAlias, TypeVar

from logmq.api.arguments.values import Duration, bytes_of, header_bytes, with_job_headers
from logmq.api.task_queue.applications import queue_topic
from logmq.api.task_queue.celery_habits import TASK_METHODS, explaining_options, no_such_attribute
from logmq.api.task_queue.clients import SessionClient
from logmq.api.task_queue.conditions import KeyRule, Parent
from logmq.api.task_queue.identity import Identity
from logmq.api.task_queue.messages import Call, TaskMessage, checked_headers, encode
from logmq.api.task_queue.middleware import Parameters
from logmq.api.task_queue.options import TaskArguments, TaskOptions, task_options
from logmq.api.task_queue.registry import Registry
from logmq.api.task_queue.signature import TaskSignature
from logmq.diagnostics.log_relay import logger
from logmq.runtime.clock import SYSTEM_CLOCK
from logmq.wire.job_records import new_uuid

P = ParamSpec("P")
R_co = TypeVar("R_co", covariant=True)

_log = logger("logmq.jobs")


TaskRegistry: TypeAlias = Registry["TaskDefinition[..., Any]"]


class TaskClient(SessionClient, Protocol):
    """A blocking or asynchronous client, with which tasks are defined and enqueued."""

    @property
    def _tasks(self) -> TaskRegistry:
        """The tasks, middleware and outboxes that were defined with this client."""


class _Sending(NamedTuple):
    """The arguments of `using`."""

    delay: Duration | None = None
    due: datetime | None = None
    dedup_id: str | bytes | None = None
    priority: int | None = None
    key: bytes | None = None
    topic: str | None = None
    own_headers: Mapping[str, str] | None = None
    """The application's. Middleware may change them, so enqueueing.py adds them to a message."""

    def headers(self) -> list[tuple[str, bytes | None]]:
        """The headers that the broker acts on."""
        pairs = with_job_headers(None, self.delay, self.due, self.dedup_id, self.priority)
        return header_bytes(pairs) if pairs else []


def _default_ids(function: Callable[..., object]) -> list[int]:
    """Tells the default values of two functions apart, even if they cannot be compared."""
    return [id(value) for value in (*(function.__defaults__ or ()), *(function.__kwdefaults__ or {}).values())]


class Definition(ABC, Generic[P, R_co]):
    """What a worker needs of a task, or of a handler of events."""

    def __init__(self, client: TaskClient, function: Callable[P, R_co], options: TaskOptions) -> None:
        self._options = options
        self._client = client
        self._function = function
        self._identity = Identity(function)

    @property
    def name(self) -> str:
        """The name by which workers find the task."""
        return self._options.name

    def __call__(self, /, *args: P.args, **kwargs: P.kwargs) -> R_co:
        """Call the function here and now, without a broker and without middleware."""
        if not hasattr(self._function, "__wrapped__"):  # otherwise a decorator may provide them
            for name in self._options.provided.difference(kwargs):
                raise TypeError(f"task {self.name} needs the argument {name}, which no middleware has provided")
        return self._function(*args, **kwargs)

    @property
    @abstractmethod
    def _signature(self) -> Parameters:
        """Made on first use, since an annotation may name a class that is defined further down. Raises: TypeError."""


class TaskDefinition(Definition[P, R_co]):
    """A function with its options and its client. `Task` and `AsyncTask` add the ways to enqueue it."""

    def __init__(
        self, client: TaskClient, function: Callable[P, R_co], arguments: TaskArguments, *, is_remote: bool = False
    ) -> None:
        options = task_options(function, client._tasks.defaults | arguments, client._tasks.group)
        super().__init__(client, function, options._replace(is_remote=is_remote))
        self._replacement: Callable[..., object] | None = None
        """The function that was defined in place of this one, until somebody has been told."""
        self._sending = _Sending(priority=self._options.priority)
        self._conditions = self._options.conditions
        self._original = self
        self._has_compared_arguments = False
        update_wrapper(self, function, updated=())
        if not is_remote:
            client._tasks.add(self)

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
        exclusive: KeyRule | None = None,
        max_per_key: int | None = None,
        expires: Duration | datetime | None = None,
    ) -> Self:
        """Return a copy of the task that enqueues its jobs with these options.

            send_reminder.using(delay=3600).enqueue(user.id)

        - `queue` replaces the task's queue. Workers serve it by default only if a task names it in its decorator.
        - `headers` are your own, for `Middleware` and `current_job().headers`. They add to those of an earlier call.
        - `after` is a job or several, or their uuids. The new job waits until all these parents are done. If one fails
          for good, is cancelled or expires, the job ends in the same way, unless it is to run `even_if_failed`.
        - `unique`, `exclusive`, `max_per_key` and `expires` replace the decorator's options. Here `expires` can also be
          a time.
        - The other options are those of `Topic.send`.

        Raises `TypeError` or `ValueError` for a wrong option.
        """
        raw_key = None if key is None else bytes_of(key, "key")
        topic = None if queue is None else queue_topic(queue, self._client._tasks.group)
        if headers is not None:
            headers = {**(self._sending.own_headers or {}), **checked_headers(headers)}
        given = _Sending(delay, due, dedup_id, priority, raw_key, topic, headers)._asdict()
        sending = self._sending._replace(**{name: value for name, value in given.items() if value is not None})
        sending.headers()  # which checks them
        conditions = self._conditions.changed(
            after=after,
            even_if_failed=even_if_failed,
            unique=unique,
            exclusive=exclusive,
            max_per_key=max_per_key,
            expires=expires,
        )

        changed = object.__new__(type(self))
        vars(changed).update(vars(self), _sending=sending, _conditions=conditions)
        return changed

    def __repr__(self) -> str:
        return f"{type(self).__name__}({self.name!r})"

    def __reduce__(self) -> str:
        """A worker process that is not forked imports the task, as it would a function."""
        return self._function.__qualname__

    @cached_property
    def _signature(self) -> TaskSignature:
        if self._original is not self:
            return self._original._signature
        return TaskSignature(self._function, self._options)

    @property
    def _topic(self) -> str:
        """That of the queue in which this copy of the task enqueues."""
        return self._sending.topic or self._options.topic

    def _other_task(self, name: str) -> TaskDefinition[..., Any]:
        """The client's task with this name, or else a remote task like this one."""
        known = self._client._tasks.by_name.get(name)
        return known or type(self)(self._client, self._function, {"name": name}, is_remote=True)

    def _encode(self, args: Sequence[object], kwargs: Mapping[str, object]) -> Call:
        """Check and encode a call. Raises: TypeError."""
        if (replacement := self._original._replacement) is not None:
            self._client._tasks.check_replaced(self)
            self._warn_of_replacement(replacement)
        return self._signature.call_of(args, kwargs)

    def _message(self, call: Call, *, for_schedule: bool = False) -> TaskMessage:
        """A new job for a call. Every way of enqueueing gets its messages from here."""
        uuid = "" if for_schedule else new_uuid(SYSTEM_CLOCK.now_ms())  # the broker gives each tick one
        value = encode(Call(call.task, call.args, call.kwargs, uuid or None, call.secrets, call.names))
        return TaskMessage(self._topic, value, self._sending.key, self._sending.headers(), uuid)

    def _warn_of_replacement(self, replacement: Callable[..., object]) -> None:
        """Nothing tells an application's factory that runs twice from a function that makes a task for each table."""
        self._original._replacement = None
        if self._function.__closure__ or _default_ids(self._function) != _default_ids(replacement):
            _log.warning(
                "task %s was defined again, so its jobs run the newest definition, with the variables of that;"
                " if they are different tasks, give each a name=",
                self.name,
            )
