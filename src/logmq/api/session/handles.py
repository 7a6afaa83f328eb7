"""What the blocking and the asynchronous classes have in common: all that happens in the caller's thread or task."""

from __future__ import annotations

import weakref
from abc import ABC, abstractmethod
from collections.abc import Callable, Iterable, Iterator, Mapping, Sequence
from contextlib import contextmanager, suppress
from datetime import datetime
from operator import call
from typing import (
    TYPE_CHECKING,
    Any,
    Generic,
    NamedTuple,
    Protocol,
    TypedDict,
    TypeGuard,
    TypeVar,
    runtime_checkable,
)

from logmq.api import hooks
from logmq.api.arguments import positions
from logmq.api.arguments.conditions import ANY, Last, as_followed, last_is
from logmq.api.arguments.event_ids import event_id_of, parse_event_id
from logmq.api.arguments.values import Duration, bytes_of, group_name, wait_seconds, with_job_headers
from logmq.api.codec.value_codec import ValueCodec
from logmq.api.reading.feed import Filling, PartitionCursor, ReadPlan, RecordFeed
from logmq.api.reading.group_feed import GroupFeed
from logmq.api.reading.loops import Loop, current_loops, enter_loop
from logmq.api.record import Receipt, Record
from logmq.api.sending.buffer import SendBuffer
from logmq.api.sending.transactions import Draft
from logmq.api.session.session import ClientSession
from logmq.client.errors import ClientClosed
from logmq.values.arguments import check_count, check_seconds, checked
from logmq.wire.conditions import LastIs

if TYPE_CHECKING:
    from logmq.api.admin.schedules import ScheduleAdmin
    from logmq.api.admin.topics import Admin
    from logmq.api.reading.job_output import Sighting
    from logmq.wire.job_state import TaskState


type Key = str | bytes
type Headers = Mapping[str, str | bytes | None] | Sequence[tuple[str, str | bytes | None]]

GRACE_PERIOD_S = 25
"""The default of `work`. It leaves time to release jobs before Kubernetes kills the process, after 30 seconds."""


@runtime_checkable
class FollowedJob(Protocol):
    """A `TaskJob` or an `AsyncTaskJob`."""

    async def _sight(self, admin: Admin) -> Sighting: ...


class StopEvent(Protocol):
    """An event of `threading`, `asyncio` or `multiprocessing`."""

    def is_set(self) -> bool:
        """Whether it has been set."""


class JobOptions(NamedTuple):
    """The arguments of `Topic.jobs`, before they are checked."""

    group: str
    timeout: Duration | None
    prefetch: int
    lock_time: Duration | None
    name: str | None
    raise_errors: bool


class SendManyOptions[T](TypedDict, total=False):
    """The keyword arguments that both forms of `send_many` have."""

    key: Key | Callable[[T], Key | None] | None
    headers: Headers | None
    partition: int | None
    delay: Duration | None
    due: datetime | None
    priority: int | None
    if_last: Last
    if_end: int | None


def check_with_receipt(with_receipt: bool, if_last: Last, if_end: int | None) -> None:
    """Check that `with_receipt` comes with a condition. Raises: TypeError, ValueError."""
    if checked(with_receipt, bool, "with_receipt") and if_last is ANY and if_end is None:
        raise ValueError("with_receipt needs if_last or if_end, since other messages may go to several partitions")


V = TypeVar("V")


