"""Finds and reports the records that retention has deleted before a group has read them.

A group that stays away is found by a periodic check. A group that returns, or that retention overtakes, skips the gap
within seconds, so each commit is checked too. Topics without a retention limit are left out.

The periodic check also leaves out *abandoned* groups, which have had no member and no commit for a day. The page of
such a group still shows its loss, since that follows from its offsets. The loss is reported if the group returns.
"""

import asyncio
from collections import defaultdict
from collections.abc import Callable, Collection
from contextlib import suppress
from functools import cache, partial

from logmq.broker.groups.coordinator import GroupCoordinator
from logmq.broker.groups.entries import StoredOffset
from logmq.broker.groups.losses import NO_LOSS, TopicLoss
from logmq.broker.groups.offsets import CommittedOffsets
from logmq.broker.reporting.snapshots import TURN_PARTITION_COUNT, take_snapshots
from logmq.broker.topic_logs import TopicLogs
from logmq.config.quantities import DAY
from logmq.diagnostics.log_relay import logger
from logmq.diagnostics.problems import ProblemKind
from logmq.errors import LogMQError
from logmq.model import Bounds, Format, TopicPartition
from logmq.runtime.background import Tasks
from logmq.runtime.clock import Clock
from logmq.runtime.turns import in_turns

_log = logger(__name__)

CHECK_INTERVAL_S = 30.0
SHOWN_S = 3600.0
"""How long a loss is still shown after the group has moved past it."""
ABANDONED_MS = DAY
"""A group that has been idle for so long is probably no longer used, so its losses need no operator."""


