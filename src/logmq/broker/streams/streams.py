"""All durable streams of the broker: finding, deleting, expiring."""

import asyncio
from collections.abc import Awaitable, Callable
from functools import partial
from weakref import WeakValueDictionary

import msgspec

from logmq.broker.streams.refusals import DeletedStream, OffsetGone, UnknownStream
from logmq.broker.streams.state import DurableStream, Row
from logmq.broker.streams.table import TABLE, StreamTable
from logmq.broker.tables.coordinators import Coordinators
from logmq.broker.topic_logs import TopicLogs
from logmq.diagnostics.log_relay import logger
from logmq.diagnostics.problems import ProblemKind
from logmq.errors import LogMQError, NotLeader, UnknownTopic
from logmq.limits import STREAM_EXPIRY_INTERVAL_S
from logmq.model import TopicMetadata, TopicPartition
from logmq.runtime.clock import Clock
from logmq.storage.engine import LogStore, Node

_log = logger(__name__)


class Streams:
    """Most methods need a stream from `find` or `create`, and work only on the broker that leads the table."""

    def __init__(
        self, logs: TopicLogs, store: LogStore, drop_topic: Callable[[str], Awaitable[None]], clock: Clock
    ) -> None:
        """`store` must be this broker's own."""
        self.logs = logs
        self.drop_topic = drop_topic
        """Deletes a topic with all that depends on it."""
        self._store = store
        self._clock = clock
        self._changing: WeakValueDictionary[str, asyncio.Lock] = WeakValueDictionary()
        self.coordinators = Coordinators(
            store,
            logs.topics,
            TABLE,
            self._load,
            table_of=lambda table: table,
            router=logs.cluster.router,
            loads_in_background=True,
        )

    async def _load(self, partition: TopicPartition) -> StreamTable:
        """Read the table, and finish what a crash interrupted."""
        table = StreamTable(self._store, partition, self.logs, self._clock)
        await table.load()
        for stream in table:
            if stream.row.deleted and self._topic_or_none(stream) is not None:
                await self.drop_topic(stream.name)
        table.expiring = asyncio.ensure_future(self._expire())
        return table

    @property
    def table(self) -> StreamTable:
        """The state of all streams. Raises: NotLeader: another broker has it by now."""
        table = self.coordinators.all().get(0)
        if table is None:
            raise NotLeader(f"{TABLE}/0")
        return table

    async def forward[T](self, there: Callable[[Node], Awaitable[T]], *, once: bool) -> T | None:
        """Call `there` with the broker that leads the table; returns None without calling it if that is this one.

        Waits while nobody leads it. With `once`, never resends what may have been carried out.
        Raises: NotLeader, DiskFull, Unavailable, and what `there` raises.
        """
        router = self.coordinators.router
        if router is None:
            return None
        await self.coordinators.create_topic()

        async def here() -> None:
            return None

        return await router.at_leader(self.coordinators.partition_of(0), here, there, once=once)

    def now_ms(self) -> int:
        """The time."""
        return self._clock.now_ms()

    async def open(self) -> None:
        """Wait until the table is loaded; it is created if necessary. Raises: DiskFull, Unavailable, NotLeader."""
        await self.coordinators.open()
        await self.coordinators.wait_for(0)

    # -- finding -----------------------------------------------------------------------------------------------------

    async def find(self, name: str, *, touch: bool = True) -> DurableStream:
        """The stream; `touch` restarts its idle time. Raises: UnknownStream, DeletedStream."""
        await self.open()
        stream = await self.current(name)
        if stream is None:
            raise UnknownStream(name)
        if stream.row.deleted:
            raise DeletedStream(name)
        await self.logs.refresh_bounds([TopicPartition(name, 0)])
        if touch:
            stream.touched_ms = self.now_ms()
        return stream

    async def current(self, name: str) -> DurableStream | None:
        """The stream with this name. One that has expired, or whose topic was dropped, is removed instead.

        Raises: TableIncomplete: there is a topic of this name, which unreadable rows may have made a stream.
        """
        stream = self.table.get(name)
        if name in self.logs.topics.names() and (stream is None or self._topic_or_none(stream) is None):
            self.table.check_complete()
        if stream is None or stream.row.deleted:
            return stream
        if self._topic_or_none(stream) is None or stream.is_expired(self.now_ms()):
            async with self.lock(name):
                if self.table.get(name) is stream and not stream.row.deleted:
                    await self._remove(stream)
        return self.table.get(name)

    def has(self, stream: DurableStream) -> bool:
        """Whether this is still the current state of the stream."""
        return any(table.get(stream.name) is stream for table in self.coordinators.all().values())

    def _topic_or_none(self, stream: DurableStream) -> TopicMetadata | None:
        try:
            topic = self.logs.topics.get(stream.name)
        except UnknownTopic:
            return None
        return topic if topic.log_ids[0] == stream.row.log_id else None

    def topic(self, stream: DurableStream) -> TopicMetadata:
        """The topic of the stream. Raises: UnknownStream: it was dropped."""
        topic = self._topic_or_none(stream)
        if topic is None or stream.row.deleted:
            raise UnknownStream(stream.name)
        return topic

    def start(self, stream: DurableStream) -> int:
        """The offset of the first remaining record, as clients count. Raises: UnknownStream: it was dropped."""
        self.topic(stream)
        return self.logs.records.bounds(TopicPartition(stream.name, 0)).log_start_offset + stream.row.base

    def end(self, stream: DurableStream) -> int:
        """The offset after its last record, as clients count. Raises: UnknownStream: it was dropped."""
        self.topic(stream)
        return self.logs.records.bounds(TopicPartition(stream.name, 0)).last_stable_offset + stream.row.base

    def acknowledged_end(self, stream: DurableStream) -> int:
        """With a sync interval, the offset after its last acknowledged record, as clients count."""
        return self.logs.acknowledged_end(TopicPartition(stream.name, 0)) + stream.row.base

    async def sync(self, stream: DurableStream) -> None:
        """Let readers see all that was acknowledged in a stream. Raises: Unavailable."""
        await self.logs.sync_acknowledged([TopicPartition(stream.name, 0)])

    def epoch_at(self, stream: DurableStream, offset: int) -> int:
        """The epoch in which the stream reached an offset; 0 if it has just been deleted."""
        topic = self._topic_or_none(stream)
        return 0 if topic is None else self.logs.epochs.epoch_of(offset - stream.row.base, topic, 0)

    def check_not_lost(self, stream: DurableStream, offset: int, epoch: int) -> None:
        """Check that the stream still has what led to an offset in this epoch. Raises: OffsetGone."""
        if epoch == 0 and self.logs.alone:  # there it means unknown, while a cluster begins in epoch 0
            return
        end = self.logs.epochs.end_of(epoch, self.topic(stream), 0)
        if end is not None and offset - stream.row.base > end.offset:
            raise OffsetGone("the stream has lost data before this offset, as in a restore; read it from -1 again")

    def lock(self, name: str) -> asyncio.Lock:
        """The lock for creating or deleting the stream with this name."""
        return self._changing.setdefault(name, asyncio.Lock())

    # -- deleting ----------------------------------------------------------------------------------------------------

    async def delete(self, name: str) -> None:
        """Delete a stream and its records. If it has forks, its name stays taken until they are deleted.

        Durability: it stays deleted after a power cut when this returns. Raises: UnknownStream, DeletedStream.
        """
        await self.find(name, touch=False)
        async with self.lock(name):
            stream = self.table.get(name)
            if stream is not None and not stream.row.deleted:
                await self._remove(stream)

    async def _remove(self, stream: DurableStream) -> None:
        # The topic goes first: a crash can only leave a row without a topic, which is removed when found.
        if self._topic_or_none(stream) is not None:
            await self.drop_topic(stream.name)
        if self.table.fork_count(stream):
            await self.table.write([msgspec.structs.replace(stream.row, deleted=True)])
            return
        gone = [msgspec.structs.replace(stream.row, gone=True)]
        while (source := self._source_left_over(gone[-1])) is not None:
            gone.append(msgspec.structs.replace(source.row, gone=True))
        await self.table.write(gone)

    def _source_left_over(self, row: Row) -> DurableStream | None:
        """The deleted source of this stream, if this is its last fork."""
        source = None if row.fork is None else self.table.get(row.fork.source)
        if source is None or row.fork is None or source.row.log_id != row.fork.source_log_id:
            return None
        return source if source.row.deleted and self.table.fork_count(source) == 1 else None

    async def _expire(self) -> None:
        """Remove expired streams for as long as the broker runs."""
        while True:
            await asyncio.sleep(STREAM_EXPIRY_INTERVAL_S)
            for stream in self.table:
                try:
                    await self.current(stream.name)
                except LogMQError as error:
                    _log.warning("cannot delete an expired stream", extra={"stream": stream.name, "reason": str(error)})
                    message = f"cannot delete the expired stream {stream.name}: {error}"
                    lasts = partial(self.has, stream)
                    self._store.metrics.problems.report(
                        ProblemKind.RETENTION, message, f"stream {stream.name}", tolerated=2, lasts=lasts
                    )
