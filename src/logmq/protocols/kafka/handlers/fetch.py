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
from typing import TYPE_CHECKING, NamedTuple

from kio.schema.errors import ErrorCode

from logmq.broker.broker import BrokerCore
from logmq.errors import LogMQError, OffsetOutOfRange
from logmq.limits import MIB
from logmq.model import OFFSETS_TOPIC, Bounds, TopicMetadata, TopicPartition
from logmq.protocols.kafka.api import FETCH
from logmq.protocols.kafka.context import KafkaContext
from logmq.protocols.kafka.counting import count_error
from logmq.protocols.kafka.dispatch import LARGE_REQUEST_SIZE, Answer, read_in_thread
from logmq.protocols.kafka.errors import check_epoch, code_of
from logmq.protocols.kafka.framing import Frame, gathered
from logmq.protocols.kafka.gaps import LATE_S, has_records, without_gaps
from logmq.protocols.kafka.leader_hints import LeaderHints
from logmq.protocols.kafka.messages import read_request
from logmq.protocols.kafka.named_topics import look_up, topics_in
from logmq.protocols.kafka.offsets_topic import LINES_SIZE_MAX, encode_lines
from logmq.protocols.kafka.plain import Encode, as_batches, encode_payloads, find_frame
from logmq.protocols.kafka.topic_ids import NO_ID, find_name
from logmq.records import batches
from logmq.security.access import Operation, ResourceType
from logmq.storage.engine import Aborted, Chunk, PlannedRead
from logmq.storage.prefetching import Prefetcher
from logmq.turns import Turns
from logmq.wire.kafka_writer import count_of, string_of

if TYPE_CHECKING:
    from logmq.protocols.kafka import requests

_FLEXIBLE = 12
_HINTS_SINCE = 16
_LEADER_TAG = 1
_I32 = struct.Struct(">i")
_I16 = struct.Struct(">h")
_PARTITION = struct.Struct(">ihqqq")
_ABORTED = struct.Struct(">qq")
"""Producer id and first offset of an aborted transaction."""
_NO_BOUNDS = Bounds(-1, -1, -1, -1)
_READ_COMMITTED = 1
"""A constant, since each access to a member of an enumeration costs a call."""
_NO_SESSION = 0
_FULL_REQUEST_EPOCHS = frozenset({-1, 0})
"""Session epochs of requests that name all their partitions: -1 wants no session, 0 a new one."""
_TURN_PARTITION_COUNT = 200
"""Partitions read before other clients get their turn."""

RESPONSE_SIZE_MAX = 16 * MIB
"""The size of the records in one response, give or take one batch, whatever the client asks for. So a thousand
consumers that do not read occupy at most 16 GiB. Larger responses do not make consumers faster."""


class Requested(NamedTuple):
    """A partition in a fetch request; `epoch` is the leader epoch that the client knows, -1 for any."""

    partition: TopicPartition
    offset: int
    size_max: int
    epoch: int


class Fetched(NamedTuple):
    """The result for one partition; `more` means that there are more records to read already."""

    records: bytes
    bounds: Bounds
    code: ErrorCode
    more: bool = False
    aborted: Sequence[Aborted] = ()
    """The aborted transactions in the records, which a client that reads only committed ones leaves out."""
    hint: bytes = b"\x00"
    """Tagged fields that name the partition's leader, if that is another broker."""


def handle_frame(frame: Frame, context: KafkaContext) -> Answer:
    """Answer when there are enough records, or the client's time limit has passed."""
    if len(frame.data) > LARGE_REQUEST_SIZE:
        return _fetch_large(frame, context)
    return _fetch(frame, read_request(frame.key, frame.version, frame.data, frame.position), context)


async def _fetch_large(frame: Frame, context: KafkaContext) -> list[bytes]:
    return await _fetch(frame, await read_in_thread(frame), context)


