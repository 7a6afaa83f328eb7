"""Reads the partitions of a Fetch request: committed batches as they are stored, or what old clients need instead."""

import asyncio
from collections.abc import Sequence
from contextlib import nullcontext, suppress
from functools import partial
from math import inf

from kio.schema.errors import ErrorCode
from msgspec import Struct
from msgspec.structs import replace

from logmq.broker.broker import BrokerCore
from logmq.errors import LogMQError, NotLeader, OffsetOutOfRange
from logmq.limits import SHOWN_BATCH_SIZE_MAX, TRANSIT_SMALL_SIZE
from logmq.model import OFFSETS_TOPIC, Bounds, Format, TopicMetadata, TopicPartition
from logmq.protocols.kafka.api import FETCH
from logmq.protocols.kafka.client_context import ClientContext
from logmq.protocols.kafka.counting import count_error
from logmq.protocols.kafka.errors import check_epoch, code_of
from logmq.protocols.kafka.fetch_request import FetchRequest
from logmq.protocols.kafka.fetch_response import Fetched
from logmq.protocols.kafka.gaps import check_sent, has_records, without_gaps
from logmq.protocols.kafka.offsets_topic import LINES_SIZE_MAX, encode_lines
from logmq.protocols.kafka.plain import Encode, after_conversion, as_batches, encode_payloads, find_frame
from logmq.protocols.kafka.topic_ids import find_topic
from logmq.records import batches
from logmq.records.batches import Compression
from logmq.records.compacting import gap
from logmq.records.compression import CannotDecompress, decompress, with_codec
from logmq.runtime.transit import Share
from logmq.runtime.turns import Turns
from logmq.security.access import Operation, ResourceType
from logmq.storage.compaction.start import from_start
from logmq.storage.engine import Aborted, Chunk, PlannedRead
from logmq.storage.prefetching import Prefetcher
from logmq.storage.read_checks import wrong_read

ZSTD_SINCE = 10
TURN_PARTITION_COUNT = 200
"""Partitions read before other clients get their turn."""

_MISFITS_MAX = 3
"""A response ends after so many batches were read in vain, since they exceed the limit for their partition."""
_NO_BOUNDS = Bounds(-1, -1, -1, -1)
_NO_ERROR = ErrorCode.none
"""A constant, since each access to a member of an enumeration costs a call."""


class Requested(Struct, frozen=True):
    """A partition in a fetch request; `epoch` is the leader epoch that the client knows, -1 for any."""

    partition: TopicPartition
    offset: int
    size_max: int
    epoch: int
    topic_id: int | None = None
    """Set if the request has named the topic by its id."""


class ReadOptions(Struct, frozen=True):
    """What applies to all partitions of a request."""

    version: int
    committed_only: bool
    may_wait: bool
    """Whether the read may wait. If not, it raises WouldWait instead."""
    wants_first_bytes: bool = False
    """Whether to show converted messages at the offsets that they have in the other protocols."""
    is_trial: bool = False
    """Whether the read has no memory, and only finds out whether the response is small."""


class Reading(Struct):
    """The result of reading each partition of a request once."""

    fetched: list[Fetched] = []
    size: int = 0
    has_records: bool = False
    """Whether any record was read. Empty batches do not count."""
    is_final: bool = False
    """Whether waiting gains nothing, since there is an error, or more than fits into the response."""
    is_cut: bool = False
    """Whether the limit for the whole response has left records out."""

    def add(self, one: Fetched) -> None:
        """Add the result of the next partition."""
        self.fetched.append(one)
        if one.records:
            self.size += len(one.records)
            self.has_records = self.has_records or has_records(one.records)
        if one.more or one.code is not _NO_ERROR:
            self.is_final = True


class WouldWait(Exception):
    """A read needs the disk or a thread, but its caller has no task."""


async def requested_partitions(request: FetchRequest, context: ClientContext) -> list[Requested | None]:
    """All partitions in order, with None for those whose topic id is unknown."""
    turns = Turns(TURN_PARTITION_COUNT)
    requested: list[Requested | None] = []
    for topic in request.topics:
        await turns.next()
        if isinstance(topic.name_or_id, str):
            name, topic_id = topic.name_or_id, None
        elif (found := find_topic(topic.name_or_id, context.broker.topics)) is not None:
            name, topic_id = found.name, found.id
        else:
            requested += [None] * len(topic.partitions)
            continue
        for one in topic.partitions:
            await turns.next()
            requested.append(Requested(TopicPartition(name, one.index), one.offset, one.size_max, one.epoch, topic_id))
    return requested


async def sync_if_at_end(request: FetchRequest, context: ClientContext) -> None:
    """Make the acknowledged records of a request's partitions visible, unless it has other records to read."""
    broker = context.broker
    partitions = []
    with suppress(LogMQError):  # the read reports it
        async for one in Turns(TURN_PARTITION_COUNT).over(filter(None, await requested_partitions(request, context))):
            if not context.access.may(Operation.READ, ResourceType.TOPIC, one.partition.topic):
                continue
            if one.offset < broker.led.bounds(one.partition).last_stable_offset:
                return
            partitions.append(one.partition)
        await broker.sync_acknowledged(partitions)


