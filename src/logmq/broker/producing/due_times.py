"""Job headers in Kafka's record batches: bad ones are refused, and durations are tied to the broker's clock.

A batch is searched as bytes, and decoded only if the name of such a header occurs in it. Only a batch that depends on
its time of arrival is changed; it keeps its producer, its sequence numbers, its timestamps and its compression. A batch
that is decompressed or decoded here is refused if its records disagree with its header.
"""

from itertools import islice

from logmq.broker.producing.allowance import Allowance
from logmq.broker.producing.rules import room_for_headers
from logmq.limits import (
    DECOMPRESSED_SIZE_MAX,
    JOB_HEADERS_BATCH_SIZE,
    JOB_HEADERS_COMPRESSED_SIZE,
    JOB_HEADERS_EXPANSION_MAX,
)
from logmq.model import Octets, TopicMetadata
from logmq.records import batches
from logmq.records.batches import BatchHeader, Compression
from logmq.records.compression import ExpandsTooMuch, compress
from logmq.records.job_headers import (
    DEDUP_ID,
    Headers,
    accept_headers,
    counts_from_arrival,
    may_have_job_headers,
    misleads_deduplication,
    with_arrival,
)
from logmq.records.records import KNOWN_HEADERS_MAX, BatchRecord, check_count, decode_body, encode_fields

_END_SIZE = 4096
"""How much of a large batch is searched in any case. Headers come last in a record."""
_STEP_COUNT = 1_000
"""Records that are decoded at a time. A compressed batch may have millions."""


def with_due_times(
    topic: TopicMetadata,
    data: Octets,
    found: list[tuple[int, BatchHeader]],
    now_ms: int,
    allowance: Allowance,
    *,
    has_queues: bool,
) -> tuple[Octets, list[tuple[int, BatchHeader]]]:
    """The batches with due times and times of arrival, and their positions and headers.

    Raises: InvalidJobHeader, MalformedRecord, CannotDecompress, TakesLong.
    """
    changed: dict[int, bytes] = {}
    for position, header in found:
        batch = data[position : position + header.size]
        body = _body_with_job_headers(header, batch, allowance, has_queues)
        if body is None:
            continue
        allowance.count_rewritten(header.record_count)
        if (resolved := _resolved(topic, header, body, now_ms, has_queues)) is not None:
            changed[position] = resolved
    return batches.replaced(data, found, changed) if changed else (data, found)


def _body_with_job_headers(header: BatchHeader, batch: Octets, allowance: Allowance, has_queues: bool) -> bytes | None:
    """The uncompressed records, if a search finds the name of a job header in them."""
    if not header.compression:
        is_searched = has_queues or len(batch) <= JOB_HEADERS_BATCH_SIZE
        if not may_have_job_headers(bytes(batch if is_searched else batch[-_END_SIZE:])):
            return None
    elif not has_queues and len(batch) > JOB_HEADERS_COMPRESSED_SIZE:
        return None

    try:
        body = allowance.body(header, batch, min(DECOMPRESSED_SIZE_MAX, JOB_HEADERS_EXPANSION_MAX * header.size))
    except ExpandsTooMuch:
        return None
    check_count(body, header.record_count)
    return body if may_have_job_headers(body) else None


def _may_need_arrival(headers: Headers) -> bool:
    """Whether a record's timestamp and size decide if these headers get a time of arrival."""
    return counts_from_arrival(headers) or DEDUP_ID in dict(headers)


def _resolved(topic: TopicMetadata, header: BatchHeader, body: bytes, now_ms: int, has_queues: bool) -> bytes | None:
    """The batch with due times and times of arrival; None if it needs neither."""

    def headers_of(record: BatchRecord) -> Headers:
        headers = accept_headers(record.headers, now_ms)
        if header.attributes & batches.LOG_APPEND_TIME and not header.is_dated:  # its timestamp will be its arrival
            return headers
        if counts_from_arrival(headers) or (
            has_queues and misleads_deduplication(headers, now_ms, record.timestamp_ms)
        ):
            return with_arrival(headers, now_ms, record.timestamp_ms, room_for_headers(topic, record))
        return headers

    timeless: set[Headers] = set()  # checked already, and unchanged in any record

    def is_unchanged(record: BatchRecord) -> bool:
        if record.headers in timeless:
            return True
        if headers_of(record) is not record.headers:
            return False
        if len(timeless) < KNOWN_HEADERS_MAX and not _may_need_arrival(record.headers):
            timeless.add(record.headers)
        return True

    if all(map(is_unchanged, decode_body(header, body))):
        return None

    remaining = decode_body(header, body)
    pieces = []
    for first in range(0, header.record_count, _STEP_COUNT):
        records = list(islice(remaining, _STEP_COUNT))
        pieces.append(
            encode_fields(
                [record.key for record in records],
                [record.value for record in records],
                [headers_of(record) for record in records],
                [record.timestamp_ms - header.base_timestamp_ms for record in records],
                range(first, first + len(records)),
            )
        )
    return batches.with_body(header, compress(Compression(header.compression), b"".join(pieces)))
