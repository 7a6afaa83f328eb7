"""The jobs that wait for keys, and the jobs that hold keys. Exclusive keys and limits are both built on these."""

from collections import defaultdict
from collections.abc import Iterator, Sequence
from itertools import groupby, takewhile
from operator import itemgetter
from typing import NamedTuple

from logmq.broker.queues.core.key_lines import KeyLines, Row
from logmq.broker.queues.state.job_list import NEVER, Columns, JobList


class Waiter(NamedTuple):
    """A job in a line. The jobs of one key are served in the order of these fields."""

    key: int
    rank: int
    """What counts before the time, such as whether the job is a retry."""
    due_ms: int
    source_number: int
    offset: int


class Holder(NamedTuple):
    """A job that holds a key."""

    key: int
    source_number: int
    offset: int


class Lines:
    """For each key, the jobs that wait for it. Not thread-safe."""

    def __init__(self) -> None:
        self.keys: dict[int, None] = {}
        """The keys for which jobs wait. A key stays until `first` finds its line empty."""
        self._rows = KeyLines(len(Waiter._fields))
        self._jobs = defaultdict[int, JobList](JobList)
        """By the number of their source, entries of (offset, due time, rank), which lead to each job's row."""

    def add(self, waiters: Sequence[Row]) -> None:
        """Put jobs in line. Each is a `Waiter` or a plain tuple of its fields, and those of a key must be sorted."""
        by_source = defaultdict[int, list[tuple[int, int, int]]](list)
        for _, rank, due_ms, number, offset in waiters:
            by_source[number].append((offset, due_ms, rank))

        for key, rows in groupby(waiters, itemgetter(0)):
            self._rows.add_rows(list(rows))
            self.keys[key] = None
        for number, entries in by_source.items():
            self._jobs[number].add(Columns.of(sorted(entries)))

    def remove(self, key: int, source_number: int, offset: int) -> bool:
        """Take a job out of the line of a key. Returns whether the job was there."""
        entry = self._jobs[source_number].pop_one(offset)
        if entry is None:
            return False
        _, due_ms, rank = entry
        return self._rows.discard((key, rank, due_ms, source_number, offset))

    def among(self, source_number: int, offsets: list[int]) -> list[int]:
        """Select the jobs at these ascending offsets that are in a line."""
        return self._jobs[source_number].get_many(offsets).offsets.tolist()

    def first(self, key: int) -> Waiter | None:
        """The job that is next for a key. If the line is empty, this removes the key from `keys` and returns None."""
        if key not in self.keys:
            return None
        row = self._rows.first_from((key,))
        if row is None:
            del self.keys[key]
            return None
        return Waiter._make(row)

    def front_ms(self, key: int, rank: int) -> int:
        """The due time of the first job with this rank in the line of a key; NEVER if there is none."""
        row = self._rows.first_from((key, rank))
        if row is None:
            return NEVER
        first = Waiter._make(row)
        return first.due_ms if first.rank == rank else NEVER

    def of_key(self, key: int) -> Iterator[Waiter]:
        """Yield the line of a key. The line may change between two jobs."""
        return map(Waiter._make, self._rows.walk(key))

    def in_steps(self) -> Iterator[list[Waiter]]:
        """Yield all lines, some hundred jobs at a time. The lines may change between two steps."""
        return (list(map(Waiter._make, rows)) for rows in self._rows.walk_all())

    def oldest_due_ms(self, source_number: int) -> int:
        """The earliest due time among the jobs of a source; NEVER if none waits."""
        return self._jobs[source_number].lowest_value()


class Holders:
    """For each key, the jobs that hold it. Not thread-safe."""

    def __init__(self) -> None:
        self._rows = KeyLines(len(Holder._fields))

    def add(self, key: int, source_number: int, offset: int) -> None:
        """Let a job hold a key, unless it does."""
        self._rows.add((key, source_number, offset))

    def remove(self, key: int, source_number: int, offset: int) -> bool:
        """Take a key from a job. Returns whether the job has held it."""
        return self._rows.discard((key, source_number, offset))

    def count(self, key: int) -> int:
        """How many jobs hold a key."""
        return self._rows.count_before((key, NEVER))  # all its rows, since no source has so high a number

    def of_key(self, key: int) -> Iterator[Holder]:
        """Yield the holders of a key. They may change between two jobs."""
        return map(Holder._make, self._rows.walk(key))

    def source_numbers(self, key: int) -> Iterator[int]:
        """Yield the numbers of the sources that have holders of a key."""
        number = 0
        while (row := self._rows.first_from((key, number))) is not None:
            _, number, _ = row
            yield number
            number += 1  # skip the other holders in this source

    def of_source(self, key: int, source_number: int) -> Iterator[Holder]:
        """Yield the holders of a key that are in one source."""
        holders = map(Holder._make, self._rows.walk(key, source_number))
        return takewhile(lambda holder: holder.source_number == source_number, holders)


class CountedHolders(Holders):
    """Holders whose `count` is quick even for a key with many holders, at the cost of more memory."""

    def __init__(self) -> None:
        super().__init__()
        self._counts: dict[int, int] = {}
        """By key, how many jobs hold it. A key without holders is left out."""

    def add(self, key: int, source_number: int, offset: int) -> None:
        """Let a job hold a key, unless it does."""
        if self._rows.add((key, source_number, offset)):
            self._counts[key] = self._counts.get(key, 0) + 1

    def remove(self, key: int, source_number: int, offset: int) -> bool:
        """Take a key from a job. Returns whether the job has held it."""
        if not self._rows.discard((key, source_number, offset)):
            return False
        count = self._counts.pop(key) - 1
        if count:
            self._counts[key] = count
        return True

    def count(self, key: int) -> int:
        """How many jobs hold a key."""
        return self._counts.get(key, 0)
