"""What every way of enqueueing shares: calls become messages within their middleware. And sending many at once."""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Iterable, Iterator, Mapping, Sequence
from contextlib import AbstractContextManager, ExitStack, contextmanager, nullcontext
from copy import deepcopy
from functools import partial
from itertools import groupby
from operator import attrgetter
from operator import call as call_now
from typing import TYPE_CHECKING, Any, NamedTuple

from logmq.api import hooks
from logmq.api.arguments.values import Outgoing, header_bytes
from logmq.api.codec.value_codec import envelope_of
from logmq.api.refusals import refusing_oversized_calls
from logmq.api.sending.buffer import SendBuffer
from logmq.api.sending.runs import numbers_in
from logmq.api.session.handles import TopicHandle, one_call
from logmq.api.task_queue.conditions import NO_CONDITIONS
from logmq.api.task_queue.current import foreign_job, must_be_awaited, task_context
from logmq.api.task_queue.jobs import AsyncTaskJob, TaskJob
from logmq.api.task_queue.membership import add_tree_headers, inherited_member
from logmq.api.task_queue.messages import Call, TaskMessage, checked_headers
from logmq.api.task_queue.middleware import TaskCall, ignored_change
from logmq.api.task_queue.task_client import PublicClient, TaskClient
from logmq.api.task_queue.unique_headers import baggage_to_bind
from logmq.client.errors import SendError

if TYPE_CHECKING:
    from logmq.api.session.session import ClientSession
    from logmq.api.task_queue.defined_task import DefinedTask
    from logmq.api.task_queue.definition import TaskDefinition


_TASK = attrgetter("task")
_ENCODED = attrgetter("encoded")
_RUN_COUNT_MIN = 4
"""Fewer messages are encoded faster one by one than in columns."""
_KEY_AND_HEADERS = attrgetter("key", "headers")


class PendingCall(NamedTuple):
    """A call of a task whose arguments have been checked and encoded."""

    task: TaskDefinition
    args: Sequence[object]
    kwargs: Mapping[str, object]
    encoded: Call


def pending_call(task: TaskDefinition, args: Sequence[object], kwargs: Mapping[str, object]) -> PendingCall:
    """Check and encode the arguments for a task. Raises: TypeError."""
    return PendingCall(task, args, kwargs, task.encode(args, kwargs))


class BoundTask[J]:
    """A task with the arguments of one call, for `enqueue_many` or `schedule`. Get one from `Task.bind`.

    Each time that it is enqueued makes a new job. Its type parameter is the type of that job.
    """

    __slots__ = ("_args", "_call", "_kwargs", "_task")

    def __init__(self, task: DefinedTask[..., Any], args: Sequence[object], kwargs: Mapping[str, object]) -> None:
        definition = task._definition
        names = definition.conditions.unique_headers if definition.conditions.unique else None
        if names and (kept := baggage_to_bind(names, definition.sending.own_headers or {})):
            task = task.using(headers=kept)
        self._task = task
        self._call: Call = definition.encode(args, kwargs)
        if definition.conditions.has_keys or definition.client.registry.middleware:
            # These look at the arguments later, when the caller may have changed them.
            args, kwargs = deepcopy((args, kwargs))
        self._args = args
        self._kwargs = kwargs

    def __repr__(self) -> str:
        return f"BoundTask({self._task.name!r})"

    def _pending(self) -> PendingCall:
        """This call in the form that `enqueueing` takes."""
        return PendingCall(self._task._definition, self._args, self._kwargs, self._call)


def checked_calls(
    client: TaskClient, given: Iterable[BoundTask[Any]], method: str = "enqueue_many"
) -> list[PendingCall]:
    """Return the calls in the bound tasks that a user has passed to the method named `method`.

    Raises: TypeError, for a value that is not from `Task.bind`; ValueError, for a task of another client.
    """
    calls = []
    for bound in given:
        if not isinstance(bound, BoundTask):
            raise TypeError(f"{method} takes what task.bind(...) returns, not {type(bound).__name__}")
        call = bound._pending()
        if call.task.client.public is not client.public:
            raise ValueError(f"task {call.task.name!r} belongs to another client")
        calls.append(call)
    return calls


# -- middleware --------------------------------------------------------------------------------------------------------


