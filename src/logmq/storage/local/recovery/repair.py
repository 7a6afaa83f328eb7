"""Finding records in the bytes of a log itself, where its index, the checkpoint or the journal do not have them."""

from collections.abc import Iterator

from msgspec import Struct

from logmq.limits import INDEX_INTERVAL
from logmq.records.codec import Boundaries, Codec
from logmq.storage.local.files import File
from logmq.storage.local.index import IndexEntry
from logmq.storage.local.segment import Segment
from logmq.storage.local.tail import Tail

_SCAN_SIZE = 4 * 1024 * 1024


def repair_index(segment: Segment, codec: Codec, end: IndexEntry) -> int:
    """Replace damaged or missing entries up to `end` by boundaries found in the log itself.

    Only ranges without a good entry at both ends are scanned; their new checksums cover the bytes as they are now.
    Bytes that do not even parse are recorded as damaged. Returns how many bytes were scanned.

    Durability: none before the next `Index.write`. Raises: OSError.
    """
    entries = [entry for entry in segment.index.salvage() if entry is None or entry.position <= end.position]
    repaired = segment.index.empty_copy()  # other threads must never see half an index
    tail = Tail(repaired, segment.origin())
    scanned = 0
    trusted = True  # whether `tail` is where the next entry's checksum begins
    for entry in entries:
        if entry is None or entry.position <= tail.position:
            trusted = False
            continue
        if not trusted:
            scanned += entry.position - tail.position
            scan(segment.file, codec, tail, entry)
        else:
            repaired.append(entry)
            tail = Tail(repaired, entry)
        trusted = True
    if tail.position < end.position:
        scanned += end.position - tail.position
        scan(segment.file, codec, tail, end)
    segment.index.replace_with(repaired)
    return scanned


def is_damaged(segment: Segment, end_offset: int) -> bool:
    """Whether entries of the index are damaged or missing, given where the segment ends. Raises: OSError."""
    entries = segment.index.salvage()
    last = entries[-1] if entries else segment.origin()
    return None in entries or len(entries) != len(segment.index) or last is None or last.offset != end_offset


def scan(file: File, codec: Codec, tail: Tail, stop: IndexEntry) -> None:
    """Move `tail` over the records up to `stop`, a known boundary; what does not parse is recorded as damaged."""
    for found in read_records(file, codec, tail.position, stop.position):
        whole = found.boundaries
        tail.add(found.data, whole.starts, whole.offsets, whole.offset_count, stop.timestamp_ms)
    if tail.position == stop.position:
        tail.close(stop.timestamp_ms)  # if its offset is too low, the next segment says so
    else:
        skip_damaged(file, tail, stop)


def skip_damaged(file: File, tail: Tail, stop: IndexEntry) -> None:
    """Move `tail` to `stop` over bytes without a valid checksum: reading them fails with an error for their range."""
    tail.close(stop.timestamp_ms)
    tail.skip(file.read_at(tail.position, stop.position - tail.position), stop)


class FoundRecords(Struct, frozen=True):
    """Whole frames or batches that follow each other in a file. `boundaries` has enough of them for an index."""

    data: bytes
    boundaries: Boundaries


def read_records(file: File, codec: Codec, position: int, end: int) -> Iterator[FoundRecords]:
    """The whole frames or batches in `[position, end)` of a file, in pieces, up to the first invalid bytes.

    Raises: OSError.
    """
    read_size = _SCAN_SIZE
    while position < end:
        data = file.read_at(position, min(read_size, end - position))
        whole = codec.walk(data, INDEX_INTERVAL // 4)
        if whole.end:
            yield FoundRecords(data[: whole.end], whole)
            position += whole.end
            read_size = _SCAN_SIZE
            continue
        size = codec.size(data)
        if size is None or position + size > end or len(data) < min(read_size, end - position):
            return  # cut off, or no record at all
        read_size = size
