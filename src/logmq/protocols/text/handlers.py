"""The commands that neither append nor read messages: each is a function from a request to the bytes of its answer.

Those in `IMMEDIATE` answer at once; those in `AWAITED` store something first, or may have to ask other brokers.
All raise LogMQError.
"""

from __future__ import annotations

from collections.abc import Awaitable, Callable, Iterable, Mapping
from typing import TYPE_CHECKING, Any

from logmq.broker.reporting.snapshots import TURN_PARTITION_COUNT, take_snapshots, topic_snapshots
from logmq.config import TOPIC_SETTINGS
from logmq.errors import UnknownRule
from logmq.model import TopicMetadata, TopicPartition
from logmq.protocols.text import accounts
from logmq.protocols.text.answers import END, NONE, OK, PONG, end
from logmq.protocols.text.commands import COMMANDS
from logmq.protocols.text.context import TextContext
from logmq.protocols.text.errors import ProtocolMismatch
from logmq.protocols.text.requests import (
    AlterTopic,
    Cancel,
    ChangeRule,
    Commit,
    CreateTopic,
    DeleteGroup,
    DescribeGroup,
    DescribeTopic,
    DropTopic,
    Extend,
    GetCommitted,
    Help,
    ListGroups,
    ListRules,
    ListTopics,
    NameProtocol,
    Ping,
    Reject,
    Retry,
)
from logmq.runtime.turns import in_turns
from logmq.security.access import Operation, ResourceType
from logmq.security.rule_filter import exactly
from logmq.wire.protocol import mismatch_of

if TYPE_CHECKING:
    from logmq.broker.groups.reports import GroupOverview, MemberReport


def ping(_context: TextContext, _request: Ping) -> bytes:
    """Answer `PONG`."""
    return PONG


def check_protocol(context: TextContext, request: NameProtocol) -> bytes:
    """Answer `OK` if the cluster serves clients with this protocol number. Raises: ProtocolMismatch."""
    if reason := mismatch_of(request.number, context.broker.cluster.membership.protocol):
        raise ProtocolMismatch(reason)
    return OK


def show_help(_context: TextContext, _request: Help) -> bytes:
    """`HELP <usage> | <effect> | <example>` for each command, then `END`."""
    lines = [f"HELP {each.usage} | {each.effect} | {each.example}\n" for each in COMMANDS.values()]
    return "".join(lines).encode() + END


def list_topics(context: TextContext, _request: ListTopics) -> bytes:
    """A `TOPIC` line for each topic, then `END <count>`."""
    topics = context.access.visible_of(context.broker.topics, lambda topic: topic.name)
    return b"".join(map(_topic_line, topics)) + end(len(topics))


async def describe_topic(context: TextContext, request: DescribeTopic) -> bytes:
    """A `TOPIC` line, a `SETTING` line for each setting, a `PARTITION` line for each partition, then `END <count>`."""
    topic = context.broker.topics.get(request.topic)
    snapshots = await topic_snapshots(context.broker, topic)
    lines = [_topic_line(topic)]
    shown = context.access.may(Operation.DESCRIBE_CONFIGS, ResourceType.TOPIC, topic.name)
    for name, setting in TOPIC_SETTINGS.items() if shown else ():
        value = getattr(topic.settings, setting.default)
        source = "topic" if name in topic.overrides else "default"
        lines.append(f"SETTING {name} {'none' if value in (None, '') else value} {source}\n".encode())
    async for partition, _, bounds, kept in in_turns(snapshots, TURN_PARTITION_COUNT):
        lines.append(
            b"PARTITION %d %d %d %d %d\n"
            % (
                partition.index,
                bounds.log_start_offset,
                bounds.last_stable_offset,
                kept.size_bytes,
                kept.segment_count,
            )
        )
    return b"".join(lines) + end(topic.partition_count)


async def get_committed(context: TextContext, request: GetCommitted) -> bytes:
    """`OFFSET <offset>`, or `NONE` if the group has not committed one."""
    offset = await context.broker.committed_offset(request.group, request.partition)
    return NONE if offset is None else b"OFFSET %d\n" % offset


async def list_groups(context: TextContext, _request: ListGroups) -> bytes:
    """A `GROUP` line for each group, then `END <count>`."""
    overviews = await context.broker.group_admin.overviews()
    groups = context.access.visible_groups(overviews, lambda group: group.name)
    return b"".join(map(_group_line, groups)) + end(len(groups))