def enqueueing(
    client: TaskClient, calls: Sequence[PendingCall], *, for_schedule: bool = False
) -> AbstractContextManager[list[TaskMessage]]:
    """Return a context manager that yields a message for each call, with all its headers.

    Within the block, the caller sends the messages, adds them to an outbox, or gives them to a schedule. The client's
    middleware surrounds the block.
    """
    messages: list[TaskMessage] = []
    is_in_job = task_context.get(None) is not None or foreign_job.get(None) is not None
    inherited = inherited_member(client.registry.group) if is_in_job and not for_schedule else None
    for task, run in groupby(calls, _TASK):
        made = task.messages(list(map(_ENCODED, run)), for_schedule=for_schedule)
        if inherited is not None or task.sending.tree:
            add_tree_headers(task, made, inherited)
        messages += made
    if calls and client.registry.middleware:
        return _within_middleware(client, calls, messages)

    for one, message in zip(calls, messages, strict=True):
        if own_headers := one.task.sending.own_headers:
            message.headers.extend(header_bytes(own_headers))
        if (conditions := one.task.conditions) != NO_CONDITIONS:
            message.headers.extend(conditions.headers(_visible_call(one, message), one.encoded))
    return nullcontext(messages)


@contextmanager
def _within_middleware(
    client: TaskClient, calls: Sequence[PendingCall], messages: list[TaskMessage]
) -> Iterator[list[TaskMessage]]:
    """Enter the `enqueueing` block of each middleware, add the resulting headers, and yield the messages.

    An error in the caller's block is raised even if a middleware suppresses it.
    """
    visible_calls = tuple(map(_visible_call, calls, messages, strict=False))
    failure = None
    with ExitStack() as stack:
        try:
            for middleware in client.registry.middleware:
                if (block := middleware.enqueueing(visible_calls)) is not None:
                    stack.enter_context(block)
            for one, call, message in zip(calls, visible_calls, messages, strict=True):
                _refuse_changes(one, call)
                message.headers.extend(header_bytes(checked_headers(call.headers)))
                message.headers.extend(one.task.conditions.headers(call, one.encoded))
            yield messages
        except BaseException as error:
            failure = error
            raise
    if failure is not None:  # a middleware has suppressed it, but there are no jobs to return
        raise failure


def _visible_call(call: PendingCall, message: TaskMessage) -> TaskCall:
    """The `TaskCall` that middleware and key functions see for a call. It has its own copy of the headers."""
    headers = dict(call.task.sending.own_headers or {})
    return TaskCall(call.task, call.args, call.kwargs, topic=message.topic, uuid=message.uuid or None, headers=headers)


def _refuse_changes(one: PendingCall, call: TaskCall) -> None:
    """Raise `TypeError` if middleware has changed a call. The change would be lost, since the call is already encoded.

    Noticing a change within an argument takes a second encoding, so that is checked only until one call has passed.
    """
    call._refuse_changes()
    task = one.task.original
    if call._shown and not task.has_compared_arguments:
        if _has_other_arguments(one):
            raise ignored_change(task.name, "arguments")
        task.has_compared_arguments = True


def _has_other_arguments(call: PendingCall) -> bool:
    """Whether the arguments of a call have changed since they were encoded."""
    if any(isinstance(value, Iterator) for value in (*call.args, *call.kwargs.values())):  # which is used up
        return False
    encode = partial(call.task.signature.call_of, call.args, call.kwargs)
    try:
        again = encode()
        return again != call.encoded and again == encode()  # a model's factory may make a new default each time
    except TypeError:
        return True


# -- many at once ------------------------------------------------------------------------------------------------------


def enqueue_many(public: PublicClient, given: Iterable[BoundTask[Any]]) -> list[TaskJob[Any]]:
    """Store a job for each call, in the outbox or with one send for each queue, and return the jobs in order."""
    client = TaskClient(public)
    calls = checked_calls(client, given)
    with enqueueing(client, calls) as messages:
        if client.registry.outbox is not None:
            client.registry.outbox.add(messages)
            return _unrelayed(TaskJob, calls, messages)
        bulk = _Bulk(client, messages)
        runner = client.runner()
        runner.call(bulk.prepare(runner.session))
        for topic in bulk.topics:
            with hooks.sending(hooks.SendCall(topic, None)) as send:
                send.returning(runner.call(bulk.send(runner.session, topic, send.headers)))
    return bulk.jobs(TaskJob, calls)


