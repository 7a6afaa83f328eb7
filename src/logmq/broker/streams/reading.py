"""Reads a stream from an offset on, and waits for more."""

import asyncio
from collections.abc import Coroutine
from typing import Any, NamedTuple

from logmq.broker.consuming.chunks import read as read_chunk
from logmq.broker.consuming.chunks import wait_to_read
from logmq.broker.consuming.records import records_in
from logmq.broker.streams.refusals import OffsetGone
from logmq.broker.streams.state import DurableStream
from logmq.broker.streams.streams import Streams
from logmq.errors import Damaged, OffsetOutOfRange
from logmq.limits import READ_SIZE
from logmq.model import TopicPartition
from logmq.runtime.transit import Share


class StreamChunk(NamedTuple):
    """Part of a stream."""

    values: list[bytes | None]
    next_offset: int
    up_to_date: bool
    """Whether it reached the end of the stream at the time."""
    closed: bool
    """Whether the stream is closed and this is its end."""
    epoch: int
    """The epoch in which the stream reached `next_offset`."""


async def read(streams: Streams, stream: DurableStream, offset: int, size_max: int) -> StreamChunk:
    """Read what follows an offset, about `size_max` bytes, and up to any damage.

    Raises: UnknownStream, OffsetGone, Damaged.
    """
    topic, partition, records = streams.topic(stream), TopicPartition(stream.name, 0), streams.logs.records
    is_closed = stream.row.closed
    if is_closed:  # the reader is about to be told that nothing follows
        await streams.sync(stream)
    await streams.logs.refresh_bounds([partition])
    values: list[bytes | None] = []
    size, at = 0, offset - stream.row.base
    share = Share(streams.logs.transit.answers)
    try:
        size_max = await wait_to_read(streams.logs, share, partition, at, size_max)
        while at < records.bounds(partition).last_stable_offset and size < size_max:
            chunk = await read_chunk(streams.logs, partition, at, READ_SIZE)
            streams.topic(stream)  # it may be a new one of the same name
            found, at = records_in(topic, chunk, at, size_max=size_max - size)
            values += [record.value for record in found]
            size += sum(len(record.value or b"") for record in found)
    except OffsetOutOfRange as error:
        raise OffsetGone(str(error)) from None
    except Damaged:
        if not values:
            raise
    finally:
        share.release()
    up_to_date = at >= records.bounds(partition).last_stable_offset
    next_offset, closed = max(at + stream.row.base, offset), up_to_date and is_closed
    return StreamChunk(values, next_offset, up_to_date, closed, streams.epoch_at(stream, next_offset))


async def wait_for_more(
    streams: Streams, stream: DurableStream, offset: int, timeout_s: float, *ends: Coroutine[Any, Any, Any]
) -> None:
    """Wait until there is more after an offset, until the stream or any of `ends` does, or for `timeout_s`."""
    position = {TopicPartition(stream.name, 0): offset - stream.row.base}
    grown = streams.logs.records.wait_any(position, None)
    tasks = [asyncio.ensure_future(waiting) for waiting in (grown, stream.ended.wait(), *ends)]
    try:
        await asyncio.wait(tasks, timeout=timeout_s, return_when=asyncio.FIRST_COMPLETED)
    finally:
        for task in tasks:
            task.cancel()
        await asyncio.gather(*tasks, return_exceptions=True)
