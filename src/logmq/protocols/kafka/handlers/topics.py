"""Creating and deleting topics, adding partitions and deleting records."""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from contextlib import suppress
from typing import TYPE_CHECKING
from uuid import UUID

from kio.schema.errors import ErrorCode

from logmq.config.ignored_settings import parse_overrides
from logmq.errors import Damaged, InternalTopic, InvalidPartitionCount, LogMQError, OffsetOutOfRange, TopicNotAuthorized
from logmq.limits import ADMIN_ITEMS_MAX, PARTITION_COUNT_MAX
from logmq.model import Format, TopicPartition
from logmq.protocols.kafka import configs
from logmq.protocols.kafka.context import KafkaContext
from logmq.protocols.kafka.errors import ApiError, code_of
from logmq.protocols.kafka.items import SUCCESS, by_key, failure, too_many
from logmq.protocols.kafka.messages import Fields
from logmq.protocols.kafka.plain import find_converted_frame, find_frame
from logmq.protocols.kafka.topic_ids import NO_ID, find_name, topic_id
from logmq.runtime.turns import Turns, in_turns
from logmq.security.access import Operation, ResourceType

if TYPE_CHECKING:
    from logmq.protocols.kafka import requests

_USE_DEFAULT = -1

_HIGH_WATERMARK = -1


# -- CreateTopics ------------------------------------------------------------------------------------------------------


async def create_topics(request: requests.CreateTopics, context: KafkaContext) -> Fields:
    """Create topics with partitions and settings; with `validate_only` only check the request.

    Create one topic after another. One that fails does not affect the others. Source: KIP-4, KIP-464 (-1 for
    defaults), KIP-525 (new topics are described), KIP-516 (ids).
    """
    await context.catch_up()
    new_topics: Sequence[requests.NewTopic] = request.topics
    by_name, duplicates = await by_key(new_topics, lambda requested: str(requested.name))
    topics = [
        await _create_topic(requested, duplicates, request.validate_only, context)
        if number < ADMIN_ITEMS_MAX
        else _create_failure(requested, too_many())
        async for number, requested in in_turns(enumerate(by_name.values()))
    ]
    return {"topics": topics}


async def _create_topic(
    requested: requests.NewTopic, duplicates: set[str], validate_only: bool, context: KafkaContext
) -> Fields:
    try:
        if requested.name in duplicates:
            raise ApiError(ErrorCode.invalid_request, "Duplicate topic name.")
        context.access.require_create(requested.name)
        overrides = _overrides(requested)
        partition_count = _partition_count(requested, context)
        if validate_only:
            count, _ = context.broker.topics.check_new(requested.name, partition_count, overrides)
            new_id, described = NO_ID, configs.describe_new_topic(parse_overrides(overrides), context.config)
        else:
            topic = await context.broker.topics.create(
                requested.name, format=Format.BATCH, partition_count=partition_count, overrides=overrides
            )
            new_id, count = topic_id(topic), topic.partition_count
            described = configs.describe_topic(topic, context.config)
    except LogMQError as error:
        return _create_failure(requested, error)
    created = {"name": requested.name, "topic_id": new_id, **SUCCESS}
    if not context.access.may(Operation.DESCRIBE_CONFIGS, ResourceType.TOPIC, requested.name):
        return {**created, "configs": (), "topic_config_error_code": ErrorCode.topic_authorization_failed.value}
    return {**created, "num_partitions": count, "replication_factor": 1, "configs": described}


def _create_failure(requested: requests.NewTopic, error: LogMQError) -> Fields:
    return {"name": requested.name, "topic_id": NO_ID, "configs": None, **failure(error)}


def _overrides(requested: requests.NewTopic) -> dict[str, str]:
    missing = [config.name for config in requested.configs if config.value is None]
    if missing:
        raise ApiError(ErrorCode.invalid_config, f"These settings need a value: {', '.join(missing)}")
    return {config.name: config.value for config in requested.configs if config.value is not None}


