"""DescribeShareGroupOffsets (90), AlterShareGroupOffsets (91) and DeleteShareGroupOffsets (92): a group's queues as
Kafka's tools see them.

A partition's start offset is that of its oldest unfinished job, and its lag is the number of unfinished jobs.
Sources: KIP-932, KIP-1226.
"""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from typing import TYPE_CHECKING

from kio.schema.errors import ErrorCode

from logmq.broker.groups.coordinator import GroupCoordinator
from logmq.broker.groups.share.groups import ShareGroups
from logmq.errors import GroupHasMembers, LogMQError, OffsetOutOfRange, UnknownQueue
from logmq.model import Format, TopicMetadata, TopicPartition
from logmq.protocols.jobs import opening
from logmq.protocols.kafka.context import KafkaContext
from logmq.protocols.kafka.handlers.share_groups import find_share_group, group_failure
from logmq.protocols.kafka.items import SUCCESS
from logmq.protocols.kafka.messages import Fields
from logmq.protocols.kafka.plain import find_frame
from logmq.protocols.kafka.topic_ids import topic_id
from logmq.runtime.turns import Turns, in_turns
from logmq.security.access import Operation, ResourceType
from logmq.wire.jobs import PartitionProgress

if TYPE_CHECKING:
    from logmq.protocols.kafka import requests


def _identity(name: str, context: KafkaContext) -> Fields:
    """The name of a topic, and its id if it exists and the client may know that."""
    try:
        topic = context.broker.topics.get(name) if context.access.visible([name]) else None
    except LogMQError:
        topic = None
    return {"topic_name": name, "topic_id": None if topic is None else topic_id(topic)}


def _failure(error: LogMQError) -> Fields:
    if isinstance(error, GroupHasMembers):
        return {"error_code": ErrorCode.non_empty_group, "error_message": str(error)}
    return group_failure(error)


def _check_empty(name: str, coordinator: GroupCoordinator) -> None:
    """Raise GroupHasMembers if the share group has members."""
    if coordinator.groups_of(ShareGroups).has_members(name):
        raise GroupHasMembers(name)


# -- DescribeShareGroupOffsets -----------------------------------------------------------------------------------------


async def describe_offsets(request: requests.DescribeShareGroupOffsets, context: KafkaContext) -> Fields:
    """Return the start offset and the lag of these partitions, or of all that a group has queues for."""
    groups, turns = [], Turns()
    wanted: Sequence[requests.ShareOffsetsGroup] = request.groups
    async for group in turns.over({group.group_id: group for group in wanted}.values()):
        try:
            found = {**SUCCESS, "topics": await _describe_group(group, context, turns)}
        except LogMQError as error:
            found = {**group_failure(error), "topics": ()}
        groups.append({"group_id": group.group_id, **found})
    return {"groups": groups}


async def _describe_group(group: requests.ShareOffsetsGroup, context: KafkaContext, turns: Turns) -> list[Fields]:
    context.access.require(Operation.DESCRIBE, ResourceType.GROUP, group.group_id)
    context.broker.groups.of(group.group_id)  # only the coordinator answers
    reports = await context.broker.queues.reports(group.group_id)
    progress = {report.topic: {one.partition: one for one in report.partitions} for report in reports}
    wanted: Sequence[tuple[str, Sequence[int]]]
    if group.topics is None:
        wanted = [(name, list(progress[name])) for name in context.access.visible(progress)]
    else:
        wanted = [(topic.topic_name, topic.partitions) for topic in group.topics]
    topics: list[Fields] = []
    async for name, indexes in turns.over(wanted):
        known: Mapping[int, PartitionProgress] = {}
        try:
            context.access.require(Operation.DESCRIBE, ResourceType.TOPIC, name)
            outcome, known = SUCCESS, progress.get(name, {})
        except LogMQError as error:
            outcome = group_failure(error)
        partitions = [
            {**_progress(index, known.get(index), context.broker.epochs.current), **outcome}
            async for index in turns.over(indexes)
        ]
        topics.append({**_identity(name, context), "partitions": partitions})
    return topics


def _progress(index: int, progress: PartitionProgress | None, epoch: int) -> Fields:
    start, lag = (-1, -1) if progress is None else (progress.start_offset, progress.unfinished)
    return {"partition_index": index, "start_offset": start, "leader_epoch": epoch, "lag": lag}


