"""Families with many series, several for each partition and group, as text.

They are formatted here, because the library takes 68 ms of processor time for a thousand partitions, and this takes 5.
The text is what the library would write, and the same in both of Prometheus' formats, since all of these are gauges
with whole numbers. It is built in slices, so that other clients are served in between.
"""

import asyncio
from collections import Counter
from collections.abc import Collection, Iterable, Mapping, Sequence
from contextlib import suppress

from logmq.broker.broker import BrokerCore
from logmq.broker.groups.reports import GroupReport
from logmq.broker.reporting.lag import TopicLags, by_topic, partitions_of, topics_read
from logmq.broker.reporting.snapshots import Snapshot, Snapshots, take_snapshots
from logmq.errors import LogMQError, NotLeader
from logmq.model import Format, TopicMetadata, TopicPartition
from logmq.protocols.http.context import HttpContext
from logmq.protocols.http.metrics.families import ALL_FAMILIES
from logmq.protocols.http.records.offsets import offset_unit
from logmq.protocols.http.records.open_transactions import visible_transactions
from logmq.runtime.turns import Turns
from logmq.security.access import Access

_SLICE_COUNT = 200
"""Partitions, or offsets of groups, processed at a time: about 1 ms."""

_LEADER_TIMEOUT_S = 2.0
"""How long a scrape waits for the leaders of other partitions. Prometheus gives up after 10 s."""

_SAME_FOR_ALL = {
    "kafka_topic_partition_leader_is_preferred": 1,
    "kafka_topic_partition_replicas": 1,
    "kafka_topic_partition_in_sync_replica": 1,
    "kafka_topic_partition_under_replicated_partition": 0,
}
"""Only a partition's leader reports it."""


class Lines:
    """Lines of text by family."""

    def __init__(self, *names: str, open_metrics: bool = False) -> None:
        """The format matters only for counters."""
        self._lines: dict[str, list[str]] = {name: [_head(name, open_metrics)] for name in names}

    def of(self, name: str) -> list[str]:
        """The lines of a family, to append to."""
        return self._lines[name]

    def text(self) -> str:
        """All of them, family by family."""
        return "".join(["".join(lines) for lines in self._lines.values()])


def _head(name: str, open_metrics: bool) -> str:
    family = ALL_FAMILIES[name]
    shown = name.removesuffix("_total") if open_metrics else name
    return f"# HELP {shown} {family.help}\n# TYPE {shown} {family.kind}\n"


async def partition_series(context: HttpContext, access: Access) -> str:
    """The metrics of topics and partitions. `access` decides which transactional ids are shown."""
    lines = Lines(*_PARTITION_FAMILIES, "kafka_topic_partition_leader", *_SAME_FOR_ALL, *_TOPIC_FAMILIES, _OPEN)
    left = _SLICE_COUNT
    held_back: list[Snapshot] = []
    for topic in context.broker.topics:
        _add_topic(lines, topic)
        for first in range(0, topic.partition_count, _SLICE_COUNT):
            count = _add_partitions(lines, context.broker, topic, first, held_back)
            left -= count
            if left <= 0:
                await asyncio.sleep(0)
                left = _SLICE_COUNT
    await _add_transactions(lines, context, access, held_back)
    return lines.text()


_OPEN = "logmq_open_transaction_start_time_seconds"
_TOPIC_FAMILIES = ("kafka_topic_partitions", "logmq_topic_info")
_PARTITION_FAMILIES = (
    "logmq_log_size_bytes",
    "logmq_log_segments",
    "logmq_log_start_offset",
    "logmq_log_high_watermark",
    "logmq_log_last_stable_offset",
    "kafka_topic_partition_current_offset",
    "kafka_topic_partition_oldest_offset",
)


def _add_topic(lines: Lines, topic: TopicMetadata) -> None:
    counts, infos = map(lines.of, _TOPIC_FAMILIES)
    counts.append(f'kafka_topic_partitions{{topic="{topic.name}"}} {topic.partition_count}\n')
    compacted = "true" if topic.settings.is_compacted else "false"
    about = f'compacted="{compacted}",format="{topic.format}",offset_unit="{offset_unit(topic)}",topic="{topic.name}"'
    infos.append(f"logmq_topic_info{{{about}}} 1\n")


def _add_partitions(
    lines: Lines, broker: BrokerCore, topic: TopicMetadata, first: int, held_back: list[Snapshot]
) -> int:
    """Add up to a slice of a topic's partitions, from `first` on; returns how many.

    Those with an open transaction are also added to `held_back`.
    """
    sizes, segments, starts, ends, stable, current, oldest = map(lines.of, _PARTITION_FAMILIES)
    labels = []
    for index in range(first, min(first + _SLICE_COUNT, topic.partition_count)):
        partition = TopicPartition(topic.name, index)
        try:
            bounds, kept = broker.records.bounds(partition), broker.records.statistics(partition)
            broker.check_leader(partition)
        except NotLeader:
            continue  # its leader reports it
        except LogMQError:
            break  # dropped between two slices
        label = f'{{partition="{index}",topic="{topic.name}"}}'
        labels.append(label)
        sizes.append(f"logmq_log_size_bytes{label} {kept.size_bytes}\n")
        segments.append(f"logmq_log_segments{label} {kept.segment_count}\n")
        starts.append(f"logmq_log_start_offset{label} {bounds.log_start_offset}\n")
        ends.append(f"logmq_log_high_watermark{label} {bounds.high_watermark}\n")
        stable.append(f"logmq_log_last_stable_offset{label} {bounds.last_stable_offset}\n")
        if bounds.last_stable_offset < bounds.high_watermark:
            held_back.append(Snapshot(partition, topic, bounds, kept))
        current.append(f"kafka_topic_partition_current_offset{label} {bounds.high_watermark}\n")
        oldest.append(f"kafka_topic_partition_oldest_offset{label} {bounds.log_start_offset}\n")
    leader = ("kafka_topic_partition_leader", broker.cluster.node.node_id)
    for name, value in (leader, *_SAME_FOR_ALL.items()):
        lines.of(name).extend([f"{name}{label} {value}\n" for label in labels])
    return len(labels)