async def read_all(
    requested: Sequence[Requested | None], size_max: int, options: ReadOptions, context: ClientContext
) -> Reading:
    """Read one partition after another, up to `size_max` bytes.

    Only the first batch of the response is included whatever its size (KIP-74). While the broker is short of memory,
    it reads less, and a large response waits for its turn.
    """
    transit = context.broker.transit
    repeats = context.repeats

    async def read(share: Share, size: int) -> Reading:
        return await _read_each(requested, size, options if share.size else replace(options, is_trial=True), context)

    def size_of(reading: Reading) -> float:
        return inf if reading.is_cut and size_max > TRANSIT_SMALL_SIZE else reading.size

    if options.may_wait:
        with Share(transit.answers) as share:
            if repeats.has_backlog:  # which saves a read that would only show that the response is large
                await share.wait_for_answer(size_max)
            reading = await share.load(partial(read, share), size_of, size_max)
    elif transit.answers.is_full:
        raise WouldWait
    else:  # the response is written before anybody else needs memory
        reading = await _read_each(requested, min(size_max, transit.answer_size_max), options, context)

    repeats.has_backlog = reading.is_final and reading.size > TRANSIT_SMALL_SIZE
    return reading


async def _read_each(
    requested: Sequence[Requested | None], size_max: int, options: ReadOptions, context: ClientContext
) -> Reading:
    reading = Reading()
    left = size_max
    misfit_count = 0
    store = context.broker.led
    prefetcher = Prefetcher(store, requested, partial(_planned, context)) if store.is_remote else None
    for number, one in enumerate(requested):
        if number and not number % TURN_PARTITION_COUNT:
            await asyncio.sleep(0)
        if prefetcher is not None:
            await prefetcher.before(number, left)
        if one is None:
            count_error(FETCH, ErrorCode.unknown_topic_id, context)
            reading.add(Fetched(b"", _NO_BOUNDS, ErrorCode.unknown_topic_id))
            continue

        at_least_one = not reading.size
        read = await _read(one, max(0, min(one.size_max, left)), at_least_one, options, context)
        reading.add(read)
        if read.more and not read.records and one.size_max > 0:
            misfit_count += 1
        is_cut = read.more and left < one.size_max
        reading.is_cut |= is_cut
        if (is_cut and not at_least_one) or misfit_count >= _MISFITS_MAX:
            left = 0  # the bytes that remain are not worth a read for each of the other partitions
        else:
            left -= len(read.records)
    return reading


def _planned(context: ClientContext, requested: Requested | None) -> PlannedRead | None:
    if requested is None:
        return None
    if not context.access.may(Operation.READ, ResourceType.TOPIC, requested.partition.topic):
        return None
    return PlannedRead(requested.partition, requested.offset, max(0, requested.size_max))


async def _read(
    requested: Requested, size_max: int, at_least_one: bool, options: ReadOptions, context: ClientContext
) -> Fetched:
    committed_only = options.committed_only
    broker = context.broker
    access = context.access
    try:
        if access.limited:  # checked for each read, since the right may be revoked while the request waits
            access.require(Operation.READ, ResourceType.TOPIC, requested.partition.topic)
        bounds = broker.records.bounds(requested.partition)
        broker.check_leader(requested.partition)
        check_epoch(requested.epoch, broker.epochs.current)
        if requested.offset > bounds.high_watermark:
            await broker.sync_acknowledged([requested.partition])
            bounds = broker.records.bounds(requested.partition)
        if requested.offset > bounds.high_watermark:
            # This raises if a missing object may have such records, so that the consumer waits and is not reset.
            broker.led.read_nowait(requested.partition, requested.offset, 1)
        if not bounds.log_start_offset <= requested.offset <= bounds.high_watermark:
            raise OffsetOutOfRange(requested.offset, bounds.log_start_offset, bounds.high_watermark)
        end = bounds.last_stable_offset if committed_only else bounds.high_watermark
        if requested.offset >= end:
            return Fetched(b"", bounds, _NO_ERROR)
        if size_max <= 0 and not at_least_one:
            return Fetched(b"", bounds, _NO_ERROR, more=True)
        topic = broker.topics.get(requested.partition.topic)
        if requested.topic_id is not None and requested.topic_id != topic.id:  # it was replaced during a wait
            raise NotLeader(str(requested.partition))
        encode: Encode = encode_payloads
        if requested.partition.topic == OFFSETS_TOPIC:
            size_max = min(size_max, LINES_SIZE_MAX)
            encode = encode_lines
        chunk = await _chunk(broker, topic, requested, size_max, end, options)
        if chunk.is_plain(topic):
            data, next_offset = as_batches(
                chunk, size_max, encode, at_least_one=at_least_one, leader_epoch=broker.epochs.current
            )
        else:
            shown = without_gaps(chunk, end)
            if options.version < ZSTD_SINCE and _has_zstd(shown):
                shown = await asyncio.to_thread(_without_zstd, shown, size_max)
            data, next_offset = _whole_batches(shown, size_max, end, at_least_one=at_least_one)
            check_sent(requested.partition, chunk, data, next_offset)
        aborted = _aborted(broker, requested, next_offset) if committed_only and data else ()
        return Fetched(data, bounds, _NO_ERROR, next_offset < end, aborted)
    except LogMQError as error:
        count_error(FETCH, code_of(error), context)
        return Fetched(b"", _NO_BOUNDS, code_of(error))


