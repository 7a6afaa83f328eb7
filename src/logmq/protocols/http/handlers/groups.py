"""Groups: their members and offsets, and resetting groups without members.

A share group has queues instead of committed offsets. Setting its offsets moves its queues, and its lag is the number
of their unfinished jobs.
"""

import asyncio
from collections.abc import Collection, Container, Iterable, Mapping, Sequence
from contextlib import suppress
from typing import NamedTuple

import msgspec
from starlette.requests import Request
from starlette.responses import Response

from logmq.broker.groups.entries import StoredOffset
from logmq.broker.groups.losses import NO_LOSS, Loss
from logmq.broker.groups.reports import CLASSIC, SHARE, GroupOverview, GroupReport, Offsets
from logmq.broker.reporting.counts import RecordCount
from logmq.broker.reporting.lag import Lag, TopicLags, by_topic, lag_in, partitions_of, topics_read, total_lag
from logmq.broker.reporting.snapshots import Snapshot, Snapshots, take_snapshots
from logmq.config import show_address
from logmq.errors import GroupHasMembers, OffsetsLost, TableIncomplete, UnknownGroup
from logmq.limits import QUEUE_READ_AHEAD_COUNT
from logmq.model import TopicPartition
from logmq.protocols.http.access.sessions import access_of, operations_of, session_of
from logmq.protocols.http.context import HttpContext, context_of
from logmq.protocols.http.handlers.queues import delete_idle_queue
from logmq.protocols.http.problems import InvalidInput, PreviewOutdated
from logmq.protocols.http.records.offsets import LATEST, offset_unit, resolve_offset
from logmq.protocols.http.records.open_transactions import transactions_for
from logmq.protocols.http.requests.bodies import answer_json, json_of, query_of
from logmq.protocols.jobs import opening
from logmq.runtime.turns import in_turns
from logmq.security.access import Operation, ResourceType
from logmq.storage.prefetching import look_up_all
from logmq.wire.http.groups import (
    GroupAnswer,
    GroupJobs,
    GroupLine,
    GroupPage,
    GroupPartition,
    GroupsQuery,
    GroupType,
    MemberAnswer,
    Move,
    NewOffsets,
    OffsetAnswer,
    OffsetsAnswer,
    OffsetsQuery,
    Reset,
    ResetAnswer,
)
from logmq.wire.job_state import COUNTED_STATES
from logmq.wire.jobs import QueueReport

_TURN_OFFSET_COUNT = 500
"""Offsets checked or looked up before other clients get their turn, in some 3 ms."""

_REPORTS_AT_ONCE = 50
"""Groups whose coordinators are asked for their members at the same time."""


# -- reading -----------------------------------------------------------------------------------------------------------


class _Reading(NamedTuple):
    """A group, its committed offsets, and those of its topics that the response is about."""

    group: GroupOverview
    offsets: Offsets
    topics: Collection[str]
    queues: Sequence[QueueReport]


async def list_groups(request: Request) -> Response:
    """List one page of the groups."""
    query, context = query_of(request, GroupsQuery), context_of(request)
    needle = query.search.lower()
    overviews = await context.broker.group_admin.overviews()
    groups = access_of(request).visible_groups(overviews, lambda group: group.name)
    found = [group for group in groups if needle in group.name.lower()]
    if query.topic is not None:
        found = [one.group for one in await _readings(request, found, query.topic) if one.topics or one.queues]
    rest = [group for group in found if group.name > query.after] if query.after else found
    page = rest[: query.limit]
    following = page[-1].name if len(page) < len(rest) else None
    return answer_json(
        GroupPage(await _lines(context, await _readings(request, page, query.topic)), len(found), following)
    )


