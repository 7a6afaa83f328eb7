"""Everything that a client has open on one event loop: the one implementation under the public classes."""

from __future__ import annotations

import asyncio
from collections.abc import Awaitable, Callable, Sequence
from contextlib import suppress
from functools import cached_property, partial
from operator import call
from typing import TYPE_CHECKING, Any, Protocol

from logmq.api.arguments.values import Single
from logmq.api.codec.value_codec import ValueCodec
from logmq.api.kafka.cluster import ClusterClient, ConnectTimeout
from logmq.api.reading.direct import DirectLookup
from logmq.api.reading.direct_watch import DirectWatch
from logmq.api.reading.feed import PartitionCursor, ReadPlan, RecordFeed
from logmq.api.reading.generation_feed import GenerationFeed
from logmq.api.reading.group_feed import GroupFeed
from logmq.api.reading.history_feed import HistoryFeed
from logmq.api.reading.job_lookups import JobLookups
from logmq.api.reading.key_watches import KeyWatches
from logmq.api.record import Receipt, Record
from logmq.api.sending.buffer import SendBuffer
from logmq.api.sending.calls import AwaitedSend, DirectAttempt
from logmq.api.sending.direct import DirectSender
from logmq.api.sending.routing import Route
from logmq.api.sending.sender import Sender
from logmq.api.sending.transactions import TransactionRunner
from logmq.api.waiting import abandonable, watch_for_ctrl_c
from logmq.client.address import Address
from logmq.client.errors import ClientClosed, PartitionLost
from logmq.errors import LogMQError
from logmq.records.batches import Compression
from logmq.runtime.background import Tasks
from logmq.runtime.threads import shared_property
from logmq.values.arguments import checked
from logmq.wire.conditions import LastIs

if TYPE_CHECKING:
    from logmq.api.admin.topics import Admin
    from logmq.api.reading.job_output import Sighting
    from logmq.api.sending.conditional import ConditionalSender
    from logmq.api.sending.fencing import FencedSenders
    from logmq.wire.conditions import Condition


class SessionWorkers(Protocol):
    """Everything that takes jobs in a session."""

    @property
    def are_any_open(self) -> bool:
        """Whether there is a worker that has not ended."""

    def end_lock_thread(self) -> None:
        """End the thread that renews locks, if there is one. This needs no event loop."""

    async def close(self, *, is_hurried: bool) -> None:
        """Close all workers, which gives up their jobs."""


