"""The committed offsets of groups: committing them, also in a transaction, fetching and deleting them."""

from __future__ import annotations

from collections.abc import Awaitable, Callable, Collection, Iterable, Mapping, Sequence
from contextlib import suppress
from functools import partial
from itertools import groupby
from typing import TYPE_CHECKING, NamedTuple
from uuid import UUID

from kio.schema.errors import ErrorCode
from msgspec.structs import replace

from logmq.broker.broker import BrokerCore
from logmq.broker.groups.caller import Caller
from logmq.broker.groups.classic.member import NO_GENERATION
from logmq.broker.groups.consumer.groups import ConsumerGroups
from logmq.broker.groups.entries import NO_LEADER_EPOCH, StoredOffset, undecided
from logmq.broker.groups.refusal import GroupRefusal
from logmq.broker.transactions.transaction import ProducerIdentity
from logmq.errors import InvalidTransactionState, LogMQError, TransactionFenced
from logmq.limits import OFFSET_METADATA_SIZE_MAX
from logmq.model import Format, TopicPartition
from logmq.protocols.kafka.context import KafkaContext
from logmq.protocols.kafka.errors import group_code, refusal_code
from logmq.protocols.kafka.messages import Fields
from logmq.protocols.kafka.plain import continuation, continuation_after_conversion
from logmq.protocols.kafka.topic_ids import name_of, topic_id
from logmq.runtime.turns import Turns
from logmq.security.access import Operation, ResourceType

if TYPE_CHECKING:
    from logmq.protocols.kafka import requests

type Commit = Callable[[dict[TopicPartition, StoredOffset], KafkaContext], Awaitable[ErrorCode]]
"""Stores offsets for the group that a request names."""

_ABORTABLE_SINCE = 4
_ADDS_GROUP_SINCE = 5
_MEMBER_CODES_SINCE = 6
_MEMBER_EPOCH_SINCE = 9


# -- OffsetCommit ------------------------------------------------------------------------------------------------------


async def offset_commit(request: requests.OffsetCommit, context: KafkaContext) -> Fields:
    """Store the offsets that a group has reached. Answered when they are durable.

    Store the offsets of a request in one commit, except for partitions with errors.
    """
    return await _store_offsets(request, context, partial(_commit, request))


async def _store_offsets(
    request: requests.OffsetCommit | requests.TxnOffsetCommit, context: KafkaContext, commit: Commit
) -> Fields:
    """Collect the offsets in a request, call `commit`, and report the result for each partition."""
    requested: Sequence[requests.OffsetCommitTopic | requests.TxnOffsetCommitTopic] = request.topics
    now_ms = context.clock.now_ms()
    offsets: dict[TopicPartition, StoredOffset] = {}
    codes: list[list[ErrorCode]] = []
    turns = Turns()
    async for topic in turns.over(requested):
        name = name_of(topic, context.broker.topics)
        if name is None:
            codes.append([ErrorCode.unknown_topic_id] * len(topic.partitions))
        else:
            partitions: Sequence[requests.CommitPartition] = topic.partitions
            codes.append([_collect_offset(offsets, name, one, now_ms, context) async for one in turns.over(partitions)])
    code = await commit(offsets, context)
    topics = []
    async for topic, topic_codes in turns.over(zip(requested, codes, strict=True)):
        indexes = [one.partition_index for one in topic.partitions]
        results = [
            # An error of the whole request is more useful to a client than one of a partition.
            {"partition_index": index, "error_code": own if code is ErrorCode.none else code}
            for index, own in zip(indexes, topic_codes, strict=True)
        ]
        topics.append(
            {"name": getattr(topic, "name", None), "topic_id": getattr(topic, "topic_id", None), "partitions": results}
        )
    return {"topics": topics}


