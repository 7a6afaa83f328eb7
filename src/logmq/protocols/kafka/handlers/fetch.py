"""Fetch (1): return committed batches as they are stored, and wait for new ones as long as the client wants.

The response is packed by hand (see produce.py). Its records are passed to the transport as they were read:

    throttle time i32 | error i16, session id i32 (v7+) | topics array: name (id from v13 on)
      | partitions array: index i32 | error i16 | high watermark i64 | last stable offset i64
        | log start offset i64 (v5+) | aborted transactions array | preferred replica i32 (v11+)
        | records nullable bytes | tags (v12+)
      | tags (v12+)
    | tags (v12+); arrays, strings and bytes are compact from v12 on

Fetch sessions (KIP-227) are not supported: session id 0 tells a client to send full requests.
"""

from __future__ import annotations

import asyncio
import struct
from collections.abc import Iterator, Sequence
from functools import partial
from uuid import UUID

from kio.schema.errors import ErrorCode
from msgspec import Struct
from msgspec.structs import replace

from logmq.broker.broker import BrokerCore
from logmq.errors import LogMQError, OffsetOutOfRange
from logmq.limits import MIB, SHOWN_BATCH_SIZE_MAX
from logmq.model import OFFSETS_TOPIC, Bounds, TopicMetadata, TopicPartition
from logmq.protocols.kafka.api import FETCH
from logmq.protocols.kafka.context import KafkaContext
from logmq.protocols.kafka.counting import count_error
from logmq.protocols.kafka.dispatch import LARGE_REQUEST_SIZE, Answer
from logmq.protocols.kafka.errors import check_epoch, code_of
from logmq.protocols.kafka.fetch_request import FLEXIBLE_SINCE, FetchRequest, FetchTopic, read_fetch
from logmq.protocols.kafka.framing import Frame, gathered
from logmq.protocols.kafka.gaps import LATE_S, has_records, without_gaps
from logmq.protocols.kafka.leader_hints import LeaderHints
from logmq.protocols.kafka.named_topics import Named, look_up
from logmq.protocols.kafka.offsets_topic import LINES_SIZE_MAX, encode_lines
from logmq.protocols.kafka.plain import Encode, as_batches, encode_payloads, find_frame
from logmq.protocols.kafka.topic_ids import find_topic
from logmq.records import batches
from logmq.records.batches import Compression
from logmq.records.compression import CannotDecompress, decompress, with_codec
from logmq.security.access import Operation, ResourceType
from logmq.storage.engine import Aborted, Chunk, PlannedRead
from logmq.storage.prefetching import Prefetcher
from logmq.turns import Turns
from logmq.wire.kafka_writer import count_of, string_of

_ZSTD_SINCE = 10
_HINTS_SINCE = 16
_LEADER_TAG = 1
_I32 = struct.Struct(">i")
_I16 = struct.Struct(">h")
_PARTITION = struct.Struct(">ihqqq")
_ABORTED = struct.Struct(">qq")
"""Producer id and first offset of an aborted transaction."""
_NO_BOUNDS = Bounds(-1, -1, -1, -1)
_NO_TAGS = b"\x00"
_NO_ERROR = ErrorCode.none
_READ_COMMITTED = 1
"""These two are constants, since each access to a member of an enumeration costs a call."""
_NO_SESSION = 0
_FULL_REQUEST_EPOCHS = frozenset({-1, 0})
"""Session epochs of requests that name all their partitions: -1 wants no session, 0 a new one."""
_TURN_PARTITION_COUNT = 200
"""Partitions read before other clients get their turn."""

RESPONSE_SIZE_MAX = 16 * MIB
"""The size of the records in one response, give or take one batch, whatever the client asks for. So a thousand
consumers that do not read occupy at most 16 GiB. Larger responses do not make consumers faster."""


class Requested(Struct, frozen=True):
    """A partition in a fetch request; `epoch` is the leader epoch that the client knows, -1 for any."""

    partition: TopicPartition
    offset: int
    size_max: int
    epoch: int


