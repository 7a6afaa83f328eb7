"""Keeps the state of a queue and its entry in Meta up to date with each other.

Either of the two can be lost, or be older than the other after a restore. So the entry has what is needed to start
the queue again, and on a single broker the state has a copy of the group's settings.
"""

import asyncio
from collections.abc import Mapping
from contextlib import suppress

from msgspec.structs import replace

from logmq.broker.queue_registry import Registration
from logmq.broker.queues.core.context import QueueContext
from logmq.broker.queues.core.queue import Queue
from logmq.broker.queues.letters.ownership import store_ownership
from logmq.broker.queues.serving.served import ServedQueue
from logmq.broker.queues.state.changes import Created, SettingsCopied, Sought
from logmq.broker.queues.state.state import QueueState
from logmq.broker.queues.state.values import SettingsCopy
from logmq.broker.queues.storing.state_log import StateLog
from logmq.errors import (
    LogMQError,
)
from logmq.limits import QUEUE_SECRET_PARAMETERS_SIZE_MAX


class Entries:
    """The entries of one coordinator's queues in the registry. Not thread-safe."""

    def __init__(self, log: StateLog, context: QueueContext) -> None:
        self.changing = asyncio.Lock()
        """Held while a queue is created, deleted or registered again."""
        self._log = log
        self._context = context
        self._logs = context.logs
        self._registry = context.registry

    def next_version(self, version: int) -> int:
        """A version above this one. Versions follow the date, so that none is used again after a restore."""
        return max(version + 1, self._context.clock.now_ms())

    def add_state(
        self, group: str, topic: str, *, topic_id: int, version: int, starts: Mapping[int, int]
    ) -> QueueState:
        """Add the state of a new queue to the log. `starts` has the queue's first offset in each partition."""
        number = self._log.next_number()
        # `upgraded_ms` is 0, since no job of a new queue is from an earlier release.
        self._log.change(Created(number, group, topic, topic_id, version, upgraded_ms=0))
        for index, offset in starts.items():
            self._log.change(Sought(number, index, offset, version))
        return self._log.queues[number]

    async def register(
        self, state: QueueState, *, kafka_only: bool, awaits_topic: bool = False, is_limited: bool = False
    ) -> None:
        """Store the entry of a queue, with the version, the pause and the first offsets from the queue's state.

        `kafka_only` says that only Kafka clients have used the queue, and `awaits_topic` that the files of its topic
        are missing. `is_limited` limits the queue's holds on retention, and counts only for a new entry.
        """
        # The two zeros of a new entry, its topic id and its version, are replaced below.
        old = self._registry.of_group(state.group).get(state.topic) or Registration(0, 0, is_limited=is_limited)
        starts = {index: jobs.start_offset() for index, jobs in state.partitions.items()}
        copied_version = 0 if state.settings is None else state.settings.version
        entry = replace(
            old,
            topic_id=0 if awaits_topic else state.topic_id,
            version=state.version,
            kafka_only=kafka_only,
            is_paused=state.is_paused,
            starts={index: start for index, start in starts.items() if start},  # a missing partition starts at 0
            settings_version=max(old.settings_version, copied_version),
        )
        await self._registry.set(state.group, state.topic, entry)

    async def lift_limit(self, group: str, topic: str) -> None:
        """Let a queue hold back the retention of its topic for as long as it needs. Durability: when it returns."""
        async with self.changing:
            if self._registry.is_limited(group, topic):
                await self._registry.update(group, topic, is_limited=False)

    async def remember_secrets(self, served: ServedQueue, announced: frozenset[tuple[str, str]]) -> None:
        """Add the secret parameters that a worker announces, as pairs of a task and a name, to a queue's entry.

        If they cannot be stored, the next take tries again. If there are too many, the queue reports a problem instead.
        """
        group = served.queue.state.group
        topic = served.queue.state.topic
        entry = self._registry.of_group(group).get(topic)
        if entry is None or announced <= entry.secret_parameters:  # the queue is being deleted, or all are known
            return

        async with self.changing:
            entry = self._registry.of_group(group).get(topic, entry)  # it may have changed during the wait
            known = entry.secret_parameters | announced
            size = sum([len(task) + len(parameter) + 1 for task, parameter in known])
            if size > QUEUE_SECRET_PARAMETERS_SIZE_MAX:
                problem = "its tasks have too many secret parameters, so only the secrets that callers mark are masked"
                served.queue.report_problem("secrets", problem)
                return
            with suppress(LogMQError):  # a full disk must not keep workers from their jobs
                await self._registry.update(group, topic, secret_parameters=known)

    # -- the copy of the settings --------------------------------------------------------------------------------------

    async def update(self, served: ServedQueue) -> None:
        """Store which topics a queue owns, and copy the settings to its state. Raises: DiskFull, Unavailable."""
        state = served.queue.state
        async with self.changing:
            entry = self._registry.of_group(state.group).get(state.topic)
            if entry is not None and served.queue.closed is None:
                served.queue.advance()
                await store_ownership(served.queue, served.dead_letters.topic_name())
                await self.copy_settings(served.queue)

    async def copy_settings(self, queue: Queue) -> None:
        """Store the group's settings in the queue's state, if they have changed. The caller must hold `changing`.

        Ordering: the entry gets the new version first, so the copy is newer only if Meta has gone back in time.
        """
        state = queue.state
        entry = self._registry.of_group(state.group)[state.topic]
        copy = self.new_copy(state, kafka_only=entry.kafka_only)
        if copy is not None:
            await self._registry.update(state.group, state.topic, settings_version=copy.version)
            queue.apply(SettingsCopied(state.number, copy))

    def new_copy(self, state: QueueState, *, kafka_only: bool) -> SettingsCopy | None:
        """A copy of the group's settings for a queue; None if the queue's copy is up to date, or it needs none."""
        if not self._logs.alone:  # only a single broker can lose Meta and keep the state log
            return None
        old = state.settings
        values = dict(self._context.group_settings.own(state.group))  # only those that were set for this group
        if old is not None and old.values == values and old.kafka_only == kafka_only:
            return None

        copied_version = 0 if old is None else old.version
        registered_version = self._registry.settings_version_of(state.group)
        return SettingsCopy(values, kafka_only, self.next_version(max(copied_version, registered_version)))
