"""The partitions that a group has to read, and how far it is behind in them.

They are all partitions of the topics in which it has committed an offset or a member has a partition. In one without a
committed offset, the group has yet to read everything.
"""

from collections.abc import Collection, Iterable, Mapping, Sequence
from contextlib import suppress
from typing import NamedTuple

from logmq.broker.groups.reports import SHARE, GroupReport, Offsets
from logmq.broker.reporting.counts import RecordCount, RecordCounter, total
from logmq.broker.reporting.snapshots import TURN_PARTITION_COUNT, Snapshot, Snapshots
from logmq.broker.topic_logs import TopicLogs
from logmq.errors import InvalidTopicName, UnknownTopic
from logmq.model import Format, TopicPartition
from logmq.runtime.turns import Turns


class Lag(NamedTuple):
    """Unread records of batch topics, and unread bytes of plain ones. Each is None if there is no such topic."""

    records: RecordCount | None
    size_bytes: int | None


def topics_read(group: GroupReport) -> set[str]:
    """The topics in which a group has committed an offset, or a member has a partition. A share group has none."""
    if group.overview.type == SHARE:
        return set()
    assigned = {partition.topic for reader in group.readers for partition in reader.partitions}
    return assigned | {partition.topic for partition in group.offsets}


async def partitions_of(
    logs: TopicLogs, topics: Collection[str], committed: Iterable[TopicPartition]
) -> Mapping[str, list[TopicPartition]]:
    """The partitions of those topics that exist. Raises: Unavailable.

    They include the `committed` ones among them even if another broker has only just created these.
    """
    if not logs.alone:
        counts = {topic.name: topic.partition_count for topic in logs.topics}
        if any(partition.index >= counts.get(partition.topic, 0) for partition in committed):
            await logs.topics.refresh()
    found = {}
    for name in topics:
        with suppress(InvalidTopicName, UnknownTopic):
            found[name] = logs.topics.get(name).partitions()
    return found


def by_topic(offsets: Offsets) -> dict[str, dict[int, int]]:
    """Committed offsets by topic and partition number."""
    found: dict[str, dict[int, int]] = {}
    for partition, committed in offsets.items():
        found.setdefault(partition.topic, {})[partition.index] = committed.offset
    return found


async def lag_in(snapshot: Snapshot, offset: int | None, counter: RecordCounter) -> Lag:
    """The lag in one partition; `offset` is None if none was committed."""
    return _in_unit(snapshot, await _unread(snapshot, offset or 0, counter))


async def _unread(snapshot: Snapshot, offset: int, counter: RecordCounter | None) -> RecordCount:
    if counter is None or snapshot.topic.format is Format.PLAIN:
        return RecordCount(snapshot.bounds.lag(offset))
    return await counter.count(snapshot, offset)


def _in_unit(snapshot: Snapshot, unread: RecordCount) -> Lag:
    return Lag(None, unread.value) if snapshot.topic.format is Format.PLAIN else Lag(unread, None)


class _Contents(NamedTuple):
    """All that can be read in a topic: in each partition, in all of them, and how many counts are upper bounds."""

    counts: list[RecordCount]
    total: int
    inexact_count: int


class TopicLags:
    """The lag of many groups in whole topics, for one request.

    A topic's contents are added up once, so a group costs time only for the partitions in which it has committed.
    """

    def __init__(
        self, partitions: Mapping[str, Sequence[TopicPartition]], snapshots: Snapshots, counter: RecordCounter | None
    ) -> None:
        """Without a `counter`, lag is the distance between offsets."""
        self.snapshots = {
            topic: [snapshots[one] for one in those]
            for topic, those in partitions.items()
            if all(one in snapshots for one in those)
        }
        """By topic and partition number, of the topics for which no snapshot is missing."""
        self._counter = counter
        self._contents: dict[str, _Contents] = {}
        self._turns = Turns(TURN_PARTITION_COUNT)

    async def of(self, topic: str, committed: Mapping[int, int]) -> Lag:
        """The lag of a group that has committed these offsets, by partition number, in one of these topics."""
        snapshots = self.snapshots[topic]
        counts = [
            await _unread(snapshots[index], offset, self._counter)
            async for index, offset in self._turns.over(committed.items())
            if index < len(snapshots)
        ]
        return _in_unit(snapshots[0], total([*counts, await self.uncommitted(topic, committed)]))

    async def uncommitted(self, topic: str, committed: Iterable[int]) -> RecordCount:
        """The part of that lag which is in the partitions without a committed offset, in the topic's unit."""
        partition_count = len(self.snapshots[topic])
        indexes = [index for index in committed if index < partition_count]
        if len(indexes) == partition_count:
            return RecordCount(0)
        if topic not in self._contents:
            counts = [await _unread(one, 0, self._counter) async for one in self._turns.over(self.snapshots[topic])]
            self._contents[topic] = _Contents(counts, total(counts).value, sum(not one.exact for one in counts))
        contents = self._contents[topic]
        excepted = [contents.counts[index] for index in indexes]
        is_exact = contents.inexact_count == sum(not one.exact for one in excepted)
        return RecordCount(contents.total - total(excepted).value, is_exact)


def total_lag(lags: Iterable[Lag]) -> Lag:
    """The sum for each unit."""
    counts, sizes = [], []
    for lag in lags:
        if lag.records is not None:
            counts.append(lag.records)
        if lag.size_bytes is not None:
            sizes.append(lag.size_bytes)
    return Lag(total(counts) if counts else None, sum(sizes) if sizes else None)