# No method here takes a value, so type checkers would infer covariance, and let a transaction send any type to a topic.
class TopicHandle(Generic[V]):  # noqa: UP046
    """A topic's name and type."""

    _is_internal = False
    """Whether a backend uses it for its own state, such as results and heartbeats. That traffic is not traced."""
    _client: Any = None
    _add_handler: Callable[..., None]
    """Registers a handler. The handle's client sets it, and `_client` too."""

    def __init__(self, name: str, kind: object, now_ms: Callable[[], int]) -> None:
        self._codec = ValueCodec(name, kind, now_ms)

    @property
    def name(self) -> str:
        """The topic's name."""
        return self._codec.topic

    def handler[F: Callable[..., object]](
        self,
        group: str,
        *,
        name: str | None = None,
        max_attempts: int | None = None,
        retry_on: type[Exception] | tuple[type[Exception], ...] = Exception,
        backoff: Duration | None = None,
        time_limit: Duration | None = None,
        types: object = None,
        never_skip: bool | None = None,
        resumable: bool = False,
        batch_size: int | None = None,
        batch_wait: Duration = 0,
    ) -> Callable[[F], F]:
        """Return a decorator that makes the client's workers call a function for each message of this topic.

            @orders.handler(group="billing")
            def bill(order: Order) -> None: ...

        The function, with or without `async`, gets the message's value. If its parameter has the annotation
        `Record[Order]`, it gets the whole message. Messages with the same key are handled one at a time and in order,
        across all workers. An exception leads to a retry, which the later messages of that key wait for. Tombstones are
        skipped if the function takes only the value and its annotation excludes `None`.

        - `group` stores how far the handler has come. Each group gets every message, and has one handler for a topic.
        - `name` is shown in logs and given to `Middleware`. The default is the function's module and name.
        - `types` is a class, or a union or list of classes. The other types of the topic's union are skipped.
          It is required if the function's annotation covers only a part of that union.
        - By default, an event with a key is never skipped. If it fails or cannot be decoded, it is tried again at least
          once a minute, until it succeeds or is cancelled. `never_skip=True` does that for events without a key too.
          A `backoff` above a minute is honoured. An event with a key fails for good only with `never_skip=False` or
          `max_attempts`, or if the function rejects it or raises an exception outside `retry_on`.
        - `batch_size` calls the function with a list of up to so many values or messages, at most 1,000. If that fails,
          its halves are run again until the bad event is alone, so the function must be atomic or idempotent.
        - `batch_wait` is how long a free slot waits for a full batch, at most 60 seconds. By default it does not wait.
        - `max_attempts`, `retry_on`, `backoff`, `time_limit` and `resumable` are the same as for `task`.

        This makes no request, and leaves the function as it is. Raises `TypeError` or `ValueError` for a wrong
        argument, and `ValueError` if the group already has another handler for this topic.
        """
        if not isinstance(group, str):
            raise TypeError('a handler needs the name of a group, as in @orders.handler(group="billing")')
        given = {"name": name, "max_attempts": max_attempts, "backoff": backoff, "time_limit": time_limit}
        options: dict[str, Any] = {option: value for option, value in given.items() if value is not None}
        options |= {"retry_on": retry_on, "resumable": resumable}
        choices = {"types": types, "never_skip": never_skip, "batch_size": batch_size, "batch_wait": batch_wait}

        def decorate(function: F) -> F:
            self._add_handler(self._codec, group, function, options, **choices)
            return function

        return decorate

    def __repr__(self) -> str:
        return f"{type(self).__name__}({self.name!r}, type={self._codec.type_name})"

    def _plan_read(self, start: object, until: object, partition: int | None, key_order: bool = False) -> ReadPlan:
        plan = self._plan(start, partition)
        end = positions.parse(until, "until", self._codec.now_ms())
        return plan._replace(until=end, in_key_order=checked(key_order, bool, "key_order"))

    def _place_of(self, after: object, key: Any, partition: int | None) -> LastIs | None:
        """Check the argument `after`. Raises: TypeError, ValueError."""
        if after is None:
            return None
        if not isinstance(after, Record | Receipt):
            raise TypeError(f"after must be a message, a receipt or None, not {type(after).__name__}")
        if key is None or partition is not None:
            raise ValueError("after= follows a key through all partitions: it needs key=, and takes no partition=")
        if isinstance(after, Record) and (after.topic, after.raw_key) != (self.name, bytes_of(key, "key")):
            raise ValueError(f"after has the key {after.key!r} in topic {after.topic}, but another is being read")
        return last_is(bytes_of(key, "key"), after, "after")

    def _plan_subscription(
        self, group: str | None, start: object, timeout: Duration | None, partition: int | None, auto_commit: bool
    ) -> ReadPlan:
        checked(auto_commit, bool, "auto_commit")
        if group is not None and group_name(group) and partition is not None:
            raise ValueError("a group assigns the partitions: use either group= or partition=")
        return self._plan(start, partition)._replace(idle_s=wait_seconds(timeout))

    def _follower(
        self, plan: ReadPlan, group: str | None, key: Any, job: object, after: object
    ) -> Callable[[ClientSession], RecordFeed] | None:
        """What opens the feed for `key` or `job` of `subscribe`; None without either. Raises: TypeError, ValueError."""
        if job is None:
            place = self._place_of(after, key, plan.partition)
            if key is None:
                return None
            raw_key = self._followed_key(key, plan, group, place)
            place = None if place is None else as_followed(place, after)
            return lambda session: session.followed_key_feed(plan, raw_key, place)

        if not isinstance(job, FollowedJob):
            raise TypeError(f"job must be the job of a task, as from mq.job(uuid), not {type(job).__name__}")
        if (group, key, plan.partition, plan.start) != (None, None, None, "earliest"):
            raise ValueError("job= follows the key that is its uuid: it takes no group=, key=, partition= or start=")
        place = self._place_in_output(after)
        return lambda session: session.job_output_feed(plan, job._sight, place)

    def _place_in_output(self, after: object) -> LastIs | None:
        """A receipt is refused, since its offset may belong to another message after a restore."""
        if isinstance(after, str):
            return parse_event_id(after)
        if isinstance(after, Record):
            return self._place_of(after, after.raw_key, None)
        if after is not None:
            raise TypeError(f"with job=, after must be a message, its event id or None, not {type(after).__name__}")
        return None

    def _followed_key(self, key: Any, plan: ReadPlan, group: str | None, after: LastIs | None) -> bytes:
        """Check the argument `key` of `subscribe`. Raises: TypeError, ValueError."""
        if group is not None or plan.partition is not None:
            raise ValueError("key= follows a key through all partitions: it takes neither group= nor partition=")
        if plan.start != "earliest" and (plan.start != "latest" or after is not None):
            raise ValueError('with key=, use one of start="earliest", start="latest" and after=')
        return bytes_of(key, "key")

    def _plan(self, start: object, partition: int | None) -> ReadPlan:
        if partition is not None:
            partition = check_count(partition, "partition")
        return ReadPlan(self.name, partition, positions.parse(start, "start", self._codec.now_ms()), None)

    def _schedule_admin(self, session: ClientSession) -> ScheduleAdmin:
        from logmq.api.admin.schedules import ScheduleAdmin  # noqa: PLC0415 - most programs only send and read

        return ScheduleAdmin(session.admin, self._codec, None if self._client is None else self._client._tasks.timezone)

    def _typed(self, record: Record[Any] | None) -> Record[V] | None:
        return None if record is None else self._codec.typed(record)


