"""LookUpKey (10002) and WatchKeys (10004), requests of LogMQ's own. `key_messages.py` describes them."""

from __future__ import annotations

import asyncio
from contextlib import suppress
from functools import partial
from typing import TYPE_CHECKING

import msgspec
from msgspec.structs import replace

from logmq.broker.consuming.key_watcher import KeyWatcher
from logmq.broker.consuming.newest import UNKNOWN, Newest, newest_for_client, newest_nowait, unsynced_partitions
from logmq.broker.consuming.records import size_of
from logmq.errors import LogMQError
from logmq.limits import TRANSIT_SMALL_SIZE
from logmq.model import Format, TopicMetadata
from logmq.protocols.kafka.api import OWN_APIS
from logmq.protocols.kafka.context import KafkaContext
from logmq.protocols.kafka.dispatch import Answer
from logmq.protocols.kafka.framing import BadFrame, Frame, respond
from logmq.records.records import BatchRecord
from logmq.runtime.turns import in_turns
from logmq.security.access import Operation, ResourceType
from logmq.wire.key_messages import KeyRequest, KeyResponse, WatchRequest

if TYPE_CHECKING:
    from logmq.broker.queues.operations.job_watcher import JobWatcher


_TIME_MAX_S = 0.25
"""Half of the shortest time that a client waits. An index that is being built keeps its progress."""
_NEXT_TIME_MAX_S = 0.02
"""For how long the next keys may delay the answer."""
_NEXT_SIZE_MAX = TRANSIT_SMALL_SIZE // 2
"""The size of their records together. The answer then needs no share of the memory for data in transit."""
_DECLINED = KeyResponse(is_declined=True)
_KEY_DECODER = msgspec.msgpack.Decoder(KeyRequest)
_WATCH_DECODER = msgspec.msgpack.Decoder(WatchRequest)
_ENCODER = msgspec.msgpack.Encoder()


def look_up_key_frame(frame: Frame, context: KafkaContext) -> Answer:
    """Answer with the newest record of a key, or decline."""
    request = _request(frame, _KEY_DECODER)
    broker = context.broker
    topic = _indexed_topic(request, context)
    if topic is not None and not request.next_keys and not unsynced_partitions(broker, topic, request.key):
        found = newest_nowait(broker, broker.key_indexes, topic, request.key)
        if found is not UNKNOWN and (not request.wait_ms or _has_value(found)):
            return respond(frame, _ENCODER.encode(_response_with(found)))
    return _answer_lookup(frame, request, context)


def _has_value(found: Newest | None) -> bool:
    return found is not None and found[1].value is not None


def _is_small_value(record: BatchRecord | None) -> bool:
    """Large values come in series, and the next one would be read in vain."""
    return record is not None and record.value is not None and size_of(record) <= _NEXT_SIZE_MAX


def _response_with(found: Newest | None) -> KeyResponse:
    if found is None:
        return KeyResponse()
    partition, record = found
    return KeyResponse(partition=partition.index, record=record)


async def _answer_lookup(frame: Frame, request: KeyRequest, context: KafkaContext) -> bytes:
    response = _DECLINED
    if (topic := _indexed_topic(request, context)) is not None:
        find = _wait_for_value if request.wait_ms else _look_up
        response = await find(topic, request, context)
        if request.next_keys and _is_small_value(response.record):
            next_records = await _look_up_next(topic, request.next_keys, context)
            response = replace(response, next_records=next_records)
    return respond(frame, _ENCODER.encode(response))


def _indexed_topic(request: KeyRequest, context: KafkaContext) -> TopicMetadata | None:
    """The topic of a lookup, unless that has to be declined."""
    if not _may_read(context, request.topic) or context.session.rates.fetch is not None:  # HTTP enforces the quota
        return None
    topic = context.broker.topics.by_name.get(request.topic)
    has_index = topic is not None and topic.format is Format.BATCH and topic.settings.is_compacted
    return topic if has_index else None


async def _look_up(topic: TopicMetadata, request: KeyRequest, context: KafkaContext) -> KeyResponse:
    try:
        await context.broker.sync_acknowledged(unsynced_partitions(context.broker, topic, request.key))
        async with asyncio.timeout(_TIME_MAX_S):
            found = await newest_for_client(context.broker, context.broker.key_indexes, topic, request.key)
    except LogMQError, TimeoutError:
        return _DECLINED
    return _response_with(found)


