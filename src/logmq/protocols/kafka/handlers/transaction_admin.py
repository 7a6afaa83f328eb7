"""Inspecting transactions and producers, and ending hanging transactions, as `kafka-transactions.sh` does."""

from __future__ import annotations

import asyncio
from collections.abc import Sequence
from datetime import UTC, datetime, timedelta
from itertools import groupby
from typing import TYPE_CHECKING

from kio.schema.errors import ErrorCode

from logmq.broker.groups.consumer.pattern import InvalidPattern, TopicPattern
from logmq.broker.transactions.ending import marker_append
from logmq.broker.transactions.transaction import NO_EPOCH, NO_PRODUCER, Phase, TransactionState
from logmq.errors import LogMQError
from logmq.model import TopicPartition
from logmq.protocols.kafka.context import KafkaContext
from logmq.protocols.kafka.errors import ApiError, code_of, group_code
from logmq.protocols.kafka.items import SUCCESS, failure
from logmq.protocols.kafka.messages import Fields
from logmq.records.markers import NO_SEQUENCE
from logmq.runtime.turns import Turns, in_turns
from logmq.security.access import Operation, ResourceType
from logmq.storage.calls import all_stored
from logmq.storage.engine import ProducerBatch, Role

if TYPE_CHECKING:
    from logmq.protocols.kafka import requests

_NO_DURATION = -1
_PHASES = frozenset(map(str, Phase))

_NEVER = datetime.fromtimestamp(0, UTC)

_NO_COORDINATOR_EPOCH = -1


# -- ListTransactions --------------------------------------------------------------------------------------------------


async def list_transactions(request: requests.ListTransactions, context: KafkaContext) -> Fields:
    """Return the transactional ids that this broker coordinates.

    Return those that match all filters, and that the client may describe. Source: KIP-664, KIP-994, KIP-1152.
    """
    coordinators = context.broker.transactions.coordinators
    if coordinators.is_loading or coordinators.damages():
        return _list_failure(ErrorCode.coordinator_load_in_progress)
    listed = await context.broker.transactions.listed(set(request.producer_id_filters))
    rows = [row async for row in in_turns(listed) if _matches_filters(row, request, context)]
    if expression := getattr(request, "transactional_id_pattern", None):
        try:
            rows = await asyncio.to_thread(_select_by_id, expression, rows)
        except InvalidPattern:
            return _list_failure(ErrorCode.invalid_regular_expression)
    states = [
        {"transactional_id": row.id, "producer_id": row.producer_id, "transaction_state": str(row.phase)}
        async for row in in_turns(rows)
    ]
    return {
        "error_code": ErrorCode.none,
        "unknown_state_filters": [name for name in request.state_filters if name not in _PHASES],
        "transaction_states": states,
    }


def _list_failure(code: ErrorCode) -> Fields:
    return {"error_code": code, "unknown_state_filters": (), "transaction_states": ()}


def _select_by_id(expression: str, rows: list[TransactionState]) -> list[TransactionState]:
    """The rows whose whole id matches a regular expression. Raises: InvalidPattern."""
    ids = [row.id for row in rows]
    pattern = TopicPattern(expression, alphabet=frozenset("".join(ids)))
    selected = pattern.select(ids)
    if pattern.is_exhausted:
        raise InvalidPattern(expression, "matching it takes too long")
    return [row for row in rows if row.id in selected]


def _matches_filters(row: TransactionState, request: requests.ListTransactions, context: KafkaContext) -> bool:
    if request.state_filters and str(row.phase) not in request.state_filters:
        return False
    duration_ms = getattr(request, "duration_filter", _NO_DURATION)
    if duration_ms >= 0 and (row.began_ms < 0 or context.clock.now_ms() - row.began_ms <= duration_ms):
        return False
    return context.access.may(Operation.DESCRIBE, ResourceType.TRANSACTIONAL_ID, row.id)


# -- DescribeTransactions ----------------------------------------------------------------------------------------------


async def describe_transactions(request: requests.DescribeTransactions, context: KafkaContext) -> Fields:
    """Return transactional ids and their current transactions.

    Return each id once, in the order of the request. Source: KIP-664.
    """
    states = [_describe_transaction(id, context) async for id in in_turns(dict.fromkeys(request.transactional_ids))]
    return {"transaction_states": states}


