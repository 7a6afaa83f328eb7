"""`Task` and `AsyncTask`: what the decorator makes of a function."""

from collections.abc import Callable, Coroutine, Mapping, Sequence
from typing import Any, overload
from uuid import UUID

from logmq.api.refusals import refusing_oversized_calls
from logmq.api.task_queue.current import must_be_awaited
from logmq.api.task_queue.defined_task import DefinedTask, P, R_co
from logmq.api.task_queue.enqueueing import BoundTask, enqueueing, pending_call
from logmq.api.task_queue.jobs import ANY_TASK, AsyncTaskJob, TaskJob
from logmq.api.task_queue.parents import parents_of, parents_of_async
from logmq.api.task_queue.task_client import PublicClient
from logmq.client.errors import ServerError
from logmq.values.arguments import checked
from logmq.wire.job_records import as_uuid
from logmq.wire.jobs import JobId


def stand_in(name: str, result: object) -> Callable[..., Any]:
    """Return a placeholder function for a task whose code is in another program.

    The placeholder accepts any arguments, has `result` as its return type, and raises `TypeError` if it is called.
    """

    def remote_task(*args: Any, **kwargs: Any) -> Any:
        raise TypeError(f"task {name} is known here only by its name, so it can be enqueued but not called")

    remote_task.__annotations__ = {"return": result}
    return remote_task


class _TaskOfAnyClient(DefinedTask[P, R_co]):
    """The methods that `Task` and `AsyncTask` have in common."""

    @overload
    def parents[T](self: _TaskOfAnyClient[P, Coroutine[Any, Any, T]]) -> list[TaskJob[T]]: ...
    @overload
    def parents(self) -> list[TaskJob[R_co]]: ...
    def parents(self) -> list[TaskJob[Any]]:
        """In a running task, return the jobs of this task that it has run after, in the order in which they were given.

            texts = [job.result() for job in read_page.parents()]

        They are fetched together, so their `result` and `status` make no further requests. Raises `RuntimeError`
        outside a task, and `UnknownJob` if any parent cannot be found.
        """
        return parents_of(self._definition)

    @overload
    async def aparents[T](self: _TaskOfAnyClient[P, Coroutine[Any, Any, T]]) -> list[AsyncTaskJob[T]]: ...
    @overload
    async def aparents(self) -> list[AsyncTaskJob[R_co]]: ...
    async def aparents(self) -> list[AsyncTaskJob[Any]]:
        """In a running async task, return the jobs of this task that it has run after, in the order given.

        The methods of the jobs are awaited. Raises `RuntimeError` outside a task, and `UnknownJob` if any parent cannot
        be found.
        """
        return await parents_of_async(self._definition)

    def _enqueue(self, args: Sequence[object], kwargs: Mapping[str, object]) -> TaskJob[Any]:
        """Enqueue one call of the task, and return its job.

        If the client has a default outbox, the job is added to that outbox. Otherwise the job is sent to the broker,
        and this blocks until the job is durable.
        """
        client = self._definition.client
        registry = client.registry
        with enqueueing(client, [pending_call(self._definition, args, kwargs)]) as (message,):
            if registry.outbox is not None:
                registry.outbox.add([message])
                return TaskJob(self, message.uuid)
            registry.prepare(client.public, message.topic, to_send=True)
            with refusing_oversized_calls:
                receipt = client.topic(message.topic).send(
                    message.value, key=message.key, headers=message.headers or None
                )
        return TaskJob(self, str(JobId(receipt.partition, receipt.offset)), message.uuid)

    async def _enqueue_async(self, args: Sequence[object], kwargs: Mapping[str, object]) -> AsyncTaskJob[Any]:
        """Enqueue one call of the task without blocking the event loop, and return its job.

        The job goes to the client's default outbox if there is one, and otherwise to the broker.
        """
        client = self._definition.client
        registry = client.registry
        with enqueueing(client, [pending_call(self._definition, args, kwargs)]) as (message,):
            if registry.outbox is not None:
                await registry.outbox.add_async([message])
                return AsyncTaskJob(self, message.uuid)
            await registry.prepare_async(client.session(), message.topic, to_send=True)
            topic = client.async_topic(message.topic)
            with refusing_oversized_calls:
                receipt = await topic.send(message.value, key=message.key, headers=message.headers or None)
        return AsyncTaskJob(self, str(JobId(receipt.partition, receipt.offset)), message.uuid)

    @overload
    def ajob[T](self: _TaskOfAnyClient[P, Coroutine[Any, Any, T]], id: str | UUID) -> AsyncTaskJob[T]: ...
    @overload
    def ajob(self, id: str | UUID) -> AsyncTaskJob[R_co]: ...
    def ajob(self, id: str | UUID) -> AsyncTaskJob[Any]:
        """Return the job of this task that has the given `uuid` or `id`, for async code with any kind of client.

            status = await send_welcome.ajob(uuid).status()

        This makes no request. The methods of the job are awaited.
        """
        return AsyncTaskJob(self, id)

    def _not_enqueued(self) -> str:
        """The message for a program that has called an async `enqueue` without awaiting it."""
        blocking = "enqueue_sync" if isinstance(self, AsyncTask) else "enqueue"
        return f"task {self.name} was not enqueued, since the call was never awaited; without `await`, use {blocking}"

    @overload
    async def aenqueue[T](
        self: _TaskOfAnyClient[P, Coroutine[Any, Any, T]], /, *args: P.args, **kwargs: P.kwargs
    ) -> AsyncTaskJob[T]: ...
    @overload
    async def aenqueue(self, /, *args: P.args, **kwargs: P.kwargs) -> AsyncTaskJob[R_co]: ...
    @must_be_awaited(_not_enqueued)
    async def aenqueue(self, /, *args: Any, **kwargs: Any) -> AsyncTaskJob[Any]:
        """Enqueue a call from async code, with any kind of client, and return a job whose methods are awaited.

            job = await send_welcome.aenqueue(7)

        The arguments and the errors are those of `enqueue`.
        """
        return await self._enqueue_async(args, kwargs)


