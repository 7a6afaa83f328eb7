"""An entry says where one record with a key is. Its numbers are big-endian, so entries sort by key and then by offset.

    digest, 12 bytes | offset u64 | position of the batch u32 | size of the batch u32 | position of the record u32

The digest is the key's BLAKE2s hash. Among a billion keys, two share one with a probability of 10^-11. The record's
position counts in the batch's records, after decompression.
"""

from __future__ import annotations

import struct
from collections.abc import Iterator
from hashlib import blake2s
from typing import NamedTuple

from logmq.limits import DECOMPRESSED_SIZE_MAX
from logmq.records.batches import HEADER_SIZE, BatchHeader
from logmq.records.compacting import keys_in
from logmq.records.compression import decompress
from logmq.records.records import varint_at

DIGEST_SIZE = 12
SORT_KEY_SIZE = DIGEST_SIZE + 8
OFFSET_END = 1 << 63
"""Beyond all offsets."""

_ENTRY = struct.Struct(">12sQIII")
_HIT = struct.Struct(">12xQIII")
ENTRY_SIZE = _ENTRY.size
assert ENTRY_SIZE == 32


class Hit(NamedTuple):
    """An entry without its digest. Compaction may since have moved or removed the record."""

    offset: int
    batch_position: int
    batch_size: int
    record_position: int


def digest_of(key: bytes) -> bytes:
    """What stands for a key in the index."""
    return blake2s(key).digest()[:DIGEST_SIZE]


def sort_key(digest: bytes, offset: int) -> bytes:
    """The first bytes of the entry for this offset."""
    return digest + offset.to_bytes(8)


def offset_in(entry: bytes) -> int:
    """The offset of an entry's record."""
    return int.from_bytes(entry[DIGEST_SIZE:SORT_KEY_SIZE])


def hits_in(entries: bytes) -> list[Hit]:
    """Decode adjacent entries."""
    return list(map(Hit._make, _HIT.iter_unpack(entries)))


def entries_of(header: BatchHeader, batch: bytes, position: int, start: int) -> Iterator[bytes]:
    """The entries for a batch's records from offset `start` on. Raises: MalformedRecord, CannotDecompress."""
    body = decompress(header.compression, batch[HEADER_SIZE:], DECOMPRESSED_SIZE_MAX)
    batch_size = len(batch)
    pack = _ENTRY.pack
    record_position = 0
    for offset, key, _ in keys_in(batch):
        if key is not None and offset >= start:
            yield pack(digest_of(key), offset, position, batch_size, record_position)
        size, record_position = varint_at(body, record_position)
        record_position += size