def _aborted(broker: BrokerCore, requested: Requested, end: int) -> list[Aborted]:
    """The aborted transactions among records that have been read. Raises: OffsetOutOfRange."""
    aborted = broker.led.aborted(requested.partition, requested.offset, end)
    bounds = broker.led.bounds(requested.partition)
    if requested.offset < bounds.log_start_offset:  # deleted during the read, and what was aborted there is forgotten
        raise OffsetOutOfRange(requested.offset, bounds.log_start_offset, bounds.high_watermark)
    return aborted


async def _chunk(
    broker: BrokerCore, topic: TopicMetadata, requested: Requested, size_max: int, end: int, options: ReadOptions
) -> Chunk:
    """The chunk that has the wanted record, or the next one before the offset `end` if there is none."""
    partition = requested.partition
    offset = requested.offset
    while True:
        chunk = broker.led.read_nowait(partition, offset, size_max, uncommitted=True)
        if chunk is None:
            _check_may_wait(options)
            async with broker.transit.answers.trial_in(topic.name) if options.is_trial else nullcontext():
                chunk = await broker.led.read(partition, offset, size_max, uncommitted=True)
        if chunk.is_plain(topic):
            if not chunk.data and requested.offset < offset == chunk.first_offset:
                # The log starts inside its last frame. Without a batch, a consumer would never get to the end.
                return Chunk(requested.offset, offset, gap(requested.offset, offset)[0], format=Format.BATCH)
            if chunk.first_offset == offset:
                return chunk
            _check_may_wait(options)
            offset = await find_frame(broker, partition, offset)
        elif chunk.first_offset > offset:  # batches leave no gaps, but a consumer would take this for compaction
            raise wrong_read(partition, offset, chunk.first_offset)
        else:
            if chunk.first_offset < offset:
                log_start = broker.led.bounds(partition).log_start_offset
                if chunk.first_offset < log_start <= offset:
                    _check_may_wait(options)
                    chunk = await asyncio.to_thread(_without_deleted, chunk, log_start)
            if topic.has_byte_offsets:
                log_start = broker.led.bounds(partition).log_start_offset
                chunk = after_conversion(chunk, offset, log_start, wants_first_bytes=options.wants_first_bytes)
            if has_records(chunk.data) or not offset < chunk.next_offset < end:
                return chunk
            check_sent(partition, chunk, b"", chunk.next_offset)
            offset = chunk.next_offset


def _check_may_wait(options: ReadOptions) -> None:
    if not options.may_wait:
        raise WouldWait


def _without_deleted(chunk: Chunk, log_start_offset: int) -> Chunk:
    """The chunk as erasure will leave it. Consumers skip deleted records, but must not even get their bytes."""
    _, data = from_start(Format.BATCH, chunk.data, chunk.first_offset, log_start_offset)
    return replace(chunk, data=data)


def _has_zstd(chunk: Chunk) -> bool:
    return any(header.compression == Compression.ZSTD for _, header in batches.headers(chunk.data))


def _without_zstd(chunk: Chunk, size_max: int) -> Chunk:
    """The first `size_max` bytes or so of a chunk, for a client that may be older than zstd.

    Kafka refuses such a fetch. Here it worked while `compression.type` was ignored, so it has to keep working.
    """
    pieces = []
    for position, header in batches.headers(chunk.data):
        batch = chunk.data[position : position + header.size]
        if header.compression == Compression.ZSTD:
            try:
                body = decompress(header.compression, batch[batches.HEADER_SIZE :], SHOWN_BATCH_SIZE_MAX)
                batch = with_codec(header, Compression.NONE, body)
            except CannotDecompress:
                size_max = 0  # its producer made it so. One such attempt is enough for a response
        pieces.append(batch)
        size_max -= len(batch)
        if size_max <= 0:
            return replace(chunk, data=b"".join(pieces), next_offset=header.next_offset)
    return replace(chunk, data=b"".join(pieces))


def _whole_batches(chunk: Chunk, size_max: int, end: int, *, at_least_one: bool) -> tuple[bytes, int]:
    """The batches of a chunk that fit into `size_max` bytes and begin before the offset `end`, beyond which
    transactions are undecided; and the offset after them. With `at_least_one`, the first fits in any case (KIP-74).
    """
    if len(chunk.data) <= size_max and chunk.next_offset <= end:
        return chunk.data, chunk.next_offset
    stop = 0
    next_offset = chunk.first_offset
    for position, header in batches.headers(chunk.data):
        if header.base_offset >= end or (position + header.size > size_max and (position or not at_least_one)):
            break
        stop = position + header.size
        next_offset = header.next_offset
    return chunk.data[:stop], next_offset
