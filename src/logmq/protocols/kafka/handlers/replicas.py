"""The APIs with which Kafka's tools inspect and move replicas.

In LogMQ a partition has one replica, on its leader, and a broker has one data directory, so nothing is ever moved.
"""

from __future__ import annotations

import asyncio
import shutil
from collections.abc import Iterable, Iterator, Sequence
from typing import TYPE_CHECKING

from kio.schema.errors import ErrorCode

from logmq.errors import LogMQError
from logmq.model import TopicPartition
from logmq.protocols.kafka.context import KafkaContext
from logmq.protocols.kafka.errors import ApiError, code_of
from logmq.protocols.kafka.items import SUCCESS, failure
from logmq.protocols.kafka.messages import Fields
from logmq.runtime.turns import Turns, in_turns
from logmq.security.access import Operation, ResourceType

if TYPE_CHECKING:
    from logmq.protocols.kafka import requests

_UNKNOWN_SIZE = -1


# -- DescribeLogDirs ---------------------------------------------------------------------------------------------------


async def describe_log_dirs(request: requests.DescribeLogDirs, context: KafkaContext) -> Fields:
    """Return the data directory, and the size of each partition in it.

    Return the named partitions that exist; all partitions if none are named. Source: KIP-113, KIP-827.
    """
    try:
        context.access.require(Operation.DESCRIBE, ResourceType.CLUSTER)
    except LogMQError as error:
        return {"error_code": code_of(error), "results": ()}
    directory = str(context.config.data_dir.absolute())
    total, usable = await asyncio.to_thread(_disk_space, directory)
    result = {
        "error_code": ErrorCode.none,
        "log_dir": directory,
        "topics": await _sizes(_requested_partitions(request, context), context),
        "total_bytes": total,
        "usable_bytes": usable,
    }
    return {"error_code": ErrorCode.none, "results": (result,)}


def _disk_space(directory: str) -> tuple[int, int]:
    """The size of the file system and its free space, in bytes."""
    try:
        usage = shutil.disk_usage(directory)
    except OSError:
        return _UNKNOWN_SIZE, _UNKNOWN_SIZE
    return usage.total, usage.free


def _requested_partitions(request: requests.DescribeLogDirs, context: KafkaContext) -> Iterable[TopicPartition]:
    if request.topics is None:
        return (partition for topic in context.broker.topics for partition in topic.partitions())
    return _unique(TopicPartition(topic.topic, index) for topic in request.topics for index in topic.partitions)


def _unique(partitions: Iterable[TopicPartition]) -> Iterator[TopicPartition]:
    seen = set()
    for partition in partitions:
        if partition not in seen:
            seen.add(partition)
            yield partition


async def _sizes(partitions: Iterable[TopicPartition], context: KafkaContext) -> list[Fields]:
    by_topic: dict[str, list[Fields]] = {}
    async for partition in in_turns(partitions):
        try:
            size = context.broker.records.statistics(partition).size_bytes
            context.broker.check_leader(partition)
        except LogMQError:
            continue  # left out, as by Kafka
        found = {"partition_index": partition.index, "partition_size": size, "offset_lag": 0, "is_future_key": False}
        by_topic.setdefault(partition.topic, []).append(found)
    return [{"name": name, "partitions": found} for name, found in by_topic.items()]


# -- AlterReplicaLogDirs -----------------------------------------------------------------------------------------------


async def alter_replica_log_dirs(request: requests.AlterReplicaLogDirs, context: KafkaContext) -> Fields:
    """Move partitions to another directory. There is only one.

    Accept the directory of the broker for partitions that it has. Source: KIP-113.
    """
    directory = str(context.config.data_dir.absolute())
    by_topic: dict[str, list[Fields]] = {}
    turns = Turns()
    for log_dir in request.dirs:
        for topic in log_dir.topics:
            for index in topic.partitions:
                await turns.next()
                code = _move_result(TopicPartition(topic.name, index), log_dir.path == directory, context)
                by_topic.setdefault(topic.name, []).append({"partition_index": index, "error_code": code})
    results = [{"topic_name": name, "partitions": partitions} for name, partitions in by_topic.items()]
    return {"results": results}


