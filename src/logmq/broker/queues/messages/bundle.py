"""The format of a bundle: copies of some old messages of one partition, as one record of a queue's topic of bundles.

The record has no key. Its value is a MessagePack array:

    [topic id, partition, [[offsets, batches], ...], aborted offsets]

Each pair is a *section*: the offsets of some messages, and record batches with exactly those messages, byte for byte
and at their original offsets. The offsets ascend through the whole bundle.

Parts that were cut from one batch all have that batch's base offset, so a window would find only the last of them.
Such parts therefore go into different sections. Sections are also kept small, so that a job does not have to wait until
the headers of a thousand batches are read.
"""

from bisect import bisect_left, bisect_right

import msgspec
from msgspec import Struct

from logmq.broker.queues.messages.selection import Selection
from logmq.broker.queues.state.values import BundlePlace, Range
from logmq.limits import KIB
from logmq.records import batches
from logmq.records.batches import HEADER_SIZE, TRANSACTIONAL
from logmq.records.checksum import crc32c

_SECTION_SIZE = 16 * KIB
"""A section ends with the batch that brings it to this size."""


class Section(Struct, frozen=True, array_like=True, gc=False):
    """Record batches whose ranges of offsets do not overlap."""

    offsets: list[int]
    data: bytes

    def offsets_in(self, span: Range) -> list[int]:
        """The offsets of its messages in a range."""
        return self.offsets[bisect_left(self.offsets, span.start) : bisect_left(self.offsets, span.end)]


class Bundle(Struct, frozen=True, array_like=True, gc=False):
    """At least one message of a partition. New fields go at the end, with a default."""

    topic_id: int
    partition: int
    sections: list[Section]
    aborted: list[int]
    """The messages of aborted transactions, which a queue has if it has read uncommitted messages."""

    @classmethod
    def of(cls, topic_id: int, partition: int, messages: Selection, aborted: list[int]) -> Bundle:
        """The bundle of the messages that a selection has found. Their transactions must have ended."""
        data = messages.data()
        sections = []
        pieces: list[bytes] = []  # the batches of the next section
        size = 0
        first = stop = 0  # that section has `messages.found[first:stop]`
        next_offset = 0
        for position, header in batches.headers(data):
            if pieces and (header.base_offset < next_offset or size >= _SECTION_SIZE):
                sections.append(Section(messages.found[first:stop], b"".join(pieces)))
                pieces = []
                size = 0
                first = stop

            batch = data[position : position + header.size]
            if header.attributes & TRANSACTIONAL:  # otherwise a queue would ask the log how the transaction has ended
                ordinary = header._replace(attributes=header.attributes & ~TRANSACTIONAL)
                batch = batches.with_body(ordinary, batch[HEADER_SIZE:])
            pieces.append(batch)
            size += header.size
            stop += header.record_count
            next_offset = header.next_offset

        assert stop == len(messages.found) > 0
        sections.append(Section(messages.found[first:stop], b"".join(pieces)))
        return cls(topic_id, partition, sections, aborted)

    def section_from(self, offset: int) -> int:
        """The number of the first section that has a message from this offset on; the count of sections if none has."""
        return bisect_right(self.sections, offset - 1, key=lambda section: section.offsets[-1])

    def place(self, value: bytes, *, offset: int, time_ms: int) -> BundlePlace:
        """The place of this bundle, once a record with this value, offset and time has it."""
        start = self.sections[0].offsets[0]
        end = self.sections[-1].offsets[-1] + 1
        return BundlePlace(start, end, offset, crc32c(value), time_ms)


encode_bundle = msgspec.msgpack.Encoder().encode
decode_bundle = msgspec.msgpack.Decoder(Bundle).decode
