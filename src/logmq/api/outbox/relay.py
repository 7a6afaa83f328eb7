"""The relay of a transactional outbox: it moves jobs and events from a table of the application to the broker.

    claim the oldest rows -> send their jobs -> delete the rows

A relay may die or stall at any point, and another one takes over when its claim expires. The successor first revokes
the topic's fencing tokens, so that the broker refuses whatever the earlier relay still sends. Then it searches the
topic from the time of the rows' first try, and sends what is missing. Decision 37 has the reasons.

Only the oldest rows can be claimed, so relays take turns and the jobs keep their order. The table is polled, which
works with every database, driver and connection pooler. Each step is a single statement: see databases.py.
"""

from __future__ import annotations

import asyncio
import threading
from abc import ABC, abstractmethod
from collections import defaultdict
from collections.abc import Callable, Container, Iterator, Mapping, Sequence
from concurrent.futures import Future
from contextlib import closing, contextmanager, suppress
from datetime import UTC, datetime, timedelta
from functools import partial
from itertools import count
from math import inf
from time import sleep
from typing import TYPE_CHECKING, Any, Protocol

import msgspec

from logmq.api.outbox.databases import is_conflict
from logmq.api.outbox.liveness import Statement, StatementWatch
from logmq.api.outbox.messages import Event, Message, decode_message, headers_to_send, member_of_row
from logmq.api.outbox.reports import Reporter
from logmq.api.outbox.table import Row, Table
from logmq.api.record import Record
from logmq.api.sending.sender import Sender
from logmq.api.topic import Buffer, Topic
from logmq.client.errors import ClientClosed, SendError, ServerError, TimedOut
from logmq.diagnostics.log_relay import logger
from logmq.errors import RequestError, UnknownTopic
from logmq.limits import OUTBOX_ROWS_COUNTED_MAX
from logmq.records.job_headers import OUTBOX_ID
from logmq.runtime.clock import monotonic
from logmq.runtime.liveness import LOOK_S
from logmq.runtime.sources import random_below
from logmq.wire.fencing import TokenRevoked, TokensRequest
from logmq.wire.http.outboxes import ForeignRows
from logmq.wire.job_records import task_in

if TYPE_CHECKING:
    from logmq.api.session.runner import SessionThread


_log = logger("logmq.outbox")

OUTBOX_BATCH_COUNT_MAX = 200
"""Rows that a relay claims at once, and holds in memory."""
OUTBOX_CLAIM_MS = 5000
"""How long the jobs wait for a relay that has died."""
OUTBOX_RETRY_MS = 30_000
"""The wait before a job that the broker has refused is tried again."""
_POLL_MIN_S = 0.025
_POLL_MAX_S = 0.2
_POLL_SHARE = 0.02
"""Between those limits, a relay pauses for this share of the time since it last saw a row."""
_CLAIM_SPREAD_MS = 500
"""A claim is shorter by a random part of this, so that its end tells it from one that is made at the same moment."""
_RENEWAL_MS = 1000
"""How often a relay renews its claim."""
_CLOCK_SKEW_MS = 5000
"""A search after a takeover begins earlier by this much, since a topic may date its messages by the broker's clock."""
_SENDERS_MAX = 1000
"""Topics for which a relay keeps its fencing tokens."""
_CONFLICT_RETRIES = 2
_CONFLICT_PAUSE_S = 0.01
_MESSAGE_REFUSALS = frozenset({"MESSAGE_TOO_LARGE", "INVALID_RECORD", "INVALID_TIMESTAMP"})
"""The broker's other refusals apply to all messages of a topic."""
_ERROR_PAUSE_S = 1.0
_WAIT_S = 5.0
"""How long a worker waits for its relay when it starts and when it stops."""
_FLUSH_S = 15.0
"""How long a worker waits for its relay before its `timeout` ends it."""
_FLUSH_CHECK_S = 0.002
_BLOCKED_S = 5.0
"""A statement that takes longer is reported."""
_UNATTENDED_S = 0.5
"""How long `catch_up` leaves a row to the workers. By default, they take a new row within half of this time."""
_STALLED_S = 3 * OUTBOX_CLAIM_MS / 1000
"""How long `catch_up` waits for a row to leave. This is longer than any claim of a relay that has died."""
_ROW_LOCK_S = 10.0
"""A write may wait this long for a locked row, before its silence suggests that a proxy has lost the connection."""
_EPOCH = datetime.fromtimestamp(0, UTC)


