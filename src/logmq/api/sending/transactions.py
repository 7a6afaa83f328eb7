"""Transactions: messages and consumed offsets that are committed atomically (KIP-98, KIP-447, KIP-890).

A transaction collects everything in memory and goes to the broker when its block ends. So it is open there for a few
round trips, however long the block takes, and a block that raises has nothing to undo.
"""

import asyncio
from collections.abc import Callable, Iterable, Sequence
from contextlib import suppress
from dataclasses import dataclass
from typing import Any

from logmq.api.arguments.values import Outgoing
from logmq.api.codec.value_codec import ValueCodec
from logmq.api.kafka.batches import ClientProducer
from logmq.api.kafka.cluster import TRANSACTION, ClusterClient, CoordinatorClient
from logmq.api.kafka.requests import END_TXN, INIT_PRODUCER_ID, TXN_OFFSET_COMMIT, RequestType
from logmq.api.kafka.retry import Retry, is_transient
from logmq.api.reading.feed import PartitionCursor
from logmq.api.reading.group_feed import GroupFeed
from logmq.api.reading.loops import Loop
from logmq.api.record import Record
from logmq.api.sending.sender import Sender
from logmq.api.waiting import Changes
from logmq.client.errors import OutcomeUnknown, ServerError, TimedOut
from logmq.errors import LogMQError
from logmq.limits import TRANSACTION_TIMEOUT_MAX_MS
from logmq.runtime.background import Tasks, shielded
from logmq.runtime.sources import uuid4

_ID_PREFIX = "logmq-client-"
_TIMEOUT_MIN_MS = 10_000
_ABORT_S = 3.0
"""A transaction that cannot be aborted in this time is aborted by the broker when it times out."""


@dataclass(slots=True)
class Consumed:
    """The offsets of the messages of one partition that a transaction has consumed, and the offset after them."""

    feed: GroupFeed
    offsets: list[int]
    end: int


class Draft:
    """The messages and offsets that a transaction's block has collected. Not thread-safe."""

    def __init__(
        self,
        find: Callable[[Record[Any]], tuple[GroupFeed, PartitionCursor]],
        busy_feeds: Callable[[], list[GroupFeed]],
    ) -> None:
        self._find = find
        self._busy_feeds = busy_feeds
        self.messages: dict[str, list[Outgoing]] = {}
        self.consumed: dict[PartitionCursor, Consumed] = {}
        self.failure: Exception | None = None
        self.waiting_since_s = 0.0
        self.is_withdrawn = False
        self.is_deciding = False
        """Whether the broker may have been asked to commit it."""
        self._unanswered_count = 0
        self._answers = Changes()

    def send(self, codec: ValueCodec, value: Any, key: Any, headers: Any, timestamp: Any, partition: Any) -> None:
        """Add a message. Raises: TypeError, ValueError."""
        message = codec.outgoing(self, codec.now_ms(), value, key, headers, timestamp, partition)
        self.messages.setdefault(codec.topic, []).append(message)

    def consume(self, records: Iterable[Record[Any]]) -> None:
        """Add the offsets after messages. Raises: TypeError, ValueError, PartitionLost."""
        for record in records:
            feed, cursor = self._find(record)
            cursor.transactions.add(self)
            span = self.consumed.setdefault(cursor, Consumed(feed, [], record.next_offset))
            span.offsets.append(record.offset)
            span.end = max(span.end, record.next_offset)

    async def write(self, sender: Sender) -> None:
        """Send the messages, and wait until each has an outcome."""
        self._unanswered_count = sum(map(len, self.messages.values()))
        for topic, messages in self.messages.items():
            sender.submit(topic, messages)
        await self._answers.until(lambda: not self._unanswered_count)

    def stored(self, messages: Sequence[Outgoing], partition: int, first_offset: int, time_ms: int | None) -> None:
        """Count these messages as answered."""
        self._answered(len(messages))

    def failed(self, messages: Sequence[Outgoing], error: Exception) -> None:
        """Count these messages as answered, and keep the first error."""
        self.failure = self.failure or error
        self._answered(len(messages))

    def _answered(self, count: int) -> None:
        self._unanswered_count -= count
        self._answers.notify()

    async def discard(self, loops: Sequence[Loop]) -> None:
        """Drop the transaction, whose block has raised an exception. `loops` are those of the block's context."""
        self.aborted()
        if self.consumed:
            return

        # The block may have been about to call `consumed`, with any message that the reader of the innermost running
        # loop has. That reader may have several, as with `zip`.
        busy_feeds = self._busy_feeds()
        reader = None
        for loop in reversed([one for one in loops if one.feed in busy_feeds]):
            if reader not in (None, loop.reader):
                return
            loop.feed.repeat_current()
            if loop.iterators:
                reader = loop.reader

    def committed(self) -> None:
        """Tell the subscriptions that the transaction was committed, on the event loop."""
        for cursor, span in self.consumed.items():
            span.feed.transaction_committed(self, cursor, span.end)

    def aborted(self) -> None:
        """Let the subscriptions deliver the consumed messages again, on the event loop."""
        for cursor, span in self.consumed.items():
            span.feed.transaction_aborted(self, cursor, span.offsets, is_in_doubt=self.is_deciding)

    def check_skips_nothing(self) -> None:
        """Check that its offsets would not go past a message whose transaction was aborted. Raises: PartitionLost."""
        for cursor, span in self.consumed.items():
            span.feed.check_none_aborted_before(cursor, min(span.offsets))


