"""Decides when a queue's backlog is searched for priorities, and reads its urgent messages out of turn.

A worker waits for the search only until a deadline. The search then continues in the background. lookahead.py searches
a single chunk, and chooses what to read.

A message is *urgent* if it may be among the next `count` jobs to start. So with a `count` of 0, the backlog is only
searched, and nothing is read. To read *out of turn* is to skip earlier messages, which become a gap.

`Lookahead.position` is the first offset of a partition that has been neither read nor searched. `urgent_range` is what
to read next for urgent messages, or None if no zone has any.
"""

import asyncio
from collections import deque
from collections.abc import Callable, Collection
from contextlib import suppress
from functools import partial

from logmq.broker.queues.core.queue import Queue
from logmq.broker.queues.intake.backlog import Backlog
from logmq.broker.queues.intake.chunks import READ_FAILURES, ChunkReader
from logmq.broker.queues.intake.damage import Damage
from logmq.broker.queues.intake.lookahead import Lookahead
from logmq.broker.queues.state.values import Range
from logmq.errors import LogMQError, PartitionUnreadable
from logmq.limits import QUEUE_CATCH_UP_S
from logmq.model import TopicMetadata

_IDLE_AFTER_S = 1.0
"""A worker that asks after so long a pause gets a new deadline."""
_CATCH_UP_TURN_S = 0.05
"""How long the search for priorities keeps the lock if no worker waits for it."""


