"""ShareGroupHeartbeat (76) and ShareGroupDescribe (77): the members of share groups. Source: KIP-932."""

from __future__ import annotations

from datetime import timedelta
from functools import partial
from operator import attrgetter
from typing import TYPE_CHECKING

from kio.schema.errors import ErrorCode

from logmq.broker.groups.share.group import JOINING_EPOCH, LEAVING_EPOCH, PartitionCounts, ShareHeartbeat, ShareMember
from logmq.broker.groups.share.groups import ShareGroups
from logmq.errors import LogMQError
from logmq.limits import GROUP_NAME_SIZE_MAX
from logmq.protocols.jobs import opened
from logmq.protocols.kafka.context import KafkaContext
from logmq.protocols.kafka.dispatch import finish, read
from logmq.protocols.kafka.errors import ApiError, group_code, refusal_code
from logmq.protocols.kafka.framing import Frame
from logmq.protocols.kafka.handlers.metadata import OPERATIONS_UNKNOWN
from logmq.protocols.kafka.items import SUCCESS
from logmq.protocols.kafka.messages import Fields
from logmq.protocols.kafka.named_topics import look_up, topics_in
from logmq.protocols.kafka.topic_ids import topic_id
from logmq.runtime.turns import in_turns
from logmq.security.access import Operation, ResourceType
from logmq.wire.jobs import check_worker

if TYPE_CHECKING:
    from logmq.broker.groups.coordinator import GroupCoordinator
    from logmq.protocols.kafka import requests


def group_failure(error: LogMQError) -> Fields:
    """The two fields that report an error of a request for a group."""
    return {"error_code": group_code(error), "error_message": str(error)}


async def find_share_group(name: str, context: KafkaContext) -> GroupCoordinator:
    """The coordinator of an existing share group. Raises: ApiError, InvalidGroupName, NotCoordinator, Unavailable."""
    coordinator = await context.broker.groups.find(name)
    if not coordinator.is_share(name):
        raise ApiError(ErrorCode.group_id_not_found, f"there is no share group {name!r}")
    return coordinator


# -- ShareGroupHeartbeat -----------------------------------------------------------------------------------------------


async def heartbeat_frame(frame: Frame, context: KafkaContext) -> bytes:
    """Let a member join, stay or leave. It needs the whole frame, since the client id is in the request's header."""
    request: requests.ShareGroupHeartbeat = await read(frame)
    await look_up(topics_in(request), context.broker)
    try:
        fields = await _heartbeat(request, frame.client_id, context)
    except LogMQError as error:
        nothing = {"member_id": None, "member_epoch": 0, "heartbeat_interval": timedelta(0), "assignment": None}
        fields = {**group_failure(error), **nothing}
    return await finish(frame, fields, context)


async def _heartbeat(request: requests.ShareGroupHeartbeat, client_id: str, context: KafkaContext) -> Fields:
    name, subscribed = request.group_id, request.subscribed_topic_names
    context.access.require(Operation.READ, ResourceType.GROUP, name)
    async for topic in in_turns(subscribed or ()):
        context.access.require(Operation.DESCRIBE, ResourceType.TOPIC, topic)
    _validate(request)
    topics, host = None if subscribed is None else frozenset(subscribed), f"/{context.session.address}"
    beat = ShareHeartbeat(request.member_id, request.member_epoch, request.rack_id, client_id, host, topics)
    groups = context.broker.groups.of(name).groups_of(ShareGroups)
    created: list[str] = []
    try:
        result = await groups.heartbeat(name, beat, partial(_may_create_queue, context, created))
    finally:
        for new in created:
            await opened(context.broker, context.security, context.session, name, new, is_new=True)
    if result.refusal is not None:
        raise ApiError(refusal_code(result.refusal), result.reason)
    return {
        **SUCCESS,
        "member_id": request.member_id,
        "member_epoch": result.epoch,
        "heartbeat_interval": timedelta(milliseconds=result.interval_ms),
        "assignment": None if result.assignment is None else _assignment(result.assignment, context),
    }


def _may_create_queue(context: KafkaContext, created: list[str], topic: str) -> bool:
    """A queue holds retention back, so only a client that may read a topic creates one for it."""
    if may_read := context.access.may(Operation.READ, ResourceType.TOPIC, topic):
        created.append(topic)
    return may_read


def _validate(request: requests.ShareGroupHeartbeat) -> None:
    """Check the request itself, regardless of the group. Raises: ApiError, InvalidJobRequest."""
    check_worker(request.member_id)
    if not request.group_id:
        reason = "the group id is missing"
    elif request.rack_id is not None and not 0 < len(request.rack_id) <= GROUP_NAME_SIZE_MAX:
        reason = f"a rack id must have 1 to {GROUP_NAME_SIZE_MAX} characters"
    elif request.member_epoch < LEAVING_EPOCH:
        reason = f"invalid member epoch {request.member_epoch}"
    elif request.member_epoch == JOINING_EPOCH and not request.subscribed_topic_names:
        reason = "a member that joins must send its subscribed topics"
    else:
        return
    raise ApiError(ErrorCode.invalid_request, reason)


def _assignment(counts: PartitionCounts, context: KafkaContext) -> Fields:
    topics = context.access.visible_of([one for one in context.broker.topics if one.id in counts], attrgetter("name"))
    return {
        "topic_partitions": [
            {"topic_id": topic_id(one), "topic_name": one.name, "partitions": list(range(counts[one.id]))}
            for one in topics
        ]
    }


# -- ShareGroupDescribe ------------------------------------------------------------------------------------------------

_NO_GROUP: Fields = {
    "group_state": "",
    "group_epoch": 0,
    "assignment_epoch": 0,
    "assignor_name": "",
    "members": (),
    "authorized_operations": OPERATIONS_UNKNOWN,
}


async def describe(request: requests.ShareGroupDescribe, context: KafkaContext) -> Fields:
    """Return share groups with their members, in the order of the request, each once."""
    groups = []
    async for name in in_turns(dict.fromkeys(request.group_ids)):
        try:
            group = await _describe(name, request.include_authorized_operations, context)
        except LogMQError as error:
            group = {**_NO_GROUP, **group_failure(error)}
        groups.append({"group_id": name, **group})
    return {"groups": groups}


async def _describe(name: str, with_operations: bool, context: KafkaContext) -> Fields:
    access = context.access
    access.require(Operation.DESCRIBE, ResourceType.GROUP, name)
    coordinator = await find_share_group(name, context)
    overview, group = coordinator.describe(name), coordinator.groups_of(ShareGroups).groups.get(name)
    members = [] if group is None else list(group.members.values())
    topics = {topic for member in members for topic in member.topics}
    if len(access.visible(topics)) < len(topics):
        reason = "not authorized to describe all topics that the group subscribes to"
        raise ApiError(ErrorCode.topic_authorization_failed, reason)
    return {
        **SUCCESS,
        "group_state": str(overview.state),
        "group_epoch": overview.generation,
        "assignment_epoch": overview.generation,
        "assignor_name": overview.protocol_name,
        "members": [_member(member, context) async for member in in_turns(members)],
        "authorized_operations": access.operations(ResourceType.GROUP, name) if with_operations else OPERATIONS_UNKNOWN,
    }


def _member(member: ShareMember, context: KafkaContext) -> Fields:
    return {
        "member_id": member.member_id,
        "rack_id": member.rack_id,
        "member_epoch": member.epoch,
        "client_id": member.client_id,
        "client_host": member.client_host,
        "subscribed_topic_names": sorted(member.topics),
        "assignment": _assignment(member.assignment, context),
    }