async def _readings(request: Request, groups: Sequence[GroupOverview], topic: str | None) -> list[_Reading]:
    """The offsets, topics and queues of each group, limited to `topic` and to those that the client may describe."""
    admin = context_of(request).broker.group_admin
    offsets_of = await admin.offsets([group.name for group in groups])
    topics_of: dict[str, set[str]] = {}

    async def ask_members(name: str) -> None:
        with suppress(UnknownGroup):  # it was just deleted
            topics_of[name] = topics_read(await admin.report(name))

    active = [group.name for group in groups if group.member_count and group.type != SHARE]
    for first in range(0, len(active), _REPORTS_AT_ONCE):
        await asyncio.gather(*map(ask_members, active[first : first + _REPORTS_AT_ONCE]))
    queues_of = await _queues_by_group(request, topic) if any(group.type == SHARE for group in groups) else {}
    readings = []
    async for group in in_turns(groups):
        offsets = offsets_of.get(group.name, {})
        topics = topics_of.get(group.name) or {partition.topic for partition in offsets}
        visible = access_of(request).visible(one for one in topics if topic in {None, one})
        readings.append(_Reading(group, offsets, visible, queues_of.get(group.name, ())))
    return readings


async def _queues_by_group(request: Request, topic: str | None) -> dict[str, list[QueueReport]]:
    reports, found = await context_of(request).broker.queues.all_reports(), dict[str, list[QueueReport]]()
    for report in access_of(request).visible_of(reports, lambda one: one.topic):
        if topic in {None, report.topic}:
            found.setdefault(report.group, []).append(report)
    return found


async def _lines(context: HttpContext, readings: Sequence[_Reading]) -> list[GroupLine]:
    topics = {topic for one in readings for topic in one.topics}
    partitions = await partitions_of(context.broker, topics, {each for one in readings for each in one.offsets})
    snapshots = await take_snapshots(context.broker, [one for of_topic in partitions.values() for one in of_topic])
    lags = TopicLags(partitions, snapshots, context.record_counter())
    return [await _line(reading, lags) async for reading in in_turns(readings)]


async def _line(reading: _Reading, lags: TopicLags) -> GroupLine:
    group, committed = reading.group, by_topic(reading.offsets)
    if group.type == SHARE:
        return _share_line(group, reading.queues)
    topics = {topic: lags.snapshots[topic] for topic in reading.topics if topic in lags.snapshots}  # others are dropped
    lag = total_lag([await lags.of(topic, committed.get(topic, {})) for topic in topics])
    return GroupLine(
        group.name,
        _type(group),
        group.state,
        group.member_count,
        len(topics),
        *_lag_fields(lag),
        has_losses=group.has_losses,
    )


def _share_line(group: GroupOverview, queues: Sequence[QueueReport]) -> GroupLine:
    counts = [queue.counts() for queue in queues]
    jobs = GroupJobs(
        **{state: sum([one[state] for one in counts]) for state in COUNTED_STATES},
        worker_count=len({worker.name for queue in queues for worker in queue.workers}),
        problem_count=sum([len(queue.problems) for queue in queues]),
    )
    lag = _lag_fields(_unfinished(queues))
    return GroupLine(group.name, "share", group.state, group.member_count, len(queues), *lag, jobs)


def _unfinished(queues: Sequence[QueueReport]) -> Lag:
    count = sum([queue.ready + queue.delayed + queue.running for queue in queues])
    return Lag(RecordCount(count, all(queue.ready < QUEUE_READ_AHEAD_COUNT for queue in queues)), None)


async def describe_group(request: Request) -> Response:
    """Describe a group with its members and offsets."""
    context, name = context_of(request), request.path_params["group"]
    group = await context.broker.group_admin.report(name)
    damage = await context.broker.group_admin.damage(name)
    members, seen = _members(request, group), group.overview
    snapshots = await take_snapshots(context.broker, await _partitions(request, group))
    offsets, lag = await _offsets(context, snapshots, group.offsets, members, dict(group.losses))
    if seen.type == SHARE:
        lag = _unfinished(
            access_of(request).visible_of(await context.broker.queues.reports(name), lambda one: one.topic)
        )
    return answer_json(
        GroupAnswer(
            name,
            _type(seen),
            seen.state,
            seen.protocol_name,
            seen.generation,
            _coordinator(request, group),
            members,
            offsets,
            *_lag_fields(lag),
            await transactions_for(request, snapshots.values()),
            None if damage is None else str(damage),
            operations_of(request, ResourceType.GROUP, name),
        )
    )