class PrioritySearch:
    """The search for urgent jobs in the backlog of one queue. Not thread-safe."""

    def __init__(self, queue: Queue, chunks: ChunkReader, backlog: Backlog, damage: Damage) -> None:
        self.deadline_s: float | None = None
        """Until when workers wait for the search, on the monotonic clock. It is set when a search begins, and is None
        again once the search has finished, or after a pause of all workers."""
        self.in_background = queue.background_work("searching for priorities", self._search_in_background)
        """Goes on with the search while no worker waits for it."""
        self._taken_s = float("-inf")
        """When a worker last asked for jobs."""

        self._lookahead = Lookahead(queue, damage)
        self._queue = queue
        self._chunks = chunks
        self._backlog = backlog
        self._damage = damage
        self._state = queue.state
        self._clock = queue.context.clock

    def note_take(self) -> None:
        """Note that a worker asks for jobs.

        If no worker has asked for a while, the limit on waiting for the priorities in a backlog starts afresh.
        """
        now_s = self._clock.monotonic()
        if self.deadline_s is not None and now_s > max(self._taken_s, self.deadline_s) + _IDLE_AFTER_S:
            self.deadline_s = None
        self._taken_s = now_s

    def unsearched_ends(self, indexes: Collection[int], count: int) -> dict[int, int]:
        """Find the partitions that have messages to search for priorities, or urgent messages to read.

        A message is urgent if it may be among the `count` next jobs. Returns the end offset of each such partition, by
        its index.
        """
        if len(self._state.partitions) > 1:  # skip those without new commits, which would not pay for a single one
            indexes = self._chunks.new_messages.among(indexes)

        lookahead = self._lookahead
        ends = {}
        for index in indexes:
            bounds = self._backlog.bounds(index)  # None if its leader has not been asked yet
            if bounds:
                end = self._backlog.end_of(bounds)
                is_searched = lookahead.position(index) >= end
                has_zones = bool(self._state.partitions[index].zones)
                if not is_searched or (has_zones and lookahead.urgent_range(index, end, count)):
                    ends[index] = end
        return ends

    async def search(self, ends: dict[int, int], count: int) -> None:
        """Search for a worker that wants `count` jobs. Once the deadline has passed, go on in the background.

        `ends` is the result of `unsearched_ends`. Raises: UnknownTopic, Unavailable.
        """
        now_s = self._clock.monotonic()
        deadline_s = self.deadline_s or now_s + QUEUE_CATCH_UP_S
        self.deadline_s = deadline_s
        if now_s < deadline_s and await self._catch_up(ends, count, deadline_s):
            self.deadline_s = None
        else:
            self.in_background.start()

    async def _search_in_background(self) -> None:
        """Search the backlog for priorities in the background, in short turns, until all of it has been searched."""
        with suppress(LogMQError):  # a worker that asks gets the error itself
            topic = self._queue.topic()
            with suppress(PartitionUnreadable):  # the other partitions can still be searched
                await self._chunks.refresh()
            # With a count of 1, only the very next job is read out of turn.
            while ends := self.unsearched_ends(range(topic.partition_count), 1):
                if await self._catch_up(ends, 1, self._clock.monotonic() + _CATCH_UP_TURN_S):
                    break
            self.deadline_s = None

    async def _catch_up(self, ends: dict[int, int], count: int, end_s: float) -> bool:
        """Search partitions for priorities, a chunk of each in turn, and read the urgent messages.

        `ends` has the offset at which to stop in each partition, and `count` is how many of the most urgent jobs should
        be ready. Returns whether all is done, or False if the monotonic time `end_s` has come first. The error of an
        unreadable partition is raised only once the other partitions are done.
        """
        failure = None
        turns = deque(ends)
        # The lock is held throughout, since reading ahead would take most of the time otherwise.
        async with self._chunks.lock_urgently():
            while turns:
                index = turns.popleft()
                try:
                    has_advanced = await self._catch_up_chunk(index, ends[index], count)
                    if has_advanced:  # otherwise this partition is done
                        turns.append(index)
                        await asyncio.sleep(0)
                        if self._clock.monotonic() >= end_s:
                            break
                except READ_FAILURES as error:
                    failure = error

        self._queue.wake()
        if failure is not None and not turns:
            raise failure
        await self._chunks.wait_for_gate()  # or less urgent jobs would start first
        return not turns

    async def _catch_up_chunk(self, index: int, end: int, count: int) -> bool:
        """Search the next chunk before the offset `end` for priorities, or else read the most urgent chunk.

        Returns whether anything was searched or read.
        """
        lookahead = self._lookahead
        start = lookahead.position(index)
        if start < end:
            await lookahead.search(index)
            return lookahead.position(index) != start

        unread = lookahead.urgent_range(index, end, count)
        if unread is None:
            return False

        def has_enough_urgent_jobs() -> bool:
            return not lookahead.urgent_range(index, end, count)

        await self._chunks.read_chunk(self._queue.topic(), index, unread, may_stop=has_enough_urgent_jobs)
        still_unread = self._damage.unread(index, unread.start)
        return still_unread.start != unread.start

    # -- for the tools -------------------------------------------------------------------------------------------------

    async def read_doubtful(self, topic: TopicMetadata) -> None:
        """Read the parts of a backlog that may have delayed jobs or duplicates, if those parts are small.

        Unread messages count as ready jobs, which these are not. The backlog is first searched for a moment.
        """
        indexes = range(topic.partition_count)
        ends = self.unsearched_ends(indexes, 0)
        if ends:
            await self._catch_up(ends, 0, self._clock.monotonic() + _CATCH_UP_TURN_S)
        ready_max = 2 * self._chunks.ready_max(topic)  # these reads may go beyond the usual limit on reading ahead
        for index in indexes:
            choose = partial(self._lookahead.doubtful_range, index, self._chunks.end(index), ready_max)
            await self._read_out_of_turn(index, choose)

    async def read_jobs(self, index: int, offsets: list[int]) -> None:
        """Read the messages at these ascending offsets out of turn, and as few others as possible.

        This does nothing unless the queue has priorities. Raises: as `Intake.fill`.
        """
        if not self._state.has_priorities:
            return
        end = min(self._chunks.end(index), offsets[-1] + 1)
        # Only searched messages can be read out of turn, so the search has to get past the last offset first.
        while self._lookahead.position(index) < end:
            if await self._catch_up({index: end}, 0, self._clock.monotonic() + _CATCH_UP_TURN_S):
                break
        choose = partial(self._lookahead.range_with, index, self._chunks.end(index), offsets)
        await self._read_out_of_turn(index, choose)

    async def _read_out_of_turn(self, index: int, choose: Callable[[], Range | None]) -> None:
        """Read the ranges of a partition that `choose` returns, until it returns None or a read gets nothing."""
        while choose():
            async with self._chunks.lock:
                unread = choose()
                if unread is None:  # it was read during the wait for the lock
                    return
                await self._chunks.read_chunk(self._queue.topic(), index, unread, self._chunks.should_give_way)
            self._queue.wake()
            still_unread = self._damage.unread(index, unread.start)
            if still_unread.start == unread.start:  # another read would get nothing either
                return
            await asyncio.sleep(0)

    def may_have_unread_delays(self, index: int, end: int) -> bool:
        """Whether a partition that ends at this offset may have delayed jobs that the queue has not read."""
        zones = self._state.partitions[index].zones
        return self._lookahead.position(index) < end or any(one.has_delays for one in zones)