class Fetched(Struct, frozen=True):
    """The result for one partition; `more` means that there are more records to read already."""

    records: bytes
    bounds: Bounds
    code: ErrorCode
    more: bool = False
    aborted: Sequence[Aborted] = ()
    """The aborted transactions in the records, which a client that reads only committed ones leaves out."""
    hint: bytes = _NO_TAGS
    """Tagged fields that name the partition's leader, if that is another broker."""


class _Reading(Struct):
    """The result of reading each partition of a request once."""

    fetched: list[Fetched] = []
    ends: dict[TopicPartition, int] = {}
    """The end of each partition, or of its decided part, when it was read."""
    size: int = 0
    has_records: bool = False
    """False also if there are only empty batches."""
    is_final: bool = False
    """Whether waiting gains nothing, since there is an error, or more than fits into the response."""

    def add(self, one: Fetched) -> None:
        self.fetched.append(one)
        if one.records:
            self.size += len(one.records)
            self.has_records = self.has_records or has_records(one.records)
        if one.more or one.code is not _NO_ERROR:
            self.is_final = True


def handle_frame(frame: Frame, context: KafkaContext) -> Answer:
    """Answer when there are enough records, or the client's time limit has passed."""
    if len(frame.data) > LARGE_REQUEST_SIZE:
        return _fetch_large(frame, context)
    return _fetch(frame, read_fetch(frame), context)


async def _fetch_large(frame: Frame, context: KafkaContext) -> list[bytes]:
    return await _fetch(frame, await asyncio.to_thread(read_fetch, frame), context)


async def _fetch(frame: Frame, request: FetchRequest, context: KafkaContext) -> list[bytes]:
    if request.session_epoch not in _FULL_REQUEST_EPOCHS:
        count_error(FETCH, ErrorCode.fetch_session_id_not_found, context)
        return _pack(frame, ErrorCode.fetch_session_id_not_found, (), iter(()))
    broker = context.broker
    if not broker.alone:
        await look_up(map(_named, request.topics), broker)

    size_max = min(request.size_max, RESPONSE_SIZE_MAX)
    if (bucket := context.session.rates.fetch) is not None:  # at most the quota of one second
        size_max = min(size_max, int(bucket.rate))
    committed_only = request.isolation_level == _READ_COMMITTED
    loop = asyncio.get_running_loop()
    deadline = loop.time() + request.wait_ms / 1000

    topics_version = None
    while True:
        if topics_version != broker.topics.version:  # an id must not lead to a new topic of the same name
            topics_version = broker.topics.version
            requested = await _requested_partitions(request, context)
        read = await _read_all(requested, size_max, committed_only, frame.version, context)
        left_s = deadline - loop.time()
        if read.size and not read.has_records:
            read.size = 0
            left_s += LATE_S
        if read.size >= request.size_min or left_s <= 0 or read.is_final or not requested:
            return await _respond(frame, request, requested, read, context)

        try:
            await broker.led.wait_any(read.ends, left_s, uncommitted=not committed_only)
        except LogMQError:  # a topic was dropped or handed over, or the broker stops: read once more and answer
            deadline = loop.time()


async def _respond(
    frame: Frame, request: FetchRequest, requested: list[Requested | None], read: _Reading, context: KafkaContext
) -> list[bytes]:
    fetched = read.fetched
    tags = _NO_TAGS
    if frame.version >= _HINTS_SINCE and not context.broker.alone:
        hints = LeaderHints(context, _LEADER_TAG)
        fetched = list(map(partial(_with_hint, hints), requested, fetched))
        tags = hints.of_response()

    throttle_time_ms = 0
    if (bucket := context.session.rates.fetch) is not None:
        bucket.spend(read.size)
        throttle_time_ms = bucket.delay_ms()

    pack = partial(_pack, frame, _NO_ERROR, request.topics, iter(fetched), throttle_time_ms, tags)
    if len(fetched) > _TURN_PARTITION_COUNT:
        return await asyncio.to_thread(pack)
    return pack()


