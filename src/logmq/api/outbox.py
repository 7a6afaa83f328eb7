"""The relay of a transactional outbox: it moves jobs and events from a table of the application to the broker.

    claim the oldest rows -> send their jobs -> delete the rows

A relay may die between any two steps, and another one takes over when its claim expires. Two things keep that from
making a second job. A claim records the time of a row's first try, and a later try searches the topic from that time
on, however long ago it was. And each job has a deduplication id, for a slow relay that sends beside its successor.

Only the oldest rows can be claimed, so relays take turns and the jobs keep their order. The table is polled, which
works with every database, driver and connection pooler. Each step is a single statement: see outbox_databases.py.
"""

from __future__ import annotations

import asyncio
import threading
from abc import ABC, abstractmethod
from collections import defaultdict
from collections.abc import Callable, Collection, Iterator, Sequence
from contextlib import contextmanager, suppress
from datetime import UTC, datetime, timedelta
from math import inf
from time import sleep
from typing import TYPE_CHECKING, Any, NamedTuple, ParamSpec, Protocol, TypeVar

import msgspec

from logmq.api import hooks, job_features
from logmq.api.arguments.values import header_bytes
from logmq.api.outbox_databases import is_conflict
from logmq.api.record import Record
from logmq.api.sending.sender import REQUEST_OVERHEAD_SIZE, RequestTooLarge
from logmq.api.session.handles import TopicHandle
from logmq.client.errors import SendError, ServerError
from logmq.clock import monotonic
from logmq.errors import RequestError, UnknownTopic
from logmq.log_relay import logger
from logmq.records.job_headers import DEDUP_ID
from logmq.sources import random_below

if TYPE_CHECKING:
    from logmq.api.session.runner import SessionThread
    from logmq.api.topic import Topic

P = ParamSpec("P")
T = TypeVar("T")

_log = logger("logmq.outbox")

OUTBOX_BATCH_COUNT_MAX = 200
"""Rows that a relay claims at once, and holds in memory."""
OUTBOX_CLAIM_MS = 5000
"""How long the jobs wait for a relay that has died. A slower relay only has its work repeated."""
OUTBOX_RETRY_MS = 30_000
"""The wait before a job that the broker has refused is tried again."""
_POLL_MIN_S = 0.025
_POLL_MAX_S = 0.2
_POLL_SHARE = 0.02
"""Between those limits, a relay pauses for this share of the time since it last saw a row."""
_CLAIM_SPREAD_MS = 500
"""A claim is shorter by a random part of this, so that its end tells it from one that is made at the same moment."""
_CONFLICT_RETRIES = 2
_CONFLICT_PAUSE_S = 0.01
_OUTBOX_ID = "logmq-outbox-id"
"""The header by which a relay recognises a job. The deduplication id may be the user's, and shared with other jobs."""
_MESSAGE_REFUSALS = frozenset({"MESSAGE_TOO_LARGE", "INVALID_RECORD", "INVALID_TIMESTAMP"})
"""The broker's other refusals apply to all messages of a topic."""
_HEADER_OVERHEAD_SIZE = 10
"""The most that the lengths of a header's name and value take."""
_ERROR_PAUSE_S = 1.0
_WAIT_S = 5.0
"""How long a worker waits for its relay when it starts and when it stops."""
_FLUSH_S = 15.0
"""The same before its `timeout` ends it."""
_FLUSH_CHECK_S = 0.002
_BLOCKED_S = 5.0
"""A statement that takes longer is reported."""
_EPOCH = datetime.fromtimestamp(0, UTC)


class Message(msgspec.Struct, frozen=True):
    """A job in the table, where it is stored as MessagePack. A new field needs a default.

    `message_range` depends on the number of fields, with which the encoding begins.
    """

    id: str
    value: bytes
    key: bytes | None
    headers: list[tuple[str, bytes | None]]


