"""Cuts a batch into its records, and tells the malformed ones from the others. This module does no I/O.

The broker stores the batches of Kafka producers without looking inside, so a record may be anything. Each one is
checked before it is handed out: whoever gets a batch from here can decode it.

A record has a *number* in its batch, from 0, and a *position* in the batch's uncompressed body. It is *sound* if it can
be decoded. Its fields are: length, attributes (one byte), timestamp delta, offset delta, key, value and headers. The
numbers are varints: seven bits to a byte, lowest first, where a byte above 0x7F is followed by another. They are in
zigzag encoding, so a positive number is doubled, and a negative one is odd.
"""

from array import array
from bisect import bisect_left
from collections.abc import Sequence
from contextlib import suppress

from msgspec import Struct

from logmq.records.batches import HEADER_SIZE, LOG_APPEND_TIME, RECORD_SIZE_MIN, BatchHeader
from logmq.records.compression import decompress
from logmq.records.records import (
    BatchRecord,
    KnownHeaders,
    MalformedRecord,
    batch_of,
    decode_record,
    headers_at,
    record_positions,
    varint_at,
)

_CUT_OFF = "a record is cut off"
_OUT_OF_ORDER = "the offsets of its records are out of order"
_TIME_END = 1 << 63
"""A timestamp must fit into 64 bits with a sign."""


class Part(Struct, frozen=True):
    """What a batch has at some offsets."""

    batch: bytes
    """With exactly the records at `offsets`; empty if there are none."""
    offsets: list[int]
    malformed: dict[int, str]
    """What is wrong with each record that was left out for that reason."""


def body_of(header: BatchHeader, batch: bytes, size_max: int) -> bytes:
    """The uncompressed records of a batch. Raises: MalformedRecord, CannotDecompress."""
    body = decompress(header.compression, batch[HEADER_SIZE:], size_max)
    if header.record_count > len(body) // RECORD_SIZE_MIN:
        raise MalformedRecord(f"{len(body)} bytes cannot hold {header.record_count} records")
    return body


def reason_for(error: object) -> str:
    """Why the job of a malformed message has failed."""
    return f"the message cannot be decoded: {error}"