def _with_hint(hints: LeaderHints, requested: Requested | None, fetched: Fetched) -> Fetched:
    if fetched.code is not ErrorCode.not_leader_or_follower or requested is None:
        return fetched
    return replace(fetched, hint=hints.of_partition(requested.partition))


def _named(topic: FetchTopic) -> Named:
    highest = max([one.index for one in topic.partitions], default=0)
    if isinstance(topic.name_or_id, bytes):
        return UUID(bytes=topic.name_or_id), highest
    return topic.name_or_id, highest


async def _requested_partitions(request: FetchRequest, context: KafkaContext) -> list[Requested | None]:
    """All partitions in order, with None for those whose topic id is unknown."""
    turns = Turns(_TURN_PARTITION_COUNT)
    requested: list[Requested | None] = []
    for topic in request.topics:
        await turns.next()
        if isinstance(topic.name_or_id, str):
            name = topic.name_or_id
        elif (found := find_topic(topic.name_or_id, context.broker.topics)) is not None:
            name = found.name
        else:
            requested += [None] * len(topic.partitions)
            continue
        for one in topic.partitions:
            await turns.next()
            requested.append(Requested(TopicPartition(name, one.index), one.offset, one.size_max, one.epoch))
    return requested


async def _read_all(
    requested: list[Requested | None], size_max: int, committed_only: bool, version: int, context: KafkaContext
) -> _Reading:
    """Read one partition after another, up to `size_max` bytes.

    Only the first batch of the response is included whatever its size (KIP-74).
    """
    reading = _Reading()
    left = size_max
    store = context.broker.led
    prefetcher = Prefetcher(store, requested, partial(_planned, context)) if store.is_remote else None
    for number, one in enumerate(requested):
        if number and not number % _TURN_PARTITION_COUNT:
            await asyncio.sleep(0)
        if prefetcher is not None:
            await prefetcher.before(number, left)
        if one is None:
            count_error(FETCH, ErrorCode.unknown_topic_id, context)
            reading.add(Fetched(b"", _NO_BOUNDS, ErrorCode.unknown_topic_id))
            continue

        at_least_one = left == size_max
        read = await _read(one, max(0, min(one.size_max, left)), at_least_one, committed_only, version, context)
        reading.add(read)
        reading.ends[one.partition] = read.bounds.last_stable_offset if committed_only else read.bounds.high_watermark
        if read.more and left < one.size_max and not at_least_one and store.is_remote:
            left = 0  # the few bytes that remain are not worth a download for each of the other partitions
        else:
            left -= len(read.records)
    return reading


def _planned(context: KafkaContext, requested: Requested | None) -> PlannedRead | None:
    if requested is None:
        return None
    if not context.access.may(Operation.READ, ResourceType.TOPIC, requested.partition.topic):
        return None
    return PlannedRead(requested.partition, requested.offset, max(0, requested.size_max))