class Event(msgspec.Struct, frozen=True, rename={"value": "event"}):
    """A message in the table that is not a job.

    Workers of earlier releases would make a queue of its topic. They cannot decode this, and so leave it to others.
    """

    id: str
    value: bytes | None
    key: bytes | None
    headers: list[tuple[str, bytes | None]]


def encode_message(
    id: str, topic: TopicHandle[Any], value: bytes | None, key: bytes | None, headers: Any, kind: type = Message
) -> bytes:
    """The column `message` of a new row, whose `id` is unique. It carries the trace of the caller."""
    with hooks.sending(hooks.SendCall(topic, headers, value, is_deferred=True)) as call:
        pairs = header_bytes(call.headers or [])

    pairs.append((_OUTBOX_ID, id.encode()))
    if all(name != DEDUP_ID for name, _ in pairs):
        pairs.append((DEDUP_ID, id.encode()))
    return msgspec.msgpack.encode(kind(id, value, key, pairs))


def decode_message(data: bytes) -> Message | Event:
    """What is in the column `message`."""
    try:
        return msgspec.msgpack.decode(data, type=Message)
    except msgspec.ValidationError:
        with suppress(msgspec.ValidationError):
            return msgspec.msgpack.decode(data, type=Event)
        raise


class Unrelayed(NamedTuple):
    """A job that a lookup has found in the table."""

    message: Message
    is_refused: bool


def unrelayed_job(data: bytes, retry_ms: int = 0) -> Unrelayed | None:
    """The job in a row with these columns; None for an event."""
    message = decode_message(data)
    return Unrelayed(message, retry_ms > 0) if isinstance(message, Message) else None


def message_range(id: str) -> tuple[bytes, bytes]:
    """Two values between which the column `message` of a job sorts. The id comes first in it, and has no column."""
    encoded = msgspec.msgpack.encode(Message(id, b"", None, []))
    prefix = encoded[: encoded.index(id.encode()) + len(id)]
    return prefix, prefix + b"\xff"


class Row(NamedTuple):
    """A claimed row."""

    id: int
    topic: str
    message: bytes
    first_try_ms: int
    try_count: int
    """Including this try."""


class Table(Protocol):
    """The outbox table. One thread uses it. Each call is one statement, which commits itself or raises an error."""

    @property
    def is_shared(self) -> bool:
        """Whether even reading it can disturb the application, as in a SQLite database in memory."""

    def oldest(self, now_ms: int, count_max: int) -> dict[int, int]:
        """The `claimed_until_ms` of the rows with the lowest ids, by id, without those that are postponed."""

    def claim(self, ids: Sequence[int], seen_until_ms: int, now_ms: int, until_ms: int) -> int:
        """Claim those of the rows that have no later claim, and count a try for each. Returns their number."""

    def release(self, ids: Sequence[int], claimed_until_ms: int) -> None:
        """End this claim on those of the rows that have it."""

    def rows(self, ids: Sequence[int]) -> list[Row]:
        """Those of the rows that exist, in order."""

    def postpone(self, ids: Sequence[int], claimed_until_ms: int, retry_ms: int, *, forget_tries: bool) -> None:
        """Hide those of the rows that still have this claim until `retry_ms`."""

    def delete(self, ids: Sequence[int]) -> None:
        """Delete those of the rows that exist."""

    def disconnect(self) -> None:
        """Close the relay's connection. A later call connects again."""


class RelayClient(Protocol):
    """What a relay needs of a blocking client."""

    def topic(self, name: str) -> Topic[bytes]:
        """See `Log.topic`."""

    def _runner(self) -> SessionThread:
        """The runner of the current process. Raises: ClientClosed."""

    def _time_source(self) -> Callable[[], int]:
        """A function that returns the time for new messages, in milliseconds since 1970."""


