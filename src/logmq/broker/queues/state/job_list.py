"""Jobs in the order of their offsets, at 18 bytes each.

A list is a sequence of blocks. Each block has three parallel arrays with a few hundred jobs, so finding, inserting or
removing a job is a binary search and a short move, and runs of jobs are added, removed and stored as whole slices.

    offsets   i64   ascending
    values    i64   a time, or the offset of a dead letter
    attempts  u16

Packed, some jobs are their three arrays one after the other, little-endian.

`NEVER` stands for "no limit" or "none", both as an offset and as a time. A block has a *number* in its list, and a job
has an *index* in its block. A block's `floor` and `ceiling` are bounds on its values, and may be loose after a removal.
"""

import struct
import sys
from array import array
from bisect import bisect_left, bisect_right
from collections.abc import Iterable, Iterator, Sequence, Set
from heapq import heappop, heappush
from itertools import count
from operator import attrgetter
from typing import Any

NEVER = (1 << 63) - 1

type Entry = tuple[int, int, int]
"""A job's offset, value and attempts. For a waiting job, the value is when it is due. For facts, see fact_lists.py."""

_BLOCK_COUNT = 512
"""The jobs in a full block. Insertions may add more, and a block is split when it has twice as many."""
_PACKED_BLOCKS = 16
"""The blocks in one row of a snapshot."""
_ENTRY_SIZE = 18
_NO_BLOCKS: list[Any] = []
"""Shared by the lists that have never had a job, as most of a partition's thirty lists. It is never changed."""
_HEAP_NUMBERS = count()
"""Breaks ties between items of a heap with the same time, since blocks cannot be compared."""


