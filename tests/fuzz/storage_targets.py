"""Fuzz targets for the files that recovery reads: journal, index and checkpoint."""

import struct
from collections.abc import Callable, Iterator
from contextlib import AbstractContextManager, contextmanager, suppress
from random import Random

from crc32c import crc32c
from tests.fuzz.target import Target

from logmq.storage.local import checkpoint, index, journal
from logmq.storage.local.index import IndexDamaged

_SALT = 7
_HEAD_SIZE = 40


def _read_journal(data: bytes) -> None:
    """Follow the records as `chain` does, behind a header that may have to be mended."""
    header = journal.decode_header(data) or journal.mend_header(data)
    salt = _SALT if header is None else header.salt
    position = journal.HEADER_SIZE
    while (
        record := journal.decode_record(data, position, salt) or journal.find_record(data, position, salt)
    ) is not None:
        assert position <= record.position < record.data_position <= record.end
        assert record.end <= len(data) + 7
        assert len(record.parts) <= len(data)
        position = record.end


def _mend_journal(data: bytes, rng: Random) -> bytes:
    """Checksums of the header and of what stands where the first record begins, as long as it says or as there is."""
    mended = bytearray(data)
    if len(mended) < journal.HEADER_SIZE + _HEAD_SIZE:
        return data
    struct.pack_into("<I", mended, 28, crc32c(memoryview(mended)[:28]))
    salt = struct.unpack_from("<Q", mended, 8)[0]
    start = journal.HEADER_SIZE
    mended[start : start + 4] = journal.RECORD_MAGIC
    size, part_count = struct.unpack_from("<II", mended, start + 8)
    end = start + _HEAD_SIZE + 56 * part_count
    if end > len(mended) or rng.random() < 0.2:
        return bytes(mended)
    if start + size > len(mended):
        struct.pack_into("<I", mended, start + 8, len(mended) - start)
    check = crc32c(memoryview(mended)[start + 8 : end], crc32c(salt.to_bytes(8, "little")))
    struct.pack_into("<I", mended, start + 4, check)
    return bytes(mended)


def _read_index(data: bytes) -> None:
    salvaged = index.salvage_entries(data)
    assert len(salvaged) <= len(data) // 32
    entries = data[32 : 32 + (len(data) - 32) // 32 * 32] if len(data) >= 32 else b""
    with suppress(IndexDamaged):
        assert index.decode_entries(entries) == salvaged


def _mend_index(data: bytes, rng: Random) -> bytes:
    """Checksums of the header and of most entries."""
    mended = bytearray(data)
    for start in range(0, len(mended) - 31, 32):
        if rng.random() < 0.8:
            struct.pack_into("<I", mended, start + 28, crc32c(memoryview(mended)[start : start + 28]))
    return bytes(mended)


def _read_checkpoint(data: bytes) -> None:
    decoded = checkpoint.decode(data)
    assert decoded is None or len(decoded.logs) <= len(data) // 56


def _mend_checkpoint(data: bytes, _: Random) -> bytes:
    """The checksum at the end."""
    return data[:-4] + struct.pack("<I", crc32c(data[:-4]))


def _opening(run: Callable[[bytes], None]) -> Callable[[], AbstractContextManager[Callable[[bytes], None]]]:
    @contextmanager
    def opened() -> Iterator[Callable[[bytes], None]]:
        yield run

    return opened


JOURNAL = Target("journal", _opening(_read_journal), _mend_journal, words=(journal.RECORD_MAGIC,))
INDEX = Target("index", _opening(_read_index), _mend_index)
CHECKPOINT = Target("checkpoint", _opening(_read_checkpoint), _mend_checkpoint)
