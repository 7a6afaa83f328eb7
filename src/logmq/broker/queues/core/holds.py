"""Keeps retention and compaction from deleting unfinished jobs.

The leader of a partition asks the coordinators how far each queue has come, and notes that in the registry, where the
storage engine looks it up. A queue that only readers of its topic have used holds records back for a limited time.
Otherwise the right to read a topic would be enough to keep it from ever being erased.
"""

from __future__ import annotations

from collections.abc import Awaitable, Callable, Mapping
from contextlib import suppress
from functools import partial
from typing import TypeAlias

from logmq.broker.queues.core.context import QueueContext
from logmq.broker.queues.core.queue import Queue
from logmq.broker.queues.state.job_list import NEVER
from logmq.config import Config
from logmq.config.quantities import DAY, show_duration
from logmq.errors import LogMQError, UnknownTopic
from logmq.model import TopicMetadata
from logmq.runtime.turns import Turns, in_turns
from logmq.storage.engine import LogStore

_QUEUES_PER_TURN = 500

Starts: TypeAlias = dict[str, dict[str, dict[int, int]]]
"""The first offset that each queue needs, by topic, group and partition."""


def age_max_ms(context: QueueContext, group: str, topic: TopicMetadata) -> int | None:
    """How old a message can get in a queue; None if it may stay for ever."""
    if context.registry.is_limited(group, topic.name):
        return _limited_age_ms(topic, context.config)
    return None


def _limited_age_ms(topic: TopicMetadata, config: Config) -> int | None:
    settings = topic.settings
    if config.queue_hold_max_ms is None or not (settings.has_retention or settings.is_compacted):
        return None
    return config.queue_hold_max_ms + ((settings.retention_ms or 0) if settings.may_delete else 0)


def problems_of(queue: Queue, topic: TopicMetadata, oldest_ms: int) -> list[str]:
    """What an operator should know about a queue's hold. Its oldest ready job has been waiting since `oldest_ms`."""
    settings = topic.settings
    now_ms = queue.context.clock.now_ms()
    problems = []
    if not queue.settings.holds_retention:
        return []
    advice = "start workers or delete the group"
    if settings.may_delete and settings.retention_ms is not None and oldest_ms < now_ms - settings.retention_ms:
        problems.append(f"jobs have been ready for longer than retention.ms, so the topic grows; {advice}")
    elif settings.is_compacted and oldest_ms < now_ms - (lag_ms := min(settings.max_compaction_lag_ms, DAY)):
        problems.append(f"jobs have been ready for over {show_duration(lag_ms)}, which holds compaction back; {advice}")
    elif settings.may_delete and settings.retention_bytes is not None and oldest_ms < now_ms - DAY:
        problems.append(f"jobs have been ready for over a day, so the topic may exceed retention.bytes; {advice}")
    age_ms = age_max_ms(queue.context, queue.state.group, topic)
    if age_ms is not None and any(
        max(jobs.delayed.highest_value(), jobs.gated.highest_value()) > now_ms + age_ms
        for jobs in queue.state.partitions.values()
    ):
        problems.append(
            f"jobs are due in more than {show_duration(age_ms)}, when their messages may be deleted"
            " (queue_hold_max_ms); to keep them, open the queue once as a user who may write to the topic"
        )
    return problems


class StoredStarts:
    """How far a queue has come according to its stored state. Not thread-safe.

    A crash may undo the end of a job that is finished only in memory, and the job then needs its message again. The
    record of a job also needs the message, for the uuid and the task, until it is in the results topic or has a copy.
    """

    def __init__(self, queue: Queue) -> None:
        self._queue = queue
        self._stored: dict[int, int] | None = None

    def get(self) -> dict[int, int] | None:
        """The first offset that the queue needs in each partition; None if that is not known yet.

        This does not wait. Changes that have yet to be stored show in a later call.
        """
        starts = self._queue.state.unrecorded_starts(except_for=self._queue.records.copies)
        if starts != self._stored:
            self._queue.log.when_stored(partial(self._note, starts), may_wait=True)
        if (stored := self._stored) is None:
            return None
        return {index: min(start, stored.get(index, 0)) for index, start in starts.items()}

    def _note(self, starts: dict[int, int], error: LogMQError | None) -> None:
        """Remember the start offsets of the queue, once the state that they follow from is stored."""
        # If the disk of a single broker is full, only retention can make room for the state.
        if error is None or self._queue.context.logs.alone:
            self._stored = starts


class Holds:
    """The holds on the partitions that this broker leads. Belongs to the event loop's thread."""

    def __init__(self, context: QueueContext, store: LogStore, ask: Callable[[list[str]], Awaitable[Starts]]) -> None:
        """`ask` returns the starts of the queues of some topics, from all coordinators that answer."""
        self._context = context
        self._config = context.config
        self._logs = context.logs
        self._registry = context.registry
        self._store = store
        self._ask = ask
        self._limits_due_s = 0.0

    async def update(self) -> None:
        """Note how far the queues have come. For a queue that does not answer, the last offsets stay in force."""
        topics = [topic for name in self._registry.topics() if (topic := self._deletable(name)) is not None]
        if not topics:
            return
        entries = {topic.name: dict(self._registry.of_topic(topic.name)) for topic in topics}
        starts = await self._ask(list(entries))
        turns = Turns(_QUEUES_PER_TURN)
        for topic in topics:
            async for group, entry in turns.over(entries[topic.name].items()):
                offsets = starts.get(topic.name, {}).get(group)
                if not self._context.settings_of(group, topic.name).holds_retention:
                    offsets = dict.fromkeys(range(topic.partition_count), NEVER)
                if offsets is not None and self._registry.of_group(group).get(topic.name) is entry:
                    self._registry.set_start(group, topic.name, offsets)
        if (now_s := self._context.clock.monotonic()) >= self._limits_due_s:
            self._limits_due_s = now_s + self._config.retention_check_interval_ms / 1000
            async for topic in in_turns(topics):
                if any(entry.is_limited for entry in entries[topic.name].values()):
                    self._registry.set_limits(topic, await self._limits_of(topic))

    def _deletable(self, name: str) -> TopicMetadata | None:
        """The topic, if this broker may delete any of its records."""
        try:
            topic = self._logs.topics.get(name)
        except UnknownTopic:
            return None
        deletes = topic.settings.has_retention or topic.settings.is_compacted
        if deletes and any(map(self._store.leads, topic.partitions())):
            return topic
        return None

    async def _limits_of(self, topic: TopicMetadata) -> Mapping[int, int]:
        """For each partition, the first offset that is young enough for a limited hold."""
        age_ms = _limited_age_ms(topic, self._config)
        limits = {}
        if age_ms is None:
            return {}
        oldest_ms = max(0, self._context.clock.now_ms() - age_ms)
        async for partition in in_turns(filter(self._store.leads, topic.partitions())):
            with suppress(LogMQError):
                end = self._store.bounds(partition).high_watermark
                offset, _ = await self._logs.find_timestamp(partition, oldest_ms)
                limits[partition.index] = end if offset < 0 else offset
        return limits
