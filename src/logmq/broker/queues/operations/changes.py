"""Creates, pauses, moves and deletes queues, and retries or cancels the jobs of one queue.

`is_kafka` says that a request comes from a Kafka client. A group that only such clients use has Kafka's defaults.
Between brokers, the states `delayed` and `waiting` are both sent as `DELAYED`, and `are_waiting` tells them apart.
"""

from collections.abc import Callable, Collection, Mapping, Sequence
from contextlib import suppress

from msgspec import Struct

from logmq.broker.queues.coordination.coordinator import QueueCoordinator
from logmq.broker.queues.core.context import QueueContext
from logmq.broker.queues.core.pausing import resume_key
from logmq.broker.queues.operations.preconditions import Preconditions
from logmq.broker.queues.tools.cancelled_members import CancelledMembers
from logmq.broker.queues.tools.changing import JobChoice
from logmq.broker.tables.coordinators import Coordinators
from logmq.broker.tables.routing import routed
from logmq.errors import InvalidJobRequest, UnknownGroup
from logmq.model import TopicMetadata, TopicPartition
from logmq.runtime.turns import uninterrupted
from logmq.wire.job_state import (
    COUNTED_STATES,
    DROPPED_STATES,
    RETRIED_STATES,
    CountedState,
    states_from_wire,
    states_to_wire,
)
from logmq.wire.jobs import (
    JobId,
    JobState,
)


class ChangeCounts(Struct, frozen=True, array_like=True):
    """How many jobs were changed, and how many members of cancelled trees a retry has skipped.

    Brokers of protocol 4 send and read only the first number.
    """

    changed: int
    skipped: int = 0


