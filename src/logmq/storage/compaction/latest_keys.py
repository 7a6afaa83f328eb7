"""The last offset of each key, in 18 bytes a key.

A key is represented by 96 bits: its hash in this process (SipHash, 64 bits) and its CRC-32C. Among ten million keys two
have the same once in 10^15 compactions. The last bits of the hash select one of many small tables, whose entries are

    hash, 8 bytes | crc32c, 4 bytes | offset, 6 bytes, counted from the first one

A dictionary would take ten times as much memory, a cryptographic digest twice as much time.
"""

import struct

from logmq.records.checksum import crc32c

_TABLE_COUNT = 1 << 16
_DIGEST = struct.Struct("<qI")
_DIGEST_SIZE = _DIGEST.size
_OFFSET = struct.Struct("<IH")
"""Its lower 32 and its upper 16 bits. This is faster than slices with `to_bytes` and `from_bytes`."""
_OFFSET_SIZE = _OFFSET.size
_ENTRY_SIZE = _DIGEST_SIZE + _OFFSET_SIZE


class LatestKeys:
    """Maps keys to offsets. Not to be shared by threads."""

    __slots__ = ("_first_offset", "_tables", "count")

    def __init__(self, first_offset: int) -> None:
        self._first_offset = first_offset
        self._tables: list[bytearray | None] = [None] * _TABLE_COUNT
        self.count = 0
        """How many keys there are."""

    def put(self, key: bytes, offset: int) -> int | None:
        """Set the offset of a key; returns the one that it had before."""
        number = hash(key)
        digest = _DIGEST.pack(number, crc32c(key))
        distance = offset - self._first_offset
        table = self._tables[number % _TABLE_COUNT]
        if table is None:
            table = self._tables[number % _TABLE_COUNT] = bytearray()
        position = table.find(digest)
        if position % _ENTRY_SIZE:
            position = _find_entry(table, digest, position)
        if position < 0:
            table += digest + _OFFSET.pack(distance & 0xFFFFFFFF, distance >> 32)
            self.count += 1
            return None
        start = position + _DIGEST_SIZE
        lower, upper = _OFFSET.unpack_from(table, start)
        _OFFSET.pack_into(table, start, distance & 0xFFFFFFFF, distance >> 32)
        before: int = (upper << 32) + lower
        return self._first_offset + before

    def get(self, key: bytes) -> int | None:
        """The offset of a key; None if it has none."""
        number = hash(key)
        table = self._tables[number % _TABLE_COUNT]
        if table is None:
            return None
        digest = _DIGEST.pack(number, crc32c(key))
        position = _find_entry(table, digest, table.find(digest))
        if position < 0:
            return None
        return self._first_offset + int.from_bytes(table[position + _DIGEST_SIZE : position + _ENTRY_SIZE], "little")

    def __contains__(self, key: bytes) -> bool:
        return self.get(key) is not None


def _find_entry(table: bytearray, digest: bytes, position: int) -> int:
    """The first entry from `position` on with this digest, which is found there; -1 if there is none.

    It may have been found by chance, across two entries.
    """
    while position > 0 and position % _ENTRY_SIZE:
        position = table.find(digest, position + 1)
    return position