async def _add_transactions(lines: Lines, context: HttpContext, access: Access, held_back: Iterable[Snapshot]) -> None:
    """Add the oldest open transaction of each partition."""
    try:
        found = await visible_transactions(context, access, held_back)
    except LogMQError:
        return  # leaders are changing; the last stable offsets still show that readers are held back
    for one in {(one.topic, one.partition): one for one in reversed(found)}.values():
        if one.began_ms is not None:
            labels = f'partition="{one.partition}",producer_id="{one.producer_id}",topic="{one.topic}"'
            id = escape(one.transactional_id or "")
            lines.of(_OPEN).append(f'{_OPEN}{{{labels},transactional_id="{id}"}} {one.began_ms // 1000}\n')


async def group_series(broker: BrokerCore) -> str:
    """The metrics of groups and their committed offsets, and the number of groups.

    A lag that is not known is left out, and so is every sum that it would be a part of.
    """
    lines = Lines("logmq_groups", "logmq_group_members", *_GROUP_FAMILIES)
    turns, groups = Turns(_SLICE_COUNT), []
    async for name in turns.over(broker.groups.names()):
        with suppress(LogMQError):  # deleted meanwhile, or moved to another broker
            groups.append(broker.groups.of(name).report(name, broker.cluster.node))
    topics_of = [topics_read(group) async for group in turns.over(groups)]
    partitions = await partitions_of(broker, set().union(*topics_of), ())
    lags = TopicLags(partitions, await _reachable(broker, partitions.values()), None)
    async for group, topics in turns.over(zip(groups, topics_of, strict=True)):
        label = f'consumergroup="{escape(group.overview.name)}"'
        lines.of("kafka_consumergroup_members").append(
            f"kafka_consumergroup_members{{{label}}} {group.overview.member_count}\n"
        )
        lost = _lost_by_topic(group)
        committed = by_topic(group.offsets)
        for topic in sorted(topic for topic in topics if topic in partitions):
            await _add_offsets(lines, label, topic, committed.get(topic, {}), lags, turns)
            lines.of(_LOST).append(f'{_LOST}{{{label},topic="{topic}"}} {lost[topic]}\n')
    lines.of("logmq_group_members").append(f"logmq_group_members {sum(one.overview.member_count for one in groups)}\n")
    for (state, kind), count in Counter((str(one.overview.state), one.overview.type) for one in groups).items():
        lines.of("logmq_groups").append(f'logmq_groups{{state="{state}",type="{kind}"}} {count}\n')
    return lines.text()


_LOST = "logmq_group_lost_offsets"
_GROUP_FAMILIES = (
    "kafka_consumergroup_members",
    "kafka_consumergroup_current_offset",
    "kafka_consumergroup_current_offset_sum",
    "kafka_consumergroup_lag",
    "kafka_consumergroup_lag_sum",
    "logmq_group_lag_records",
    "logmq_group_lag_bytes",
    _LOST,
)


async def _reachable(broker: BrokerCore, topics: Collection[Sequence[TopicPartition]]) -> Snapshots:
    """Snapshots of the partitions of those topics whose leaders all answer in time."""

    async def take(partitions: Sequence[TopicPartition]) -> Snapshots | None:
        try:
            async with asyncio.timeout(None if broker.alone else _LEADER_TIMEOUT_S):
                return await take_snapshots(broker, partitions)
        except LogMQError, TimeoutError:
            return None

    every = await take([partition for partitions in topics for partition in partitions])
    if every is not None:
        return every
    return {one: found[one] for found in await asyncio.gather(*map(take, topics)) if found for one in found}


def _lost_by_topic(group: GroupReport) -> Counter[str]:
    counts = Counter[str]()
    for partition, loss in group.losses:
        counts[partition.topic] += loss.count
    return counts


async def _add_offsets(
    lines: Lines, group_label: str, topic: str, committed: Mapping[int, int], lags: TopicLags, turns: Turns
) -> None:
    """Add a group's committed offsets in one topic, by partition number, and its lag if that is known."""

    def add(name: str, value: int, partition_label: str = "") -> None:
        lines.of(name).append(f'{name}{{{group_label},{partition_label}topic="{topic}"}} {value}\n')

    snapshots, committed_lag = lags.snapshots.get(topic, ()), 0
    async for index, offset in turns.over(committed.items()):
        add("kafka_consumergroup_current_offset", offset, f'partition="{index}",')
        if index < len(snapshots):
            unread = snapshots[index].bounds.lag(offset)
            committed_lag += unread
            add("kafka_consumergroup_lag", unread, f'partition="{index}",')
    if committed:
        add("kafka_consumergroup_current_offset_sum", sum(committed.values()))
    if not snapshots:
        return
    if committed:
        add("kafka_consumergroup_lag_sum", committed_lag)
    name = "logmq_group_lag_bytes" if snapshots[0].topic.format is Format.PLAIN else "logmq_group_lag_records"
    add(name, committed_lag + (await lags.uncommitted(topic, committed)).value)


def escape(value: str) -> str:
    """Escape a label value: topic names do not need it, but group names can be any text."""
    return value.replace("\\", r"\\").replace("\n", r"\n").replace('"', r"\"")
