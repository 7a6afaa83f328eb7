"""The cluster as admin clients see it: its brokers, its controllers and the leaders of partitions."""

from __future__ import annotations

from collections.abc import Sequence
from typing import TYPE_CHECKING

from kio.schema.errors import ErrorCode

from logmq.errors import LogMQError
from logmq.limits import DESCRIBED_PARTITIONS_MAX
from logmq.model import TopicMetadata, TopicPartition
from logmq.protocols.kafka.context import KafkaContext
from logmq.protocols.kafka.errors import ApiError, code_of
from logmq.protocols.kafka.handlers.metadata import OPERATIONS_UNKNOWN, cluster_operations
from logmq.protocols.kafka.items import SUCCESS, failure
from logmq.protocols.kafka.messages import Fields
from logmq.protocols.kafka.topic_ids import NO_ID, topic_id
from logmq.runtime.turns import Turns, in_turns
from logmq.security.access import Operation, ResourceType

if TYPE_CHECKING:
    from logmq.protocols.kafka import requests

_BROKERS = 1
_CONTROLLERS = 2

_METADATA_PARTITION = ("__cluster_metadata", 0)
_NO_QUORUM: Fields = {"leader_id": -1, "leader_epoch": -1, "high_watermark": -1, "current_voters": (), "observers": ()}

_NO_LEADER = -1
_TURN_NAME_COUNT = 5_000
"""Names read before other clients get their turn, in some 2 ms."""


# -- DescribeCluster ---------------------------------------------------------------------------------------------------


def describe_cluster(request: requests.DescribeCluster, context: KafkaContext) -> Fields:
    """Return the cluster's id and its brokers.

    Return all brokers. There are no controller endpoints. Source: KIP-700, KIP-919 (endpoint types).
    """
    endpoint_type = getattr(request, "endpoint_type", _BROKERS)
    if endpoint_type != _BROKERS:
        known = endpoint_type == _CONTROLLERS
        code = ErrorCode.mismatched_endpoint_type if known else ErrorCode.unsupported_endpoint_type
        return _cluster_response(context, code, "only broker endpoints are supported", (), OPERATIONS_UNKNOWN)
    brokers = [
        {"broker_id": node.node_id, "host": node.host, "port": node.port, "rack": None, "is_fenced": False}
        for node in context.nodes
    ]
    operations = cluster_operations(context) if request.include_cluster_authorized_operations else OPERATIONS_UNKNOWN
    return _cluster_response(context, ErrorCode.none, None, brokers, operations)


def _cluster_response(
    context: KafkaContext, code: ErrorCode, message: str | None, brokers: Sequence[Fields], operations: int
) -> Fields:
    return {
        "error_code": code,
        "error_message": message,
        "endpoint_type": _BROKERS,
        "cluster_id": context.cluster_id,
        "controller_id": context.broker.cluster.controller.node_id,
        "brokers": brokers,
        "cluster_authorized_operations": operations,
    }


# -- DescribeQuorum ----------------------------------------------------------------------------------------------------


async def describe_quorum(request: requests.DescribeQuorum, context: KafkaContext) -> Fields:
    """Return the controllers of the cluster. Any broker can change topics; the first is shown as the leader.

    Describe the partition of the metadata, the only one with a quorum. Kafka keeps its metadata in a log that the
    controllers vote on. Here they are in SQLite or etcd, so its offsets are 0. Source: KIP-595, KIP-836, KIP-853.
    """
    try:
        context.access.require(Operation.DESCRIBE, ResourceType.CLUSTER)
    except LogMQError as error:
        return {**failure(error), "topics": (), "nodes": ()}
    topics, turns = [], Turns()
    for topic in request.topics:
        partitions = []
        for one in topic.partitions:
            await turns.next()
            known = (topic.topic_name, one.partition_index) == _METADATA_PARTITION
            partitions.append(
                {"partition_index": one.partition_index, **(_quorum(context) if known else _unknown_quorum())}
            )
        topics.append({"topic_name": topic.topic_name, "partitions": partitions})
    nodes = [
        {"node_id": node.node_id, "listeners": [{"name": "CONTROLLER", "host": node.host, "port": node.port}]}
        for node in context.nodes
    ]
    return {**SUCCESS, "topics": topics, "nodes": nodes}