@contextmanager
def one_call(pending: SendBuffer, call_soon: Callable[[Callable[[], None]], object] = call) -> Iterator[None]:
    """The block of `send_many`: nothing is sent after it has ended, and an error says how far it came."""
    try:
        yield
    except BaseException as error:
        with suppress(ClientClosed):
            call_soon(pending.withdraw)
        if isinstance(error, Exception) and pending.error is None and not isinstance(error, ClientClosed):
            error.add_note(f"send_many stored the first {pending.taken_count} messages before this error")
        raise


def is_plain_sequence(items: object) -> TypeGuard[Sequence[Any]]:
    """Whether `send_many` may take many items at once.

    Any other iterable may yield slowly, or may change an item after it has yielded that item.
    """
    return type(items) is list or type(items) is tuple


def filling_of(size: int, wait: Duration) -> Filling:
    """Check the arguments of `batches`. Raises: TypeError, ValueError."""
    return Filling(check_count(size, "size", 1), check_seconds(wait, "wait"))


class FeedReader[T](ABC):
    """Hands out the records of a feed, and notes how far the program has come."""

    def __init__(self, feed: RecordFeed, codec: ValueCodec, session: ClientSession, topic: TopicHandle[T]) -> None:
        self._feed = feed
        self._topic = topic  # which keeps its client open
        self._session = session
        self._codec = codec
        self._decode = None if codec.is_raw else codec.decode
        self._cursor = PartitionCursor(-1, 0)
        self._loops: set[weakref.ref[Any]] = set()
        """The `for` loops that are running."""
        self._last_loop: Loop | None = None
        self._group = feed.group if isinstance(feed, GroupFeed) else None
        self._is_observed = feed.plan.until is None and not topic._is_internal
        """Hooks do not see `read`: a scan of a topic would add spans to all the traces of its history."""

    @property
    def job_state(self) -> TaskState | None:
        """After the last message of `subscribe(job=...)`, how the job has ended, such as `"done"`; otherwise `None`."""
        return getattr(self._feed, "job_state", None)

    def event_id(self, message: Record[T]) -> str:
        """Return an opaque id with which `subscribe(job=..., after=id)` continues after this message."""
        return event_id_of(checked(message, Record, "message"))

    def _for_loop[R](self, iterator: R) -> R:
        """Count a loop as running for as long as `iterator` exists, to which only that loop refers."""
        if (observer := hooks.for_messages) is not None and self._is_observed:
            iterator = hooks.observed_loop(observer, iterator, self._group)
        self._loops.add(weakref.ref(iterator, self._loop_ended))
        self._enter_loop()
        return iterator

    def _enter_loop(self) -> None:
        """Let the failed transactions of the caller's context repeat the current message, and those of no other."""
        if isinstance(self._feed, GroupFeed):
            self._last_loop = enter_loop(self._feed, self._loops)

    def _note_reader(self) -> None:
        """Enter a loop for a caller that uses `next`, or an iterator from another thread or task."""
        if self._last_loop not in current_loops():
            self._enter_loop()

    def _loop_ended(self, loop: weakref.ref[Any]) -> None:
        self._loops.discard(loop)
        if self._feed.is_close_pending and self._feed.closes_at_end():
            self._close_in_finalizer()

    @abstractmethod
    def _close_in_finalizer(self) -> None:
        """Close the feed. A finalizer can run on any thread."""

    def __del__(self) -> None:
        self._close_in_finalizer()

    async def _close(self) -> None:
        if self._loops:
            await self._feed.close_after_message()
        else:
            await self._feed.close()

    def _next_nowait(self, otherwise: Callable[[], Record[T]] | None = None) -> Record[T] | None:
        """The next record. The program is done with the last one.

        If the feed must be asked for more, this returns None, or the result of `otherwise`.
        """
        cursor = self._cursor
        cursor.finished = cursor.handed
        if not cursor.records or cursor.is_stopped:
            return None if otherwise is None else otherwise()
        record = cursor.records.popleft()
        cursor.handed = record.next_offset
        if (decode := self._decode) is not None and (raw := record.value) is not None:
            try:  # as in `ValueCodec.typed`, without a call for each message
                record.value = decode(raw)
            except Exception as cause:
                record = self._codec.undecodable(record, cause)
        if hooks.for_messages is not None:
            self._note_received(record)
        return record

    def _batch_nowait(self, size: int, least: int = 1) -> list[Record[T]]:
        """The next records, as `_next_nowait`; none unless there are at `least` so many."""
        cursor = self._cursor
        cursor.finished = cursor.handed
        if len(cursor.records) < least or cursor.is_stopped:
            return []
        count = min(size, len(cursor.records))
        if cursor.records[0].offset < cursor.singly_until:
            count = 1
        take = cursor.records.popleft
        batch = [take() for _ in range(count)]
        cursor.handed = batch[-1].next_offset
        if count > 1:
            cursor.batch_end = cursor.handed
        if self._decode is not None:
            batch = list(map(self._codec.typed, batch))
        self._note_received(batch)
        return batch

    def _note_received(self, item: hooks.Received) -> None:
        if (observer := hooks.for_messages) is not None and self._is_observed and not self._loops:
            observer.received(item, self._group)

    async def _commit(self, message: Record[T] | None) -> None:
        if not isinstance(self._feed, GroupFeed):
            raise ValueError("only subscribe(group=...) has offsets to commit")
        if message is None:
            await self._feed.commit()
            return
        feed, cursor = self._session.source_of(message)
        if feed is not self._feed:
            raise ValueError("the message is from another subscription")
        await feed.commit({cursor: message.next_offset})


