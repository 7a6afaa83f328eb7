"""The ready jobs of a partition that has priorities: one `JobList` for each priority in use.

A partition starts with a plain `JobList`, which becomes the list for priority 0 when the first job with another
priority is read. So a queue without priorities runs none of this code.
"""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Iterable, Iterator, Mapping
from heapq import merge
from itertools import chain, repeat

from logmq.broker.queues.state.fact_lists import Priorities
from logmq.broker.queues.state.job_list import NEVER, Columns, Entry, JobList


class RankedList:
    """Has the methods of `JobList` that ready jobs need. A job's priority must not change while it is in the list."""

    __slots__ = ("_levels", "_priorities", "count")

    def __init__(self, normal: JobList, priorities: Priorities) -> None:
        """`normal` has the jobs with priority 0, and `priorities` the priority of any other job."""
        self.count = normal.count
        self._priorities = priorities
        self._levels: defaultdict[int, JobList] = defaultdict(JobList, {0: normal} if normal.count else {})
        """None of them is empty."""

    def top(self) -> tuple[int, JobList]:
        """The highest priority and its jobs. The list must not be empty."""
        priority = max(self._levels)
        return priority, self._levels[priority]

    def levels(self) -> Mapping[int, JobList]:
        """The jobs of each priority."""
        return self._levels

    def counts(self) -> dict[int, int]:
        """How many jobs have each priority."""
        return {priority: level.count for priority, level in self._levels.items()}

    # -- reading -----------------------------------------------------------------------------------------------------

    def first_offset(self, start: int = 0) -> int:
        """The lowest offset from `start` on; NEVER if there is none."""
        return min([level.first_offset(start) for level in self._levels.values()], default=NEVER)

    def lowest_value(self) -> int:
        """The lowest value; NEVER if there is none."""
        return min([level.lowest_value() for level in self._levels.values()], default=NEVER)

    def offsets_in(self, start: int, end: int, count_max: int = NEVER) -> list[int]:
        """The first offsets in `[start, end)`."""
        offsets: list[int] = []
        for level in self._levels.values():
            offsets = sorted(offsets + level.offsets_in(start, end, count_max))[:count_max]
            if offsets and len(offsets) == count_max:
                end = offsets[-1] + 1
        return offsets

    def offsets_before(self, end: int, count_max: int) -> list[int]:
        """The last offsets before `end` in all priorities, in descending order, and at most `count_max`."""
        offsets = [offset for jobs in self.levels().values() for offset in jobs.offsets_before(end, count_max)]
        return sorted(offsets, reverse=True)[:count_max]

    def entries(self, start: int = 0) -> Iterator[Entry]:
        """The jobs from the offset `start` on, in the order of their offsets. The list must not change meanwhile."""
        return merge(*[level.entries(start) for level in self._levels.values()])

    def get(self, offset: int) -> Entry | None:
        """The job with this offset, if the list has it."""
        level = self._levels.get(self._priorities.priority_of(offset))
        return None if level is None else level.get(offset)

    def attempts_of(self, offset: int) -> int | None:
        """The attempts of the job with this offset, if the list of its priority has the job."""
        level = self._levels.get(self._priorities.priority_of(offset))
        return None if level is None else level.attempts_of(offset)

    def packed(self) -> Iterator[bytes]:
        """The jobs of all priorities, packed in pieces to be stored. `JobList.packed` says how long they are valid."""
        return chain(*[level.packed() for level in self._levels.values()])

    # -- changing ----------------------------------------------------------------------------------------------------

    def add(self, jobs: Columns) -> None:
        """Add jobs that the list does not have."""
        offsets = jobs.offsets
        if not offsets:
            return
        self.count += len(offsets)
        ranked_count = self._priorities.count_in(offsets[0], offsets[-1] + 1)
        if not ranked_count:
            self._levels[0].add(jobs)
            return

        priorities: Iterable[int] = map(self._priorities.priority_of, offsets)
        if ranked_count <= len(offsets):  # they are neighbors, as when they have just been read
            priorities = map(self._priorities.values_in(offsets[0], offsets[-1] + 1).get, offsets, repeat(0))
        indexes: defaultdict[int, list[int]] = defaultdict(list)
        for index, priority in enumerate(priorities):
            indexes[priority].append(index)

        by_priority = jobs.at(list(chain.from_iterable(indexes.values())))
        start = 0
        for priority, some in indexes.items():
            self._levels[priority].add(by_priority, start, start + len(some))
            start += len(some)

    def add_packed(self, packed: bytes) -> None:
        """Add jobs that the list does not have, and that are packed as they are stored."""
        self.add(Columns.unpack(packed))

    def put(self, offset: int, value: int, attempts: int) -> None:
        """Add a job that the list does not have."""
        self.count += 1
        self._levels[self._priorities.priority_of(offset)].put(offset, value, attempts)

    def remove(self, offsets: list[int]) -> list[int]:
        """Remove jobs, and return the offsets of those that the list does not have."""
        parts: defaultdict[int, list[int]] = defaultdict(list)
        for offset in offsets:
            parts[self._priorities.priority_of(offset)].append(offset)
        missing = [offset for priority, part in parts.items() for offset in self._levels[priority].remove(part)]
        self.count -= len(offsets) - len(missing)
        self._drop_empty(parts)
        return sorted(missing)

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
        for priority in priorities:
            if not self._levels[priority].count:
                del self._levels[priority]
