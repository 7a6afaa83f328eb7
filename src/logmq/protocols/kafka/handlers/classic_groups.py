"""Membership in classic groups: a member joins, receives its assignment, sends heartbeats and leaves."""

from __future__ import annotations

from collections.abc import Sequence
from datetime import timedelta
from typing import TYPE_CHECKING

from kio.schema.errors import ErrorCode

from logmq.broker.groups.caller import Caller
from logmq.broker.groups.classic.member import JoinProtocol, JoinRequest, JoinResult, SyncResult
from logmq.broker.groups.refusal import GroupRefusal
from logmq.errors import GroupInUse, LogMQError
from logmq.limits import GROUP_NAME_SIZE_MAX
from logmq.protocols.kafka.context import KafkaContext
from logmq.protocols.kafka.dispatch import finish, read
from logmq.protocols.kafka.errors import group_code, refusal_code
from logmq.protocols.kafka.framing import Frame
from logmq.protocols.kafka.messages import Fields
from logmq.runtime.sources import uuid4
from logmq.runtime.turns import in_turns
from logmq.security.access import Operation, ResourceType

if TYPE_CHECKING:
    from logmq.protocols.kafka import requests

_REQUIRES_MEMBER_ID_SINCE = 4
_NULLABLE_PROTOCOL_SINCE = 7
_SKIPS_ASSIGNMENT_SINCE = 9
_CLIENT_ID_SHOWN = 100
"""The number of characters of the client id in a member id, by which people recognise members."""


# -- JoinGroup ---------------------------------------------------------------------------------------------------------


async def join_group_frame(frame: Frame, context: KafkaContext) -> bytes:
    """Join a group. The answer is sent when the group's next generation begins.

    Join a group. This needs the whole frame, since the member's client id is in the request's header.
    """
    return await finish(frame, await _join(await read(frame), frame.version, frame.client_id, context), context)


async def _join(request: requests.JoinGroup, version: int, client_id: str, context: KafkaContext) -> Fields:
    instance_id = getattr(request, "group_instance_id", None)
    if instance_id is not None and not 0 < len(instance_id) <= GROUP_NAME_SIZE_MAX:
        return _join_response(version, JoinResult(request.member_id), ErrorCode.invalid_request)
    try:
        context.access.require(Operation.READ, ResourceType.GROUP, request.group_id)
        answer = await context.broker.groups.classic(request.group_id).join(
            request.group_id, _join_request(request, version, client_id, context)
        )
    except GroupInUse:
        return _join_response(version, JoinResult(request.member_id), ErrorCode.inconsistent_group_protocol)
    except LogMQError as error:
        return _join_response(version, JoinResult(request.member_id), group_code(error))
    return _join_response(version, answer, refusal_code(answer.refusal))


def _join_request(request: requests.JoinGroup, version: int, client_id: str, context: KafkaContext) -> JoinRequest:
    instance_id = getattr(request, "group_instance_id", None)
    session_timeout_ms = request.session_timeout // timedelta(milliseconds=1)
    rebalance_timeout_ms = getattr(request, "rebalance_timeout", request.session_timeout) // timedelta(milliseconds=1)
    return JoinRequest(
        member_id=request.member_id,
        instance_id=instance_id,
        fresh_member_id=f"{instance_id or client_id[:_CLIENT_ID_SHOWN]}-{uuid4()}",
        client_id=client_id,
        client_host=f"/{context.session.address}",
        session_timeout_ms=session_timeout_ms,
        rebalance_timeout_ms=rebalance_timeout_ms if rebalance_timeout_ms > 0 else session_timeout_ms,
        protocol_type=request.protocol_type,
        protocols=tuple([JoinProtocol(one.name, bytes(one.metadata)) for one in request.protocols]),
        requires_member_id=version >= _REQUIRES_MEMBER_ID_SINCE,
        can_skip_assignment=version >= _SKIPS_ASSIGNMENT_SINCE,
    )


