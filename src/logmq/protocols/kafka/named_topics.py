"""Looks up the unknown topics and partitions of a request, since another broker may have just created them."""

from collections.abc import Iterable, Iterator
from contextlib import suppress
from typing import Any
from uuid import UUID

from logmq.broker.broker import BrokerCore
from logmq.errors import LogMQError, UnknownTopic
from logmq.protocols.kafka.configs import Resource
from logmq.protocols.kafka.context import KafkaContext
from logmq.protocols.kafka.topic_ids import find_name
from logmq.runtime.turns import in_turns

type Named = tuple[str | UUID, int]
"""The name or the id of a topic, and the highest index among its partitions in a request."""

_TURN_NAME_COUNT = 1000

_TOPIC_LISTS = ("topics", "topic_names", "topic_partitions", "subscribed_topic_names", "v3_and_below_topics")
_OUTER_LISTS = ("groups", "transactions", "markers", "dirs")
"""The items of these fields have lists of topics."""


def names_unknown(request: object, context: KafkaContext) -> bool:
    """Whether a request names a topic or a partition that this broker does not know, but another one may."""
    return not context.broker.alone and any(lacks(context.broker, *named) for named in topics_in(request))


async def look_up(topics: Iterable[Named], broker: BrokerCore) -> None:
    """Refresh the broker's topics if it lacks any of these. If that fails, they are answered as unknown."""
    if broker.alone:
        return
    async for named in in_turns(topics, _TURN_NAME_COUNT):
        if lacks(broker, *named):
            with suppress(LogMQError):
                await broker.topics.refresh()
            return


def topics_in(request: object) -> Iterator[Named]:
    """The topics that a decoded request of any API names."""
    for field in _TOPIC_LISTS:
        for topic in getattr(request, field, None) or ():
            if isinstance(topic, str):
                yield topic, 0
            elif name := _first_of(topic, "name", "topic", "topic_name", "topic_id"):
                yield name, max(map(_index_of, _first_of(topic, "partitions", "partition_indexes") or ()), default=0)
    for field in _OUTER_LISTS:
        for item in getattr(request, field, None) or ():
            yield from topics_in(item)
    for resource in getattr(request, "resources", ()):
        if resource.resource_type == Resource.TOPIC:
            yield resource.resource_name, 0


def _first_of(item: object, *fields: str) -> Any:
    return next(filter(None, [getattr(item, field, None) for field in fields]), None)


def _index_of(partition: Any) -> int:
    if isinstance(partition, int):
        return partition
    return int(partition.partition_index if hasattr(partition, "partition_index") else partition.partition)


def lacks(broker: BrokerCore, topic: str | UUID, index: int) -> bool:
    """Whether this broker does not know a topic, or its partition with this index. False for an invalid name."""
    name = topic if isinstance(topic, str) else find_name(topic, broker.topics)
    try:
        return name is None or index >= broker.topics.get(name).partition_count
    except UnknownTopic:
        return True
    except LogMQError:
        return False  # the handler reports the error


def is_unknown(name: str, broker: BrokerCore) -> bool:
    """Whether the topic's name is valid but unknown to this broker."""
    return lacks(broker, name, 0)
