"""Consumer groups: their members and offsets, and resetting groups without members."""

from __future__ import annotations

from collections.abc import Collection
from typing import Annotated, Literal

import msgspec
from msgspec import Meta
from starlette.requests import Request
from starlette.responses import Response

from logmq.broker.groups.admin import GroupReport, Offsets
from logmq.broker.groups.coordinator import CLASSIC, GroupOverview
from logmq.broker.groups.entries import CommittedOffset
from logmq.config import show_address
from logmq.errors import GroupHasMembers, LogMQError
from logmq.limits import HTTP_GROUP_OFFSETS_MAX, HTTP_PAGE_GROUPS_MAX
from logmq.model import TopicPartition
from logmq.protocols.http.access.sessions import access_of, operations_of
from logmq.protocols.http.context import Context, context_of
from logmq.protocols.http.handlers.topics import OffsetUnit, offset_unit
from logmq.protocols.http.problems import InvalidInput
from logmq.protocols.http.records.offsets import resolve_offset
from logmq.protocols.http.requests.bodies import Query, answer_json, json_of, query_of
from logmq.security.access import Operation, ResourceType
from logmq.turns import Turns, in_turns

GroupType = Literal["classic", "consumer"]
Offset = Annotated[int, Meta(ge=0, le=2**63 - 1)]
PartitionNumber = Annotated[int, Meta(ge=0, le=2**31 - 1)]

_TURN_OFFSET_COUNT = 500
"""Offsets checked or looked up before other clients get their turn, in some 3 ms."""


class GroupsQuery(Query, frozen=True):
    """Which groups to list."""

    search: Annotated[str, Meta(description="a part of the name, in any letter case")] = ""
    topic: Annotated[str | None, Meta(description="only groups with offsets for this topic, and their lag in it")] = (
        None
    )
    after: Annotated[str, Meta(description="the name after which the page begins, the `next` of the one before")] = ""
    limit: Annotated[int, Meta(ge=1, le=HTTP_PAGE_GROUPS_MAX, description="groups in one page")] = HTTP_PAGE_GROUPS_MAX


class GroupLine(msgspec.Struct, frozen=True):
    """A group in a list. `lag` is the sum over its partitions, each in the offset unit of its topic."""

    group: str
    type: GroupType
    state: str
    member_count: int
    topic_count: int
    lag: int


class GroupPage(msgspec.Struct, frozen=True):
    """Groups by name; `total` counts all matches, `next` is the next page's `after`."""

    groups: list[GroupLine]
    total: int
    next: str | None


class GroupPartition(msgspec.Struct, frozen=True):
    """A partition that a member reads."""

    topic: str
    partition: int


class MemberAnswer(msgspec.Struct, frozen=True):
    """A member of a group, and the partitions it currently reads."""

    member_id: str
    client_id: str
    client_host: str
    instance_id: str | None
    partitions: list[GroupPartition]


class OffsetAnswer(msgspec.Struct, frozen=True):
    """A group's committed offset in a partition, and its lag in the topic's `offset_unit`.

    `offset`, `committed_ms` and `lag` are null for a partition that a member reads but has no committed offset yet.
    """

    topic: str
    partition: int
    offset: int | None
    metadata: str
    committed_ms: int | None
    log_start_offset: int
    high_watermark: int
    lag: int | None
    offset_unit: OffsetUnit
    member_id: str | None


class GroupAnswer(msgspec.Struct, frozen=True):
    """A group. `protocol` is the method of assigning partitions, `coordinator` the broker that manages the group.

    `operations` are those that the client may use.
    """

    group: str
    type: GroupType
    state: str
    protocol: str
    generation: int
    coordinator: str
    members: list[MemberAnswer]
    offsets: list[OffsetAnswer]
    operations: list[str]


class OffsetsAnswer(msgspec.Struct, frozen=True):
    """The offsets that a group has committed."""

    offsets: list[OffsetAnswer]


class NewOffset(msgspec.Struct, frozen=True, forbid_unknown_fields=True):
    """The offset of the record that a group will read next."""

    topic: str
    partition: PartitionNumber
    offset: Offset


class NewOffsets(msgspec.Struct, frozen=True, forbid_unknown_fields=True):
    """Offsets to set; those of other partitions stay."""

    offsets: Annotated[list[NewOffset], Meta(min_length=1, max_length=HTTP_GROUP_OFFSETS_MAX)]


class Reset(msgspec.Struct, frozen=True, forbid_unknown_fields=True):
    """Where a group will continue in a topic: in one partition, or in all."""

    topic: str
    to: Annotated[
        Offset | str,
        Meta(description="a number, `earliest`, `latest`, `-10` (the last ten), `@` and milliseconds, or an ISO time"),
    ]
    partition: PartitionNumber | None = None
    dry_run: bool = False


class Move(msgspec.Struct, frozen=True, rename={"origin": "from"}):
    """A group's offset in a partition, before and after; `from` is null if it had none."""

    topic: str
    partition: int
    origin: int | None
    to: int


