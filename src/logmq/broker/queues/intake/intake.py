"""Reads new messages into a queue. admission.py decides what becomes of each.

A background task follows the topic, so that jobs are counted and become due even if no worker is asking. It pauses
while enough jobs are ready, so a long backlog stays on disk. Only its urgent parts are read out of turn. At the end of
the topic, the task sleeps for as long as new messages are ordinary and the queue has workers (arrivals.py).
"""

import asyncio
from collections import deque
from collections.abc import AsyncIterator, Callable, Collection, Sequence
from contextlib import asynccontextmanager, suppress
from functools import partial

from logmq.broker.queues.core.queue import Queue
from logmq.broker.queues.intake.admission import Admission
from logmq.broker.queues.intake.backlog import Backlog
from logmq.broker.queues.intake.damage import Damage
from logmq.broker.queues.intake.isolation import Isolation
from logmq.broker.queues.intake.lookahead import Lookahead
from logmq.broker.queues.intake.new_messages import NewMessages
from logmq.broker.queues.intake.unstable import UnstableIntake
from logmq.broker.queues.messages.arrivals import ReadArrival
from logmq.broker.queues.messages.reading import Window, damaged_range
from logmq.broker.queues.messages.scanning import scan
from logmq.broker.queues.state.changes import MessagesRead, Purged
from logmq.broker.queues.state.values import Anchor, Range
from logmq.errors import Damaged, LogMQError, OffsetOutOfRange, PartitionUnreadable, Unavailable
from logmq.limits import QUEUE_CATCH_UP_S, QUEUE_READ_AHEAD_COUNT, QUEUE_RETRY_S, READ_SIZE
from logmq.model import Bounds, Format, TopicMetadata
from logmq.storage.engine import PlannedRead
from logmq.storage.prefetching import Prefetcher

BATCH_READS = 32
"""The most chunks to read for a batch, which is about as much as one delivery carries."""
READ_FAILURES = (Unavailable, PartitionUnreadable)
"""Errors that may concern one partition for a long time, and must not hold up the jobs of the others."""

_READ_AHEAD_MIN = 1_000
"""The smallest read-ahead of a partition, however many partitions there are."""
_IDLE_AFTER_S = 1.0
_IDLE_PAUSE_S = 0.05
"""While no worker waits, a queue reads new messages this often, rather than after every commit."""
_CATCH_UP_TURN_S = 0.05
"""How long the search for priorities keeps the lock if no worker waits for it."""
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


