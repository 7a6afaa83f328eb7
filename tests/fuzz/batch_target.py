"""The fuzz target for record batches: they are validated, given offsets, found again and split into records."""

import struct
from collections.abc import Callable, Iterator
from contextlib import contextmanager, suppress
from random import Random

from crc32c import crc32c
from tests.fuzz.target import Target

from logmq.model import Format
from logmq.records import batches, records
from logmq.records.batches import CorruptBatch, InvalidBatch, UnsupportedMagic
from logmq.records.codec import CODECS
from logmq.records.compression import CannotDecompress
from logmq.records.records import MalformedRecord

_DECOMPRESSED_SIZE_MAX = 100_000


def _run(data: bytes) -> None:
    _read_back(data)  # as a log might hold it: no checksum stands before `walk` and `seek`
    try:
        found = batches.check(data)
    except CorruptBatch, InvalidBatch, UnsupportedMagic:
        return
    starts = [start for start, _ in found]
    placed = bytes(batches.place(data, starts, 1_000))
    assert batches.check(placed)[0][1].base_offset == 1_000
    walked = CODECS[Format.BATCH].walk(placed)
    assert list(walked.starts) == starts
    assert walked.end == len(placed)
    for start, header in found:
        _take_apart(data[start : start + header.size], header.record_count)


def _read_back(data: bytes) -> None:
    codec = CODECS[Format.BATCH]
    walked = codec.walk(data)
    assert walked.end <= len(data)
    position, _ = codec.seek(data, 3)
    assert position <= len(data)


def _take_apart(batch: bytes, record_count: int) -> None:
    with suppress(MalformedRecord, CannotDecompress):
        decoded = list(records.decode(batch, _DECOMPRESSED_SIZE_MAX))
        assert len(decoded) == record_count
        assert [record.value for record in decoded] == records.values(batch, _DECOMPRESSED_SIZE_MAX)
    with suppress(MalformedRecord, CannotDecompress):
        records.values(batch, _DECOMPRESSED_SIZE_MAX)


def _mend(data: bytes, rng: Random) -> bytes:
    """Length and checksum of the only batch, and mostly a count that its offsets agree with."""
    if len(data) < batches.HEADER_SIZE:
        return data
    mended = bytearray(data)
    struct.pack_into(">i", mended, 8, len(data) - batches.LENGTH_SIZE)
    mended[16] = batches.MAGIC
    if rng.random() < 0.7:
        struct.pack_into(">i", mended, 23, struct.unpack_from(">i", mended, 57)[0] - 1 & 0x7FFFFFFF)
    struct.pack_into(">I", mended, 17, crc32c(memoryview(mended)[21:]))
    return bytes(mended)


@contextmanager
def _opened() -> Iterator[Callable[[bytes], None]]:
    yield _run


BATCHES = Target("batches", _opened, _mend)
