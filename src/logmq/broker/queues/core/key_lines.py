"""The lines of jobs that share a key. Key order, exclusive keys and limits are built on them.

A job is a row of numbers: the hash of its key, then its *rank* in the line, then whatever identifies it. Jobs that have
been admitted get the lowest rank, so that a job which joins later cannot get ahead of them.

All lines are one sorted sequence of rows, in blocks. So a job can join its line anywhere, and no operation takes
longer for a long line or for many keys. Keys with the same hash merely wait for each other.

A bound such as `start` or `end` is a row, or only its first numbers. So `(key,)` is where the line of a key begins.
A block has one array for each column. So `block[0]` has the keys, and its length is the block's number of rows.
`number` is the number of a block, and `index` is a position in that block.
"""

from array import array
from bisect import bisect_left, bisect_right
from collections.abc import Iterator

Row = tuple[int, ...]
"""Numbers of 64 bits without a sign."""

type _Block = list[array[int]]
"""One array for each column. As tuples, a million rows would add 50 ms to a garbage collection."""

_BLOCK_COUNT = 512
"""The rows of a new block. A block is split when it has twice as many."""


class KeyLines:
    """Rows of equal width, in ascending order."""

    __slots__ = ("_blocks", "_firsts")

    def __init__(self, width: int) -> None:
        self._blocks: list[_Block] = [[array("Q") for _ in range(width)]]
        """Only the first block may be empty."""
        self._firsts: list[Row] = [()]
        """For each block, a row that is above those of the previous block and not above its own."""

    def first_from(self, start: Row) -> Row | None:
        """The first row from `start` on in the line of the key `start[0]`; None if there is none."""
        number, index, _ = self._find(start)
        block = self._blocks[number]
        if index == len(block[0]):  # past the end of this block, so the row is the first of the next
            if number + 1 == len(self._blocks):
                return None
            block = self._blocks[number + 1]
            index = 0

        keys = block[0]
        if keys[index] != start[0]:
            return None
        return tuple([column[index] for column in block])

    def ranks_from(self, start: Row) -> Iterator[int]:
        """Yield the ranks in the line of the key `start[0]`, from `start` on. The lines must not change meanwhile."""
        first_number, index, _ = self._find(start)
        for number in range(first_number, len(self._blocks)):
            keys, ranks = self._blocks[number][:2]
            end = bisect_right(keys, start[0], index)
            yield from ranks[index:end]
            if end < len(keys):  # the line ends in this block
                return
            index = 0  # it may go on at the start of the next block

    def walk(self, *start: int) -> Iterator[Row]:
        """Yield the rows in the line of the key `start[0]`, from `start` on. The lines may change between two rows."""
        while (row := self.first_from(start)) is not None:
            yield row
            start = _after(row)

    def walk_all(self) -> Iterator[list[Row]]:
        """Yield the rows of all keys, some hundreds at a time. The lines may change between two steps."""
        start: Row = ()
        while rows := self.some_rows_from(start):
            yield rows
            start = _after(rows[-1])

    def some_rows_from(self, start: Row) -> list[Row]:
        """The next rows of any keys from `start` on, up to the end of a block. Empty only if there are no more."""
        number, index, _ = self._find(start)
        if index == len(self._blocks[number][0]) and number + 1 < len(self._blocks):
            number += 1
            index = 0
        columns = [column[index:] for column in self._blocks[number]]
        return list(zip(*columns, strict=True))

    def count_before(self, end: Row) -> int:
        """How many rows in the line of the key `end[0]` are below `end`."""
        start_number, start_index, has_first_row = self._find(end[:1])
        # If another key's row is where the line would begin, the line is empty. At the end of a block, the line may
        # still begin in the next block.
        if not has_first_row and start_index < len(self._blocks[start_number][0]):
            return 0
        end_number, end_index, _ = self._find(end)
        # The rows from the start of the line's first block to `end`, less those of that block that precede the line.
        return sum([len(block[0]) for block in self._blocks[start_number:end_number]]) + end_index - start_index

    def add(self, row: Row) -> bool:
        """Insert a row. Returns False if it is there already."""
        number, index, is_there = self._find(row)
        if not is_there:
            for column, value in zip(self._blocks[number], row, strict=True):
                column.insert(index, value)
            self._split(number)
        return not is_there

    def add_many(self, key: int, ranks: list[int]) -> None:
        """Insert a row `(key, rank)` for each of these ascending ranks. The rows must have two columns.

        If no existing row lies between the new ones, they are inserted as one slice, which is quicker.
        """
        if len(ranks) > 1:
            number, index, _ = self._find((key, ranks[0]))
            # The last new row belongs at the same position as the first, and is not there yet.
            fits_as_one_slice = self._find((key, ranks[-1])) == (number, index, False)
            if fits_as_one_slice:
                keys, column = self._blocks[number]
                keys[index:index] = array("Q", (key,)) * len(ranks)
                column[index:index] = array("Q", ranks)
                self._split(number)
                return
        for rank in ranks:
            self.add((key, rank))

    def add_rows(self, rows: list[Row]) -> None:
        """Insert ascending rows. If no existing row lies between them, they go in as one slice, which is quicker."""
        if len(rows) > 1:
            number, index, _ = self._find(rows[0])
            # The last new row belongs at the same position as the first, and is not there yet.
            fits_as_one_slice = self._find(rows[-1]) == (number, index, False)
            if fits_as_one_slice:
                new_columns = zip(*rows, strict=True)
                for column, values in zip(self._blocks[number], new_columns, strict=True):
                    column[index:index] = array("Q", values)
                self._split(number)
                return
        for row in rows:
            self.add(row)

    def discard(self, row: Row) -> bool:
        """Remove a row. Returns whether it was there."""
        number, index, is_there = self._find(row)
        if is_there:
            block = self._blocks[number]
            for column in block:
                del column[index]
            if number and not block[0]:  # an empty block is dropped, unless it is the first
                del self._blocks[number], self._firsts[number]
        return is_there

    def _find(self, row: Row) -> tuple[int, int, bool]:
        """Find where a row is or belongs, by narrowing the range of candidates one column at a time.

        Returns the number of the block, the index in that block, and whether the row at that index begins with `row`.
        """
        number = bisect_right(self._firsts, row) - 1
        block = self._blocks[number]
        start = 0
        end = len(block[0])
        for column, value in zip(block, row):  # noqa: B905 - `row` may be shorter, and the keyword takes time
            start = bisect_left(column, value, start, end)
            if start == end or column[start] != value:
                return number, start, False
            end = bisect_right(column, value, start, end)
        return number, start, True

    def _split(self, number: int) -> None:
        """If a block has become too long, cut blocks of `_BLOCK_COUNT` rows off its end."""
        block = self._blocks[number]
        while len(block[0]) >= 2 * _BLOCK_COUNT:
            rest = [column[-_BLOCK_COUNT:] for column in block]
            block[:] = [column[:-_BLOCK_COUNT] for column in block]
            self._blocks.insert(number + 1, rest)
            self._firsts.insert(number + 1, tuple([column[0] for column in rest]))


def _after(row: Row) -> Row:
    """The lowest row that is above this row."""
    *others, last = row
    return *others, last + 1