@must_be_awaited(lambda _: "no jobs were enqueued, since the call that enqueues many was never awaited")
async def enqueue_many_async(public: PublicClient, given: Iterable[BoundTask[Any]]) -> list[AsyncTaskJob[Any]]:
    """Store a job for each call without blocking the event loop, and return the jobs in order."""
    client = TaskClient(public)
    calls = checked_calls(client, given)
    with enqueueing(client, calls) as messages:
        if client.registry.outbox is not None:
            await client.registry.outbox.add_async(messages)
            return _unrelayed(AsyncTaskJob, calls, messages)
        bulk = _Bulk(client, messages)
        session = client.session()
        await bulk.prepare(session)
        for topic in bulk.topics:
            with hooks.sending(hooks.SendCall(topic, None)) as send:
                send.returning(await bulk.send(session, topic, send.headers))
    return bulk.jobs(AsyncTaskJob, calls)


def _unrelayed[J: (TaskJob[Any], AsyncTaskJob[Any])](
    kind: type[J], calls: list[PendingCall], messages: list[TaskMessage]
) -> list[J]:
    """Return the jobs for calls that were added to an outbox. Such jobs have a uuid, but no place in a queue yet."""
    return [kind(call.task.task, message.uuid) for call, message in zip(calls, messages, strict=True)]


class _Bulk:
    """The messages of one `enqueue_many`. They are sent one topic after the other, until one of them fails."""

    def __init__(self, client: TaskClient, messages: list[TaskMessage]) -> None:
        self._registry = client.registry
        self._messages = messages
        self._indexes_by_topic = defaultdict[str, list[int]](list)
        for index, message in enumerate(messages):
            self._indexes_by_topic[message.topic].append(index)
        self.topics = [TopicHandle[bytes](name, bytes, client.now_ms) for name in self._indexes_by_topic]
        self._ids: dict[int, str | None] = {}
        """The job ids of the stored messages, by index. None if the broker has not told the offset."""

    async def prepare(self, session: ClientSession) -> None:
        """Set up the queues of the jobs."""
        for topic in self.topics:
            await self._registry.prepare_async(session, topic.name, to_send=True)

    async def send(self, session: ClientSession, topic: TopicHandle[bytes], trace_headers: object) -> int:
        """Store the messages for one topic, and return their number. Raises: SendError."""
        indexes = self._indexes_by_topic[topic.name]
        shared_headers = header_bytes(trace_headers or [])
        buffer = _IdBuffer(session, topic, indexes, self._ids)
        try:
            with refusing_oversized_calls, one_call(buffer):
                for (key, headers), alike in groupby(map(self._messages.__getitem__, indexes), _KEY_AND_HEADERS):
                    await buffer.add_alike([message.value for message in alike], key, shared_headers + headers or None)
                await buffer.flush()
        except SendError as error:
            cause = error.__cause__
            assert isinstance(cause, Exception)
            first = next(index for index in indexes if index not in self._ids)
            unknown = frozenset(indexes[number] for number in error.unknown)
            raise SendError(first, cause, frozenset(self._ids), unknown) from cause
        return len(indexes)

    def jobs[J: (TaskJob[Any], AsyncTaskJob[Any])](self, kind: type[J], calls: list[PendingCall]) -> list[J]:
        """The jobs in the order of their calls, once all are stored."""
        return [
            kind(call.task.task, self._ids[index] or message.uuid, message.uuid)
            for index, (call, message) in enumerate(zip(calls, self._messages, strict=True))
        ]


class _IdBuffer(SendBuffer):
    """A buffer that notes where each message was stored. Its message number `n` has the index `indexes[n]`."""

    def __init__(
        self, session: ClientSession, topic: TopicHandle[bytes], indexes: list[int], ids: dict[int, str | None]
    ) -> None:
        super().__init__(topic._codec, session._sender, session._buffers, call_now)
        self._indexes = indexes
        self._ids = ids

    async def add_alike(self, values: list[bytes], key: object, headers: object) -> None:
        """Take messages that differ only in their values, and wait while too many are unanswered. Raises: SendError."""
        if len(values) >= _RUN_COUNT_MIN:
            await self.add_all(values, key, envelope_of(headers, None))
            return
        for value in values:
            if self.add(value, key, headers, None, None):
                await self.drain()

    def stored(self, messages: Sequence[Outgoing], partition: int, first_offset: int, time_ms: int | None) -> None:
        """Note the job id of each message that the broker has stored, or None if the broker has not told the offset."""
        for offset, number in enumerate(numbers_in(messages), first_offset):
            self._ids[self._indexes[number]] = f"{partition}-{offset}" if first_offset >= 0 else None
        super().stored(messages, partition, first_offset, time_ms)
