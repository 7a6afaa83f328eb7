"""The topic in which a queue keeps its bundles. It is internal, so only the broker can change it."""

from contextlib import suppress

from logmq.broker.queues.bundles.needed import old_after_ms
from logmq.broker.queues.core.queue import Queue
from logmq.broker.queues.messages.bundle import Bundle, encode_bundle
from logmq.broker.queues.state.values import BundlePlace
from logmq.config.ignored_settings import parse_overrides
from logmq.errors import Damaged, TopicExists, UnknownTopic
from logmq.limits import BUNDLE_RETENTION_MIN_MS, RETAINED_SEGMENTS
from logmq.model import Bounds, Format
from logmq.records.records import BatchRecord, encode
from logmq.storage.calls import all_stored
from logmq.storage.engine import Append


class BundlesTopic:
    """One queue's topic of bundles, which does not exist until a message is copied. Not thread-safe."""

    __slots__ = ("_logs", "_partition", "_queue", "name")

    def __init__(self, queue: Queue) -> None:
        self._queue = queue
        self._logs = queue.context.logs
        self._partition = queue.context.queue_reader.bundles_partition
        self.name = self._partition.topic

    @property
    def exists(self) -> bool:
        """Whether the topic has been created."""
        return self.name in self._logs.topics.by_name

    @property
    def retention_ms(self) -> int:
        """The age at which a bundle expires. Raises: UnknownTopic."""
        return max(BUNDLE_RETENTION_MIN_MS, old_after_ms(self._queue.topic()))

    async def open(self) -> None:
        """Create the topic, or bring its settings up to date. Raises: Damaged, DiskFull, Unavailable."""
        topics = self._logs.topics
        settings = {"cleanup.policy": "delete", "retention.ms": str(self.retention_ms), "retention.bytes": "none"}
        if self.exists:
            values = parse_overrides(settings)
            if topics.get(self.name).overrides != values:
                await topics.store_settings(self.name, values, [])
            return

        places = [place for jobs in self._queue.state.partitions.values() for place in jobs.bundles]
        if places:  # its files are missing, and a new topic would be in their way
            raise Damaged(str(self._partition), min([place.offset for place in places]), self._queue.state.bundles_end)
        with suppress(TopicExists):  # an earlier coordinator may have created it a moment ago
            await topics.create(self.name, format=Format.BATCH, partition_count=1, overrides=settings, internal=True)

    async def append(self, bundle: Bundle) -> BundlePlace:
        """Store a bundle. Durability: when it returns, even with a sync interval. Raises: DiskFull, Unavailable."""
        now_ms = self._queue.context.clock.now_ms()
        value = encode_bundle(bundle)
        append = Append(
            self._partition,
            encode([BatchRecord(0, now_ms, None, value)]),
            starts=(0,),
            offsets=(0,),
            offset_count=1,
            timestamp_ms=now_ms,
            is_follow_up=True,  # on a full disk, the copy may be what makes room, but results come first
            begins_segment=self._has_aging_segment(now_ms),
        )
        (appended,) = all_stored(await self._logs.records.append([append]))
        await self._logs.sync_acknowledged([self._partition])
        return bundle.place(value, offset=appended.first_offset, time_ms=now_ms)

    def _has_aging_segment(self, now_ms: int) -> bool:
        """Whether a new bundle would keep much older ones in the last segment, as after a long stop."""
        if not self._logs.alone:  # a cluster has no segments
            return False
        last_append_ms = self._logs.records.statistics(self._partition).last_append_ms or now_ms
        return now_ms - last_append_ms > self.retention_ms // RETAINED_SEGMENTS

    async def bounds(self) -> Bounds:
        """Where the topic begins and ends now. Raises: UnknownTopic, Unavailable."""
        await self._logs.refresh_bounds([self._partition])
        return self._logs.records.bounds(self._partition)

    async def trim(self, offset: int) -> None:
        """Delete the bundles before an offset. Raises: UnknownTopic, Unavailable."""
        await self._logs.records.trim(self._partition, offset)

    async def drop(self) -> None:
        """Delete the topic, if it exists. Raises: Unavailable."""
        with suppress(UnknownTopic):
            if self.exists:
                await self._logs.topics.drop(self.name, internal=True)
