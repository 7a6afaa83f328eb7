"""The topics and their records, on whichever broker they are: what every feature of the broker builds on."""

import asyncio
from collections.abc import Callable, Iterable
from contextlib import suppress

from logmq.broker.cluster import ClusterAccess
from logmq.broker.compressor import CompressingStore, Compressor
from logmq.broker.key_layouts import KeyLayouts
from logmq.broker.topics import Topics
from logmq.errors import InternalTopic, KeyMissing, NotLeader, OffsetOutOfRange
from logmq.limits import DECOMPRESSED_SIZE_MAX, READ_SIZE, TRANSIT_SIZE_MAX
from logmq.model import BUNDLES_TOPIC_PREFIX, INTERNAL_TOPICS, Format, TopicMetadata, TopicPartition
from logmq.records import batches
from logmq.records.compression import CannotDecompress, is_small
from logmq.records.records import MalformedRecord, decode
from logmq.runtime.transit import Transit
from logmq.storage.engine import Inspectable, LedRecords, LogStore, RecordStore


class TopicLogs:
    """Topics, records and leaders. It knows nothing of groups, transactions, queues or streams. Not thread-safe."""

    def __init__(self, store: LogStore, topics: Topics, cluster: ClusterAccess) -> None:
        """`store` is this broker's own."""
        self._own_store = store
        self._routed = cluster.routed
        self.alone = cluster.routed is None
        """Whether this is a single broker rather than a member of a cluster."""
        self.cluster = cluster
        """Which brokers there are, and who leads what."""
        self.topics = topics
        """Their names and settings. To drop one with all that depends on it, call `BrokerCore.drop_topic`."""
        self.compressor = Compressor(cluster.routed or store, topics)
        """Applies `compression.type` to all that is appended to `records`."""
        self.key_layouts = KeyLayouts(store, topics, cluster, self.compressor)
        """Keeps writes in order while keys move to other partitions."""
        self.records: RecordStore = CompressingStore(cluster.routed or store, self.compressor)
        """The records of all partitions. Call `check_producible` before appending a client's records."""
        self.led: LedRecords = store
        """The records of partitions that this broker leads; for any other the result is NotLeader."""
        self.store: Inspectable = store
        """Statistics and health of this broker's own store."""
        self.has_sync_interval = self.alone and topics.config.sync.interval_ms is not None
        """Whether records are acknowledged before readers can see them."""
        self.sync_acknowledged = store.sync_acknowledged
        """Call it before judging a position that a client may have from a receipt, or acting on all records."""
        self.acknowledged_end = store.acknowledged_end
        """A read that does not wait, and has found no more records before this offset, has to sync and read again."""
        self.may_have_unsynced = store.may_have_unsynced
        """Whether a lookup of a key in a partition has to sync first."""
        self.key_storage = store.key_storage
        """For the indexes of the partitions that this broker leads."""
        self.epochs = store.epochs
        """The current epoch, and where the earlier ones ended."""
        memory_size = topics.config.memory_bytes
        transit_size = TRANSIT_SIZE_MAX if memory_size is None else memory_size // 8
        self.transit = Transit(
            transit_size,
            topics.config.kafka_receive_queue_size_bytes,
            asyncio.get_running_loop(),
            is_storage_behind=lambda: self.records.backpressure() is not None,
        )
        """The memory for requests, responses and results."""

    @property
    def epoch_for_event_ids(self) -> int | None:
        """The epoch that live streams add to their ids, if any.

        A cluster is in epoch 0 until it loses data.
        """
        if self.epochs.current or not self.alone:
            return self.epochs.current
        return None

    # -- leaders -----------------------------------------------------------------------------------------------------

    def check_leader(self, partition: TopicPartition) -> None:
        """Check that this broker leads a partition, for requests that only a leader may answer. Raises: NotLeader."""
        if self._routed is not None and not self._own_store.leads(partition):
            raise NotLeader(str(partition))

    def leads_all(self, partitions: Iterable[TopicPartition]) -> bool:
        """Whether this broker leads all of these, so that `bounds` is up to date without asking other brokers."""
        return self._routed is None or all(map(self._own_store.leads, partitions))

    async def refresh_bounds(self, partitions: Iterable[TopicPartition]) -> None:
        """Fetch current bounds and statistics of partitions led by other brokers, one call per broker.

        Raises: NotLeader, Unavailable.
        """
        if self._routed is not None:
            await self._routed.refresh_bounds(partitions)

    def compaction_version(self, partition: TopicPartition) -> int | None:
        """The last known `Bounds.compaction_version`, if any. A cache notes it before the read that it will keep."""
        try:
            return self.records.bounds(partition).compaction_version
        except NotLeader:
            return None

    def has_one_leader(self, partitions: Iterable[TopicPartition]) -> bool:
        """Whether appends to all of these can be atomic."""
        return self._routed is None or self._routed.has_one_leader(partitions)

    # -- records -----------------------------------------------------------------------------------------------------

    def awaits_sync(self, partition: TopicPartition, offset: int) -> bool:
        """Whether the record at an offset is acknowledged, but readers may need a sync to see it."""
        return offset < self.acknowledged_end(partition) and offset >= self.led.bounds(partition).last_stable_offset

    async def make_visible(self, partition: TopicPartition, offset: int) -> None:
        """Sync early if the record at an offset is acknowledged, but waits for the sync interval."""
        if self.awaits_sync(partition, offset):
            await self.sync_acknowledged([partition])

    def check_producible(self, partition: TopicPartition, *, keyed: bool = False) -> TopicMetadata:
        """The topic of a partition that clients may write to; `keyed` means that the caller checks the records' keys.

        Raises: InvalidTopicName, UnknownTopic, UnknownPartition, InternalTopic, KeyMissing.
        """
        topic = self.topics.check_partition(partition)
        if topic.name in INTERNAL_TOPICS or topic.name.startswith(BUNDLES_TOPIC_PREFIX):  # `internal`, without a call
            raise InternalTopic(topic.name)
        if not keyed and topic.settings.is_compacted:
            raise KeyMissing(topic.name)
        return topic

    async def choose_format(self, topic: TopicMetadata, needs_keys: Callable[[TopicMetadata], bool]) -> TopicMetadata:
        """Return the topic, converted to a batch topic if it is still unused and its first records need keys.

        `needs_keys` is called only while the topic can be converted. Raises: as `Conversions.prepare_for_keys`.
        """
        conversions = self.topics.conversions
        if conversions.may_take_keys(topic) and needs_keys(topic):
            return await conversions.prepare_for_keys(topic.name)
        return topic

    async def trim(self, partition: TopicPartition, offset: int) -> int:
        """Delete the records before `offset`; returns the new log start offset.

        Raises: UnknownTopic, UnknownPartition, InternalTopic, Unavailable.
        """
        self.check_producible(partition, keyed=True)
        return await self.records.trim(partition, offset)

    async def find_timestamp(self, partition: TopicPartition, timestamp_ms: int) -> tuple[int, int]:
        """Offset and timestamp of the first record at or after `timestamp_ms`; -1 and -1 if there is none.

        Records of a plain topic have no timestamp; the time of their commit counts, to the precision of an index
        entry. For a batch without times it is the time at which it arrived.

        Raises: UnknownTopic, UnknownPartition, Damaged, Unavailable.
        """
        while True:
            offset = await self.records.find_timestamp(partition, timestamp_ms)
            try:
                return await self._find_from(partition, offset, timestamp_ms)
            except OffsetOutOfRange as error:  # records were deleted during the search
                if error.log_start_offset <= offset:
                    raise

    async def _find_from(self, partition: TopicPartition, offset: int, timestamp_ms: int) -> tuple[int, int]:
        if offset >= self.records.bounds(partition).high_watermark:
            return -1, -1
        if self.topics.get(partition.topic).format is Format.PLAIN:
            chunk = await self.records.read(partition, offset, 1)
            times = [mark.timestamp_ms for mark in chunk.marks if mark.offset > offset]
            return offset, times[0] if times else timestamp_ms
        return await self._find_record(partition, offset, timestamp_ms)

    async def find_largest_timestamp(self, partition: TopicPartition) -> tuple[int, int]:
        """Offset and timestamp of the first record with the largest timestamp; -1 and -1 if the partition is empty.

        The last append usually has the largest timestamp. But producers set timestamps, so a larger one may lie
        anywhere before it. Raises: as `find_timestamp`.
        """
        largest_ms = self.records.statistics(partition).last_append_ms or 0
        step = 1
        while await self._has_timestamp(partition, largest_ms + step):
            largest_ms += step
            step *= 2
        while step := step // 2:
            if await self._has_timestamp(partition, largest_ms + step):
                largest_ms += step

        offset, timestamp_ms = await self.find_timestamp(partition, largest_ms)
        if offset >= 0:
            return offset, timestamp_ms
        # The index still has the time of a record that was deleted or compacted away.
        return await self._scan_for_largest_timestamp(partition)

    async def _scan_for_largest_timestamp(self, partition: TopicPartition) -> tuple[int, int]:
        largest = -1, -1
        offset = self.records.bounds(partition).log_start_offset
        while True:
            try:
                chunk = await self.records.read(partition, offset, READ_SIZE, uncommitted=True)
            except OffsetOutOfRange as error:  # records were deleted during the scan
                if error.log_start_offset <= offset:
                    raise
                largest = -1, -1
                offset = error.log_start_offset
                continue
            if not chunk.data or chunk.is_plain(self.topics.get(partition.topic)):
                return largest
            largest = await asyncio.to_thread(_largest_timestamp, chunk.data, offset, largest)
            offset = chunk.next_offset

    async def _has_timestamp(self, partition: TopicPartition, timestamp_ms: int) -> bool:
        """Whether there is a record of this time or later."""
        found = await self.records.find_timestamp(partition, timestamp_ms)
        return found < self.records.bounds(partition).high_watermark

    async def _find_record(self, partition: TopicPartition, offset: int, timestamp_ms: int) -> tuple[int, int]:
        while (chunk := await self.records.read(partition, offset, READ_SIZE, uncommitted=True)).data:
            if is_small(chunk.data, READ_SIZE):
                found = _first_record_at(chunk.data, offset, timestamp_ms)
            else:
                found = await asyncio.to_thread(_first_record_at, chunk.data, offset, timestamp_ms)
            if found is not None:
                return found
            offset = chunk.next_offset
        return -1, -1