# -- AlterShareGroupOffsets --------------------------------------------------------------------------------------------


async def alter_offsets(request: requests.AlterShareGroupOffsets, context: KafkaContext) -> Fields:
    """Let the queues of a group without members continue at these offsets. Durability: when it returns."""
    await context.catch_up()
    name, broker = request.group_id, context.broker
    try:
        context.access.require(Operation.READ, ResourceType.GROUP, name)
        coordinator = await broker.groups.find(name)
        if coordinator.exists(name):
            _check_empty(name, await find_share_group(name, context))
        topics = [await _alter_topic(name, topic, context) async for topic in in_turns(request.topics)]
    except LogMQError as error:
        return {**_failure(error), "responses": ()}
    return {**SUCCESS, "responses": topics, "group_id": name}


async def _alter_topic(group: str, wanted: requests.AlteredShareTopic, context: KafkaContext) -> Fields:
    """Set the offsets of a group's queue for one topic, and return that topic's part of the response.

    Raises: GroupHasMembers: workers of another protocol are at work.
    """
    offsets: dict[int, int] = {}
    outcomes: dict[int, Fields] = {}
    async for one in in_turns(wanted.partitions):
        try:
            context.access.require(Operation.READ, ResourceType.TOPIC, wanted.topic_name)
            partition = TopicPartition(wanted.topic_name, one.partition_index)
            topic = context.broker.topics.check_partition(partition)
            offsets[partition.index] = await _start_of(topic, partition, one.start_offset, context)
        except LogMQError as error:
            outcomes[one.partition_index] = group_failure(error)
    outcome = SUCCESS
    try:
        if offsets:
            async with opening(context.broker, context.security, context.session, group, wanted.topic_name):
                queues = context.broker.queues
                await queues.seek(group, wanted.topic_name, offsets, keeps_copies_in=offsets, is_kafka=True)
    except GroupHasMembers:
        raise
    except LogMQError as error:
        outcome = group_failure(error)
    outcomes.update(dict.fromkeys(offsets, outcome))
    partitions = [{"partition_index": index, **fields} for index, fields in outcomes.items()]
    return {**_identity(wanted.topic_name, context), "partitions": partitions}


async def _start_of(topic: TopicMetadata, partition: TopicPartition, offset: int, context: KafkaContext) -> int:
    """The queue's offset for the one that a Kafka client names. Raises: OffsetOutOfRange, Unavailable."""
    broker = context.broker
    await broker.sync_acknowledged([partition])
    await broker.refresh_bounds([partition])
    bounds = broker.records.bounds(partition)
    if not 0 <= offset <= bounds.high_watermark:
        raise OffsetOutOfRange(offset, bounds.log_start_offset, bounds.high_watermark)
    if topic.format is Format.PLAIN and bounds.log_start_offset < offset < bounds.high_watermark:
        return await find_frame(broker, partition, offset)
    return offset


# -- DeleteShareGroupOffsets -------------------------------------------------------------------------------------------


async def delete_offsets(request: requests.DeleteShareGroupOffsets, context: KafkaContext) -> Fields:
    """Delete the queues of a group without members for these topics. Durability: when it returns."""
    await context.catch_up()
    name = request.group_id
    try:
        context.access.require(Operation.DELETE, ResourceType.GROUP, name)
        _check_empty(name, await find_share_group(name, context))
        names = dict.fromkeys([topic.topic_name for topic in request.topics])
        topics = [await _delete_topic(name, topic, context) async for topic in in_turns(names)]
    except LogMQError as error:
        return {**_failure(error), "responses": ()}
    return {**SUCCESS, "responses": topics, "group_id": name}


async def _delete_topic(group: str, topic: str, context: KafkaContext) -> Fields:
    """Delete a group's queue for one topic, and return that topic's part of the response.

    Raises: GroupHasMembers: workers of another protocol are at work.
    """
    outcome = SUCCESS
    try:
        context.access.require(Operation.READ, ResourceType.TOPIC, topic)
        if topic not in context.broker.queue_registry.of_group(group):
            raise UnknownQueue(group, topic)
        await context.broker.queues.delete(group, topic)
    except GroupHasMembers:
        raise
    except LogMQError as error:
        outcome = group_failure(error)
    return {**_identity(topic, context), **outcome}