def _collect_offset(
    offsets: dict[TopicPartition, StoredOffset],
    topic: str,
    one: requests.CommitPartition,
    now_ms: int,
    context: KafkaContext,
) -> ErrorCode:
    """Add a partition to `offsets`, or return an error."""
    partition = TopicPartition(topic, one.partition_index)
    metadata = one.committed_metadata or ""
    if len(metadata.encode()) > OFFSET_METADATA_SIZE_MAX:
        return ErrorCode.offset_metadata_too_large
    try:
        context.access.require(Operation.READ, ResourceType.TOPIC, topic)
        context.broker.topics.check_partition(partition)
    except LogMQError as error:
        return group_code(error)
    leader_epoch = getattr(one, "committed_leader_epoch", NO_LEADER_EPOCH)
    offsets[partition] = StoredOffset(one.committed_offset, now_ms, metadata, leader_epoch)
    return ErrorCode.none


async def _commit(
    request: requests.OffsetCommit, offsets: dict[TopicPartition, StoredOffset], context: KafkaContext
) -> ErrorCode:
    caller = Caller(request.member_id, getattr(request, "group_instance_id", None))
    generation = getattr(request, "generation_id_or_member_epoch", NO_GENERATION)
    is_classic = request.__version__ < _MEMBER_EPOCH_SINCE
    try:
        context.access.require(Operation.READ, ResourceType.GROUP, request.group_id)
        if generation >= 0:
            context.note_member(request.group_id, request.member_id)
        elif is_classic and context.former_member.is_of(request.group_id, context.clock.monotonic()):
            return refusal_code(GroupRefusal.UNKNOWN_MEMBER)
        return refusal_code(
            await context.broker.groups.of(request.group_id).commit(request.group_id, caller, generation, offsets)
        )
    except LogMQError as error:
        return group_code(error)


# -- TxnOffsetCommit ---------------------------------------------------------------------------------------------------


async def txn_offset_commit(request: requests.TxnOffsetCommit, context: KafkaContext) -> Fields:
    """Store offsets that take effect if the producer's transaction commits.

    From version 5 on, the request itself lets the group take part in the transaction. Source: KIP-98, KIP-447,
    KIP-890, KIP-1319.
    """
    return await _store_offsets(request, context, partial(_commit_in_transaction, request))


async def _commit_in_transaction(
    request: requests.TxnOffsetCommit, offsets: Mapping[TopicPartition, StoredOffset], context: KafkaContext
) -> ErrorCode:
    try:
        context.access.require(Operation.WRITE, ResourceType.TRANSACTIONAL_ID, request.transactional_id)
        context.access.require(Operation.READ, ResourceType.GROUP, request.group_id)
        refusal = await _commit_pending(request, offsets, context.broker) if offsets else None
        is_unknown = refusal is not None and not context.broker.groups.of(request.group_id).exists(request.group_id)
    except TransactionFenced:
        return ErrorCode.invalid_producer_epoch
    except InvalidTransactionState as error:
        return ErrorCode.transaction_abortable if request.__version__ >= _ABORTABLE_SINCE else group_code(error)
    except LogMQError as error:
        return group_code(error)
    if request.__version__ < _MEMBER_CODES_SINCE:
        return refusal_code(GroupRefusal.ILLEGAL_GENERATION if refusal is GroupRefusal.STALE_EPOCH else refusal)
    return ErrorCode.group_id_not_found if is_unknown else refusal_code(refusal)


async def _commit_pending(
    request: requests.TxnOffsetCommit, offsets: Mapping[TopicPartition, StoredOffset], broker: BrokerCore
) -> GroupRefusal | None:
    id, group = request.transactional_id, request.group_id
    producer = ProducerIdentity(request.producer_id, request.producer_epoch)
    caller = Caller(getattr(request, "member_id", ""), getattr(request, "group_instance_id", None))
    generation = getattr(request, "generation_id_or_member_epoch", NO_GENERATION)
    last = await broker.transactions.take_part(id, producer, group=group, adds=request.__version__ >= _ADDS_GROUP_SINCE)
    return await broker.groups.of(group).commit(
        group, caller, generation, undecided(offsets, last), producer.producer_id
    )


