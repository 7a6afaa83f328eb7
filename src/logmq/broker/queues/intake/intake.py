"""Decides when new messages are read into a queue. chunks.py reads them, and admission.py decides what each becomes.

A background task follows the topic, so that jobs are counted and become due even if no worker is asking. It pauses
while enough jobs are ready, so a long backlog stays on disk. Only its urgent parts are read out of turn. At the end of
the topic, the task sleeps for as long as new messages are ordinary and the queue has workers (arrivals.py).

*Ordinary* messages have no job headers, and are neither compressed nor in a transaction. A partition is *behind* if it
may have unread messages. An *anchor* is the offset and the checksum of a batch that the queue has read, by which it
notices if the topic's files are replaced.
"""

import asyncio
from collections.abc import Callable, Collection, Sequence
from contextlib import suppress

from msgspec import Struct

from logmq.broker.queues.core.queue import Queue
from logmq.broker.queues.intake.admission import Admission
from logmq.broker.queues.intake.backlog import Backlog
from logmq.broker.queues.intake.chunks import ChunkReader
from logmq.broker.queues.intake.damage import Damage
from logmq.broker.queues.intake.isolation import Isolation
from logmq.broker.queues.intake.priority_search import PrioritySearch
from logmq.broker.queues.intake.unstable import UnstableIntake
from logmq.broker.queues.messages.arrivals import ReadArrival
from logmq.broker.queues.state.changes import MessagesRead, Purged
from logmq.errors import LogMQError, PartitionUnreadable
from logmq.limits import QUEUE_RETRY_S
from logmq.model import Format, TopicMetadata

BATCH_READS = 32
"""The most chunks to read for a batch, which is about as much as one delivery carries."""
_IDLE_PAUSE_S = 0.05
"""While no worker waits, a queue reads new messages this often, rather than after every commit."""


class _Watch(Struct, frozen=True):
    """A wait of the background task for new messages."""

    timeout: asyncio.Timeout
    """Making it expire ends the wait."""
    indexes: Sequence[int]
    """The partitions. There are none if the task only pauses."""
    is_uncommitted: bool
    """Whether uncommitted messages end the wait too."""


