"""CreateTopics (19): create topics with partitions and settings; with `validate_only` only check the request.

Source: KIP-4, KIP-464 (-1 for defaults), KIP-525 (new topics are described), KIP-516 (ids).
"""

from __future__ import annotations

from typing import Any

from kio.schema.errors import ErrorCode

from logmq.config.ignored_settings import parse_overrides
from logmq.errors import LogMQError
from logmq.limits import ADMIN_ITEMS_MAX
from logmq.model import Format
from logmq.protocols.kafka import configs
from logmq.protocols.kafka.context import Context
from logmq.protocols.kafka.errors import ApiError
from logmq.protocols.kafka.items import SUCCESS, by_key, failure, too_many
from logmq.protocols.kafka.messages import Fields
from logmq.protocols.kafka.topic_ids import NO_ID, topic_id
from logmq.security.access import Operation, ResourceType
from logmq.turns import in_turns

DEFAULT = -1


async def handle(request: Any, context: Context) -> Fields:
    """Create one topic after another. One that fails does not affect the others."""
    once, twice = await by_key(request.topics, lambda wanted: str(wanted.name))
    topics = [
        await _one(wanted, twice, request.validate_only, context)
        if number < ADMIN_ITEMS_MAX
        else _refused(wanted, too_many())
        async for number, wanted in in_turns(enumerate(once.values()))
    ]
    return {"topics": topics}


async def _one(wanted: Any, twice: set[str], validate_only: bool, context: Context) -> Fields:
    try:
        if wanted.name in twice:
            raise ApiError(ErrorCode.invalid_request, "Duplicate topic name.")
        context.access.require_create(wanted.name)
        overrides = _overrides(wanted)
        partition_count = _partition_count(wanted, context)
        if validate_only:
            count, _ = context.broker.topics.check_new(wanted.name, partition_count, overrides)
            made_id, described = NO_ID, configs.describe_new_topic(parse_overrides(overrides), context.config)
        else:
            topic = await context.broker.topics.create(
                wanted.name, format=Format.BATCH, partition_count=partition_count, overrides=overrides
            )
            made_id, count = topic_id(topic), topic.partition_count
            described = configs.describe_topic(topic, context.config)
    except LogMQError as error:
        return _refused(wanted, error)
    made = {"name": wanted.name, "topic_id": made_id, **SUCCESS}
    if not context.access.may(Operation.DESCRIBE_CONFIGS, ResourceType.TOPIC, wanted.name):
        return {**made, "configs": (), "topic_config_error_code": ErrorCode.topic_authorization_failed.value}
    return {**made, "num_partitions": count, "replication_factor": 1, "configs": described}


def _refused(wanted: Any, error: LogMQError) -> Fields:
    return {"name": wanted.name, "topic_id": NO_ID, "configs": None, **failure(error)}


def _overrides(wanted: Any) -> dict[str, str]:
    missing = [config.name for config in wanted.configs if config.value is None]
    if missing:
        raise ApiError(ErrorCode.invalid_config, f"These settings need a value: {', '.join(missing)}")
    return {config.name: config.value for config in wanted.configs}


def _partition_count(wanted: Any, context: Context) -> int | None:
    """The requested number of partitions; None for the default. Raises: ApiError."""
    if wanted.assignments:
        return _assigned_count(wanted, context)
    if wanted.replication_factor == 0 or wanted.replication_factor < DEFAULT:
        raise ApiError(
            ErrorCode.invalid_replication_factor,
            "Use a replication factor of 1 or more, or -1 for the default.",
        )
    # In a cluster the object store replicates. The factor has no effect, but many programs ask for 3.
    if wanted.replication_factor > (broker_count := len(context.nodes)):
        raise ApiError(
            ErrorCode.invalid_replication_factor,
            f"The replication factor {wanted.replication_factor} exceeds the number of brokers, {broker_count}.",
        )
    if wanted.num_partitions == 0 or wanted.num_partitions < DEFAULT:
        raise ApiError(
            ErrorCode.invalid_partitions,
            "Use 1 or more partitions, or -1 for the default.",
        )
    return None if wanted.num_partitions == DEFAULT else int(wanted.num_partitions)


def _assigned_count(wanted: Any, context: Context) -> int:
    if wanted.replication_factor != DEFAULT or wanted.num_partitions != DEFAULT:
        raise ApiError(
            ErrorCode.invalid_request,
            "With assignments, partition count and replication factor must be -1.",
        )
    indexes = sorted(one.partition_index for one in wanted.assignments)
    if indexes != list(range(len(indexes))):
        raise ApiError(ErrorCode.invalid_replica_assignment, "Number the assigned partitions from 0, without gaps.")
    for one in wanted.assignments:
        check_assignment(one.broker_ids, context)
    return len(indexes)


def check_assignment(broker_ids: Any, context: Context) -> None:
    """Check that a partition is assigned to this broker. A cluster accepts no assignments. Raises: ApiError."""
    ours, wanted = context.node.node_id, list(map(int, broker_ids))
    if not context.broker.alone:
        raise ApiError(
            ErrorCode.invalid_replica_assignment,
            f"A cluster places partitions itself, not on {wanted}: leave that out.",
        )
    if wanted != [ours]:
        raise ApiError(ErrorCode.invalid_replica_assignment, f"The only broker is {ours}, not {wanted}.")