class TransactionRunner:
    """Commits drafts. It keeps a pool of transactional ids, one for each concurrent transaction."""

    def __init__(self, cluster: ClusterClient, new_sender: Callable[[str], Sender]) -> None:
        self._cluster = cluster
        self._new_sender = new_sender
        self._idle: list[_Producer] = []
        self.running = Tasks()

    async def commit(self, draft: Draft) -> None:
        """Store a draft. Cancelling the caller aborts it, unless it is too late. Raises: as `Transaction`."""
        task = self.running.start(self._commit(draft))
        try:
            error = await shielded(task)
        except asyncio.CancelledError:
            if not draft.is_deciding:
                task.cancel()
            raise
        if error is not None:
            raise error

    async def _commit(self, draft: Draft) -> Exception | None:
        producer = self._idle.pop() if self._idle else _Producer(self._cluster, self._new_sender)
        try:
            draft.check_skips_nothing()
            if draft.messages or draft.consumed:
                await producer.commit(draft)
        except BaseException as error:
            draft.aborted()
            await producer.sender.close()
            if not isinstance(error, Exception):
                raise
            return error
        draft.committed()
        self._idle.append(producer)
        return None


class _Producer:
    """One transactional id. It is not used again after a failure."""

    def __init__(self, cluster: ClusterClient, new_sender: Callable[[str], Sender]) -> None:
        self._cluster = cluster
        self._id = f"{_ID_PREFIX}{uuid4()}"
        self._coordinator = CoordinatorClient(cluster, cluster.links, TRANSACTION, self._id)
        self._used_s = 0.0
        self.sender = new_sender(self._id)

    async def commit(self, draft: Draft) -> None:
        await self._prepare()
        try:
            await self._write(draft)
        except Exception, asyncio.CancelledError:
            await self.sender.close()
            with suppress(LogMQError):
                await self._end(Retry("abort the transaction", _ABORT_S), commit=False)
            raise
        draft.is_deciding = True
        await self._end(self._cluster.retry("commit the transaction"), commit=True)

    async def _prepare(self) -> None:
        """Get a producer id, also after a pause in which the broker may have forgotten the last one."""
        now_s = asyncio.get_running_loop().time()
        if self.sender.producer is None or now_s - self._used_s > _TIMEOUT_MIN_MS / 1000:
            timeout_ms = min(max(self._cluster.timeout_s * 1000, _TIMEOUT_MIN_MS), TRANSACTION_TIMEOUT_MAX_MS)
            request = {"transactional_id": self._id, "timeout_ms": int(timeout_ms)}
            await self._renew(self._cluster.retry("begin a transaction"), INIT_PRODUCER_ID, request)
        self._used_s = now_s

    async def _write(self, draft: Draft) -> None:
        await draft.write(self.sender)
        if isinstance(draft.failure, OutcomeUnknown):  # whatever was stored is aborted
            cause = draft.failure.__cause__ or draft.failure
            raise TimedOut(f"the transaction was aborted: {cause}") from cause
        if draft.failure is not None:
            raise draft.failure
        by_feed: dict[GroupFeed, dict[PartitionCursor, int]] = {}
        for cursor, span in draft.consumed.items():
            by_feed.setdefault(span.feed, {})[cursor] = span.end
        for feed, reached in by_feed.items():
            retry = self._cluster.retry(f"add the offsets of group {feed.group!r} to the transaction")
            await feed.commit_with(reached, retry, api=TXN_OFFSET_COMMIT, **self._identity())

    async def _end(self, retry: Retry, *, commit: bool) -> None:
        await self._renew(retry, END_TXN, self._identity() | {"commit": commit}, decides=commit)

    async def _renew(self, retry: Retry, api: RequestType, request: dict[str, Any], *, decides: bool = False) -> None:
        """Send a request whose response has the producer's next id and epoch."""

        async def attempt(timeout_s: float) -> None:
            try:
                answer = await self._coordinator.ask(api, request, timeout_s)
                self._coordinator.check(answer.code)
            except LogMQError as error:
                retry.in_doubt |= decides and is_transient(error)
                raise
            self.sender.producer = ClientProducer(answer.producer_id, answer.epoch)

        try:
            await retry.run(attempt)
        except LogMQError as error:
            # An error such as a revoked login says nothing about an earlier attempt whose response was lost.
            was_aborted = isinstance(error, ServerError) and error.code == "TRANSACTION_ABORTED"
            if retry.in_doubt and not was_aborted and not isinstance(error, OutcomeUnknown):
                raise OutcomeUnknown(f"the transaction may or may not have been committed: {error}") from error
            raise

    def _identity(self) -> dict[str, Any]:
        assert self.sender.producer is not None
        producer_id, epoch = self.sender.producer
        return {"transactional_id": self._id, "producer_id": producer_id, "epoch": epoch}
