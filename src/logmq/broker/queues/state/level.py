"""The ready jobs of a partition that have one priority, and the order in which they start.

Most jobs start in the order of their offsets. A job that has a limit *takes turns* instead: it starts after the jobs
that were ready before it. Otherwise each job of a long backlog would be older than the jobs of all other keys by the
time it got its key, and would go first. So a *turn* here is a job's rank in that order, not a turn of the event loop.
"""

from bisect import bisect_left, bisect_right
from collections.abc import Iterator
from itertools import accumulate, chain, islice

from logmq.broker.queues.state.job_list import NEVER, Columns, Entry, JobList

_BLOCK_COUNT = 512
"""A block of `_Turns` is split when it has twice as many jobs."""


class Level:
    """The ready jobs of one priority. The value of each job is the time since which it has been ready.

    `by_offset` has the jobs that start in the order of their offsets. The jobs that take turns are kept twice: in
    `in_turn` by their offsets, and in `_turns` in the order of their turns.
    """

    __slots__ = ("_turns", "by_offset", "in_turn", "unsent_count")

    def __init__(self, by_offset: JobList | None = None) -> None:
        self.by_offset = by_offset or JobList()
        """The jobs that start in the order of their offsets."""
        self.in_turn = JobList()
        """The jobs that take turns. Only the methods of this class may change this list."""
        self.unsent_count = NEVER
        """How many jobs have come back because a response was full; NEVER if none has.

        `front` returns no more jobs than that, until a job that takes turns is removed.

        A response is filled in the order of offsets. Later turns may have lower offsets, and would otherwise push the
        same job out of each response."""
        self._turns = _Turns()

    @property
    def count(self) -> int:
        """How many jobs the level has."""
        return self.by_offset.count + self.in_turn.count

    def get(self, offset: int) -> Entry | None:
        """The job with this offset, if the level has it."""
        return self.by_offset.get(offset) or self.in_turn.get(offset)

    def front(self, count_max: int) -> tuple[list[int], list[int]]:
        """The offsets and attempts of the next jobs, in the order in which they start."""
        if not self.in_turn.count:
            return self.by_offset.front(count_max)

        # If the last response had no room for some jobs, offer only that many, so that later turns do not push them out
        # again.
        count_max = min(count_max, self.unsent_count)
        in_order = self._turns.entries()
        if self.by_offset.count:
            in_order = self._merge_with_others(in_order, count_max)
        jobs = list(islice(in_order, count_max))
        return [offset for offset, _, _ in jobs], [attempts for _, _, attempts in jobs]

    def _merge_with_others(self, turns: Iterator[Entry], count_max: int) -> Iterator[Entry]:
        """Merge the jobs that take turns with the other jobs, in the order in which they all start.

        The others keep the order of their offsets, although a retried job among them may have become ready after the
        jobs behind it. A job that takes turns comes right after the last of the others that has been ready for at least
        as long:

            ready since    others 10, 50, 20, 60    turns 30, 70    result 10, 50, 20, *30*, 60, *70*

        Only the first `count_max` jobs of the result are in the right order.
        """
        first_offsets, _ = self.by_offset.front(count_max)
        end = first_offsets[-1] + 1
        others = self.by_offset.between(0, end)

        # For each of the others, the earliest time among that job and all behind it: 10, 20, 20, 60 in the example.
        # Unlike the jobs' own times, these ascend, so a binary search finds where a turn belongs.
        after_end_ms = self.by_offset.lowest_value_from(end)
        _, *earliest_ms = accumulate(reversed(others.values), min, initial=after_end_ms)  # without the initial value
        earliest_ms.reverse()

        unyielded_others = others.entries()
        yielded_count = 0
        for job in turns:
            _, ready_ms, _ = job
            earlier_count = bisect_right(earliest_ms, ready_ms)  # how many of the others start before this job
            yield from islice(unyielded_others, earlier_count - yielded_count)
            yielded_count = earlier_count
            yield job
        yield from unyielded_others

    def first_turn_ms(self) -> int:
        """The time since which the job with the next turn has been ready. `in_turn` must not be empty."""
        return self._turns.blocks[0].values[0]

    def last_turn_ms(self) -> int:
        """The time since which the job with the last turn has been ready. `in_turn` must not be empty."""
        return self._turns.blocks[-1].values[-1]

    def add_in_turn(self, jobs: Columns) -> None:
        """Add jobs that take turns. Each goes behind the jobs that have been ready for as long, or for longer."""
        self.in_turn.add(jobs)
        for job in jobs.entries():
            self._turns.add(job)

    def remove(self, offsets: list[int]) -> list[int]:
        """Remove jobs, and return the offsets of those that the level does not have."""
        missing = []
        for offset in self.by_offset.remove(offsets):  # the offsets that are not in that list
            if (job := self.in_turn.pop_one(offset)) is None:
                missing.append(offset)
            else:
                self._turns.remove(job)
                self.unsent_count = NEVER  # a turn has been used, so `front` is no longer limited
        return missing

    def remove_range(self, start: int, end: int) -> None:
        """Remove the jobs with offsets in `[start, end)`."""
        self.by_offset.remove_range(start, end)
        self.in_turn.remove_range(start, end)
        if self.in_turn.count:
            self._turns.remove_range(start, end)
        else:
            self._turns = _Turns()


