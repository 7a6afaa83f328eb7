"""Outlines of extents, by which a queue downloads the message of one job without the megabyte around it.

    extent    | batch | batch | batch | batch | header, records ... of a large batch ...  |
    parts     |               |               |       |              |             |      |

An extent has one checksum, so a part of it could not be verified. An outline has the offsets and a checksum of each
part. It is made from verified bytes, and is only in memory.
"""

from bisect import bisect_left, bisect_right
from collections import OrderedDict
from collections.abc import Iterator
from contextlib import suppress
from operator import attrgetter

from msgspec import Struct

from logmq.limits import CLUSTER_OUTLINE_PART_SIZE
from logmq.records import batches
from logmq.records.batches import HEADER_SIZE, LOG_APPEND_TIME, BatchHeader
from logmq.records.checksum import crc32c
from logmq.records.records import MalformedRecord, batch_of, record_positions, varint_at
from logmq.storage.cluster.formats import Extent

_READS_MAX = 16
"""After so many reads of its parts, an extent is in such demand that it is downloaded whole."""
_STREAK_MAX = 2
"""So it is if so many reads in a row begin where the one before has ended."""


class ExtentPart(Struct, frozen=True, gc=False):
    """Whole batches, or some records of one, with the offsets `[first_offset, next_offset)`."""

    first_offset: int
    next_offset: int
    position: int
    """Within the extent."""
    size: int
    crc: int
    header: BatchHeader | None
    """The header of the batch whose records this part has; None if it has whole batches."""

    def batches_of(self, data: bytes) -> bytes | None:
        """Verify the downloaded bytes of this part, and return them as whole batches.

        Returns None if the bytes are damaged, or if a producer has misnumbered its records.
        """
        if crc32c(data) != self.crc:
            return None
        header = self.header
        if header is None:
            return data

        deltas = range(self.first_offset - header.base_offset, self.next_offset - header.base_offset)
        if _offset_deltas(data, len(deltas)) != list(deltas):
            return None
        return batch_of(
            body=data,
            base_offset=header.base_offset,
            last_offset_delta=deltas[-1],
            record_count=len(deltas),
            base_timestamp_ms=header.base_timestamp_ms,
            max_timestamp_ms=header.max_timestamp_ms,
            attributes=header.attributes,
        )


class _Outline(Struct):
    parts: list[ExtentPart]
    read_count: int = 0
    streak: int = 0
    read_end: int = -1


class Outlines:
    """The outlines that were last made or used, with up to `part_count_max` parts. Not thread-safe."""

    def __init__(self, part_count_max: int) -> None:
        self.delaying_logs: set[int] = set()
        """The ids of the logs in which readers have met delayed jobs."""
        self._outlines: OrderedDict[tuple[str, int], _Outline] = OrderedDict()
        self._part_count = 0
        self._part_count_max = part_count_max

    def add(self, extent: Extent, data: bytes) -> None:
        """Outline an extent of batches, unless it is small."""
        key = extent.object, extent.position
        if extent.size <= 2 * CLUSTER_OUTLINE_PART_SIZE or key in self._outlines:
            return
        parts = list(_parts_of(data))
        self._outlines[key] = _Outline(parts)
        self._part_count += len(parts)
        while self._part_count > self._part_count_max:
            _, oldest = self._outlines.popitem(last=False)
            self._part_count -= len(oldest.parts)

    def part_to_read(self, extent: Extent, offset: int) -> ExtentPart | None:
        """Return the part of an extent that has `offset`, and count the read.

        Returns None if the whole extent should be read: it has no outline, is being read in order, or is read often.
        """
        key = extent.object, extent.position
        if (outline := self._outlines.get(key)) is None:
            return None
        self._outlines.move_to_end(key)
        outline.read_count += 1
        outline.streak = outline.streak + 1 if offset == outline.read_end else 0
        if outline.streak >= _STREAK_MAX or not outline.read_count % _READS_MAX:
            return None

        part = outline.parts[bisect_right(outline.parts, offset, key=attrgetter("first_offset")) - 1]
        outline.read_end = part.next_offset
        return part if part.first_offset <= offset < part.next_offset else None


def _parts_of(data: bytes) -> Iterator[ExtentPart]:
    """Divide the batches of an extent into parts of about `CLUSTER_OUTLINE_PART_SIZE` bytes."""
    run: list[tuple[int, BatchHeader]] = []
    for position, header in batches.headers(data):
        if run and position + header.size - run[0][0] > CLUSTER_OUTLINE_PART_SIZE:
            yield from _parts_of_run(data, run)
            run = []
        run.append((position, header))
    yield from _parts_of_run(data, run)


def _parts_of_run(data: bytes, run: list[tuple[int, BatchHeader]]) -> list[ExtentPart]:
    """Return the parts for a run of consecutive batches.

    Several small batches form one part. A large batch is alone in its run, and is cut into parts if that is possible.
    """
    start, first = run[0]
    last_start, last = run[-1]
    end = last_start + last.size
    is_ordinary = not first.attributes & ~LOG_APPEND_TIME and first.record_count == first.last_offset_delta + 1
    if first.size > CLUSTER_OUTLINE_PART_SIZE and is_ordinary:
        with suppress(MalformedRecord):
            return list(_parts_of_batch(first, data[start + HEADER_SIZE : end], start + HEADER_SIZE))
    return [ExtentPart(first.base_offset, last.next_offset, start, end - start, crc32c(data[start:end]), None)]


def _parts_of_batch(header: BatchHeader, body: bytes, position: int) -> Iterator[ExtentPart]:
    """Cut the body of an uncompressed batch into parts of whole records, each with a checksum.

    Raises: MalformedRecord.
    """
    starts = record_positions(body, header.record_count)
    base = header.base_offset
    first = 0
    while first < header.record_count:
        stop = min(bisect_left(starts, starts[first] + CLUSTER_OUTLINE_PART_SIZE), header.record_count)
        records = body[starts[first] : starts[stop]]
        yield ExtentPart(base + first, base + stop, position + starts[first], len(records), crc32c(records), header)
        first = stop


def _offset_deltas(body: bytes, count: int) -> list[int] | None:
    """Return the offset delta of each of the `count` records in `body`, or None if the records are malformed."""
    deltas = []
    try:
        for start in record_positions(body, count)[:-1]:
            _, attributes_position = varint_at(body, start)
            _, delta_position = varint_at(body, attributes_position + 1)
            deltas.append(varint_at(body, delta_position)[0])
    except MalformedRecord, IndexError:
        return None
    return deltas