class Intake:
    """Follows a queue's topic, and decides which of its messages to read when. Not thread-safe."""

    def __init__(self, queue: Queue, damage: Damage, hand_out: Callable[[TopicMetadata], None]) -> None:
        """Start to follow the queue's topic. `hand_out` serves the waiting workers when a commit has brought jobs."""
        self.lock = asyncio.Lock()
        """Held while messages are read, and by whoever else moves a cursor or adds jobs."""
        self._taken_s = float("-inf")
        """When a worker last asked for jobs."""
        self.backlog = Backlog(queue)
        self.unstable = UnstableIntake(queue, self.backlog)
        self.isolation = Isolation(queue, self.backlog)
        self._lookahead = Lookahead(queue, damage)
        self._catch_up_end_s: float | None = None
        """Until when workers wait for the priorities in the backlog; None if all were known at the last request."""
        self._catching_up = queue.background_work("searching for priorities", self._catch_up_alone)
        """Looks for those priorities while no worker waits for them."""
        self._catch_up_count = 0
        """The calls of `_catch_up` that have the lock or wait for it."""
        self.admission = Admission(queue)
        self._new_messages = NewMessages(queue, self.admission)
        self._queue = queue
        self._damage = damage
        self._state = queue.state
        self._logs = queue.context.logs
        self._clock = queue.context.clock
        self._watch: tuple[asyncio.Timeout, Sequence[int], bool] | None = None
        """The current wait for new messages, its partitions, and whether it counts uncommitted ones."""
        self._arrived: set[int] = set()
        """The partitions that have had commits during that wait, whose messages have yet to be entered."""
        self._pause: asyncio.TimerHandle | None = None
        """Enters those messages if no worker has got credit by then."""
        self._hand_out = hand_out
        self._following = queue.background_work("reading messages", self._follow)
        self._following.start()

    # -- the positions in partitions -----------------------------------------------------------------------------------

    def _position(self, index: int) -> int:
        """The offset at which a partition is read next: the first readable offset in a gap, or else the cursor."""
        jobs = self._state.partitions[index]
        return self._damage.unread(index).start if jobs.gaps else jobs.cursor

    def _end(self, index: int) -> int:
        """The offset up to which a partition is known to be readable."""
        return self.backlog.end_of(self.backlog.bounds(index) or Bounds(0, 0, 0, 0))

    def _behind(self, indexes: Collection[int]) -> list[int]:
        """Return the partitions among `indexes` that may have unread messages.

        For each other partition, note that its next messages arrive after this moment.
        """
        behind = []
        for index in self._new_messages.among(indexes) if len(self._state.partitions) > 1 else indexes:
            bounds = self.backlog.bounds(index)
            if bounds is None or self._position(index) < self.backlog.end_of(bounds):
                behind.append(index)
            else:
                self.admission.arrived_ms[index] = self._clock.now_ms()
                if bounds.last_stable_offset == bounds.high_watermark and not self._state.partitions[index].gaps:
                    self._new_messages.partitions.discard(index)
        return behind

    def unread_count(self, topic: TopicMetadata, index: int) -> int:
        """About how many messages of a partition have not been looked at yet."""
        return self.backlog.count(topic, index) + self.unstable.unread_count(index)

    def _with_capacity(self, topic: TopicMetadata) -> Sequence[int]:
        """The indexes of the partitions of which the queue may read more messages now."""
        indexes = range(topic.partition_count)
        full = {index for index in self._state.occupied if not self._has_capacity(topic, index)}
        return [index for index in indexes if index not in full] if full else indexes

    def _has_capacity(self, topic: TopicMetadata, index: int) -> bool:
        """Whether to read more of a partition: workers lack jobs, or the limit on reading ahead is not reached."""
        jobs = self._state.partitions[index]
        if self._queue.workers.waiting and (not jobs.ready.count or self._queue.batches.filling.needs_jobs(index)):
            return True  # however many jobs wait for their keys, the next one may have another key
        return jobs.ready.count + jobs.blocked.count < _read_ahead_count(topic)

    async def refresh(self) -> TopicMetadata:
        """Ask the leaders of the topic's partitions where those end, and return the topic.

        Raises: UnknownTopic, Unavailable, PartitionUnreadable.
        """
        partitions = self._queue.topic().partitions()
        try:
            await self._logs.refresh_bounds(partitions)
        except PartitionUnreadable:  # it has spoiled the request for the others
            await asyncio.gather(*[self._logs.refresh_bounds([one]) for one in partitions], return_exceptions=True)
            raise
        return self._queue.topic()

    # -- on request ----------------------------------------------------------------------------------------------------

    def note_take(self) -> None:
        """Note that a worker asks for jobs.

        If no worker has asked for a while, the limit on waiting for the priorities in a backlog starts afresh.
        """
        now_s = self._clock.monotonic()
        if self._catch_up_end_s is not None and now_s > max(self._taken_s, self._catch_up_end_s) + _IDLE_AFTER_S:
            self._catch_up_end_s = None
        self._taken_s = now_s

    async def fill(self, partitions: Collection[int] | None, count: int, *, is_refreshed: bool = False) -> None:
        """Read until `count` jobs are ready in these partitions, or to their end. Raises: UnknownTopic, Unavailable.

        With None for `partitions`, all are read. `is_refreshed` says that the caller has just asked the partitions'
        leaders where they end.
        """
        queue = self._queue
        if not (self._logs.alone or is_refreshed or queue.ready_count(partitions)):
            with suppress(PartitionUnreadable):  # reading it raises this again, after the others have been read
                await self.refresh()
        indexes = range(queue.topic().partition_count) if partitions is None else partitions
        behind = self._behind(indexes)
        if not behind:
            return
        ends = {index: self.backlog.end_of(bounds) for index in behind if (bounds := self.backlog.bounds(index))}
        while behind:
            await self._read(behind)
            if queue.ready_count(partitions) >= count:
                return
            behind = [index for index in behind if self._position(index) < ends.get(index, 0)]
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
            started = [index for index, jobs in occupied.items() if jobs.ready.count]  # whatever waits for its key
            behind = self._behind(sorted({*started, *self._with_capacity(topic)}))
            short = [one for one in behind if not filling.has_jobs_for(one, full_count(one))]
            if not short:
                return
            await self._read(short)
            await asyncio.sleep(0)
            reads_left -= len(short)

    async def find_priorities(self, topic: TopicMetadata, partitions: Collection[int] | None, count: int) -> None:
        """Search the backlog for priorities, and read the messages that may be among the `count` most urgent jobs.

        After `QUEUE_CATCH_UP_S`, the search continues in the background, and later calls return without waiting for it.
        Raises: as `fill`.
        """
        if not self._logs.alone and (self._state.has_priorities or self._has_backlog(topic)):
            await self.refresh()
        elif self.has_read_all(topic):
            self._catch_up_end_s = None
            return
        if ends := self._to_catch_up(range(topic.partition_count) if partitions is None else partitions, count):
            now_s = self._clock.monotonic()
            end_s = self._catch_up_end_s = self._catch_up_end_s or now_s + QUEUE_CATCH_UP_S
            if now_s >= end_s or not await self._catch_up(ends, count, end_s):
                self._catching_up.start()
                return
        self._catch_up_end_s = None

    def may_have_urgent_jobs(self, topic: TopicMetadata, count: int) -> bool:
        """Whether unread messages may be more urgent than the next `count` ready jobs. Only for a single broker."""
        if topic.format is Format.PLAIN or self.has_read_all(topic):
            return False
        return self._catch_up_end_s is not None or bool(self._to_catch_up(range(topic.partition_count), count))

    def has_read_all(self, topic: TopicMetadata) -> bool:
        """Whether the intake waits at the end of every partition, with no new messages to enter.

        This is quicker than looking at the bounds of each partition.
        """
        watches_all = self._watch is not None and len(self._watch[1]) == topic.partition_count
        return watches_all and not self._arrived and not self._queue.context.ends.has_pending_commit(topic.name)

    def _has_backlog(self, topic: TopicMetadata) -> bool:
        """Whether any partition has so many jobs in memory that the queue has stopped reading ahead in it."""
        return len(self._with_capacity(topic)) < topic.partition_count

    def _to_catch_up(self, indexes: Collection[int], count: int) -> dict[int, int]:
        """Find the partitions that have messages to search for priorities, or urgent messages to read.

        A message is urgent if it may be among the `count` next jobs. Returns the end offset of each such partition, by
        its index.
        """
        lookahead = self._lookahead
        ends = {}
        for index in self._new_messages.among(indexes) if len(self._state.partitions) > 1 else indexes:
            if bounds := self.backlog.bounds(index):
                end = self.backlog.end_of(bounds)
                is_searched = lookahead.position(index) >= end
                has_zones = bool(self._state.partitions[index].zones)
                if not is_searched or (has_zones and lookahead.urgent_range(index, end, count)):
                    ends[index] = end
        return ends

    async def _catch_up(self, ends: dict[int, int], count: int, end_s: float) -> bool:
        """Search partitions for priorities, a chunk of each in turn, and read the messages that are urgent.

        `ends` has the offset at which to stop in each partition. Returns False if the time `end_s` has come first.
        """
        failure = None
        turns = deque(ends)
        async with self._lock_urgently():  # throughout, since reading ahead would take most of the time otherwise
            while turns:
                index = turns.popleft()
                try:
                    if await self._catch_up_chunk(index, ends[index], count):
                        turns.append(index)
                        await asyncio.sleep(0)
                        if self._clock.monotonic() >= end_s:
                            break
                except READ_FAILURES as error:
                    failure = error
        self._queue.wake()
        if failure is not None and not turns:
            raise failure
        await self._wait_for_gate()  # or less urgent jobs would start first
        return not turns

    @asynccontextmanager
    async def _lock_urgently(self) -> AsyncIterator[None]:
        """Hold the intake's lock within a block, and ask a `_read` that has the lock to release it soon.

        Otherwise the wait could be long, since decoding a compressed chunk can take seconds.
        """
        self._catch_up_count += 1
        try:
            async with self.lock:
                yield
        finally:
            self._catch_up_count -= 1

    def _should_give_way(self) -> bool:
        """Whether `_read` should stop early, because a search for priorities is waiting for the lock.

        Without priorities in the queue, that search would read no jobs, so `_read` goes on.
        """
        return self._catch_up_count > 0 and self._state.has_priorities

    async def _catch_up_chunk(self, index: int, end: int, count: int) -> bool:
        """Search the next chunk before the offset `end` for priorities, or else read the most urgent chunk.

        Returns whether that has made any progress.
        """
        lookahead = self._lookahead
        if (start := lookahead.position(index)) < end:
            await lookahead.search(index)
            return lookahead.position(index) != start
        if (unread := lookahead.urgent_range(index, end, count)) is None:
            return False
        await self._read_chunk(
            self._queue.topic(), index, unread, lambda: not lookahead.urgent_range(index, end, count)
        )
        return self._damage.unread(index, unread.start).start != unread.start

    async def read_ahead(self) -> None:
        """Read the messages stored so far, up to the limit on reading ahead, without waiting for the background task.

        The backlog that remains is measured afterwards. Raises: as `fill`.
        """
        topic = await self.refresh()
        ends = {index: self._end(index) for index in range(topic.partition_count)}
        while behind := [index for index in self._with_capacity(topic) if self._position(index) < ends[index]]:
            await self._read(behind)
            await asyncio.sleep(0)
        for index in ends:
            await self.unstable.read(index)
        if self._state.has_priorities:
            await self._read_doubtful(topic)
        await self.isolation.sweep()
        await self.backlog.measure(topic, again=True)

    async def _read_doubtful(self, topic: TopicMetadata) -> None:
        """Read the delayed jobs and duplicates of a backlog if they are few, so that they do not count as ready."""
        indexes = range(topic.partition_count)
        if ends := self._to_catch_up(indexes, 0):
            await self._catch_up(ends, 0, self._clock.monotonic() + _CATCH_UP_TURN_S)
        ready_max = 2 * _read_ahead_count(topic)
        for index in indexes:
            choose = partial(self._lookahead.doubtful_range, index, self._end(index), ready_max)
            await self._read_out_of_turn(index, choose)

    async def read_jobs(self, index: int, offsets: list[int]) -> None:
        """Read the messages at these ascending offsets out of turn, and as few others as possible.

        This does nothing unless the queue has priorities. Raises: as `fill`.
        """
        if not self._state.has_priorities:
            return
        end = min(self._end(index), offsets[-1] + 1)
        while self._lookahead.position(index) < end:
            if await self._catch_up({index: end}, 0, self._clock.monotonic() + _CATCH_UP_TURN_S):
                break
        await self._read_out_of_turn(index, partial(self._lookahead.range_with, index, self._end(index), offsets))

    async def _read_out_of_turn(self, index: int, choose: Callable[[], Range | None]) -> None:
        """Read the ranges of a partition that `choose` returns, until it returns None or a read makes no progress."""
        while choose():
            async with self.lock:
                if (unread := choose()) is None:  # it was read during the wait for the lock
                    return
                await self._read_chunk(self._queue.topic(), index, unread, self._should_give_way)
            self._queue.wake()
            if self._damage.unread(index, unread.start).start == unread.start:
                return
            await asyncio.sleep(0)

    async def read_duplicates(self) -> None:
        """Read newly arrived messages, so that duplicates among them are merged before their unique jobs start.

        Raises: as `fill`.
        """
        if behind := self._behind(self._with_capacity(self._queue.topic())):
            await self._read(behind)
        if self._queue.gate.has_unexamined_jobs:
            await self._queue.gate.settle(self._queue, until=lambda: not self._queue.gate.has_unexamined_jobs)

    async def read_latest(self) -> None:
        """Read the next chunk of each partition, and so all new messages unless there is a backlog.

        Raises: as `fill`.
        """
        topic = self._queue.topic()
        if behind := self._behind(self._with_capacity(topic)):
            await self._read(behind)
        for index in range(topic.partition_count):
            await self.unstable.read(index, chunk_count=1)
        await self.backlog.measure(topic, again=False)

    def may_have_unread_delays(self, index: int, end: int) -> bool:
        """Whether a partition that ends at this offset may have delayed jobs that the queue has not read."""
        zones = self._state.partitions[index].zones
        return self._lookahead.position(index) < end or any(one.has_delays for one in zones)

    def can_read(self, index: int, offset: int) -> bool:
        """Whether a partition has unread messages up to this offset that the queue could read now."""
        return self._position(index) <= offset and bool(self._behind([index]))

    async def read_through(self, index: int, offset: int) -> None:
        """Read a partition up to and including this offset, or to its end. Raises: as `fill`."""
        while self.can_read(index, offset):
            await self._read([index])
            await asyncio.sleep(0)
        await self.unstable.read(index, through=offset)

    async def read_next_chunk(self, index: int) -> None:
        """Read the first unread messages of a partition. The caller must hold `lock`. Raises: as `fill`."""
        await self._read_chunk(self._queue.topic(), index, self._damage.unread(index), lambda: False)

    # -- in the background ---------------------------------------------------------------------------------------------

    async def _follow(self) -> None:
        """The background task: read new messages into the queue, and wait whenever there are none or enough are ready.

        While no worker is waiting, it reads new messages only every `_IDLE_PAUSE_S`. After an error, it pauses and
        tries again.
        """
        loop = asyncio.get_running_loop()
        read_s = float("-inf")
        while True:
            try:
                indexes = self._with_capacity(self._queue.topic())
                if not self._behind(indexes):
                    if not await self._wait(indexes):
                        continue
                    if not self._queue.workers.waiting and (pause_s := read_s + _IDLE_PAUSE_S - loop.time()) > 0:
                        await self._wait([], pause_s)  # a worker that starts to wait interrupts this
                        continue

                if not self._queue.workers.waiting:
                    async with self._queue.context.reader.idle_turns:
                        await asyncio.sleep(0)
                await self._read(indexes)
                read_s = loop.time()
                await asyncio.sleep(0)
            except LogMQError:
                await asyncio.sleep(QUEUE_RETRY_S)  # a worker that asks gets the error itself

    async def _catch_up_alone(self) -> None:
        """Search the backlog for priorities in the background, in short turns, until all of it has been searched."""
        with suppress(LogMQError):  # a worker that asks gets the error itself
            topic = self._queue.topic()
            with suppress(PartitionUnreadable):
                await self.refresh()
            while ends := self._to_catch_up(range(topic.partition_count), 1):
                if await self._catch_up(ends, 1, self._clock.monotonic() + _CATCH_UP_TURN_S):
                    break
            self._catch_up_end_s = None

    async def _wait(self, indexes: Sequence[int], timeout_s: float | None = None) -> bool:
        """Wait until there are messages to read from the log in these partitions.

        On a single broker, `_receive` enters ordinary messages meanwhile, without ending the wait. With no partitions,
        this only pauses. Returns False after the timeout or a call of `_interrupt`.
        """
        uncommitted = self._queue.settings.reads_uncommitted
        try:
            async with asyncio.timeout(timeout_s) as timeout:
                self._watch = timeout, indexes, uncommitted
                if not indexes:
                    await asyncio.get_running_loop().create_future()
                elif self._logs.alone:
                    await self._queue.context.ends.watch(self._queue.topic(), self._receive)
                else:  # other brokers may lead the partitions, and a lock has to be stored before its jobs are sent
                    cursors = {self.backlog.partitions[index]: self._position(index) for index in indexes}
                    await self._logs.records.wait_any(cursors, None, uncommitted=uncommitted)
        except TimeoutError:
            return False
        finally:
            self._watch = None
            self._arrived.clear()
            self._queue.owner.note_activity()
        return True

    def _receive(self, indexes: Collection[int], read: ReadArrival) -> bool:
        """Handle a commit to these partitions: enter the new messages from memory, and serve the waiting workers.

        If all workers are busy, the messages are entered when a worker gets credit, or after `_IDLE_PAUSE_S`. Returns
        False if the background task has to read the messages from the log instead. Raises: UnknownTopic.
        """
        queue = self._queue
        self._arrived.update(indexes)
        if queue.owner.on_activity is not None:
            queue.owner.note_activity()
        if queue.workers.waiting:
            queue.advance()
            topic = queue.topic()
            if self._enter(topic, read):
                self._hand_out(topic)
                return True
        elif queue.workers.registered:  # its workers are connected, but busy
            if self._pause is None:
                self._pause = asyncio.get_running_loop().call_later(_IDLE_PAUSE_S, self._end_pause)
            return True

        self._watch = None  # now, since a take may come before the task goes on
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
        if self._watch is None or self.lock.locked() or queue.settings.is_ordered or queue.chains.orders is not None:
            return False
        if self._pause is not None:
            self._pause.cancel()
            self._pause = None

        while self._arrived:
            index = self._arrived.pop()
            jobs = self._state.partitions[index]
            if jobs.gaps or jobs.zones or not self._has_capacity(topic, index):
                return False
            if (arrival := read(topic, index, jobs.cursor)) is None:
                return False
            if arrival.anchor is not None:
                is_anchor_kept = jobs.anchors and jobs.anchors[0].offset >= arrival.log_start_offset
                anchors = [jobs.anchors[0] if is_anchor_kept else arrival.anchor, arrival.anchor]
                queue.apply(MessagesRead(self._state.number, index, arrival.next_offset, None, anchors, arrival.ready))
            self.admission.arrived_ms[index] = self.admission.read_ms[index] = arrival.time_ms
        return True

    @property
    def is_at_end(self) -> bool:
        """Whether the intake waits for new messages, and has none to read or to enter."""
        return self._watch is not None and bool(self._watch[1]) and not self._arrived

    def watch_again(self) -> None:
        """Restart the wait for new messages if it covers the wrong partitions, or the isolation level has changed.

        Raises: UnknownTopic.
        """
        topic = self._queue.topic()
        if self._watch is None:
            return
        _, indexes, uncommitted = self._watch
        lacks_partitions = len(indexes) < topic.partition_count and indexes != self._with_capacity(topic)
        if lacks_partitions or uncommitted != self._queue.settings.reads_uncommitted:
            self._interrupt()

    def restart(self) -> None:
        """Follow the topic again, after someone else has moved the cursors or a gap has become readable."""
        self.admission.arrived_ms.clear()
        self.admission.read_ms.clear()
        self.admission.idle_ms = 0
        self._new_messages.forget()
        self.unstable.forget()
        self._interrupt()

    def _interrupt(self) -> None:
        """End the background task's wait for new messages, so that the task looks at the partitions again."""
        if self._watch is not None and not self._watch[0].expired():
            self._watch[0].reschedule(0)
        self._watch = None
        self._queue.owner.note_activity()

    def tidy(self) -> None:
        """Drop the jobs whose messages were deleted, and old deduplication ids. To be called every second or so."""
        topic = self._queue.topic()
        state = self._state
        self.watch_again()
        if state.has_priorities and self._has_backlog(topic):
            self._catching_up.start()  # so that little is left to search when a busy worker comes back
        state.tidy_occupied()
        self.unstable.tidy()
        self.isolation.release()
        for index, jobs in state.partitions.items():
            start = bounds.log_start_offset if (bounds := self.backlog.bounds(index)) else 0
            self._damage.forget_before(index, start)
            if index not in state.occupied or jobs.has_revived:
                continue
            if min([waiting.first_offset() for waiting in jobs.waiting]) < start:
                before = jobs.waiting_count + jobs.gaps_length
                self._queue.apply(Purged(state.number, index, start))
                after = jobs.waiting_count + jobs.gaps_length
                self.admission.report_lost(before - after, f"partition {index} was cut off at offset {start}")
        self._damage.report()
        self._forget_old_ids(topic, _IDS_AT_ONCE)

    def _forget_old_ids(self, topic: TopicMetadata, count_max: int) -> None:
        """Forget about `count_max` of the deduplication ids that no unread message can repeat within the window."""
        behind = self._behind(range(topic.partition_count))
        oldest_unread_ms = min([self.admission.read_ms.get(index, 0) for index in behind], default=self._clock.now_ms())
        self._state.dedup_ids.forget(oldest_unread_ms - self._queue.settings.dedup_window_ms, count_max)

    # -- reading -------------------------------------------------------------------------------------------------------

    async def _read(self, indexes: Sequence[int]) -> None:
        """Read one chunk of each of these partitions into the queue, and wake the workers for the new jobs.

        If a partition cannot be read, the others are still read, and its error is raised afterwards.
        """
        async with self.lock:
            with self._queue.gate.gathering(self._queue):
                failure = await self._read_each(self._behind(indexes))
        self._queue.wake()
        if failure is not None:
            raise failure
        await self._wait_for_gate()  # or it would read the whole backlog before any of these jobs is ready

    async def _wait_for_gate(self) -> None:
        """If jobs with conditions have just been read, wait until the gate has released those that may run."""
        if self.admission.has_gated:
            self.admission.has_gated = False
            await self._queue.gate.settle(self._queue)

    async def _read_each(self, indexes: list[int]) -> LogMQError | None:
        """Read one chunk of each of these partitions. Returns the last error of an unreadable partition, if any.

        The caller must hold `lock`. This stops early if a search for priorities needs the lock.
        """
        failure = None
        prefetcher = Prefetcher(self._logs.records, indexes, self._planned)
        for number, index in enumerate(indexes):
            if number and self._catch_up_count and self._should_give_way():
                break
            try:
                await prefetcher.before(number)
                await self._read_chunk(self._queue.topic(), index, self._damage.unread(index), self._should_give_way)
            except READ_FAILURES as error:
                failure = error
        return failure

    def _planned(self, index: int) -> PlannedRead:
        """The next read of a partition, which the prefetcher may start in advance."""
        return PlannedRead(self.backlog.partitions[index], self._position(index), READ_SIZE)

    async def _read_chunk(self, topic: TopicMetadata, index: int, unread: Range, may_stop: Callable[[], bool]) -> None:
        """Read the first chunk of an unread range, and enter its messages as jobs.

        A damaged range is skipped and left as a gap, and deleted messages are reported as lost. If decoding takes
        several steps, `may_stop` is asked between them whether to leave the rest unread.
        """
        queue = self._queue
        if queue.owner.on_activity is not None:  # in a cluster, a take can find messages before the wait for them ends
            queue.owner.note_activity()
        jobs = self._state.partitions[index]
        bounds = self.backlog.bounds(index)
        reader = queue.context.reader
        cursor = unread.start
        uncommitted = queue.settings.reads_uncommitted
        try:
            window = await reader.read(topic, index, cursor, READ_SIZE, uncommitted=uncommitted)
        except Damaged as error:
            self._skip_damaged(index, damaged_range(error, cursor))
            return
        except OffsetOutOfRange as error:
            end = min(unread.end, max(cursor + 1, error.log_start_offset))
            self.admission.report_lost(end - cursor, f"in partition {index}, {error}")
            queue.apply(self._progress(index, unread, end))
            return
        self.backlog.note_read(index, window)
        queue.batches.filling.note_read(index, window.message_count, window.size)
        if uncommitted:
            self.isolation.note_uncommitted(index, window)
        is_in_turn = not jobs.zones or cursor == self._position(index)
        was_empty = not jobs.ready.count
        anchors = self._anchors(index, window, bounds)
        async for found, next_offset in scan(window, unread, needs_keys=queue.chains.orders is not None):
            queue.topic()  # it may have been replaced while it was read
            end = max(cursor, next_offset)
            id_count = len(self._state.dedup_ids)
            self.admission.enter(self._progress(index, unread, end, anchors), found, is_in_turn=is_in_turn)
            if id_count > _IDS_AT_ONCE:  # `tidy` alone might not keep up
                self._forget_old_ids(topic, 2 * (len(self._state.dedup_ids) - id_count))
            if end < window.chunk.next_offset and may_stop() and _is_worth_a_read(window, end - cursor):
                break
        if was_empty and jobs.ready.count and window.is_complete:
            reader.keep((topic.id, index), window)

    def _progress(self, index: int, unread: Range, end: int, anchors: list[Anchor] | None = None) -> MessagesRead:
        """The change that says that the range `unread` has been read up to `end`. The caller adds the jobs.

        It shortens a gap if the range is before the cursor. Otherwise it moves the cursor, and any messages that were
        skipped become a gap.
        """
        jobs = self._state.partitions[index]
        end = min(end, unread.end)
        if unread.end <= jobs.cursor:
            return MessagesRead(self._state.number, index, jobs.cursor, gaps=jobs.gaps_without(unread.start, end))
        gaps = [*jobs.gaps, Range(jobs.cursor, unread.start)] if unread.start > jobs.cursor else None
        return MessagesRead(self._state.number, index, end, gaps=gaps, anchors=anchors)

    def _skip_damaged(self, index: int, damaged: Range) -> None:
        """Move a partition's cursor past a damaged range, keep the unread part as a gap, and report the damage."""
        jobs = self._state.partitions[index]
        self._damage.note(index, damaged)
        if damaged.end > jobs.cursor:
            gaps = [*jobs.gaps, Range(jobs.cursor, damaged.end)]
            if len(gaps) > 1 and gaps[-2].end == jobs.cursor:
                gaps[-2:] = [Range(gaps[-2].start, damaged.end)]
            self._queue.apply(MessagesRead(self._state.number, index, damaged.end, gaps=gaps))
        self._damage.report()

    def _anchors(self, index: int, window: Window, bounds: Bounds | None) -> list[Anchor] | None:
        """The two anchors that a partition has after reading this window; None if they stay as they are.

        An anchor is the offset and checksum of a batch, by which the queue notices if the topic's files are replaced.
        The earlier anchor is kept until its message has been deleted, and the later one is the window's last batch.
        """
        latest = window.anchor(len(window.offsets) - 1) if window.offsets else None
        if latest is None:
            return None
        start = bounds.log_start_offset if bounds else 0
        kept = [anchor for anchor in self._state.partitions[index].anchors if anchor.offset >= start]
        return [kept[0] if kept else window.anchor(0) or latest, latest]