async def _fetch(frame: Frame, request: requests.Fetch, context: KafkaContext) -> list[bytes]:
    code = _session_error(request)
    if code is not ErrorCode.none:
        count_error(FETCH, code, context)
        return _pack(frame, code, (), iter(()))
    topics = context.broker.topics
    if not context.broker.alone:
        await look_up(topics_in(request), context.broker)
    topics_version, requested = topics.version, await _requested_partitions(request, context)
    hints = LeaderHints(context, _LEADER_TAG)
    bucket = context.session.rates.fetch
    size_max = min(getattr(request, "max_bytes", RESPONSE_SIZE_MAX), RESPONSE_SIZE_MAX)
    if bucket is not None:  # at most the quota of one second
        size_max = min(size_max, int(bucket.rate))
    loop = asyncio.get_running_loop()
    deadline = loop.time() + request.max_wait.total_seconds()
    committed_only = request.isolation_level == _READ_COMMITTED
    while True:
        fetched = await _read_all(requested, size_max, committed_only, context)
        size = sum([len(one.records) for one in fetched])
        left_s = deadline - loop.time()
        if size and not any(has_records(one.records) for one in fetched if one.records):
            size, left_s = 0, left_s + LATE_S
        # If there is more than fits, waiting gains nothing, even if min_bytes is more than one response may have.
        full_or_failed = any(one.more or one.code is not ErrorCode.none for one in fetched)
        if size >= request.min_bytes or left_s <= 0 or full_or_failed or not requested:
            if frame.version >= _HINTS_SINCE and not context.broker.alone:
                fetched = list(map(partial(_with_hint, hints), requested, fetched))
            if bucket is not None:
                bucket.spend(size)
            throttle_time_ms = 0 if bucket is None else bucket.delay_ms()
            pack = partial(_pack, frame, code, request.topics, iter(fetched), throttle_time_ms, hints.of_response())
            return await asyncio.to_thread(pack) if len(fetched) > _TURN_PARTITION_COUNT else pack()
        try:
            ends = _ends(requested, fetched, committed_only)
            await context.broker.led.wait_any(ends, left_s, uncommitted=not committed_only)
        except LogMQError:  # a topic was dropped or handed over, or the broker stops: read once more and answer
            deadline = loop.time()
        if topics.version != topics_version:  # an id must not lead to a new topic of the same name
            topics_version, requested = topics.version, await _requested_partitions(request, context)


def _with_hint(hints: LeaderHints, requested: Requested | ErrorCode, fetched: Fetched) -> Fetched:
    if fetched.code is not ErrorCode.not_leader_or_follower or isinstance(requested, ErrorCode):
        return fetched
    return fetched._replace(hint=hints.of_partition(requested.partition))


def _session_error(request: requests.Fetch) -> ErrorCode:
    """An error if the client wants to continue a session. A full request is answered whatever its session id."""
    if getattr(request, "session_epoch", -1) in _FULL_REQUEST_EPOCHS:
        return ErrorCode.none
    return ErrorCode.fetch_session_id_not_found


async def _requested_partitions(request: requests.Fetch, context: KafkaContext) -> list[Requested | ErrorCode]:
    """All partitions in order, with an error for those whose topic id is unknown."""
    turns = Turns(_TURN_PARTITION_COUNT)
    requested: list[Requested | ErrorCode] = []
    for topic in request.topics:
        await turns.next()
        name = find_name(topic.topic_id, context.broker.topics) if hasattr(topic, "topic_id") else topic.topic
        if name is None:
            requested += [ErrorCode.unknown_topic_id] * len(topic.partitions)
            continue
        for one in topic.partitions:
            await turns.next()
            epoch = getattr(one, "current_leader_epoch", -1)
            requested.append(
                Requested(TopicPartition(name, one.partition), one.fetch_offset, one.partition_max_bytes, epoch)
            )
    return requested


async def _read_all(
    requested: list[Requested | ErrorCode], size_max: int, committed_only: bool, context: KafkaContext
) -> list[Fetched]:
    """Read one partition after another, up to `size_max` bytes.

    Only the first batch of the response is included whatever its size (KIP-74).
    """
    fetched: list[Fetched] = []
    left, turns = size_max, Turns(_TURN_PARTITION_COUNT)
    prefetcher = Prefetcher(context.broker.led, requested, partial(_planned, context))
    for number, one in enumerate(requested):
        await turns.next()
        await prefetcher.before(number, left)
        if isinstance(one, ErrorCode):
            count_error(FETCH, one, context)
            fetched.append(Fetched(b"", _NO_BOUNDS, one))
            continue
        at_least_one = left == size_max
        read = await _read(one, max(0, min(one.size_max, left)), at_least_one, committed_only, context)
        fetched.append(read)
        if read.more and left < one.size_max and not at_least_one and context.broker.led.is_remote:
            left = 0  # the few bytes that remain are not worth a download for each of the other partitions
        else:
            left -= len(read.records)
    return fetched


def _planned(context: KafkaContext, requested: Requested | ErrorCode) -> PlannedRead | None:
    if isinstance(requested, ErrorCode):
        return None
    if not context.access.may(Operation.READ, ResourceType.TOPIC, requested.partition.topic):
        return None
    return PlannedRead(requested.partition, requested.offset, max(0, requested.size_max))


