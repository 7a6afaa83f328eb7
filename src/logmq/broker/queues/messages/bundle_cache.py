"""Reads bundles from their topics, and keeps those that were used last."""

import msgspec

from logmq.broker.consuming.chunks import read
from logmq.broker.queues.messages.bundle import Bundle, Section, decode_bundle
from logmq.broker.queues.messages.window import Positions, Window
from logmq.broker.queues.state.values import BundlePlace
from logmq.broker.topic_logs import TopicLogs
from logmq.errors import Damaged, OffsetOutOfRange, UnknownTopic
from logmq.limits import BUNDLE_CACHE_SIZE
from logmq.model import Format, TopicMetadata, TopicPartition
from logmq.records import batches
from logmq.records.batches import HEADER_SIZE
from logmq.records.records import decode_body
from logmq.storage.engine import Chunk

_SIZE_PER_MESSAGE = 50
"""The memory for a message's offset."""


class LoadedBundle:
    """A bundle that has been read, with a window on the section that was used last."""

    def __init__(self, bundle: Bundle, place: BundlePlace) -> None:
        self.bundle = bundle
        self.place = place
        """With the range of all its messages."""
        self.size = sum([len(one.data) + _SIZE_PER_MESSAGE * len(one.offsets) for one in bundle.sections])
        self._last: tuple[Section, Window] | None = None

    def window_on(self, section: Section, topic: TopicMetadata) -> Window:
        """A window on one of its sections. The window's gaps say nothing about `topic`, so no reader may cache it."""
        if self._last is None or self._last[0] is not section:
            chunk = Chunk(section.offsets[0], section.offsets[-1] + 1, section.data, (), Format.BATCH)
            self._last = section, Window(topic, chunk, Positions())
        return self._last[1]


async def read_bundle(logs: TopicLogs, partition: TopicPartition, offset: int) -> LoadedBundle:
    """Read the bundle at an offset of a topic of bundles. Raises: Damaged, also if there is none; Unavailable."""
    missing = Damaged(str(partition), offset, offset + 1)
    try:
        topic = await logs.topics.find(partition.topic)
        chunk = await read(logs, partition, offset, 1)  # the size 1 asks for just one batch
    except UnknownTopic, OffsetOutOfRange:
        raise missing from None
    if not chunk.data or chunk.is_plain(topic):
        raise missing

    header = batches.header_at(chunk.data, 0)
    if header.base_offset != offset or header.record_count != 1 or header.compression:
        raise missing
    (record,) = decode_body(header, chunk.data[HEADER_SIZE : header.size])
    value = record.value or b""
    try:
        bundle = decode_bundle(value)
    except msgspec.DecodeError:
        raise missing from None
    return LoadedBundle(bundle, bundle.place(value, offset=offset, time_ms=record.timestamp_ms))


class BundleCache:
    """The bundles that the queues of a broker have used last. Not thread-safe."""

    def __init__(self) -> None:
        self._bundles: dict[tuple[str, int, int], LoadedBundle] = {}
        """By topic, offset and checksum, the least recently used first."""
        self._size = 0

    async def load(self, logs: TopicLogs, partition: TopicPartition, place: BundlePlace) -> LoadedBundle | None:
        """The bundle at a place; None if it is missing or damaged, or another is there. Raises: Unavailable."""
        key = partition.topic, place.offset, place.checksum
        loaded = self._bundles.get(key)
        if loaded is None:
            try:
                loaded = await read_bundle(logs, partition, place.offset)
            except Damaged:
                return None
            if loaded.place.checksum != place.checksum:
                return None

        if self._bundles.pop(key, None) is None:
            self._size += loaded.size
        self._bundles[key] = loaded
        while self._size > BUNDLE_CACHE_SIZE and len(self._bundles) > 1:
            least_recently_used = next(iter(self._bundles))
            self._size -= self._bundles.pop(least_recently_used).size
        return loaded