async def list_offsets(request: Request) -> Response:
    """List the offsets that a group has committed, and its lag: all of them, or the request fails."""
    context, name = context_of(request), request.path_params["group"]
    group = await context.broker.group_admin.report(name)
    partitions = await _partitions(request, group)
    uncommitted = partitions - group.offsets.keys()
    if uncommitted and (damage := await context.broker.group_admin.damage(name)) is not None:
        raise OffsetsLost(name, str(min(uncommitted)), damage)
    if not group.offsets and (damage := await context.broker.group_admin.damage(name)) is not None:
        raise TableIncomplete(damage)
    snapshots = await take_snapshots(context.broker, partitions - uncommitted)
    offsets, _ = await _offsets(context, snapshots, group.offsets, _members(request, group), dict(group.losses))
    return answer_json(OffsetsAnswer(offsets))


# -- changing ----------------------------------------------------------------------------------------------------------


async def set_offsets(request: Request) -> Response:
    """Set the offsets from which a group continues; creates the group if needed. Durability: like produced records."""
    body, context, name = (
        await json_of(request, _NEW_OFFSETS),
        context_of(request),
        request.path_params["group"],
    )
    offsets: dict[TopicPartition, int] = {}
    origins: dict[TopicPartition, int | None] = {}
    keeps_copies_in = set[TopicPartition]()
    async for index, each in in_turns(enumerate(body.offsets), _TURN_OFFSET_COUNT):
        partition = TopicPartition(each.topic, each.partition)
        if partition in offsets:
            raise InvalidInput(f"{partition} appears twice", f"offsets[{index}]")
        access_of(request).require(Operation.READ, ResourceType.TOPIC, each.topic)
        await context.broker.topics.find(each.topic)
        context.broker.topics.check_partition(partition)
        offsets[partition] = each.offset
        if each.origin is not msgspec.UNSET:
            origins[partition] = each.origin  # the preview has shown which jobs this skips
        elif not each.skip_copies:
            keeps_copies_in.add(partition)

    arrived = await _check_origins(context, name, origins, offsets) if origins else set()
    if context.broker.queue_registry.of_group(name):
        # A second seek would bring back the jobs that have ended since the first.
        remaining = {partition: offset for partition, offset in offsets.items() if partition not in arrived}
        await _seek(request, name, remaining, keeps_copies_in)
        committed = await _queue_starts(context, name)
    else:
        await context.broker.commit_offsets(name, offsets)
        committed = await _committed(context, name)
    answers, _ = await _offsets(context, await take_snapshots(context.broker, offsets), committed, (), {})
    return answer_json(OffsetsAnswer(answers))


async def _check_origins(
    context: HttpContext, name: str, origins: Mapping[TopicPartition, int | None], targets: Mapping[TopicPartition, int]
) -> set[TopicPartition]:
    """Check that a group is at the origin or the target in each partition, and has no members that could move it.

    Returns the partitions that have moved to their targets already, as when a request is repeated.
    Raises: PreviewOutdated, LogMQError.
    """
    group = await context.broker.group_admin.report(name)
    _check_idle(group.overview)
    current = await _queue_starts(context, name) if group.overview.type == SHARE else group.offsets
    arrived = set[TopicPartition]()
    for partition, origin in origins.items():
        offset = current[partition].offset if partition in current else None
        if offset == origin:
            continue
        if offset != targets[partition]:
            before, now = ["none" if one is None else one for one in (origin, offset)]
            raise PreviewOutdated(
                f"the preview is outdated: the offset of group {name!r} in {partition} has changed from {before} to"
                f" {now}, so nothing was reset; preview the reset again"
            )
        arrived.add(partition)
    return arrived


