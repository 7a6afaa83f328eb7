"""DeleteRecords (21): delete the records of partitions up to an offset. Source: KIP-107."""

from __future__ import annotations

from typing import Any

from kio.schema.errors import ErrorCode

from logmq.errors import LogMQError, OffsetOutOfRange
from logmq.model import TopicPartition
from logmq.protocols.kafka.context import Context
from logmq.protocols.kafka.errors import ApiError, code_of
from logmq.protocols.kafka.messages import Fields
from logmq.security.access import Operation, ResourceType
from logmq.turns import Turns

_HIGH_WATERMARK = -1


async def handle(request: Any, context: Context) -> Fields:
    """Trim one partition after another. Durability: trimmed when this returns."""
    topics, turns = [], Turns()
    for topic in request.topics:
        partitions = [
            await _one(TopicPartition(topic.name, one.partition_index), one.offset, context)
            async for one in turns.over(topic.partitions)
        ]
        topics.append({"name": topic.name, "partitions": partitions})
    return {"topics": topics}


async def _one(partition: TopicPartition, offset: int, context: Context) -> Fields:
    try:
        low_watermark = await _trim(partition, offset, context)
    except LogMQError as error:
        return {"partition_index": partition.index, "low_watermark": -1, "error_code": code_of(error)}
    return {"partition_index": partition.index, "low_watermark": low_watermark, "error_code": ErrorCode.none}


async def _trim(partition: TopicPartition, offset: int, context: Context) -> int:
    context.access.require(Operation.DELETE, ResourceType.TOPIC, partition.topic)
    topic = context.broker.check_producible(partition, keyed=True)
    if topic.settings.cleanup_policy == "compact":
        raise ApiError(ErrorCode.policy_violation, "cleanup.policy does not allow deleting records")
    context.broker.check_leader(partition)
    bounds = context.broker.records.bounds(partition)
    end = bounds.high_watermark
    if offset != _HIGH_WATERMARK and not 0 <= offset <= end:
        raise OffsetOutOfRange(offset, bounds.log_start_offset, end)
    return await context.broker.trim(partition, end if offset == _HIGH_WATERMARK else offset)
