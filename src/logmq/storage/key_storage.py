"""What an engine offers to the index of keys: a place for its files, and reads of batches by their byte positions.

The files are derived data, which backups and migrations leave out (decision 33). An *extent* is a part of a log whose
batches are stored one after another: a segment on a single broker, and a range of an object in a cluster.
"""

from collections.abc import Callable, Collection, Sequence
from typing import NamedTuple, Protocol

from logmq.model import Octets, TopicPartition

SUFFIX = ".keys"
"""A file's name begins with the id of its log and a hyphen, and ends with this."""

POSITION_MASK = 0xFFFFFFFF
"""Positions count a log's bytes from anywhere, and wrap around. Only distances within an extent have a meaning."""

type PositionOf = Callable[[int], int | None]
"""The position of the extent that begins at an offset, if it is known."""


class KeyStorageFailed(Exception):
    """A file cannot be listed, read, written or deleted at the moment, which says nothing about its contents."""


class CompactionMark(NamedTuple):
    """The fields of `Compacted` that change when compaction has removed records."""

    next_offset: int = 0
    expiring_from: int = 0
    round_ms: int = -1
    """-1 in the files of releases before 0.11, which may have missed a round."""


class BatchPlace(NamedTuple):
    """Where the batch with an offset, or a part of it, was when it was indexed."""

    offset: int
    position: int
    size: int

    def position_in(self, extent_position: int) -> int:
        """Its distance from the start of its extent."""
        return (self.position - extent_position) & POSITION_MASK


class KeyStorage(Protocol):
    """Calls about files raise KeyStorageFailed. Those about a partition raise as `RecordStore.bounds`."""

    async def names(self, prefix: str = "") -> list[str]:
        """The names of the files that begin with `prefix`."""
        ...

    async def read(self, name: str, position: int, size: int) -> bytes:
        """A range of a file. It is shorter, or empty, if the file is cut off or lost."""
        ...

    async def write(self, name: str, parts: Sequence[Octets]) -> None:
        """Create a file, without using the disk's reserve. Durability: it is whole once this returns."""
        ...

    async def delete(self, names: Collection[str]) -> None:
        """Delete files; missing ones are no error."""
        ...

    def compaction_mark(self, partition: TopicPartition) -> CompactionMark | None:
        """How far a log is compacted; None if it never was."""
        ...

    async def extent_offsets(self, partition: TopicPartition, start: int, end: int) -> list[int]:
        """The first offsets of the extents that have any of `[start, end)`."""
        ...

    def read_batch_nowait(self, partition: TopicPartition, place: BatchPlace, position_of: PositionOf) -> bytes | None:
        """The bytes at a place, or None if they are not in memory. The caller must verify them."""
        ...

    async def read_batches(
        self, partition: TopicPartition, places: Sequence[BatchPlace], position_of: PositionOf
    ) -> dict[BatchPlace, bytes]:
        """The bytes at these ascending places, as far as they can be read. The caller must verify them."""
        ...
