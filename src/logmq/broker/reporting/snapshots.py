"""The current bounds and sizes of many partitions: of all that exist, or an error.

A partition that is left out of an answer reads as "never committed" or "no lag". So one that changes its leader during
a request is waited for.
"""

from collections.abc import Collection, Mapping
from typing import NamedTuple

from logmq.broker.topic_logs import TopicLogs
from logmq.errors import InvalidTopicName, NotLeader, PartitionUnreadable, UnknownPartition, UnknownTopic
from logmq.model import Bounds, TopicMetadata, TopicPartition
from logmq.runtime.turns import in_turns
from logmq.storage.statistics import LogStatistics

TURN_PARTITION_COUNT = 500
"""Partitions looked up or described before other clients get their turn, in some 3 ms."""

_ATTEMPTS_MAX = 5
"""A partition needs another attempt only if this broker handed it over during the previous one."""


class Snapshot(NamedTuple):
    """A partition at one moment."""

    partition: TopicPartition
    topic: TopicMetadata
    bounds: Bounds
    statistics: LogStatistics

    @property
    def is_held_back(self) -> bool:
        """Whether an open transaction keeps readers from the end of the log."""
        return self.bounds.last_stable_offset < self.bounds.high_watermark


type Snapshots = Mapping[TopicPartition, Snapshot]


async def take_snapshots(logs: TopicLogs, partitions: Collection[TopicPartition]) -> Snapshots:
    """Snapshots of those of the partitions that exist. Raises: NotLeader, Unavailable."""
    found: dict[TopicPartition, Snapshot] = {}
    for _ in range(_ATTEMPTS_MAX):
        await logs.refresh_bounds(partitions)
        moved = []
        async for partition in in_turns(partitions, TURN_PARTITION_COUNT):
            try:
                topic, records = logs.topics.check_partition(partition), logs.records
                found[partition] = Snapshot(partition, topic, records.bounds(partition), records.statistics(partition))
            except InvalidTopicName, UnknownTopic, UnknownPartition:
                continue  # it was just dropped, or a member of a group made it up
            except PartitionUnreadable:
                raise
            except NotLeader:
                moved.append(partition)
        if not moved:
            return found
        partitions = moved
    raise NotLeader(str(min(partitions)))


async def topic_snapshots(logs: TopicLogs, topic: TopicMetadata) -> list[Snapshot]:
    """Snapshots of all partitions of a topic, in order. Raises: UnknownTopic, NotLeader, Unavailable."""
    partitions = topic.partitions()
    found = await take_snapshots(logs, partitions)
    if len(found) < len(partitions):
        raise UnknownTopic(topic.name)
    return [found[partition] for partition in partitions]
