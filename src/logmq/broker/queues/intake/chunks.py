"""Reads the next chunks of a queue's partitions, and enters their messages as jobs (admission.py).

A queue keeps only so many ready jobs in memory, so a long backlog stays on disk. The callers decide when to read.
"""

import asyncio
from collections.abc import AsyncIterator, Callable, Collection, Sequence
from contextlib import asynccontextmanager

from logmq.broker.queues.core.queue import Queue
from logmq.broker.queues.intake.admission import Admission
from logmq.broker.queues.intake.backlog import Backlog
from logmq.broker.queues.intake.damage import Damage
from logmq.broker.queues.intake.isolation import Isolation
from logmq.broker.queues.intake.new_messages import NewMessages
from logmq.broker.queues.messages.reading import damaged_range
from logmq.broker.queues.messages.scanning import scan
from logmq.broker.queues.messages.window import Window
from logmq.broker.queues.state.changes import MessagesCopied, MessagesRead
from logmq.broker.queues.state.values import Anchor, Range
from logmq.errors import Damaged, LogMQError, OffsetOutOfRange, PartitionUnreadable, Unavailable
from logmq.limits import QUEUE_READ_AHEAD_COUNT, READ_SIZE
from logmq.model import Bounds, TopicMetadata
from logmq.storage.engine import PlannedRead
from logmq.storage.prefetching import Prefetcher

READ_FAILURES = (Unavailable, PartitionUnreadable)
"""Errors that may concern one partition for a long time, and must not hold up the jobs of the others."""

_READ_AHEAD_MIN = 1_000
"""The smallest read-ahead of a partition, however many partitions there are."""
_IDS_AT_ONCE = 20_000
"""Deduplication ids that are forgotten in one step."""


def _is_worth_a_read(window: Window, count: int) -> bool:
    """Whether it pays to stop in the middle of a window after decoding `count` of its messages.

    The next read has to split the same batch again, so stopping pays only if no batch is much larger than `count`.
    """
    return all(header.record_count <= 10 * count for _, header in window.headers)