def _partition_count(requested: requests.NewTopic, context: KafkaContext) -> int | None:
    """The requested number of partitions; None for the default. Raises: ApiError."""
    if requested.assignments:
        return _assigned_count(requested, context)
    if requested.replication_factor == 0 or requested.replication_factor < _USE_DEFAULT:
        raise ApiError(
            ErrorCode.invalid_replication_factor,
            "Use a replication factor of 1 or more, or -1 for the default.",
        )
    # In a cluster the object store replicates. The factor has no effect, but many programs ask for 3.
    if requested.replication_factor > (broker_count := len(context.nodes)):
        raise ApiError(
            ErrorCode.invalid_replication_factor,
            f"The replication factor {requested.replication_factor} exceeds the number of brokers, {broker_count}.",
        )
    if requested.num_partitions == 0 or requested.num_partitions < _USE_DEFAULT:
        raise ApiError(
            ErrorCode.invalid_partitions,
            "Use 1 or more partitions, or -1 for the default.",
        )
    return None if requested.num_partitions == _USE_DEFAULT else int(requested.num_partitions)


def _assigned_count(requested: requests.NewTopic, context: KafkaContext) -> int:
    if requested.replication_factor != _USE_DEFAULT or requested.num_partitions != _USE_DEFAULT:
        raise ApiError(
            ErrorCode.invalid_request,
            "With assignments, partition count and replication factor must be -1.",
        )
    indexes = sorted(one.partition_index for one in requested.assignments)
    if indexes != list(range(len(indexes))):
        raise ApiError(ErrorCode.invalid_replica_assignment, "Number the assigned partitions from 0, without gaps.")
    for one in requested.assignments:
        _check_assignment(one.broker_ids, context)
    return len(indexes)


def _check_assignment(broker_ids: Sequence[int], context: KafkaContext) -> None:
    """Check that a partition is assigned to this broker. A cluster accepts no assignments. Raises: ApiError."""
    ours, requested = context.node.node_id, list(map(int, broker_ids))
    if not context.broker.alone:
        raise ApiError(
            ErrorCode.invalid_replica_assignment,
            f"A cluster assigns partitions itself; remove the replica assignment {requested}.",
        )
    if requested != [ours]:
        raise ApiError(
            ErrorCode.invalid_replica_assignment,
            f"Cannot assign a partition to {requested}: the only broker is {ours}.",
        )


# -- CreatePartitions --------------------------------------------------------------------------------------------------


async def create_partitions(request: requests.CreatePartitions, context: KafkaContext) -> Fields:
    """Add partitions to topics.

    Source: KIP-195.
    """
    await context.catch_up()
    topics: Sequence[requests.NewPartitions] = request.topics
    by_name, duplicate = await by_key(topics, lambda requested: str(requested.name))
    results = [
        await _add_partitions(requested, name in duplicate, request.validate_only, context)
        async for name, requested in in_turns(by_name.items())
    ]
    return {"results": results}


async def _add_partitions(
    requested: requests.NewPartitions, duplicate: bool, validate_only: bool, context: KafkaContext
) -> Fields:
    try:
        if duplicate:
            raise ApiError(ErrorCode.invalid_request, "Duplicate topic name.")
        context.access.require(Operation.ALTER, ResourceType.TOPIC, requested.name)
        _check_new_count(requested, context)
        if not validate_only:
            await context.broker.topics.alter(requested.name, partition_count=requested.count)
    except LogMQError as error:
        return {"name": requested.name, **failure(error)}
    return {"name": requested.name, **SUCCESS}


def _check_new_count(requested: requests.NewPartitions, context: KafkaContext) -> None:
    """Check the new partition count and the assignments.

    Raises: UnknownTopic, InvalidTopicName, InternalTopic, InvalidPartitionCount, ApiError.
    """
    topic = context.broker.topics.get(requested.name)
    if topic.internal:
        raise InternalTopic(topic.name)
    before = topic.partition_count
    if requested.count == before:
        raise ApiError(ErrorCode.invalid_partitions, f"Topic already has {before} partition(s).")
    if requested.count < before:
        raise ApiError(
            ErrorCode.invalid_partitions,
            f"Cannot reduce topic {topic.name!r} from {before} partitions to {requested.count}.",
        )
    if requested.count > PARTITION_COUNT_MAX:
        raise InvalidPartitionCount(requested.count, f"a topic has 1 to {PARTITION_COUNT_MAX} partitions")
    if requested.assignments is None:
        return
    if len(requested.assignments) != requested.count - before:
        raise ApiError(
            ErrorCode.invalid_replica_assignment,
            f"Adding {requested.count - before} partition(s) needs as many assignments,"
            f" not {len(requested.assignments)}.",
        )
    for assignment in requested.assignments:
        _check_assignment(assignment.broker_ids, context)