class ClientSession:
    """The connections, senders, feeds and workers of a client on one event loop. It connects on first use."""

    def __init__(
        self,
        seeds: Sequence[Address],
        timeout_s: float,
        now_ms: Callable[[], int],
        connect: ConnectTimeout | None = None,
        codec: Compression = Compression.NONE,
    ) -> None:
        self._loop = asyncio.get_running_loop()
        self.seeds = seeds
        self._cluster = ClusterClient(seeds, timeout_s, connect)
        self._now_ms = now_ms
        self._new_session = partial(ClientSession, seeds, timeout_s, now_ms, codec=codec)
        self._routes: dict[str, Route] = {}
        self._opening = Tasks()
        """Feeds that look up their start. Sends wait for them, so "latest" is before whatever is sent afterwards."""
        self._new_sender = partial(Sender, self._cluster, self._routes, self._opening, codec)
        self._sender = DirectSender(self._cluster, self._routes, self._opening, codec)
        self.direct_lookup = DirectLookup(self._cluster, self._sender.links)
        self.direct_watch = DirectWatch(self._cluster, self._sender.links)
        self.job_lookups = JobLookups(self._cluster, self._sender.links)
        self.key_watches = KeyWatches(self._cluster, self._look_up)
        self._awaited: set[AwaitedSend] = set()
        """Single messages whose senders still wait. Closing does not wait for those that were interrupted."""
        self._buffers: set[SendBuffer] = set()
        self._feeds: set[RecordFeed] = set()
        self._leaving = Tasks()
        """Members of groups whose feeds were closed during an outage."""
        self.background = Tasks()
        """Work that is cancelled when the session closes, such as that of tables."""
        self.transactions = TransactionRunner(self._cluster, self._new_sender)
        self.connect_child: Callable[[], None] | None = None
        """What a worker process has to call before it can use this session's broker, if that is embedded."""
        self.workers: SessionWorkers | None = None
        """Set when the first worker is created."""
        self.is_ctrl_c = watch_for_ctrl_c()

    @property
    def cluster(self) -> ClusterClient:
        """The brokers, and the connections to them."""
        return self._cluster

    @shared_property
    def admin(self) -> Admin:
        """Administration and key lookup. Any thread may get it, and pass its calls to the event loop."""
        from logmq.api.admin.topics import Admin  # noqa: PLC0415 - most programs only send and read

        return Admin(self._cluster, self._routes, self._now_ms, self._has_workers, self.key_watches)

    async def _look_up(self, topic: str, key: bytes) -> Record[Any] | None:
        return await self.admin.get(topic, key)

    def _has_workers(self) -> bool:
        return self.workers is not None and self.workers.are_any_open

    @cached_property
    def conditional_sender(self) -> ConditionalSender:
        """Sends the messages that have a condition."""
        from logmq.api.sending.conditional import ConditionalSender  # noqa: PLC0415 - most programs have none

        return ConditionalSender(self._cluster, self._opening)

    @shared_property
    def fenced_senders(self) -> FencedSenders:
        """The senders for the relays of outboxes. Any thread may get it, and pass its calls to the event loop."""
        from logmq.api.sending.fencing import FencedSenders  # noqa: PLC0415 - most programs have no outbox

        return FencedSenders(self._cluster, self._new_sender)

    async def send_if(self, topic: str, messages: list[Single], condition: Condition) -> Receipt:
        """Send messages that are stored together, if the condition holds; returns the place of the last one."""
        return await self.conditional_sender.send(topic, messages, condition)

    async def resume(self, attempt: DirectAttempt) -> Receipt:
        """Continue after a direct attempt has failed; returns the message's place once it is durable."""
        self._sender.forget(attempt)
        self._sender.take_over(attempt)
        if attempt.awaited is None:
            raise ClientClosed
        return await self._outcome(attempt.awaited)

    async def send(self, topic: str, message: Single) -> Receipt:
        """Send one message; returns its place once it is durable."""
        awaited = message.owner = AwaitedSend(loop=self._loop)
        awaited.waiting_since_s = self._loop.time()
        self._sender.submit(topic, [message])
        receipt = await self._outcome(awaited)
        if not receipt.offset and self.has_set_up(topic):
            await self.repair_topic(topic)
        return receipt

    async def wait_again(self, message: Single) -> Receipt:
        """Wait with a new deadline for a message that its heir has kept under way."""
        awaited = message.owner = AwaitedSend(loop=self._loop)
        awaited.waiting_since_s = self._loop.time()
        self.drop_withdrawn()  # which also sets the timer
        return await self._outcome(awaited)

    def drop_withdrawn(self) -> None:
        """Stop sending the messages whose owners no longer want them."""
        self._sender.drop_withdrawn()

    def has_set_up(self, topic: str) -> bool:
        """Whether this client has given a topic its settings, as for tasks. For any thread."""
        return "admin" in vars(self) and self.admin.restorer.keeps(topic)

    async def repair_topic(self, topic: str) -> None:
        """Call this after sending such a topic's first message, since that may have created it after its deletion.

        The send has succeeded, so a failure is left to a later check.
        """
        with suppress(LogMQError):
            await self.admin.restorer.repair_topic(topic)

    async def _outcome(self, awaited: AwaitedSend) -> Receipt:
        self._awaited.add(awaited)
        try:
            receipt = await awaited
        except asyncio.CancelledError:
            awaited.is_withdrawn = True
            self._sender.drop_withdrawn()
            raise
        finally:
            self._awaited.discard(awaited)
        if receipt is None:
            raise awaited.take_error()
        return receipt

    def buffer(self, codec: ValueCodec, call_soon: Callable[[Callable[[], None]], object] = call) -> SendBuffer:
        """A new buffer. For any thread that passes the `call_soon` with which it reaches the loop."""
        return SendBuffer(codec, self._sender, self._buffers, call_soon)

    def buffer_of(
        self, sender: Sender, codec: ValueCodec, call_soon: Callable[[Callable[[], None]], object]
    ) -> SendBuffer:
        """A new buffer for one of the `fenced_senders`. Closing the session does not wait for its messages."""
        return SendBuffer(codec, sender, set(), call_soon)

    def feed(self, plan: ReadPlan, group: str | None = None, *, auto_commit: bool = True) -> RecordFeed:
        """A new feed, which begins to look up its start."""
        if plan.in_key_order:
            read = partial(self.admin.boundaries, plan.topic)
            return GenerationFeed(self._cluster, plan, self._opening, self._feeds, read)
        if group is None:
            return RecordFeed(self._cluster, plan, self._opening, self._feeds)

        for feed in self._feeds:
            if isinstance(feed, GroupFeed) and (feed.group, feed.plan.topic) == (group, plan.topic):
                feed.make_way()
        return GroupFeed(
            self._cluster, plan, self._opening, self._feeds, group, auto_commit=auto_commit, leaving=self._leaving
        )

    def history_feed(self, plan: ReadPlan, key: bytes, after: LastIs | None = None) -> RecordFeed:
        """A new feed with the messages of one key, which begins to read them."""
        read = partial(self.admin.history, plan.topic, key)
        read_boundaries = partial(self.admin.boundaries, plan.topic)
        return HistoryFeed(self._cluster, plan, self._opening, self._feeds, read, read_boundaries, after)

    def followed_key_feed(self, plan: ReadPlan, key: bytes, after: LastIs | None) -> RecordFeed:
        """A new feed with the messages of one key, which waits for new ones at the end."""
        from logmq.api.reading.followed_key import FollowedKeyFeed  # noqa: PLC0415 - most programs only send and read

        return FollowedKeyFeed(self._cluster, plan, self._opening, self._feeds, self.key_watches, key, after)

    def job_output_feed(
        self, plan: ReadPlan, find_job: Callable[[Admin], Awaitable[Sighting]], after: LastIs | None
    ) -> RecordFeed:
        """A new feed with the messages whose key is a job's uuid, until that job has ended."""
        from logmq.api.reading.job_output import JobOutputFeed  # noqa: PLC0415 - most programs only send and read

        find = partial(find_job, self.admin)
        return JobOutputFeed(self._cluster, plan, self._opening, self._feeds, self.key_watches, find, after)

    def source_of(self, record: Record[Any]) -> tuple[GroupFeed, PartitionCursor]:
        """The feed and cursor that delivered a message. Thread-safe. Raises: TypeError, ValueError, PartitionLost."""
        cursor_id = checked(record, Record, "a consumed message")._cursor_id
        if not cursor_id or isinstance(cursor_id, str):
            raise ValueError("only messages from subscribe(group=...) have an offset to commit")
        for feed in list(self._feeds):
            if isinstance(feed, GroupFeed) and (cursor := feed.cursor(cursor_id, record.partition)) is not None:
                return feed, cursor
        raise PartitionLost(record.topic, record.partition)

    def busy_feeds(self) -> list[GroupFeed]:
        """The subscriptions with a group whose readers are at a message or a batch."""
        return [feed for feed in self._feeds if isinstance(feed, GroupFeed) and feed.current is not None]

    async def close(self, *, flush: bool) -> None:
        """Leave groups and close all connections; with `flush`, after sending what is under way. Raises: SendError."""
        self._sender.is_closing = True
        try:
            if flush:
                flushed = await asyncio.gather(*[one.flush() for one in list(self._buffers)], return_exceptions=True)
                await asyncio.gather(*self._awaited, return_exceptions=True)
                await self.transactions.running.wait()
                for error in filter(None, flushed):
                    raise error
        finally:
            if "conditional_sender" in vars(self):
                await self.conditional_sender.close(flush=flush)
            if "fenced_senders" in vars(self):
                await self.fenced_senders.close()
            await self.background.cancel()
            await self.key_watches.close()
            if "admin" in vars(self):
                await self.admin.restorer.close()
            if self.workers is not None:
                await self.workers.close(is_hurried=not flush)
            await self.transactions.running.cancel()
            self._sender.links.close(lets_finish=flush)
            await self._sender.close()
            for feed in self._feeds:
                if isinstance(feed, GroupFeed):
                    feed.abandon_transactions()
            await asyncio.gather(*[feed.close_soon() for feed in list(self._feeds)], return_exceptions=True)
            await self._leaving.cancel()
            await self._opening.cancel()
            await self._cluster.close()

    def discard(self) -> None:
        """Free the connections and the thread of a session whose event loop was closed without ending its tasks."""
        self._cluster.discard()
        if self.workers is not None:
            self.workers.end_lock_thread()


