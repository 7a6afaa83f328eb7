"""OffsetForLeaderEpoch (23): the end offset of a leader epoch, by which clients detect a truncated log.

There is only epoch 0, which ends at the high watermark, whichever broker leads. Source: KIP-101, KIP-279, KIP-320.
"""

from __future__ import annotations

from typing import Any

from kio.schema.errors import ErrorCode

from logmq.errors import LogMQError
from logmq.model import TopicPartition
from logmq.protocols.kafka.context import Context
from logmq.protocols.kafka.errors import check_epoch, code_of
from logmq.protocols.kafka.messages import Fields
from logmq.security.access import Operation, ResourceType
from logmq.turns import Turns

_UNDEFINED = -1


async def handle(request: Any, context: Context) -> Fields:
    """Look up an epoch for each partition."""
    topics, turns = [], Turns()
    for topic in request.topics:
        partitions = [_one(topic.topic, one, context) async for one in turns.over(topic.partitions)]
        topics.append({"topic": topic.topic, "partitions": partitions})
    return {"topics": topics}


def _one(topic: str, wanted: Any, context: Context) -> Fields:
    try:
        context.access.require(Operation.DESCRIBE, ResourceType.TOPIC, topic)
        bounds = context.broker.records.bounds(TopicPartition(topic, wanted.partition))
        context.broker.check_leader(TopicPartition(topic, wanted.partition))
        check_epoch(wanted.current_leader_epoch, bounds.leader_epoch)
    except LogMQError as error:
        return _response(wanted, code_of(error), _UNDEFINED, _UNDEFINED)
    if wanted.leader_epoch != bounds.leader_epoch:
        return _response(wanted, ErrorCode.none, _UNDEFINED, _UNDEFINED)
    return _response(wanted, ErrorCode.none, bounds.leader_epoch, bounds.high_watermark)


def _response(wanted: Any, code: ErrorCode, epoch: int, end_offset: int) -> Fields:
    return {"error_code": code, "partition": wanted.partition, "leader_epoch": epoch, "end_offset": end_offset}