class Columns:
    """Some jobs with ascending offsets."""

    __slots__ = ("attempts", "ceiling", "floor", "offsets", "values")

    def __init__(self, offsets: Iterable[int] = (), values: Iterable[int] = (), attempts: Iterable[int] = ()) -> None:
        """Hold jobs as three parallel arrays: their offsets, their values and their attempts."""
        self.offsets = array("q", offsets)
        self.values = array("q", values)
        self.attempts = array("H", attempts)
        self.floor = NEVER
        self.ceiling = -1
        """In a block of a list, no value is below `floor` or above `ceiling`. They need not be exact."""

    @classmethod
    def of(cls, entries: Iterable[Entry]) -> Columns:
        """The jobs with these entries."""
        return cls(*zip(*entries, strict=True))

    def append(self, offset: int, value: int, attempts: int = 0) -> None:
        """Add a job after the others."""
        self.offsets.append(offset)
        self.values.append(value)
        self.attempts.append(attempts)

    def append_run(self, offsets: Sequence[int], value: int) -> None:
        """Add new jobs that have the same value."""
        self.offsets.extend(offsets)
        self.values.extend(array("q", (value,)) * len(offsets))
        self.attempts.frombytes(bytes(2 * len(offsets)))  # 0 attempts, in two bytes for each job

    def at(self, indexes: Sequence[int]) -> Columns:
        """The jobs that have these indexes, in the same order."""
        return Columns(*[_picked(column, indexes) for column in (self.offsets, self.values, self.attempts)])

    def split(self, offsets: Set[int]) -> tuple[Columns, Columns]:
        """The jobs at these offsets, which must all be among these jobs, and the other jobs. Either may be `self`."""
        if not offsets:
            return Columns(), self
        if len(offsets) == len(self.offsets):
            return self, Columns()
        chosen = [index for index, offset in enumerate(self.offsets) if offset in offsets]
        others = [index for index, offset in enumerate(self.offsets) if offset not in offsets]
        return self.at(chosen), self.at(others)

    def extend(self, other: Columns, start: int = 0, stop: int | None = None) -> Columns:
        """Add a slice of other jobs after these, and return these."""
        self.offsets += other.offsets[start:stop]
        self.values += other.values[start:stop]
        self.attempts += other.attempts[start:stop]
        return self

    def insert(self, index: int, other: Columns, start: int, stop: int) -> None:
        """Insert a slice of other jobs."""
        self.offsets[index:index] = other.offsets[start:stop]
        self.values[index:index] = other.values[start:stop]
        self.attempts[index:index] = other.attempts[start:stop]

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
        """Decode jobs from the stored form that `pack` makes."""
        size = 8 * (len(data) // _ENTRY_SIZE)  # the bytes of the offsets, and also those of the values
        columns = cls(data[:size], data[size : 2 * size], data[2 * size :])  # an array takes bytes as its memory
        return columns if sys.byteorder == "little" else columns._swapped()

    def _swapped(self) -> Columns:
        """Swap the byte order of the three arrays in place, and return these jobs."""
        for column in (self.offsets, self.values, self.attempts):
            column.byteswap()
        return self


def _picked(column: array[int], indexes: Sequence[int]) -> Iterable[int]:
    """The items of a column at these indexes."""
    # A shortcut if all items are equal, as are the times and attempts of jobs that have just been read.
    if column == column[:1] * len(column):
        return column[:1] * len(indexes)
    return [column[index] for index in indexes]


def pack_run(offsets: Sequence[int], value: int) -> bytes:
    """Pack jobs that have the same value and 0 attempts into the stored form, as `Columns.pack` would."""
    count = len(offsets)
    # The offsets and the values have 8 bytes each (`q`), and the attempts are two zero bytes (`x`) for each job.
    return struct.pack(f"<{2 * count}q{2 * count}x", *offsets, *[value] * count)


def packed_count(packed: bytes) -> int:
    """How many jobs are in this result of `Columns.pack`."""
    return len(packed) // _ENTRY_SIZE


def packed_offsets(packed: bytes) -> list[int]:
    """The offsets of the jobs in this result of `Columns.pack`."""
    return Columns.unpack(packed).offsets.tolist()


class JobList:
    """A map from offsets to a value and a number of attempts."""

    __slots__ = ("_block_starts", "_blocks", "_frozen", "count")

    def __init__(self) -> None:
        self.count = 0
        self._blocks: list[Columns] = _NO_BLOCKS
        """None of them is empty."""
        self._block_starts: list[int] = _NO_BLOCKS
        """For each block, an offset that is above those of the previous block and not above its own."""
        self._frozen: dict[Columns, Columns] | None = None
        """The blocks that `packed` has yet to return, each with itself or with a copy from before it was changed."""

    def first_offset(self, start: int = 0) -> int:
        """The lowest offset from `start` on; NEVER if there is none."""
        if not self._blocks:
            return NEVER
        if start:
            return next(iter(self.offsets_in(start, NEVER, 1)), NEVER)
        return self._blocks[0].offsets[0]

    def lowest_value(self) -> int:
        """The lowest value; NEVER if there is none."""
        return self.lowest_value_from(0)

    def lowest_value_from(self, start: int) -> int:
        """The lowest value among the jobs from the offset `start` on; NEVER if there is none."""
        # The blocks from this number on have only jobs from `start` on.
        first_whole = bisect_left(self._block_starts, start)
        lowest = NEVER
        if first_whole:  # the block before may have jobs on both sides of `start`
            block = self._blocks[first_whole - 1]
            lowest = min(block.values[bisect_left(block.offsets, start) :], default=NEVER)

        # Read the blocks with the lowest floors first, until no other block can have a lower value. A floor may be too
        # low, so each block that is read gets its exact floor.
        for block in sorted(self._blocks[first_whole:], key=attrgetter("floor")):
            if block.floor >= lowest:
                break
            block.floor = min(block.values)
            lowest = min(lowest, block.floor)
        return lowest

    def highest_value(self) -> int:
        """The highest value; -1 if there is none."""
        highest = -1
        # Read the blocks with the highest ceilings first, until no other block can have a higher value. A ceiling may
        # be too high, so each block that is read gets its exact ceiling.
        for block in sorted(self._blocks, key=attrgetter("ceiling"), reverse=True):
            if block.ceiling <= highest:
                break
            block.ceiling = max(block.values)
            highest = max(highest, block.ceiling)
        return highest

    def offsets_in(self, start: int, end: int, count_max: int = NEVER) -> list[int]:
        """The offsets in `[start, end)` in ascending order, or only the lowest `count_max` of them."""
        offsets: list[int] = []
        for number, first, stop in self._slices(start, end):
            missing_count = count_max - len(offsets)
            offsets += self._blocks[number].offsets[first : min(stop, first + missing_count)]
            if len(offsets) >= count_max:
                break
        return offsets

    def offsets_before(self, end: int, count_max: int) -> list[int]:
        """The highest `count_max` offsets before `end`, in descending order."""
        offsets: list[int] = []
        # Go backwards through the blocks that start before `end`.
        number = bisect_left(self._block_starts, end)
        while number and len(offsets) < count_max:
            number -= 1
            block_offsets = self._blocks[number].offsets
            stop = bisect_left(block_offsets, end)
            missing_count = count_max - len(offsets)
            offsets += reversed(block_offsets[max(0, stop - missing_count) : stop])
        return offsets

    def values_in(self, start: int, end: int) -> dict[int, int]:
        """The values of the jobs with offsets in `[start, end)`, by offset."""
        values: dict[int, int] = {}
        for number, first, stop in self._slices(start, end):
            block = self._blocks[number]
            values.update(zip(block.offsets[first:stop], block.values[first:stop], strict=True))
        return values

    def count_in(self, start: int, end: int) -> int:
        """How many jobs have offsets in `[start, end)`."""
        return sum([stop - first for _, first, stop in self._slices(start, end)])

    def _slices(self, start: int, end: int) -> Iterator[tuple[int, int, int]]:
        """The number of each block that may have offsets in `[start, end)`, and the indexes between which they lie."""
        first_number = max(0, bisect_right(self._block_starts, start) - 1)
        for number in range(first_number, bisect_left(self._block_starts, end)):
            offsets = self._blocks[number].offsets
            first = bisect_left(offsets, start)
            yield number, first, bisect_left(offsets, end, first)

    def front(self, count_max: int) -> tuple[list[int], list[int]]:
        """The offsets of the first `count_max` jobs, and the attempts of the same jobs."""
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
        first_number = max(0, bisect_right(self._block_starts, start) - 1)
        for number in range(first_number, len(self._blocks)):
            yield from (entry for entry in self._blocks[number].entries() if entry[0] >= start)

    def get(self, offset: int) -> Entry | None:
        """The job with this offset, if the list has it."""
        number, index = self._find(offset)
        if index < 0:
            return None
        return (offset, self._blocks[number].values[index], self._blocks[number].attempts[index])

    def attempts_of(self, offset: int) -> int | None:
        """The attempts of the job with this offset; None if the list does not have the job."""
        number, index = self._find(offset)
        return None if index < 0 else self._blocks[number].attempts[index]

    def get_many(self, offsets: list[int]) -> Columns:
        """The entries of the jobs at these ascending offsets. Jobs that the list does not have are left out."""
        if self._has_as_run(offsets):
            return self.between(offsets[0], offsets[-1] + 1)
        if len(offsets) > 1 and self.first_offset(offsets[0]) > offsets[-1]:  # the list has no job in their range
            return Columns()
        return Columns.of(filter(None, map(self.get, offsets)))

    def _has_as_run(self, offsets: list[int]) -> bool:
        """Whether these are several jobs of the list with no other between them, which can be handled as slices."""
        return len(offsets) > 1 and self.offsets_in(offsets[0], NEVER, len(offsets)) == offsets

    def between(self, start: int, end: int) -> Columns:
        """The jobs with offsets in `[start, end)`."""
        found = Columns()
        for number, first, stop in self._slices(start, end):
            found.extend(self._blocks[number], first, stop)
        return found

    def _find(self, offset: int) -> tuple[int, int]:
        """The number of a job's block, and its index there; -1 as the index if the list does not have it."""
        number = bisect_right(self._block_starts, offset) - 1
        if number < 0:
            return 0, -1
        offsets = self._blocks[number].offsets
        index = bisect_left(offsets, offset)
        if index < len(offsets) and offsets[index] == offset:
            return number, index
        return number, -1

    def packed(self) -> Iterator[bytes]:
        """Capture the jobs for a snapshot, and return an iterator that packs them in pieces.

        The list may change meanwhile, since `_block_to_change` copies a captured block first. A later call invalidates
        the iterator.
        """
        if not self._blocks:
            return iter(())
        self._frozen = {block: block for block in self._blocks}
        return _pieces(self._frozen)

    def _block_to_change(self, number: int) -> Columns:
        """The block with this number, for a change. If a snapshot still needs its contents, they are copied first."""
        block = self._blocks[number]
        # A captured block maps to itself until its first change, and to its copy afterwards.
        if self._frozen and self._frozen.get(block) is block:
            self._frozen[block] = Columns().extend(block)
        return block

    # -- adding --------------------------------------------------------------------------------------------------------

    def add(self, jobs: Columns, start: int = 0, end: int = NEVER) -> None:
        """Add jobs that the list does not have. `start` and `end` select a slice of `jobs` by index, not by offset.

        This is fastest if none of the list's own jobs lies between the new ones.
        """
        offsets = jobs.offsets
        end = min(end, len(offsets))
        while start < end:
            number, index = self._place(offsets[start])
            block = self._block_to_change(number)

            # Find the offset of the list's next job, or else the start of its next block. All new jobs before that
            # offset, up to a block's worth, are inserted as one slice.
            if index < len(block.offsets):
                following_offset = block.offsets[index]
            elif number + 1 < len(self._block_starts):
                following_offset = self._block_starts[number + 1]
            else:
                following_offset = NEVER
            stop = bisect_left(offsets, following_offset, start, min(end, start + _BLOCK_COUNT))
            block.insert(index, jobs, start, stop)
            self._added(number, jobs.values[start:stop].tolist())
            start = stop

    def add_packed(self, packed: bytes) -> None:
        """Add jobs that the list does not have, and that are packed as they are stored."""
        jobs = Columns.unpack(packed)
        if self.count or not 0 < len(jobs.offsets) <= _BLOCK_COUNT:  # they cannot become the list's only block
            self.add(jobs)
            return

        # While workers keep up, new jobs find the list empty. They become its only block without being copied.
        self._blocks = [jobs]
        self._block_starts = [jobs.offsets[0]]
        self._added(0, jobs.values)

    def update(self, jobs: Columns) -> None:
        """Add jobs, or replace them."""
        if jobs.offsets and self.first_offset(jobs.offsets[0]) <= jobs.offsets[-1]:  # it may have some of them
            self.remove(jobs.offsets.tolist())
        self.add(jobs)

    def update_packed(self, packed: bytes) -> None:
        """Add jobs that are packed as they are stored, or replace those that the list has."""
        self.update(Columns.unpack(packed))

    def put(self, offset: int, value: int, attempts: int) -> None:
        """Add a job that the list does not have."""
        number, index = self._place(offset)
        block = self._block_to_change(number)
        block.offsets.insert(index, offset)
        block.values.insert(index, value)
        block.attempts.insert(index, attempts)
        self._added(number, (value,))

    def _place(self, offset: int) -> tuple[int, int]:
        """Return the number of the block in which a new job belongs, and its index there.

        If the list is empty, or the job comes after a full last block, this adds an empty block that the caller must
        fill.
        """
        blocks = self._blocks
        block_starts = self._block_starts
        if not blocks:
            blocks = self._blocks = [Columns()]
            block_starts = self._block_starts = [offset]
        elif offset > blocks[-1].offsets[-1] and len(blocks[-1].offsets) >= _BLOCK_COUNT:
            blocks.append(Columns())
            block_starts.append(offset)
        elif offset < block_starts[0]:  # the job comes before all others, so the first block takes it
            block_starts[0] = offset
        number = bisect_right(block_starts, offset) - 1
        return number, bisect_left(blocks[number].offsets, offset)

    def _added(self, number: int, values: Sequence[int]) -> None:
        """Update the count and the bounds after a block has received these values, and split it if it is too big."""
        block = self._blocks[number]
        self.count += len(values)
        block.ceiling = max(block.ceiling, max(values))  # noqa: PLW3301 - unpacking them takes longer
        self._lower_floor(block, min(values))
        if len(block.offsets) >= 2 * _BLOCK_COUNT:
            # The jobs from the index `_BLOCK_COUNT` on move to a new block.
            second = Columns().extend(block, _BLOCK_COUNT)
            second.ceiling = block.ceiling
            block.delete(_BLOCK_COUNT, len(block.offsets))
            self._blocks.insert(number + 1, second)
            self._block_starts.insert(number + 1, second.offsets[0])
            self._lower_floor(second, min(second.values))

    def _lower_floor(self, block: Columns, value: int) -> None:
        """Lower a block's `floor` to this value, unless it is lower already. `DueList` overrides this."""
        block.floor = min(block.floor, value)

    # -- removing ------------------------------------------------------------------------------------------------------

    def remove(self, offsets: list[int]) -> list[int]:
        """Remove jobs, and return the offsets of those that the list does not have."""
        total = len(offsets)
        # A shortcut if the list has only one block, and exactly the jobs of that block are removed.
        if 0 < total == self.count and self._blocks[0].offsets.tolist() == offsets:
            self._blocks.pop().floor = NEVER  # so that the heap of a `DueList` ignores the block
            self._block_starts.pop()
            self.count = 0
            return []

        # Usually the offsets are a *run*: neighbors in a block, which are deleted as one slice. Once that has turned
        # out to be false, the remaining jobs are deleted one by one.
        missing: list[int] = []
        done_count = 0  # how many of `offsets` have been dealt with
        tries_runs = total > 1
        while done_count < total and self.count:
            number, index = self._find(offsets[done_count])
            length = 1
            if index < 0:
                missing.append(offsets[done_count])
            else:
                if tries_runs:
                    # Compare the block's jobs from this one on with the offsets that are still to be removed.
                    in_block = self._blocks[number].offsets[index : index + total - done_count].tolist()
                    tries_runs = in_block == offsets[done_count : done_count + len(in_block)]
                    length = len(in_block) if tries_runs else 1
                self._delete(number, index, index + length)
            done_count += length
        return missing + offsets[done_count:]  # the rest is left over if the list has become empty

    def pop(self, offsets: Iterable[int]) -> Columns:
        """Remove and return those of these jobs that the list has. The offsets must ascend."""
        offsets = list(offsets)
        # If the jobs are neighbors in the list, they can be removed as one range.
        if self._has_as_run(offsets):
            return self.pop_range(offsets[0], offsets[-1] + 1)
        found = Columns.of(filter(None, map(self.get, offsets)))
        self.remove(found.offsets.tolist())
        return found

    def pop_one(self, offset: int) -> Entry | None:
        """Remove and return a job, if the list has it."""
        number, index = self._find(offset)
        if index < 0:
            return None
        entry = offset, self._blocks[number].values[index], self._blocks[number].attempts[index]
        self._delete(number, index, index + 1)
        return entry

    def pop_range(self, start: int, end: int = NEVER) -> Columns:
        """Remove and return the jobs with offsets in `[start, end)`."""
        found = self.between(start, end)
        self.remove_range(start, end)
        return found

    def remove_range(self, start: int, end: int = NEVER) -> None:
        """Remove the jobs with offsets in `[start, end)`. So `remove_range(0)` empties the list."""
        # The blocks with numbers in `[first_block, stop_block)` may have jobs in the range.
        first_block = max(0, bisect_right(self._block_starts, start) - 1)
        stop_block = bisect_left(self._block_starts, end)
        if stop_block - first_block > 2:  # those between the first and the last lie wholly in the range
            for block in self._blocks[first_block + 1 : stop_block - 1]:
                self.count -= len(block.offsets)
                block.floor = NEVER  # so that the heap of a `DueList` ignores the block
            del self._blocks[first_block + 1 : stop_block - 1], self._block_starts[first_block + 1 : stop_block - 1]
        # At most two such blocks are left, and may also have jobs that stay.
        for number, first, stop in reversed(list(self._slices(start, end))):  # backwards, as blocks may be removed
            self._delete(number, first, stop)

    def _delete(self, number: int, start: int, stop: int) -> None:
        """Remove the jobs `[start, stop)` from the block with this number, and the block itself if it is then empty."""
        block = self._block_to_change(number)
        block.delete(start, stop)
        self.count -= stop - start
        if not block.offsets:
            del self._blocks[number], self._block_starts[number]


def _pieces(frozen: dict[Columns, Columns]) -> Iterator[bytes]:
    """Pack the blocks of a snapshot in pieces.

    `frozen` maps each block to its contents at the time of the snapshot. A block is removed from `frozen` once it is
    packed, so that a later change to the block no longer copies it.
    """
    blocks = list(frozen)
    for start in range(0, len(blocks), _PACKED_BLOCKS):
        piece = Columns()
        for block in blocks[start : start + _PACKED_BLOCKS]:
            piece.extend(frozen.pop(block))
        yield piece.pack()
    frozen.clear()  # an emptied dictionary still has the memory of its table, and the `JobList` keeps this one


class DueList(JobList):
    """A list whose values are due times. A heap of its blocks finds the due jobs without looking at the others.

    Each item of the heap has a time and a block. The item is *outdated* if the block is empty, or if the block's
    `floor` is no longer that time.
    """

    __slots__ = ("_heap",)

    def __init__(self) -> None:
        super().__init__()
        self._heap: list[tuple[int, int, Columns]] = []
        """Each item has a block's `floor`, a number that breaks ties, and the block. Outdated items are ignored."""

    def _lower_floor(self, block: Columns, value: int) -> None:
        """Lower a block's `floor` to this value if it is higher, and then enter the block in the heap at that time."""
        if value < block.floor:
            block.floor = value
            heappush(self._heap, (value, next(_HEAP_NUMBERS), block))

    def wake_ms(self) -> int:
        """When to call `pop_due` next; NEVER if the list is empty. It may be too early, but is never too late."""
        if not self.count:
            self._heap.clear()  # all items are outdated, and would cause needless wake-ups
        return self._heap[0][0] if self._heap else NEVER

    def lowest_value(self) -> int:
        """The earliest due time; NEVER if the list is empty."""
        while self.wake_ms() != NEVER:
            time_ms, _, block = self._heap[0]
            # The heap's first item has the answer, unless it is outdated or the job with its time has been removed.
            if time_ms == block.floor and block.offsets and time_ms == min(block.values):
                return time_ms
            self._renew_first_in_heap()
        return NEVER

    def pop_due(self, now_ms: int) -> Columns:
        """Remove and return some due jobs: those of the block that is first in the heap, which may be none.

        To get all due jobs, call this for as long as `wake_ms` is not after `now_ms`. Do not call it otherwise.
        """
        due = Columns()
        time_ms, _, block = self._heap[0]
        if time_ms == block.floor and block.offsets:  # otherwise the item is outdated
            indexes = [index for index, due_ms in enumerate(block.values) if due_ms <= now_ms]
            if len(indexes) == len(block.offsets):
                due.extend(block)
            else:
                for index in indexes:
                    due.append(block.offsets[index], block.values[index], block.attempts[index])
            self.remove(due.offsets.tolist())
        # The block's next job is due later, if it has any. An outdated item is just dropped.
        self._renew_first_in_heap()
        return due

    def _renew_first_in_heap(self) -> None:
        """Remove the heap's first item. Unless it is outdated, enter its block again at its earliest due time."""
        time_ms, _, block = heappop(self._heap)
        if time_ms == block.floor and block.offsets:
            block.floor = NEVER  # so that the next call sets the exact floor, and pushes a new item
            self._lower_floor(block, min(block.values))