class RelayClient(Protocol):
    """What a relay needs of a blocking client."""

    def topic(self, name: str) -> Topic[bytes]:
        """The handle of the topic with this name, whose values are bytes."""

    def _runner(self) -> SessionThread:
        """The runner of the current process. Raises: ClientClosed."""

    def _time_source(self) -> Callable[[], int]:
        """A function that returns the time for new messages, in milliseconds since 1970."""


class _ClaimLostError(Exception):
    """Another relay has taken over some of the rows, or they have been deleted."""


class _Claim:
    """A relay's hold on the rows of one batch. The time at which it ends tells it from other claims."""

    def __init__(self, table: Table, execute: Callable[..., Any], now_ms: Callable[[], int], ids: list[int]) -> None:
        self._table = table
        self._execute = execute
        self._now_ms = now_ms
        self._ids = ids
        """The rows that have been neither deleted nor postponed."""
        self._renewed_ms = 0
        self._until_ms = 0
        self._try_count = 0

    def take(self, seen_until_ms: int, seen_ms: int) -> list[Row]:
        """Claim the rows, which were the oldest at `seen_ms`, and return them. Raises: _ClaimLostError."""
        self._renewed_ms = seen_ms
        self._until_ms = _end_of_claim(seen_ms)
        self._check(self._execute(self._table.claim, self._ids, seen_until_ms, seen_ms, self._until_ms))

        if (now_ms := self._now_ms()) >= self._until_ms:  # after such a pause, the ids may be those of newer rows
            oldest = self._execute(self._table.oldest, now_ms, 1)
            if self._ids[0] not in oldest:
                self._give_up()

        rows: list[Row] = self._execute(self._table.rows, self._ids, self._until_ms)
        self._check(len(rows))
        self._try_count = max(row.try_count for row in rows)
        return rows

    def renew(self) -> None:
        """Extend the claim, which proves that nobody has taken over so far. Raises: _ClaimLostError."""
        self._renewed_ms = self._now_ms()
        until_ms = _end_of_claim(self._renewed_ms)
        held_count = self._execute(self._table.move_claim, self._ids, self._until_ms, until_ms)
        self._until_ms = until_ms
        self._check(held_count)

    def during[T](self, step: Callable[[], T]) -> T:
        """Run a step that waits for the broker, and keep the claim meanwhile, for longer with each try.

        Relays that are all slower than a claim would otherwise fence each other off for ever. Raises: _ClaimLostError.
        """
        self._renew_if_due()
        if self._try_count <= 1:
            return step()

        deadline_ms = self._now_ms() + (self._try_count - 1) * OUTBOX_CLAIM_MS
        outcome = Future[T]()
        thread = threading.Thread(target=_run_step, args=(step, outcome), name="logmq-outbox-step", daemon=True)
        thread.start()
        try:
            while thread.is_alive() and self._now_ms() < deadline_ms:
                self._renew_if_due()
                thread.join(_POLL_MAX_S)
        finally:
            thread.join()
        return outcome.result()

    def delete(self, ids: list[int]) -> None:
        """Delete rows, unless another relay has taken them over."""
        self._execute(self._table.delete, ids, self._until_ms)
        self._ids = sorted(set(self._ids).difference(ids))

    def postpone(self, ids: list[int], *, forget_tries: bool) -> None:
        """Leave rows for a later try, unless another relay has taken them over."""
        retry_ms = self._now_ms() + OUTBOX_RETRY_MS
        self._execute(self._table.postpone, ids, self._until_ms, retry_ms, forget_tries=forget_tries)
        self._ids = sorted(set(self._ids).difference(ids))

    def is_among(self, claims: dict[int, int]) -> bool:
        return self._until_ms in claims.values()

    def _renew_if_due(self) -> None:
        if self._now_ms() >= self._renewed_ms + _RENEWAL_MS:
            self.renew()

    def _check(self, held_count: int) -> None:
        if not held_count:
            raise _ClaimLostError
        if held_count < len(self._ids):  # another relay has got the others, whose jobs may have to go first
            self._give_up()

    def _give_up(self) -> None:
        self._execute(self._table.move_claim, self._ids, self._until_ms, 0)
        raise _ClaimLostError


