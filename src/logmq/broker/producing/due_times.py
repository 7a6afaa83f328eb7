"""Job headers in Kafka's record batches: malformed ones are refused, and delays become due times.

A batch is searched as bytes, and decoded only if the name of such a header occurs in it. Only a batch with a delay is
changed; it keeps its producer, its sequence numbers, its timestamps and its compression.
"""

from __future__ import annotations

from logmq.limits import (
    DECOMPRESSED_SIZE_MAX,
    JOB_HEADERS_BATCH_SIZE,
    JOB_HEADERS_COMPRESSED_SIZE,
    JOB_HEADERS_EXPANSION_MAX,
)
from logmq.model import Octets
from logmq.records import batches
from logmq.records.batches import HEADER_SIZE, BatchHeader, Compression
from logmq.records.compression import CannotDecompress, compress, decompress
from logmq.records.job_headers import may_have_job_headers, with_due_time
from logmq.records.records import decode, encode_fields

_END_SIZE = 4096
"""How much of a large batch is searched in any case. Headers come last in a record."""


def with_due_times(
    data: Octets, found: list[tuple[int, BatchHeader]], now_ms: int, *, has_queues: bool
) -> tuple[Octets, list[tuple[int, BatchHeader]]]:
    """The batches with due times in place of delays, and their positions and headers.

    Raises: InvalidJobHeader, MalformedRecord.
    """
    changed: dict[int, bytes] = {}
    for position, header in found:
        batch = data[position : position + header.size]
        if _may_have_job_headers(header, batch, has_queues) and (resolved := _resolved(header, bytes(batch), now_ms)):
            changed[position] = resolved
    if not changed:
        return data, found
    data = b"".join([changed.get(position) or data[position : position + header.size] for position, header in found])
    return data, list(batches.headers(data))


def _may_have_job_headers(header: BatchHeader, batch: Octets, has_queues: bool) -> bool:
    if not header.compression:
        is_searched = has_queues or len(batch) <= JOB_HEADERS_BATCH_SIZE
        return may_have_job_headers(bytes(batch if is_searched else batch[-_END_SIZE:]))
    if not has_queues and len(batch) > JOB_HEADERS_COMPRESSED_SIZE:
        return False
    size_max = min(DECOMPRESSED_SIZE_MAX, JOB_HEADERS_EXPANSION_MAX * header.size)
    try:
        return may_have_job_headers(decompress(header.compression, bytes(batch[HEADER_SIZE:]), size_max))
    except CannotDecompress:
        return False


def _resolved(header: BatchHeader, batch: bytes, now_ms: int) -> bytes | None:
    """The batch with due times; None if it has no delays."""
    records = list(decode(batch, DECOMPRESSED_SIZE_MAX))
    headers = [with_due_time(record.headers, now_ms) for record in records]
    if all(new is record.headers for new, record in zip(headers, records, strict=True)):
        return None
    body = encode_fields(
        [record.key for record in records],
        [record.value for record in records],
        headers,
        [record.timestamp_ms - header.base_timestamp_ms for record in records],
        range(len(records)),
    )
    return batches.with_body(header, compress(Compression(header.compression), body))