async def reset_offsets(request: Request) -> Response:
    """Reset a group's offsets in a topic, or only show the result. Durability: like produced records."""
    body, context, name = await json_of(request, _RESET), context_of(request), request.path_params["group"]
    access_of(request).require(Operation.READ, ResourceType.TOPIC, body.topic)
    group = await context.broker.group_admin.report(name)
    _check_idle(group.overview)
    topic = await context.broker.topics.find(body.topic)
    partitions = topic.partitions() if body.partition is None else [TopicPartition(topic.name, body.partition)]
    found = await look_up_all(context.broker.records, partitions, lambda each: _target(context, each, str(body.to)))
    targets = dict(zip(partitions, found, strict=True))
    is_share = group.overview.type == SHARE
    origins = await _queue_starts(context, name) if is_share else group.offsets
    if is_share and body.to != LATEST:
        targets = {each: _with_copies(context, each, target, origins) for each, target in targets.items()}
    moves = [
        Move(each.topic, each.index, origins[each].offset if each in origins else None, target)
        for each, target in targets.items()
    ]
    if not body.dry_run:
        await (_seek(request, name, targets) if is_share else context.broker.commit_offsets(name, targets))
    return answer_json(ResetAnswer(moves))


def _with_copies(context: HttpContext, partition: TopicPartition, target: int, starts: Offsets) -> int:
    """Move a target at the start of a log back to the queue's first job, if only a copy of that job is left."""
    if partition in starts and target <= context.broker.records.bounds(partition).log_start_offset:
        return min(target, starts[partition].offset)
    return target


async def _seek(
    request: Request, name: str, offsets: Mapping[TopicPartition, int], keeps_copies_in: Container[TopicPartition] = ()
) -> None:
    """Move the queues of a share group, one after the other. Raises: GroupHasMembers, and as `QueueChanges.seek`."""
    context = context_of(request)
    _check_idle((await context.broker.group_admin.report(name)).overview)
    by_index: dict[str, dict[int, int]] = {}
    for partition, offset in offsets.items():
        by_index.setdefault(partition.topic, {})[partition.index] = offset
    for topic, of_topic in by_index.items():
        indexes = [index for index in of_topic if TopicPartition(topic, index) in keeps_copies_in]
        async with opening(context.broker, context.security, session_of(request), name, topic):
            await context.broker.queues.seek(name, topic, of_topic, keeps_copies_in=indexes)


async def _queue_starts(context: HttpContext, name: str) -> Offsets:
    """The offsets before which a share group has finished all jobs."""
    return {
        TopicPartition(queue.topic, one.partition): StoredOffset(one.start_offset, context.clock.now_ms())
        for queue in await context.broker.queues.reports(name)
        for one in queue.partitions
    }


async def _target(context: HttpContext, partition: TopicPartition, text: str) -> int:
    """The requested offset, or the nearest one from which the partition can be read."""
    context.broker.topics.check_partition(partition)
    await context.broker.sync_acknowledged([partition])
    offset = await resolve_offset(context, partition, text, "to")
    bounds = context.broker.records.bounds(partition)
    return min(max(offset, bounds.log_start_offset), bounds.last_stable_offset)


async def forget_offsets(request: Request) -> Response:
    """Delete a group's offsets for a topic that none of its members reads. Durability: as `set_offsets`."""
    query, context, name = query_of(request, OffsetsQuery), context_of(request), request.path_params["group"]
    access_of(request).require(Operation.READ, ResourceType.TOPIC, query.topic)
    group = await context.broker.group_admin.report(name)
    if group.overview.type == SHARE:
        if query.partition is not None:
            raise InvalidInput("a queue is deleted as a whole; leave the partition out", "partition")
        await delete_idle_queue(context, name, query.topic)
        return Response(status_code=204)
    partitions = [
        each for each in group.offsets if each.topic == query.topic and query.partition in {None, each.index}
    ]  # fmt: skip
    await context.broker.group_admin.forget_offsets(name, partitions)
    return Response(status_code=204)