def _end_of_claim(now_ms: int) -> int:
    return now_ms + OUTBOX_CLAIM_MS - random_below(_CLAIM_SPREAD_MS)


def _run_step[T](step: Callable[[], T], outcome: Future[T]) -> None:
    try:
        outcome.set_result(step())
    except BaseException as error:
        outcome.set_exception(error)


class Relay(ABC):
    """Relays the jobs of one table. A subclass knows the queues that they belong to."""

    def __init__(self, client: RelayClient, group: str, table: Table, poll_interval_s: float | None = None) -> None:
        self._client = client
        self._table = table
        self._poll_interval_s = poll_interval_s
        self._now_ms = client._time_source()
        self._senders: dict[tuple[SessionThread, str], Sender] = {}
        """The sender for each topic, which got its fencing tokens before the current claim was made or renewed."""
        self._last_claim: _Claim | None = None
        self._waits_for_own_claim = False
        """Whether the rows of a failed batch are still claimed. Until the next try, its error stands."""
        self._row_seen_s = -inf
        self._statement: Statement | None = None
        self._reporter = Reporter(group, table, self._execute, client._runner)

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

    def catch_up(self) -> None:
        """Instead of `running`: block until the rows that are committed by now have been relayed or refused.

        This is for a client that is no worker. It relays only if no worker does, and sends no reports, since it will
        not be there for the next row. Raises: TimedOut, and the errors of the database and of the broker.
        """
        own_ids = partial(self._own_ids, set())
        try:
            if ids := own_ids(OUTBOX_ROWS_COUNTED_MAX):
                last_id = inf if len(ids) == OUTBOX_ROWS_COUNTED_MAX else ids[-1]
                self._catch_up_to(last_id, own_ids)
        finally:
            self._table.disconnect()

    def _catch_up_to(self, last_id: float, own_ids: Callable[[int], list[int]]) -> None:
        first_id = None
        moved_s = 0.0
        is_unattended = False
        while (ids := own_ids(1)) and ids[0] <= last_id:
            if ids[0] != first_id:
                first_id = ids[0]
                moved_s = monotonic()
            waited_s = monotonic() - moved_s
            if waited_s > _STALLED_S:
                problem = f"no row has left the outbox for {_STALLED_S:g} s"
                raise TimedOut(f"the jobs in the outbox were not changed: {problem}; see the log of the workers")

            is_unattended = is_unattended or waited_s > _UNATTENDED_S
            has_relayed = is_unattended and self.relay_batch()
            if not has_relayed:
                sleep(_POLL_MIN_S)

    def _own_ids(self, passed: set[ForeignRows], count_max: int) -> list[int]:
        """The lowest ids, in order. A poll stops at the rows of other applications, so those are added to `passed`."""
        while True:
            claims = self._execute(self._table.oldest, self._now_ms(), count_max)
            if passed.issuperset(self._table.undecided):
                return sorted(claims)
            passed.update(self._table.undecided)
            self._table.adopt([], list(passed))

    def _run(self, polls: bool) -> None:
        last_error: Exception | None = None
        looks = self._reporter.looks
        while not self._stop.is_set():
            flushes_wanted = self._flushes_wanted
            try:
                pause_s = 0 if self.relay_batch() else self._pause_s()
                if pause_s and flushes_wanted > self._flushes_done:
                    looks.flush()
                else:
                    looks.exchange_if_due()
            except Exception as error:
                if type(error) is not type(last_error):
                    _log.error("cannot relay the outbox; trying again every second: %s", error, exc_info=True)
                last_error = error
                pause_s = _ERROR_PAUSE_S
                self._table.disconnect()
            else:
                if last_error is not None and not self._waits_for_own_claim:
                    _log.warning("the outbox is being relayed again")
                    last_error = None

            if self._reporter.report_if_due(self._now_ms(), last_error, is_idle=pause_s > 0):
                pause_s = 0
            if last_error is None and looks.is_look_due:
                pause_s = 0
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
        """Look after each statement that hangs: its connection may be dead, or it may wait for a lock for ever."""
        with closing(StatementWatch(self._table.driver_connection, self._table.probe)) as watch:
            while not self._stop.wait(LOOK_S):
                statement = self._statement
                if statement is not None and monotonic() - statement.began_s > LOOK_S:
                    with suppress(ClientClosed):
                        self._client._runner().call(self._follow(statement, watch))

    async def _follow(self, statement: Statement, watch: StatementWatch) -> None:
        def is_running() -> bool:
            return self._statement is statement and not self._stop.is_set()

        def report() -> None:
            if is_running():
                problem = f"the outbox is not being relayed: its database has not answered for over {_BLOCKED_S:g} s"
                _log.warning("%s; look for a transaction that has locked the table or its rows", problem)

        asyncio.get_running_loop().call_later(statement.began_s + _BLOCKED_S - monotonic(), report)
        await watch.follow(statement, is_running)

    def _execute[**P, T](self, statement: Callable[P, T], *args: P.args, **kwargs: P.kwargs) -> T:
        is_read = statement in (self._table.oldest, self._table.rows, self._table.survey, self._table.trees_among)
        self._statement = Statement(monotonic(), 0 if is_read else _ROW_LOCK_S)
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
            self._statement = None

    def relay_batch(self) -> bool:
        """Relay the oldest rows, unless another relay is doing that. Returns whether there were any."""
        now_ms = self._now_ms()
        claims = self._poll(now_ms)
        self._waits_for_own_claim = False
        if not claims:
            return False
        self._row_seen_s = monotonic()
        # A claim that lasts much longer than ours comes from a wrong clock.
        if any(now_ms < until_ms <= now_ms + 2 * OUTBOX_CLAIM_MS for until_ms in claims.values()):
            self._waits_for_own_claim = self._last_claim is not None and self._last_claim.is_among(claims)
            return False

        claim = self._last_claim = _Claim(self._table, self._execute, self._now_ms, list(claims))
        try:
            self._relay_claimed(claim.take(max(claims.values()), now_ms), claim)
        except _ClaimLostError:
            return False
        return True

    def _poll(self, now_ms: int) -> dict[int, int]:
        """The claims on the oldest rows. This query doubles as the health check of the connection."""
        try:
            return self._execute(self._table.oldest, now_ms, OUTBOX_BATCH_COUNT_MAX)
        except Exception as error:
            if not self._table.is_disconnect(error):
                raise
        self._table.disconnect()
        return self._execute(self._table.oldest, now_ms, OUTBOX_BATCH_COUNT_MAX)

    def _relay_claimed(self, claimed: list[Row], claim: _Claim) -> None:
        if any(member_of_row(row.message) for row in claimed):
            self._reporter.looks.note_members()
        by_topic = defaultdict[str, list[Row]](list)
        for row in claimed:
            try:
                decode_message(row.message)
            except (msgspec.DecodeError, UnicodeDecodeError) as error:
                _log.error("cannot decode the jobs in rows %s of the outbox, which stay there: %s", [row.id], error)
                claim.postpone([row.id], forget_tries=False)
                self._reporter.note_refusal(row.id, None, f"the row cannot be decoded: {error}")
            else:
                by_topic[row.topic].append(row)
        for topic, rows in by_topic.items():
            self._relay_rows(topic, rows, claim)

    def _relay_rows(self, topic: str, rows: list[Row], claim: _Claim) -> None:
        def postpone(refused: list[Row], error: BaseException, *, forget_tries: bool) -> None:
            ids = [row.id for row in refused]
            _log.error("topic %r refuses the jobs in rows %s of the outbox, which stay there: %s", topic, ids, error)
            claim.postpone(ids, forget_tries=forget_tries)
            for row in refused:
                message = decode_message(row.message)
                task = task_in(message.value) if isinstance(message, Message) else None
                self._reporter.note_refusal(row.id, task, str(error))

        try:
            claim.during(partial(self.prepare, topic, rows[0].message))
            refusals = self._deliver(topic, rows, claim)
            sent = [row for row in rows if row.id not in refusals]
            claim.during(partial(self.on_sent, topic, sent))
        except RequestError as error:
            postpone(rows, error, forget_tries=False)
            return

        if sent:
            claim.delete([row.id for row in sent])
        for row in rows:
            if (refusal := refusals.get(row.id)) is not None:
                # If it is certainly not in the topic, later tries need not search ever further back.
                postpone([row], refusal, forget_tries=isinstance(refusal, RequestError))

    def _deliver(self, topic: str, rows: list[Row], claim: _Claim) -> dict[int, BaseException]:
        """Send what the topic lacks, and return the errors of the rows that the broker does not take, by id."""
        tried = [row for row in rows if row.try_count > 1]
        sender = self._sender(TokensRequest(topic, revoke=bool(tried)), claim)
        stored = claim.during(partial(self.stored_jobs, topic, tried))
        sent: set[int] = set()
        while True:
            with suppress(TokenRevoked):
                return claim.during(partial(self._send, topic, rows, stored, sent, sender))

            # The cause may be a restart or another outbox. Revoking the tokens in turn could go on for ever.
            self._senders.pop((self._client._runner(), topic), None)
            sender = self._sender(TokensRequest(topic), claim)

    def _sender(self, request: TokensRequest, claim: _Claim) -> Sender:
        """A sender that any successor will fence off."""
        runner = self._client._runner()
        sender = self._senders.pop((runner, request.topic), None)
        if sender is None or request.revoke:
            sender = claim.during(lambda: runner.call(runner.session.fenced_senders.open(request)))
            claim.renew()  # if a successor had taken over by now, these could be its tokens

        self._senders[runner, request.topic] = sender
        if len(self._senders) > _SENDERS_MAX:
            del self._senders[next(iter(self._senders))]
        return sender

    def stored_jobs(self, topic: str, rows: Sequence[Row]) -> dict[int, Record[bytes]]:
        """The first message of each of these rows that has one in the topic, by the row's id."""
        found: dict[int, Record[bytes]] = {}
        if not rows:
            return found

        wanted = {decode_message(row.message).id: row.id for row in rows}
        skew_ms = _CLOCK_SKEW_MS if any(row.try_count > 1 for row in rows) else 0
        start = _time(min(row.first_try_ms for row in rows) - skew_ms)
        handle = self._topic(topic)
        # The open transaction of another producer would hide the messages behind it.
        plan = handle._plan_read(start, "latest", None)._replace(committed_only=False)
        with suppress(UnknownTopic), handle._open(plan, None, True) as records:
            for record in records:
                if (row_id := wanted.pop(record.headers.get(OUTBOX_ID) or "", None)) is not None:
                    found[row_id] = record
                if not wanted:
                    break
        return found

    def _send(
        self, topic: str, rows: list[Row], stored: Mapping[int, Record[bytes]], sent: set[int], sender: Sender
    ) -> dict[int, BaseException]:
        """Send the rows that are neither `stored` nor `sent`, in order. Returns as `_deliver`.

        Raises: TokenRevoked, after it has added the ids of the acknowledged rows to `sent`.
        """
        # The search relies on this, even if our clock is behind that of the relay that tried first.
        timestamp_ms = max([self._now_ms(), *(row.first_try_ms for row in rows)])
        messages = {row.id: decode_message(row.message) for row in rows}
        refusals: dict[int, BaseException] = {}

        while True:
            ids = [row.id for row in _unsent(rows, stored, refusals) if row.id not in sent]
            try:
                _send_buffered(self._topic(topic), [messages[id] for id in ids], _time(timestamp_ms), sender)
            except SendError as error:
                sent.update(ids[number] for number in error.stored)
                number, refusal = _refusal_in(error)
                refusals[ids[number]] = refusal
            else:
                return refusals

    def _topic(self, name: str) -> Topic[bytes]:
        topic = self._client.topic(name)
        topic._is_internal = True  # a message keeps the trace in which it was enqueued
        return topic