def _read_ahead_count(topic: TopicMetadata) -> int:
    """How many ready jobs a queue keeps in memory for each partition."""
    return max(_READ_AHEAD_MIN, QUEUE_READ_AHEAD_COUNT // topic.partition_count)


class ChunkReader:
    """Knows which partitions of a queue have unread messages and room for more jobs, and reads them.

    Not thread-safe.
    """

    def __init__(
        self, queue: Queue, *, backlog: Backlog, damage: Damage, isolation: Isolation, admission: Admission
    ) -> None:
        self.lock = asyncio.Lock()
        """Held while messages are read, and by whoever else moves a cursor or adds jobs."""
        self.new_messages = NewMessages(queue, admission)
        self._urgent_count = 0
        """The searches for priorities that have the lock or wait for it."""

        self._queue = queue
        self._backlog = backlog
        self._damage = damage
        self._isolation = isolation
        self._admission = admission
        self._state = queue.state
        self._logs = queue.context.logs
        self._clock = queue.context.clock
        self._reader = queue.context.queue_reader

    # -- the positions in partitions -----------------------------------------------------------------------------------

    def position(self, index: int) -> int:
        """The offset at which a partition is read next: the first readable offset in a gap, or else the cursor."""
        jobs = self._state.partitions[index]
        return self._damage.unread(index).start if jobs.gaps else jobs.cursor

    def end(self, index: int) -> int:
        """The offset up to which a partition is known to be readable; 0 if its leader has not been asked yet."""
        return self._backlog.end_of(self._backlog.bounds(index) or Bounds(0, 0, 0, 0))

    def behind(self, indexes: Collection[int]) -> list[int]:
        """Return the partitions among `indexes` that may have unread messages.

        For each partition that has been read to its end, this notes the time, since its next messages will arrive
        later.
        """
        if len(self._state.partitions) > 1:  # skip those without new commits, which would not pay for a single one
            indexes = self.new_messages.among(indexes)

        behind = []
        for index in indexes:
            bounds = self._backlog.bounds(index)
            if bounds is None or self.position(index) < self._backlog.end_of(bounds):
                behind.append(index)
            else:
                self._admission.arrived_ms[index] = self._clock.now_ms()
                # With an open transaction or a damaged gap, it still has unread messages, and so is checked again.
                if bounds.last_stable_offset == bounds.high_watermark and not self._state.partitions[index].gaps:
                    self.new_messages.partitions.discard(index)
        return behind

    def with_capacity(self, topic: TopicMetadata) -> Sequence[int]:
        """The indexes of the partitions of which the queue may read more messages now."""
        indexes = range(topic.partition_count)
        full = {index for index in self._state.occupied if not self.has_capacity(topic, index)}
        return [index for index in indexes if index not in full] if full else indexes

    def has_capacity(self, topic: TopicMetadata, index: int) -> bool:
        """Whether to read more of a partition: workers lack jobs, or the limit on reading ahead is not reached."""
        jobs = self._state.partitions[index]
        queue = self._queue
        workers_lack_jobs = queue.workers.waiting and (not jobs.ready.count or queue.batches.filling.needs_jobs(index))
        if workers_lack_jobs:
            return True  # however many jobs wait for their keys, the next one may have another key
        if jobs.ready.count + jobs.blocked.count < _read_ahead_count(topic):
            return True
        # Searches do not find unread messages that are only in bundles. The queue has had their jobs in memory before.
        return bool(jobs.bundles) and self._is_next_only_in_bundles(index)

    def _is_next_only_in_bundles(self, index: int) -> bool:
        """Whether a partition is read next at an offset that its log no longer has, but a bundle may."""
        bounds = self._backlog.bounds(index)
        log_start = bounds.log_start_offset if bounds else 0
        return self.position(index) < min(log_start, self._state.partitions[index].bundled_end)

    def ready_max(self, topic: TopicMetadata) -> int:
        """How many ready jobs the queue keeps in memory for each partition."""
        return _read_ahead_count(topic)

    def has_backlog(self, topic: TopicMetadata) -> bool:
        """Whether any partition has so many jobs in memory that the queue has stopped reading ahead in it."""
        return len(self.with_capacity(topic)) < topic.partition_count

    async def refresh(self) -> TopicMetadata:
        """Ask the leaders of the topic's partitions where those end, and return the topic.

        Raises: UnknownTopic, Unavailable, PartitionUnreadable.
        """
        partitions = self._queue.topic().partitions()
        try:
            await self._logs.refresh_bounds(partitions)
        except PartitionUnreadable:  # one partition has failed the whole request, so each is asked for by itself
            await asyncio.gather(*[self._logs.refresh_bounds([one]) for one in partitions], return_exceptions=True)
            raise
        return self._queue.topic()

    # -- the lock ------------------------------------------------------------------------------------------------------

    @asynccontextmanager
    async def lock_urgently(self) -> AsyncIterator[None]:
        """Hold the intake's lock within a block, and ask a `read` that has the lock to release it soon.

        Otherwise the wait could be long, since decoding a compressed chunk can take seconds.
        """
        self._urgent_count += 1
        try:
            async with self.lock:
                yield
        finally:
            self._urgent_count -= 1

    def should_give_way(self) -> bool:
        """Whether `read` should stop early, because a search for priorities is waiting for the lock.

        Without priorities in the queue, that search would read no jobs, so `read` goes on.
        """
        return self._urgent_count > 0 and self._state.has_priorities

    # -- reading -------------------------------------------------------------------------------------------------------

    async def read(self, indexes: Sequence[int]) -> None:
        """Read one chunk of each of these partitions into the queue, and wake the workers for the new jobs.

        If a partition cannot be read, the others are still read, and its error is raised afterwards.
        """
        async with self.lock:
            with self._queue.gate.gathering(self._queue):
                failure = await self._read_each(self.behind(indexes))
        self._queue.wake()
        if failure is not None:
            raise failure
        await self.wait_for_gate()  # otherwise the whole backlog would be read before any gated job is ready

    async def wait_for_gate(self) -> None:
        """If jobs with conditions have just been read, wait until the gate has released those that may run."""
        if self._admission.has_gated:
            self._admission.has_gated = False
            await self._queue.gate.settle(self._queue)

    async def _read_each(self, indexes: list[int]) -> LogMQError | None:
        """Read one chunk of each of these partitions. Returns the last error of an unreadable partition, if any.

        The caller must hold `lock`. This stops early if a search for priorities needs the lock.
        """
        failure = None
        # If the logs are remote and reads turn out to be slow, this starts the reads of the next partitions early.
        prefetcher = Prefetcher(self._logs.records, indexes, self._planned)
        for number, index in enumerate(indexes):
            if number and self._urgent_count and self.should_give_way():  # the first partition is always read
                break
            try:
                await prefetcher.before(number)
                await self.read_chunk(self._queue.topic(), index, self._damage.unread(index), self.should_give_way)
            except READ_FAILURES as error:
                failure = error
        return failure

    def _planned(self, index: int) -> PlannedRead:
        """The next read of a partition, which the prefetcher may start in advance."""
        return PlannedRead(self._backlog.partitions[index], self.position(index), READ_SIZE)

    async def read_chunk(self, topic: TopicMetadata, index: int, unread: Range, may_stop: Callable[[], bool]) -> None:
        """Read the first chunk of an unread range, and enter its messages as jobs.

        A damaged range is skipped and left as a gap, and deleted messages are reported as lost. If decoding takes
        several steps, `may_stop` is asked between them whether to leave the rest unread.
        """
        queue = self._queue
        # The queue is asleep. In a cluster, a take can find messages before the wait for them has woken it.
        if queue.owner.on_activity is not None:
            queue.owner.note_activity()
        jobs = self._state.partitions[index]
        bounds = self._backlog.bounds(index)
        reader = self._reader
        cursor = unread.start
        uncommitted = queue.settings.reads_uncommitted
        try:
            if (jobs.bundles or not reader.knows_all_bundles) and reader.may_have_copies(index, cursor):
                await self._read_again(topic, index, unread)
                return
            window = await reader.read(topic, index, cursor, READ_SIZE, uncommitted=uncommitted)
        except Damaged as error:
            self._skip_damaged(index, damaged_range(error, cursor))
            return
        except OffsetOutOfRange as error:  # the messages have been deleted, so skip to the start of the log
            end = min(unread.end, max(cursor + 1, error.log_start_offset))
            # A queue that has lost its state and has bundles begins before the log, where most jobs had finished.
            if not (self._state.bundles_end and "state" in queue.problems):
                self._admission.report_lost(end - cursor, f"in partition {index}, {error}")
            queue.apply(self._change_for(index, unread, end))
            return

        self._backlog.note_read(index, window)
        queue.batches.filling.note_read(index, window.message_count, window.size)
        if uncommitted:
            self._isolation.note_uncommitted(index, window)

        is_in_turn = not jobs.zones or cursor == self.position(index)  # False if unread messages are skipped
        was_empty = not jobs.ready.count
        anchors = self._anchors(index, window, bounds)
        async for found, next_offset in scan(window, unread, needs_keys=queue.chains.orders is not None):
            queue.topic()  # it may have been replaced while it was read
            end = max(cursor, next_offset)
            id_count = len(self._state.dedup_ids)
            self._admission.enter(self._change_for(index, unread, end, anchors), found, is_in_turn=is_in_turn)
            # `Intake.tidy` alone might not keep up, so up to twice as many ids are forgotten as were just added.
            if id_count > _IDS_AT_ONCE:
                self.forget_old_ids(topic, 2 * (len(self._state.dedup_ids) - id_count))
            has_more = end < window.chunk.next_offset
            if has_more and may_stop() and _is_worth_a_read(window, end - cursor):
                break

        # These jobs will be the next to be handed out, so their messages are cached, unless the read has left batches
        # out, such as aborted ones.
        if was_empty and jobs.ready.count and window.is_complete:
            reader.keep((topic.id, index), window)

    async def _read_again(self, topic: TopicMetadata, index: int, unread: Range) -> None:
        """Read the first messages of an unread range that may have copies, as after a seek or a loss of the state.

        Raises: as `QueueReader.read_merged`.
        """
        queue = self._queue
        jobs = self._state.partitions[index]
        uncommitted = queue.settings.reads_uncommitted
        found = await self._reader.read_merged(topic, index, unread, READ_SIZE, uncommitted=uncommitted)
        queue.topic()  # it may have been replaced while it was read
        if found.window is None:  # the jobs here had finished when those around them were copied
            queue.apply(self._change_for(index, unread, found.span.end))
            return

        # All other copies stay. Retention or a compaction that began before a seek may still remove their messages.
        if found.contradicts_copies:
            queue.apply(MessagesCopied(self._state.number, index, found.span, [], jobs.copied_end))
        if uncommitted or found.is_copy:
            self._isolation.note_uncommitted(index, found.window)

        is_in_turn = not jobs.zones or unread.start == self.position(index)
        async for items, next_offset in scan(found.window, found.span, needs_keys=queue.chains.orders is not None):
            queue.topic()
            end = min(max(unread.start, next_offset), found.span.end)
            self._admission.enter(self._change_for(index, unread, end), items, is_in_turn=is_in_turn)

    def _change_for(self, index: int, unread: Range, end: int, anchors: list[Anchor] | None = None) -> MessagesRead:
        """The change that says that the range `unread` has been read up to `end`. The caller adds the jobs.

        It shortens a gap if the range is before the cursor. Otherwise it moves the cursor, and any messages that were
        skipped become a gap.
        """
        jobs = self._state.partitions[index]
        end = min(end, unread.end)
        if unread.end <= jobs.cursor:
            return MessagesRead(self._state.number, index, jobs.cursor, gaps=jobs.gaps_without(unread.start, end))

        gaps = None
        if unread.start > jobs.cursor:
            gaps = [*jobs.gaps, Range(jobs.cursor, unread.start)]
        return MessagesRead(self._state.number, index, end, gaps=gaps, anchors=anchors)

    def _skip_damaged(self, index: int, damaged: Range) -> None:
        """Move a partition's cursor past a damaged range, keep the unread part as a gap, and report the damage."""
        jobs = self._state.partitions[index]
        self._damage.note(index, damaged)
        if damaged.end > jobs.cursor:
            gaps = list(jobs.gaps)
            start = jobs.cursor
            if gaps and gaps[-1].end == start:  # the last gap grows
                start = gaps.pop().start
            gaps.append(Range(start, damaged.end))
            self._queue.apply(MessagesRead(self._state.number, index, damaged.end, gaps=gaps))
        self._damage.report()

    def _anchors(self, index: int, window: Window, bounds: Bounds | None) -> list[Anchor] | None:
        """The two anchors that a partition has after reading this window; None if they stay as they are.

        An anchor is the offset and checksum of a batch, by which the queue notices if the topic's files are replaced.
        The earlier anchor is kept until its message has been deleted, and the later one is the window's last batch.
        """
        if not window.offsets:  # the window is empty
            return None
        latest = window.anchor(len(window.offsets) - 1)
        if latest is None:  # the last batch cannot be an anchor, as when it is the marker of a transaction
            return None

        start = bounds.log_start_offset if bounds else 0
        kept = [anchor for anchor in self._state.partitions[index].anchors if anchor.offset >= start]
        if kept:
            return [kept[0], latest]
        return [window.anchor(0) or latest, latest]

    def forget_old_ids(self, topic: TopicMetadata, count_max: int | None = None) -> None:
        """Forget deduplication ids that are so old that no unread message can count as their duplicate.

        This forgets about `count_max` ids at most, and by default `_IDS_AT_ONCE`.
        """
        if count_max is None:
            count_max = _IDS_AT_ONCE
        behind = self.behind(range(topic.partition_count))
        read_times_ms = [self._admission.read_ms.get(index, 0) for index in behind]
        oldest_unread_ms = min(read_times_ms, default=self._clock.now_ms())
        self._state.dedup_ids.forget(oldest_unread_ms - self._queue.settings.dedup_window_ms, count_max)