class QueueChanges:
    """Works for every group of a cluster, on any broker. Not thread-safe. Callers check the client's rights.

    The methods that take a group also raise InvalidGroupName, NotCoordinator, CoordinatorLoading and Unavailable.
    """

    def __init__(
        self, coordinators: Coordinators[QueueCoordinator], preconditions: Preconditions, context: QueueContext
    ) -> None:
        self.coordinators = coordinators
        self._preconditions = preconditions
        self._context = context
        self._logs = context.logs
        self._registry = context.registry

    # -- queues --------------------------------------------------------------------------------------------------------

    async def open(self, group: str, topic: str, *, is_kafka: bool = False) -> None:
        """Create a group's queue for a topic, unless it exists. From then on, no job of the topic is missed.

        Durability: when it returns. Raises: UnknownTopic, InternalTopic, GroupInUse, TooManyQueues, DiskFull.
        """
        await self._preconditions.prepare(group, [topic])
        await self._open(group, topic, is_kafka)

    @routed("queues.open")
    async def _open(self, group: str, topic: str, is_kafka: bool) -> None:
        """On the group's coordinator, create the queue for a topic unless it exists."""
        await self.coordinators.of(group).life_cycle.open(group, topic, is_kafka=is_kafka)

    @routed("queues.lift_limit")
    async def lift_limit(self, group: str, topic: str) -> None:
        """Let a queue hold back the retention of its topic for as long as it needs.

        That time is limited while only clients that may merely read the topic have used the queue. Durability: when it
        returns. Raises: DiskFull.
        """
        await self.coordinators.of(group).entries.lift_limit(group, topic)

    async def start_at_loss(self, group: str, topic: TopicMetadata) -> None:
        """Recreate a Kafka group's queue that the broker has lost, starting at the offsets where data was lost.

        A new queue that started at `latest` would skip the jobs sent since then. This does nothing if the group does
        not start at `latest`, or if no data was ever lost. It raises the errors of `seek`.
        """
        epochs = self._logs.epochs
        # `loss.epoch` is the first epoch after the last loss of data, or 0 if there has been none.
        if not epochs.loss.epoch or self._context.settings_of(group, "").start != "latest":
            return

        offsets = {}
        for index in range(topic.partition_count):
            # Where the partition ended in the last epoch before the loss.
            end = epochs.end_of(epochs.loss.epoch - 1, topic, index)
            if end is not None:
                offsets[index] = end.offset
        if offsets:
            await self.seek(group, topic.name, offsets, keeps_copies_in=offsets, is_kafka=True)

    async def set_paused(self, group: str, topic: str, is_paused: bool) -> None:
        """Stop handing out a queue's jobs, or start again.

        Durability: when it returns. Raises: UnknownGroup, UnknownQueue, UnknownTopic, DiskFull.
        """
        await self._preconditions.check_exists(group)
        await self._set_paused(group, topic, is_paused)

    @routed("queues.set_paused")
    async def _set_paused(self, group: str, topic: str, is_paused: bool) -> None:
        """On the group's coordinator, pause or resume a queue. Cancelling the caller does not stop this."""
        await uninterrupted(self.coordinators.of(group).life_cycle.set_paused(group, topic, is_paused))

    async def resume_key(self, group: str, key: int) -> bool:
        """End the pause of a limit's key, and return whether the key was paused.

        Durability: when it returns. Raises: UnknownGroup, DiskFull.
        """
        await self._preconditions.check_exists(group)
        return await self._resume_key(group, key)

    @routed("queues.resume_key", once=True)
    async def _resume_key(self, group: str, key: int) -> bool:
        """On the group's coordinator, end the pause of a key."""
        queues = [served.queue for served in self.coordinators.of(group).of_group(group)]
        if not queues:
            raise UnknownGroup(group)
        was_paused = resume_key(queues, key)
        await queues[0].log.flush()  # the queues of a group share their state log
        return was_paused

    async def override_limits(self, group: str, changes: Mapping[str, str | None]) -> None:
        """Change those settings of a group that override limits, and return when its queues use them.

        Durability: when it returns. Raises: as `GroupSettings.alter`.
        """
        await self._context.group_settings.alter(group, changes)
        with suppress(UnknownGroup):  # its first queue will find them
            await self._preconditions.check_exists(group)
            await self._adopt_settings(group)

    @routed("queues.adopt_settings")
    async def _adopt_settings(self, group: str) -> None:
        """On the group's coordinator, let the group's queues use the settings that another broker may have stored."""
        if not self._logs.alone:
            await self._logs.topics.refresh()
            await self._context.group_settings.reload()
        for one in self.coordinators.of(group).of_group(group):
            one.queue.advance()  # this adopts changed settings

    async def seek(
        self,
        group: str,
        topic: str,
        offsets: Mapping[int, int],
        *,
        keeps_copies_in: Collection[int] = (),
        is_kafka: bool = False,
    ) -> None:
        """Let a queue continue at these offsets, by partition: earlier messages count as done, later ones as new.

        Clients give the start of a log for `earliest`, and retention may have moved that start since. So in the
        partitions `keeps_copies_in`, an offset up to the start of the log skips no copied job.
        A missing queue is created. Durability: when it returns.
        Raises: GroupHasMembers (jobs are running or workers waiting), UnknownPartition, OffsetOutOfRange; as `open`.
        """
        await self._preconditions.prepare(group, [topic])
        # An offset that a producer was just given would otherwise seem to be beyond the end.
        await self._logs.sync_acknowledged(TopicPartition(topic, index) for index in offsets)

        targets = dict(offsets)
        partitions = [TopicPartition(topic, index) for index in keeps_copies_in]
        await self._logs.refresh_bounds(partitions)
        for partition in partitions:
            if offsets[partition.index] <= self._logs.records.bounds(partition).log_start_offset:
                targets[partition.index] = 0
        await self._seek(group, topic, targets, is_kafka)

    @routed("queues.seek", once=True)
    async def _seek(self, group: str, topic: str, offsets: dict[int, int], is_kafka: bool) -> None:
        """On the group's coordinator, move a queue to these offsets. Cancelling the caller does not stop this."""
        await uninterrupted(self.coordinators.of(group).life_cycle.seek(group, topic, offsets, is_kafka=is_kafka))

    async def delete(self, group: str, topic: str | None = None) -> None:
        """Delete a group's queue for one topic, or all its queues. Dead letters stay in their topic.

        Durability: when it returns. Raises: UnknownGroup, UnknownQueue, UnknownTopic, GroupHasMembers.
        """
        await self._preconditions.check_exists(group)
        await self._delete(group, topic)
        if not self._logs.alone:
            # The coordinator may be another broker, so this broker has yet to learn what was deleted.
            await self._logs.topics.refresh()
            await self._registry.reload()

    @routed("queues.delete", once=True)
    async def _delete(self, group: str, topic: str | None) -> None:
        """On the group's coordinator, delete one queue or all queues. Cancelling the caller does not stop this."""
        await uninterrupted(self.coordinators.of(group).life_cycle.delete(group, topic))

    # -- jobs ----------------------------------------------------------------------------------------------------------

    async def retry(
        self,
        group: str,
        topic: str,
        ids: Sequence[JobId] | None,
        states: Collection[CountedState] = RETRIED_STATES,
        request_id: str = "",
        other_topics: Sequence[str] = (),
        *,
        is_fresh: bool = False,
        is_out_of_order: bool = False,
        on_skipped: Callable[[int], None] = lambda count: None,
    ) -> int:
        """Make failed, delayed or waiting jobs ready now, for this group only. Returns the number of those jobs.

        With `ids`, all of those jobs must be in `states`, or none is retried. With None, all in `states` are retried. A
        failed job starts again with its first attempt. With `is_fresh`, the jobs lose their bookmarks. The id of a
        merged call stands for its original, which may be in the queue for one of `other_topics`. A call that repeats
        the `request_id` of a successful call gets that call's result. Only with `is_out_of_order` may a failed job
        follow later jobs of its key.

        The members of cancelled trees are refused among `ids`. Otherwise they are skipped, and `on_skipped` gets their
        number, which is 0 for a repeated request.

        Durability: when it returns.

        Raises: UnknownGroup, UnknownQueue, UnknownTopic, UnknownJob, JobFinished, WrongJobState, JobOvertaken,
        InvalidJobRequest.
        """
        _check_states(states, RETRIED_STATES, "retried")
        await self._preconditions.check_exists(group)
        wire_states, are_waiting = states_to_wire(states)
        counts = await self._retry(
            group,
            topic,
            ids=None if ids is None else list(ids),
            states=wire_states,
            request_id=request_id,
            other_topics=tuple(other_topics),
            is_fresh=is_fresh,
            are_waiting=are_waiting,
            is_out_of_order=is_out_of_order,
        )
        on_skipped(counts.skipped)
        return counts.changed

    @routed("queues.retry", once=True)
    async def _retry(
        self,
        group: str,
        topic: str,
        ids: list[JobId] | None,
        states: list[JobState],
        request_id: str = "",
        other_topics: tuple[str, ...] = (),
        is_fresh: bool = False,
        are_waiting: bool | None = None,
        is_out_of_order: bool = False,
    ) -> ChangeCounts:
        """On the group's coordinator, retry the jobs with these ids or in these states, and count them."""
        coordinator = self.coordinators.of(group)
        coordinator.find(group, topic)  # first, since its error names the missing queue
        members = CancelledMembers(coordinator.trees_of(group).ledger.is_cancelled)
        choice = JobChoice(ids, states_from_wire(states, are_waiting), cancelled_members=members)
        count = await coordinator.jobs.retry(
            group,
            topic,
            choice,
            request_id=request_id,
            other_topics=other_topics,
            is_fresh=is_fresh,
            is_out_of_order=is_out_of_order,
        )
        return ChangeCounts(count, members.skipped_count)

    async def cancel(
        self,
        group: str,
        topic: str,
        ids: Sequence[JobId] | None,
        states: Collection[CountedState] = DROPPED_STATES,
        request_id: str = "",
    ) -> int:
        """Drop jobs, for this group only. Returns how many there were.

        With `ids`, the `states` may include `running`. Such a job is dropped when its attempt ends, in whichever way.

        Arguments, durability and errors are those of `retry` and `open`: a missing queue is created, so that a job can
        be cancelled before the first worker starts. Dead letters stay in their topic.
        """
        allowed = DROPPED_STATES if ids is None else COUNTED_STATES
        _check_states(states, allowed, "cancelled")
        await self._preconditions.prepare(group, [topic])
        wire_states, are_waiting = states_to_wire(states)
        return await self._cancel(
            group,
            topic,
            ids=None if ids is None else list(ids),
            states=wire_states,
            request_id=request_id,
            are_waiting=are_waiting,
        )

    @routed("queues.cancel", once=True)
    async def _cancel(
        self,
        group: str,
        topic: str,
        ids: list[JobId] | None,
        states: list[JobState],
        request_id: str = "",
        are_waiting: bool | None = None,
    ) -> int:
        """On the group's coordinator, drop the jobs with these ids or in these states, and return their number."""
        choice = JobChoice(ids, states_from_wire(states, are_waiting))
        return await self.coordinators.of(group).jobs.cancel(group, topic, choice, request_id=request_id)


def _check_states(states: Collection[CountedState], allowed: Sequence[CountedState], action: str) -> None:
    """Raise InvalidJobRequest if `states` is empty, or has a state that is not in `allowed`."""
    if not states or not set(states) <= set(allowed):
        words = " or ".join(allowed)
        raise InvalidJobRequest(f"only jobs that are {words} can be {action}")
