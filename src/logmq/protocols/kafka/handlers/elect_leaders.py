"""ElectLeaders (43): give partitions their preferred leader, which they always have. Source: KIP-460."""

from __future__ import annotations

from typing import Any

from kio.schema.errors import ErrorCode

from logmq.errors import LogMQError
from logmq.model import TopicPartition
from logmq.protocols.kafka.context import Context
from logmq.protocols.kafka.errors import ApiError, code_of
from logmq.protocols.kafka.items import failure
from logmq.protocols.kafka.messages import Fields
from logmq.security.access import Operation, ResourceType
from logmq.turns import Turns


async def handle(request: Any, context: Context) -> Fields:
    """Answer that no election is needed. Without a list, for all partitions, that is an empty answer."""
    try:
        context.access.require(Operation.ALTER, ResourceType.CLUSTER)
    except LogMQError as error:
        return {"error_code": code_of(error), "replica_election_results": ()}
    topics, turns = [], Turns()
    for topic in request.topic_partitions or ():
        partitions = [
            {"partition_id": index, **_result(TopicPartition(topic.topic, index), context)}
            async for index in turns.over(topic.partitions)
        ]
        topics.append({"topic": topic.topic, "partition_result": partitions})
    return {"error_code": ErrorCode.none, "replica_election_results": topics}


def _result(partition: TopicPartition, context: Context) -> Fields:
    try:
        context.broker.topics.check_partition(partition)
    except LogMQError as error:
        return failure(error)
    return failure(ApiError(ErrorCode.election_not_needed, "The partition has its preferred leader already."))
