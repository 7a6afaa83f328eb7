"""`Task` and `AsyncTask`: what the decorator makes of a function."""

from __future__ import annotations

from collections.abc import Callable, Coroutine, Iterable, Mapping, Sequence
from datetime import datetime
from functools import cached_property, update_wrapper
from typing import TYPE_CHECKING, Any, Generic, NamedTuple, ParamSpec, Self, TypeVar, overload
from uuid import UUID

from logmq.api.arguments.values import Duration, bytes_of, header_bytes, with_job_headers
from logmq.api.async_topic import AsyncTopic
from logmq.api.job_features import require_features, require_features_async
from logmq.api.task_queue.conditions import KeyRule, Parent
from logmq.api.task_queue.current import must_be_awaited
from logmq.api.task_queue.enqueueing import BoundTask, bound_for_later, enqueueing
from logmq.api.task_queue.identity import Identity
from logmq.api.task_queue.jobs import AsyncTaskJob, TaskJob
from logmq.api.task_queue.messages import Call, TaskMessage, checked_headers, encode
from logmq.api.task_queue.options import TaskArguments, queue_topic, task_options
from logmq.api.task_queue.parents import parents_of, parents_of_async
from logmq.api.task_queue.signature import TaskSignature
from logmq.api.topic import Topic
from logmq.clock import SYSTEM_CLOCK
from logmq.log_relay import logger
from logmq.wire.job_records import new_uuid
from logmq.wire.jobs import JobId

if TYPE_CHECKING:
    from logmq.api.task_queue.clients import TaskClient

P = ParamSpec("P")
R = TypeVar("R")
R_co = TypeVar("R_co", covariant=True)

_log = logger("logmq.jobs")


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
        """Those that the broker acts on."""
        pairs = with_job_headers(None, self.delay, self.due, self.dedup_id, self.priority)
        return header_bytes(pairs) if pairs else []


def _default_ids(function: Callable[..., object]) -> list[int]:
    """Tells the default values of two functions apart, even if they cannot be compared."""
    return [id(value) for value in (*(function.__defaults__ or ()), *(function.__kwdefaults__ or {}).values())]


def stand_in(name: str, result: object) -> Callable[..., Any]:
    """The function of a task whose code is elsewhere. It takes any arguments, and has this return type."""

    def remote_task(*args: Any, **kwargs: Any) -> Any:
        raise TypeError(f"task {name} is known here only by its name, so it can be enqueued but not called")

    remote_task.__annotations__ = {"return": result}
    return remote_task


