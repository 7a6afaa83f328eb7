"""The messages that `logmq consume` reads: of one partition or all, from one position to another.

The Python API reads whole records, and everything that is followed, since it continues after a restart or a restore.
The low-level client does what the Python API cannot:

text protocol    values only: it is the fastest way to read them, and some ports have no other protocol
HTTP             records that the broker decodes; whole records if the leaders of a cluster cannot be reached;
                 everything on a port that has no other protocol
"""

import asyncio
from bisect import bisect_left
from collections import deque
from collections.abc import AsyncGenerator, Mapping, Sequence
from contextlib import aclosing, suppress
from dataclasses import dataclass, replace
from enum import Enum, auto
from heapq import heappop, heappush
from operator import attrgetter
from typing import Any

from msgspec import UNSET

from logmq.api.record import Record
from logmq.client.address import Address
from logmq.client.connecting import CONNECT_TIMEOUT_S
from logmq.client.connection import TopicDescription
from logmq.client.errors import ClientError, ConnectionLost, ServerError
from logmq.client.http_link import HttpLink
from logmq.client.records import boundaries_of, offsets_at, record_batches
from logmq.client.replies import Message
from logmq.client.requests import Offset
from logmq.client.streams import MessageStream
from logmq.errors import LogMQError, OffsetOutOfRange, RetriableError, Unavailable
from logmq.model import Format
from logmq.remote.open_transactions import find_hidden, wait_for_stable_ends
from logmq.remote.ports import describe, serves_http
from logmq.remote.retries import Outage, report
from logmq.runtime.clock import monotonic
from logmq.wire.http.records import SHOW_PARTITIONER, DecodedAnswer, RecordAnswer, bytes_of
from logmq.wire.key_layouts import Boundaries, SharedKeys, Span, by_generation, readable_count

type RawRecord = Record[bytes | None]
type Messages = Sequence[Message | RawRecord]
"""Messages that are all of the same type."""
type Batch = tuple[int, Messages]
"""A partition, and messages of it that arrived together."""

_BATCH_COUNT_MAX = 5_000
_MERGED_COUNT_MAX = 200
"""How many messages of each partition a merge holds."""
_WORKING_CONNECTION_S = 1.0
"""A connection that lasts this long has ended an outage, even if no message came."""
_LEADER_TIMEOUT_S = 2.0
"""How long to try to reach the leaders of the partitions before the given broker is asked to forward the requests."""


class HttpRecord(Record[bytes | None], eq=False):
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


class Detail(Enum):
    """How much of each message is read."""

    VALUES = auto()
    RECORDS = auto()
    """Whole records, with keys, headers and timestamps."""
    DECODED = auto()
    """Whole records, with keys and values that the broker has decoded."""


