"""The messages that `logmq consume` reads: of one partition or all, from one position to another.

values only        the text protocol, which is the fastest way and works on every port that has it
whole records      the Python API; also values that are followed, as it continues after a restart or a restore
decoded records    HTTP, since the broker decodes; also whole records, if a cluster's leaders cannot be reached
"""

from __future__ import annotations

import asyncio
from bisect import bisect_left
from collections.abc import AsyncGenerator, Mapping, Sequence
from contextlib import aclosing
from dataclasses import dataclass, replace
from operator import attrgetter
from typing import Any, NamedTuple

from msgspec import UNSET

from logmq.api.record import Record
from logmq.cli.group_place import Stream
from logmq.cli.messages import Messages
from logmq.cli.options import is_offset
from logmq.client import records as http
from logmq.client.connection import CONNECT_TIMEOUT_S, TopicDescription
from logmq.client.errors import ServerError
from logmq.client.http_link import HttpLink
from logmq.client.replies import Message
from logmq.client.streams import MessageStream
from logmq.errors import LogMQError, OffsetOutOfRange
from logmq.model import Format
from logmq.wire.http.records import DecodedAnswer, RecordAnswer, bytes_of

Batch = tuple[int, Messages]
"""A partition, and messages of it that arrived together."""

_BATCH_COUNT_MAX = 5_000
_LEADER_TIMEOUT_S = 2.0
"""How long to try to reach the leaders of the partitions before the given broker is asked to forward the requests."""


class HttpRecord(Record[bytes | None], eq=False, gc=False):
    """A record that was read over HTTP."""

    decoded: DecodedAnswer | None = None
    is_plain: bool = False


def from_http(topic: str, record: RecordAnswer, *, is_plain: bool = False) -> HttpRecord:
    """The record with bytes in its fields, as the Python API has it."""
    key, value = bytes_of(record.key), bytes_of(record.value)
    headers = tuple([(each.name, bytes_of(each.value)) for each in record.headers])
    end = Message(record.offset, value or b"").end if is_plain else record.offset + 1
    fields = (topic, record.partition, record.offset, value, key, headers, record.timestamp_ms, end)
    return HttpRecord(*fields, decoded=None if record.decoded is UNSET else record.decoded, is_plain=is_plain)


class ReadSpan(NamedTuple):
    """The range to read in each partition, and for how long to wait for a broker that is away."""

    start: str
    end: str | None
    retry_s: float

    async def of(self, streams: Sequence[Stream], topic: TopicDescription) -> MessageSource:
        """Resolve the range to offsets for these streams. Raises: RequestRefused.

        Unless they follow, reading stops at the current end of each partition: a topic may grow as fast as it is read.
        """
        ends = {} if streams[0].follows else {each.index: each.high_watermark for each in topic.partitions}
        if is_offset(self.start) and self.end is None:
            return MessageSource(streams, topic, ends, self.retry_s)
        async with HttpLink(streams[0].address, CONNECT_TIMEOUT_S) as link:
            ends |= {
                each.partition: await http.offset_at(link, each.topic, each.partition, self.end)
                for each in streams
                if self.end is not None
            }
            if not is_offset(self.start):
                found = [await http.offset_at(link, each.topic, each.partition, self.start) for each in streams]
                streams = [replace(each, offset=offset) for each, offset in zip(streams, found, strict=True)]
        return MessageSource(streams, topic, ends, self.retry_s)