def _move_result(partition: TopicPartition, is_data_dir: bool, context: KafkaContext) -> ErrorCode:
    try:
        context.access.require(Operation.ALTER, ResourceType.CLUSTER)
        if not is_data_dir:
            return ErrorCode.log_dir_not_found
        context.broker.topics.check_partition(partition)
        context.broker.check_leader(partition)
    except LogMQError as error:
        code = code_of(error)
        return code if code is ErrorCode.cluster_authorization_failed else ErrorCode.replica_not_available
    return ErrorCode.none


# -- AlterPartitionReassignments ---------------------------------------------------------------------------------------


async def alter_partition_reassignments(request: requests.AlterPartitionReassignments, context: KafkaContext) -> Fields:
    """Move partitions to other replicas. Source: KIP-455.

    A partition can only be assigned to where it is, which is not an error: programs that restore a saved assignment
    succeed on the broker that it was saved from.
    """
    response = {"allow_replication_factor_change": True}
    try:
        context.access.require(Operation.ALTER, ResourceType.CLUSTER)
    except LogMQError as error:
        return {**response, **failure(error), "responses": ()}
    topics, turns = [], Turns()
    for topic in request.topics:
        requested: Sequence[requests.ReassignedPartition] = topic.partitions
        partitions = [
            _reassign(TopicPartition(topic.name, one.partition_index), one.replicas, context)
            async for one in turns.over(requested)
        ]
        topics.append({"name": topic.name, "partitions": partitions})
    return {**response, **SUCCESS, "responses": topics}


def _reassign(partition: TopicPartition, replicas: tuple[int, ...] | None, context: KafkaContext) -> Fields:
    try:
        context.broker.topics.check_partition(partition)
        _check_replicas(partition, replicas, context)
    except LogMQError as error:
        return {"partition_index": partition.index, **failure(error)}
    return {"partition_index": partition.index, **SUCCESS}


def _check_replicas(partition: TopicPartition, replicas: tuple[int, ...] | None, context: KafkaContext) -> None:
    """Check that a partition is assigned to its leader alone. Raises: ApiError."""
    if replicas is None:
        raise ApiError(ErrorCode.no_reassignment_in_progress, "The partition is not being moved.")
    leader_id = context.leader_id(partition)
    if len(replicas) != 1 or replicas[0] != leader_id:
        raise ApiError(
            ErrorCode.invalid_replica_assignment, f"A partition has one replica, on its leader, which is {leader_id}."
        )


# -- ListPartitionReassignments ----------------------------------------------------------------------------------------


def list_partition_reassignments(_request: requests.ListPartitionReassignments, context: KafkaContext) -> Fields:
    """Return partitions that move to other replicas. There are none.

    Source: KIP-455.
    """
    try:
        context.access.require(Operation.DESCRIBE, ResourceType.CLUSTER)
    except LogMQError as error:
        return {**failure(error), "topics": ()}
    return {**SUCCESS, "topics": ()}


# -- ElectLeaders ------------------------------------------------------------------------------------------------------


async def elect_leaders(request: requests.ElectLeaders, context: KafkaContext) -> Fields:
    """Give partitions their preferred leader, which they always have.

    Answer that no election is needed. Without a list, for all partitions, that is an empty answer. Source: KIP-460.
    """
    try:
        context.access.require(Operation.ALTER, ResourceType.CLUSTER)
    except LogMQError as error:
        return {"error_code": code_of(error), "replica_election_results": ()}
    topics, turns = [], Turns()
    for topic in request.topic_partitions or ():
        partitions = [
            {"partition_id": index, **_election_result(TopicPartition(topic.topic, index), context)}
            async for index in turns.over(topic.partitions)
        ]
        topics.append({"topic": topic.topic, "partition_result": partitions})
    return {"error_code": ErrorCode.none, "replica_election_results": topics}


def _election_result(partition: TopicPartition, context: KafkaContext) -> Fields:
    try:
        context.broker.topics.check_partition(partition)
    except LogMQError as error:
        return failure(error)
    return failure(ApiError(ErrorCode.election_not_needed, "The partition has its preferred leader already."))
