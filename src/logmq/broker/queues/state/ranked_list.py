"""The ready jobs of a partition in which some jobs have priorities or take turns: one `Level` for each priority in use.

A partition starts with a plain `JobList`, which becomes part of the level for priority 0 when the first such job is
read. So a queue without them runs none of this code.
"""

from collections import defaultdict
from collections.abc import Iterable, Iterator, Mapping
from heapq import merge
from itertools import chain, repeat

from logmq.broker.queues.state.facts import JobFacts
from logmq.broker.queues.state.job_list import NEVER, Columns, Entry, JobList
from logmq.broker.queues.state.level import Level


class RankedList:
    """Has the methods of `JobList` that ready jobs need. A job's priority must not change while it is in the list."""

    __slots__ = ("_keys", "_levels", "_priorities", "count")

    def __init__(self, normal: JobList, facts: JobFacts) -> None:
        """Start with the jobs in `normal`, which have priority 0 and take no turns.

        `facts` has the priorities and the limits of the jobs that are added later. A job with a limit takes turns.
        """
        self.count = normal.count
        self._priorities = facts.priorities
        self._keys = facts.limit_keys
        """`_priorities` and `_keys` are the partition's own lists. They decide a job's level, and if it takes turns."""
        self._levels: defaultdict[int, Level] = defaultdict(Level, {0: Level(normal)} if normal.count else {})
        """By priority. None of them is empty."""

    def top(self) -> tuple[int, Level]:
        """The highest priority, and the level with its jobs. The list must not be empty."""
        priority = max(self._levels)
        return priority, self._levels[priority]

    def levels(self) -> Mapping[int, Level]:
        """The jobs of each priority."""
        return self._levels

    def counts(self) -> dict[int, int]:
        """How many jobs have each priority."""
        return {priority: level.count for priority, level in self._levels.items()}

    def turn_times_ms(self) -> tuple[int, int]:
        """The earliest and the latest time of the jobs that take turns; NEVER and 0 if there are none."""
        levels = [level for level in self._levels.values() if level.in_turn.count]
        earliest_ms = min(map(Level.first_turn_ms, levels), default=NEVER)
        latest_ms = max(map(Level.last_turn_ms, levels), default=0)
        return earliest_ms, latest_ms

    def _lists(self) -> list[JobList]:
        """All jobs, in lists that are not empty."""
        return [jobs for level in self._levels.values() for jobs in (level.by_offset, level.in_turn) if jobs.count]

    # -- reading -----------------------------------------------------------------------------------------------------

    def first_offset(self, start: int = 0) -> int:
        """The lowest offset from `start` on; NEVER if there is none."""
        return min([jobs.first_offset(start) for jobs in self._lists()], default=NEVER)

    def lowest_value(self) -> int:
        """The lowest value; NEVER if there is none."""
        return min([jobs.lowest_value() for jobs in self._lists()], default=NEVER)

    def offsets_in(self, start: int, end: int, count_max: int = NEVER) -> list[int]:
        """The offsets in `[start, end)` of all priorities in ascending order, or only the lowest `count_max`."""
        offsets: list[int] = []
        for jobs in self._lists():
            offsets = sorted(offsets + jobs.offsets_in(start, end, count_max))[:count_max]
            if offsets and len(offsets) == count_max:
                end = offsets[-1] + 1  # in the remaining lists, only lower offsets can matter
        return offsets

    def offsets_before(self, end: int, count_max: int) -> list[int]:
        """The last offsets before `end` in all priorities, in descending order, and at most `count_max`."""
        offsets = [offset for jobs in self._lists() for offset in jobs.offsets_before(end, count_max)]
        return sorted(offsets, reverse=True)[:count_max]

    def entries(self, start: int = 0) -> Iterator[Entry]:
        """The jobs from the offset `start` on, in the order of their offsets. The list must not change meanwhile."""
        return merge(*[jobs.entries(start) for jobs in self._lists()])

    def get(self, offset: int) -> Entry | None:
        """The job with this offset, if the list has it."""
        level = self._levels.get(self._priorities.priority_of(offset))
        return None if level is None else level.get(offset)

    def attempts_of(self, offset: int) -> int | None:
        """The attempts of the job with this offset; None if the list does not have the job."""
        entry = self.get(offset)
        return None if entry is None else entry[2]

    def packed(self) -> Iterator[bytes]:
        """Capture the jobs of all priorities for a snapshot, and return an iterator that packs them in pieces."""
        return chain(*[jobs.packed() for jobs in self._lists()])

    # -- changing ----------------------------------------------------------------------------------------------------

    def add(self, jobs: Columns) -> None:
        """Add jobs that the list does not have, each to the level of its priority. Jobs with limits take turns."""
        self.count += len(jobs.offsets)
        limited_offsets = set(self._keys.taking_turns(jobs.offsets.tolist())) if self._keys.count else set()
        limited, others = jobs.split(limited_offsets)
        for priority, group in self._by_priority(limited):
            self._levels[priority].add_in_turn(group)
        for priority, group in self._by_priority(others):
            self._levels[priority].by_offset.add(group)

    def _by_priority(self, jobs: Columns) -> list[tuple[int, Columns]]:
        """Group jobs by their priorities, and return each priority with its jobs."""
        offsets = jobs.offsets
        if not offsets:
            return []
        start = offsets[0]
        end = offsets[-1] + 1
        # How many of the partition's jobs in this range have a priority other than 0.
        nonzero_count = self._priorities.count_in(start, end) if self._priorities.count else 0
        if not nonzero_count:
            return [(0, jobs)]

        priorities: Iterable[int]
        # Find the priority of each job. Copying those of the whole range is quicker than looking each job up, unless
        # the range has many other jobs.
        if nonzero_count <= len(offsets):
            by_offset = self._priorities.values_in(start, end)
            priorities = map(by_offset.get, offsets, repeat(0))
        else:
            priorities = map(self._priorities.priority_of, offsets)

        indexes: defaultdict[int, list[int]] = defaultdict(list)
        for index, priority in enumerate(priorities):
            indexes[priority].append(index)
        return [(priority, jobs.at(its_indexes)) for priority, its_indexes in indexes.items()]

    def add_packed(self, packed: bytes) -> None:
        """Add jobs that the list does not have, and that are packed as they are stored."""
        self.add(Columns.unpack(packed))

    def put(self, offset: int, value: int, attempts: int) -> None:
        """Add a job that the list does not have."""
        self.count += 1
        level = self._levels[self._priorities.priority_of(offset)]
        if self._keys.count and self._keys.taking_turns([offset]):
            level.add_in_turn(Columns.of([(offset, value, attempts)]))
        else:
            level.by_offset.put(offset, value, attempts)

    def remove(self, offsets: list[int]) -> list[int]:
        """Remove jobs, and return the offsets of those that the list does not have."""
        by_priority: defaultdict[int, list[int]] = defaultdict(list)
        if self._priorities.count:
            for offset in offsets:
                by_priority[self._priorities.priority_of(offset)].append(offset)
        else:
            by_priority[0] = offsets  # all jobs have priority 0

        missing = []
        for priority, its_offsets in by_priority.items():
            if priority in self._levels:
                missing += self._levels[priority].remove(its_offsets)
            else:
                missing += its_offsets
        self.count -= len(offsets) - len(missing)
        self._drop_empty(by_priority)
        return sorted(missing)  # the grouping by priority has mixed up their order

    def pop(self, offsets: Iterable[int]) -> Columns:
        """Remove and return those of these jobs that the list has. The offsets must ascend."""
        found = Columns.of(filter(None, map(self.get, offsets)))
        self.remove(found.offsets.tolist())
        return found

    def remove_range(self, start: int, end: int = NEVER) -> None:
        """Remove the jobs with offsets in `[start, end)`."""
        for level in self._levels.values():
            level.remove_range(start, end)
        self.count = sum(self.counts().values())
        self._drop_empty(list(self._levels))

    def _drop_empty(self, priorities: Iterable[int]) -> None:
        """Drop the levels of these priorities that have no jobs left."""
        for priority in priorities:
            if priority in self._levels and not self._levels[priority].count:
                del self._levels[priority]