@dataclass(frozen=True, slots=True)
class MessageSource:
    """Streams of several partitions, and the offsets at which to stop, by partition."""

    streams: Sequence[Stream]
    topic: TopicDescription
    ends: Mapping[int, int]
    retry_s: float

    def length(self) -> int | None:
        """How many offsets there are to read, if it is known in advance."""
        bounds = {each.index: (each.log_start_offset, each.high_watermark) for each in self.topic.partitions}
        length = 0
        for stream in self.streams:
            if stream.partition not in bounds or stream.count is not None or stream.offset == "latest":
                return None
            start, end = bounds[stream.partition]
            start = stream.offset if isinstance(stream.offset, int) else start
            length += max(0, self.ends.get(stream.partition, end) - start)
        return length

    async def batches(self) -> AsyncGenerator[Batch, None]:
        """The messages of one stream after the other, or of all as they arrive if they have no end."""
        first = self.streams[0]
        suits_api = not first.decodes if isinstance(first, http.RecordStream) else first.follows
        if suits_api and await self._can_read_from_leaders():
            chosen = self._from_leaders()
        elif first.follows:
            chosen = _merged([self._of_stream(stream) for stream in self.streams])
        else:
            chosen = self._in_turn()
        async with aclosing(chosen) as batches:
            async for batch in batches:
                yield batch

    @property
    def _only_partition(self) -> int | None:
        return self.streams[0].partition if len(self.streams) == 1 else None

    async def _can_read_from_leaders(self) -> bool:
        """Whether the Python API can read this.

        It refuses an offset beyond the end, where this command waits or prints nothing. And behind a proxy or a tunnel,
        only the given address of a cluster may be reachable.
        """
        from logmq.api.async_client import AsyncClient  # noqa: PLC0415 - not needed for values only

        first, ends = self.streams[0], {each.index: each.high_watermark for each in self.topic.partitions}
        if any(isinstance(each.offset, int) and each.offset > ends.get(each.partition, 0) for each in self.streams):
            return False
        try:
            async with (
                AsyncClient(first.address, timeout=_LEADER_TIMEOUT_S) as log,
                log.topic(first.topic).read(partition=self._only_partition),
            ):
                return True
        except LogMQError:  # HTTP reports it again if it is a refusal
            return False

    async def _from_leaders(self) -> AsyncGenerator[Batch, None]:
        from logmq.api.async_client import AsyncClient  # noqa: PLC0415

        first, partition = self.streams[0], self._only_partition
        starts: dict[int, Any] = {each.partition: each.offset for each in self.streams}
        async with AsyncClient(first.address, timeout=self.retry_s) as log:
            topic = log.topic(first.topic)
            reading = (
                topic.subscribe(start=starts, partition=partition)
                if first.follows
                else topic.read(start=starts, until=self.ends, partition=partition)
            )
            only_payloads = self.topic.format == Format.PLAIN
            try:
                async for batch in reading.batches(_BATCH_COUNT_MAX):
                    messages = [Message(one.offset, one.value) for one in batch] if only_payloads else batch
                    yield batch[0].partition, messages
            except OffsetOutOfRange as error:  # a refusal, as with the other protocols
                raise ServerError("OFFSET_OUT_OF_RANGE", str(error)) from None

    async def _in_turn(self) -> AsyncGenerator[Batch, None]:
        for stream in self.streams:
            async with aclosing(self._of_stream(stream)) as batches:
                async for batch in batches:
                    yield batch

    async def _of_stream(self, stream: Stream) -> AsyncGenerator[Batch, None]:
        end = self.ends.get(stream.partition)
        chosen = stream.batches() if isinstance(stream, MessageStream) else self._over_http(stream)
        async with aclosing(chosen) as batches:
            async for batch in batches:
                in_range = batch if end is None else batch[: bisect_left(batch, end, key=attrgetter("offset"))]
                if in_range:
                    yield stream.partition, in_range
                if len(in_range) < len(batch):
                    break

    async def _over_http(self, stream: http.RecordStream) -> AsyncGenerator[Messages, None]:
        is_plain = self.topic.format == Format.PLAIN
        async with aclosing(stream.batches()) as batches:
            async for batch in batches:
                yield [from_http(stream.topic, one, is_plain=is_plain) for one in batch]


async def _merged(streams: Sequence[AsyncGenerator[Batch, None]]) -> AsyncGenerator[Batch, None]:
    """The messages of all streams as they arrive. Raises: the first error of a stream."""
    arrived: asyncio.Queue[Batch | Exception] = asyncio.Queue(1)

    async def read(stream: AsyncGenerator[Batch, None]) -> None:
        try:
            async with aclosing(stream) as batches:
                async for batch in batches:
                    await arrived.put(batch)
        except Exception as error:
            await arrived.put(error)

    readers = [asyncio.create_task(read(stream)) for stream in streams]
    try:
        while True:
            one = await arrived.get()
            if isinstance(one, Exception):
                raise one
            yield one
    finally:
        for reader in readers:
            reader.cancel()
        await asyncio.gather(*readers, return_exceptions=True)