async def _look_up_next(
    topic: TopicMetadata, keys: list[bytes], context: KafkaContext
) -> list[tuple[int, BatchRecord]]:
    """The newest records of the first keys, until one has no value, or their size or the time reaches its limit."""
    broker = context.broker
    records: list[tuple[int, BatchRecord]] = []
    size = 0
    with suppress(LogMQError, TimeoutError):
        async with asyncio.timeout(_NEXT_TIME_MAX_S):
            async for key in in_turns(keys):
                if unsynced_partitions(broker, topic, key):
                    break
                found = await newest_for_client(broker, broker.key_indexes, topic, key)
                if found is None or found[1].value is None:
                    break
                partition, record = found
                size += size_of(record)
                if size > _NEXT_SIZE_MAX:
                    break
                records.append((partition.index, record))
    return records if _may_read(context, topic.name) else []  # the right may have been revoked meanwhile


async def _wait_for_value(topic: TopicMetadata, request: KeyRequest, context: KafkaContext) -> KeyResponse:
    wait_s = min(request.wait_ms / 1000, _TIME_MAX_S)
    news = await context.broker.new_key_watcher().first_value(topic.name, request.key, None, wait_s)
    if news is None or not _may_read(context, topic.name):  # the right may have been revoked meanwhile
        return _DECLINED
    return KeyResponse(partition=news.partition, record=news.record)


async def watch_keys_frame(frame: Frame, context: KafkaContext) -> bytes:
    """Open and close watches, and wait for news. The connection cancels this to end the wait."""
    request = _request(frame, _WATCH_DECODER)
    watcher = _watcher_of(context)
    may_read = partial(_may_read, context)
    for watch in request.opened:  # first, so that a topic's feed goes on if one watch replaces another
        if may_read(watch.topic):
            watcher.open(watch.id, watch.topic, watch.key, is_follower=watch.is_follower, wants_runs=watch.wants_runs)
        else:
            watcher.drop(watch.id)
    for new in request.opened_jobs:
        if _may_read_jobs(context, new.group, new.topic):
            _job_watcher_of(context).open(new)
        else:
            watcher.drop(new.id)
    jobs = context.shared.job_watchers.get(context)
    for id in request.closed:
        watcher.close(id)
        if jobs is not None:
            jobs.close(id)

    with suppress(asyncio.CancelledError, TimeoutError):
        async with asyncio.timeout(request.wait_ms / 1000):
            await watcher.wait_for_news()

    ended = [] if jobs is None else jobs.take(partial(_may_read_jobs, context))  # rights may have been revoked
    body = _ENCODER.encode(replace(watcher.take(may_read), ended_jobs=ended))
    if (bucket := context.session.rates.fetch) is not None:  # the connection holds the next request back
        bucket.spend(len(body))
    return respond(frame, body)


def _may_read(context: KafkaContext, topic: str) -> bool:
    """Whether the client may read this topic."""
    return context.access.may(Operation.READ, ResourceType.TOPIC, topic)


def _may_read_jobs(context: KafkaContext, group: str, topic: str) -> bool:
    """Whether the client may see a queue's jobs: it must be allowed to describe the group and read the topic."""
    return context.access.may(Operation.DESCRIBE, ResourceType.GROUP, group) and _may_read(context, topic)


def _job_watcher_of(context: KafkaContext) -> JobWatcher:
    """The connection's watcher for jobs. It tells of news and of dropped watches through that for keys."""
    watchers = context.shared.job_watchers
    if context not in watchers:
        from logmq.broker.queues.operations.job_watcher import JobWatcher  # noqa: PLC0415 - it loads the queues

        keys = _watcher_of(context)
        watchers[context] = JobWatcher(context.broker.queues, keys.drop, keys.has_news, context.broker.transit)
        context.on_close[JobWatcher] = lambda _: watchers.pop(context).close_all()
    return watchers[context]


def _watcher_of(context: KafkaContext) -> KeyWatcher:
    """The connection's watcher, which is created by its first request."""
    watchers = context.shared.key_watchers
    if context not in watchers:
        watchers[context] = context.broker.new_key_watcher()
        context.on_close[KeyWatcher] = lambda _: watchers.pop(context).close_all()
    return watchers[context]


def _request[R](frame: Frame, decoder: msgspec.msgpack.Decoder[R]) -> R:
    """Decode the MessagePack body of one of LogMQ's own requests. Raises: BadFrame."""
    try:
        return decoder.decode(memoryview(frame.data)[frame.position :])
    except (ValueError, RecursionError) as error:
        raise BadFrame(f"malformed {OWN_APIS[frame.key].title} request: {error}") from None