class Task(_TaskOfAnyClient[P, R_co]):
    """A function that workers run. Get one from the decorator `mq.task`.

    It is thread-safe.
    """

    @overload
    def enqueue[T](self: Task[P, Coroutine[Any, Any, T]], /, *args: P.args, **kwargs: P.kwargs) -> TaskJob[T]: ...
    @overload
    def enqueue(self, /, *args: P.args, **kwargs: P.kwargs) -> TaskJob[R_co]: ...
    def enqueue(self, /, *args: Any, **kwargs: Any) -> TaskJob[Any]:
        """Have a worker call the function with these arguments, and return the job once it is durable.

        The arguments are stored as JSON. Raises `TypeError` if they do not fit the function's parameters and their
        annotations, and the errors of `Topic.send`.
        """
        return self._enqueue(args, kwargs)

    @overload
    def bind[T](
        self: Task[P, Coroutine[Any, Any, T]], /, *args: P.args, **kwargs: P.kwargs
    ) -> BoundTask[TaskJob[T]]: ...
    @overload
    def bind(self, /, *args: P.args, **kwargs: P.kwargs) -> BoundTask[TaskJob[R_co]]: ...
    def bind(self, /, *args: Any, **kwargs: Any) -> BoundTask[TaskJob[Any]]:
        """Return a call for `enqueue_many` or `schedule`, without a request. Raises `TypeError` as `enqueue` does."""
        return BoundTask(self, args, kwargs)

    @overload
    def job[T](self: Task[P, Coroutine[Any, Any, T]], id: str | UUID) -> TaskJob[T]: ...
    @overload
    def job(self, id: str | UUID) -> TaskJob[R_co]: ...
    def job(self, id: str | UUID) -> TaskJob[Any]:
        """Return the job of this task that has the given `uuid` or `id`, in any process. This makes no request."""
        return TaskJob(self, id)


class AsyncTask(_TaskOfAnyClient[P, R_co]):
    """A function that workers run. Get one from the decorator `mq.task` of an `AsyncClient`.

    Any number of asyncio tasks may share it.
    """

    @overload
    async def enqueue[T](
        self: AsyncTask[P, Coroutine[Any, Any, T]], /, *args: P.args, **kwargs: P.kwargs
    ) -> AsyncTaskJob[T]: ...
    @overload
    async def enqueue(self, /, *args: P.args, **kwargs: P.kwargs) -> AsyncTaskJob[R_co]: ...
    @must_be_awaited(_TaskOfAnyClient._not_enqueued)
    async def enqueue(self, /, *args: Any, **kwargs: Any) -> AsyncTaskJob[Any]:
        """Have a worker call the function with these arguments, and return the job once it is durable.

        The arguments are stored as JSON. Raises `TypeError` if they do not fit the function's parameters and their
        annotations, and the errors of `AsyncTopic.send`.
        """
        return await self._enqueue_async(args, kwargs)

    @overload
    def enqueue_sync[T](
        self: AsyncTask[P, Coroutine[Any, Any, T]], /, *args: P.args, **kwargs: P.kwargs
    ) -> TaskJob[T]: ...
    @overload
    def enqueue_sync(self, /, *args: P.args, **kwargs: P.kwargs) -> TaskJob[R_co]: ...
    def enqueue_sync(self, /, *args: Any, **kwargs: Any) -> TaskJob[Any]:
        """Enqueue a call from code that cannot await, such as a task without `async`.

        It blocks, and so do the job's methods. Any thread may call it. Arguments and errors are those of `enqueue`.
        """
        return self._enqueue(args, kwargs)

    @overload
    def bind[T](
        self: AsyncTask[P, Coroutine[Any, Any, T]], /, *args: P.args, **kwargs: P.kwargs
    ) -> BoundTask[AsyncTaskJob[T]]: ...
    @overload
    def bind(self, /, *args: P.args, **kwargs: P.kwargs) -> BoundTask[AsyncTaskJob[R_co]]: ...
    def bind(self, /, *args: Any, **kwargs: Any) -> BoundTask[AsyncTaskJob[Any]]:
        """Return a call for `enqueue_many` or `schedule`, without a request. Raises `TypeError` as `enqueue` does."""
        return BoundTask(self, args, kwargs)

    @overload
    def job[T](self: AsyncTask[P, Coroutine[Any, Any, T]], id: str | UUID) -> AsyncTaskJob[T]: ...
    @overload
    def job(self, id: str | UUID) -> AsyncTaskJob[R_co]: ...
    def job(self, id: str | UUID) -> AsyncTaskJob[Any]:
        """Return the job of this task that has the given `uuid` or `id`, in any process. This makes no request."""
        return AsyncTaskJob(self, id)


def job_of_any_task[J: (TaskJob[Any], AsyncTaskJob[Any])](kind: type[J], client: PublicClient, uuid: str | UUID) -> J:
    """Return a handle for the job with this uuid, without knowing the job's task.

    The handle learns the task when it first finds the job. Raises: UnknownJob, if the text is not a uuid.
    """
    text = str(uuid) if isinstance(uuid, UUID) else checked(uuid, str, "uuid")
    if as_uuid(text) is None:
        raise ServerError("UNKNOWN_JOB", f"there is no job {text[:100]!r}, since that is not a uuid")
    return kind(Task(client, stand_in(ANY_TASK, Any), {"name": ANY_TASK}, is_remote=True), text)
