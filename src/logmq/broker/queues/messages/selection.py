"""The messages that were read for some offsets, and what is known about those that could not be read."""

from collections.abc import Callable, Sequence

from msgspec import Struct

from logmq.broker.queues.messages.split import Split
from logmq.broker.queues.state.values import Range
from logmq.limits import DECOMPRESSED_SIZE_MAX, MIB
from logmq.records.batches import LOG_APPEND_TIME
from logmq.records.records import BatchRecord, batch_of, encode_values, values
from logmq.storage.conversion import NO_TIME
from logmq.wire.jobs import records_of

INLINE_SIZE_MAX = 2 * MIB
"""A selection decompresses so many bytes on the event loop, and the rest on a thread."""


class Payloads(Struct, frozen=True):
    """Messages of a plain topic. Making a batch of them is left until a worker needs one."""

    offsets: list[int]
    values: list[bytes]
    commit_time_ms: Callable[[int], int]
    """Takes the offset of a message, and returns when the message was stored."""

    def batch(self) -> bytes:
        """Encode the messages as one record batch, with the time of their commit."""
        first = self.offsets[0]
        time_ms = self.commit_time_ms(first)
        return batch_of(
            body=encode_values(self.values, [offset - first for offset in self.offsets]),
            base_offset=first,
            last_offset_delta=self.offsets[-1] - first,
            record_count=len(self.offsets),
            base_timestamp_ms=time_ms,
            max_timestamp_ms=time_ms,
            attributes=0 if time_ms == NO_TIME else LOG_APPEND_TIME,
        )


class Selection(Struct):
    """The messages that were read for some offsets.

    An offset that is neither in `found` nor in `missing` was left out because of the size limit.
    """

    size_max: int
    needs_one: bool = True
    """Whether the first message is added whatever its size."""
    is_full: bool = False
    """Whether a message was left out."""
    pieces: list[bytes | Payloads] = []
    """The messages that were found, as record batches or as the values of frames."""
    size: int = 0
    """The size of `data` without compression, or a little more."""
    inline_size_left: int = INLINE_SIZE_MAX
    """How much more may be decompressed on the event loop."""
    found: list[int] = []
    """The offsets of the messages that were read, in ascending order."""
    missing: list[int] = []
    """The offsets at which no message could be read. By itself, that does not prove that there is none."""
    compacted: set[int] = set()
    """The missing offsets whose batches were read, and no longer have them."""
    unproven: set[int] = set()
    """The missing offsets whose messages may be in a bundle that cannot be read."""
    log_start_offset: int = 0
    """The partition's start when it was read. The messages before it have been deleted."""
    malformed: dict[int, str] = {}
    """By offset, what is wrong with each missing message that cannot be decoded."""
    transactional: list[Range] = []
    """The batches of transactions from which messages were found."""
    damaged: list[Range] = []
    """The damaged ranges that were met."""
    joined: bytes | None = None
    """The result of `data`, once that has been called."""
    keys: dict[int, bytes | None] | None = None
    """If only keys are wanted: those that could be picked out. Their messages are found, but not among the pieces."""

    def is_deleted(self, offset: int) -> bool:
        """Whether there is evidence that a missing message is gone for good."""
        return (offset < self.log_start_offset or offset in self.compacted) and offset not in self.unproven

    def clear(self) -> None:
        """Forget all that has been read, so that the selection can be filled again."""
        empty = Selection(self.size_max, self.needs_one, keys=self.keys)
        for name in self.__struct_fields__:
            setattr(self, name, getattr(empty, name))
        if self.keys is not None:
            self.keys.clear()  # the caller has this dictionary too

    def fits(self, size: int) -> bool:
        """Whether the selection has room for a message of `size` bytes. With `needs_one`, the first always fits."""
        return self.size + size <= self.size_max or (self.needs_one and not self.found)

    def add(self, batch: bytes, offsets: Sequence[int], size: int = 0) -> None:
        """Add a batch that has the messages with these offsets. A compressed one needs its uncompressed `size`."""
        self.pieces.append(batch)
        self.size += size or len(batch)
        self.found += offsets

    def add_malformed(self, offsets: list[int], error: Exception) -> None:
        """Note that the batch of these messages cannot be decoded."""
        self.missing += offsets
        self.malformed |= dict.fromkeys(offsets, str(error))

    def data(self) -> bytes:
        """The messages as record batches. They are built only once, however many queues hand them out."""
        if self.joined is None:
            self.joined = b"".join([piece if isinstance(piece, bytes) else piece.batch() for piece in self.pieces])
        return self.joined

    def records(self) -> dict[int, BatchRecord | None]:
        """Decode the messages, and return them by their offsets in ascending order, with None for the missing ones.

        Messages of which only the keys were read are left out.
        """
        whole = self.found
        if self.keys:
            whole = [offset for offset in self.found if offset not in self.keys]
        found: dict[int, BatchRecord | None] = dict.fromkeys(sorted([*whole, *self.missing]))
        found.update({record.offset: record for record in records_of(self.data())})
        return found

    def values(self) -> list[bytes | None]:
        """The values of the messages that were found, in order."""
        found: list[bytes | None] = []
        for piece in self.pieces:
            found += values(piece, DECOMPRESSED_SIZE_MAX) if isinstance(piece, bytes) else piece.values
        return found

    def add_keys(self, split: Split, offsets: list[int]) -> bool:
        """If the selection wants only keys, add those of a batch's records at these offsets.

        Returns False if the caller has to add the whole records: because those are wanted, or because the keys cannot
        be picked out without decoding.
        """
        if self.keys is None:
            return False
        keys = split.keys(offsets)
        if keys is None:
            return False
        self.keys.update(zip(offsets, keys, strict=True))
        self.found += offsets
        self.size += len(split.body) * len(offsets) // split.header.record_count  # their share of the batch
        self.is_full = self.size >= self.size_max
        return True

    def payloads(self) -> list[bytes] | None:
        """The values of the messages if they all come from a plain topic; None if any comes from a record batch."""
        found: list[bytes] = []
        for piece in self.pieces:
            if not isinstance(piece, Payloads):
                return None
            found += piece.values
        return found
