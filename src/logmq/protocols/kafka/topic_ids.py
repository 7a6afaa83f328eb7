"""Topic ids (KIP-516): 16 bytes that distinguish a topic from earlier and later ones with the same name."""

from typing import Any
from uuid import UUID

from logmq.broker.topics import Topics
from logmq.model import TopicMetadata

NO_ID = UUID(int=0)
_NAMESPACE = 0x6C6F676D_71000000_80000000_00000000
"""Ids begin with `logmq`, so that none is reserved, and end with `TopicMetadata.id`, which is never reused."""


def topic_id(topic: TopicMetadata) -> UUID:
    """The id of a topic."""
    return UUID(int=_NAMESPACE | topic.id)


def find_topic(id: bytes, topics: Topics) -> TopicMetadata | None:
    """The topic whose id has these bytes; None if there is none."""
    return topics.with_id(int.from_bytes(id) - _NAMESPACE)


def find_name(id: UUID | None, topics: Topics) -> str | None:
    """The name of the topic with this id; None if there is none."""
    topic = None if id is None else topics.with_id(id.int - _NAMESPACE)
    return None if topic is None else topic.name


def name_of(topic: Any, topics: Topics) -> str | None:
    """The name of a topic in a request, which has a `name` or a `topic_id`; None if the id is unknown."""
    return find_name(topic.topic_id, topics) if hasattr(topic, "topic_id") else topic.name
