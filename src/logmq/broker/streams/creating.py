"""Creates streams: empty, with their first records, as forks, or from an existing topic."""

from collections.abc import Callable
from typing import NamedTuple, cast

import msgspec

from logmq.broker.streams.content import append_of, payloads_of
from logmq.broker.streams.forking import Branch, ForkSpec, branch_of, copy
from logmq.broker.streams.refusals import StreamExists, TooManyStreams
from logmq.broker.streams.state import DEFAULT_TYPE, DurableStream, Row, is_json_type, media_type
from logmq.broker.streams.streams import Streams
from logmq.errors import UnknownTopic
from logmq.limits import STREAM_COUNT_MAX
from logmq.model import Format, TopicMetadata, TopicPartition

type CheckConversion = Callable[[bool], None]
"""Checks that the client may turn an existing topic into a stream, given whether this one expires, which would delete
the topic. It raises an error if not."""


class StreamSpec(NamedTuple):
    """A stream to create."""

    content_type: str | None
    ttl_s: int | None
    expires_ms: int | None
    closed: bool
    body: bytes
    fork: ForkSpec | None


class Creation(NamedTuple):
    """The result of creating a stream."""

    stream: DurableStream
    is_new: bool
    topic_is_new: bool
    """Whether its topic was created too: an existing topic can become a stream."""


async def create(streams: Streams, name: str, request: StreamSpec, check_conversion: CheckConversion) -> Creation:
    """Create a stream if it does not exist.

    Durability: it survives a power cut, with its first records, when this returns.
    Raises: StreamRefusal: a different one exists, or the source of a fork does not. What `check_conversion` raises, and
    as `append`.
    """
    await streams.open()
    await streams.current(name)
    async with streams.lock(name):
        stream = streams.table.get(name)
        if stream is not None:
            _check_same(stream, request)
            creation = Creation(stream, is_new=False, topic_is_new=False)
        elif len(streams.table) >= STREAM_COUNT_MAX:
            raise TooManyStreams
        else:
            creation = await _create(streams, name, request, check_conversion)
        await streams.logs.refresh_bounds([TopicPartition(name, 0)])
        return creation


async def _create(streams: Streams, name: str, request: StreamSpec, check_conversion: CheckConversion) -> Creation:
    branch = None if request.fork is None else await branch_of(streams, request.fork, request.content_type)
    row = _row_of(name, request, branch)
    topic, is_new = await _topic_for(streams, row, check_conversion)
    try:
        payloads = payloads_of(is_json_type(row.content_type), request.body, topic) if request.body else []
        if branch is not None:
            await copy(streams, branch, topic)
        records = append_of(topic, payloads, streams.now_ms()) if payloads else None
        await streams.table.write_with([msgspec.structs.replace(row, log_id=topic.log_ids[0])], records)
    except BaseException:
        if is_new:
            await streams.drop_topic(name)
        raise
    return Creation(cast(DurableStream, streams.table.get(name)), is_new=True, topic_is_new=is_new)


async def _topic_for(streams: Streams, row: Row, check_conversion: CheckConversion) -> tuple[TopicMetadata, bool]:
    """The topic of a new stream, and whether it was created. An existing topic becomes a stream if possible."""
    logs, name = streams.logs, row.stream
    try:
        topic = logs.topics.get(name)
    except UnknownTopic:
        return await logs.topics.create(name, format=Format.BATCH, partition_count=1), True
    check_conversion(row.ttl_s is not None or row.expires_ms is not None)
    logs.check_producible(TopicPartition(name, 0))
    if topic.format is not Format.BATCH or topic.partition_count != 1 or row.fork is not None:
        raise StreamExists(name, "as a topic that cannot become this stream")
    return topic, False


def _row_of(name: str, request: StreamSpec, branch: Branch | None) -> Row:
    """The row of a new stream; a fork inherits properties that are not given from its source."""
    content_type, ttl_s, expires_ms = request.content_type, request.ttl_s, request.expires_ms
    if branch is None:
        return Row(name, 0, content_type or DEFAULT_TYPE, ttl_s, expires_ms, closed=request.closed)
    source = branch.source.row
    if ttl_s is None and expires_ms is None:
        ttl_s, expires_ms = source.ttl_s, source.expires_ms
    return Row(
        name, 0, content_type or source.content_type, ttl_s, expires_ms,
        closed=request.closed, fork=branch.fork, base=branch.base,
    )  # fmt: skip


def _check_same(stream: DurableStream, request: StreamSpec) -> None:
    """Check that the existing stream has the requested properties. Raises: StreamExists."""
    row = stream.row
    if row.deleted:
        raise StreamExists(row.stream, "as a deleted stream that still has forks")
    _check_same_fork(row, request.fork)
    inherits = row.fork is not None
    content_type = (
        row.content_type if inherits and request.content_type is None else request.content_type or DEFAULT_TYPE
    )
    if media_type(content_type) != media_type(row.content_type):
        raise StreamExists(row.stream, f"with the content type {row.content_type}")
    expiry = (request.ttl_s, request.expires_ms)
    if not (inherits and expiry == (None, None)) and expiry != (row.ttl_s, row.expires_ms):
        raise StreamExists(row.stream, "with a different expiry")
    if row.closed != request.closed:
        raise StreamExists(row.stream, "and closed" if row.closed else "and open")


def _check_same_fork(row: Row, request: ForkSpec | None) -> None:
    if (row.fork is None) != (request is None):
        raise StreamExists(row.stream, "but not as a fork" if row.fork is None else "as a fork")
    if row.fork is None or request is None:
        return
    offset = row.fork.offset if request.offset is None else request.offset
    if (row.fork.source, row.fork.offset, row.fork.sub_offset) != (request.source, offset, request.sub_offset):
        raise StreamExists(row.stream, "forked elsewhere")
