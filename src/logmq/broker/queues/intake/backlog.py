"""Counts the messages that a queue could read but has not, since it keeps only so many ready jobs in memory.

That is not the difference of two offsets if they count bytes, or if compaction or transactions have left gaps.

Counts are therefore estimated from a partition's *density*, which is its number of messages per offset.
"""

from collections import Counter
from contextlib import suppress
from itertools import chain

from logmq.broker.queues.core.queue import Queue
from logmq.broker.queues.messages.window import Window
from logmq.broker.reporting.counts import RecordCounter
from logmq.broker.reporting.snapshots import take_snapshots
from logmq.errors import LogMQError, NotLeader
from logmq.limits import READ_SIZE
from logmq.model import Bounds, Format, TopicMetadata, TopicPartition
from logmq.records.batches import CONTROL

_FRAME_SIZE = 100
"""Assumed for a plain topic until some of it has been read."""


class _Partitions(dict[int, TopicPartition]):
    """The partitions of a topic by index. Each is made only once, since every job needs it several times."""

    __slots__ = ("_topic",)

    def __init__(self, topic: str) -> None:
        self._topic = topic

    def __missing__(self, index: int) -> TopicPartition:
        self[index] = TopicPartition(self._topic, index)
        return self[index]


class Backlog:
    """The unread messages of one queue. Not thread-safe."""

    def __init__(self, queue: Queue) -> None:
        self._queue = queue
        self._logs = queue.context.logs
        self._densities: dict[int, float] = {}
        """The unread messages per offset, for the partitions in which that has been measured."""
        self.partitions = _Partitions(queue.state.topic)

    def bounds(self, index: int) -> Bounds | None:
        """The bounds of a partition; None if another broker leads it and has not been asked yet."""
        try:
            return self._logs.records.bounds(self.partitions[index])
        except NotLeader:
            return None

    def end_of(self, bounds: Bounds) -> int:
        """The offset up to which the queue may read. An open transaction stops it, unless it reads uncommitted."""
        if self._queue.settings.reads_uncommitted:
            return bounds.high_watermark
        return bounds.last_stable_offset

    def count(self, topic: TopicMetadata, index: int) -> int:
        """How many messages of a partition are unread. It is an estimate, except right after `measure`."""
        jobs = self._queue.state.partitions[index]
        bounds = self.bounds(index)
        length = 0 if bounds is None else self._length(index, bounds)
        if not length and not jobs.gaps:
            return 0

        assumed_density = 1 / _FRAME_SIZE if topic.format is Format.PLAIN else 1  # plain offsets count bytes
        density = self._densities.get(index, assumed_density)
        count = round(density * (length + jobs.gaps_length))
        if bounds is not None:
            count -= self._cancelled(index, bounds)
        return max(count, 1 if jobs.gaps else 0)  # a gap counts as at least one message

    def count_by_priority(self, index: int) -> Counter[int]:
        """About how many unread messages have each priority. Zones with mixed priorities are left out."""
        counts = Counter[int]()
        for zone in self._queue.state.partitions[index].zones:
            if zone.lowest == zone.highest:
                counts[zone.highest] += round(zone.length * self._densities.get(index, 1))
        return counts

    def _cancelled(self, index: int, bounds: Bounds) -> int:
        """How many unread messages of a partition have been cancelled."""
        return self._queue.state.partitions[index].cancelled.count_in(0, self.end_of(bounds))

    def _length(self, index: int, bounds: Bounds) -> int:
        """How many offsets the queue could read after its cursor."""
        cursor = self._queue.state.partitions[index].cursor
        if self._queue.settings.reads_uncommitted:
            return max(0, bounds.high_watermark - max(cursor, bounds.log_start_offset))
        return bounds.lag(cursor)  # the same, but only up to an open transaction

    def note_read(self, index: int, window: Window) -> None:
        """Update a partition's density after the queue has read a chunk.

        In a plain topic, the chunk serves as a sample. In any other, the measured density is dropped as outdated.
        """
        if window.is_plain and window.offsets:
            self._densities[index] = _density(window, window.chunk.first_offset)
        elif not window.is_plain:
            self._densities.pop(index, None)

    async def measure(self, topic: TopicMetadata, *, again: bool) -> None:
        """Measure the density of each partition that has unread messages, by a count or else by a sample.

        Partitions that have been measured before are skipped, unless `again` is set.
        """
        counter = RecordCounter(self._logs, self._queue.context.reader.gaps)
        for index in range(topic.partition_count):
            if index in self._densities and not again:
                continue
            bounds = self.bounds(index)
            if bounds is None:  # its leader has not been asked yet
                continue
            has_unread_messages = self._length(index, bounds) or self._queue.state.partitions[index].zones
            if has_unread_messages:
                with suppress(LogMQError):  # then the estimate stays as it is
                    self._densities[index] = await self._measured(topic, index, counter)

    async def _measured(self, topic: TopicMetadata, index: int, counter: RecordCounter) -> float:
        """The unread messages per offset in a partition: by an exact count if possible, and otherwise by a sample."""
        partition = TopicPartition(topic.name, index)
        uncommitted = self._queue.settings.reads_uncommitted
        jobs = self._queue.state.partitions[index]
        gaps = jobs.gaps if jobs.zones else []  # gaps without zones are damaged, and cannot be counted
        start = jobs.zones[0].start if jobs.zones else jobs.cursor  # where a sample would begin
        edges = [*chain(*gaps), jobs.cursor]  # the start and the end of each gap, and then the cursor

        if topic.format is Format.BATCH and not uncommitted:
            # `count` gives the messages from an edge to the end of the log, and `lag` the offsets.
            for snapshot in (await take_snapshots(self._logs, [partition])).values():  # at most one
                counts = [await counter.count(snapshot, edge) for edge in edges]
                if all(count.exact for count in counts):
                    length = _unread_part([snapshot.bounds.lag(edge) for edge in edges])
                    return _unread_part([count.value for count in counts]) / max(1, length)

        sample = await self._queue.context.reader.read(topic, index, start, READ_SIZE, uncommitted=uncommitted)
        return _density(sample, start)


def _unread_part(amounts: list[int]) -> int:
    """Add up the messages, or the offsets, in all gaps and after the cursor.

    `amounts` says how many there are from each edge to the end of the log. The edges are the start and the end of each
    gap, and lastly the cursor. So a gap has the amount from its start, minus the amount from its end.
    """
    return sum(amounts[::2]) - sum(amounts[1::2])


def _density(window: Window, offset: int) -> float:
    """The messages per offset in a chunk that was read from this offset."""
    if window.is_plain:
        count = len(window.offsets)
    else:  # a control batch is the marker of a transaction, and has no messages
        count = sum([header.record_count for _, header in window.headers if not header.attributes & CONTROL])
    length = window.chunk.next_offset - min(offset, window.chunk.first_offset)
    return count / max(1, length)
