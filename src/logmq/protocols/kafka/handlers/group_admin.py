"""Listing, describing and deleting groups."""

from __future__ import annotations

from collections.abc import Iterable
from typing import TYPE_CHECKING

from kio.schema.errors import ErrorCode

from logmq.broker.groups.classic.group import GroupState
from logmq.broker.groups.classic.groups import ClassicGroups
from logmq.broker.groups.classic.member import ClassicMember
from logmq.broker.groups.consumer.group import ConsumerGroup
from logmq.broker.groups.consumer.groups import ConsumerGroups
from logmq.broker.groups.consumer.member import ConsumerMember
from logmq.broker.groups.reports import CLASSIC, GroupOverview
from logmq.errors import LogMQError
from logmq.protocols.kafka.context import KafkaContext
from logmq.protocols.kafka.errors import group_code, refusal_code
from logmq.protocols.kafka.handlers.consumer_group_heartbeat import topic_partitions
from logmq.protocols.kafka.handlers.metadata import OPERATIONS_UNKNOWN
from logmq.protocols.kafka.messages import Fields
from logmq.runtime.turns import in_turns
from logmq.security.access import Operation, ResourceType

if TYPE_CHECKING:
    from logmq.protocols.kafka import requests

_NOT_FOUND_SINCE = 6

_OF_CLASSIC_PROTOCOL = 0
_OF_CONSUMER_PROTOCOL = 1


# -- ListGroups --------------------------------------------------------------------------------------------------------


async def list_groups(request: requests.ListGroups, context: KafkaContext) -> Fields:
    """Return all groups, or those in some states (KIP-518) and of some types (KIP-848).

    Return the groups that this broker coordinates: clients ask all brokers. Filters ignore case, and an empty filter
    matches all groups.
    """
    coordinators = context.broker.groups.coordinators
    if coordinators.is_loading or coordinators.damages():
        return {"error_code": ErrorCode.coordinator_load_in_progress, "groups": ()}
    states = {state.lower() for state in getattr(request, "states_filter", ())}
    types = {kind.lower() for kind in getattr(request, "types_filter", ())}
    overviews = context.broker.groups.overviews()
    groups = [
        {
            "group_id": group.name,
            "protocol_type": group.protocol_type,
            "group_state": str(group.state),
            "group_type": group.type,
        }
        async for group in in_turns(context.access.visible_groups(overviews, lambda group: group.name))
        if (not states or group.state.lower() in states) and (not types or group.type in types)
    ]
    return {"error_code": ErrorCode.none, "groups": groups}


# -- DescribeGroups ----------------------------------------------------------------------------------------------------


async def describe_groups(request: requests.DescribeGroups, context: KafkaContext) -> Fields:
    """Return groups with their members and assignments.

    Return the groups in the order of the request, each once. One that does not exist, or is of KIP-848, is Dead.
    """
    has_operations = getattr(request, "include_authorized_operations", False)
    reports_missing = request.__version__ >= _NOT_FOUND_SINCE

    def describe(name: str) -> Fields:
        group = _describe_classic(name, context)
        if has_operations:
            group = _with_operations(group, context)
        return _with_not_found(group) if reports_missing else group

    groups = [describe(name) async for name in in_turns(dict.fromkeys(request.groups))]
    return {"groups": groups}


def _with_not_found(group: Fields) -> Fields:
    """The group, with an error if it is Dead: from version 6 on (KIP-1043)."""
    if group["error_code"] is not ErrorCode.none or group["group_state"] != str(GroupState.DEAD):
        return group
    message = f"there is no classic group {group['group_id']}"
    return {**group, "error_code": ErrorCode.group_id_not_found, "error_message": message}


def _with_operations(group: Fields, context: KafkaContext) -> Fields:
    """The group with the client's permitted operations, unless the group has an error."""
    if group["error_code"] is not ErrorCode.none:
        return group
    return {**group, "authorized_operations": context.access.operations(ResourceType.GROUP, group["group_id"])}


def _describe_classic(name: str, context: KafkaContext) -> Fields:
    try:
        context.access.require(Operation.DESCRIBE, ResourceType.GROUP, name)
        coordinator = context.broker.groups.of(name)
        group, classic = coordinator.describe(name), coordinator.groups_of(ClassicGroups).groups.get(name)
        if coordinator.is_unknown(name) or group.type != CLASSIC:
            group = GroupOverview(name, group.type, GroupState.DEAD, "")
    except LogMQError as error:
        return _classic_fields(GroupOverview(name, "", GroupState.DEAD, ""), group_code(error))
    return _classic_fields(group, ErrorCode.none, () if classic is None else classic.members.values())


