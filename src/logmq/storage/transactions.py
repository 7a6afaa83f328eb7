"""The transactions in a log, which decide what of it readers see.

    offset   0   1   2   3   4   5   6   7
             a1  b1  a2  -   A!  b2  c1  -          a, b, c: producers with transactions; -: records of none
                                                    A!: the marker that commits a's transaction

Readers stop at 1, where the oldest undecided transaction begins: the last stable offset. If b then aborts, they go on
to 6, without b1, b2 and the markers.

A log's transactions are a value that is replaced by the next one and never changed. So a reader on another thread needs
no lock, and a commit that fails is undone by putting the former value back.
"""

from bisect import bisect_left
from collections import deque
from collections.abc import Iterable, Mapping
from operator import attrgetter
from typing import NamedTuple, cast

from msgspec import Struct
from msgspec.structs import force_setattr, replace

from logmq.records import batches
from logmq.records.batches import CONTROL, TRANSACTIONAL, BatchHeader
from logmq.storage.engine import Aborted, Appended, Chunk, ProducerBatch, Role

_PART, _COMMIT = int(Role.PART), int(Role.COMMIT)
_BLOCK_FACTOR = 16


class Undecided(NamedTuple):
    """A transaction without a marker. Its records lie in `[first_offset, next_offset)`, among others."""

    first_offset: int
    next_offset: int


class AbortEntry(NamedTuple):
    """An aborted transaction, as `Aborted`, and the last stable offset after its marker.

    Transactions that were aborted later begin there or after it, so a search can end. The marker comes first, as they
    are searched by it.
    """

    marker_offset: int
    first_offset: int
    producer_id: int
    stable_offset: int


class _Aborts(list[AbortEntry]):
    """Aborted transactions in the order of their markers, with an index to search them by where they began.

    One long transaction can begin before thousands of aborts and end after them. The index finds it without looking at
    each of those: it has the lowest first offset of each block of 16, 256, 4096... entries, computed on first use.
    """

    __slots__ = ("_lowest",)

    def __init__(self, entries: Iterable[AbortEntry]) -> None:
        super().__init__(entries)
        self._lowest: dict[tuple[int, int], int] = {}

    def count_begun_later(self, number: int, count: int, offset: int) -> int:
        """The size of the largest block from entry `number` on, within the first `count`, in which all began at or
        after `offset`. Entry `number` itself must be such a one."""
        size = 1
        while not number % (larger := size * _BLOCK_FACTOR) and number + larger <= count:
            lowest = self._lowest.get((number, larger))  # only once, as the committing thread may clear them
            if lowest is None:
                lowest = min(map(attrgetter("first_offset"), self[number : number + larger]))
                self._lowest[number, larger] = lowest
            if lowest < offset:
                break
            size = larger
        return size

    def truncate(self, count: int) -> None:
        """Keep the first `count` entries."""
        if len(self) > count:
            del self[count:]
            self._lowest.clear()


