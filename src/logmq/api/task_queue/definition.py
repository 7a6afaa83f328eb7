"""The internal object behind each task and handler: its function, its options and its client.

Users never see a definition, so its names are open to the whole package. A `TaskDefinition` also makes the messages
of jobs, but sends none.
"""

from abc import ABC, abstractmethod
from collections.abc import Callable, Mapping, Sequence
from datetime import datetime
from functools import cached_property
from typing import Any, NamedTuple

from msgspec.structs import replace

from logmq.api.arguments.values import Duration, header_bytes, with_job_headers
from logmq.api.task_queue.identity import Identity
from logmq.api.task_queue.messages import Call, TaskMessage, encode
from logmq.api.task_queue.middleware import Parameters
from logmq.api.task_queue.options import TaskArguments, TaskOptions, task_options
from logmq.api.task_queue.registry import Registry
from logmq.api.task_queue.signature import TaskSignature
from logmq.api.task_queue.task_client import TaskClient
from logmq.runtime.clock import SYSTEM_CLOCK
from logmq.wire.job_records import new_uuids

type TaskRegistry = Registry["TaskDefinition"]


class Sending(NamedTuple):
    """The options that `Task.using` sets for the jobs of a task."""

    delay: Duration | None = None
    due: datetime | None = None
    dedup_id: str | bytes | None = None
    priority: int | None = None
    key: bytes | None = None
    topic: str | None = None
    own_headers: Mapping[str, str] | None = None
    """The application's. Middleware may change them, so enqueueing.py adds them to a message."""
    tree: bool | str | None = None
    """True for a root, False for a job in no tree, or the uuid of a root. With None, the running job decides."""

    def changed(self, given: Sending) -> Sending:
        """Return a copy of these options in which each option that `given` sets is replaced.

        Raises: TypeError, ValueError.
        """
        changed = self._replace(**{name: value for name, value in given._asdict().items() if value is not None})
        changed.headers()  # which checks them
        return changed

    def headers(self) -> list[tuple[str, bytes | None]]:
        """The headers that tell the broker of the delay, the due time, the deduplication id and the priority."""
        pairs = with_job_headers(None, self.delay, self.due, self.dedup_id, self.priority)
        return header_bytes(pairs) if pairs else []


class Definition(ABC):
    """What a worker needs of a task, or of a handler of events."""

    def __init__(self, client: TaskClient, function: Callable[..., Any], options: TaskOptions) -> None:
        self.client = client
        self.function = function
        self.options = options
        self.name = options.name
        self.identity = Identity(function)

    def call(self, args: Sequence[object], kwargs: Mapping[str, object]) -> Any:
        """Call the function here and now. Raises: TypeError, if an argument with `PROVIDED` is missing."""
        if not hasattr(self.function, "__wrapped__"):  # otherwise a decorator may provide them
            for name in self.options.provided.difference(kwargs):
                raise TypeError(f"task {self.name} needs the argument {name}, which no middleware has provided")
        return self.function(*args, **kwargs)

    @property
    @abstractmethod
    def signature(self) -> Parameters:
        """The function's parameters. Raises: TypeError.

        They are inspected on first use, since an annotation may name a class that is defined further down.
        """


class TaskDefinition(Definition):
    """The state of one task. Each copy that `using` makes of the task has a copy of the definition."""

    def __init__(
        self, task: Any, client: TaskClient, function: Callable[..., Any], arguments: TaskArguments, is_remote: bool
    ) -> None:
        registry = client.registry
        options = task_options(function, registry.defaults | arguments, registry.group)
        if (timing := options.timing) is not None and timing.cron is not None and timing.timezone is None:
            options = options._replace(timing=timing._replace(timezone=registry.timezone))
        super().__init__(client, function, options._replace(is_remote=is_remote))
        self._decorated = task
        self.original = self
        """The definition from the decorator, also in a copy."""
        self.sending = Sending(priority=options.priority)
        self.conditions = options.conditions
        self.is_replaced = False
        """Whether another definition has taken this task's name."""
        self.has_compared_arguments = False
        """Whether one call has been checked for middleware that changes its arguments."""

    @property
    def task(self) -> Any:
        """The `Task` or `AsyncTask` that users see for this definition.

        For a copy from `using`, each call makes a new object, since keeping that object would leave a reference cycle.
        """
        if self.original is self:
            return self._decorated
        task = object.__new__(type(self._decorated))
        vars(task).update(vars(self._decorated), _definition=self)
        return task

    @cached_property
    def signature(self) -> TaskSignature:
        """The object that checks and converts the task's arguments and result. Raises: TypeError.

        All copies that `using` makes of the task share this object.
        """
        if self.original is not self:
            return self.original.signature
        return TaskSignature(self.function, self.options)

    @property
    def topic(self) -> str:
        """The topic of the queue in which this copy of the task enqueues."""
        return self.sending.topic or self.options.topic

    def other_task(self, name: str) -> Any:
        """The client's task with this name, or else a remote task of the same class as this one."""
        if (known := self.client.registry.by_name.get(name)) is not None:
            return known.task
        return type(self._decorated)(self.client.public, self.function, {"name": name}, is_remote=True)

    def encode(self, args: Sequence[object], kwargs: Mapping[str, object]) -> Call:
        """Check the arguments of a call against the function's parameters, and encode them. Raises: TypeError."""
        return self.signature.call_of(args, kwargs)

    def messages(self, calls: Sequence[Call], *, for_schedule: bool = False) -> list[TaskMessage]:
        """Return the message of a new job for each encoded call, with a new uuid unless it is for a schedule.

        Every way of enqueueing gets its messages from here. Raises: ValueError, if the jobs would run another task.
        """
        if self.original.is_replaced:
            self.client.registry.check_replaced(self)

        count = len(calls)
        uuids = [""] * count if for_schedule else new_uuids(SYSTEM_CLOCK.now_ms(), count)  # each tick gets its own
        topic = self.topic
        key = self.sending.key
        headers = self.sending.headers()
        if for_schedule and not self.options.is_remote:  # every call of a remote task gets this with its conditions
            headers += self.conditions.headers_for_turned_off(self.original.conditions)
        messages = []
        for call, uuid in zip(calls, uuids, strict=True):
            value = encode(replace(call, id=uuid or None))
            messages.append(TaskMessage(topic, value, key, [*headers], uuid))
        return messages