class _Turns:
    """Jobs in the order of their times. Jobs with the same time are in the order in which they were added."""

    __slots__ = ("blocks",)

    def __init__(self) -> None:
        self.blocks: list[Columns] = []
        """None of them is empty. Unlike those of a `JobList`, their values ascend, and not their offsets."""

    def entries(self) -> Iterator[Entry]:
        """The jobs in the order of their turns."""
        return chain.from_iterable(map(Columns.entries, self.blocks))

    def add(self, job: Entry) -> None:
        """Insert a job behind all jobs with the same or an earlier time, and split its block if that is too big."""
        offset, time_ms, attempts = job
        blocks = self.blocks
        if not blocks:
            blocks.append(Columns.of([job]))
            return

        # The first block that has a later time, or else the last block.
        number = min(bisect_right(blocks, time_ms, key=_last_time), len(blocks) - 1)
        block = blocks[number]
        index = bisect_right(block.values, time_ms)
        block.offsets.insert(index, offset)
        block.values.insert(index, time_ms)
        block.attempts.insert(index, attempts)
        if len(block.offsets) >= 2 * _BLOCK_COUNT:
            blocks.insert(number + 1, Columns().extend(block, _BLOCK_COUNT))
            block.delete(_BLOCK_COUNT, len(block.offsets))

    def remove(self, job: Entry) -> None:
        """Remove a job that has a turn."""
        offset, time_ms, _ = job
        blocks = self.blocks
        # Start at the first block that can have a job with this time.
        number = bisect_left(blocks, time_ms, key=_last_time)
        while offset not in blocks[number].offsets:  # the jobs of one millisecond may fill several blocks
            number += 1

        block = blocks[number]
        index = block.offsets.index(offset)
        block.delete(index, index + 1)
        if not block.offsets:
            del blocks[number]

    def remove_range(self, start: int, end: int) -> None:
        """Remove the jobs with offsets in `[start, end)`."""
        kept = [_without(block, start, end) for block in self.blocks]
        self.blocks = [block for block in kept if block.offsets]


def _last_time(block: Columns) -> int:
    """The latest time in a block of `_Turns`."""
    return block.values[-1]


def _without(block: Columns, start: int, end: int) -> Columns:
    """The jobs of a block whose offsets are not in `[start, end)`."""
    if min(block.offsets) >= end or max(block.offsets) < start:
        return block
    return block.at([index for index, offset in enumerate(block.offsets) if not start <= offset < end])