class TransactionBlock:
    """The contents of a transaction, which go to the broker when its block ends."""

    _draft: Draft | None = None

    def send[T](
        self,
        topic: TopicHandle[T],
        value: T | None,
        *,
        key: Key | None = None,
        headers: Headers | None = None,
        timestamp: datetime | None = None,
        partition: int | None = None,
        delay: Duration | None = None,
        due: datetime | None = None,
        dedup_id: Key | None = None,
        priority: int | None = None,
    ) -> None:
        """Add a message to the transaction. Nothing is sent before the block ends.

        `topic` is a handle from `mq.topic(...)`, and the other arguments are the same as for `Topic.send`. Raises
        `TypeError` for an argument of the wrong type.
        """
        if not isinstance(topic, TopicHandle):
            raise TypeError(f"topic must be a handle from mq.topic(...), not {type(topic).__name__}")
        headers = with_job_headers(headers, delay, due, dedup_id, priority)
        if hooks.for_messages is None:
            self._open_draft().send(topic._codec, value, key, headers, timestamp, partition)
            return
        with hooks.sending(hooks.SendCall(topic, headers, value, is_deferred=True)) as call:
            self._open_draft().send(topic._codec, value, key, call.headers, timestamp, partition)

    def consumed(self, messages: Record[Any] | Iterable[Record[Any]]) -> None:
        """Commit the group's offsets for one message, or for several, as part of the transaction.

        The messages must come from `subscribe(group=...)` on the same client. With `auto_commit`, call this before the
        loop asks for the next message or batch, because that would commit the earlier ones outside the transaction.

        If the transaction fails, the subscription delivers the messages again, after a pause. To skip a message, pass
        it to the subscription's `commit` or to another transaction, before the loop asks for the next message.

        Raises `PartitionLost` if the group has moved a partition to another member, and `ValueError` for a message that
        was read without a group.
        """
        self._open_draft().consume([messages] if isinstance(messages, Record) else messages)

    def _begin(self, session: ClientSession) -> None:
        if self._draft is not None:
            raise RuntimeError("the transaction has already begun")
        self._draft = Draft(session.source_of, session.busy_feeds)

    def _open_draft(self) -> Draft:
        if self._draft is None:
            raise RuntimeError("a transaction can only be used inside its with block")
        return self._draft

    def _end(self) -> Draft:
        draft = self._open_draft()
        self._draft = None
        return draft
