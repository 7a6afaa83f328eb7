"""The topic in which a queue stores the results and records of its jobs, and which of those records count.

storing/stored_ends.py draws the messages of this topic.
"""

from collections.abc import AsyncGenerator, Collection
from contextlib import aclosing, suppress
from operator import attrgetter

from msgspec import Struct
from msgspec.structs import replace

from logmq.broker.queue_topics import results_topic
from logmq.broker.queues.core.queue import Queue
from logmq.broker.queues.records.job_index import IndexedLog, JobIndex
from logmq.broker.queues.state.values import RESULTS_LOG
from logmq.broker.queues.storing.stored_ends import (
    StoredEnd,
    keys_of,
    stored_end_of,
)
from logmq.errors import Damaged, LogMQError, TopicExists, UnknownTopic
from logmq.limits import (
    JOB_RESULT_SIZE_MAX,
    KIB,
)
from logmq.model import Format, TopicMetadata, TopicPartition
from logmq.records.records import BatchRecord, encode
from logmq.storage.calls import all_stored
from logmq.storage.engine import Append
from logmq.wire.job_records import JobRecord
from logmq.wire.jobs import JobId

BATCH_SIZE = 64 * KIB
BATCH_COUNT = 100
"""The limits of one batch. They are small, because a lookup reads a whole batch."""


class FoundEnd(Struct, frozen=True, gc=False):
    """A message of the results topic, with its offset there."""

    offset: int
    end: StoredEnd


class ResultsTopic:
    """The results topic of one queue, which need not exist yet. Not thread-safe."""

    def __init__(self, queue: Queue) -> None:
        self.name = results_topic(queue.state.group, queue.state.topic)
        self._queue = queue
        self._state = queue.state
        self._logs = queue.context.logs
        self._index: JobIndex | None = None
        """None until `index_of` is first called."""

    # -- writing -------------------------------------------------------------------------------------------------------

    async def open(self) -> TopicMetadata:
        """The results topic, which is created if it does not exist."""
        topics = self._logs.topics
        with suppress(UnknownTopic):
            return await topics.find(self.name)
        settings = {
            "cleanup.policy": "delete",
            "retention.ms": str(self._queue.settings.result_retention_ms),
            "retention.bytes": "none",
            "max.message.bytes": str(JOB_RESULT_SIZE_MAX + BATCH_SIZE),
        }
        with suppress(TopicExists):  # it may have been created meanwhile
            await topics.create(self.name, format=Format.BATCH, partition_count=1, overrides=settings)
        return await topics.find(self.name)

    async def append_batch(self, messages: list[BatchRecord]) -> int:
        """Append messages to the results topic as one batch, and return the offset of the first."""
        time_ms = max([message.timestamp_ms for message in messages])
        partition = TopicPartition(self.name, 0)
        append = Append(
            partition,
            encode(messages),
            starts=(0,),
            offsets=(0,),
            offset_count=len(messages),
            timestamp_ms=time_ms,
            is_outcome=True,
        )
        (appended,) = all_stored(await self._logs.records.append([append]))
        return appended.first_offset

    async def _store_table(self, key: bytes, table: bytes) -> int:
        """Append a table of the index to the results topic, and return its offset."""
        return await self.append_batch([BatchRecord(0, self._queue.context.clock.now_ms(), key, table)])

    # -- reading -------------------------------------------------------------------------------------------------------

    def index_of(self, topic: TopicMetadata) -> JobIndex:
        """The index of the results topic. A new index replaces it if the topic has been recreated."""
        if self._index is None or self._index.log.generation != topic.id:
            if self._index is not None:
                self._index.is_replaced = True
            log = IndexedLog(
                topic,
                partition=0,
                number=RESULTS_LOG,
                generation=topic.id,
                keys_of=keys_of,
                store_table=self._store_table,
            )
            self._index = JobIndex(self._queue, log)
        return self._index

    async def close_full_block(self) -> None:
        """Let the index close its open block, if that block is full."""
        if self._index is not None and self._index.is_block_full:
            with suppress(LogMQError):  # the next lookup tries again
                await self._index.catch_up()

    async def stored_ends(self, key: str | JobId) -> AsyncGenerator[FoundEnd]:
        """Yield the offset and content of each unexpired record in the results topic for a job's uuid or id."""
        try:
            index = self.index_of(await self._logs.topics.find(self.name))
        except UnknownTopic:
            return
        expired_ms = self.expired_ms()  # once, or a record that is read early could outlive a newer one
        async with aclosing(index.messages_of(key)) as blocks:
            async for messages in blocks:
                for message in messages:
                    end = stored_end_of(message)
                    if end is not None and self.is_kept(end, expired_ms):
                        yield FoundEnd(message.offset, end)

    async def last_record_of(self, id: JobId) -> JobRecord | None:
        """The newest record that the topic has of a job, even if that has expired. Raises: Damaged, Unavailable."""
        try:
            index = self.index_of(await self._logs.topics.find(self.name))
        except UnknownTopic:
            return None

        ends: list[StoredEnd] = []
        async with aclosing(index.messages_of(id)) as blocks:
            async for messages in blocks:
                ends += filter(None, [stored_end_of(message, accepts_copy=True) for message in messages])
                if any(end.version == self._state.version for end in ends):
                    break
        # A copy may follow the records of a later job with the same id, which has a later version.
        return max(ends, key=attrgetter("version")).record if ends else None

    async def last_stored(
        self, uuids: Collection[str], damage: list[Damaged], *, with_results: bool
    ) -> dict[str, FoundEnd]:
        """By uuid, the newest record that the results topic has for each of these jobs, with its offset.

        Expired records and copies count too. Unreadable ranges are added to `damage`.
        """
        try:
            index = self.index_of(await self._logs.topics.find(self.name))
        except UnknownTopic:
            return {}

        found: dict[str, FoundEnd] = {}
        async for message in index.messages_of_uuids(uuids, damage):
            end = stored_end_of(message, accepts_copy=True)
            if end is None or end.record is None:
                continue
            uuid = end.record.uuid
            if uuid is None or uuid not in uuids:  # the index compares only hashes
                continue

            if uuid not in found or end.replaces(found[uuid].end, self._state.version):
                if not with_results:
                    end = replace(end, result=None)
                found[uuid] = FoundEnd(message.offset, end)
        return found

    # -- which records count -------------------------------------------------------------------------------------------

    def expired_ms(self) -> int:
        """The time up to which records have expired."""
        return self._queue.context.clock.now_ms() - self._queue.settings.result_retention_ms

    def is_kept(self, end: StoredEnd, expired_ms: int) -> bool:
        """Whether a record may be shown: it has not expired, and the queue's settings ask for it."""
        return end.time_ms > expired_ms and self.is_wanted(end) and not self.is_only_counted(end)

    @property
    def only_counts(self) -> bool:
        """Whether the queue is that of an event handler and keeps no records, so that they are only counted."""
        return self._state.summary.handler is not None and not self._queue.settings.keeps_records

    def is_only_counted(self, end: StoredEnd) -> bool:
        """Whether a record was made only for the summary, and so is neither stored in the topic nor shown."""
        return end.result is None and self.only_counts

    def is_wanted(self, end: StoredEnd) -> bool:
        """False for the record of a message that calls no task and has no result, if the queue records only tasks."""
        if end.result is not None or end.record is None or end.record.task is not None:
            return True
        # Without that time, the message may have been unreadable, and so may have called a task.
        return end.record.enqueued_ms is None or not self._queue.settings.records_only_tasks
