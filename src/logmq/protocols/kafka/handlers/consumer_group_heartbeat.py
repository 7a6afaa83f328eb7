"""ConsumerGroupHeartbeat (68): a member of a consumer group joins, stays or leaves, and receives its assignment.

From version 1 on, members generate their own ids, so that a join that is sent twice does not create two members.
Sources: KIP-848, KIP-1082.
"""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Sequence
from datetime import timedelta
from operator import attrgetter
from typing import TYPE_CHECKING

from kio.schema.errors import ErrorCode

from logmq.broker.groups.consumer.groups import ConsumerGroups
from logmq.broker.groups.consumer.member import AWAY_EPOCH, JOINING_EPOCH, ConsumerHeartbeat, HeartbeatResult, Owned
from logmq.broker.groups.settings import HEARTBEAT_INTERVAL
from logmq.errors import LogMQError
from logmq.limits import GROUP_NAME_SIZE_MAX
from logmq.protocols.kafka.api import OFFSET_COMMIT
from logmq.protocols.kafka.context import KafkaContext
from logmq.protocols.kafka.dispatch import finish, read
from logmq.protocols.kafka.errors import group_code, refusal_code
from logmq.protocols.kafka.framing import Frame
from logmq.protocols.kafka.messages import Fields, load_schemas
from logmq.protocols.kafka.named_topics import look_up, topics_in
from logmq.protocols.kafka.topic_ids import find_name, topic_id
from logmq.runtime.sources import uuid4
from logmq.runtime.turns import in_turns
from logmq.security.access import Operation, ResourceType

if TYPE_CHECKING:
    from logmq.protocols.kafka import requests

_OWN_MEMBER_ID_SINCE = 1
_USUAL_COMMIT_VERSION = 9

HURRY_INTERVAL_MS = 500
"""The heartbeat interval for a member that waits for partitions, which others may give up at any moment."""


async def handle_frame(frame: Frame, context: KafkaContext) -> bytes:
    """Process the heartbeat. It needs the whole frame, since the member's client id is in the request's header."""
    return await finish(frame, await _heartbeat(await read(frame), frame.version, frame.client_id, context), context)


async def _heartbeat(
    request: requests.ConsumerGroupHeartbeat, version: int, client_id: str, context: KafkaContext
) -> Fields:
    problem = _validate(request, version)
    if problem is not None:
        return _failure(ErrorCode.invalid_request, problem)
    if request.member_epoch == JOINING_EPOCH:  # by the time of its first commit, a pause would hold up its messages
        load_schemas(OFFSET_COMMIT, _USUAL_COMMIT_VERSION)
    beat = _beat(request, client_id, context)
    try:
        context.access.require(Operation.READ, ResourceType.GROUP, request.group_id)
        async for topic in in_turns(request.subscribed_topic_names or ()):
            context.access.require(Operation.DESCRIBE, ResourceType.TOPIC, topic)
        await look_up(topics_in(request), context.broker)
        groups = context.broker.groups.of(request.group_id).groups_of(ConsumerGroups)
        answer = await groups.consumer_heartbeat(request.group_id, beat)
    except LogMQError as error:
        return _failure(group_code(error), str(error))
    if answer.refusal is not None:
        return _failure(refusal_code(answer.refusal), answer.reason)
    return _response(request.group_id, beat.member_id, answer, context)


def _validate(request: requests.ConsumerGroupHeartbeat, version: int) -> str | None:
    """The error in the request itself, regardless of the group; None if it is valid."""
    names = (request.member_id, request.instance_id, request.rack_id)
    if any(name is not None and len(name) > GROUP_NAME_SIZE_MAX for name in names):
        return f"member, instance and rack ids must have at most {GROUP_NAME_SIZE_MAX} characters"
    if request.instance_id == "" or request.rack_id == "":
        return "an instance id or rack id that is given must not be empty"
    if request.member_epoch < AWAY_EPOCH:
        return f"invalid member epoch {request.member_epoch}"
    if not request.member_id and (version >= _OWN_MEMBER_ID_SINCE or request.member_epoch != JOINING_EPOCH):
        return "the member id is missing"
    if request.member_epoch == AWAY_EPOCH and request.instance_id is None:
        return "only a static member can leave temporarily: the instance id is missing"
    return _validate_join(request) if request.member_epoch == JOINING_EPOCH else None


def _validate_join(request: requests.ConsumerGroupHeartbeat) -> str | None:
    if request.rebalance_timeout < timedelta(0):
        return "a member that joins must send its rebalance timeout"
    if request.topic_partitions is None or request.topic_partitions:
        return "a member that joins must send an empty list of owned partitions"
    if request.subscribed_topic_names is None and getattr(request, "subscribed_topic_regex", None) is None:
        return "a member that joins must send its subscribed topics or a pattern"
    return None


def _beat(request: requests.ConsumerGroupHeartbeat, client_id: str, context: KafkaContext) -> ConsumerHeartbeat:
    topics = request.subscribed_topic_names
    timeout = request.rebalance_timeout
    return ConsumerHeartbeat(
        member_id=request.member_id or str(uuid4()),
        epoch=request.member_epoch,
        instance_id=request.instance_id,
        rack_id=request.rack_id,
        client_id=client_id,
        client_host=f"/{context.session.address}",
        rebalance_timeout_ms=timeout // timedelta(milliseconds=1) if timeout >= timedelta(0) else None,
        topics=None if topics is None else frozenset(topics),
        pattern=getattr(request, "subscribed_topic_regex", None),
        assignor=request.server_assignor or None,
        owned=_owned(request.topic_partitions, context),
    )


def _owned(topics: Sequence[requests.OwnedTopic] | None, context: KafkaContext) -> frozenset[Owned] | None:
    """The partitions that a member reports as its own, without those of dropped topics; None if it reports nothing."""
    if topics is None:
        return None
    owned = []
    for topic in topics:
        name = find_name(topic.topic_id, context.broker.topics)
        if name is not None:
            log_id = context.broker.topics.get(name).id
            owned += [Owned(log_id, index) for index in topic.partitions]
    return frozenset(owned)


def _response(group: str, member_id: str, answer: HeartbeatResult, context: KafkaContext) -> Fields:
    interval_ms = context.broker.groups.settings.value(group, HEARTBEAT_INTERVAL)
    if answer.hurry:
        interval_ms = min(interval_ms, HURRY_INTERVAL_MS)
    assigned = answer.assignment
    return {
        "error_code": ErrorCode.none,
        "error_message": None,
        "member_id": member_id,
        "member_epoch": answer.epoch,
        "heartbeat_interval": timedelta(milliseconds=interval_ms),
        "assignment": None if assigned is None else {"topic_partitions": topic_partitions(assigned, context)},
    }


def topic_partitions(partitions: frozenset[Owned], context: KafkaContext) -> list[Fields]:
    """Partitions by topic id and name, without dropped topics, and without topics that the client may not describe,
    which its pattern may match."""
    by_id = defaultdict(list)
    for one in partitions:
        by_id[one.topic_id].append(one.partition)
    topics = [topic for topic in context.broker.topics if topic.id in by_id] if by_id else []
    return [
        {"topic_id": topic_id(topic), "topic_name": topic.name, "partitions": sorted(by_id[topic.id])}
        for topic in context.access.visible_of(topics, attrgetter("name"))
    ]


def _failure(code: ErrorCode, message: str) -> Fields:
    return {
        "error_code": code,
        "error_message": message or None,
        "member_id": None,
        "member_epoch": 0,
        "heartbeat_interval": timedelta(0),
        "assignment": None,
    }
