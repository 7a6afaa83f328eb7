"""When retention moves a log's start into a segment or an extent, and to which record.

Retention usually deletes segments and extents whole, once their newest record has expired. After an import, or after
`retention.ms` was lowered, one of them can span far more than the retention. So once a log's first record is *overdue*,
which is a quarter of the retention after it has expired, the start moves to the first record that has not expired.
Erasure then copies the rest of the segment, which is why the start does not follow each record that expires.
"""

from typing import NamedTuple

from msgspec import Struct

from logmq.limits import DECOMPRESSED_SIZE_MAX, RETAINED_SEGMENTS
from logmq.records import batches
from logmq.records.compression import CannotDecompress
from logmq.records.records import MalformedRecord, decode_from
from logmq.runtime.clock import moved_date

UNKNOWN_MS = 1 << 62
"""The time of a record that has no date or cannot be read. Such a record expires only with its segment or extent."""


class ClockJumps(Struct, frozen=True, array_like=True):
    """When the system clock was last set forward, and by how much in total. Earlier records look too old by that."""

    last_ms: int = 0
    total_ms: int = 0

    def after(self, change_ms: int, now_ms: int) -> ClockJumps:
        """These jumps, after the clock was changed by `change_ms` to `now_ms`."""
        if change_ms > 0:
            return ClockJumps(now_ms, self.total_ms + change_ms)
        return ClockJumps(moved_date(self.last_ms, change_ms, now_ms), self.total_ms)

    def covering(self, other: ClockJumps) -> ClockJumps:
        """Jumps that make no record look older than either of these does."""
        return ClockJumps(max(self.last_ms, other.last_ms), max(self.total_ms, other.total_ms))

    def as_dated(self, time_ms: int) -> int:
        """The earliest date that a record can have which was written at this time of today's clock."""
        return time_ms if time_ms > self.last_ms else time_ms - self.total_ms


NO_JUMPS = ClockJumps()


class Cutoffs(NamedTuple):
    """The dates before which records have expired, and before which they are overdue."""

    expired_ms: int
    overdue_ms: int

    @classmethod
    def of(cls, retention_ms: int, now_ms: int, jumps: ClockJumps) -> Cutoffs:
        """The cutoffs of a log with this retention."""
        expired_ms = now_ms - retention_ms
        overdue_ms = expired_ms - retention_ms // RETAINED_SEGMENTS
        return cls(jumps.as_dated(expired_ms), jumps.as_dated(overdue_ms))


class DatedOffset(NamedTuple):
    """An offset, and the time of the first record from there on."""

    offset: int
    time_ms: int


def first_record(data: bytes, offset: int, not_before_ms: int = 0) -> DatedOffset | None:
    """The first record from `offset` on in some batches that is not dated before `not_before_ms`, if there is one."""
    for position, header in batches.headers(data):
        is_earlier = header.is_dated and header.max_timestamp_ms < not_before_ms
        if is_earlier or header.next_offset <= offset:
            continue
        try:
            for record in decode_from(data[position : position + header.size], offset, DECOMPRESSED_SIZE_MAX):
                if record.timestamp_ms < 0:
                    return DatedOffset(record.offset, UNKNOWN_MS)
                if record.timestamp_ms >= not_before_ms:
                    return DatedOffset(record.offset, record.timestamp_ms)
        except MalformedRecord, CannotDecompress:
            return DatedOffset(max(offset, header.base_offset), UNKNOWN_MS)
    return None
