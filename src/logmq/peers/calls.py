"""The calls to another broker's store, for partitions that the other broker leads.

Each answer includes the bounds of its partitions, so that the caller knows them without asking again.
"""

from collections.abc import Sequence

import msgspec

from logmq.model import Bounds, Format, TopicPartition
from logmq.peers.link import Procedure
from logmq.storage.engine import ActiveProducer, Append, Appended, ProducerBatch
from logmq.storage.statistics import LogStatistics
from logmq.wire.failures import EncodedError


class Known(msgspec.Struct, frozen=True, array_like=True):
    """What a leader knows of a partition."""

    partition: TopicPartition
    bounds: Bounds
    statistics: LogStatistics


class PackedPositions(msgspec.Struct, frozen=True, array_like=True):
    """Ascending numbers; sent as a range if they are evenly spaced, which is usual."""

    given: list[int]
    stride: tuple[int, int, int] | None = None

    @classmethod
    def of(cls, positions: Sequence[int]) -> PackedPositions:
        """Convert positions for sending."""
        if isinstance(positions, range):
            return cls([], (positions.start, positions.stop, positions.step))
        return cls(list(positions))

    def positions(self) -> Sequence[int]:
        """Convert them back."""
        return self.given if self.stride is None else range(*self.stride)


class AppendPart(msgspec.Struct, frozen=True, array_like=True):
    """One `Append`; its data are the next `size` bytes of the body. Without `offsets`, they equal the `starts`."""

    partition: TopicPartition
    size: int
    starts: PackedPositions
    offsets: PackedPositions | None
    offset_count: int
    timestamp_ms: int | None
    producer: ProducerBatch | None

    @classmethod
    def of(cls, append: Append) -> AppendPart:
        """Convert an append, without its data, for sending."""
        assert append.guard is None, "a guard is valid only in the store of the broker that made it"
        offsets = None if append.offsets is append.starts else PackedPositions.of(append.offsets)
        return cls(
            append.partition,
            len(append.data),
            PackedPositions.of(append.starts),
            offsets,
            append.offset_count,
            append.timestamp_ms,
            append.producer,
        )

    def append(self, data: memoryview) -> Append:
        """Convert it back to an append with this data."""
        starts = self.starts.positions()
        offsets = starts if self.offsets is None else self.offsets.positions()
        return Append(self.partition, data, starts, offsets, self.offset_count, self.timestamp_ms, self.producer)


class AppendRequest(msgspec.Struct, frozen=True, array_like=True):
    """Appends to partitions with one leader. Their data are the body."""

    parts: list[AppendPart]
    atomic: bool
    caller: int
    """The id of the broker that calls."""
    follows: bool
    """Whether the caller still waits for the result of an earlier append to these partitions."""


class AppendResponse(msgspec.Struct, frozen=True, array_like=True):
    """The result of each append: an `Appended` if it was stored, else a failure, by number."""

    stored: list[Appended | None]
    failures: dict[int, EncodedError]
    known: list[Known]


class ReadRequest(msgspec.Struct, frozen=True, array_like=True):
    """Asks a partition's leader for about `size_max` bytes of records from `offset` on."""

    partition: TopicPartition
    offset: int
    size_max: int
    uncommitted: bool = False
    is_around: bool = False
    """Whether it is for `read_around`."""


class ReadResponse(msgspec.Struct, frozen=True, array_like=True):
    """A chunk, whose data are the body."""

    first_offset: int
    next_offset: int
    known: Known
    format: Format | None = None


class WaitRequest(msgspec.Struct, frozen=True, array_like=True):
    """Asks a leader to answer once one of these partitions has grown beyond its offset, or after `timeout_s`."""

    offsets: list[tuple[TopicPartition, int]]
    timeout_s: float


class BoundsRequest(msgspec.Struct, frozen=True, array_like=True):
    """Asks for the bounds and the sizes of partitions."""

    partitions: list[TopicPartition]


class BoundsResponse(msgspec.Struct, frozen=True, array_like=True):
    """What the leader knows of those that it leads."""

    known: list[Known]


class TimestampRequest(msgspec.Struct, frozen=True, array_like=True):
    """Asks a partition's leader for the offset of the first record with this time or a later one."""

    partition: TopicPartition
    timestamp_ms: int


class TrimRequest(msgspec.Struct, frozen=True, array_like=True):
    """Asks a partition's leader to delete the records before `offset`."""

    partition: TopicPartition
    offset: int


class OffsetResponse(msgspec.Struct, frozen=True, array_like=True):
    """An offset."""

    offset: int
    known: Known


class ProducersRequest(msgspec.Struct, frozen=True, array_like=True):
    """Asks a partition's leader for the idempotent producers that the partition remembers."""

    partition: TopicPartition


class ProducersResponse(msgspec.Struct, frozen=True, array_like=True):
    """The idempotent producers that a partition remembers."""

    producers: list[ActiveProducer]


APPEND = Procedure("append", AppendRequest, AppendResponse)
READ = Procedure("read", ReadRequest, ReadResponse)
WAIT = Procedure("wait", WaitRequest, BoundsResponse)
LOOK = Procedure("look", BoundsRequest, BoundsResponse)
FIND_TIMESTAMP = Procedure("find_timestamp", TimestampRequest, OffsetResponse)
TRIM = Procedure("trim", TrimRequest, OffsetResponse)
PRODUCERS = Procedure("producers", ProducersRequest, ProducersResponse)