class Relay(ABC):
    """Relays the jobs of one table. A subclass knows the queues that they belong to."""

    def __init__(self, log: RelayClient, table: Table, poll_interval_s: float | None = None) -> None:
        self._log = log
        self._table = table
        self._poll_interval_s = poll_interval_s
        self._now_ms = log._time_source()
        self._has_asked_for_limit = False
        self._row_seen_s = -inf
        self._statement_began_s = inf

        self._stop = threading.Event()
        self._wake = threading.Event()
        self._has_tried = threading.Event()
        self._flushes_wanted = 0
        self._flushes_done = 0

    @abstractmethod
    def prepare(self, topic: str, message: bytes) -> None:
        """Create the topic and the queue of a row's job, if they are missing."""

    def on_sent(self, topic: str, rows: Sequence[Row]) -> None:  # noqa: B027 - optional
        """The jobs of these rows are durable, and the rows will be deleted next. A crash repeats this call."""

    @contextmanager
    def running(self, *, is_brief: bool = False) -> Iterator[None]:
        """Relay on a thread during the block, which begins after a first batch.

        If it `is_brief`, a table that `is_shared` is only read while no jobs run: before the block, and in `flush`.
        """
        polls = not (is_brief and self._table.is_shared)
        thread = threading.Thread(target=self._run, args=(polls,), name="logmq-outbox", daemon=True)
        thread.start()
        threading.Thread(target=self._watch, name="logmq-outbox-watch", daemon=True).start()
        try:
            self._has_tried.wait(_WAIT_S)
            yield
        finally:
            self._stop.set()
            self._wake.set()
            thread.join(_WAIT_S)

    async def flush(self) -> None:
        """Within `running`, wait until all that is committed by now has been relayed, or cannot be at the moment."""
        self._flushes_wanted += 1
        self._wake.set()
        deadline_s = monotonic() + _FLUSH_S
        while self._flushes_done < self._flushes_wanted and monotonic() < deadline_s:  # noqa: ASYNC110 - by a thread
            await asyncio.sleep(_FLUSH_CHECK_S)

    def _run(self, polls: bool) -> None:
        last_error: type[Exception] | None = None
        while not self._stop.is_set():
            flushes_wanted = self._flushes_wanted
            try:
                pause_s = 0 if self.relay_batch() else self._pause_s()
            except Exception as error:
                if type(error) is not last_error:
                    _log.error("cannot relay the outbox; trying again every second: %s", error, exc_info=True)
                last_error = type(error)
                pause_s = _ERROR_PAUSE_S
                self._table.disconnect()
            else:
                if last_error is not None:
                    _log.warning("the outbox is being relayed again")
                last_error = None

            if polls or pause_s:
                self._has_tried.set()
            if pause_s:
                self._flushes_done = flushes_wanted
                self._wait(pause_s if polls else None)
        self._table.disconnect()

    def _wait(self, timeout_s: float | None) -> None:
        """Wait, unless there is a reason to go on. Those are looked at after `clear`, so that none is missed."""
        self._wake.clear()
        if self._flushes_done == self._flushes_wanted and not self._stop.is_set():
            self._wake.wait(timeout_s)

    def _pause_s(self) -> float:
        if self._poll_interval_s is not None:
            return self._poll_interval_s
        quiet_s = monotonic() - self._row_seen_s
        return min(max(quiet_s * _POLL_SHARE, _POLL_MIN_S), _POLL_MAX_S)

    def _watch(self) -> None:
        """Report each statement that hangs, since the database may wait for a lock without any limit."""
        reported_s = None
        while not self._stop.wait(_BLOCKED_S):
            began_s = self._statement_began_s
            if began_s != reported_s and monotonic() - began_s > _BLOCKED_S:
                reported_s = began_s
                problem = f"the outbox is not being relayed: its database has not answered for over {_BLOCKED_S:g} s"
                _log.warning("%s; look for a transaction that has locked the table or its rows", problem)

    def _execute(self, statement: Callable[P, T], *args: P.args, **kwargs: P.kwargs) -> T:
        self._statement_began_s = monotonic()
        try:
            for _ in range(_CONFLICT_RETRIES):
                try:
                    return statement(*args, **kwargs)
                except Exception as error:
                    if not is_conflict(error):
                        raise
                sleep(_CONFLICT_PAUSE_S)
            return statement(*args, **kwargs)
        finally:
            self._statement_began_s = inf

    def relay_batch(self) -> bool:
        """Relay the oldest rows, unless another relay is doing that. Returns whether there were any."""
        now_ms = self._now_ms()
        claims = self._execute(self._table.oldest, now_ms, OUTBOX_BATCH_COUNT_MAX)
        if not claims:
            return False
        self._row_seen_s = monotonic()
        # A claim that lasts much longer than ours comes from a wrong clock.
        if any(now_ms < until_ms <= now_ms + 2 * OUTBOX_CLAIM_MS for until_ms in claims.values()):
            return False

        ids = list(claims)
        until_ms = now_ms + OUTBOX_CLAIM_MS - random_below(_CLAIM_SPREAD_MS)
        claimed_count = self._execute(self._table.claim, ids, max(claims.values()), now_ms, until_ms)
        if claimed_count < len(ids):
            if claimed_count:  # another relay has got the others, whose jobs may have to go first
                self._execute(self._table.release, ids, until_ms)
            return False

        by_topic = defaultdict[str, list[Row]](list)
        for row in self._execute(self._table.rows, ids):
            try:
                decode_message(row.message)
            except (msgspec.DecodeError, UnicodeDecodeError) as error:
                _log.error("cannot decode the jobs in rows %s of the outbox, which stay there: %s", [row.id], error)
                self._postpone([row.id], until_ms, forget_tries=False)
            else:
                by_topic[row.topic].append(row)
        for topic, rows in by_topic.items():
            self._relay_rows(topic, rows, until_ms)
        return True

    def _relay_rows(self, topic: str, rows: list[Row], claimed_until_ms: int) -> None:
        def postpone(refused: list[Row], error: BaseException, *, forget_tries: bool) -> None:
            ids = [row.id for row in refused]
            _log.error("topic %r refuses the jobs in rows %s of the outbox, which stay there: %s", topic, ids, error)
            self._postpone(ids, claimed_until_ms, forget_tries=forget_tries)

        try:
            self.prepare(topic, rows[0].message)
            stored = self.stored_jobs(topic, [row for row in rows if row.try_count > 1])
            self._learn_request_limit(rows)
            refusals = self._send(topic, _unsent(rows, stored))
            sent = [row for row in rows if row.id not in refusals]
            self.on_sent(topic, sent)
        except RequestError as error:
            postpone(rows, error, forget_tries=False)
            return

        if sent:
            self._execute(self._table.delete, [row.id for row in sent])
        for row in rows:
            if (refusal := refusals.get(row.id)) is not None:
                # If it is certainly not in the topic, later tries need not search ever further back.
                postpone([row], refusal, forget_tries=isinstance(refusal, RequestError))

    def _learn_request_limit(self, rows: list[Row]) -> None:
        """Without it, a request that is too large looks like an outage. A try may have failed because it changed."""
        if not self._has_asked_for_limit or any(row.try_count > 1 for row in rows):
            runner = self._log._runner()
            runner.call(runner.session.look_up_request_limit())
            self._has_asked_for_limit = True

    def _postpone(self, ids: list[int], claimed_until_ms: int, *, forget_tries: bool) -> None:
        retry_ms = self._now_ms() + OUTBOX_RETRY_MS
        self._execute(self._table.postpone, ids, claimed_until_ms, retry_ms, forget_tries=forget_tries)

    def stored_jobs(self, topic: str, rows: Sequence[Row]) -> dict[int, Record[bytes]]:
        """The first message of each of these rows that has one in the topic, by the row's id."""
        found: dict[int, Record[bytes]] = {}
        if not rows:
            return found

        wanted = {decode_message(row.message).id: row.id for row in rows}
        start = _time(min(row.first_try_ms for row in rows))
        with suppress(UnknownTopic), self._topic(topic).read(start=start) as records:
            for record in records:
                if (row_id := wanted.pop(record.headers.get(_OUTBOX_ID) or "", None)) is not None:
                    found[row_id] = record
                if not wanted:
                    break
        return found

    def _send(self, topic: str, rows: list[Row]) -> dict[int, BaseException]:
        """Send the jobs in order, and return the errors of those that the broker does not take, by the row's id."""
        # The search relies on this, even if our clock is behind that of the relay that tried first.
        timestamp_ms = max([self._now_ms(), *(row.first_try_ms for row in rows)])
        messages = [decode_message(row.message) for row in rows]
        runner = self._log._runner()
        too_new = runner.call(job_features.refusals(runner.session, messages))

        indexes = [index for index in range(len(rows)) if index not in too_new]
        refused = send_all(self._topic(topic), [messages[index] for index in indexes], _time(timestamp_ms))
        errors = {**too_new, **{indexes[number]: error for number, error in refused.items()}}
        return {rows[index].id: error for index, error in errors.items()}

    def _topic(self, name: str) -> Topic[bytes]:
        topic = self._log.topic(name)
        topic._is_internal = True  # a message keeps the trace in which it was enqueued
        return topic


