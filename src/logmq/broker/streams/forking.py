"""Forks: streams that begin with the records of another one, up to some offset.

The records are copied, so that a fork's topic is complete for every protocol, and its source can be deleted any time.
"""

from collections.abc import AsyncIterator, Sequence
from typing import NamedTuple

from msgspec.structs import replace

from logmq.broker.consuming.records import records_in
from logmq.broker.streams.refusals import (
    DeletedSource,
    DeletedStream,
    ForkBeforeStart,
    ForkBeyondAppend,
    ForkBeyondEnd,
    OtherType,
)
from logmq.broker.streams.state import DurableStream, Fork, media_type
from logmq.broker.streams.streams import Streams
from logmq.limits import READ_SIZE
from logmq.model import TopicMetadata, TopicPartition
from logmq.records import batches
from logmq.records.records import BatchRecord, encode
from logmq.storage.calls import all_stored
from logmq.storage.engine import Append


class ForkSpec(NamedTuple):
    """Where a new stream should branch off; without an offset, at the end."""

    source: str
    offset: int | None
    sub_offset: int
    epoch: int = 0
    """The epoch that came with the offset."""


class Branch(NamedTuple):
    """A source, and the part of it that a fork gets."""

    source: DurableStream
    fork: Fork
    base: int
    end: int
    """The offset in the source's topic up to which everything is copied."""
    rest: Sequence[BatchRecord]
    """Additional records after that, selected by the sub-offset."""


async def branch_of(streams: Streams, request: ForkSpec, content_type: str | None) -> Branch:
    """Find the place where a fork branches off. Raises: StreamRefusal: there is none, or the content type differs."""
    try:
        source = await streams.find(request.source, touch=False)
    except DeletedStream as deleted:
        raise DeletedSource(str(deleted)) from None
    if content_type is not None and media_type(content_type) != media_type(source.row.content_type):
        raise OtherType("source", source.row.content_type)
    streams.check_not_lost(source, request.offset or 0, request.epoch)
    partition = TopicPartition(source.name, 0)
    await streams.logs.sync_acknowledged([partition])
    bounds = streams.logs.records.bounds(partition)
    end = bounds.last_stable_offset if request.offset is None else request.offset - source.row.base
    if end > bounds.last_stable_offset:
        raise ForkBeyondEnd
    if end < bounds.log_start_offset:
        raise ForkBeforeStart
    rest = await _rest(streams, source, end, request.sub_offset)
    fork = Fork(source.name, source.row.log_id, end + source.row.base, request.sub_offset)
    return Branch(source, fork, source.row.base + bounds.log_start_offset, end, rest)


async def _rest(streams: Streams, source: DurableStream, offset: int, count: int) -> list[BatchRecord]:
    """The first `count` messages or bytes from an offset on, at most those of one append."""
    if not count:
        return []
    partition, topic = TopicPartition(source.name, 0), streams.topic(source)
    chunk = await streams.logs.records.read(partition, offset, 1)
    ends = [header.next_offset for _, header in batches.headers(chunk.data) if header.next_offset > offset]
    records = [one for one in records_in(topic, chunk, offset).records if ends and one.offset < ends[0]]
    size = len(records) if source.is_json else sum(len(record.value or b"") for record in records)
    if count > size:
        raise ForkBeyondAppend(size)
    return records[:count] if source.is_json else list(_first_bytes(records, count))


def _first_bytes(records: Sequence[BatchRecord], count: int) -> list[BatchRecord]:
    taken: list[BatchRecord] = []
    for record in records:
        value = (record.value or b"")[:count]
        count -= len(value)
        if value:
            taken.append(replace(record, value=value))
    return taken


async def copy(streams: Streams, branch: Branch, topic: TopicMetadata) -> None:
    """Copy the records to the fork's topic. Raises: LogMQError."""
    now_ms = streams.now_ms()
    async for records in _records(streams, branch):
        data = encode([replace(record, offset=number) for number, record in enumerate(records)])
        latest_ms = max(now_ms, *(record.timestamp_ms for record in records))
        append = Append(TopicPartition(topic.name, 0), data, range(1), range(1), len(records), latest_ms)
        all_stored(await streams.logs.records.append([append]))


async def _records(streams: Streams, branch: Branch) -> AsyncIterator[Sequence[BatchRecord]]:
    partition, topic = TopicPartition(branch.source.name, 0), streams.topic(branch.source)
    offset = streams.logs.records.bounds(partition).log_start_offset
    while offset < branch.end:
        chunk = await streams.logs.records.read(partition, offset, READ_SIZE)
        records, offset = records_in(topic, chunk, offset, size_max=READ_SIZE)
        if kept := [record for record in records if record.offset < branch.end]:
            yield kept
    if branch.rest:
        yield branch.rest
