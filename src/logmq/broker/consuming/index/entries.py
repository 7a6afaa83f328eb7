"""An entry says where one record with a key is. Its numbers are big-endian, so entries sort by key and then by offset.

    digest, 12 bytes | offset u64 | batch: position u32, size u32 | record: position u32, size u32, crc32c u32

The digest is the key's BLAKE2s hash. Among a billion keys, two share one with a probability of 10^-11. The record's
position counts in the batch's records, after decompression. Its checksum also covers the batch's header, so that the
two can be read without the rest of the batch. In a compressed batch they cannot, and its size is given as 0.
"""

import struct
from collections.abc import Iterator
from hashlib import blake2s
from typing import NamedTuple

from logmq.limits import DECOMPRESSED_SIZE_MAX
from logmq.records.batches import HEADER_SIZE, BatchHeader
from logmq.records.checksum import crc32c
from logmq.records.compacting import keys_in
from logmq.records.compression import decompress
from logmq.records.records import varint_at

DIGEST_SIZE = 12
SORT_KEY_SIZE = DIGEST_SIZE + 8
OFFSET_END = 1 << 63
"""Beyond all offsets."""

_ENTRY = struct.Struct(">12sQIIIII")
_HIT = struct.Struct(">12xQIIIII")
ENTRY_SIZE = _ENTRY.size
assert ENTRY_SIZE == 40


class Hit(NamedTuple):
    """An entry without its digest. Compaction may since have moved or removed the record."""

    offset: int
    batch_position: int
    batch_size: int
    record_position: int
    record_size: int
    record_crc: int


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
    header_crc = crc32c(batch[:HEADER_SIZE])
    is_compressed = header.compression
    begin = 0
    for offset, key, _ in keys_in(batch):
        length, end = varint_at(body, begin)
        end += length
        if key is not None and offset >= start:
            size = 0 if is_compressed else end - begin
            yield pack(digest_of(key), offset, position, batch_size, begin, size, crc32c(body[begin:end], header_crc))
        begin = end