class Intake:
    """Follows a queue's topic, and decides which of its messages to read when. Not thread-safe."""

    def __init__(self, queue: Queue, damage: Damage, hand_out: Callable[[TopicMetadata], None]) -> None:
        """Start to follow the queue's topic. `hand_out` serves the waiting workers when a commit has brought jobs."""
        self.backlog = Backlog(queue)
        self.unstable = UnstableIntake(queue, self.backlog)
        self.isolation = Isolation(queue, self.backlog)
        self.admission = Admission(queue)
        self._chunks = ChunkReader(
            queue, backlog=self.backlog, damage=damage, isolation=self.isolation, admission=self.admission
        )
        self._priorities = PrioritySearch(queue, self._chunks, self.backlog, damage)

        # Other packages use these parts through the intake.
        self.lock = self._chunks.lock
        self.refresh = self._chunks.refresh
        self.note_take = self._priorities.note_take
        self.read_jobs = self._priorities.read_jobs
        self.may_have_unread_delays = self._priorities.may_have_unread_delays

        self._queue = queue
        self._damage = damage
        self._state = queue.state
        self._logs = queue.context.logs
        self._reader = queue.context.queue_reader
        self._hand_out = hand_out

        self._watch: _Watch | None = None
        """The current wait for new messages, if any."""
        self._arrived: set[int] = set()
        """The partitions that have had commits during that wait, whose messages have yet to be entered."""
        self._pause: asyncio.TimerHandle | None = None
        """The timer that enters those messages if no worker has got credit within `_IDLE_PAUSE_S`."""

        self._following = queue.background_work("reading messages", self._follow)
        self._following.start()

    def unread_count(self, topic: TopicMetadata, index: int) -> int:
        """About how many messages of a partition are unread, including those behind an open transaction."""
        return self.backlog.count(topic, index) + self.unstable.unread_count(index)

    # -- on request ----------------------------------------------------------------------------------------------------

    async def fill(self, partitions: Collection[int] | None, count: int, *, is_refreshed: bool = False) -> None:
        """Read until `count` jobs are ready in these partitions, or to their end. Raises: UnknownTopic, Unavailable.

        With None for `partitions`, all are read. `is_refreshed` says that the caller has just asked the partitions'
        leaders where they end.
        """
        queue = self._queue
        # In a cluster, the known ends may be outdated. If no job is ready, the leaders are asked for them.
        if not (self._logs.alone or is_refreshed or queue.ready_count(partitions)):
            with suppress(PartitionUnreadable):  # reading it raises this again, after the others have been read
                await self.refresh()
        indexes = range(queue.topic().partition_count) if partitions is None else partitions
        behind = self._chunks.behind(indexes)
        if not behind:
            return

        ends = {}  # messages that arrive from now on do not prolong the call
        for index in behind:
            bounds = self.backlog.bounds(index)
            if bounds:
                ends[index] = self.backlog.end_of(bounds)

        while behind:
            await self._chunks.read(behind)
            if queue.ready_count(partitions) >= count:
                return
            behind = [index for index in behind if self._chunks.position(index) < ends.get(index, 0)]
            if behind:
                await asyncio.sleep(0)

    async def fill_batches(self, topic: TopicMetadata, full_count: Callable[[int], int]) -> None:
        """Read until each partition has enough jobs for a full batch, but only about `BATCH_READS` chunks in all.

        `full_count` takes the index of a partition, and returns how many jobs make a full batch there.
        """
        occupied = self._state.occupied
        filling = self._queue.batches.filling
        reads_left = BATCH_READS
        while reads_left > 0:
            # A partition with ready jobs is read even beyond the limit on reading ahead, which blocked jobs may have
            # used up.
            started = [index for index, jobs in occupied.items() if jobs.ready.count]
            behind = self._chunks.behind(sorted({*started, *self._chunks.with_capacity(topic)}))
            short = [one for one in behind if not filling.has_jobs_for(one, full_count(one))]
            if not short:
                return
            await self._chunks.read(short)
            await asyncio.sleep(0)
            reads_left -= len(short)

    async def find_priorities(self, topic: TopicMetadata, partitions: Collection[int] | None, count: int) -> None:
        """Search the backlog for priorities, and read the messages that may be among the `count` most urgent jobs.

        After `QUEUE_CATCH_UP_S`, the search continues in the background, and later calls return without waiting for it.
        Raises: as `fill`.
        """
        # In a cluster, the known ends may be outdated. The leaders are asked only if urgent messages may be unread.
        if not self._logs.alone and (self._state.has_priorities or self._chunks.has_backlog(topic)):
            await self.refresh()
        elif self.has_read_all(topic):
            self._priorities.deadline_s = None  # nothing is left to search, so the next search gets a new deadline
            return

        indexes = range(topic.partition_count) if partitions is None else partitions
        ends = self._priorities.unsearched_ends(indexes, count)
        if ends:
            await self._priorities.search(ends, count)
        else:
            self._priorities.deadline_s = None

    def may_have_urgent_jobs(self, topic: TopicMetadata, count: int) -> bool:
        """Whether unread messages may be more urgent than the next `count` ready jobs. Only for a single broker."""
        # A plain topic has no headers, and so no priorities.
        if topic.format is Format.PLAIN or self.has_read_all(topic):
            return False
        if self._priorities.deadline_s is not None:  # an earlier search for priorities has not finished
            return True
        return bool(self._priorities.unsearched_ends(range(topic.partition_count), count))

    def has_read_all(self, topic: TopicMetadata) -> bool:
        """Whether the intake waits at the end of every partition, with no new messages to enter.

        This is quicker than looking at the bounds of each partition.
        """
        watches_all = self._watch is not None and len(self._watch.indexes) == topic.partition_count
        return watches_all and not self._arrived and not self._queue.context.ends.has_pending_commit(topic.name)

    async def read_ahead(self) -> None:
        """Read the messages stored so far, up to the limit on reading ahead, without waiting for the background task.

        So that the queue's counts are right, this also reads behind open transactions, looks for delayed jobs and
        duplicates in the backlog, drops aborted jobs, and measures the backlog that remains. Raises: as `fill`.
        """
        topic = await self._read_stored()
        for index in range(topic.partition_count):
            await self.unstable.read(index)
        if self._state.has_priorities:
            await self._priorities.read_doubtful(topic)  # the zones that may have delayed jobs or duplicates
        await self.isolation.sweep()  # drops the jobs of aborted transactions
        await self.backlog.measure(topic, again=True)

    async def examine_stored(self) -> None:
        """Read the messages stored so far, and wait until the gate has examined them. Raises: as `fill`."""
        await self._read_stored()
        await self._wait_until_examined()

    async def _read_stored(self) -> TopicMetadata:
        """Read the messages stored so far, up to the limit on reading ahead, and return the topic."""
        topic = await self.refresh()
        ends = {index: self._chunks.end(index) for index in range(topic.partition_count)}
        while True:
            with_capacity = self._chunks.with_capacity(topic)
            behind = [index for index in with_capacity if self._chunks.position(index) < ends[index]]
            if not behind:
                return topic
            await self._chunks.read(behind)
            await asyncio.sleep(0)

    async def read_duplicates(self) -> None:
        """Read newly arrived messages and have the gate examine them, so that duplicates of unique jobs are merged.

        Call this before a unique job starts. Raises: as `fill`.
        """
        behind = self._chunks.behind(self._chunks.with_capacity(self._queue.topic()))
        if behind:
            await self._chunks.read(behind)
        await self._wait_until_examined()

    async def _wait_until_examined(self) -> None:
        """Wait until the gate has read the conditions of all jobs that the queue has entered."""
        if self._queue.gate.has_unexamined_jobs:
            await self._queue.gate.settle(self._queue, until=lambda: not self._queue.gate.has_unexamined_jobs)

    async def read_latest(self) -> None:
        """Read one more chunk of each partition, which covers all new messages unless there is a backlog.

        This is a cheaper `read_ahead`. It also reads one chunk behind open transactions, and measures backlogs that
        have not been measured yet. Raises: as `fill`.
        """
        topic = self._queue.topic()
        behind = self._chunks.behind(self._chunks.with_capacity(topic))
        if behind:
            await self._chunks.read(behind)
        for index in range(topic.partition_count):
            await self.unstable.read(index, chunk_count=1)
        await self.backlog.measure(topic, again=False)

    def can_read(self, index: int, offset: int) -> bool:
        """Whether a partition has unread messages up to this offset that the queue could read now."""
        return self._chunks.position(index) <= offset and bool(self._chunks.behind([index]))

    async def read_through(self, index: int, offset: int) -> None:
        """Read a partition up to and including this offset, or to its end. Raises: as `fill`."""
        while self.can_read(index, offset):
            await self._chunks.read([index])
            await asyncio.sleep(0)
        await self.unstable.read(index, through=offset)

    async def read_next_chunk(self, index: int) -> None:
        """Read the first unread messages of a partition. The caller must hold `lock`. Raises: as `fill`."""
        await self._chunks.read_chunk(self._queue.topic(), index, self._damage.unread(index), may_stop=lambda: False)

    # -- in the background ---------------------------------------------------------------------------------------------

    async def _follow(self) -> None:
        """The background task: read new messages into the queue, and wait whenever there are none or enough are ready.

        While no worker is waiting, it reads new messages only every `_IDLE_PAUSE_S`. After an error, it pauses and
        tries again.
        """
        loop = asyncio.get_running_loop()
        read_s = float("-inf")  # when it last read
        while True:
            try:
                indexes = self._chunks.with_capacity(self._queue.topic())
                if not self._chunks.behind(indexes):
                    has_messages = await self._wait(indexes)
                    if not has_messages:  # interrupted, so the partitions are checked again
                        continue
                    if not self._queue.workers.waiting:
                        pause_s = read_s + _IDLE_PAUSE_S - loop.time()
                        if pause_s > 0:
                            await self._wait([], pause_s)  # a worker that starts to wait interrupts this
                            continue

                if not self._queue.workers.waiting:
                    # Only so many queues without workers may read in one turn of the event loop.
                    async with self._queue.context.reader.idle_turns:
                        await asyncio.sleep(0)
                await self._chunks.read(indexes)
                read_s = loop.time()
                await asyncio.sleep(0)
            except LogMQError:
                await asyncio.sleep(QUEUE_RETRY_S)  # a worker that asks gets the error itself

    async def _wait(self, indexes: Sequence[int], timeout_s: float | None = None) -> bool:
        """Wait until there are messages to read from the log in these partitions.

        On a single broker, `_receive` enters ordinary messages meanwhile, without ending the wait. With no partitions,
        this only pauses. Returns False after the timeout or a call of `_interrupt`.
        """
        uncommitted = self._queue.settings.reads_uncommitted
        try:
            async with asyncio.timeout(timeout_s) as timeout:
                self._watch = _Watch(timeout, indexes, uncommitted)
                if not indexes:
                    await asyncio.get_running_loop().create_future()  # never completes, so only the timeout ends it
                elif self._logs.alone:
                    await self._queue.context.ends.watch(self._queue.topic(), self._receive)
                else:  # other brokers may lead the partitions, and a lock has to be stored before its jobs are sent
                    cursors = {self.backlog.partitions[index]: self._chunks.position(index) for index in indexes}
                    await self._logs.records.wait_any(cursors, None, uncommitted=uncommitted)
        except TimeoutError:
            return False
        finally:
            self._watch = None
            self._arrived.clear()
            self._queue.owner.note_activity()  # a queue may sleep only while its intake waits for new messages
        return True

    def _receive(self, indexes: Collection[int], read: ReadArrival) -> bool:
        """Handle a commit to these partitions: enter the new messages from memory, and serve the waiting workers.

        If all workers are busy, the messages are entered when a worker gets credit, or after `_IDLE_PAUSE_S`. Returns
        False if the background task has to read the messages from the log instead. Raises: UnknownTopic.
        """
        queue = self._queue
        self._arrived.update(indexes)
        if queue.owner.on_activity is not None:  # the queue is asleep
            queue.owner.note_activity()
        if queue.workers.waiting:
            queue.advance()  # adopt changed settings, expire locks, and make due jobs ready
            topic = queue.topic()
            if self._enter(topic, read):
                self._hand_out(topic)
                return True
        elif queue.workers.registered:  # its workers are connected, but busy
            if self._pause is None:
                self._pause = asyncio.get_running_loop().call_later(_IDLE_PAUSE_S, self._end_pause)
            return True

        # The queue has no workers, or the messages must be read from the log. The wait is marked as over now, since a
        # take may come before the background task resumes, and would conclude from the wait that nothing is unread.
        self._watch = None
        return False

    def _end_pause(self) -> None:
        """Enter the new messages for which no worker has had credit within `_IDLE_PAUSE_S`.

        They cannot wait for a worker, since some may be due, or be the parents of other jobs.
        """
        self._pause = None
        try:
            self.enter_arrivals()
        except LogMQError:
            self._interrupt()  # the background task gets the error too

    def enter_arrivals(self) -> None:
        """Make jobs of the messages that have waited in memory for a worker with credit. Raises: UnknownTopic.

        If any of them is not ordinary, the background task reads them from the log instead.
        """
        if self._arrived and not self._enter(self._queue.topic(), self._queue.context.ends.read):
            self._interrupt()

    def _enter(self, topic: TopicMetadata, read: ReadArrival) -> bool:
        """Make ready jobs of the new messages in memory, in all partitions that have had commits.

        Returns False if some messages have to be read from the log instead, for example because they have job headers,
        their partition has enough jobs in memory, or the queue runs keys in order.
        """
        queue = self._queue
        if self._watch is None or self.lock.locked():  # the wait is over, or somebody else may move the cursors
            return False
        if queue.settings.is_ordered or queue.chains.orders is not None:  # the jobs need the keys of their messages
            return False
        if self._pause is not None:
            self._pause.cancel()
            self._pause = None

        while self._arrived:
            index = self._arrived.pop()
            jobs = self._state.partitions[index]
            has_earlier_unread = jobs.gaps or jobs.zones
            if has_earlier_unread or not self._chunks.has_capacity(topic, index):
                return False
            # If the topic has lost messages, new ones may get the offsets of their copies.
            if not self._reader.knows_all_bundles or (jobs.bundles and jobs.cursor < jobs.bundled_end):
                return False
            arrival = read(topic, index, jobs.cursor)
            if arrival is None:  # the messages are too many, not in memory, or not ordinary
                return False

            if arrival.anchor is not None:  # None if there are no new messages
                # As in `ChunkReader._anchors`, the earlier anchor stays until its message has been deleted.
                is_anchor_kept = jobs.anchors and jobs.anchors[0].offset >= arrival.log_start_offset
                earlier_anchor = jobs.anchors[0] if is_anchor_kept else arrival.anchor
                anchors = [earlier_anchor, arrival.anchor]
                queue.apply(
                    MessagesRead(self._state.number, index, arrival.next_offset, anchors=anchors, ready=arrival.ready)
                )
            # The partition has been read to its end, so its next messages will arrive later.
            self.admission.arrived_ms[index] = self.admission.read_ms[index] = arrival.time_ms
        return True

    @property
    def is_at_end(self) -> bool:
        """Whether the intake waits for new messages, and has none to read or to enter."""
        return self._watch is not None and bool(self._watch.indexes) and not self._arrived

    def watch_again(self) -> None:
        """Restart the wait for new messages if it covers the wrong partitions, or the isolation level has changed.

        Raises: UnknownTopic.
        """
        topic = self._queue.topic()
        if self._watch is None:
            return
        indexes = self._watch.indexes
        lacks_partitions = len(indexes) < topic.partition_count and indexes != self._chunks.with_capacity(topic)
        has_other_isolation = self._watch.is_uncommitted != self._queue.settings.reads_uncommitted
        if lacks_partitions or has_other_isolation:
            self._interrupt()

    def restart(self) -> None:
        """Follow the topic again, after someone else has moved the cursors or a gap has become readable."""
        self.admission.arrived_ms.clear()  # the messages that are unread now may be of any age
        self.admission.read_ms.clear()
        self.admission.idle_ms = 0
        self._chunks.new_messages.forget()
        self.unstable.forget()
        self._interrupt()

    def _interrupt(self) -> None:
        """End the background task's wait for new messages, so that the task looks at the partitions again."""
        if self._watch is not None and not self._watch.timeout.expired():
            self._watch.timeout.reschedule(0)  # a time in the past, so it expires at once
        self._watch = None
        self._queue.owner.note_activity()  # a queue may sleep only while its intake waits for new messages

    def tidy(self) -> None:
        """Do the intake's periodic work. To be called every second or so.

        This drops the waiting jobs whose messages were deleted, forgets old deduplication ids, releases the jobs behind
        transactions that have ended, and starts a search for priorities in a backlog.
        """
        topic = self._queue.topic()
        state = self._state
        self.watch_again()
        if state.has_priorities and self._chunks.has_backlog(topic):
            self._priorities.in_background.start()  # so that little is left to search when a busy worker comes back
        state.tidy_occupied()
        self.unstable.tidy()
        self.isolation.release()

        for index, jobs in state.partitions.items():
            bounds = self.backlog.bounds(index)
            start = self._reader.first_kept(index, bounds.log_start_offset) if bounds else 0
            self._damage.forget_before(index, start)
            if index not in state.occupied or jobs.has_revived:  # a revived job can run from its dead letter
                continue
            first_waiting = min([waiting.first_offset() for waiting in jobs.waiting])
            if first_waiting < start:  # its message has been deleted
                before = jobs.waiting_count + jobs.gaps_length
                self._queue.apply(Purged(state.number, index, start))
                after = jobs.waiting_count + jobs.gaps_length
                self.admission.report_lost(before - after, f"partition {index} was cut off at offset {start}")

        self._damage.report()
        self._chunks.forget_old_ids(topic)
