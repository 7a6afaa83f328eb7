"""DescribeQuorum (55): the controllers of the cluster. Any broker can change topics; the first is shown as the leader.

Kafka keeps its metadata in a log that the controllers vote on. Here they are in SQLite or etcd, so its offsets are 0.
Source: KIP-595, KIP-836, KIP-853.
"""

from __future__ import annotations

from typing import Any

from kio.schema.errors import ErrorCode

from logmq.errors import LogMQError
from logmq.protocols.kafka.context import LEADER_EPOCH, Context
from logmq.protocols.kafka.errors import ApiError
from logmq.protocols.kafka.items import SUCCESS, failure
from logmq.protocols.kafka.messages import Fields
from logmq.protocols.kafka.topic_ids import NO_ID
from logmq.security.access import Operation, ResourceType
from logmq.turns import Turns

_METADATA = ("__cluster_metadata", 0)
_NOBODY: Fields = {"leader_id": -1, "leader_epoch": -1, "high_watermark": -1, "current_voters": (), "observers": ()}


async def handle(request: Any, context: Context) -> Fields:
    """Describe the partition of the metadata, the only one with a quorum."""
    try:
        context.access.require(Operation.DESCRIBE, ResourceType.CLUSTER)
    except LogMQError as error:
        return {**failure(error), "topics": (), "nodes": ()}
    topics, turns = [], Turns()
    for topic in request.topics:
        partitions = []
        for one in topic.partitions:
            await turns.next()
            known = (topic.topic_name, one.partition_index) == _METADATA
            partitions.append({"partition_index": one.partition_index, **(_quorum(context) if known else _unknown())})
        topics.append({"topic_name": topic.topic_name, "partitions": partitions})
    nodes = [
        {"node_id": node.node_id, "listeners": [{"name": "CONTROLLER", "host": node.host, "port": node.port}]}
        for node in context.nodes
    ]
    return {**SUCCESS, "topics": topics, "nodes": nodes}


def _quorum(context: Context) -> Fields:
    leader_id, now_ms = context.broker.cluster.controller.node_id, context.clock.now_ms()
    replicas = [
        {
            "replica_id": node.node_id,
            "replica_directory_id": NO_ID,
            "log_end_offset": 0,
            "last_fetch_timestamp": now_ms,
            "last_caught_up_timestamp": now_ms,
        }
        for node in context.nodes
    ]
    return {
        **SUCCESS,
        "leader_id": leader_id,
        "leader_epoch": LEADER_EPOCH,
        "high_watermark": 0,
        "current_voters": replicas,
        "observers": (),
    }


def _unknown() -> Fields:
    return {**_NOBODY, **failure(ApiError(ErrorCode.unknown_topic_or_partition, "Only the metadata have a quorum."))}
