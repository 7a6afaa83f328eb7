"""Looking up offsets in a partition's log. The offsets that groups commit are in `group_offsets`."""

from __future__ import annotations

from collections.abc import Sequence
from itertools import islice
from typing import TYPE_CHECKING

from kio.schema.errors import ErrorCode

from logmq.broker.broker import BrokerCore
from logmq.errors import LogMQError, UnknownPartition, UnknownTopic
from logmq.model import TopicPartition
from logmq.protocols.kafka.context import KafkaContext
from logmq.protocols.kafka.errors import UnknownTime, check_epoch, code_of
from logmq.protocols.kafka.messages import Fields
from logmq.runtime.turns import Turns
from logmq.security.access import Operation, ResourceType
from logmq.storage.epochs import EpochEnd
from logmq.storage.prefetching import look_up_all

if TYPE_CHECKING:
    from logmq.protocols.kafka import requests

_LATEST = -1
_EARLIEST = -2
_LARGEST_TIME = -3
"""KIP-734."""
_EARLIEST_LOCAL = -4
"""KIP-405. All records are local."""
_STARTS = frozenset({_EARLIEST, _EARLIEST_LOCAL})
_REMOTE = frozenset({-5, -6})
"""The last record in remote storage and the first that waits for it (KIP-1005, KIP-1023): there is none."""
_READ_COMMITTED = 1

_UNDEFINED = EpochEnd(-1, -1)


# -- ListOffsets -------------------------------------------------------------------------------------------------------


async def list_offsets(request: requests.ListOffsets, context: KafkaContext) -> Fields:
    """Return the first or the last offset of partitions, or the first one at or after a time."""
    committed_only = getattr(request, "isolation_level", 0) == _READ_COMMITTED
    requested: Sequence[requests.ListOffsetsTopic] = request.topics
    turns = Turns()
    asked = [(topic.name, one) async for topic in turns.over(requested) for one in topic.partitions]
    sync_error = await _sync_ends(asked, context) if context.broker.has_sync_interval else None
    results = await look_up_all(
        context.broker.records, asked, lambda pair: _list_offset(*pair, committed_only, sync_error, context)
    )
    found = iter(results)
    topics: list[Fields] = [
        {"name": topic.name, "partitions": list(islice(found, len(topic.partitions)))}
        async for topic in turns.over(requested)
    ]
    return {"topics": topics}


async def _sync_ends(
    asked: Sequence[tuple[str, requests.ListOffsetsPartition]], context: KafkaContext
) -> LogMQError | None:
    """Sync once for the whole request, and return any error. Clients compare their receipts with the ends."""
    partitions = [
        TopicPartition(topic, one.partition_index)
        async for topic, one in Turns().over(asked)
        if one.timestamp not in _STARTS and context.access.may(Operation.DESCRIBE, ResourceType.TOPIC, topic)
    ]
    try:
        await context.broker.sync_acknowledged(partitions)
    except LogMQError as error:
        return error
    return None


async def _list_offset(
    topic: str,
    requested: requests.ListOffsetsPartition,
    committed_only: bool,
    sync_error: LogMQError | None,
    context: KafkaContext,
) -> Fields:
    partition = TopicPartition(topic, requested.partition_index)
    code, offset, timestamp, epoch = ErrorCode.none, -1, -1, -1
    try:
        context.access.require(Operation.DESCRIBE, ResourceType.TOPIC, topic)
        if sync_error is not None and requested.timestamp not in _STARTS:
            raise sync_error.with_traceback(None)
        bounds = context.broker.records.bounds(partition)
        context.broker.check_leader(partition)
        check_epoch(getattr(requested, "current_leader_epoch", -1), context.broker.epochs.current)
        if requested.timestamp == _LATEST:
            offset = bounds.last_stable_offset if committed_only else bounds.high_watermark
        elif requested.timestamp in _STARTS:
            offset = bounds.log_start_offset
        elif requested.timestamp not in _REMOTE:
            offset, timestamp = await _by_time(partition, requested.timestamp, context)
            if committed_only and offset >= context.broker.records.bounds(partition).last_stable_offset:
                offset = timestamp = -1
        epoch = context.broker.epochs.current
    except LogMQError as error:
        code = code_of(error)
    return {
        "partition_index": requested.partition_index,
        "error_code": code,
        "timestamp": timestamp,
        "offset": offset,
        "leader_epoch": epoch,
    }


async def _by_time(partition: TopicPartition, timestamp: int, context: KafkaContext) -> tuple[int, int]:
    """The offset and the time of the first record at or after a time, or of the first one with the largest time."""
    if timestamp == _LARGEST_TIME:
        return await context.broker.find_largest_timestamp(partition)
    if timestamp < 0:
        raise UnknownTime(timestamp)
    return await context.broker.find_timestamp(partition, timestamp)


# -- OffsetForLeaderEpoch ----------------------------------------------------------------------------------------------


async def offset_for_leader_epoch(request: requests.OffsetForLeaderEpoch, context: KafkaContext) -> Fields:
    """Return the end offset of a leader epoch, by which clients detect a truncated log.

    Source: KIP-101, KIP-279, KIP-320.
    """
    topics, turns = [], Turns()
    for topic in request.topics:
        requested: Sequence[requests.LeaderEpochPartition] = topic.partitions
        partitions = [_epoch_end(topic.topic, one, context) async for one in turns.over(requested)]
        topics.append({"topic": topic.topic, "partitions": partitions})
    return {"topics": topics}


def _epoch_end(topic: str, requested: requests.LeaderEpochPartition, context: KafkaContext) -> Fields:
    code, end = ErrorCode.none, _UNDEFINED
    try:
        context.access.require(Operation.DESCRIBE, ResourceType.TOPIC, topic)
        end = _find_end(TopicPartition(topic, requested.partition), requested, context.broker)
    except LogMQError as error:
        code = code_of(error)
    return {"error_code": code, "partition": requested.partition, "leader_epoch": end.epoch, "end_offset": end.offset}


def _find_end(partition: TopicPartition, requested: requests.LeaderEpochPartition, broker: BrokerCore) -> EpochEnd:
    epoch, epochs = requested.leader_epoch, broker.epochs
    try:
        topic = broker.topics.check_partition(partition)
    except UnknownTopic, UnknownPartition:
        if epochs.is_before_loss(epoch):  # tells the Python client a lost topic from a deleted one
            return EpochEnd(0, 0)
        raise
    broker.check_leader(partition)
    check_epoch(requested.current_leader_epoch, epochs.current)
    if not 0 <= epoch <= epochs.current:
        return _UNDEFINED
    end = epochs.end_of(epoch, topic, partition.index)
    return end or EpochEnd(epoch, broker.records.bounds(partition).high_watermark)