async def _read(
    requested: Requested, size_max: int, at_least_one: bool, committed_only: bool, context: KafkaContext
) -> Fetched:
    broker, access = context.broker, context.access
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
            return Fetched(b"", bounds, ErrorCode.none)
        if size_max <= 0 and not at_least_one:
            return Fetched(b"", bounds, ErrorCode.none, more=True)
        topic = broker.topics.get(requested.partition.topic)
        encode: Encode = encode_payloads
        if requested.partition.topic == OFFSETS_TOPIC:
            size_max, encode = min(size_max, LINES_SIZE_MAX), encode_lines
        chunk = await _chunk(broker, topic, requested, size_max, end)
        if chunk.is_plain(topic):
            data, next_offset = as_batches(
                chunk, size_max, encode, at_least_one=at_least_one, leader_epoch=broker.epochs.current
            )
        else:
            data, next_offset = _whole_batches(chunk, size_max, end, at_least_one=at_least_one)
        aborted = (
            broker.led.aborted(requested.partition, requested.offset, next_offset) if committed_only and data else ()
        )
        return Fetched(data, bounds, ErrorCode.none, next_offset < end, aborted)
    except LogMQError as error:
        count_error(FETCH, code_of(error), context)
        return Fetched(b"", _NO_BOUNDS, code_of(error))


async def _chunk(broker: BrokerCore, topic: TopicMetadata, requested: Requested, size_max: int, end: int) -> Chunk:
    """The chunk that begins with the wanted record, or with the next one before the offset `end` if there is none."""
    partition, offset = requested.partition, requested.offset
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


def _whole_batches(chunk: Chunk, size_max: int, end: int, *, at_least_one: bool) -> tuple[bytes, int]:
    """Those batches of a chunk that fit into `size_max` bytes and begin before the offset `end`, beyond which
    transactions are undecided; and the offset after them. With `at_least_one`, the first fits in any case (KIP-74).
    """
    if len(chunk.data) <= size_max and chunk.next_offset <= end:
        return chunk.data, chunk.next_offset
    stop, next_offset = 0, chunk.first_offset
    for position, header in batches.headers(chunk.data):
        if header.base_offset >= end or (position + header.size > size_max and (position or not at_least_one)):
            break
        stop, next_offset = position + header.size, header.next_offset
    return chunk.data[:stop], next_offset


def _ends(
    requested: list[Requested | ErrorCode], fetched: list[Fetched], committed_only: bool
) -> dict[TopicPartition, int]:
    """The end of each partition, or of its decided part, when it was read."""
    return {
        one.partition: have.bounds.last_stable_offset if committed_only else have.bounds.high_watermark
        for one, have in zip(requested, fetched, strict=True)
        if isinstance(one, Requested)
    }


def _pack(
    frame: Frame,
    code: ErrorCode,
    topics: Sequence[requests.FetchTopic],
    fetched: Iterator[Fetched],
    throttle_time_ms: int = 0,
    tags: bytes = b"\x00",
) -> list[bytes]:
    """The response in the request's version, in pieces, so that the records are not copied."""
    version = frame.version
    flexible = version >= _FLEXIBLE
    parts = [b"", _I32.pack(throttle_time_ms)]
    if version >= 7:
        parts += (_I16.pack(code.value), _I32.pack(_NO_SESSION))
    parts.append(count_of(len(topics), flexible))
    for topic in topics:
        if hasattr(topic, "topic_id"):
            parts.append((topic.topic_id or NO_ID).bytes)
        else:
            parts.append(string_of(topic.topic, flexible))
        parts.append(count_of(len(topic.partitions), flexible))
        for one in topic.partitions:
            _pack_partition(parts, version, one.partition, next(fetched))
        if flexible:
            parts.append(b"\x00")
    if flexible:
        parts.append(tags)
    return gathered(frame, parts)


def _pack_partition(parts: list[bytes], version: int, index: int, fetched: Fetched) -> None:
    flexible = version >= _FLEXIBLE
    records, bounds, code, _, aborted, tags = fetched
    fixed = _PARTITION.pack(
        index, code.value, bounds.high_watermark, bounds.last_stable_offset, bounds.log_start_offset
    )
    parts.append(fixed if version >= 5 else fixed[:-8])
    parts.append(count_of(len(aborted), flexible))
    parts += [_ABORTED.pack(*one[:2]) + (b"\x00" if flexible else b"") for one in aborted]
    if version >= 11:
        parts.append(_I32.pack(-1))  # preferred read replica
    parts.append(count_of(len(records), flexible))
    parts.append(records)
    if flexible:
        parts.append(tags)
