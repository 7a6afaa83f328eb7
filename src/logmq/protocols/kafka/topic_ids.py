"""Topic ids (KIP-516): 16 bytes that distinguish a topic from earlier and later ones with the same name."""

from __future__ import annotations

from typing import Any
from uuid import UUID
from weakref import WeakKeyDictionary

from logmq.broker.broker import BrokerCore
from logmq.broker.topics import Topics
from logmq.errors import LogMQError
from logmq.model import TopicMetadata

NO_ID = UUID(int=0)
_NAMESPACE = 0x6C6F676D_71000000_80000000_00000000
"""Ids begin with `logmq`, so that none is reserved, and end with `TopicMetadata.id`, which is never reused."""

_KNOWN: WeakKeyDictionary[BrokerCore, dict[int, str]] = WeakKeyDictionary()
"""The last known names by `TopicMetadata.id`, for each broker in the process."""


def topic_id(topic: TopicMetadata) -> UUID:
    """The id of a topic."""
    return UUID(int=_NAMESPACE | topic.id)


class TopicsById:
    """Looks up topics by the bytes of their ids, for requests that are too frequent for `TopicNames`."""

    def __init__(self) -> None:
        self._by_id: dict[int, TopicMetadata] = {}
        self._version: int | None = None

    def find(self, id: bytes, topics: Topics) -> TopicMetadata | None:
        """The topic with this id; None if there is none."""
        if self._version != topics.version:
            self._version, self._by_id = topics.version, {topic.id: topic for topic in topics}
        return self._by_id.get(int.from_bytes(id) - _NAMESPACE)


class TopicNames:
    """Looks up names by id for one request, and goes through all topics once at most."""

    __slots__ = ("_broker", "_by_id", "_fresh")

    def __init__(self, broker: BrokerCore) -> None:
        self._broker = broker
        self._by_id = _KNOWN.setdefault(broker, {})
        self._fresh = False

    def of(self, topic: Any) -> str | None:
        """The name of a topic in a request, which has a `name` or a `topic_id`; None if the id is unknown."""
        return self.find(topic.topic_id or NO_ID) if hasattr(topic, "topic_id") else topic.name

    def find(self, id: UUID) -> str | None:
        """The name of the topic with this id; None if there is none."""
        number = id.int - _NAMESPACE
        name = self._by_id.get(number)
        if name is not None and self._is_still(name, number):
            return name
        if self._fresh:
            return None
        self._fresh = True
        self._by_id.clear()
        self._by_id.update({topic.id: topic.name for topic in self._broker.topics})
        return self._by_id.get(number)

    def _is_still(self, name: str, number: int) -> bool:
        try:
            return self._broker.topics.get(name).id == number
        except LogMQError:
            return False
