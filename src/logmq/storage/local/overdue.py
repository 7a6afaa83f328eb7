"""Finds the expired records at the beginning of a segment that has not expired as a whole. See storage/expiry.py.

These functions read a log, so its segments must not change meanwhile. They raise IndexDamaged and OSError.
"""

from contextlib import suppress

from logmq.errors import Damaged
from logmq.limits import INDEX_INTERVAL
from logmq.model import Format
from logmq.storage.expiry import UNKNOWN_MS, DatedOffset, first_record
from logmq.storage.local.log import PartitionLog


def oldest_ms(log: PartitionLog) -> int:
    """The time of a log's first record. For a plain log, it is that of the index entry after that record."""
    start = log.log_start_offset
    if log.spec.format is Format.BATCH:
        return _first_record(log, start, not_before_ms=0).time_ms

    with suppress(Damaged):
        chunk = log.read(start, 1, may_wait=True)
        assert chunk is not None
        return next((mark.timestamp_ms for mark in chunk.marks if mark.offset > start), UNKNOWN_MS)
    return UNKNOWN_MS


def first_unexpired_offset(log: PartitionLog, expired_ms: int) -> int:
    """The offset before which all records of a log are older than `expired_ms`."""
    offset = log.find_timestamp(expired_ms)
    if log.spec.format is Format.BATCH:  # the index has only the latest time of each commit
        return _first_record(log, offset, not_before_ms=expired_ms).offset
    return offset


def _first_record(log: PartitionLog, offset: int, *, not_before_ms: int) -> DatedOffset:
    """The first record from `offset` on that is not dated earlier. The search stops at damage, and at the log's end."""
    with suppress(Damaged):
        while (chunk := log.read(offset, INDEX_INTERVAL, may_wait=True)) is not None and chunk.data:
            if (found := first_record(chunk.data, offset, not_before_ms)) is not None:
                return found
            offset = chunk.next_offset
    return DatedOffset(offset, UNKNOWN_MS)