class LossWatch:
    """Watches the groups that this broker coordinates. Not thread-safe."""

    def __init__(self, logs: TopicLogs, clock: Clock) -> None:
        self._logs = logs
        self._clock = clock
        self._coordinators: list[GroupCoordinator] = []
        self._tasks = Tasks()
        self._tasks.start(self._check_periodically())

    def add(self, coordinator: GroupCoordinator) -> None:
        """Watch the groups of a coordinator, until it is closed."""
        self._coordinators.append(coordinator)
        table = coordinator.offsets
        table.on_advance = partial(self._check_commit, table)

    async def close(self) -> None:
        """Stop checking."""
        for coordinator in self._coordinators:
            coordinator.offsets.on_advance = None
        await self._tasks.cancel()

    def _has_retention(self, name: str) -> bool:
        if (topic := self._logs.topics.by_name.get(name)) is None:
            return False
        return topic.settings.retention_ms is not None or topic.settings.retention_bytes is not None

    def _check_commit(self, table: CommittedOffsets, group: str, partition: TopicPartition, left: StoredOffset) -> None:
        """Check the offset that a commit has just replaced.

        Later bounds would blame an application that deletes what it has committed, as Kafka Streams does. So in a
        cluster this uses the last known ones, and asks the leader only for a group that returns after a pause.
        """
        if not self._has_retention(partition.topic):
            return
        offset = table.read_ends.get((group, partition), left.offset)
        with suppress(LogMQError):
            self._note(table, group, partition, offset, self._logs.records.bounds(partition))

        has_paused = self._clock.now_ms() - left.committed_ms > CHECK_INTERVAL_S * 1000
        if has_paused and not self._logs.has_one_leader([partition, table.partition]):
            self._tasks.start(self._check_at_leader(table, group, partition, offset))

    async def _check_at_leader(
        self, table: CommittedOffsets, group: str, partition: TopicPartition, offset: int
    ) -> None:
        if (bounds := (await self._bounds_of([partition])).get(partition)) is not None:
            self._note(table, group, partition, offset, bounds)

    async def _check_periodically(self) -> None:
        while True:
            await asyncio.sleep(CHECK_INTERVAL_S)
            self._coordinators = [one for one in self._coordinators if not one.closed]
            await self._check_offsets()
            self._forget_old_losses()

    async def _check_offsets(self) -> None:
        readers = defaultdict[TopicPartition, list[tuple[GroupCoordinator, str]]](list)
        watched = set(filter(self._has_retention, self._logs.topics.by_name))
        for coordinator in self._coordinators if watched else ():
            table = coordinator.offsets
            async for group in in_turns(table.groups(), TURN_PARTITION_COUNT):
                for partition in table.of_group(group):
                    if partition.topic in watched:
                        readers[partition].append((coordinator, group))

        # The offsets are read after the bounds, since a group may commit and delete its records meanwhile.
        # Whether a group is abandoned is asked only once, since the answer looks at all its offsets.
        is_abandoned = cache(_is_abandoned)
        for partition, bounds in (await self._bounds_of(readers)).items():
            async for coordinator, group in in_turns(readers[partition], TURN_PARTITION_COUNT):
                self._check_offset(coordinator.offsets, group, partition, bounds, partial(is_abandoned, coordinator))

    def _check_offset(
        self,
        table: CommittedOffsets,
        group: str,
        partition: TopicPartition,
        bounds: Bounds,
        is_abandoned: Callable[[str], bool],
    ) -> None:
        committed = table.get(group, partition)
        if committed is None or not table.is_certain(group, partition):
            return
        offset = table.read_ends.get((group, partition), committed.offset)
        if offset < bounds.log_start_offset and not is_abandoned(group):
            self._note(table, group, partition, offset, bounds)

        # Some clients commit before a transaction's marker. Once that is deleted, nothing tells it from a message.
        if bounds.visible_end <= offset < bounds.last_stable_offset:
            table.read_ends[group, partition] = bounds.last_stable_offset

    async def _bounds_of(self, partitions: Collection[TopicPartition]) -> dict[TopicPartition, Bounds]:
        """Current bounds, or none at all while a leader does not answer."""
        with suppress(LogMQError):
            return {one: snapshot.bounds for one, snapshot in (await take_snapshots(self._logs, partitions)).items()}
        return {}

    def _note(
        self, table: CommittedOffsets, group: str, partition: TopicPartition, offset: int, bounds: Bounds
    ) -> None:
        """Record and report a loss, if records are missing after a committed offset."""
        if not 0 <= offset < bounds.log_start_offset or table.get(group, partition) is None:
            return
        loss = table.losses.setdefault(group, {}).setdefault(partition.topic, TopicLoss())
        loss.partitions[partition.index] = loss.partitions.get(partition.index, NO_LOSS).including(offset, bounds)
        loss.seen_s = self._clock.monotonic()
        self._report(table, group, partition.topic, loss)

    def _report(self, table: CommittedOffsets, group: str, topic: str, loss: TopicLoss) -> None:
        def lasts() -> bool:
            return not table.closed and topic in table.losses.get(group, {})

        count = loss.count
        metadata = self._logs.topics.by_name.get(topic)
        unit = "bytes" if metadata is not None and metadata.format is Format.PLAIN else "messages"
        message = (
            f"retention has deleted messages of topic {topic!r} that group {group!r} had not read ({unit}: {count:,});"
            " raise the topic's retention, or delete the group if it is no longer used"
        )
        self._logs.store.metrics.problems.report(ProblemKind.LOST_EVENTS, message, f"{topic}/{group}", lasts=lasts)

        if count >= 2 * loss.logged_count:  # the loss of a stopped group grows with each pass of retention
            loss.logged_count = count
            _log.warning(
                "retention has deleted messages that a group had not read; `logmq group describe` has the details",
                extra={"group": group, "topic": topic, f"lost_{unit}": count},
            )

    def _forget_old_losses(self) -> None:
        oldest_s = self._clock.monotonic() - SHOWN_S
        for coordinator in self._coordinators:
            table = coordinator.offsets
            for group, losses in list(table.losses.items()):
                table.losses[group] = {topic: loss for topic, loss in losses.items() if loss.seen_s > oldest_s}
                if not table.losses[group] or _is_abandoned(coordinator, group):
                    del table.losses[group]


def _is_abandoned(coordinator: GroupCoordinator, group: str) -> bool:
    return coordinator.idle_ms(group) >= ABANDONED_MS
