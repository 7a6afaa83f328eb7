"""Searches the unread backlog of a queue for priorities, and chooses the part of it that has to be read next.

A queue reads only so far ahead, but an urgent job must not wait behind the rest. So the rest is searched as bytes, and
the queue notes the highest priority of each zone. A zone that is more urgent than the ready jobs is read out of
turn. The cursor moves past it, and the messages before it stay on disk as a gap:

    | read: -10 |        gap: -10        | read: 50 | searched: -10 | not searched |
                                                    ^ cursor

Zones decide only when a message is read. Whether it has been read follows from the cursor and the gaps alone.

`Damage.unread` returns a partition's first unread range from some offset on, without known damage at its start.
"""

from bisect import bisect_left
from operator import attrgetter

from logmq.broker.queues.core.queue import Queue
from logmq.broker.queues.intake.damage import Damage
from logmq.broker.queues.messages.scanning import zones_of
from logmq.broker.queues.messages.stretches import read_stretch
from logmq.broker.queues.state.changes import Searched
from logmq.broker.queues.state.job_list import NEVER
from logmq.broker.queues.state.values import Range
from logmq.broker.queues.state.zones import Zone, zones_within

_GAPS_MAX = 50
"""The most gaps in a partition. A row that changes one stores them all, so the shortest are read if there are more."""


class Lookahead:
    """The search in the backlog of one queue. Not thread-safe."""

    def __init__(self, queue: Queue, damage: Damage) -> None:
        self._queue = queue
        self._damage = damage
        self._partitions = queue.state.partitions

    def position(self, index: int) -> int:
        """The first offset that has been neither read nor searched."""
        jobs = self._partitions[index]
        searched_end = jobs.zones[-1].end if jobs.zones else 0
        # Gaps normally have zones, but not after an earlier release has written a snapshot.
        if jobs.gaps:
            return self._damage.unread(index, searched_end).start
        return max(jobs.cursor, searched_end)

    async def search(self, index: int) -> None:
        """Search a partition's next chunk for priorities, and store its zones.

        The caller must hold the intake's lock. Raises: UnknownTopic, Unavailable.
        """
        queue = self._queue
        zones = await self._search_chunk(index, self.position(index))
        queue.topic()  # it may have been replaced while it was read
        if zones:
            queue.apply(Searched(queue.state.number, index, zones))

    async def _search_chunk(self, index: int, start: int) -> list[Zone]:
        """Read a chunk from the offset `start` on, and return its zones.

        Damaged or deleted messages become one zone of priority 0. They are reported when the queue gets there.
        """
        queue = self._queue
        uncommitted = queue.settings.reads_uncommitted
        stretch = await read_stretch(
            queue.context.reader, queue.topic(), index, Range(start, NEVER), uncommitted=uncommitted
        )
        if stretch.window is None:  # the messages are damaged or deleted
            return [Zone(start, stretch.span.end)]
        return await zones_of(stretch.window, start)

    def urgent_range(self, index: int, end: int, count: int) -> Range | None:
        """The range before the offset `end` to read next, to get at the zone with the highest priority.

        Returns None if there is no zone, or if `count` ready jobs would start before that zone's jobs anyway.
        """
        jobs = self._partitions[index]
        zones = self._readable(index, end)
        if not zones:
            return None
        chosen = max(zones, key=attrgetter("highest"))  # the first zone with the highest priority
        # If all jobs so far have priority 0 and no zone has a higher one, reading in order is right.
        if chosen.highest <= 0 and not self._queue.state.has_priorities and not jobs.gaps:
            return None
        if jobs.has_ready_before(chosen.highest, chosen.start, count):
            return None
        return self._next_towards(index, chosen, zones)

    def range_with(self, index: int, end: int, offsets: list[int]) -> Range | None:
        """What to read next to get at these ascending offsets. None if no zone before `end` has any of them."""
        zones = self._readable(index, end)
        for one in zones:
            wanted = offsets[bisect_left(offsets, one.start) : bisect_left(offsets, one.end)]
            if wanted:
                narrowed = one._replace(start=wanted[0], end=wanted[-1] + 1)
                return self._next_towards(index, narrowed, zones)
        return None

    def doubtful_range(self, index: int, end: int, ready_max: int) -> Range | None:
        """The range to read next, to get at the zones before `end` that may have delayed jobs or duplicates.

        Returns None if there are no such zones, if the messages before them may not be skipped, or if reading them all
        could result in more than `ready_max` ready jobs.
        """
        zones = self._readable(index, end)
        doubtful = [one for one in zones if one.has_delays or one.has_ids]
        if not doubtful or not self._may_skip_to(index, doubtful[-1].start):
            return None
        if self._partitions[index].ready.count + sum([one.length for one in doubtful]) > ready_max:
            return None
        return self._next_towards(index, doubtful[0], zones)

    def _next_towards(self, index: int, chosen: Zone, zones: list[Zone]) -> Range:
        """The range to read next in order to get at the zone `chosen`: that zone, or what has to be read before it.

        `zones` has all readable zones, in ascending order.
        """
        jobs = self._partitions[index]
        if not self._may_skip_to(index, chosen.start):
            return self._damage.unread(index)  # read on in order
        if len(jobs.gaps) > _GAPS_MAX:  # too many gaps, so the shortest is read instead
            by_start = {one.start: one for one in zones}
            lengths = [(gap.end - gap.start, by_start[gap.start]) for gap in jobs.gaps if gap.start in by_start]
            _, chosen = min(lengths, default=(0, chosen))
        if chosen.has_ids:  # of two messages with the same id or exclusive key, the earlier one has to be read first
            chosen = next(one for one in zones if one.has_ids)
        return Range(chosen.start, chosen.end)

    def _readable(self, index: int, end: int) -> list[Zone]:
        """The zones before an offset, except for the parts of gaps that are known to be damaged."""
        zones = zones_within(self._partitions[index].zones, [(0, end)])
        if not self._damage.affects(index):
            return zones
        zones = [one._replace(start=self._damage.unread(index, one.start).start) for one in zones]
        return [one for one in zones if one.start < one.end]

    def _may_skip_to(self, index: int, offset: int) -> bool:
        """Whether messages before this offset may stay unread."""
        queue = self._queue
        if queue.settings.is_ordered:
            return False  # any of them may have the key of the urgent job
        # The state forgets a cancellation when the cursor passes it.
        return self._partitions[index].cancelled.first_offset() >= offset
