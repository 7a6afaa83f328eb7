"""Metadata (3): the brokers, and topics with the leaders of their partitions. Creates missing topics where allowed.

Every client sends it every few minutes, and after each failure, so the response is packed by hand:

    throttle time i32 (v3+)
    | brokers array: id i32 | host string | port i32 | rack nullable string (v1+) | tags (v9+)
    | cluster id nullable string (v2+) | controller id i32 (v1+)
    | topics array: error i16 | name string (nullable from v12 on) | id 16 bytes (v10+) | internal bool (v1+)
      | partitions array: error i16 | index i32 | leader i32 | leader epoch i32 (v7+) | replicas array i32
        | in-sync replicas array i32 | offline replicas array i32 (v5+) | tags (v9+)
      | authorized operations i32 (v8+) | tags (v9+)
    | cluster authorized operations i32 (v8 to v10) | error i16 (v13+) | tags (v9+)

Arrays and strings are compact from v9 on.
"""

from __future__ import annotations

import asyncio
import struct
from contextlib import suppress
from operator import attrgetter
from typing import TYPE_CHECKING, NamedTuple
from uuid import UUID

from kio.schema.errors import ErrorCode

from logmq.errors import LogMQError, UnknownTopic
from logmq.model import Format, TopicMetadata, TopicPartition
from logmq.protocols.ingest import auto_create_topic
from logmq.protocols.kafka.api import METADATA
from logmq.protocols.kafka.context import TOPICS_CREATED_MAX, KafkaContext
from logmq.protocols.kafka.counting import count_error
from logmq.protocols.kafka.dispatch import read
from logmq.protocols.kafka.errors import code_of
from logmq.protocols.kafka.framing import Frame, respond, respond_with_tag
from logmq.protocols.kafka.named_topics import is_unknown
from logmq.protocols.kafka.topic_ids import NO_ID, find_name, topic_id
from logmq.security.access import Operation, ResourceType
from logmq.wire.kafka_writer import count_of, string_of, uvarint
from logmq.wire.protocol import KAFKA_CLIENT_ID, METADATA_TAG

if TYPE_CHECKING:
    from logmq.protocols.kafka import requests

_FLEXIBLE = 9
_I32 = struct.Struct(">i")
_I16 = struct.Struct(">h")
_NO_LEADER = -1
_REQUEST_SIZE_MAX = 2**31 - 1
"""The largest size that the head of a request can have."""
OPERATIONS_UNKNOWN = -(2**31)
"""Sent to clients that did not ask for their permitted operations."""
_TURN_TOPIC_COUNT = 500
"""Topics looked up or packed before other clients get their turn."""


class Described(NamedTuple):
    """The description of one topic; without partitions if there is an error."""

    code: ErrorCode
    name: str | None
    id: UUID
    internal: bool
    partition_count: int


async def handle_frame(frame: Frame, context: KafkaContext) -> bytes:
    """Describe the named topics, creating missing ones where allowed, or all topics if none are named."""
    request: requests.Metadata = await read(frame)
    if request.topics is None or (not request.topics and frame.version == 0):
        await context.broker.refresh_topics()
        topics = [_described(topic) for topic in context.access.visible_of(context.broker.topics, attrgetter("name"))]
    else:
        topics = await _TopicLookup(request, context).answer()

    body = await _pack(frame.version, topics, request, context)
    if frame.client_id == KAFKA_CLIENT_ID and frame.version >= _FLEXIBLE:
        protocol = uvarint(context.broker.cluster.membership.protocol)
        request_limit = uvarint(min(context.config.kafka_request_size_max_bytes, _REQUEST_SIZE_MAX))
        return respond_with_tag(frame, body, METADATA_TAG, protocol + request_limit)
    return respond(frame, body)


class _TopicLookup:
    """The topics that a request names, each described once however often it is named."""

    def __init__(self, request: requests.Metadata, context: KafkaContext) -> None:
        self._broker = context.broker
        self._context, self._access = context, context.access
        self._requested = list(dict.fromkeys(map(_name_and_id, request.topics or ())))
        may_create = getattr(request, "allow_auto_topic_creation", True) and context.config.auto_create_topics
        self._creations_left = TOPICS_CREATED_MAX if may_create else 0
        self._may_create = may_create

    async def answer(self) -> list[Described]:
        """Describe each of them."""
        if not self._broker.alone and not all(map(self._is_known, self._requested)):
            with suppress(LogMQError):  # topics that are still unknown are answered as such
                await self._broker.topics.refresh()
        topics = []
        for number, (name, requested_id) in enumerate(self._requested):
            topics.append(await self._describe(name, requested_id or NO_ID))
            if number % _TURN_TOPIC_COUNT == _TURN_TOPIC_COUNT - 1:
                await asyncio.sleep(0)
        return topics

    def _is_known(self, requested: tuple[str | None, UUID | None]) -> bool:
        """Whether the topic is known here, so that no refresh is needed."""
        name, requested_id = requested
        if name is None:
            return find_name(requested_id, self._broker.topics) is not None
        return not is_unknown(name, self._broker)

    async def _describe(self, name: str | None, requested_id: UUID) -> Described:
        if name is None:
            name = find_name(requested_id, self._broker.topics)
            if name is None:
                return Described(ErrorCode.unknown_topic_id, None, requested_id, False, 0)
            if not self._access.may(Operation.DESCRIBE, ResourceType.TOPIC, name):
                return Described(ErrorCode.topic_authorization_failed, None, requested_id, False, 0)
        try:
            self._access.require(Operation.DESCRIBE, ResourceType.TOPIC, name)
            return _described(self._broker.topics.get(name))
        except UnknownTopic as error:
            return await self._create(name) if self._may_create else _failed(name, code_of(error))
        except LogMQError as error:
            return _failed(name, code_of(error))

    async def _create(self, name: str) -> Described:
        if not self._creations_left:
            return _failed(name, ErrorCode.leader_not_available)
        self._creations_left -= 1
        try:
            return _described(await auto_create_topic(self._context, name, Format.BATCH))
        except LogMQError as error:
            return _failed(name, code_of(error))


