"""The newest record of a key, as from a table; all its records; and the hash that places a topic's keys."""

import asyncio
from contextlib import closing
from functools import partial

import msgspec
from msgspec.structs import replace
from starlette.requests import Request
from starlette.responses import Response

from logmq.broker.broker import BrokerCore
from logmq.broker.consuming.key_path import KeyPath, OrderedPage, UnseenPage, size_of_page
from logmq.broker.consuming.newest import check_keyed, look_up_for_client, unsynced_partitions
from logmq.broker.generations import Generations, Place
from logmq.model import Format, TopicMetadata, TopicPartition
from logmq.protocols.http.access.sessions import access_of
from logmq.protocols.http.context import context_of
from logmq.protocols.http.problems import InvalidInput, NoRecord
from logmq.protocols.http.records.conditions import etag_header
from logmq.protocols.http.records.key_follower import KeyFollower, key_of, read_path, tagged_record
from logmq.protocols.http.records.stored_records import answers_of, view_of
from logmq.protocols.http.requests.bodies import answer_json, json_of, query_of
from logmq.protocols.http.requests.long_poll import cancel_on_disconnect, wait_for_client
from logmq.runtime.transit import Share
from logmq.wire.acl import Operation, ResourceType
from logmq.wire.conditions import LastIs, SeenOffsets
from logmq.wire.http.records import (
    KeyQuery,
    KeyRecordsAnswer,
    KeyRecordsQuery,
    KeysToPlace,
    PartitionerAnswer,
    PlacementAnswer,
    RecordAnswer,
    cursor_at,
    seen_suffix,
    split_seen,
)
from logmq.wire.key_layouts import lost_message

_KEYS_TO_PLACE = msgspec.json.Decoder(KeysToPlace)


async def partitioner(request: Request) -> Response:
    """Return the hash that assigns this topic's keys to partitions, for clients that choose partitions themselves."""
    broker = context_of(request).broker
    topic = await broker.key_layouts.resumed(request.path_params["topic"])
    key_hash = await broker.key_placement.hash_of(topic)
    boundaries = [list(one.ends) for one in Generations(topic, broker.epochs).boundaries]
    return answer_json(PartitionerAnswer(key_hash or "murmur2", boundaries))


async def place_keys(request: Request) -> Response:
    """Return the partitions to which a producer should send these keys. From now on, the topic remembers its hash.

    A key that exceeds `max.message.bytes` gets partition 0, where its message is refused without harm to the others.
    """
    context = context_of(request)
    placement = context.broker.key_placement
    body = await json_of(request, _KEYS_TO_PLACE)
    name = (await context.broker.topics.find(request.path_params["topic"])).name
    context.broker.check_producible(TopicPartition(name, 0), keyed=True)

    async with cancel_on_disconnect(context, request.receive):
        topic = await placement.settle(name)
        size_max = topic.settings.message_size_max_bytes
        place = await placement.for_keys(topic, [key for key in body.keys if len(key) <= size_max])

    answer = PlacementAnswer(
        partitions=[place(key) if len(key) <= size_max else 0 for key in body.keys],
        partition_count=topic.partition_count,
        partitioner=topic.key_layout.key_hash or "murmur2",
        has_strays=topic.key_layout.has_strays,
        version=topic.layout_version,
        warning=placement.warning_for(topic),
    )
    return answer_json(answer)


async def newest_record(request: Request) -> Response:
    """Return the newest record of a key. Its value is null if the key was deleted. With a timeout, wait for a value."""
    query, context, name = query_of(request, KeyQuery), context_of(request), request.path_params["topic"]
    broker = context.broker
    topic = broker.topics.get(name)
    view = view_of(query, query.values)
    await check_keyed(broker, topic)
    key = key_of(request.path_params["key"], is_base64=query.base64)

    if query.timeout_ms:
        if query.partition is not None:
            broker.topics.check_partition(TopicPartition(name, query.partition))
        watcher = broker.new_key_watcher()
        await wait_for_client(request, watcher.first_value(name, key, query.partition, query.timeout_ms / 1000))
        access_of(request).require(Operation.READ, ResourceType.TOPIC, name)  # it may have been revoked meanwhile
        topic = broker.topics.get(name)

    missing = NoRecord(f"there is no record with this key in {name}", "key")
    if topic.format is Format.PLAIN:
        raise missing
    await broker.sync_acknowledged(unsynced_partitions(broker, topic, key))
    async with cancel_on_disconnect(context, request.receive):
        with Share(broker.transit.answers) as share:
            lookup = await look_up_for_client(broker, broker.key_indexes, share, topic, key, query.partition)
            if lookup.newest is None:
                raise missing
            partition, record = lookup.newest
            (answer,) = await answers_of(context, topic, partition.index, [record], view)
    last = LastIs(key, answer.partition, answer.offset, answer.timestamp_ms, tuple(lookup.last_offsets.items()))
    return answer_json(answer, headers=etag_header(broker, name, last))


