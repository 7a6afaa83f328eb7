"""CreatePartitions (37): add partitions to topics. Source: KIP-195."""

from __future__ import annotations

from typing import Any

from kio.schema.errors import ErrorCode

from logmq.errors import InternalTopic, InvalidPartitionCount, LogMQError
from logmq.limits import PARTITION_COUNT_MAX
from logmq.protocols.kafka.context import Context
from logmq.protocols.kafka.errors import ApiError
from logmq.protocols.kafka.handlers.create_topics import check_assignment
from logmq.protocols.kafka.items import SUCCESS, by_key, failure
from logmq.protocols.kafka.messages import Fields
from logmq.security.access import Operation, ResourceType
from logmq.turns import in_turns


async def handle(request: Any, context: Context) -> Fields:
    """Add partitions to one topic after another."""
    once, twice = await by_key(request.topics, lambda wanted: str(wanted.name))
    results = [
        await _one(wanted, name in twice, request.validate_only, context)
        async for name, wanted in in_turns(once.items())
    ]
    return {"results": results}


async def _one(wanted: Any, twice: bool, validate_only: bool, context: Context) -> Fields:
    try:
        if twice:
            raise ApiError(ErrorCode.invalid_request, "Duplicate topic name.")
        context.access.require(Operation.ALTER, ResourceType.TOPIC, wanted.name)
        _check(wanted, context)
        if not validate_only:
            await context.broker.topics.alter(wanted.name, partition_count=wanted.count)
    except LogMQError as error:
        return {"name": wanted.name, **failure(error)}
    return {"name": wanted.name, **SUCCESS}


def _check(wanted: Any, context: Context) -> None:
    """Check the new partition count and the assignments.

    Raises: UnknownTopic, InvalidTopicName, InternalTopic, InvalidPartitionCount, ApiError.
    """
    topic = context.broker.topics.get(wanted.name)
    if topic.internal:
        raise InternalTopic(topic.name)
    before = topic.partition_count
    if wanted.count == before:
        raise ApiError(ErrorCode.invalid_partitions, f"Topic already has {before} partition(s).")
    if wanted.count < before:
        raise ApiError(
            ErrorCode.invalid_partitions,
            f"The topic {topic.name} has {before} partition(s), and cannot shrink to {wanted.count}.",
        )
    if wanted.count > PARTITION_COUNT_MAX:
        raise InvalidPartitionCount(wanted.count, f"a topic has 1 to {PARTITION_COUNT_MAX} partitions")
    if wanted.assignments is None:
        return
    if len(wanted.assignments) != wanted.count - before:
        raise ApiError(
            ErrorCode.invalid_replica_assignment,
            f"{wanted.count - before} partition(s) would be added, {len(wanted.assignments)} are assigned.",
        )
    for assignment in wanted.assignments:
        check_assignment(assignment.broker_ids, context)