def _name_and_id(topic: requests.MetadataTopic) -> tuple[str | None, UUID | None]:
    """The name is None for a topic that is requested by its id. Java's client sends an empty name with an id."""
    requested_id = getattr(topic, "topic_id", None)
    if requested_id is not None and not topic.name:
        return None, requested_id
    return topic.name, requested_id


def _failed(name: str, code: ErrorCode) -> Described:
    return Described(code, name, NO_ID, False, 0)


def _described(topic: TopicMetadata) -> Described:
    return Described(ErrorCode.none, topic.name, topic_id(topic), topic.internal, topic.partition_count)


async def _pack(version: int, topics: list[Described], request: requests.Metadata, context: KafkaContext) -> bytes:
    with_operations = getattr(request, "include_topic_authorized_operations", False)
    parts = [_pack_brokers(version, context), _count(version, len(topics))]
    leaders = _Leaders(version, context)
    for number, topic in enumerate(topics):
        if topic.code is not ErrorCode.none:
            count_error(METADATA, topic.code, context)
        parts += (_pack_topic(version, topic), _count(version, topic.partition_count))
        parts += leaders.of(topic)
        if version >= 8:
            parts.append(_I32.pack(_operations(topic, context) if with_operations else OPERATIONS_UNKNOWN))
        parts.append(_tags(version))
        if number % _TURN_TOPIC_COUNT == _TURN_TOPIC_COUNT - 1:
            await asyncio.sleep(0)
    if 8 <= version <= 10:
        asked = getattr(request, "include_cluster_authorized_operations", False)
        parts.append(_I32.pack(cluster_operations(context) if asked else OPERATIONS_UNKNOWN))
    if version >= 13:
        parts.append(_I16.pack(ErrorCode.none.value))
    parts.append(_tags(version))
    return b"".join(parts)


def cluster_operations(context: KafkaContext) -> int:
    """The client's permitted operations on the cluster, as bits at Kafka's numbers (KIP-430).

    0 if it may not describe the cluster.
    """
    if not context.access.may(Operation.DESCRIBE, ResourceType.CLUSTER):
        return 0
    return context.access.operations(ResourceType.CLUSTER)


def _operations(topic: Described, context: KafkaContext) -> int:
    if topic.code is not ErrorCode.none or topic.name is None:
        return OPERATIONS_UNKNOWN
    return context.access.operations(ResourceType.TOPIC, topic.name)


def _pack_brokers(version: int, context: KafkaContext) -> bytes:
    parts = [_I32.pack(0)] if version >= 3 else []
    nodes = context.nodes
    parts.append(_count(version, len(nodes)))
    for node in nodes:
        parts += (_I32.pack(node.node_id), _string(version, node.host), _I32.pack(node.port))
        if version >= 1:
            parts.append(_string(version, None))
        parts.append(_tags(version))
    if version >= 2:
        parts.append(_string(version, context.cluster_id))
    if version >= 1:
        parts.append(_I32.pack(context.broker.cluster.controller.node_id))
    return b"".join(parts)


def _pack_topic(version: int, topic: Described) -> bytes:
    # Before version 12 a name cannot be null, but clients cannot ask by id either.
    parts = [_I16.pack(topic.code.value), _string(version, topic.name if version >= 12 else topic.name or "")]
    if version >= 10:
        parts.append(topic.id.bytes)
    if version >= 1:
        parts.append(b"\x01" if topic.internal else b"\x00")
    return b"".join(parts)


class _Leaders:
    """Packs partitions. The bytes around a partition's index are the same for all partitions of one leader."""

    def __init__(self, version: int, context: KafkaContext) -> None:
        self._version = version
        self._context = context
        self._around: dict[int | None, tuple[bytes, bytes]] = {}

    def of(self, topic: Described) -> list[bytes]:
        """Pack all partitions of a topic."""
        if self._context.broker.alone:
            before, after = self._around_index(self._context.broker.cluster.node.node_id)
            return [before + _I32.pack(index) + after for index in range(topic.partition_count)]
        packed = []
        for index in range(topic.partition_count):
            before, after = self._around_index(self._context.leader_id(TopicPartition(topic.name or "", index)))
            packed.append(before + _I32.pack(index) + after)
        return packed

    def _around_index(self, leader_id: int | None) -> tuple[bytes, bytes]:
        """The bytes before and after the index of a partition, whose only replica is its leader."""
        if leader_id not in self._around:
            version, leader = self._version, _I32.pack(_NO_LEADER if leader_id is None else leader_id)
            replicas = _count(version, 0) if leader_id is None else _count(version, 1) + leader
            epoch = _I32.pack(self._context.broker.epochs.current) if version >= 7 else b""
            after = [leader, epoch, replicas, replicas]
            if version >= 5:
                after.append(_count(version, 0))
            code = ErrorCode.leader_not_available if leader_id is None else ErrorCode.none
            self._around[leader_id] = _I16.pack(code.value), b"".join([*after, _tags(version)])
        return self._around[leader_id]


def _tags(version: int) -> bytes:
    return b"\x00" if version >= _FLEXIBLE else b""


def _count(version: int, count: int) -> bytes:
    return count_of(count, version >= _FLEXIBLE)


def _string(version: int, text: str | None) -> bytes:
    return string_of(text, version >= _FLEXIBLE)