class ResetAnswer(msgspec.Struct, frozen=True):
    """The offsets that were changed, or would be."""

    offsets: list[Move]


class OffsetsQuery(Query, frozen=True):
    """Which of a group's offsets to delete."""

    topic: str
    partition: Annotated[PartitionNumber | None, Meta(description="the partition; without it all of the topic's")] = (
        None
    )


# -- reading -----------------------------------------------------------------------------------------------------------


async def list_groups(request: Request) -> Response:
    """List one page of the groups."""
    query, context = query_of(request, GroupsQuery), context_of(request)
    wanted = query.search.lower()
    overviews = await context.broker.group_admin.overviews()
    groups = access_of(request).visible_groups(overviews, lambda group: group.name)
    found = [group for group in groups if wanted in group.name.lower()]
    if query.topic is not None:
        found = await _readers(request, query.topic, found)
    rest = [group for group in found if group.name > query.after] if query.after else found
    page = rest[: query.limit]
    following = page[-1].name if len(page) < len(rest) else None
    offsets_of = await context.broker.group_admin.offsets([group.name for group in page])
    committed = {group.name: _visible(request, offsets_of.get(group.name, {}), query.topic) for group in page}
    await context.broker.refresh_bounds({partition for offsets in committed.values() for partition in offsets})
    turns = Turns(_TURN_OFFSET_COUNT)
    lines = [await _line(context, group, committed[group.name], turns) for group in page]
    return answer_json(GroupPage(lines, len(found), following))


async def _readers(request: Request, topic: str, groups: list[GroupOverview]) -> list[GroupOverview]:
    """The groups with offsets for a topic; none if the client may not know about it."""
    if not access_of(request).visible([topic]):
        return []
    offsets_of = await context_of(request).broker.group_admin.offsets([group.name for group in groups])
    return [
        group
        async for group in in_turns(groups, _TURN_OFFSET_COUNT)
        if any(partition.topic == topic for partition in offsets_of.get(group.name, {}))
    ]


async def _line(context: Context, group: GroupOverview, committed: Offsets, turns: Turns) -> GroupLine:
    await turns.next()
    lag = 0
    async for partition, each in turns.over(committed.items()):
        lag += _lag(context, partition, each.offset)
    topic_count = len({partition.topic for partition in committed})
    return GroupLine(group.name, _type(group), group.state, group.member_count, topic_count, lag)


async def describe_group(request: Request) -> Response:
    """Describe a group with its members and offsets."""
    context, name = context_of(request), request.path_params["group"]
    group = await context.broker.group_admin.report(name)
    members, seen = _members(request, group), group.overview
    return answer_json(
        GroupAnswer(
            name,
            _type(seen),
            seen.state,
            seen.protocol_name,
            seen.generation,
            _coordinator(request, group),
            members,
            await _offsets(context, _visible(request, group.offsets), members),
            operations_of(request, ResourceType.GROUP, name),
        )
    )


async def list_offsets(request: Request) -> Response:
    """List the offsets that a group has committed, and its lag."""
    context, name = context_of(request), request.path_params["group"]
    group = await context.broker.group_admin.report(name)
    shown, members = _visible(request, group.offsets), _members(request, group)
    return answer_json(OffsetsAnswer(await _offsets(context, shown, members, only_committed=True)))


# -- changing ----------------------------------------------------------------------------------------------------------


async def set_offsets(request: Request) -> Response:
    """Set the offsets from which a group continues; creates the group if needed. Durability: as an append."""
    wanted, context, name = await json_of(request, _NEW_OFFSETS), context_of(request), request.path_params["group"]
    offsets: dict[TopicPartition, int] = {}
    async for index, each in in_turns(enumerate(wanted.offsets), _TURN_OFFSET_COUNT):
        partition = TopicPartition(each.topic, each.partition)
        if partition in offsets:
            raise InvalidInput(f"{partition} appears twice", f"offsets[{index}]")
        access_of(request).require(Operation.READ, ResourceType.TOPIC, each.topic)
        await context.broker.topics.find(each.topic)
        context.broker.topics.check_partition(partition)
        offsets[partition] = each.offset
    await context.broker.commit_offsets(name, offsets)
    committed = await _committed(context, name)
    chosen = {partition: committed[partition] for partition in offsets if partition in committed}
    return answer_json(OffsetsAnswer(await _offsets(context, chosen, ())))


async def reset_offsets(request: Request) -> Response:
    """Reset a group's offsets in a topic, or only show the result. Durability: as an append."""
    wanted, context, name = await json_of(request, _RESET), context_of(request), request.path_params["group"]
    access_of(request).require(Operation.READ, ResourceType.TOPIC, wanted.topic)
    group = await context.broker.group_admin.report(name)
    _check_idle(group.overview)
    topic = await context.broker.topics.find(wanted.topic)
    partitions = topic.partitions() if wanted.partition is None else [TopicPartition(topic.name, wanted.partition)]
    targets = {
        each: await _target(context, each, str(wanted.to)) async for each in in_turns(partitions, _TURN_OFFSET_COUNT)
    }
    moves = [
        Move(each.topic, each.index, group.offsets[each].offset if each in group.offsets else None, target)
        for each, target in targets.items()
    ]
    if not wanted.dry_run:
        await context.broker.commit_offsets(name, targets)
    return answer_json(ResetAnswer(moves))