def _describe_transaction(id: str, context: KafkaContext) -> Fields:
    try:
        context.access.require(Operation.DESCRIBE, ResourceType.TRANSACTIONAL_ID, id)
        row = context.broker.transactions.of(id).describe(id)
    except LogMQError as error:
        return {
            "error_code": group_code(error),
            "transactional_id": id,
            "transaction_state": "",
            "transaction_timeout": timedelta(0),
            "transaction_start_time": _NEVER,
            "producer_id": NO_PRODUCER,
            "producer_epoch": NO_EPOCH,
            "topics": (),
        }
    visible = [
        one for one in sorted(row.partitions) if context.access.may(Operation.DESCRIBE, ResourceType.TOPIC, one.topic)
    ]
    return {
        "error_code": ErrorCode.none,
        "transactional_id": id,
        "transaction_state": str(row.phase),
        "transaction_timeout": timedelta(milliseconds=row.timeout_ms),
        "transaction_start_time": None if row.began_ms < 0 else datetime.fromtimestamp(row.began_ms / 1000, UTC),
        "producer_id": row.producer_id,
        "producer_epoch": row.epoch,
        "topics": [
            {"topic": topic, "partitions": [one.index for one in partitions]}
            for topic, partitions in groupby(visible, key=lambda one: one.topic)
        ],
    }


# -- DescribeProducers -------------------------------------------------------------------------------------------------


async def describe_producers(request: requests.DescribeProducers, context: KafkaContext) -> Fields:
    """Return the idempotent producers that partitions remember.

    Source: KIP-664.
    """
    topics, turns = [], Turns()
    seen: set[TopicPartition] = set()
    for topic in request.topics:
        partitions = [
            await _describe_producers_of(TopicPartition(topic.name, index), seen, context)
            async for index in turns.over(topic.partition_indexes)
        ]
        topics.append({"name": topic.name, "partitions": partitions})
    return {"topics": topics}


async def _describe_producers_of(partition: TopicPartition, seen: set[TopicPartition], context: KafkaContext) -> Fields:
    try:
        if partition in seen:  # a partition may have many producers, so repeating it would multiply the response
            raise ApiError(ErrorCode.invalid_request, "Each partition must appear at most once.")
        seen.add(partition)
        context.access.require(Operation.READ, ResourceType.TOPIC, partition.topic)
        context.broker.topics.check_partition(partition)
        context.broker.check_leader(partition)
        producers = await context.broker.records.producers(partition)
    except LogMQError as error:
        return {"partition_index": partition.index, "active_producers": (), **failure(error)}
    active = [
        {
            "producer_id": producer.producer_id,
            "producer_epoch": producer.epoch,
            "last_sequence": producer.last_sequence,
            "last_timestamp": producer.last_timestamp_ms,
            "coordinator_epoch": _NO_COORDINATOR_EPOCH,
            "current_txn_start_offset": producer.transaction_offset,
        }
        for producer in producers
    ]
    return {"partition_index": partition.index, "active_producers": active, **SUCCESS}


# -- WriteTxnMarkers ---------------------------------------------------------------------------------------------------


async def write_txn_markers(request: requests.WriteTxnMarkers, context: KafkaContext) -> Fields:
    """End hanging transactions in some partitions, on behalf of an administrator.

    Write a marker to each partition that has such a transaction. The broker's own coordinators do not use it.
    Source: KIP-98, KIP-664.
    """
    await context.catch_up()
    turns = Turns()
    markers: Sequence[requests.TxnMarker] = request.markers
    return {"markers": [await _write_markers(marker, context, turns) async for marker in turns.over(markers)]}


async def _write_markers(marker: requests.TxnMarker, context: KafkaContext, turns: Turns) -> Fields:
    """End one producer's transaction in each of the partitions that the request names for it."""
    requested: Sequence[requests.TxnMarkerTopic] = marker.topics
    topics = []
    async for topic in turns.over(requested):
        partitions = [
            {
                "partition_index": index,
                "error_code": await _write_marker(TopicPartition(topic.name, index), marker, context),
            }
            async for index in turns.over(topic.partition_indexes)
        ]
        topics.append({"name": topic.name, "partitions": partitions})
    return {"producer_id": marker.producer_id, "topics": topics}


async def _write_marker(partition: TopicPartition, marker: requests.TxnMarker, context: KafkaContext) -> ErrorCode:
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
