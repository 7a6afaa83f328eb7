"""Compresses a batch again if it has several gzip members, frames or xerial streams.

Many Kafka clients read only the first of these parts, and librdkafka then skips the other records without an error.
"""

from logmq.broker.producing.allowance import Allowance
from logmq.errors import MessageTooLarge
from logmq.limits import DECOMPRESSED_SIZE_MAX
from logmq.model import Octets
from logmq.records import batches
from logmq.records.batches import COMPRESSION_MASK, HEADER_SIZE, BatchHeader, Compression
from logmq.records.compression import compress, has_parts, may_have_parts
from logmq.records.records import check_count


def with_joined_parts(
    data: Octets, found: list[tuple[int, BatchHeader]], size_max: int, allowance: Allowance
) -> tuple[Octets, list[tuple[int, BatchHeader]]]:
    """The batches with one part each, and their positions and headers. `size_max` limits a new part.

    Raises: MessageTooLarge, MalformedRecord, CannotDecompress, TakesLong.
    """
    changed: dict[int, bytes] = {}
    for position, header in found:
        if compression := header.attributes & COMPRESSION_MASK:
            batch = memoryview(data)[position : position + header.size]
            if may_have_parts(compression, batch[HEADER_SIZE:]):
                changed[position] = _joined(header, batch, size_max, allowance)
    return batches.replaced(data, found, changed) if changed else (data, found)


def _joined(header: BatchHeader, batch: Octets, size_max: int, allowance: Allowance) -> bytes:
    body = allowance.body(header, batch, DECOMPRESSED_SIZE_MAX)
    if not has_parts(header.compression, bytes(batch[HEADER_SIZE:])):
        return bytes(batch)

    allowance.require_thread()
    check_count(body, header.record_count)
    compressed = compress(Compression(header.compression), body)
    if len(compressed) > size_max:
        raise MessageTooLarge(len(compressed), size_max)
    return batches.with_body(header, compressed)
