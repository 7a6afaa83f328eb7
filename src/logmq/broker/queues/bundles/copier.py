"""Writes the bundles of a queue, one after the other, while the queue goes on working.

Jobs that end during a step are copied needlessly, which does no harm. A step is repeated if more messages have come to
be needed meanwhile, as after a retry or a seek.
"""

import asyncio
from bisect import bisect_left, bisect_right
from collections.abc import Awaitable, Callable
from itertools import groupby

from logmq.broker.queues.bundles.needed import needed_offsets
from logmq.broker.queues.bundles.topic import BundlesTopic
from logmq.broker.queues.core.queue import Queue
from logmq.broker.queues.messages.bundle import Bundle
from logmq.broker.queues.messages.selection import Selection
from logmq.broker.queues.state.bundle_places import BundlePlaces, place_from
from logmq.broker.queues.state.changes import BundlesNoted, MessagesCopied
from logmq.broker.queues.state.values import BundlePlace, Range
from logmq.errors import Damaged, Unavailable
from logmq.limits import BUNDLE_COUNT_MAX, BUNDLE_SIZE_MAX, READ_SIZE
from logmq.model import TopicPartition


class Copier:
    """Copies the needed messages of one queue. Only one of its methods may run at a time. Not thread-safe."""

    def __init__(self, queue: Queue, topic: BundlesTopic, store: Callable[[], Awaitable[None]]) -> None:
        """`store` waits until the queue's state is durable."""
        self._queue = queue
        self._state = queue.state
        self._reader = queue.context.queue_reader
        self._topic = topic
        self._store = store

    async def copy_new(self, index: int, end: int) -> None:
        """Copy a partition's needed messages from `copied_end` up to `end`, as far as they have been read.

        Raises: Damaged, at the first message that cannot be read; DiskFull, Unavailable.
        """
        jobs = self._state.partitions[index]
        while (span := Range(jobs.copied_end, min(end, jobs.first_unread))).start < span.end:
            await self._step(index, span, is_renewal=False)
            await asyncio.sleep(0)

    async def renew(self, index: int) -> None:
        """Replace a partition's expired and outdated bundles by new ones, without the jobs that have finished.

        Raises: Damaged, after all readable bundles have been renewed; DiskFull, Unavailable.
        """
        jobs = self._state.partitions[index]
        expired_ms = self._queue.context.clock.now_ms() - self._topic.retention_ms
        if not self._queue.may_hold:  # the queue lets retention delete its jobs
            for place in jobs.bundles:
                if place.time_ms <= expired_ms:
                    copied_end = min(jobs.copied_end, place.start)
                    self._replace(index, Range(place.start, place.end), [], copied_end=copied_end)

        damage = None
        for span in self._ranges_to_renew(jobs.bundles, expired_ms):
            start, end = span
            while start < end:
                try:
                    start = await self._step(index, Range(start, end), is_renewal=True)
                except Damaged as error:  # that bundle keeps its place, in case its file is put back
                    damage = error
                    start = max(start + 1, error.next_offset)
                await asyncio.sleep(0)
        if damage is not None:
            raise damage

    def _ranges_to_renew(self, places: BundlePlaces, expired_ms: int) -> list[Range]:
        """The ranges of the expired and outdated bundles, together with their neighbors that are past half their life.

        Each pass writes its own bundles, which may be small. Without those neighbors, they would never be merged.
        """
        outdated_end = self._state.outdated_bundles_end
        aging_ms = expired_ms + self._topic.retention_ms // 2
        ranges = []
        for _, group in groupby(places, lambda place: place.time_ms <= aging_ms or place.offset < outdated_end):
            neighbors = list(group)
            if any(place.time_ms <= expired_ms or place.offset < outdated_end for place in neighbors):
                ranges.append(Range(neighbors[0].start, neighbors[-1].end))
        return ranges

    async def _step(self, index: int, span: Range, *, is_renewal: bool) -> int:
        """Write a bundle for the start of a range, unless none is needed. Returns the offset from which to go on.

        Raises: Damaged, with offsets of the queue's topic, if the first message cannot be read; DiskFull, Unavailable.
        """
        jobs = self._state.partitions[index]
        version = self._state.version
        old_places = jobs.bundles
        offsets, end = await self._offsets_to_copy(index, span)

        new_places = []
        # After a retry or a seek has moved `copied_end` back, most messages still have their copies.
        has_copies = not is_renewal and await self._are_copied(index, offsets)
        if offsets and not has_copies:
            await self._open_topic(index, offsets[0])
            messages, end = await self._read(index, offsets, end)
            if messages.found:
                new_places.append(await self._write(index, messages))

        self._queue.topic()  # raises if the queue was closed meanwhile
        done = Range(span.start, end)
        is_complete = set(offsets).issuperset(needed_offsets(self._state, index, done, len(offsets) + 1))
        is_current = self._state.version == version and jobs.bundles is old_places
        if is_complete and is_current:
            is_next = not is_renewal and jobs.copied_end == span.start  # unless a retry has moved it back
            replaced = Range(end, end) if has_copies else done
            self._replace(index, replaced, new_places, copied_end=end if is_next else jobs.copied_end)
        for place in new_places:  # also if the bundle is not used, so that no load enters it
            self._queue.apply(BundlesNoted(self._state.number, place.offset + 1, self._outdated_end(place)))
        return end if is_complete and is_current else span.start

    def _outdated_end(self, newest: BundlePlace) -> int:
        """The value of `outdated_bundles_end`, which never includes a new bundle, even in a topic that was replaced."""
        return min(self._state.outdated_bundles_end, newest.offset)

    def _replace(self, index: int, span: Range, places: list[BundlePlace], *, copied_end: int) -> None:
        self._queue.apply(MessagesCopied(self._state.number, index, span, places, copied_end))

    async def _offsets_to_copy(self, index: int, span: Range) -> tuple[list[int], int]:
        """The first needed offsets in a range, at most for one bundle, and the offset before which there are no others.

        A copy that the queue has yet to read again, as after a seek, is needed too. Raises: Damaged, Unavailable.
        """
        jobs = self._state.partitions[index]
        end = span.end
        unread = []
        place = place_from(jobs.bundles, span.start)
        if place is not None and jobs.first_unread < end:
            if span.start < place.start:
                end = min(end, place.start)
            else:
                end = min(end, place.end)
                copied = await self._reader.offsets_at(index, place)
                unread = [offset for offset in copied if span.start <= offset < end and not jobs.has_read(offset)]

        needed = needed_offsets(self._state, index, Range(span.start, end), BUNDLE_COUNT_MAX + 1)
        offsets = sorted({*needed, *unread})
        if len(offsets) > BUNDLE_COUNT_MAX:
            return offsets[:BUNDLE_COUNT_MAX], offsets[BUNDLE_COUNT_MAX]
        return offsets, end

    async def _are_copied(self, index: int, offsets: list[int]) -> bool:
        """Whether there are some offsets, and all their messages are in readable bundles."""
        if not offsets:
            return False
        copied = await self._reader.copied_offsets(index, Range(offsets[0], offsets[-1] + 1))
        return copied.issuperset(offsets)

    async def _open_topic(self, index: int, offset: int) -> None:
        """Create the topic of bundles if necessary. That comes before the read, so that a deletion finds the topic."""
        if not self._topic.exists:
            try:
                await self._topic.open()
            except Damaged:
                raise self._unreadable(index, offset) from None

    async def _read(self, index: int, offsets: list[int], end: int) -> tuple[Selection, int]:
        """Read the first of the messages before `end` that fit into a bundle, up to one that is unreadable.

        Returns them, and the offset before which all others are deleted. Raises: Damaged, Unavailable.
        """
        while True:
            messages = await self._reader.select(self._queue.topic(), index, offsets, BUNDLE_SIZE_MAX)
            unreadable = [offset for offset in messages.missing if not messages.is_deleted(offset)]
            if not unreadable:
                count = len(messages.found) + len(messages.missing)
                return messages, offsets[count] if count < len(offsets) else end
            if unreadable[0] == offsets[0]:
                raise self._unreadable(index, offsets[0])
            end = unreadable[0]
            offsets = offsets[: bisect_left(offsets, end)]

    def _unreadable(self, index: int, offset: int) -> Damaged:
        """The error for a message that cannot be read. Its range reaches to the end of the message's bundle, if any."""
        place = place_from(self._state.partitions[index].bundles, offset)
        partition = str(TopicPartition(self._state.topic, index))
        if place is None or offset < place.start:
            return Damaged(partition, offset, offset + 1)
        return Damaged(partition, offset, place.end, f"in its copy in {self._topic.name}")

    async def _write(self, index: int, messages: Selection) -> BundlePlace:
        """Store a bundle with these messages. Durability: when it returns. Raises: DiskFull, Unavailable."""
        aborted = await self._aborted_in_log(index, messages)
        aborted += await self._reader.aborted_copies(index, messages.found)
        bundle = Bundle.of(self._queue.topic().id, index, messages, sorted(aborted))
        # After a crash, the bundle replaces the earlier ones in its range. By then, no job that it lacks may come back.
        await self._store()
        return await self._topic.append(bundle)

    async def _aborted_in_log(self, index: int, messages: Selection) -> list[int]:
        """The offsets of those of some messages from the log whose transactions were aborted. Raises: LogMQError."""
        found = messages.found
        batches = dict.fromkeys(messages.transactional)
        offsets = [one for start, end in batches for one in found[bisect_left(found, start) : bisect_left(found, end)]]

        hidden = []
        while offsets:
            window = await self._reader.read(self._queue.topic(), index, offsets[0], READ_SIZE, uncommitted=False)
            count = bisect_left(offsets, window.chunk.next_offset)
            if not count:
                raise Unavailable(f"the transaction of job {index}-{offsets[0]} has not ended")
            for offset in offsets[:count]:  # a read of committed messages leaves the aborted batches out
                number = bisect_right(window.offsets, offset) - 1
                if number < 0 or offset >= window.headers[number][1].next_offset:
                    hidden.append(offset)
            del offsets[:count]
            await asyncio.sleep(0)

        # Only a message that the log still has is known to be hidden, rather than removed by compaction.
        if not hidden:
            return []
        return (await self._reader.select(self._queue.topic(), index, hidden, 2 * BUNDLE_SIZE_MAX)).found