# -- DeleteTopics ------------------------------------------------------------------------------------------------------


async def delete_topics(request: requests.DeleteTopics, context: KafkaContext) -> Fields:
    """Delete topics by name, from version 6 on also by id.

    Source: KIP-4, KIP-516.
    """
    await context.catch_up()
    requested: Mapping[tuple[str | None, UUID], object]
    if hasattr(request, "topics"):
        requested, duplicate = await by_key(request.topics, lambda one: (one.name, one.topic_id or NO_ID))
    else:
        requested, duplicate = await by_key(request.topic_names, lambda name: (name, NO_ID))
    responses = [await _delete_topic(*one, one in duplicate, context) async for one in in_turns(requested)]
    return {"responses": responses}


async def _delete_topic(name: str | None, requested_id: UUID, duplicate: bool, context: KafkaContext) -> Fields:
    try:
        if duplicate:
            raise ApiError(ErrorCode.invalid_request, "Duplicate topic name or id.")
        if name is not None and requested_id != NO_ID:
            raise ApiError(ErrorCode.invalid_request, "Give the topic's name or its id, not both.")
        if name is None:
            name = _name_of(requested_id, context)
        context.access.require(Operation.DELETE, ResourceType.TOPIC, name)
        topic = context.broker.topics.get(name)
        await context.broker.drop_topic(name)
    except LogMQError as error:
        if isinstance(error, TopicNotAuthorized) and requested_id != NO_ID:
            name = None if not context.access.may(Operation.DESCRIBE, ResourceType.TOPIC, name or "") else name
        return {"name": name, "topic_id": requested_id, **failure(error)}
    return {"name": name, "topic_id": topic_id(topic), **SUCCESS}


def _name_of(requested_id: UUID, context: KafkaContext) -> str:
    name = find_name(requested_id, context.broker.topics)
    if name is None:
        raise ApiError(ErrorCode.unknown_topic_id, "No topic has this id.")
    return name


# -- DeleteRecords -----------------------------------------------------------------------------------------------------


async def delete_records(request: requests.DeleteRecords, context: KafkaContext) -> Fields:
    """Delete the records of partitions up to an offset.

    Trim one partition after another. Durability: trimmed when this returns. Source: KIP-107.
    """
    await context.catch_up()
    topics, turns = [], Turns()
    for topic in request.topics:
        requested: Sequence[requests.DeleteRecordsPartition] = topic.partitions
        partitions = [
            await _delete_records_of(TopicPartition(topic.name, one.partition_index), one.offset, context)
            async for one in turns.over(requested)
        ]
        topics.append({"name": topic.name, "partitions": partitions})
    return {"topics": topics}


async def _delete_records_of(partition: TopicPartition, offset: int, context: KafkaContext) -> Fields:
    try:
        low_watermark = await _trim(partition, offset, context)
    except LogMQError as error:
        return {"partition_index": partition.index, "low_watermark": -1, "error_code": code_of(error)}
    return {"partition_index": partition.index, "low_watermark": low_watermark, "error_code": ErrorCode.none}


async def _trim(partition: TopicPartition, offset: int, context: KafkaContext) -> int:
    context.access.require(Operation.DELETE, ResourceType.TOPIC, partition.topic)
    topic = context.broker.check_producible(partition, keyed=True)
    if topic.settings.cleanup_policy == "compact":
        raise ApiError(ErrorCode.policy_violation, "cleanup.policy does not allow deleting records")
    context.broker.check_leader(partition)
    await context.broker.sync_acknowledged([partition])
    bounds = context.broker.records.bounds(partition)
    end = bounds.high_watermark
    if offset != _HIGH_WATERMARK and not 0 <= offset <= end:
        raise OffsetOutOfRange(offset, bounds.log_start_offset, end)
    is_plain = topic.format is Format.PLAIN
    if (is_plain or topic.has_byte_offsets) and bounds.log_start_offset < offset < end:
        find_start = find_frame if is_plain else find_converted_frame
        with suppress(Damaged, OffsetOutOfRange):  # then there is no record to keep
            start = await find_start(context.broker, partition, offset)  # it has its last byte's offset
            if start + 1 < offset:  # the second byte means "after this record", as in `plain.continuation`
                offset = start
    return await context.broker.trim(partition, end if offset == _HIGH_WATERMARK else offset)