# -- OffsetFetch -------------------------------------------------------------------------------------------------------


class _Group(NamedTuple):
    """A group, and the partitions whose offsets an undecided transaction may change, if the client waits for it."""

    name: str
    pending: Collection[TopicPartition]


_NO_OFFSET = StoredOffset(-1, 0, "", NO_LEADER_EPOCH)


async def offset_fetch(request: requests.OffsetFetch, context: KafkaContext) -> Fields:
    """Return the committed offsets of groups, for some partitions or for all.

    Return the offsets of one group, from version 8 on of many (KIP-709). With `require_stable`, an offset that an
    undecided transaction may change is answered with UNSTABLE_OFFSET_COMMIT, after which clients ask again
    (KIP-447).
    """
    turns, stable = Turns(), getattr(request, "require_stable", False)
    if not hasattr(request, "groups"):
        return await _fetch_group(request, context, turns, stable)
    by_id = {group.group_id: group for group in request.groups}  # five bytes can ask for thousands of offsets
    found = [await _fetch_group(group, context, turns, stable) async for group in turns.over(by_id.values())]
    return {"groups": found}


async def _fetch_group(
    requested: requests.OffsetFetchGroup, context: KafkaContext, turns: Turns, stable: bool
) -> Fields:
    name = requested.group_id
    member_id, epoch = getattr(requested, "member_id", None) or "", getattr(requested, "member_epoch", NO_GENERATION)
    try:
        context.access.require(Operation.DESCRIBE, ResourceType.GROUP, name)
        refusal = context.broker.groups.of(name).groups_of(ConsumerGroups).check_reader(name, member_id, epoch)
        await _correct_byte_offsets(name, context, turns)
        committed = context.broker.groups.offsets_of(name)
        if requested.topics is None and not committed:
            context.broker.groups.of(name).offsets.check_complete()
        group = _Group(name, context.broker.groups.pending_offsets(name) if stable else ())
    except LogMQError as error:
        return {"group_id": name, "error_code": group_code(error), "topics": []}
    if refusal is not None:
        return {"group_id": name, "error_code": refusal_code(refusal), "topics": []}
    if requested.topics is None:
        topics = [
            await _fetch_topic(topic, _id_of(topic, context), [one.index for one in partitions], group, context, turns)
            for topic, partitions in groupby(sorted(committed), key=lambda one: one.topic)
            if _may_describe(topic, context)
        ]
    else:
        named: Sequence[requests.OffsetFetchTopic] = requested.topics
        topics = [
            await _fetch_topic(
                name_of(topic, context.broker.topics),
                getattr(topic, "topic_id", None),
                topic.partition_indexes,
                group,
                context,
                turns,
            )
            async for topic in turns.over(named)
        ]
    return {"group_id": name, "error_code": ErrorCode.none, "topics": topics}


def _id_of(name: str, context: KafkaContext) -> UUID | None:
    try:
        return topic_id(context.broker.topics.get(name))
    except LogMQError:  # it was dropped a moment ago
        return None


async def _fetch_topic(
    name: str | None, id: UUID | None, indexes: Iterable[int], group: _Group, context: KafkaContext, turns: Turns
) -> Fields:
    """The offsets for a topic, which has no name if its id is unknown."""
    if name is None:
        partitions = [_offset_fields(index, _NO_OFFSET, ErrorCode.unknown_topic_id) for index in indexes]
    elif _may_describe(name, context):
        partitions = [_committed(group, TopicPartition(name, index), context) async for index in turns.over(indexes)]
    else:
        partitions = [_offset_fields(index, _NO_OFFSET, ErrorCode.topic_authorization_failed) for index in indexes]
    return {"name": name, "topic_id": id, "partitions": partitions}