@dataclass(frozen=True, slots=True)
class MessageSource:
    """Some partitions of a topic, and the range to read in each of them."""

    server: Address
    topic: TopicDescription
    partition: int | None
    """The partition that the user has named; None for the whole topic, which may get more while it is followed."""
    starts: Mapping[int, Offset]
    """The first offset of each partition to read."""
    ends: Mapping[int, int]
    """The offset before which to stop in each partition; empty if it `follows`."""
    follows: bool
    count: int | None
    """How many messages of a partition are needed at most."""
    retry_s: float
    """How long to wait for a broker that goes away."""
    is_http_only: bool
    """Whether the port serves no other protocol."""
    detail: Detail = Detail.VALUES
    boundaries: Boundaries = ()
    """Where keys have moved. If there are any, it reads one generation after the other."""

    @classmethod
    async def open(
        cls, server: Address, name: str, partition: int | None, count: int | None, retry_s: float, *, follows: bool
    ) -> MessageSource:
        """All values of a topic or a partition. Unless it `follows`, it stops where they end now."""
        topic, is_http_only = await describe(server, name)
        ends = {each.index: each.high_watermark for each in topic.partitions}
        starts: dict[int, Offset] = dict.fromkeys(ends if partition is None else [partition], "earliest")
        return cls(server, topic, partition, starts, {} if follows else ends, follows, count, retry_s, is_http_only)

    async def with_detail(self, *, whole: bool, can_omit: bool, decodes: bool) -> MessageSource:
        """A source of whole or decoded records. With `can_omit`, values will do on a port that has nothing else."""
        whole = whole and self.topic.format != Format.PLAIN
        if not whole and not decodes:
            return self

        async with HttpLink(self.server) as link:
            if (can_omit or not whole) and not await serves_http(link, self.topic.name):
                if whole:
                    report("this port accepts only the text protocol, which has no keys, headers or timestamps")
                return self
            if decodes:
                return replace(self, detail=Detail.DECODED)
        return replace(self, detail=Detail.RECORDS) if whole else self

    async def hidden_before(self, end: str | None) -> str | None:
        """Name an open transaction that hides messages before `end`. None if there is none, or the port cannot tell."""
        if self.topic.format == Format.PLAIN:
            return None
        try:
            async with HttpLink(self.server) as link:
                return await find_hidden(link, self.topic.name, self.starts, end)
        except ClientError:  # values can be read without HTTP
            return None

    async def past_transactions(self, end: str | None) -> MessageSource:
        """A source for an export, once no open transaction hides a message that is there now, before `end`.

        Raises: ServerError: a transaction has not ended in time.
        """
        if self.detail is Detail.VALUES or self.topic.format == Format.PLAIN:  # it has no HTTP, or no transactions
            return self
        async with HttpLink(self.server) as link:
            stable_ends = await wait_for_stable_ends(link, self.topic.name, self.starts, end)

        ends = {index: stable_ends.get(index, earlier) for index, earlier in self.ends.items()}
        partitions = tuple([replace(one, high_watermark=ends[one.index]) for one in self.topic.partitions])
        return replace(self, topic=replace(self.topic, partitions=partitions), ends=ends)

    async def between(self, start: str, end: str | None) -> MessageSource:
        """A source for a range of positions: offsets, `earliest`, `latest`, `-10` or `@<ms>`."""
        ends = dict(self.ends)
        starts: dict[int, Any]
        async with HttpLink(self.server) as link:
            if end is not None:
                ends |= await offsets_at(link, self.topic.name, self.starts, end)
            if start.startswith(("-", "@")):
                starts = await offsets_at(link, self.topic.name, self.starts, start)
            else:
                starts = dict.fromkeys(self.starts, int(start) if start.isdigit() else start)
        return replace(self, starts=starts, ends=ends)

    async def in_key_order(self) -> MessageSource:
        """A source for an export, which begins with the messages from before keys moved between partitions."""
        if self.detail is Detail.VALUES or len(self.starts) == 1:
            return self
        name = self.topic.name
        async with HttpLink(self.server) as link:
            boundaries = await boundaries_of(link, name)
            if not any(map(any, boundaries)):
                return self
            key_hash = (await link.call(SHOW_PARTITIONER(topic=name))).partitioner

        advice = f"import this with --spread, into a topic with key.hash={key_hash}"
        report(f"logmq: the keys of {name} have moved between partitions; {advice}")
        source = replace(self, boundaries=boundaries)
        if source._readable_count <= len(boundaries):
            report("logmq: warning: this ends where they moved, since an open transaction hides earlier messages")
        return source

    def length(self) -> int | None:
        """How many offsets there are to read, if it is known in advance."""
        bounds = {each.index: (each.log_start_offset, each.high_watermark) for each in self.topic.partitions}
        length = 0
        for partition, offset in self.starts.items():
            if partition not in bounds or self.count is not None or offset == "latest":
                return None
            start, end = bounds[partition]
            length += max(0, self.ends.get(partition, end) - (offset if isinstance(offset, int) else start))
        return length

    async def batches(self) -> AsyncGenerator[Batch]:
        """The messages of one partition after the other, or of all as they arrive if it `follows`."""
        suits_api = self.detail is Detail.RECORDS or (self.detail is Detail.VALUES and self.follows)
        if self.boundaries:
            chosen = self._by_generation()
        elif suits_api and not self.is_http_only and await self._can_read_from_leaders():
            chosen = self._from_leaders()
        elif self.follows:
            chosen = _merged([self._of_partition(partition) for partition in self.starts])
        else:
            chosen = self._in_turn()
        async with aclosing(chosen) as batches:
            async for batch in batches:
                yield batch

    @property
    def _readable_count(self) -> int:
        """How many generations it can read without leaving a gap in the history of a key."""
        return readable_count(self.boundaries, {each.index: each.high_watermark for each in self.topic.partitions})

    async def _by_generation(self) -> AsyncGenerator[Batch]:
        whole = []
        for each in self.topic.partitions:
            start = self.starts[each.index]
            if not isinstance(start, int):
                start = each.high_watermark if start == "latest" else each.log_start_offset
            whole.append(Span(each.index, start, self.ends[each.index]))

        starts = dict(self.starts)  # "earliest" stays so, since retention may move it
        for number, spans in enumerate(by_generation(whole, self.boundaries)[: self._readable_count]):
            if not spans:
                continue
            ends = {span.partition: span.end for span in spans}
            generation = replace(
                self,
                boundaries=(),
                starts={index: starts[index] for index in ends},
                ends=dict.fromkeys(self.ends, 0) | ends,
            )
            has_late_writes = number > 0 and await generation._shares_keys()
            async with aclosing(generation._by_time() if has_late_writes else generation.batches()) as batches:
                async for batch in batches:
                    yield batch
            starts.update(ends)

    async def _shares_keys(self) -> bool:
        """Whether a key is in several partitions. That takes a read of its own, which is much faster than a merge."""
        if len(self.starts) == 1:
            return False
        shared_keys = SharedKeys(len(self.starts))
        async with aclosing(self.batches() if self.count is None else self._in_turn()) as batches:
            with suppress(ServerError):  # the next read reports it, after the messages before it
                async for partition, messages in batches:
                    if shared_keys.are_among(partition, keys(messages)):
                        return True
        return False

    async def _by_time(self) -> AsyncGenerator[Batch]:
        """Merge the partitions by timestamp, each in its own order, as the history of a key does."""
        pages = {index: await self._page(index, start) for index, start in self.starts.items()}
        heads = sorted([(_time_of(page[0]), index) for index, page in pages.items() if page])
        while heads:
            _, index = heappop(heads)
            page = pages[index]
            run = [page.popleft()]
            while page and (not heads or _time_of(page[0]) <= heads[0][0]):
                run.append(page.popleft())
            yield index, run

            if not page:
                page += await self._page(index, run[-1].next_offset)
            if page:
                heappush(heads, (_time_of(page[0]), index))

    async def _page(self, partition: int, start: Offset) -> deque[Message | RawRecord]:
        """The next messages of a partition. No connection stays open, since there may be many partitions."""
        source = replace(self, starts={partition: start}, count=_MERGED_COUNT_MAX)
        async with aclosing(source._of_partition(partition)) as batches:
            async for _, messages in batches:
                return deque(messages)
        return deque()

    async def _can_read_from_leaders(self) -> bool:
        """Whether the Python API can read this.

        It refuses an offset beyond the end, where this command waits or prints nothing. And behind a proxy or a tunnel,
        only the given address of a cluster may be reachable.
        """
        from logmq.api.async_client import AsyncClient  # noqa: PLC0415 - not needed for values only

        ends = {each.index: each.high_watermark for each in self.topic.partitions}
        if any(isinstance(offset, int) and offset > ends.get(index, 0) for index, offset in self.starts.items()):
            return False
        try:
            async with (
                AsyncClient(self.server, timeout=_LEADER_TIMEOUT_S) as log,
                log.topic(self.topic.name).read(partition=self.partition),
            ):
                return True
        except LogMQError:  # HTTP reports it again if it is a refusal
            return False

    async def _from_leaders(self) -> AsyncGenerator[Batch]:
        from logmq.api.async_client import AsyncClient  # noqa: PLC0415

        starts: dict[int, Any] = dict(self.starts)
        async with AsyncClient(self.server, timeout=self.retry_s) as log:
            topic = log.topic(self.topic.name)
            reading = (
                topic.subscribe(start=starts, partition=self.partition)
                if self.follows
                else topic.read(start=starts, until=self.ends, partition=self.partition)
            )
            only_payloads = self.topic.format == Format.PLAIN
            try:
                async for batch in reading.batches(_BATCH_COUNT_MAX):
                    messages = [Message(one.offset, one.value) for one in batch] if only_payloads else batch
                    yield batch[0].partition, messages
            except OffsetOutOfRange as error:  # a refusal, as with the other protocols
                raise ServerError("OFFSET_OUT_OF_RANGE", str(error)) from None

    async def _in_turn(self) -> AsyncGenerator[Batch]:
        for partition in self.starts:
            async with aclosing(self._of_partition(partition)) as batches:
                async for batch in batches:
                    yield batch

    async def _of_partition(self, partition: int) -> AsyncGenerator[Batch]:
        """The messages of one partition, read with the low-level client. It reconnects as the Python API would."""
        start, count = self.starts[partition], self.count
        outage = Outage(f"read {self.topic.name}/{partition}", self.retry_s)
        while True:
            began_s = monotonic()
            try:
                async with aclosing(self._read_once(partition, start, count)) as batches:
                    async for batch in batches:
                        outage.end()
                        start = batch[-1].next_offset
                        count = None if count is None else count - len(batch)
                        yield partition, batch
                return
            except LogMQError as error:
                is_turned_away = isinstance(error, RetriableError | Unavailable)
                if self.detail is Detail.VALUES and not (self.follows or is_turned_away):
                    raise
                if isinstance(error, ConnectionLost) and monotonic() - began_s > _WORKING_CONNECTION_S:
                    outage.end()
                await outage.wait(error)
            if start == "latest":  # which has moved on
                start = next(one.high_watermark for one in self.topic.partitions if one.index == partition)

    async def _read_once(self, partition: int, start: Offset, count: int | None) -> AsyncGenerator[Messages]:
        end = self.ends.get(partition)
        stream = MessageStream(self.server, self.topic.name, partition, start, count, self.follows, CONNECT_TIMEOUT_S)
        is_text = self.detail is Detail.VALUES and not self.is_http_only
        async with aclosing(stream.batches() if is_text else self._over_http(stream)) as batches:
            async for batch in batches:
                in_range = batch if end is None else batch[: bisect_left(batch, end, key=attrgetter("offset"))]
                if in_range:
                    yield in_range
                if len(in_range) < len(batch):
                    break

    async def _over_http(self, stream: MessageStream) -> AsyncGenerator[Messages]:
        is_plain = self.topic.format == Format.PLAIN
        async with aclosing(record_batches(stream, decodes=self.detail is Detail.DECODED)) as batches:
            async for batch in batches:
                if is_plain and self.detail is Detail.VALUES:
                    yield [Message(one.offset, bytes_of(one.value) or b"") for one in batch]
                else:
                    yield [from_http(stream.topic, one, is_plain=is_plain) for one in batch]


def keys(messages: Messages) -> list[bytes | None]:
    """The key of each message. The text protocol has none."""
    return [None if isinstance(each, Message) else each.raw_key for each in messages]


def _time_of(message: Message | RawRecord) -> int:
    """Where a merge puts a message. One without a key waits for no other."""
    if isinstance(message, Message) or message.raw_key is None:
        return 0
    return message.timestamp_ms or 0


async def _merged(streams: Sequence[AsyncGenerator[Batch]]) -> AsyncGenerator[Batch]:
    """The messages of all streams as they arrive. Raises: the first error of a stream."""
    arrived: asyncio.Queue[Batch | Exception] = asyncio.Queue(1)

    async def read(stream: AsyncGenerator[Batch]) -> None:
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
