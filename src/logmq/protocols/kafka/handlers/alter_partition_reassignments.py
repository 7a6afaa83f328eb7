"""AlterPartitionReassignments (45): move partitions to other replicas. Source: KIP-455.

A partition can only be assigned to where it is, which is not an error: programs that restore a saved assignment succeed
on the broker that it was saved from.
"""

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


async def handle(request: Any, context: Context) -> Fields:
    """Check the assignment of each partition."""
    response = {"allow_replication_factor_change": True}
    try:
        context.access.require(Operation.ALTER, ResourceType.CLUSTER)
    except LogMQError as error:
        return {**response, **failure(error), "responses": ()}
    topics, turns = [], Turns()
    for topic in request.topics:
        partitions = [
            _one(TopicPartition(topic.name, one.partition_index), one.replicas, context)
            async for one in turns.over(topic.partitions)
        ]
        topics.append({"name": topic.name, "partitions": partitions})
    return {**response, **SUCCESS, "responses": topics}


def _one(partition: TopicPartition, replicas: tuple[int, ...] | None, context: Context) -> Fields:
    try:
        context.broker.topics.check_partition(partition)
        _check(partition, replicas, context)
    except LogMQError as error:
        return {"partition_index": partition.index, **failure(error)}
    return {"partition_index": partition.index, **SUCCESS}


def _check(partition: TopicPartition, replicas: tuple[int, ...] | None, context: Context) -> None:
    """Check that a partition is assigned to its leader alone. Raises: ApiError."""
    if replicas is None:
        raise ApiError(ErrorCode.no_reassignment_in_progress, "The partition is not being moved.")
    leader_id = context.leader_id(partition)
    if len(replicas) != 1 or replicas[0] != leader_id:
        raise ApiError(
            ErrorCode.invalid_replica_assignment, f"A partition has one replica, on its leader, which is {leader_id}."
        )