async def key_history(request: Request) -> Response:
    """Return the records of a key, oldest first. The last page has the ETag of the newest one."""
    query, context = query_of(request, KeyRecordsQuery), context_of(request)
    broker = context.broker
    name = request.path_params["topic"]
    needs_existing_topic = query.position not in {None, "earliest"}  # which another broker may have just created
    topic = await broker.topics.find(name) if needs_existing_topic else broker.topics.get(name)
    view = view_of(query, query.values)
    await check_keyed(broker, topic)
    key = key_of(request.path_params["key"], is_base64=query.base64)

    if not query.timeout_ms:
        await broker.sync_acknowledged(unsynced_partitions(broker, topic, key))
    if query.position is not None:
        return await _follow(request, topic, key, query)
    if query.timeout_ms:
        raise InvalidInput("timeout_ms needs position", "timeout_ms")
    if query.after is not None and (query.cursor is not None or query.partition is not None):
        raise InvalidInput("after cannot be used with cursor or partition", "after")
    if query.partition is not None:
        broker.topics.check_partition(TopicPartition(topic.name, query.partition))

    records: list[RecordAnswer] = []
    async with cancel_on_disconnect(context, request.receive):
        seen = await _seen_at_start(broker, topic, key, query)
        with Share(broker.transit.answers) as share:
            read_page = partial(_history_page, broker, topic.name, key, query)
            page = await share.load(read_page, size_of_page, query.bytes_max, topic=topic.name)
            for index, found in page.runs:
                records += await answers_of(context, topic, index, found, view)

    if page.next is not None:
        return answer_json(KeyRecordsAnswer(records, cursor_at(*page.next) + seen_suffix(seen)))
    if not records:
        return answer_json(KeyRecordsAnswer(records, None))

    last = LastIs(key, records[-1].partition, records[-1].offset, records[-1].timestamp_ms, seen)
    position = ",".join([cursor_at(*place) for place in seen]) or None
    return answer_json(KeyRecordsAnswer(records, None, position), headers=etag_header(broker, topic.name, last))


async def _seen_at_start(broker: BrokerCore, topic: TopicMetadata, key: bytes, query: KeyRecordsQuery) -> SeenOffsets:
    """Where the key ended before the first page. A write after that may sort before the cursor, and be missed."""
    if query.cursor is not None:
        return split_seen(query.cursor)[1]
    if query.partition is not None or not topic.key_layout.boundaries:
        return ()
    return await read_path(broker, topic.name, key, KeyPath.contested_lasts) or ()


async def _history_page(broker: BrokerCore, topic: str, key: bytes, query: KeyRecordsQuery, size: int) -> OrderedPage:
    """The page of a key's records that a query asks for, by a cursor or after a record that the client has seen.

    Raises: Conflict, and as `KeyPath.page`.
    """
    count = query.count
    if query.after is None:
        start = None if query.cursor is None else Place(*map(int, split_seen(query.cursor)[0].split("-")))
        page = await read_path(broker, topic, key, lambda path: path.page(query.partition, start, count, size))
        return page or OrderedPage([], None)

    after = tagged_record(key, query.after)
    page = await read_path(broker, topic, key, lambda path: path.page_after(after, count, size))
    if page is None:
        raise lost_message(topic, after.partition, after.offset)
    return page


async def _follow(request: Request, topic: TopicMetadata, key: bytes, query: KeyRecordsQuery) -> Response:
    assert query.position is not None
    if query.cursor is not None or query.partition is not None:
        raise InvalidInput("position cannot be used with cursor or partition", "position")
    if query.after is not None and query.position != "earliest":
        raise InvalidInput("after can be used only with position=earliest", "after")

    context = context_of(request)
    follower = KeyFollower(context.broker, topic.name, key)
    records: list[RecordAnswer] = []
    async with cancel_on_disconnect(context, request.receive):
        if query.after is None:
            await follower.seek(query.position, "position")
        else:
            last = tagged_record(key, query.after)
            await follower.seek_after(last if query.check_after else replace(last, seen=None))
        page = await _long_poll(follower, query)
        access_of(request).require(Operation.READ, ResourceType.TOPIC, topic.name)  # it may have been revoked meanwhile

        for index, found in page.runs:
            records += await answers_of(context, topic, index, found, view_of(query, query.values))
            follower.advance(index, found[-1])
    return answer_json(KeyRecordsAnswer(records, None, follower.position, page.is_caught_up))


async def _long_poll(follower: KeyFollower, query: KeyRecordsQuery) -> UnseenPage:
    now_s = asyncio.get_running_loop().time
    deadline_s = now_s() + query.timeout_ms / 1000
    with closing(follower):
        while True:
            page = await follower.read(query.count, query.bytes_max)
            if page.runs or now_s() >= deadline_s or not await follower.wait(deadline_s - now_s()):
                return page
