"""The bytes of an extent in the buffers that they came in: large appends are stored and cached without a copy."""

from collections.abc import Iterator, Sequence

from logmq.limits import KIB
from logmq.model import Octets
from logmq.records.checksum import crc32c

_COPIED_SIZE_MAX = 64 * KIB
"""Buffers that are smaller on average are joined: each costs a system call, and may be part of a much larger one."""


class Buffers:
    """Bytes that are one piece for readers. Nobody may change them any more."""

    __slots__ = ("_parts", "size")

    def __init__(self, parts: Sequence[Octets]) -> None:
        self.size = sum([len(part) for part in parts])
        self._parts = parts if self.size > len(parts) * _COPIED_SIZE_MAX else (b"".join(parts),)

    def __iter__(self) -> Iterator[Octets]:
        return iter(self._parts)

    def checksum(self) -> int:
        """The CRC32C of all bytes."""
        crc = 0
        for part in self._parts:
            crc = crc32c(part, crc)
        return crc

    def joined(self) -> bytes:
        """All bytes as one object, which is made at the first call."""
        first = self._parts[0]
        if len(self._parts) > 1 or not isinstance(first, bytes):
            first = b"".join(self._parts)
            self._parts = (first,)
        return first
