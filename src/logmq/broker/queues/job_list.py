"""Jobs in the order of their offsets, at 18 bytes each.

A list is a sequence of blocks. Each block has three parallel arrays with a few hundred jobs, so finding, inserting or
removing a job is a binary search and a short move, and runs of jobs are added, removed and stored as whole slices.

    offsets   i64   ascending
    values    i64   a time, or the offset of a dead letter
    attempts  u16

Packed, some jobs are their three arrays one after the other, little-endian.
"""

from __future__ import annotations

import sys
from array import array
from bisect import bisect_left, bisect_right
from collections.abc import Iterable, Iterator, Sequence
from heapq import heappop, heappush
from itertools import count, takewhile
from typing import TypeAlias

NEVER = (1 << 63) - 1

Entry: TypeAlias = tuple[int, int, int]
"""A job's offset, value and attempts."""

_BLOCK_COUNT = 512
_PACKED_BLOCKS = 64
_ENTRY_SIZE = 18


class Columns:
    """Some jobs with ascending offsets."""

    __slots__ = ("attempts", "offsets", "values", "wake")

    def __init__(self, offsets: Iterable[int] = (), values: Iterable[int] = (), attempts: Iterable[int] = ()) -> None:
        self.offsets = array("q", offsets)
        self.values = array("q", values)
        self.attempts = array("H", attempts)
        self.wake = NEVER
        """In a `DueList`, a time that is not later than any of the values."""

    def append(self, offset: int, value: int, attempts: int = 0) -> None:
        """Add a job after the others."""
        self.offsets.append(offset)
        self.values.append(value)
        self.attempts.append(attempts)

    def append_run(self, offsets: Sequence[int], value: int) -> None:
        """Add new jobs that have the same value."""
        self.offsets.extend(offsets)
        self.values.extend(array("q", (value,)) * len(offsets))
        self.attempts.frombytes(bytes(2 * len(offsets)))

    def extend(self, other: Columns, start: int = 0, stop: int | None = None) -> Columns:
        """Add a slice of other jobs after these, and return these."""
        self.offsets += other.offsets[start:stop]
        self.values += other.values[start:stop]
        self.attempts += other.attempts[start:stop]
        return self

    def delete(self, start: int, stop: int) -> None:
        """Remove a slice."""
        del self.offsets[start:stop], self.values[start:stop], self.attempts[start:stop]

    def entries(self) -> Iterator[Entry]:
        """The jobs in order."""
        return zip(self.offsets, self.values, self.attempts, strict=True)

    def pack(self) -> bytes:
        """The jobs as they are stored."""
        columns = self if sys.byteorder == "little" else Columns().extend(self)._swapped()
        return b"".join((columns.offsets, columns.values, columns.attempts))

    @classmethod
    def unpack(cls, data: bytes) -> Columns:
        """The opposite of `pack`."""
        size = 8 * (len(data) // _ENTRY_SIZE)
        columns = cls(data[:size], data[size : 2 * size], data[2 * size :])  # an array takes bytes as its memory
        return columns if sys.byteorder == "little" else columns._swapped()

    def _swapped(self) -> Columns:
        for column in (self.offsets, self.values, self.attempts):
            column.byteswap()
        return self


class JobList:
    """A map from offsets to a value and a number of attempts."""

    __slots__ = ("_blocks", "_firsts", "count")

    def __init__(self) -> None:
        self.count = 0
        self._blocks: list[Columns] = []
        """None of them is empty."""
        self._firsts: list[int] = []
        """For each block, an offset that is above those of the previous block and not above its own."""

    def first_offset(self) -> int:
        """The lowest offset; NEVER if there is none."""
        return self._blocks[0].offsets[0] if self._blocks else NEVER

    def lowest_value(self) -> int:
        """The lowest value; NEVER if there is none. It looks at every job."""
        return min([min(block.values) for block in self._blocks], default=NEVER)

    def highest_value(self) -> int:
        """The highest value; -1 if there is none. It looks at every job."""
        return max([max(block.values) for block in self._blocks], default=-1)

    def offsets_in(self, start: int, end: int) -> list[int]:
        """The offsets in `[start, end)`."""
        return list(takewhile(lambda offset: offset < end, (entry[0] for entry in self.entries(start))))

    def front(self, count_max: int) -> tuple[list[int], list[int]]:
        """The offsets and attempts of the first jobs."""
        offsets: list[int] = []
        attempts: list[int] = []
        for block in self._blocks:
            missing = count_max - len(offsets)
            if not missing:
                break
            offsets += block.offsets[:missing]
            attempts += block.attempts[:missing]
        return offsets, attempts

    def entries(self, start: int = 0) -> Iterator[Entry]:
        """The jobs from the offset `start` on. The list must not change meanwhile."""
        for number in range(max(0, bisect_right(self._firsts, start) - 1), len(self._blocks)):
            yield from (entry for entry in self._blocks[number].entries() if entry[0] >= start)

    def get(self, offset: int) -> Entry | None:
        """The job with this offset, if the list has it."""
        number, index = self._find(offset)
        return None if index < 0 else (offset, self._blocks[number].values[index], self._blocks[number].attempts[index])

    def _find(self, offset: int) -> tuple[int, int]:
        """The number of a job's block, and its index there; -1 as the index if the list does not have it."""
        number = bisect_right(self._firsts, offset) - 1
        if number < 0:
            return 0, -1
        offsets = self._blocks[number].offsets
        index = bisect_left(offsets, offset)
        return number, index if index < len(offsets) and offsets[index] == offset else -1

    def packed(self) -> Iterator[bytes]:
        """All jobs, in pieces of about half a megabyte."""
        for start in range(0, len(self._blocks), _PACKED_BLOCKS):
            piece = Columns()
            for block in self._blocks[start : start + _PACKED_BLOCKS]:
                piece.extend(block)
            yield piece.pack()

    # -- adding ------------------------------------------------------------------------------------------------------

    def add(self, jobs: Columns) -> None:
        """Add jobs that the list does not have. It is fastest if they come after all others."""
        total = len(jobs.offsets)
        if total and self._blocks and jobs.offsets[0] <= self._blocks[-1].offsets[-1]:
            for entry in jobs.entries():
                self.put(*entry)
            return
        start = 0
        while start < total:
            if not self._blocks or len(self._blocks[-1].offsets) >= _BLOCK_COUNT:
                self._blocks.append(Columns())
                self._firsts.append(jobs.offsets[start])
            block = self._blocks[-1]
            stop = start + _BLOCK_COUNT - len(block.offsets)
            self._grown(block.extend(jobs, start, stop), jobs.values[start:stop])
            start = stop
        self.count += total

    def put(self, offset: int, value: int, attempts: int) -> None:
        """Add a job that the list does not have."""
        if not self._blocks:
            self._blocks.append(Columns())
            self._firsts.append(offset)
        self._firsts[0] = min(self._firsts[0], offset)
        number = bisect_right(self._firsts, offset) - 1
        block = self._blocks[number]
        index = bisect_left(block.offsets, offset)
        block.offsets.insert(index, offset)
        block.values.insert(index, value)
        block.attempts.insert(index, attempts)
        self.count += 1
        self._grown(block, (value,))
        if len(block.offsets) >= 2 * _BLOCK_COUNT:
            second = Columns().extend(block, _BLOCK_COUNT)
            block.delete(_BLOCK_COUNT, len(block.offsets))
            self._blocks.insert(number + 1, second)
            self._firsts.insert(number + 1, second.offsets[0])
            self._grown(second, second.values)

    def _grown(self, block: Columns, values: Sequence[int]) -> None:
        """Called after a block has received these values."""

    # -- removing ----------------------------------------------------------------------------------------------------

    def remove(self, offsets: list[int]) -> list[int]:
        """Remove jobs, and return the offsets of those that the list does not have."""
        missing: list[int] = []
        position, total, tries_runs = 0, len(offsets), len(offsets) > 1
        while position < total and self.count:
            number, index = self._find(offsets[position])
            length = 1
            if index < 0:
                missing.append(offsets[position])
            else:
                if tries_runs:
                    run = self._blocks[number].offsets[index : index + total - position].tolist()
                    tries_runs = run == offsets[position : position + len(run)]
                    length = len(run) if tries_runs else 1
                self._delete(number, index, index + length)
            position += length
        return missing + offsets[position:]

    def pop(self, offsets: Iterable[int]) -> Columns:
        """Remove and return those of these jobs that the list has. The offsets must ascend."""
        found = Columns()
        for entry in filter(None, map(self.get, offsets)):
            found.append(*entry)
        self.remove(found.offsets.tolist())
        return found

    def remove_range(self, start: int, end: int = NEVER) -> None:
        """Remove the jobs with offsets in `[start, end)`."""
        for number in reversed(range(max(0, bisect_right(self._firsts, start) - 1), bisect_left(self._firsts, end))):
            offsets = self._blocks[number].offsets
            self._delete(number, bisect_left(offsets, start), bisect_left(offsets, end))

    def _delete(self, number: int, start: int, stop: int) -> None:
        block = self._blocks[number]
        block.delete(start, stop)
        self.count -= stop - start
        if not block.offsets:
            del self._blocks[number], self._firsts[number]


class DueList(JobList):
    """A list whose values are due times. A heap of its blocks finds the due jobs without looking at the others."""

    __slots__ = ("_heap", "_numbers")

    def __init__(self) -> None:
        super().__init__()
        self._heap: list[tuple[int, int, Columns]] = []
        """Blocks by their `wake`. An item whose time is not its block's `wake` any more is ignored."""
        self._numbers = count()

    def _grown(self, block: Columns, values: Sequence[int]) -> None:
        if (earliest := min(values)) < block.wake:
            block.wake = earliest
            heappush(self._heap, (earliest, next(self._numbers), block))

    def wake_ms(self) -> int:
        """A time that is not later than any due time; NEVER if the list is empty."""
        if not self.count:
            self._heap.clear()
        return self._heap[0][0] if self._heap else NEVER

    def lowest_value(self) -> int:
        """The earliest due time; NEVER if the list is empty."""
        while self.wake_ms() != NEVER:
            time_ms, _, block = self._heap[0]
            if time_ms == block.wake and block.offsets and time_ms == min(block.values):
                return time_ms
            self._pop_block()
        return NEVER

    def pop_due(self, now_ms: int) -> Columns:
        """Remove and return due jobs, those of one block. Call it again while `wake_ms` has passed."""
        due = Columns()
        time_ms, _, block = self._heap[0]
        if time_ms == block.wake and block.offsets:
            indexes = [index for index, due_ms in enumerate(block.values) if due_ms <= now_ms]
            if len(indexes) == len(block.offsets):
                due.extend(block)
            else:
                for index in indexes:
                    due.append(block.offsets[index], block.values[index], block.attempts[index])
            self.remove(due.offsets.tolist())
        self._pop_block()
        return due

    def _pop_block(self) -> None:
        """Take the first item from the heap, and put its block back at its exact time."""
        time_ms, _, block = heappop(self._heap)
        if time_ms == block.wake and block.offsets:
            block.wake = NEVER
            self._grown(block, block.values)