class LogTransactions(Struct, frozen=True, array_like=True):
    """The transactions of one log after some append."""

    undecided: Mapping[int, Undecided] = {}
    """By producer id, in the order in which they began."""
    aborted: list[AbortEntry] = []
    """In the order of their markers. Later values share the list, so only the first `aborted_count` count."""
    aborted_count: int = 0
    next_offset: int = 0
    """The offset after the last batch of any transaction, markers included."""
    visible_end: int = 0
    """The offset after the last record before `next_offset` that readers see, or will see."""

    def __post_init__(self) -> None:
        if not isinstance(self.aborted, _Aborts):
            force_setattr(self, "aborted", _Aborts(self.aborted))

    @property
    def _aborts(self) -> _Aborts:
        return cast(_Aborts, self.aborted)

    def after(self, batch: ProducerBatch, appended: Appended) -> LogTransactions:
        """The transactions after this batch, which has a part in one. What is known already changes nothing."""
        first = appended.first_offset
        following = appended.next_offset
        producer_id = batch.producer_id
        if first < self.next_offset:
            return self
        visible_end = first if first > self.next_offset else self.visible_end  # records of no transaction are between
        begun = self.undecided.get(producer_id)
        if batch.role == _PART:
            part = Undecided(first if begun is None else begun.first_offset, following)
            undecided = {**self.undecided, producer_id: part}
            return LogTransactions(undecided, self.aborted, self.aborted_count, following, visible_end)
        count = self.aborted_count
        undecided = {number: one for number, one in self.undecided.items() if number != producer_id}
        if begun is not None and batch.role == _COMMIT:
            visible_end = max(visible_end, begun.next_offset)
        elif begun is not None:
            stable = next((one.first_offset for one in undecided.values()), following)
            self._aborts.truncate(count)  # an append that was undone may have left some
            self.aborted.append(AbortEntry(first, begun.first_offset, producer_id, stable))
            count += 1
        return LogTransactions(undecided, self.aborted, count, following, visible_end)

    def copy(self) -> LogTransactions:
        """A copy that does not share the list of aborted transactions."""
        return replace(self, aborted=_Aborts(self.aborted[: self.aborted_count]))

    def after_trim(self, log_start_offset: int) -> LogTransactions | None:
        """The transactions of the log once it begins at this offset; None if nothing is left of any transaction."""
        if not self.undecided and self.next_offset <= log_start_offset:
            return None
        return self.after_compaction(log_start_offset)

    def after_compaction(self, offset: int) -> LogTransactions:
        """The transactions without the aborted ones that ended before `offset`, as none of their records is left."""
        gone = self._first_marked(offset)
        if not gone:
            return self
        kept = _Aborts(self.aborted[gone : self.aborted_count])
        return replace(self, aborted=kept, aborted_count=len(kept))

    def first_offsets(self) -> dict[int, int]:
        """The first offset of each undecided transaction, by producer id."""
        return {number: one.first_offset for number, one in self.undecided.items()}

    def stable_end(self, high_watermark: int) -> int:
        """Where readers must stop: the last stable offset of a log that ends at `high_watermark`."""
        for oldest in self.undecided.values():
            return min(oldest.first_offset, high_watermark)
        return high_watermark

    def hidden_at_end(self, high_watermark: int) -> int:
        """How many offsets directly before the last stable one hold nothing that readers see."""
        if high_watermark > self.next_offset:
            return 0
        return max(0, self.stable_end(high_watermark) - self.visible_end)

    def aborted_in(self, offset: int, end: int) -> list[Aborted]:
        """The aborted transactions with records in `[offset, end)`, in the order of their markers."""
        found: list[Aborted] = []
        number = self._first_marked(offset)
        count = self.aborted_count
        while number < count:
            one = self.aborted[number]
            if one.first_offset < end:
                found.append(Aborted(one.producer_id, one.first_offset, one.marker_offset))
                number += 1
            else:
                number += self._aborts.count_begun_later(number, count, end)
            if one.stable_offset >= end:
                break
        return found

    def _first_marked(self, offset: int) -> int:
        """The number of the first aborted transaction with a marker at or after `offset`."""
        return bisect_left(self.aborted, (offset,), 0, self.aborted_count)

    def is_aborted(self, header: BatchHeader) -> bool:
        """Whether a batch is part of an aborted transaction."""
        return bool(header.attributes & TRANSACTIONAL) and any(
            one.producer_id == header.producer_id for one in self.aborted_in(header.base_offset, header.next_offset)
        )

    def visible(self, chunk: Chunk) -> Chunk:
        """What readers see of a chunk. Without `data` there is nothing, and `next_offset` is where to go on."""
        end = self.stable_end(chunk.next_offset)
        if end == chunk.next_offset and chunk.first_offset >= self.next_offset:
            return chunk
        aborted: dict[int, deque[Aborted]] = {}
        for one in self.aborted_in(chunk.first_offset, end):
            aborted.setdefault(one.producer_id, deque()).append(one)
        shown = [
            (position, header)
            for position, header in batches.headers(chunk.data)
            if header.base_offset < end and not _is_hidden(header, aborted.get(header.producer_id))
        ]
        data = b"".join([chunk.data[position : position + header.size] for position, header in shown])
        return Chunk(shown[0][1].base_offset if shown else end, end, data, chunk.marks, chunk.format)


def _is_hidden(header: BatchHeader, aborted: deque[Aborted] | None) -> bool:
    """Whether a batch is a marker, or part of one of these aborted transactions of its producer.

    Batches must be passed in order: the transactions that ended before this one are removed.
    """
    if header.attributes & CONTROL:
        return True
    while aborted and aborted[0].marker_offset < header.base_offset:
        aborted.popleft()
    if not aborted or not header.attributes & TRANSACTIONAL:
        return False
    return aborted[0].first_offset < header.next_offset