async def describe_group(context: TextContext, request: DescribeGroup) -> bytes:
    """A `GROUP` line; for each member a `MEMBER` line and a `READS` line for each of its partitions; an `OFFSET` line
    for each partition that the group committed for; then `END <count>`."""
    group = await context.broker.group_admin.report(request.group)
    snapshots = await take_snapshots(context.broker, _visible(context, group.offsets))
    lines = [_group_line(group.overview)]
    for reader in group.readers:
        lines.append(_member_line(reader))
        lines += [f"READS {partition}\n".encode() for partition in _visible(context, reader.partitions)]
    async for partition in in_turns(sorted(snapshots), TURN_PARTITION_COUNT):
        offset = group.offsets[partition].offset
        bounds = snapshots[partition].bounds
        lines.append(f"OFFSET {partition} {offset} {bounds.last_stable_offset} {bounds.lag(offset)}\n".encode())
    return b"".join(lines) + end(len(snapshots))


def list_rules(context: TextContext, _request: ListRules) -> bytes:
    """An `ACL` line for each access rule, then `END <count>`."""
    rules = context.security.rules.matching()
    return b"".join([f"ACL {rule}\n".encode() for rule in rules]) + end(len(rules))


async def change_rule(context: TextContext, request: ChangeRule) -> bytes:
    """Add or remove an access rule, and answer once that is durable. Adding an existing rule is not an error."""
    if request.removes:
        (removed,) = await context.security.rules.remove([exactly(request.rule)])
        if not removed:
            raise UnknownRule(str(request.rule))
        return OK
    await context.security.rules.add([request.rule])
    return OK if context.security.required else b"NOT_ENFORCED\n"


async def create_topic(context: TextContext, request: CreateTopic) -> bytes:
    """Create a topic, and answer `OK` once it is durable."""
    context.access.require_create(request.topic)
    await context.broker.topics.create(
        request.topic,
        format=request.format,
        partition_count=request.partition_count,
        overrides=request.overrides,
    )
    return OK


async def alter_topic(context: TextContext, request: AlterTopic) -> bytes:
    """Add partitions to a topic or change its settings, and answer `OK` once that is durable."""
    count = request.partition_count
    overrides = request.overrides
    context.access.require_alter(request.topic, adds_partitions=count is not None, changes_settings=bool(overrides))
    await context.broker.topics.alter(request.topic, partition_count=count, overrides=overrides)
    return OK


async def drop_topic(context: TextContext, request: DropTopic) -> bytes:
    """Delete a topic, and answer `OK` once that is durable."""
    await context.broker.drop_topic(request.topic)
    return OK


async def commit(context: TextContext, request: Commit) -> bytes:
    """Commit a group's offset in one partition, and answer `OK` once it is durable."""
    await context.broker.commit_offsets(request.group, {request.partition: request.offset})
    return OK


async def delete_group(context: TextContext, request: DeleteGroup) -> bytes:
    """Delete a group, and answer `OK` once that is durable."""
    await context.broker.group_admin.delete(request.group)
    return OK


async def change_job(context: TextContext, request: Retry | Reject | Extend | Cancel) -> bytes:
    """Retry, reject, extend or cancel a job, and answer `OK` once that is durable."""
    from logmq.protocols.text import working  # noqa: PLC0415 - a broker without queues does not load it

    return await working.change_job(context, request)


def _visible(context: TextContext, partitions: Iterable[TopicPartition]) -> list[TopicPartition]:
    return context.access.visible_of(partitions, lambda partition: partition.topic)


def _group_line(group: GroupOverview) -> bytes:
    # The name comes last, since Kafka clients may put spaces into it. They may even use newlines, which are replaced.
    return f"GROUP {group.state} {group.member_count} {_on_one_line(group.name)}\n".encode()


def _member_line(reader: MemberReport) -> bytes:
    # Client and member ids are free text as well: the member id comes last, the client id is made one word.
    client_id = _on_one_line(reader.client_id).replace(" ", "_") or "-"
    return f"MEMBER {reader.client_host or '-'} {client_id} {_on_one_line(reader.member_id)}\n".encode()


def _on_one_line(text: str) -> str:
    return "".join([letter if letter.isprintable() else "?" for letter in text])


def _topic_line(topic: TopicMetadata) -> bytes:
    return f"TOPIC {topic.name} {topic.partition_count} {topic.format}\n".encode()


IMMEDIATE: Mapping[type, Callable[[TextContext, Any], bytes]] = {
    Help: show_help,
    ListRules: list_rules,
    ListTopics: list_topics,
    NameProtocol: check_protocol,
    Ping: ping,
    **accounts.IMMEDIATE,
}

AWAITED: Mapping[type, Callable[[TextContext, Any], Awaitable[bytes]]] = {
    AlterTopic: alter_topic,
    ChangeRule: change_rule,
    Commit: commit,
    CreateTopic: create_topic,
    DeleteGroup: delete_group,
    DescribeGroup: describe_group,
    DescribeTopic: describe_topic,
    DropTopic: drop_topic,
    GetCommitted: get_committed,
    ListGroups: list_groups,
    **dict.fromkeys((Retry, Reject, Extend, Cancel), change_job),
    **accounts.AWAITED,
}