class ClientSessions:
    """One session for each event loop that uses a client.

    A session ends with `asyncio.run`. A bare `loop.close()` tells nobody, so it is noticed when the next loop comes.
    """

    def __init__(
        self, new_session: Callable[[], ClientSession], closed: Callable[[], ClientClosed] = ClientClosed
    ) -> None:
        self._new_session = new_session
        self._closed = closed
        self._by_loop: dict[
            asyncio.AbstractEventLoop, tuple[ClientSession, asyncio.Future[bool], asyncio.Task[None]]
        ] = {}
        self.is_closed = False
        self.on_close: list[Callable[[], object]] = []
        """What else has to be closed with them."""

    def current(self) -> ClientSession:
        """The session of the running loop. Raises: ClientClosed."""
        if self.is_closed:
            raise self._closed()
        loop = asyncio.get_running_loop()
        if loop not in self._by_loop:
            self._discard_closed_loops()
            session = self._new_session()
            closing = loop.create_future()
            keeper = abandonable(loop.create_task(self._keep(session, closing), name="logmq-client"))
            keeper.add_done_callback(lambda _: self._by_loop.pop(loop))
            self._by_loop[loop] = session, closing, keeper
        return self._by_loop[loop][0]

    async def close(self, *, flush: bool) -> None:
        """Close all sessions, and wait for that of the running loop. Raises: SendError."""
        _, closing, keeper = self._by_loop.get(asyncio.get_running_loop(), (None, None, None))
        if closing is not None:
            begin_closing(closing, flush)
        self.close_soon()
        if keeper is not None:
            await keeper

    def close_soon(self) -> None:
        """Close all sessions in the background. For any thread."""
        self.is_closed = True
        while self.on_close:
            self.on_close.pop()()
        self._discard_closed_loops()
        for loop, (_, closing, _) in list(self._by_loop.items()):
            with suppress(RuntimeError):  # the loop is closed
                loop.call_soon_threadsafe(begin_closing, closing, True)

    def _discard_closed_loops(self) -> None:
        for loop in list(self._by_loop):
            if loop.is_closed() and (entry := self._by_loop.pop(loop, None)) is not None:
                entry[0].discard()

    @staticmethod
    async def _keep(session: ClientSession, closing: asyncio.Future[bool]) -> None:
        try:
            flush = await closing
        except asyncio.CancelledError:  # `asyncio.run` is ending
            await session.close(flush=not session.is_ctrl_c())
            raise
        try:
            await session.close(flush=flush)
        except asyncio.CancelledError:  # nobody waits for `close_soon`, so `asyncio.run` may end halfway through
            await session.close(flush=False)
            raise


def begin_closing(closing: asyncio.Future[bool], flush: bool) -> None:
    """Wake the task that closes a session. The first call decides whether it flushes."""
    if not closing.done():
        closing.set_result(flush)