async def _target(context: Context, partition: TopicPartition, text: str) -> int:
    """The requested offset, or the nearest one from which the partition can be read."""
    context.broker.topics.check_partition(partition)
    offset = await resolve_offset(context, partition, text, "to")
    bounds = context.broker.records.bounds(partition)
    return min(max(offset, bounds.log_start_offset), bounds.last_stable_offset)


async def forget_offsets(request: Request) -> Response:
    """Delete a group's offsets for a topic that none of its members reads. Durability: as `set_offsets`."""
    query, context, name = query_of(request, OffsetsQuery), context_of(request), request.path_params["group"]
    access_of(request).require(Operation.READ, ResourceType.TOPIC, query.topic)
    group = await context.broker.group_admin.report(name)
    partitions = [
        each for each in group.offsets if each.topic == query.topic and query.partition in {None, each.index}
    ]  # fmt: skip
    await context.broker.group_admin.forget_offsets(name, partitions)
    return Response(status_code=204)


async def drop_group(request: Request) -> Response:
    """Delete a group without members and its committed offsets. Durability: as `set_offsets`."""
    await context_of(request).broker.group_admin.delete(request.path_params["group"])
    return Response(status_code=204)


_NEW_OFFSETS = msgspec.json.Decoder(NewOffsets)
_RESET = msgspec.json.Decoder(Reset)


def _check_idle(group: GroupOverview) -> None:
    if group.member_count:
        raise GroupHasMembers(group.name)


# -- parts of answers --------------------------------------------------------------------------------------------------


def _type(group: GroupOverview) -> GroupType:
    return "classic" if group.type == CLASSIC else "consumer"


def _coordinator(request: Request, group: GroupReport) -> str:
    """The address of the group's coordinator; for a lone broker, the address of this request."""
    if not context_of(request).broker.alone:
        return show_address(group.coordinator.host, group.coordinator.port)
    host, port = request.scope.get("server") or ("", 0)
    return show_address(host, port or 0)


async def _committed(context: Context, name: str) -> Offsets:
    return (await context.broker.group_admin.offsets([name])).get(name, {})


def _visible(request: Request, offsets: Offsets, topic: str | None = None) -> Offsets:
    """The offsets for topics that the client may know about, or for one of them."""
    topics = set(access_of(request).visible({each.topic for each in offsets if topic in {None, each.topic}}))
    return {partition: offset for partition, offset in offsets.items() if partition.topic in topics}


def _members(request: Request, group: GroupReport) -> list[MemberAnswer]:
    """The members, with partitions of topics that the client may know about."""
    visible = access_of(request).visible_of
    return [
        MemberAnswer(
            one.member_id,
            one.client_id,
            one.client_host,
            one.instance_id,
            [GroupPartition(*partition) for partition in visible(one.partitions, lambda each: each.topic)],
        )
        for one in group.readers
    ]


async def _offsets(
    context: Context,
    committed: Offsets,
    members: Collection[MemberAnswer],
    *,
    only_committed: bool = False,
) -> list[OffsetAnswer]:
    """Committed offsets and assigned partitions, by topic and partition."""
    readers = {TopicPartition(one.topic, one.partition): each.member_id for each in members for one in each.partitions}
    wanted = committed.keys() if only_committed else committed.keys() | readers.keys()
    await context.broker.refresh_bounds(wanted)
    found = []
    async for partition in in_turns(sorted(wanted), _TURN_OFFSET_COUNT):
        offset = _offset(context, partition, committed.get(partition), readers.get(partition))
        if offset is not None:
            found.append(offset)
    return found


def _offset(
    context: Context, partition: TopicPartition, committed: CommittedOffset | None, member_id: str | None
) -> OffsetAnswer | None:
    """None if there is no such partition: it was just dropped, or a client made it up."""
    try:
        topic, bounds = context.broker.topics.check_partition(partition), context.broker.records.bounds(partition)
    except LogMQError:
        return None
    return OffsetAnswer(
        partition.topic,
        partition.index,
        None if committed is None else committed.offset,
        "" if committed is None else committed.metadata,
        None if committed is None else committed.committed_ms,
        bounds.log_start_offset,
        bounds.last_stable_offset,
        None if committed is None else bounds.lag(committed.offset),
        offset_unit(topic),
        member_id,
    )


def _lag(context: Context, partition: TopicPartition, offset: int) -> int:
    """The lag in a partition; 0 if it was just dropped."""
    try:
        return context.broker.records.bounds(partition).lag(offset)
    except LogMQError:
        return 0