def _quorum(context: KafkaContext) -> Fields:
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
        "leader_epoch": context.broker.epochs.current,
        "high_watermark": 0,
        "current_voters": replicas,
        "observers": (),
    }


def _unknown_quorum() -> Fields:
    return {
        **_NO_QUORUM,
        **failure(
            ApiError(ErrorCode.unknown_topic_or_partition, "Only partition 0 of __cluster_metadata has a quorum.")
        ),
    }


# -- DescribeTopicPartitions -------------------------------------------------------------------------------------------


async def describe_topic_partitions(request: requests.DescribeTopicPartitions, context: KafkaContext) -> Fields:
    """Return topics and their partitions, page by page. Source: KIP-966.

    Topics are sorted by name. If the limit truncates the response, its cursor is the partition where the next
    request continues.
    """
    first_topic, first_partition = _cursor(request.cursor)
    remaining = max(1, min(request.response_partition_limit, DESCRIBED_PARTITIONS_MAX))
    # A dictionary keeps their order: most clients have sorted them, and then sorting them again takes no time.
    names: dict[str, None] = {topic.name: None async for topic in in_turns(request.topics, _TURN_NAME_COUNT)}
    if not names:
        await context.broker.refresh_topics()
        names = dict.fromkeys(context.access.visible(topic.name for topic in context.broker.topics))
    described: list[Fields] = []
    async for name in in_turns(sorted([name for name in names if name >= first_topic])):
        if not remaining:
            return _page(described, {"topic_name": name, "partition_index": 0})
        try:
            context.access.require(Operation.DESCRIBE, ResourceType.TOPIC, name)
            topic = context.broker.topics.get(name)
        except LogMQError as error:
            described.append(_topic_failure(name, code_of(error)))
            continue
        start = first_partition if name == first_topic else 0
        end = min(start + remaining, topic.partition_count)
        described.append(_describe_topic(topic, range(start, end), context))
        if end < topic.partition_count:
            return _page(described, {"topic_name": name, "partition_index": end})
        remaining -= max(0, end - start)
    return _page(described, None)


def _cursor(cursor: requests.Cursor | None) -> tuple[str, int]:
    return ("", 0) if cursor is None else (cursor.topic_name, max(0, cursor.partition_index))


def _page(topics: list[Fields], cursor: Fields | None) -> Fields:
    return {"topics": topics, "next_cursor": cursor}


def _topic_failure(name: str, code: ErrorCode) -> Fields:
    return {"error_code": code, "name": name, "topic_id": NO_ID, "is_internal": False, "partitions": ()}


def _describe_topic(topic: TopicMetadata, indexes: range, context: KafkaContext) -> Fields:
    return {
        "error_code": ErrorCode.none,
        "name": topic.name,
        "topic_id": topic_id(topic),
        "is_internal": topic.internal,
        "partitions": [_describe_partition(TopicPartition(topic.name, index), context) for index in indexes],
        "topic_authorized_operations": context.access.operations(ResourceType.TOPIC, topic.name),
    }


def _describe_partition(partition: TopicPartition, context: KafkaContext) -> Fields:
    leader_id = context.leader_id(partition)
    replicas = () if leader_id is None else (leader_id,)
    return {
        "error_code": ErrorCode.leader_not_available if leader_id is None else ErrorCode.none,
        "partition_index": partition.index,
        "leader_id": _NO_LEADER if leader_id is None else leader_id,
        "leader_epoch": context.broker.epochs.current,
        "replica_nodes": replicas,
        "isr_nodes": replicas,
        "eligible_leader_replicas": (),
        "last_known_elr": (),
        "offline_replicas": (),
    }