class Split:
    """The uncompressed records of a batch, and the position and offset of each."""

    __slots__ = ("body", "header", "offsets", "positions", "sound_count")

    def __init__(self, header: BatchHeader, body: bytes, positions: array[int] | None = None) -> None:
        """Find the records of a batch. `positions` are those of an earlier split of it. Raises: MalformedRecord."""
        self.header = header
        self.body = body
        self.positions = _positions(body, header.record_count) if positions is None else positions
        """Where each record starts, and where the last one ends. There are fewer if the batch is cut off."""
        self.sound_count = 0
        """So many records at the start of the batch are known to be well formed, and are not checked again."""
        self.offsets: Sequence[int] = range(header.base_offset, header.next_offset)
        """The offset of each record, by its number."""
        if len(self.offsets) != header.record_count:  # compaction or a conversion has left gaps
            self.offsets = self._stored_offsets()

    def _stored_offsets(self) -> list[int]:
        """Read the offset of each record from the record itself. Raises: MalformedRecord."""
        body = self.body
        base = self.header.base_offset
        offsets = []
        try:
            for position in self.positions[:-1]:  # the last position is the end of the last record
                _, at = varint_at(body, position)  # the length
                _, at = varint_at(body, at + 1)  # the timestamp's delta, after the attributes
                delta, _ = varint_at(body, at)
                offsets.append(base + delta)
        except IndexError:
            raise MalformedRecord(_CUT_OFF) from None

        # The offsets must ascend, be distinct, and lie within the batch's range.
        if offsets != sorted({offset for offset in offsets if base <= offset < self.header.next_offset}):
            raise MalformedRecord(_OUT_OF_ORDER)
        return offsets

    def count_within(self, offsets: list[int], size_max: int) -> int:
        """How many of the records at these ascending offsets, from the first on, fit into a batch of this size."""
        positions = self.positions
        last = len(self.positions) - 1  # the index of the end of the last whole record
        size = HEADER_SIZE
        if size + len(self.body) <= size_max:  # the whole batch fits
            return len(offsets)
        for count, offset in enumerate(offsets):
            number = min(bisect_left(self.offsets, offset), last)  # a record that is cut off has no size
            size += positions[min(number + 1, last)] - positions[number]
            if size > size_max:
                return count
        return len(offsets)

    def part(self, offsets: list[int], stored: bytes = b"") -> Part:
        """Make a batch of the records at these ascending offsets, leaving out the absent and the malformed ones.

        `stored` is the whole batch as it is stored, or empty. It is returned unchanged if all its records are wanted
        and sound, and no bytes follow them.
        """
        body = self.body
        positions = self.positions
        header = self.header
        first = bisect_left(self.offsets, offsets[0])
        numbers: Sequence[int] = range(first, first + len(offsets))
        are_neighbors = list(self.offsets[first : first + len(offsets)]) == offsets
        if not are_neighbors:  # find each record by itself, and drop the offsets that the batch lacks
            candidates = [(bisect_left(self.offsets, offset), offset) for offset in offsets]
            numbers = [number for number, offset in candidates if offset in self.offsets[number : number + 1]]
            offsets = [self.offsets[number] for number in numbers]
        if malformed := self._malformed(numbers):
            numbers = [number for number in numbers if self.offsets[number] not in malformed]
            offsets = [self.offsets[number] for number in numbers]

        if not numbers:
            return Part(b"", [], malformed)
        if stored and len(numbers) == header.record_count and positions[-1] == len(body):
            return Part(stored, offsets, malformed)

        is_run = numbers[-1] - numbers[0] + 1 == len(numbers)
        if is_run:
            records = body[positions[numbers[0]] : positions[numbers[-1] + 1]]
        else:
            records = b"".join([body[positions[number] : positions[number + 1]] for number in numbers])
        batch = batch_of(
            body=records,
            base_offset=header.base_offset,
            last_offset_delta=offsets[-1] - header.base_offset,
            record_count=len(offsets),
            base_timestamp_ms=header.base_timestamp_ms,
            max_timestamp_ms=header.max_timestamp_ms,
            attributes=header.attributes & LOG_APPEND_TIME,  # the part is neither compressed nor in a transaction
        )
        return Part(batch, offsets, malformed)

    def record(self, number: int, known: KnownHeaders | None = None) -> BatchRecord:
        """Decode and check the record with this number. Raises: MalformedRecord, for any record that `part` omits.

        `known` is the cache of headers that `decode_record` takes.
        """
        try:
            record, _ = decode_record(self.body, self.positions[number], self.header, known)
        except MalformedRecord, IndexError:
            raise MalformedRecord(self._fault(number)) from None

        # Decoding accepts a wrong offset and an overflowing timestamp. If either is possible, `_fault` checks it.
        # With `LOG_APPEND_TIME`, the decoded time is the batch's, and says nothing about the record's own.
        has_sound_time = not self.header.attributes & LOG_APPEND_TIME and abs(record.timestamp_ms) < _TIME_END
        is_plainly_sound = has_sound_time and record.offset == self.offsets[number]
        if not is_plainly_sound and (fault := self._fault(number)):
            raise MalformedRecord(fault)
        return record

    def keys(self, offsets: Sequence[int]) -> list[bytes | None] | None:
        """The keys at these ascending offsets, without decoding or checking the rest of the records.

        None if the batch has gaps or is cut off, or a key is very long. It runs for every job of an ordered queue, so
        the varints are read inline.
        """
        is_cut_off = len(self.positions) - 1 != self.header.record_count
        has_gaps = self.header.record_count != self.header.last_offset_delta + 1
        if is_cut_off or has_gaps:
            return None

        body = self.body
        positions = self.positions
        base = self.header.base_offset
        keys: list[bytes | None] = []
        try:
            for offset in offsets:
                at = positions[offset - base]
                while body[at] > 0x7F:  # the length
                    at += 1
                at += 2  # the length's last byte, and the attributes
                while body[at] > 0x7F:  # the timestamp's delta
                    at += 1
                at += 1
                while body[at] > 0x7F:  # the offset's delta
                    at += 1
                size = body[at + 1]  # the key's size in zigzag encoding: doubled, and odd for a null key
                at += 2
                if size > 0x7F:
                    if body[at] > 0x7F:  # the size has a third byte
                        return None
                    size += body[at] - 1 << 7  # add the second byte; the - 1 takes the first byte's top bit out
                    at += 1
                keys.append(None if size & 1 else body[at : at + (size >> 1)])
        except IndexError:
            return None
        return keys

    def is_well_formed(self) -> bool:
        """Whether all records that the header counts can be decoded, and nothing follows them."""
        count = self.header.record_count
        is_whole = len(self.positions) == count + 1 and self.positions[-1] == len(self.body)
        return is_whole and not self._malformed(range(count))

    def _malformed(self, numbers: Sequence[int]) -> dict[int, str]:
        """Check the records with these ascending numbers, and return what is wrong with each bad one, by offset.

        The quick `_unusual` picks the records for the thorough `_fault`. If all are sound, `sound_count` may grow.
        """
        if not numbers or numbers[-1] < self.sound_count:
            return {}

        doubtful = numbers
        if abs(self.header.base_timestamp_ms) < _TIME_END // 2:  # otherwise even a short delta may overflow
            try:
                doubtful = self._unusual(numbers)
            except IndexError:  # a record reaches beyond the body, and `_fault` will find it
                doubtful = numbers

        faults = {}
        for number in doubtful:
            if fault := self._fault(number):
                faults[self.offsets[number]] = fault
        if faults:
            return faults

        # `sound_count` covers the start of the batch, so only records that continue it without a break can extend it.
        is_run = numbers[-1] - numbers[0] + 1 == len(numbers)
        if is_run and numbers[0] <= self.sound_count:
            self.sound_count = numbers[-1] + 1
        return {}

    def _unusual(self, numbers: Sequence[int]) -> list[int]:
        """Return the numbers among these whose records a quick check cannot show to be sound. Raises: IndexError.

        A record passes if it has no headers, no varint of more than two bytes, and the right length and offset. This
        runs for every job, so the varints are read inline, at half the cost.
        """
        body = self.body
        positions = self.positions
        offsets = self.offsets
        base = self.header.base_offset
        unusual = []
        for number in numbers:
            at = positions[number]
            length_byte = body[at]  # the first byte of the length, which is odd if the length is negative
            # The second bytes of all varints are combined here. The result is above 0x7F if any has a third.
            high = body[at + 1] if length_byte > 0x7F else 0
            at += 3 if length_byte > 0x7F else 2  # the length and the attributes
            if body[at] > 0x7F:  # the timestamp's delta
                at += 1
                high |= body[at]
            delta = body[at + 1]  # the offset's delta
            if delta > 0x7F:
                at += 1
                high |= body[at + 1]
                delta += body[at + 1] - 1 << 7  # add the second byte; the - 1 takes the first byte's top bit out
            at += 2
            for _ in (0, 1):  # the key and the value
                size = body[at]
                if size > 0x7F:
                    at += 1
                    high |= body[at]
                    size += body[at] - 1 << 7
                at += 1 if size & 1 else 1 + (size >> 1)  # an odd size stands for null
            is_whole = at + 1 == positions[number + 1] and not body[at]  # only the count of headers is left: 0
            if not is_whole or length_byte & 1 or high > 0x7F or delta != 2 * (offsets[number] - base):
                unusual.append(number)
        return unusual

    def _fault(self, number: int) -> str:
        """Check a record field by field, as `decode` would read it. Returns what is wrong, or "" if it is sound."""
        body = self.body
        header = self.header
        try:
            size, position = varint_at(body, self.positions[number])
            end = position + size
            delta_ms, position = varint_at(body, position + 1)
            delta, position = varint_at(body, position)
            size, position = varint_at(body, position)  # the key's size; -1 for null
            size, position = varint_at(body, position + max(0, size))  # the value's size
            _, position = headers_at(body, position + max(0, size), end)
        except IndexError:
            return _CUT_OFF
        except MalformedRecord as error:
            return str(error)
        if position != end or end > len(body) or end != self.positions[number + 1]:
            return "a record does not match its declared length"
        if header.base_offset + delta != self.offsets[number]:
            return _OUT_OF_ORDER
        fits = -_TIME_END <= header.base_timestamp_ms + delta_ms < _TIME_END
        return "" if fits else "its timestamp does not fit into 64 bits"


def _positions(body: bytes, count: int) -> array[int]:
    """Where each of the `count` records in an uncompressed body starts, and where the last one ends.

    If a record reaches beyond the body, the result covers only the records before it.
    """
    try:
        return record_positions(body, count)
    except MalformedRecord:
        positions = array("I", [0])

    # The quick way has failed. Follow the records' lengths for as long as they stay within the body.
    with suppress(MalformedRecord, IndexError):
        while len(positions) <= count:
            size, start = varint_at(body, positions[-1])
            if not 0 <= size <= len(body) - start:
                break
            positions.append(start + size)
    return positions
