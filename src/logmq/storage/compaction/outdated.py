"""Which records of a log have a later one with the same key.

A log has two parts. In `[start, first_offset)` an earlier compaction has left one record for each key; a record there
goes if its key occurs again. In `[first_offset, next_offset)` any number of records may have the same key; while their
keys are collected, each one that is outdated is marked, so that these records need not be looked at again.

If the keys of a log do not fit, `next_offset` is where they ended, and another round begins there.

A batch whose records cannot be read stays as it is, and outdates nothing. Tombstones after it stay, too, since it may
have their keys.
"""

from collections.abc import Callable, Collection, Iterable, Iterator
from itertools import islice

from logmq.config import Config
from logmq.errors import LogMQError
from logmq.limits import COMPACTION_KEYS_MAX, COMPACTION_OFFSETS_MAX
from logmq.records.batches import CONTROL, TRANSACTIONAL, BatchHeader, CorruptBatch
from logmq.records.compacting import keys_in
from logmq.records.compression import CannotDecompress
from logmq.records.records import MalformedRecord
from logmq.storage.compaction.latest_keys import LatestKeys
from logmq.storage.moved_keys import NONE_MOVED, MovedKeys
from logmq.storage.transactions import LogTransactions

type IsAborted = Callable[[BatchHeader], bool]
"""Whether a batch belongs to an aborted transaction: its records go, and outdate no others."""
type Pause = Callable[[], None]
"""Called every few hundred records, to give way to other threads."""

_RECORDS_AT_ONCE = 128
_LISTED_COUNT_MAX = 100_000
"""The keys of a larger batch are read twice instead of being kept in memory."""
_NO_OFFSET = 1 << 63

type _Key = tuple[int, bytes | None, bool]
"""As from `keys_in`."""


class UnknownOutcome(LogMQError):
    """A batch belongs to a transaction of which nobody knows how it ended."""


def aborted_in(transactions: LogTransactions | None) -> IsAborted:
    """For a log with these transactions, all of them decided where it is compacted."""
    return _no_transactions if transactions is None else transactions.is_aborted


def _no_transactions(header: BatchHeader) -> bool:
    """For logs that cannot have any. Raises: UnknownOutcome."""
    if header.attributes & TRANSACTIONAL:
        raise UnknownOutcome(f"the batch at offset {header.base_offset} is part of a transaction")
    return False


def check_adjoining(end: int, start: int) -> None:
    """Raise CorruptBatch if records were skipped: rewriting the log without them would remove them for good."""
    if start != end:
        raise CorruptBatch(f"the records that were read end at offset {end} instead of {start}")


class Outdated:
    """Collects the keys of a log's new part, then tells for each batch which of its records go."""

    def __init__(
        self,
        first_offset: int,
        deletable_before: int,
        is_aborted: IsAborted,
        pause: Pause,
        config: Config,
        moved: MovedKeys = NONE_MOVED,
    ) -> None:
        """Tombstones before the offset `deletable_before` may be removed."""
        assert deletable_before <= first_offset, "an earlier compaction has removed what they delete"
        self.first_offset = self.next_offset = first_offset
        self._deletable_before = deletable_before
        self.expiring_from = _NO_OFFSET
        """The first offset of a tombstone or marker that is only kept because its time has not passed."""
        self._unreadable_from = _NO_OFFSET
        """The offset of the first batch that was found to be unreadable."""
        self._is_aborted = is_aborted
        self._pause = pause
        self._moved = moved
        self._keys_max = config.scaled(COMPACTION_KEYS_MAX)
        self._offsets_max = config.scaled(COMPACTION_OFFSETS_MAX)
        self._latest = LatestKeys(first_offset)
        self._marks = bytearray()
        """One byte for each offset from `first_offset` on: 1 if the record there is outdated."""

    def add(self, header: BatchHeader, data: bytes) -> bool:
        """Collect the keys of the next batch; returns False if they do not fit.

        Raises: CorruptBatch, and as `is_aborted`.
        """
        if header.base_offset < self.first_offset == self.next_offset:
            # An interrupted round has joined the end of the compacted part and what follows into one empty batch.
            self.first_offset = self.next_offset = header.next_offset
            return True

        check_adjoining(self.next_offset, header.base_offset)
        has_keys = header.record_count and not header.attributes & CONTROL and not self._is_aborted(header)
        if not self._latest.count and not has_keys:  # an empty batch may have any number of offsets
            self.first_offset = self.next_offset = header.next_offset
            self._marks.clear()
            return True
        count = header.next_offset - self.first_offset
        if self._latest.count and (
            self._latest.count + header.record_count > self._keys_max or count > self._offsets_max
        ):
            return False
        self._marks.extend(bytes(count - len(self._marks)))
        self.next_offset = header.next_offset
        if not has_keys:
            return True
        put, marks, first_offset = self._latest.put, self._marks, self.first_offset
        for offset, key, deletes in self._keys(header, data):
            if deletes and offset < self.expiring_from:
                self.expiring_from = offset
            if key is not None and (before := put(key, offset)) is not None:
                marks[before - first_offset] = 1
        return True

    def in_batch(self, header: BatchHeader, data: bytes) -> Collection[int]:
        """The offsets of the records that go. Raises: as `add`."""
        if header.attributes & CONTROL or not header.record_count:
            return ()
        if self._is_aborted(header):
            return range(header.base_offset, header.next_offset)
        gone = self._outdated_here(header, data)
        superseded = self._moved.superseded_in(header.base_offset, min(header.next_offset, self.next_offset))
        if not superseded:
            return gone
        present = {offset for offset, _, _ in self._keys(header, data)}  # another round may have removed some
        return present.intersection([*gone, *superseded])

    def _outdated_here(self, header: BatchHeader, data: bytes) -> Collection[int]:
        if header.base_offset >= self.first_offset:
            return self._marked(header)
        gone = set()
        for offset, key, deletes in self._keys(header, data):
            may_expire = deletes and offset < self._unreadable_from and not self._moved.keeps(offset)
            if key is not None and (key in self._latest or (may_expire and self.expires(offset))):
                gone.add(offset)
        return gone

    def expires(self, offset: int) -> bool:
        """Whether the tombstone or marker at this offset may go now. If not, it is noted for a later compaction."""
        if offset < self._deletable_before:
            return True
        self.expiring_from = min(self.expiring_from, offset)
        return False

    def _keys(self, header: BatchHeader, data: bytes) -> Iterable[_Key]:
        """All keys of a batch, or none if any of its records cannot be read."""
        try:
            if header.record_count <= _LISTED_COUNT_MAX:
                return self._with_pauses(list(self._with_pauses(keys_in(data))))
            for _ in self._with_pauses(keys_in(data)):
                pass
        except MalformedRecord, CannotDecompress:
            self._unreadable_from = min(self._unreadable_from, header.base_offset)
            return ()
        return self._with_pauses(keys_in(data))

    def _with_pauses(self, keys: Iterable[_Key]) -> Iterator[_Key]:
        remaining = iter(keys)
        while some := list(islice(remaining, _RECORDS_AT_ONCE)):
            yield from some
            self._pause()

    def _marked(self, header: BatchHeader) -> Collection[int]:
        start = header.base_offset - self.first_offset
        marks = self._marks[start : start + header.last_offset_delta + 1]
        count = marks.count(1)
        if count == header.record_count:
            return range(header.base_offset, header.next_offset)
        return {header.base_offset + delta for delta, mark in enumerate(marks) if mark} if count else ()
