"""The newest record of a key, as from a table; and the hash that places a topic's keys."""

from __future__ import annotations

import base64

from starlette.requests import Request
from starlette.responses import Response

from logmq.broker.broker import BrokerCore
from logmq.broker.consuming.newest import find_newest
from logmq.errors import ValuesOnly, shown
from logmq.model import Format, TopicMetadata
from logmq.protocols.http.context import context_of
from logmq.protocols.http.problems import InvalidInput, NoRecord
from logmq.protocols.http.records.stored_records import answers_of, view_of
from logmq.protocols.http.requests.bodies import answer_json, query_of
from logmq.protocols.http.requests.long_poll import cancel_on_disconnect
from logmq.wire.http.records import KeyQuery, PartitionerAnswer


async def partitioner(request: Request) -> Response:
    """Return the hash that assigns this topic's keys to partitions, for clients that choose partitions themselves."""
    broker = context_of(request).broker
    key_hash = await broker.key_placement.hash_of(broker.topics.get(request.path_params["topic"]))
    return answer_json(PartitionerAnswer(key_hash or "murmur2"))


async def newest_record(request: Request) -> Response:
    """Return the newest record of a key. Its value is null if the key was deleted."""
    query, context, key = query_of(request, KeyQuery), context_of(request), request.path_params["key"]
    topic, view = context.broker.topics.get(request.path_params["topic"]), view_of(query, query.values)
    missing = NoRecord(f"there is no record with this key in {topic.name}", "key")
    if topic.format is Format.PLAIN:
        raise missing if await _may_get_keys(context.broker, topic) else ValuesOnly(topic.name, "keys", "key")
    async with cancel_on_disconnect(context, request.receive):
        found = await find_newest(
            context.broker, context.broker.key_indexes, topic, _bytes_of(key, query), query.partition
        )
        if found is None:
            raise missing
        partition, record = found
        (answer,) = await answers_of(context, topic, partition.index, [record], view)
    return answer_json(answer)


async def _may_get_keys(broker: BrokerCore, topic: TopicMetadata) -> bool:
    """Whether a plain topic still waits for the first message, which decides its format."""
    if not topic.format_is_open:
        return False
    await broker.refresh_bounds(topic.partitions())
    return not any(broker.records.bounds(each).high_watermark for each in topic.partitions())


def _bytes_of(key: str, query: KeyQuery) -> bytes:
    """Raises: InvalidInput."""
    if not query.base64:
        return key.encode()
    digits = key.rstrip("=")  # padding is optional, and all there is of an empty key
    try:
        return base64.b64decode(digits + "=" * (-len(digits) % 4), altchars=b"-_", validate=True)
    except ValueError:
        raise InvalidInput(f"{shown(key)} is not base64", "key") from None