async def drop_group(request: Request) -> Response:
    """Delete a group without members and its committed offsets or its queues. Durability: as `set_offsets`."""
    await context_of(request).broker.group_admin.delete(request.path_params["group"])
    return Response(status_code=204)


_NEW_OFFSETS = msgspec.json.Decoder(NewOffsets)
_RESET = msgspec.json.Decoder(Reset)


def _check_idle(group: GroupOverview) -> None:
    if group.member_count:
        raise GroupHasMembers(group.name)


# -- parts of answers --------------------------------------------------------------------------------------------------


def _type(group: GroupOverview) -> GroupType:
    return "classic" if group.type == CLASSIC else "share" if group.type == SHARE else "consumer"


def _coordinator(request: Request, group: GroupReport) -> str:
    """The address of the group's coordinator; for a lone broker, the address of this request."""
    if not context_of(request).broker.alone:
        return show_address(group.coordinator.host, group.coordinator.port)
    host, port = request.scope.get("server") or ("", 0)
    return show_address(host, port or 0)


async def _committed(context: HttpContext, name: str) -> Offsets:
    return (await context.broker.group_admin.offsets([name])).get(name, {})


async def _partitions(request: Request, group: GroupReport) -> set[TopicPartition]:
    """All partitions of the group's topics, as far as the client may know about them."""
    broker, visible = context_of(request).broker, access_of(request).visible(topics_read(group))
    return {one for of_topic in (await partitions_of(broker, visible, group.offsets)).values() for one in of_topic}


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
    context: HttpContext,
    snapshots: Snapshots,
    committed: Offsets,
    members: Iterable[MemberAnswer],
    losses: Mapping[TopicPartition, Loss],
) -> tuple[list[OffsetAnswer], Lag]:
    """A group's place in each of these partitions, by topic and partition, and its lag in all of them."""
    readers = {TopicPartition(one.topic, one.partition): each.member_id for each in members for one in each.partitions}
    counter, answers, lags = context.record_counter(), [], []
    async for partition in in_turns(sorted(snapshots), _TURN_OFFSET_COUNT):
        snapshot, commit = snapshots[partition], committed.get(partition)
        lags.append(await lag_in(snapshot, None if commit is None else commit.offset, counter))
        loss = losses.get(partition, NO_LOSS)
        if commit is not None:
            loss = loss.including(commit.offset, snapshot.bounds)
        answers.append(_offset(snapshot, commit, lags[-1], readers.get(partition), loss))
    return answers, total_lag(lags)


def _offset(
    snapshot: Snapshot, committed: StoredOffset | None, lag: Lag, member_id: str | None, loss: Loss
) -> OffsetAnswer:
    bounds = snapshot.bounds
    return OffsetAnswer(
        snapshot.partition.topic,
        snapshot.partition.index,
        None if committed is None else committed.offset,
        "" if committed is None else committed.metadata,
        None if committed is None else committed.committed_ms,
        bounds.log_start_offset,
        bounds.last_stable_offset,
        bounds.high_watermark,
        None if committed is None else bounds.lag(committed.offset),
        *_lag_fields(lag),
        offset_unit(snapshot.topic),
        member_id,
        loss.count,
    )


def _lag_fields(lag: Lag) -> tuple[int | None, bool, int | None]:
    """A lag as the fields `lag_records`, `lag_records_exact` and `lag_bytes` of a response."""
    return (None, True, lag.size_bytes) if lag.records is None else (*lag.records, lag.size_bytes)