def _largest_timestamp(data: bytes, offset: int, largest: tuple[int, int]) -> tuple[int, int]:
    """Offset and timestamp of the first record with the largest timestamp, in some batches from `offset` on.

    `largest` is the result for the batches before these.
    """
    for position, header in batches.headers(data):
        if header.max_timestamp_ms <= largest[1] and header.is_dated:
            continue
        with suppress(MalformedRecord, CannotDecompress):  # no reader gets these records
            for record in decode(data[position : position + header.size], DECOMPRESSED_SIZE_MAX):
                if record.offset >= offset and record.timestamp_ms > largest[1]:
                    largest = record.offset, record.timestamp_ms
    return largest


def _first_record_at(data: bytes, offset: int, timestamp_ms: int) -> tuple[int, int] | None:
    """Offset and timestamp of the first record at or after `timestamp_ms`, in some batches from `offset` on.

    A batch that cannot be read counts with the time in its header. Returns None if no record is that late.
    """
    for position, header in batches.headers(data):
        if header.max_timestamp_ms < timestamp_ms and header.is_dated:
            continue
        first_offset = max(offset, header.base_offset)  # the log may start inside the batch
        if header.base_timestamp_ms < 0 and header.max_timestamp_ms >= timestamp_ms:
            return first_offset, header.max_timestamp_ms
        try:
            for record in decode(data[position : position + header.size], DECOMPRESSED_SIZE_MAX):
                if record.offset >= offset and record.timestamp_ms >= timestamp_ms:
                    return record.offset, record.timestamp_ms
        except MalformedRecord, CannotDecompress:
            return first_offset, header.max_timestamp_ms
    return None
