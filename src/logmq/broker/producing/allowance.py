"""Limits what the checks of one produce request decompress and decode. A few kilobytes can expand to gigabytes."""

from logmq.limits import DECOMPRESSED_SIZE_MAX, MIB
from logmq.model import Octets
from logmq.records.batches import HEADER_SIZE, BatchHeader, Compression
from logmq.records.compression import ExpandsTooMuch, decompress, with_codec

_INLINE_SIZE_MAX = 2 * MIB
_INLINE_COUNT_MAX = 5_000
"""Each takes up to some 30 ms. Clients limit a request to about a MiB before they compress it."""
_THREAD_SIZE_MAX = 4 * DECOMPRESSED_SIZE_MAX


class TakesLong(Exception):
    """A request cannot be handled at once. Repeat it in a task, with slow checks on a thread."""


class Allowance:
    """What is left for one request. Not thread-safe."""

    __slots__ = ("_count_left", "_is_inline", "_size_left")

    def __init__(self, *, is_inline: bool) -> None:
        """Begin with the allowance for work on the event loop if `is_inline`, or else with that for a thread."""
        self._is_inline = is_inline
        self._size_left = _INLINE_SIZE_MAX if is_inline else _THREAD_SIZE_MAX
        self._count_left = _INLINE_COUNT_MAX

    def body(self, header: BatchHeader, batch: Octets, size_max: int) -> bytes:
        """The uncompressed records of a batch. Raises: TakesLong, CannotDecompress."""
        stored = bytes(batch[HEADER_SIZE:])
        if not header.compression:
            return stored

        allowed = min(size_max, self._size_left)
        try:
            body = decompress(header.compression, stored, allowed)
        except ExpandsTooMuch:
            self._size_left -= allowed
            if self._is_inline and allowed < size_max:
                raise TakesLong from None
            raise
        self._size_left -= len(body)
        return body

    def batch(self, header: BatchHeader, batch: Octets, size_max: int) -> bytes:
        """A batch without its compression. Raises: as `body`."""
        if not header.compression:
            return bytes(batch)
        return with_codec(header, Compression.NONE, self.body(header, batch, size_max))

    def count_rewritten(self, record_count: int) -> None:
        """Account for records that are about to be decoded and encoded again. Raises: TakesLong."""
        self._count_left -= record_count
        if self._is_inline and self._count_left < 0:
            raise TakesLong

    def require_thread(self) -> None:
        """Call it before work that is too slow for the event loop. Raises: TakesLong."""
        if self._is_inline:
            raise TakesLong
