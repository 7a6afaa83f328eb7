"""DescribeProducers (61): the idempotent producers that partitions remember. Source: KIP-664."""

from __future__ import annotations

from typing import Any

from kio.schema.errors import ErrorCode

from logmq.errors import LogMQError
from logmq.model import TopicPartition
from logmq.protocols.kafka.context import Context
from logmq.protocols.kafka.errors import ApiError
from logmq.protocols.kafka.items import SUCCESS, failure
from logmq.protocols.kafka.messages import Fields
from logmq.security.access import Operation, ResourceType
from logmq.turns import Turns

_NONE = -1


async def handle(request: Any, context: Context) -> Fields:
    """Return the producers of each partition."""
    topics, turns = [], Turns()
    seen: set[TopicPartition] = set()
    for topic in request.topics:
        partitions = [
            await _one(TopicPartition(topic.name, index), seen, context)
            async for index in turns.over(topic.partition_indexes)
        ]
        topics.append({"name": topic.name, "partitions": partitions})
    return {"topics": topics}


async def _one(partition: TopicPartition, seen: set[TopicPartition], context: Context) -> Fields:
    try:
        if partition in seen:  # a partition may have many producers, so repeating it would multiply the response
            raise ApiError(ErrorCode.invalid_request, "Each partition must appear at most once.")
        seen.add(partition)
        context.access.require(Operation.READ, ResourceType.TOPIC, partition.topic)
        context.broker.topics.check_partition(partition)
        context.broker.check_leader(partition)
        producers = await context.broker.records.producers(partition)
    except LogMQError as error:
        return {"partition_index": partition.index, "active_producers": (), **failure(error)}
    active = [
        {
            "producer_id": producer.producer_id,
            "producer_epoch": producer.epoch,
            "last_sequence": producer.last_sequence,
            "last_timestamp": producer.last_timestamp_ms,
            "coordinator_epoch": _NONE,
            "current_txn_start_offset": producer.transaction_offset,
        }
        for producer in producers
    ]
    return {"partition_index": partition.index, "active_producers": active, **SUCCESS}
