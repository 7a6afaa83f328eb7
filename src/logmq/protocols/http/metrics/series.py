"""Families with many series, several for each partition and group, as text.

They are formatted here, because the library takes 68 ms of processor time for a thousand partitions, and this takes 5.
The text is what the library would write, and the same in both of Prometheus' formats, since all of these are gauges
with whole numbers. It is built in slices, so that other clients are served in between.
"""

from __future__ import annotations

import asyncio
from collections import Counter
from collections.abc import AsyncIterator
from contextlib import suppress

from logmq.broker.broker import Broker
from logmq.errors import LogMQError, NotLeader
from logmq.model import Topic, TopicPartition
from logmq.protocols.http.metrics.families import FAMILIES
from logmq.turns import Turns

_SLICE_COUNT = 200
"""Partitions, or offsets of groups, processed at a time: about 1 ms."""

_SAME_FOR_ALL = {
    "kafka_topic_partition_leader_is_preferred": 1,
    "kafka_topic_partition_replicas": 1,
    "kafka_topic_partition_in_sync_replica": 1,
    "kafka_topic_partition_under_replicated_partition": 0,
}
"""Only a partition's leader reports it."""


class Lines:
    """Lines of text by family."""

    def __init__(self, *names: str) -> None:
        self._lines: dict[str, list[str]] = {name: [_head(name)] for name in names}

    def of(self, name: str) -> list[str]:
        """The lines of a family, to append to."""
        return self._lines[name]

    def text(self) -> str:
        """All of them, family by family."""
        return "".join(["".join(lines) for lines in self._lines.values()])


def _head(name: str) -> str:
    family = FAMILIES[name]
    assert family.kind == "gauge"
    return f"# HELP {name} {family.help}\n# TYPE {name} gauge\n"


async def partition_series(broker: Broker) -> str:
    """The metrics of partitions."""
    lines = Lines(*_PARTITION_FAMILIES, "kafka_topic_partition_leader", *_SAME_FOR_ALL, "kafka_topic_partitions")
    left = _SLICE_COUNT
    for topic in broker.topics:
        lines.of("kafka_topic_partitions").append(
            f'kafka_topic_partitions{{topic="{topic.name}"}} {topic.partition_count}\n'
        )
        for first in range(0, topic.partition_count, _SLICE_COUNT):
            count = _add_partitions(lines, broker, topic, first)
            left -= count
            if left <= 0:
                await asyncio.sleep(0)
                left = _SLICE_COUNT
    return lines.text()


_PARTITION_FAMILIES = (
    "logmq_log_size_bytes",
    "logmq_log_segments",
    "logmq_log_start_offset",
    "logmq_log_high_watermark",
    "kafka_topic_partition_current_offset",
    "kafka_topic_partition_oldest_offset",
)


def _add_partitions(lines: Lines, broker: Broker, topic: Topic, first: int) -> int:
    """Add up to a slice of a topic's partitions, from `first` on; returns how many."""
    sizes, segments, starts, ends, current, oldest = map(lines.of, _PARTITION_FAMILIES)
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
        current.append(f"kafka_topic_partition_current_offset{label} {bounds.high_watermark}\n")
        oldest.append(f"kafka_topic_partition_oldest_offset{label} {bounds.log_start_offset}\n")
    leader = ("kafka_topic_partition_leader", broker.cluster.node.node_id)
    for name, value in (leader, *_SAME_FOR_ALL.items()):
        lines.of(name).extend([f"{name}{label} {value}\n" for label in labels])
    return len(labels)


async def group_series(broker: Broker) -> str:
    """The metrics of groups and their committed offsets, and the number of groups."""
    lines = Lines("logmq_groups", "logmq_group_members", *_GROUP_FAMILIES)
    states: Counter[tuple[str, str]] = Counter()
    member_count = 0
    turns = Turns(_SLICE_COUNT)
    names = broker.groups.names()
    if not broker.alone:
        with suppress(LogMQError):  # partitions without a reachable leader have no lag here
            await broker.refresh_bounds({partition for name in names for partition in broker.groups.offsets_of(name)})
    async for name in turns.over(names):
        try:
            group = broker.groups.check_exists(name)
        except LogMQError:
            continue  # deleted meanwhile, or moved to another broker
        states[str(group.state), group.type] += 1
        member_count += group.member_count
        escaped = _escape(name)
        lines.of("kafka_consumergroup_members").append(
            f'kafka_consumergroup_members{{consumergroup="{escaped}"}} {group.member_count}\n'
        )
        committed = broker.groups.offsets_of(name)
        offsets = [(one, each.offset) for one, each in committed.items() if each.offset >= 0]
        await _add_offsets(lines, broker, escaped, turns.over(offsets))
    lines.of("logmq_group_members").append(f"logmq_group_members {member_count}\n")
    for (state, kind), count in states.items():
        lines.of("logmq_groups").append(f'logmq_groups{{state="{state}",type="{kind}"}} {count}\n')
    return lines.text()


_GROUP_FAMILIES = (
    "kafka_consumergroup_members",
    "kafka_consumergroup_current_offset",
    "kafka_consumergroup_current_offset_sum",
    "kafka_consumergroup_lag",
    "kafka_consumergroup_lag_sum",
)


async def _add_offsets(
    lines: Lines, broker: Broker, group: str, offsets: AsyncIterator[tuple[TopicPartition, int]]
) -> None:
    """Add the offsets that a group, by its escaped name, has committed."""
    current, lags = lines.of("kafka_consumergroup_current_offset"), lines.of("kafka_consumergroup_lag")
    sums: dict[str, tuple[int, int]] = {}
    async for partition, offset in offsets:
        try:
            lag = broker.records.bounds(partition).lag(offset)
        except LogMQError:
            continue  # just dropped
        label = f'{{consumergroup="{group}",partition="{partition.index}",topic="{partition.topic}"}}'
        current.append(f"kafka_consumergroup_current_offset{label} {offset}\n")
        lags.append(f"kafka_consumergroup_lag{label} {lag}\n")
        before = sums.get(partition.topic, (0, 0))
        sums[partition.topic] = (before[0] + offset, before[1] + lag)
    for topic, (offset_sum, lag_sum) in sums.items():
        label = f'{{consumergroup="{group}",topic="{topic}"}}'
        lines.of("kafka_consumergroup_current_offset_sum").append(
            f"kafka_consumergroup_current_offset_sum{label} {offset_sum}\n"
        )
        lines.of("kafka_consumergroup_lag_sum").append(f"kafka_consumergroup_lag_sum{label} {lag_sum}\n")


def _escape(value: str) -> str:
    """Escape a label value: topic names do not need it, but group names can be any text."""
    return value.replace("\\", r"\\").replace("\n", r"\n").replace('"', r"\"")