def _classic_fields(group: GroupOverview, code: ErrorCode, members: Iterable[ClassicMember] = ()) -> Fields:
    # While a group rebalances, its protocol and its assignments no longer hold.
    stable = group.state is GroupState.STABLE
    described = [
        {
            "member_id": one.member_id,
            "group_instance_id": one.instance_id,
            "client_id": one.client_id,
            "client_host": one.client_host,
            "member_metadata": one.metadata(group.protocol_name) if stable else b"",
            "member_assignment": one.assignment if stable else b"",
        }
        for one in members
    ]
    return {
        "error_code": code,
        "group_id": group.name,
        "group_state": str(group.state),
        "protocol_type": group.protocol_type,
        "protocol_data": group.protocol_name if stable else "",
        "members": described,
        "authorized_operations": OPERATIONS_UNKNOWN,
    }


# -- ConsumerGroupDescribe ---------------------------------------------------------------------------------------------


async def consumer_group_describe(request: requests.ConsumerGroupDescribe, context: KafkaContext) -> Fields:
    """Return consumer groups (KIP-848) with their members, and the assignment and target of each.

    Return the groups in the order of the request, each once. Classic groups are not found.
    """
    groups = [_describe_consumer(name, context) async for name in in_turns(dict.fromkeys(request.group_ids))]
    if request.include_authorized_operations:
        groups = [_with_operations(group, context) async for group in in_turns(groups)]
    return {"groups": groups}


def _describe_consumer(name: str, context: KafkaContext) -> Fields:
    try:
        context.access.require(Operation.DESCRIBE, ResourceType.GROUP, name)
        coordinator = context.broker.groups.of(name)
        group = None if coordinator.is_unknown(name) else coordinator.groups_of(ConsumerGroups).groups.get(name)
    except LogMQError as error:
        return _consumer_failure(name, group_code(error), str(error))
    if group is None:
        return _consumer_failure(name, ErrorCode.group_id_not_found, f"group {name} is not a consumer group")
    topics = {topic for member in group.members.values() for topic in member.topics}
    if len(context.access.visible(topics)) < len(topics):
        return _consumer_failure(
            name,
            ErrorCode.topic_authorization_failed,
            "not authorized to describe all topics that the group subscribes to",
        )
    return {
        "error_code": ErrorCode.none,
        "error_message": None,
        "group_id": name,
        "group_state": group.state.value,
        "group_epoch": group.epoch,
        "assignment_epoch": group.epoch,
        "assignor_name": group.assignor,
        "members": [_consumer_member(member, group, context) for member in group.members.values()],
        "authorized_operations": OPERATIONS_UNKNOWN,
    }


def _consumer_member(member: ConsumerMember, group: ConsumerGroup, context: KafkaContext) -> Fields:
    target = group.target.get(member.member_id, frozenset())
    return {
        "member_id": member.member_id,
        "instance_id": member.instance_id,
        "rack_id": member.rack_id,
        "member_epoch": member.epoch,
        "client_id": member.client_id,
        "client_host": member.client_host,
        "subscribed_topic_names": sorted(member.topics),
        "subscribed_topic_regex": None if member.pattern is None else member.pattern.text,
        "assignment": {"topic_partitions": topic_partitions(member.assigned, context)},
        "target_assignment": {"topic_partitions": topic_partitions(target, context)},
        "member_type": _OF_CONSUMER_PROTOCOL if member.classic is None else _OF_CLASSIC_PROTOCOL,
    }


def _consumer_failure(name: str, code: ErrorCode, message: str) -> Fields:
    return {
        "error_code": code,
        "error_message": message,
        "group_id": name,
        "group_state": "",
        "group_epoch": 0,
        "assignment_epoch": 0,
        "assignor_name": "",
        "members": [],
        "authorized_operations": OPERATIONS_UNKNOWN,
    }


# -- DeleteGroups ------------------------------------------------------------------------------------------------------


async def delete_groups(request: requests.DeleteGroups, context: KafkaContext) -> Fields:
    """Delete groups without members, and their committed offsets or queues.

    Delete one group after another. Durability: deleted when this returns.
    """
    await context.catch_up()
    results = [await _delete_group(name, context) async for name in in_turns(request.groups_names)]
    return {"results": results}


async def _delete_group(name: str, context: KafkaContext) -> Fields:
    try:
        context.access.require(Operation.DELETE, ResourceType.GROUP, name)
        code = refusal_code(await (await context.broker.groups.find(name)).delete(name))
    except LogMQError as error:
        return {"group_id": name, "error_code": group_code(error), "error_message": str(error)}
    return {"group_id": name, "error_code": code}