async def _correct_byte_offsets(group: str, context: KafkaContext, turns: Turns) -> None:
    """Correct the offsets that Kafka clients committed for plain topics when version 0.1 served them, or before a
    topic was converted.
    """
    broker = context.broker
    async for partition, committed in turns.over(list(broker.groups.offsets_of(group).items())):
        with suppress(LogMQError):  # it is answered as it is
            topic, offset = broker.topics.check_partition(partition), committed.offset
            if topic.format is Format.PLAIN:
                offset = await continuation(broker, partition, offset)
            elif topic.has_byte_offsets:
                offset = await continuation_after_conversion(broker, partition, offset)
            if offset != committed.offset:
                broker.groups.of(group).offsets.correct(group, partition, committed, offset)


def _committed(group: _Group, partition: TopicPartition, context: KafkaContext) -> Fields:
    """The offset for a partition; an error if it may be lost, or may change in a moment."""
    if partition in group.pending:
        return _offset_fields(partition.index, _NO_OFFSET, ErrorCode.unstable_offset_commit)
    try:
        offsets = context.broker.groups.of(group.name).offsets
        offsets.check(group.name, partition)
    except LogMQError as error:
        return _offset_fields(partition.index, _NO_OFFSET, group_code(error))
    found = offsets.get(group.name, partition)
    if found is not None and (current := context.broker.epochs.current) and not 0 < found.leader_epoch <= current:
        # Epoch 0 may be a client's default for none, and would send the next consumer back. With an epoch that the
        # broker has not reached, that consumer would wait for it.
        found = replace(found, leader_epoch=NO_LEADER_EPOCH)
    return _offset_fields(partition.index, found or _NO_OFFSET)


def _may_describe(topic: str, context: KafkaContext) -> bool:
    return context.access.may(Operation.DESCRIBE, ResourceType.TOPIC, topic)


def _offset_fields(index: int, committed: StoredOffset, code: ErrorCode = ErrorCode.none) -> Fields:
    return {
        "partition_index": index,
        "committed_offset": committed.offset,
        "committed_leader_epoch": committed.leader_epoch,
        "metadata": committed.metadata,
        "error_code": code,
    }


# -- OffsetDelete ------------------------------------------------------------------------------------------------------


async def offset_delete(request: requests.OffsetDelete, context: KafkaContext) -> Fields:
    """Delete a group's offsets for topics that it no longer reads (KIP-496).

    Delete the offsets. Durability: deleted when this returns.
    """
    await context.catch_up()
    try:
        context.access.require(Operation.DELETE, ResourceType.GROUP, request.group_id)
    except LogMQError as error:
        return _delete_response(group_code(error), [])
    codes: dict[TopicPartition, ErrorCode] = {}
    turns = Turns()
    for topic in request.topics:
        for one in topic.partitions:
            await turns.next()
            partition = TopicPartition(topic.name, one.partition_index)
            codes[partition] = _check_deletable(partition, context)
    existing = [partition for partition, code in codes.items() if code is ErrorCode.none]
    try:
        kept = await context.broker.groups.of(request.group_id).forget_offsets(request.group_id, existing)
    except LogMQError as error:
        return _delete_response(group_code(error), [])
    if isinstance(kept, GroupRefusal):
        return _delete_response(refusal_code(kept), [])
    codes.update(dict.fromkeys(kept, refusal_code(GroupRefusal.SUBSCRIBED)))
    topics = []
    for topic in request.topics:
        partitions = []
        for one in topic.partitions:
            await turns.next()
            code = codes[TopicPartition(topic.name, one.partition_index)]
            partitions.append({"partition_index": one.partition_index, "error_code": code})
        topics.append({"name": topic.name, "partitions": partitions})
    return {**_delete_response(ErrorCode.none, topics), "group_id": request.group_id}


def _check_deletable(partition: TopicPartition, context: KafkaContext) -> ErrorCode:
    try:
        context.access.require(Operation.READ, ResourceType.TOPIC, partition.topic)
        context.broker.topics.check_partition(partition)
    except LogMQError as error:
        return group_code(error)
    return ErrorCode.none


def _delete_response(code: ErrorCode, topics: Sequence[Fields]) -> Fields:
    return {"error_code": code, "topics": topics}
