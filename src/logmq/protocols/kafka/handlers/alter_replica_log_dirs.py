"""AlterReplicaLogDirs (34): move partitions to another directory. There is only one. Source: KIP-113."""

from __future__ import annotations

from typing import Any

from kio.schema.errors import ErrorCode

from logmq.errors import LogMQError
from logmq.model import TopicPartition
from logmq.protocols.kafka.context import Context
from logmq.protocols.kafka.errors import code_of
from logmq.protocols.kafka.messages import Fields
from logmq.security.access import Operation, ResourceType
from logmq.turns import Turns


async def handle(request: Any, context: Context) -> Fields:
    """Accept the directory of the broker for partitions that it has."""
    directory = str(context.config.data_dir.absolute())
    by_topic: dict[str, list[Fields]] = {}
    turns = Turns()
    for wanted in request.dirs:
        for topic in wanted.topics:
            for index in topic.partitions:
                await turns.next()
                code = _code(TopicPartition(topic.name, index), wanted.path == directory, context)
                by_topic.setdefault(topic.name, []).append({"partition_index": index, "error_code": code})
    results = [{"topic_name": name, "partitions": partitions} for name, partitions in by_topic.items()]
    return {"results": results}


def _code(partition: TopicPartition, is_ours: bool, context: Context) -> ErrorCode:
    try:
        context.access.require(Operation.ALTER, ResourceType.CLUSTER)
        if not is_ours:
            return ErrorCode.log_dir_not_found
        context.broker.topics.check_partition(partition)
        context.broker.check_leader(partition)
    except LogMQError as error:
        code = code_of(error)
        return code if code is ErrorCode.cluster_authorization_failed else ErrorCode.replica_not_available
    return ErrorCode.none
