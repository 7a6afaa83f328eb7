"""Finding the producers and transactions of a log in its records, where the checkpoint does not know them."""

from collections.abc import Iterator

from logmq.diagnostics.log_relay import logger
from logmq.limits import MIB
from logmq.model import Format, Octets
from logmq.records import batches
from logmq.storage.engine import Appended, ProducerBatch
from logmq.storage.local.log import PartitionLog
from logmq.storage.local.recovery.repair import read_records
from logmq.storage.local.segment import Segment

_log = logger(__name__)

_LARGE_SIZE = 512 * MIB


def remember_producer(
    log: PartitionLog, header: batches.BatchHeader, data: Octets, position: int, timestamp_ms: int
) -> None:
    """Let the log recognise a stored batch of an idempotent producer when it is sent again."""
    if header.producer_id >= 0:
        batch = ProducerBatch.of(header, data, position)
        log.producers.add(batch, Appended(header.base_offset, header.next_offset, timestamp_ms))


def find_producers(log: PartitionLog, base_offset: int, position: int) -> None:
    """Add those with batches after this position of the segment at `base_offset`, up to the log's end.

    All of it is read, which takes long for a large log. Damaged batches do not count. Raises: OSError.
    """
    if log.spec.format is Format.PLAIN:
        return
    if log.size() > _LARGE_SIZE:
        _log.info("looking for producers and transactions in a log", extra={"partition": str(log.spec.partition)})
    for segment in log.segments:
        if segment.base_offset < base_offset:
            continue
        start = position if segment.base_offset == base_offset else 0
        end = log.tail.position if segment is log.segments[-1] else segment.file.size()
        for data in _whole_batches(log, segment, start, end):
            for place, header in batches.headers(data):
                if header.producer_id >= 0 and batches.matches_checksum(data, place):
                    remember_producer(log, header, data, place, log.last_append_ms)


def _whole_batches(log: PartitionLog, segment: Segment, position: int, end: int) -> Iterator[bytes]:
    """The batches in `[position, end)` of a segment, in pieces, skipping invalid bytes."""
    while position < end:
        for found in read_records(segment.file, log.codec, position, end):
            yield found.data
            position += len(found.data)
        if position < end:
            entries = segment.index.salvage()
            position = next((one.position for one in entries if one is not None and one.position > position), end)