def _unsent(rows: list[Row], stored: Collection[int]) -> list[Row]:
    """The rows to send, given the ids of those that were found in the topic.

    Compaction may have removed an event that was sent. The later ones of its key then have to follow it again.
    """
    if not stored:
        return rows

    unsent = []
    keys = set()
    for row in rows:
        message = decode_message(row.message)
        if row.id not in stored or message.key in keys:
            unsent.append(row)
            if isinstance(message, Event) and message.key is not None:
                keys.add(message.key)
    return unsent


def send_all(
    topic: Topic[bytes], messages: Sequence[Message | Event], time: datetime | None
) -> dict[int, BaseException]:
    """Send messages in order, and return the errors of those that the broker does not take, by index.

    Raises: LogMQError: the failure is not that of a single message.
    """
    refusals = {}
    unsent = list(enumerate(messages))
    while unsent:
        try:
            _send_within_limit(topic, [message for _, message in unsent], time)
        except SendError as error:
            cause = error.__cause__ or error
            unsent = [one for number, one in enumerate(unsent) if number not in error.stored]
            index, _ = unsent.pop(0)
            if not _is_caused_by_one_message(cause):
                raise cause from None
            refusals[index] = cause
        else:
            break
    return refusals


def _send_within_limit(topic: Topic[bytes], messages: Sequence[Message | Event], time: datetime | None) -> None:
    """Send no more at once than fits in a request, so that a larger message goes alone. Raises: SendError."""
    request_limit = topic._runner().session.request_limit
    buffered_size = 0
    with topic.buffered() as buffer:
        for message in messages:
            size = _request_size(message)
            if buffered_size + size > request_limit:
                buffer.flush()
                buffered_size = 0
            buffer.send(message.value, key=message.key, headers=message.headers, timestamp=time)
            buffered_size += size


def _request_size(message: Message | Event) -> int:
    header_sizes = [len(name.encode()) + len(value or b"") + _HEADER_OVERHEAD_SIZE for name, value in message.headers]
    return len(message.value or b"") + len(message.key or b"") + sum(header_sizes) + REQUEST_OVERHEAD_SIZE


def _is_caused_by_one_message(error: BaseException) -> bool:
    if isinstance(error, RequestTooLarge):
        return True
    return isinstance(error, ServerError) and error.code in _MESSAGE_REFUSALS


def _time(time_ms: int) -> datetime:
    return _EPOCH + timedelta(milliseconds=time_ms)