class TaskDefinition(Generic[P, R_co]):
    """A function with its options and its client: all that `Task` and `AsyncTask` have in common."""

    def __init__(
        self, log: TaskClient, function: Callable[P, R_co], arguments: TaskArguments, *, is_remote: bool = False
    ) -> None:
        self._options = task_options(function, arguments)._replace(is_remote=is_remote)
        self._log = log
        self._function = function
        self._identity = Identity(function)
        self._replacement: Callable[..., object] | None = None
        """The function that was defined in place of this one, until somebody has been told."""
        self._sending = _Sending(priority=self._options.priority)
        self._conditions = self._options.conditions
        self._original = self
        update_wrapper(self, function, updated=())
        if not is_remote:
            log._tasks.add(self)

    @property
    def name(self) -> str:
        """The name by which workers find the task."""
        return self._options.name

    def __call__(self, /, *args: P.args, **kwargs: P.kwargs) -> R_co:
        """Call the function here and now, without a broker and without middleware."""
        for name in self._options.provided:
            if name not in kwargs:
                raise TypeError(f"task {self.name} needs the argument {name}, which no middleware has provided")
        return self._function(*args, **kwargs)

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
        topic = None if queue is None else queue_topic(queue)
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

    @overload
    def parents(self: TaskDefinition[P, Coroutine[Any, Any, R]]) -> list[TaskJob[R]]: ...
    @overload
    def parents(self) -> list[TaskJob[R_co]]: ...
    def parents(self) -> list[TaskJob[Any]]:
        """In a running task, return the jobs of this task that it has run after, in the order in which they were given.

            texts = [job.result() for job in read_page.parents()]

        They are fetched together, so their `result` and `status` make no further requests. Raises `RuntimeError`
        outside a task, and `UnknownJob` if any parent cannot be found.
        """
        return parents_of(self)

    @overload
    async def aparents(self: TaskDefinition[P, Coroutine[Any, Any, R]]) -> list[AsyncTaskJob[R]]: ...
    @overload
    async def aparents(self) -> list[AsyncTaskJob[R_co]]: ...
    async def aparents(self) -> list[AsyncTaskJob[Any]]:
        """As `parents`, in an async task. The methods of the jobs are awaited."""
        return await parents_of_async(self)

    def __repr__(self) -> str:
        return f"{type(self).__name__}({self.name!r})"

    def __reduce__(self) -> str:
        """A worker process that is not forked imports the task, as it would a function."""
        return self._function.__qualname__

    @cached_property
    def _signature(self) -> TaskSignature:
        """Made on first use, since an annotation may name a class that is defined further down. Raises: TypeError."""
        if self._original is not self:
            return self._original._signature
        return TaskSignature(self._function, self._options)

    @property
    def _topic(self) -> str:
        """That of the queue in which this copy of the task enqueues."""
        return self._sending.topic or self._options.topic

    def _encode(self, args: Sequence[object], kwargs: Mapping[str, object]) -> Call:
        """Check and encode a call. Raises: TypeError."""
        if (replacement := self._original._replacement) is not None:
            self._log._tasks.check_replaced(self)
            self._warn_of_replacement(replacement)
        return self._signature.call_of(args, kwargs)

    def _message(self, call: Call) -> TaskMessage:
        """A new job for a call. Every way of enqueueing gets its messages from here."""
        uuid = new_uuid(SYSTEM_CLOCK.now_ms())
        value = encode(Call(call.task, call.args, call.kwargs, uuid))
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

    def _enqueue(self, args: Sequence[object], kwargs: Mapping[str, object]) -> TaskJob[Any]:
        log = self._log
        with enqueueing(log, [BoundTask(self, args, kwargs)]) as (message,):
            log._tasks.prepare(log, message.topic)
            if message.headers:
                require_features(log._runner(), [message])
            topic: Topic[bytes] = Topic(message.topic, bytes, log._time_source(), log._runner)
            receipt = topic.send(message.value, key=message.key, headers=message.headers)
        return TaskJob(self, str(JobId(receipt.partition, receipt.offset)), message.uuid)

    async def _enqueue_async(self, args: Sequence[object], kwargs: Mapping[str, object]) -> AsyncTaskJob[Any]:
        log = self._log
        with enqueueing(log, [BoundTask(self, args, kwargs)]) as (message,):
            await log._tasks.prepare_async(log._session(), message.topic)
            if message.headers:
                await require_features_async(log._session(), [message])
            topic: AsyncTopic[bytes] = AsyncTopic(message.topic, bytes, log._time_source(), log._session)
            receipt = await topic.send(message.value, key=message.key, headers=message.headers)
        return AsyncTaskJob(self, str(JobId(receipt.partition, receipt.offset)), message.uuid)

    @overload
    def ajob(self: TaskDefinition[P, Coroutine[Any, Any, R]], id: str | UUID) -> AsyncTaskJob[R]: ...
    @overload
    def ajob(self, id: str | UUID) -> AsyncTaskJob[R_co]: ...
    def ajob(self, id: str | UUID) -> AsyncTaskJob[Any]:
        """As `job`, for async code with any kind of client: the methods of the job are awaited.

        status = await send_welcome.ajob(uuid).status()
        """
        return AsyncTaskJob(self, id)

    def _not_enqueued(self) -> str:
        blocking = "enqueue_sync" if isinstance(self, AsyncTask) else "enqueue"
        return f"task {self.name} was not enqueued, since the call was never awaited; without `await`, use {blocking}"

    @overload
    async def aenqueue(
        self: TaskDefinition[P, Coroutine[Any, Any, R]], /, *args: P.args, **kwargs: P.kwargs
    ) -> AsyncTaskJob[R]: ...
    @overload
    async def aenqueue(self, /, *args: P.args, **kwargs: P.kwargs) -> AsyncTaskJob[R_co]: ...
    @must_be_awaited(_not_enqueued)
    async def aenqueue(self, /, *args: Any, **kwargs: Any) -> AsyncTaskJob[Any]:
        """Enqueue a call from async code, with any kind of client, and return a job whose methods are awaited.

            job = await send_welcome.aenqueue(7)

        The arguments and the errors are those of `enqueue`.
        """
        return await self._enqueue_async(args, kwargs)


