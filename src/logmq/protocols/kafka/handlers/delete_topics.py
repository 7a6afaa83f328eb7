"""DeleteTopics (20): delete topics by name, from version 6 on also by id. Source: KIP-4, KIP-516."""

from __future__ import annotations

from typing import Any
from uuid import UUID

from kio.schema.errors import ErrorCode

from logmq.errors import LogMQError, TopicNotAuthorized
from logmq.protocols.kafka.context import Context
from logmq.protocols.kafka.errors import ApiError
from logmq.protocols.kafka.items import SUCCESS, by_key, failure
from logmq.protocols.kafka.messages import Fields
from logmq.protocols.kafka.topic_ids import NO_ID, TopicNames, topic_id
from logmq.security.access import Operation, ResourceType
from logmq.turns import in_turns


async def handle(request: Any, context: Context) -> Fields:
    """Delete one topic after another."""
    if hasattr(request, "topics"):
        wanted, twice = await by_key(request.topics, lambda one: (one.name, one.topic_id or NO_ID))
    else:
        wanted, twice = await by_key(request.topic_names, lambda name: (name, NO_ID))
    responses = [await _one(*one, one in twice, context) async for one in in_turns(wanted)]
    return {"responses": responses}


async def _one(name: str | None, wanted_id: UUID, twice: bool, context: Context) -> Fields:
    try:
        if twice:
            raise ApiError(ErrorCode.invalid_request, "Duplicate topic name or id.")
        if name is not None and wanted_id != NO_ID:
            raise ApiError(ErrorCode.invalid_request, "Give the topic's name or its id, not both.")
        if name is None:
            name = _named(wanted_id, context)
        context.access.require(Operation.DELETE, ResourceType.TOPIC, name)
        topic = context.broker.topics.get(name)
        await context.broker.drop_topic(name)
    except LogMQError as error:
        if isinstance(error, TopicNotAuthorized) and wanted_id != NO_ID:
            name = None if not context.access.may(Operation.DESCRIBE, ResourceType.TOPIC, name or "") else name
        return {"name": name, "topic_id": wanted_id, **failure(error)}
    return {"name": name, "topic_id": topic_id(topic), **SUCCESS}


def _named(wanted_id: UUID, context: Context) -> str:
    name = TopicNames(context.broker).find(wanted_id)
    if name is None:
        raise ApiError(ErrorCode.unknown_topic_id, "No topic has this id.")
    return name
