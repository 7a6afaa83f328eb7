"""Appends to a stream, closes it, or both.

Changes of a stream's state by an append (closing, a producer's progress) are written in the same commit as the records:
after a crash, either both are there or neither is. Where a cluster cannot do that, see sequencing.py.
"""

from functools import partial
from typing import NamedTuple

import msgspec

from logmq.broker.streams.content import append_of, payloads_of
from logmq.broker.streams.refusals import (
    ClosedStream,
    NotFromZero,
    NothingToAppend,
    NotMessages,
    OtherType,
    SequenceGap,
    SequenceRegression,
    StaleEpoch,
    TypeMissing,
)
from logmq.broker.streams.sequencing import store_once
from logmq.broker.streams.state import DurableStream, ProducerRow, Row, StreamProducer, Verdict, media_type, verdict_on
from logmq.broker.streams.streams import Streams


class StreamAppend(NamedTuple):
    """An append to a stream."""

    body: bytes
    content_type: str | None
    closes: bool
    producer: StreamProducer | None
    seq: str | None


class StreamAppendResult(NamedTuple):
    """The result of an append."""

    next_offset: int
    closed: bool
    producer: StreamProducer | None = None
    """The producer's progress."""
    duplicate: bool = False


async def append(streams: Streams, stream: DurableStream, entry: StreamAppend) -> StreamAppendResult:
    """Append to a stream, close it, or both. The caller has already waited for backpressure.

    Durability: as an append, when it returns; records, closing and the producer's progress are one commit.
    Raises: StreamRefusal: nothing is stored. MessageTooLarge, TableIncomplete, DiskFull, Throttled, Unavailable.
    """
    streams.table.check_certain(stream)
    if entry.producer is None and entry.seq is None and not entry.closes:
        return await _append(streams, stream, entry)
    async with stream.appending:  # the next append depends on the result of this one
        return await _append(streams, stream, entry)


async def _append(streams: Streams, stream: DurableStream, entry: StreamAppend) -> StreamAppendResult:
    if stream.row.closed or stream.closing:
        return _append_to_closed(streams, stream, entry)
    payloads = _payloads(streams, stream, entry)
    if entry.producer is not None and _is_duplicate(stream, entry.producer):
        return _outcome(streams, stream, entry.producer, duplicate=True)
    if entry.seq is not None and stream.row.seq is not None and entry.seq.encode() <= stream.row.seq.encode():
        raise SequenceRegression(stream.row.seq)
    stream.closing = entry.closes
    try:
        await _store(streams, stream, entry, payloads)
    finally:
        stream.closing = False
    return _outcome(streams, stream, entry.producer)


def _append_to_closed(streams: Streams, stream: DurableStream, entry: StreamAppend) -> StreamAppendResult:
    """Accept closing a closed stream again, or repeating the append that closed it. Raises: ClosedStream."""
    again = entry.producer is not None and entry.producer == stream.row.closed_by
    if again or (entry.closes and not entry.body and stream.row.closed):
        return _outcome(streams, stream, entry.producer, duplicate=True)
    end = streams.end(stream)
    raise ClosedStream(end, streams.epoch_at(stream, end))


def _payloads(streams: Streams, stream: DurableStream, entry: StreamAppend) -> list[bytes]:
    """The records of a body, which must fit the stream. Raises: StreamRefusal, MessageTooLarge."""
    if not entry.body:
        if not entry.closes:
            raise NothingToAppend
        return []
    if entry.content_type is None:
        raise TypeMissing
    if media_type(entry.content_type) != media_type(stream.row.content_type):
        raise OtherType("stream", stream.row.content_type)
    payloads = payloads_of(stream.is_json, entry.body, streams.topic(stream))
    if not payloads:
        raise NotMessages("an empty array has no message to append")
    return payloads


def _is_duplicate(stream: DurableStream, producer: StreamProducer) -> bool:
    """Whether the append was already stored. Raises: StaleEpoch, NotFromZero, SequenceGap."""
    last = stream.producers.get(producer.id)
    verdict = verdict_on(producer, last)
    if verdict is Verdict.NOT_FROM_ZERO:
        raise NotFromZero
    if verdict is Verdict.STALE_EPOCH:
        assert last is not None
        raise StaleEpoch(producer.epoch, last[0])
    if verdict is Verdict.GAP:
        raise SequenceGap(0 if last is None else last[1] + 1, producer.seq)
    return verdict is Verdict.DUPLICATE


async def _store(streams: Streams, stream: DurableStream, entry: StreamAppend, payloads: list[bytes]) -> None:
    topic, now_ms = streams.topic(stream), streams.now_ms()
    row = msgspec.structs.replace(
        stream.row,
        closed=entry.closes,
        closed_by=entry.producer if entry.closes else None,
        seq=stream.row.seq if entry.seq is None else entry.seq,
    )
    rows: list[Row | ProducerRow] = [] if row == stream.row else [row]
    if entry.producer is not None:
        rows.append(ProducerRow(stream.name, row.log_id, entry.producer))

    records = append_of(topic, payloads, now_ms) if payloads else None
    if records is None or entry.producer is None or streams.logs.alone:
        await streams.table.write_with(rows, records)
    else:
        await store_once(records, entry.producer, partial(streams.table.write_with, rows))


def _outcome(
    streams: Streams, stream: DurableStream, producer: StreamProducer | None, *, duplicate: bool = False
) -> StreamAppendResult:
    if producer is not None and (last := stream.producers.get(producer.id)) is not None:
        producer = StreamProducer(producer.id, *last)
    return StreamAppendResult(streams.end(stream), stream.row.closed, producer, duplicate)