class Task(TaskDefinition[P, R_co]):
    """A function that workers run. Get one from the decorator `mq.task`.

    It is thread-safe.
    """

    @overload
    def enqueue(self: Task[P, Coroutine[Any, Any, R]], /, *args: P.args, **kwargs: P.kwargs) -> TaskJob[R]: ...
    @overload
    def enqueue(self, /, *args: P.args, **kwargs: P.kwargs) -> TaskJob[R_co]: ...
    def enqueue(self, /, *args: Any, **kwargs: Any) -> TaskJob[Any]:
        """Have a worker call the function with these arguments, and return the job once it is durable.

        The arguments are stored as JSON. Raises `TypeError` if they do not fit the function's parameters and their
        annotations, and the errors of `Topic.send`.
        """
        return self._enqueue(args, kwargs)

    @overload
    def bind(self: Task[P, Coroutine[Any, Any, R]], /, *args: P.args, **kwargs: P.kwargs) -> BoundTask[TaskJob[R]]: ...
    @overload
    def bind(self, /, *args: P.args, **kwargs: P.kwargs) -> BoundTask[TaskJob[R_co]]: ...
    def bind(self, /, *args: Any, **kwargs: Any) -> BoundTask[TaskJob[Any]]:
        """Return a call for `enqueue_many`. This makes no request, and raises `TypeError` as `enqueue` does."""
        return bound_for_later(self, args, kwargs)

    @overload
    def job(self: Task[P, Coroutine[Any, Any, R]], id: str | UUID) -> TaskJob[R]: ...
    @overload
    def job(self, id: str | UUID) -> TaskJob[R_co]: ...
    def job(self, id: str | UUID) -> TaskJob[Any]:
        """Return the job of this task that has the given `uuid` or `id`, in any process. This makes no request."""
        return TaskJob(self, id)


class AsyncTask(TaskDefinition[P, R_co]):
    """A function that workers run. Get one from the decorator `mq.task` of an `AsyncClient`.

    Any number of asyncio tasks may share it.
    """

    @overload
    async def enqueue(
        self: AsyncTask[P, Coroutine[Any, Any, R]], /, *args: P.args, **kwargs: P.kwargs
    ) -> AsyncTaskJob[R]: ...
    @overload
    async def enqueue(self, /, *args: P.args, **kwargs: P.kwargs) -> AsyncTaskJob[R_co]: ...
    @must_be_awaited(TaskDefinition._not_enqueued)
    async def enqueue(self, /, *args: Any, **kwargs: Any) -> AsyncTaskJob[Any]:
        """Have a worker call the function with these arguments, and return the job once it is durable.

        The arguments are stored as JSON. Raises `TypeError` if they do not fit the function's parameters and their
        annotations, and the errors of `AsyncTopic.send`.
        """
        return await self._enqueue_async(args, kwargs)

    @overload
    def enqueue_sync(
        self: AsyncTask[P, Coroutine[Any, Any, R]], /, *args: P.args, **kwargs: P.kwargs
    ) -> TaskJob[R]: ...
    @overload
    def enqueue_sync(self, /, *args: P.args, **kwargs: P.kwargs) -> TaskJob[R_co]: ...
    def enqueue_sync(self, /, *args: Any, **kwargs: Any) -> TaskJob[Any]:
        """Enqueue a call from code that cannot await, such as a task without `async`.

        It blocks, and so do the job's methods. Any thread may call it. Arguments and errors are those of `enqueue`.
        """
        return self._enqueue(args, kwargs)

    @overload
    def bind(
        self: AsyncTask[P, Coroutine[Any, Any, R]], /, *args: P.args, **kwargs: P.kwargs
    ) -> BoundTask[AsyncTaskJob[R]]: ...
    @overload
    def bind(self, /, *args: P.args, **kwargs: P.kwargs) -> BoundTask[AsyncTaskJob[R_co]]: ...
    def bind(self, /, *args: Any, **kwargs: Any) -> BoundTask[AsyncTaskJob[Any]]:
        """Return a call for `enqueue_many`. This makes no request, and raises `TypeError` as `enqueue` does."""
        return bound_for_later(self, args, kwargs)

    @overload
    def job(self: AsyncTask[P, Coroutine[Any, Any, R]], id: str | UUID) -> AsyncTaskJob[R]: ...
    @overload
    def job(self, id: str | UUID) -> AsyncTaskJob[R_co]: ...
    def job(self, id: str | UUID) -> AsyncTaskJob[Any]:
        """Return the job of this task that has the given `uuid` or `id`, in any process. This makes no request."""
        return AsyncTaskJob(self, id)