def _join_response(version: int, answer: JoinResult, code: ErrorCode) -> Fields:
    nothing = None if version >= _NULLABLE_PROTOCOL_SINCE else ""
    members = [
        {"member_id": one.member_id, "group_instance_id": one.instance_id, "metadata": one.metadata}
        for one in answer.members
    ]
    # This refusal must include the id to join again with.
    assert answer.refusal is not GroupRefusal.MEMBER_ID_REQUIRED or answer.member_id
    return {
        "error_code": code,
        "generation_id": answer.generation,
        "protocol_type": answer.protocol_type,
        "protocol_name": nothing if answer.protocol_name is None else answer.protocol_name,
        "leader": answer.leader,
        "skip_assignment": answer.skip_assignment,
        "member_id": answer.member_id,
        "members": members,
    }


# -- SyncGroup ---------------------------------------------------------------------------------------------------------


async def sync_group(request: requests.SyncGroup, context: KafkaContext) -> Fields:
    """The leader sends the assignments of all members, and each member receives its own.

    Return the member's assignment, once the leader has sent it.
    """
    try:
        context.access.require(Operation.READ, ResourceType.GROUP, request.group_id)
        answer = await context.broker.groups.classic(request.group_id).sync(
            request.group_id,
            Caller(request.member_id, getattr(request, "group_instance_id", None)),
            request.generation_id,
            [(one.member_id, bytes(one.assignment)) for one in request.assignments],
            protocol_type=getattr(request, "protocol_type", None),
            protocol_name=getattr(request, "protocol_name", None),
        )
    except LogMQError as error:
        return _sync_response(SyncResult(), group_code(error))
    return _sync_response(answer, refusal_code(answer.refusal))


def _sync_response(answer: SyncResult, code: ErrorCode) -> Fields:
    return {
        "error_code": code,
        "protocol_type": answer.protocol_type,
        "protocol_name": answer.protocol_name,
        "assignment": answer.assignment,
    }


# -- Heartbeat ---------------------------------------------------------------------------------------------------------


def heartbeat(request: requests.Heartbeat, context: KafkaContext) -> Fields:
    """Extend a member's session. The response tells it whether it has to rejoin."""
    caller = Caller(request.member_id, getattr(request, "group_instance_id", None))
    try:
        context.access.require(Operation.READ, ResourceType.GROUP, request.group_id)
        context.note_member(request.group_id, request.member_id)
        code = refusal_code(
            context.broker.groups.classic(request.group_id).heartbeat(request.group_id, caller, request.generation_id)
        )
    except LogMQError as error:
        code = group_code(error)
    return {"error_code": code}


# -- LeaveGroup --------------------------------------------------------------------------------------------------------


async def leave_group(request: requests.LeaveGroup, context: KafkaContext) -> Fields:
    """Remove members from a group before their sessions expire.

    Remove one member, whose error is the response's; from version 3 on many (KIP-345).
    """
    try:
        context.access.require(Operation.READ, ResourceType.GROUP, request.group_id)
        if not hasattr(request, "members"):
            (refusal,) = context.broker.groups.classic(request.group_id).leave(
                request.group_id, [Caller(request.member_id)]
            )
            return _leave_response(refusal_code(refusal))
        callers = [Caller(one.member_id, one.group_instance_id) for one in request.members]
        refusals = [
            refusal
            async for caller in in_turns(callers)
            for refusal in context.broker.groups.classic(request.group_id).leave(request.group_id, [caller])
        ]
    except LogMQError as error:
        return _leave_response(group_code(error))
    results = [
        {
            "member_id": caller.member_id,
            "group_instance_id": caller.instance_id,
            "error_code": refusal_code(refusal),
        }
        for caller, refusal in zip(callers, refusals, strict=True)
    ]
    return _leave_response(ErrorCode.none, results)


def _leave_response(code: ErrorCode, members: Sequence[Fields] = ()) -> Fields:
    return {"error_code": code, "members": members}
