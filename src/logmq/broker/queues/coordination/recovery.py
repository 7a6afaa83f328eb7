"""Fits the stored state of a queue to Meta and to its topic, whose files may be lost or from another moment.

In doubt, jobs are repeated rather than skipped, and the queue reports it (G10 in docs/reference/guarantees.md).

An *anchor* is the offset and the checksum of a message or batch that the queue has read. It shows whether the topic
still has the same data there.
"""

from collections.abc import Collection, Mapping
from contextlib import suppress

from logmq.broker.queue_registry import Registration
from logmq.broker.queues.core.context import QueueContext
from logmq.broker.queues.state.changes import Sought
from logmq.broker.queues.state.state import QueueState
from logmq.broker.queues.state.values import Anchor, SettingsCopy
from logmq.broker.queues.storing.state_log import StateLog
from logmq.broker.topics import may_have_had_id
from logmq.diagnostics.log_relay import logger
from logmq.errors import LogMQError, UnknownTopic
from logmq.model import Bounds, TopicMetadata, TopicPartition

_log = logger(__name__)


async def restore_settings(
    context: QueueContext, states: Collection[QueueState], registered: Mapping[tuple[str, str], Registration]
) -> set[str]:
    """Give groups the settings back that Meta has lost, and return their names. Raises: DiskFull, Unavailable.

    A group's settings are lost if one of its queues has a copy of them that is newer than all of the group's entries.
    """
    versions: dict[str, int] = {}  # for each group, the highest version of its settings so far
    for (group, _), registration in registered.items():
        versions[group] = max(versions.get(group, 0), registration.settings_version)

    newer: dict[str, SettingsCopy] = {}
    for state in states:
        # Meta lacks this queue, and so may have lost settings, but the state has no copy to restore them from.
        if state.settings is None and (state.group, state.topic) not in registered:
            _log.warning("a queue was not registered; check its group's settings", extra={"group": state.group})
        elif state.settings is not None and state.settings.version > versions.get(state.group, 0):
            versions[state.group] = state.settings.version
            newer[state.group] = state.settings

    settings = context.group_settings
    restored = {group for group, copy in newer.items() if copy.values != settings.own(group)}
    for group in sorted(restored):
        await settings.restore(group, newer[group].values)
    return restored


class Recovery:
    """The checks of one queue that has just been loaded and is not served yet."""

    def __init__(self, state: QueueState, log: StateLog, context: QueueContext) -> None:
        self.problems: dict[str, str] = {}
        """By kind, the problems for the queue to report."""
        self.lost_count = 0
        """The offsets that the queue had read and the topic no longer has."""
        self.awaits_topic = False
        """Whether the topic is missing although it is not known to be deleted."""
        self.unread_ends: dict[int, int] = {}
        """For `Queue.unread_ends`: by partition, its end at the load, if the queue had not read that far."""
        self._state = state
        self._log = log
        self._context = context
        self._logs = context.logs

    async def run(self, registration: Registration | None, version: int) -> None:
        """Fit the state to its topic, and note the problems. The state gets this `version` if a cursor moves back.

        `registration` is the queue's entry in Meta, or None if Meta has none.
        """
        state = self._state
        # If Meta has the queue with this topic id, Meta was not lost, and so a missing topic was really deleted. A
        # cluster is never taken to have lost Meta.
        was_registered = not self._logs.alone or (registration is not None and registration.topic_id == state.topic_id)
        try:
            topic = self._logs.topics.get(state.topic)
        except UnknownTopic:
            if not was_registered:
                self.awaits_topic = True
                self.problems["topic"] = (
                    "the topic's files are missing; put them back and restart the broker, or delete the queue"
                )
            return

        has_new_id = topic.id != state.topic_id  # either a new topic, or the same one after Meta was lost
        if has_new_id and (was_registered or not may_have_had_id(topic, state.topic_id)):
            return  # another topic has the name now

        with suppress(LogMQError):  # a partition of a cluster may have no leader
            await self._logs.refresh_bounds(topic.partitions())
            for index in list(state.partitions):
                await self._check_partition(topic, index, version, has_new_id=has_new_id)
        if has_new_id:
            # No change can store the new id, so `rewrite` stores a snapshot.
            state.topic_id = topic.id
            self._log.rewrite()
            self.problems["topic"] = "meta.sqlite was lost or replaced; the queue continues with the topic's files"

    async def _check_partition(self, topic: TopicMetadata, index: int, version: int, *, has_new_id: bool) -> None:
        """Compare a partition with what the queue has read, and move the cursor back if messages are missing or differ.

        `has_new_id` says that the topic has another id than the state remembers, because Meta was lost or replaced. A
        partition that the topic no longer has is removed from the state. The state gets `version` if the cursor moves.
        """
        jobs = self._state.partitions[index]
        is_missing = index >= topic.partition_count
        bounds = Bounds(0, 0, 0, 0) if is_missing else self._logs.records.bounds(TopicPartition(topic.name, index))
        start = bounds.log_start_offset
        end = bounds.high_watermark

        # The files of a cluster cannot be mixed up, and reading would make its failovers slower.
        anchors = [one for one in jobs.anchors if start <= one.offset < end and self._logs.alone]
        matches = {one.offset: await self._matches(topic, index, one) for one in anchors}
        # The first anchor that differs, or the end if none does. `confirmed` has the matching anchors before it.
        differs_at = min([offset for offset, match in matches.items() if match is False], default=end)
        confirmed = [offset for offset, match in matches.items() if match and offset < differs_at]

        # Zones are ranges that were searched for priorities. Beyond the end, other messages will get those offsets.
        if jobs.zones and jobs.zones[-1].end > end:
            jobs.zones = []
            self._log.rewrite()
        if jobs.cursor > end:
            self.lost_count += jobs.cursor - end
            self.problems["messages"] = (
                f"the messages of up to {jobs.cursor - end} jobs are missing: partition {index} ends at offset {end},"
                f" not {jobs.cursor}"
            )

        new_cursor = min(jobs.cursor, end)
        # Another id, fewer messages than were read, and no anchor that shows the data to be the same.
        may_be_other_topic = has_new_id and jobs.cursor > end and jobs.anchors and not confirmed
        if differs_at < end or may_be_other_topic:
            new_cursor = min(confirmed, default=start)
            self.problems["replaced"] = (
                f"finished jobs may run again: partition {index} does not have the messages that the queue has read,"
                f" so it is read again from offset {new_cursor}"
            )
        if new_cursor < jobs.cursor:
            # Unlike an operator's seek, this keeps the unfinished jobs before the new cursor.
            self._log.change(Sought(self._state.number, index, new_cursor, version, keeps_earlier=True))

        if new_cursor < end:
            self.unread_ends[index] = end
        if is_missing:
            del self._state.partitions[index]
            self._state.occupied.pop(index, None)
            self._log.rewrite()

    async def _matches(self, topic: TopicMetadata, index: int, anchor: Anchor) -> bool | None:
        """Whether the topic still has the same data at an anchor; None if that cannot be told."""
        try:
            window = await self._context.reader.read(topic, index, anchor.offset, 1, uncommitted=True)
        except LogMQError:
            return None
        if not window.offsets:  # no message is there any more
            return False
        found = window.anchor(0)  # the anchor of the first message that was read
        return None if found is None else found == anchor
