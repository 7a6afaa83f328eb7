"""Removing what lies before a log's start offset from the bytes in which the log now begins."""

from logmq.model import Format
from logmq.records import batches
from logmq.records.codec import CODECS
from logmq.records.compacting import emptied, keys_in, without
from logmq.records.compression import CannotDecompress
from logmq.records.records import MalformedRecord


def from_start(format: Format, data: bytes, first_offset: int, start_offset: int) -> tuple[int, bytes]:
    """What remains of whole frames or batches that begin at `first_offset`: its first offset, and its bytes.

    That offset is after `start_offset` if this is inside a frame. It is before it if this is inside a batch, which
    keeps its place and loses its first records.
    """
    position, count = CODECS[format].seek(data, start_offset - first_offset)
    offset, data = first_offset + count, data[position:]
    if offset >= start_offset or not data:
        return offset, data
    size = batches.header_at(data, 0).size
    return offset, _records_from(data[:size], start_offset) + data[size:]


def _records_from(batch: bytes, start_offset: int) -> bytes:
    """A batch without its records before an offset. One that cannot be read stays as it is."""
    if not batches.matches_checksum(batch, 0):
        return batch
    try:
        gone = {offset for offset, _, _ in keys_in(batch) if offset < start_offset}
    except MalformedRecord, CannotDecompress:
        return batch
    if not gone:
        return batch
    header = batches.header_at(batch, 0)
    return without(batch, gone) if len(gone) < header.record_count else emptied(header)
