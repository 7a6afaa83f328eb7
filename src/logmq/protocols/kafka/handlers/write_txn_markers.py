"""WriteTxnMarkers (27): end hanging transactions in some partitions, on behalf of an administrator.

The broker's own coordinators do not use it. Source: KIP-98, KIP-664.
"""

from __future__ import annotations

from typing import Any

from kio.schema.errors import ErrorCode

from logmq.broker.transactions.ending import marker_append
from logmq.errors import LogMQError
from logmq.model import TopicPartition
from logmq.protocols.kafka.context import Context
from logmq.protocols.kafka.errors import code_of
from logmq.protocols.kafka.messages import Fields
from logmq.records.markers import NO_SEQUENCE
from logmq.security.access import Operation, ResourceType
from logmq.storage.calls import all_stored
from logmq.storage.engine import ProducerBatch, Role
from logmq.turns import Turns


async def handle(request: Any, context: Context) -> Fields:
    """Write a marker to each partition that has such a transaction."""
    turns = Turns()
    markers = [
        {
            "producer_id": marker.producer_id,
            "topics": [
                {
                    "name": topic.name,
                    "partitions": [
                        {
                            "partition_index": index,
                            "error_code": await _write(TopicPartition(topic.name, index), marker, context),
                        }
                        async for index in turns.over(topic.partition_indexes)
                    ],
                }
                async for topic in turns.over(marker.topics)
            ],
        }
        async for marker in turns.over(request.markers)
    ]
    return {"markers": markers}


async def _write(partition: TopicPartition, marker: Any, context: Context) -> ErrorCode:
    broker = context.broker
    try:
        context.access.require(Operation.ALTER, ResourceType.CLUSTER)
        broker.check_producible(partition, keyed=True)
        broker.check_leader(partition)
        if marker.producer_id not in broker.led.undecided(partition):
            return ErrorCode.none
        kind = Role.COMMIT if marker.transaction_result else Role.ABORT
        ending = ProducerBatch(marker.producer_id, marker.producer_epoch, NO_SEQUENCE, 1, int(kind))
        all_stored(await broker.led.append([marker_append(partition, ending, context.clock.now_ms())]))
    except LogMQError as error:
        return code_of(error)
    return ErrorCode.none