def _unsent(rows: list[Row], stored: Mapping[int, Record[bytes]], refused: Container[int]) -> list[Row]:
    """The rows to send, given those that were found in the topic and those that the broker does not take.

    Compaction may have removed an event that was sent. The later ones of its key then have to follow it again.
    """
    rows = [row for row in rows if row.id not in refused]
    if not stored:
        return rows

    unsent = []
    missing_since: dict[bytes | None, int] = {}
    for row in rows:
        message = decode_message(row.message)
        since_ms = missing_since.get(message.key)
        if row.id not in stored:
            unsent.append(row)
            if isinstance(message, Event) and message.key is not None and row.try_count > 1:
                missing_since[message.key] = min(row.first_try_ms, since_ms or row.first_try_ms)
        elif since_ms is not None and since_ms <= max(row.first_try_ms, stored[row.id].timestamp_ms or 0):
            unsent.append(row)  # but not after an event that was committed only when this one had been sent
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
            _send_buffered(topic, [message for _, message in unsent], time)
        except SendError as error:
            number, refusal = _refusal_in(error)
            refusals[unsent[number][0]] = refusal
            unsent = [one for later, one in enumerate(unsent) if later > number and later not in error.stored]
        else:
            break
    return refusals


def _refusal_in(error: SendError) -> tuple[int, BaseException]:
    """The number of the message that the broker does not take, and why. Raises: the cause of any other failure."""
    cause = error.__cause__ or error
    number = next(number for number in count() if number not in error.stored)
    if error.unknown - {number}:  # they may still arrive, so they must not simply be sent again
        raise error
    if not _is_caused_by_one_message(cause):
        raise cause from None
    return number, cause


def _send_buffered(
    topic: Topic[bytes], messages: Sequence[Message | Event], time: datetime | None, sender: Sender | None = None
) -> None:
    """Send messages, and wait until all are durable. Raises: SendError."""
    runner = topic._runner()
    if sender is None:
        buffer = topic.buffered()
    else:
        buffer = Buffer(runner.session.buffer_of(sender, topic._codec, runner.call_soon), runner, topic)

    now_ms = topic._codec.now_ms()  # only once, or a job could become due before an earlier job with the same delay
    with buffer:
        for message in messages:
            headers = headers_to_send(message, now_ms)
            buffer.send(message.value, key=message.key, headers=headers, timestamp=time)


def _is_caused_by_one_message(error: BaseException) -> bool:
    return isinstance(error, ServerError) and error.code in _MESSAGE_REFUSALS


def _time(time_ms: int) -> datetime:
    return _EPOCH + timedelta(milliseconds=time_ms)