async def _read(
    requested: Requested, size_max: int, at_least_one: bool, committed_only: bool, version: int, context: KafkaContext
) -> Fetched:
    broker = context.broker
    access = context.access
    try:
        if access.limited:  # checked for each read, since the right may be revoked while the request waits
            access.require(Operation.READ, ResourceType.TOPIC, requested.partition.topic)
        bounds = broker.records.bounds(requested.partition)
        broker.check_leader(requested.partition)
        check_epoch(requested.epoch, broker.epochs.current)
        if not bounds.log_start_offset <= requested.offset <= bounds.high_watermark:
            raise OffsetOutOfRange(requested.offset, bounds.log_start_offset, bounds.high_watermark)
        end = bounds.last_stable_offset if committed_only else bounds.high_watermark
        if requested.offset >= end:
            return Fetched(b"", bounds, _NO_ERROR)
        if size_max <= 0 and not at_least_one:
            return Fetched(b"", bounds, _NO_ERROR, more=True)
        topic = broker.topics.get(requested.partition.topic)
        encode: Encode = encode_payloads
        if requested.partition.topic == OFFSETS_TOPIC:
            size_max = min(size_max, LINES_SIZE_MAX)
            encode = encode_lines
        chunk = await _chunk(broker, topic, requested, size_max, end)
        if chunk.is_plain(topic):
            data, next_offset = as_batches(
                chunk, size_max, encode, at_least_one=at_least_one, leader_epoch=broker.epochs.current
            )
        else:
            if version < _ZSTD_SINCE and _has_zstd(chunk):
                chunk = await asyncio.to_thread(_without_zstd, chunk, size_max)
            data, next_offset = _whole_batches(chunk, size_max, end, at_least_one=at_least_one)
        aborted = (
            broker.led.aborted(requested.partition, requested.offset, next_offset) if committed_only and data else ()
        )
        return Fetched(data, bounds, _NO_ERROR, next_offset < end, aborted)
    except LogMQError as error:
        count_error(FETCH, code_of(error), context)
        return Fetched(b"", _NO_BOUNDS, code_of(error))


async def _chunk(broker: BrokerCore, topic: TopicMetadata, requested: Requested, size_max: int, end: int) -> Chunk:
    """The chunk that begins with the wanted record, or with the next one before the offset `end` if there is none."""
    partition = requested.partition
    offset = requested.offset
    while True:
        chunk = broker.led.read_nowait(partition, offset, size_max, uncommitted=True)
        if chunk is None:
            chunk = await broker.led.read(partition, offset, size_max, uncommitted=True)
        if chunk.is_plain(topic):
            if chunk.first_offset == offset:
                return chunk
            offset = await find_frame(broker, partition, offset)
        else:
            chunk = without_gaps(chunk, end, is_compacted=topic.settings.is_compacted)
            if has_records(chunk.data) or not offset < chunk.next_offset < end:
                return chunk
            offset = chunk.next_offset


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
    """Those batches of a chunk that fit into `size_max` bytes and begin before the offset `end`, beyond which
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


def _pack(
    frame: Frame,
    code: ErrorCode,
    topics: Sequence[FetchTopic],
    fetched: Iterator[Fetched],
    throttle_time_ms: int = 0,
    tags: bytes = _NO_TAGS,
) -> list[bytes]:
    """The response in the request's version, in pieces, so that the records are not copied."""
    version = frame.version
    flexible = version >= FLEXIBLE_SINCE
    parts = [b"", _I32.pack(throttle_time_ms)]
    if version >= 7:
        parts += (_I16.pack(code), _I32.pack(_NO_SESSION))
    parts.append(count_of(len(topics), flexible))
    for topic in topics:
        if isinstance(topic.name_or_id, bytes):
            parts.append(topic.name_or_id)
        else:
            parts.append(string_of(topic.name_or_id, flexible))
        parts.append(count_of(len(topic.partitions), flexible))
        for one in topic.partitions:
            _pack_partition(parts, version, one.index, next(fetched))
        if flexible:
            parts.append(_NO_TAGS)
    if flexible:
        parts.append(tags)
    return gathered(frame, parts)


def _pack_partition(parts: list[bytes], version: int, index: int, fetched: Fetched) -> None:
    flexible = version >= FLEXIBLE_SINCE
    bounds = fetched.bounds
    fixed = _PARTITION.pack(
        index, fetched.code, bounds.high_watermark, bounds.last_stable_offset, bounds.log_start_offset
    )
    parts.append(fixed if version >= 5 else fixed[:-8])
    parts.append(count_of(len(fetched.aborted), flexible))
    for aborted in fetched.aborted:
        parts.append(_ABORTED.pack(*aborted[:2]))
        if flexible:
            parts.append(_NO_TAGS)
    if version >= 11:
        parts.append(_I32.pack(-1))  # preferred read replica
    parts.append(count_of(len(fetched.records), flexible))
    parts.append(fetched.records)
    if flexible:
        parts.append(fetched.hint)
