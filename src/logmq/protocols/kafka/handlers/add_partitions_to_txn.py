"""AddPartitionsToTxn (24): the partitions that a producer is about to write to in its transaction.

Clients since Kafka 4 leave it out: the first records add their partition (produce.py). Source: KIP-98, KIP-890.
"""

from __future__ import annotations

from typing import Any

from kio.schema.errors import ErrorCode

from logmq.broker.transactions.coordinator import Identity
from logmq.errors import LogMQError
from logmq.model import TopicPartition
from logmq.protocols.kafka.context import Context
from logmq.protocols.kafka.errors import code_of, transaction_code
from logmq.protocols.kafka.messages import Fields
from logmq.security.access import Operation, ResourceType
from logmq.turns import Turns

_FENCED_SINCE = 2


async def handle(request: Any, context: Context) -> Fields:
    """Add all partitions, or none of them if one is wrong: the others get OPERATION_NOT_ATTEMPTED."""
    id, turns = request.v3_and_below_transactional_id, Turns()
    wanted = [
        TopicPartition(topic.name, index)
        async for topic in turns.over(request.v3_and_below_topics)
        for index in topic.partitions
    ]
    codes = {one: code async for one in turns.over(wanted) if (code := _refuse(one, context)) is not ErrorCode.none}
    rest = ErrorCode.operation_not_attempted if codes else await _add(request, id, wanted, context)
    topics = [
        {
            "name": topic.name,
            "results_by_partition": [
                {"partition_index": index, "partition_error_code": codes.get(TopicPartition(topic.name, index), rest)}
                for index in topic.partitions
            ],
        }
        async for topic in turns.over(request.v3_and_below_topics)
    ]
    return {"results_by_topic_v3_and_below": topics}


def _refuse(partition: TopicPartition, context: Context) -> ErrorCode:
    try:
        context.access.require(Operation.WRITE, ResourceType.TOPIC, partition.topic)
        context.broker.check_producible(partition, keyed=True)
    except LogMQError as error:
        return code_of(error)
    return ErrorCode.none


async def _add(request: Any, id: str, partitions: list[TopicPartition], context: Context) -> ErrorCode:
    producer = Identity(request.v3_and_below_producer_id, request.v3_and_below_producer_epoch)
    try:
        context.access.require(Operation.WRITE, ResourceType.TRANSACTIONAL_ID, id)
        await context.broker.transactions.of(id).add(id, producer, partitions)
    except LogMQError as error:
        return transaction_code(error, request, _FENCED_SINCE)
    return ErrorCode.none
