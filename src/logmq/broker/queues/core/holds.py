"""Keeps retention and compaction from deleting what queues still need.

A queue *owns* its topic, and the topics of its results, dead letters and bundles. The leader of a partition deletes
nothing beyond the *release point* of any owner. The leader asks the coordinators for those points every few seconds,
and notes them in the registry, where the storage engine looks them up. The points are never stored, and are 0 until an
owner has answered. So if a step comes late, too much is kept instead of too little.

A queue that only readers of its topic have used has a *limited hold*: it holds records back only for a limited time.
Otherwise the right to read a topic would be enough to keep it from ever being erased.
"""

import asyncio
from collections.abc import Awaitable, Callable, Collection, Mapping
from contextlib import suppress

from logmq.broker.queues.core.context import QueueContext
from logmq.broker.queues.core.queue import Queue
from logmq.broker.queues.state.job_list import NEVER
from logmq.config import Config
from logmq.config.quantities import DAY, show_duration
from logmq.diagnostics.problems import ProblemKind
from logmq.errors import LogMQError
from logmq.limits import UNRELEASED_TIME_MAX_MS
from logmq.model import TopicMetadata
from logmq.runtime.turns import Turns, in_turns
from logmq.storage.engine import LogStore

_QUEUES_PER_TURN = 500
_PAUSE_SHARE = 1 / 6
"""The pause between two updates of the release points, as a share of the interval between two checks of retention."""
_FIRST_UPDATES_S = 5.0
"""After the start, or a change to an owner of a topic, each `update_all` asks for that topic's points for this long."""

type PointsByOwner = dict[str, dict[str, dict[int, int]]]
"""Release points by topic, group and partition."""


def may_delete(topic: TopicMetadata) -> bool:
    """Whether retention or compaction deletes any records of this topic."""
    return topic.settings.has_retention or topic.settings.is_compacted


def age_max_ms(context: QueueContext, group: str, topic: TopicMetadata) -> int | None:
    """How old a group's message can get before retention may delete it despite its job; None for no limit."""
    if context.registry.is_limited(group, topic.name):
        return _limited_age_ms(topic, context.config)
    return None


def _limited_age_ms(topic: TopicMetadata, config: Config) -> int | None:
    """How old a message can get under a limited hold; None if it may stay for ever."""
    settings = topic.settings
    if config.queue_hold_max_ms is None or not may_delete(topic):
        return None
    retention_ms = settings.retention_ms if settings.may_delete else None  # a topic may be only compacted
    return config.queue_hold_max_ms + (retention_ms or 0)


def problems_of(queue: Queue, topic: TopicMetadata, oldest_ms: int) -> list[str]:
    """What an operator should know about a queue's hold. Its oldest ready job has been waiting since `oldest_ms`."""
    if not queue.settings.holds_retention:
        return []
    now_ms = queue.context.clock.now_ms()
    problems = []

    backlog_problem = _backlog_problem(topic, ready_for_ms=now_ms - oldest_ms)
    if backlog_problem is not None:
        problems.append(f"{backlog_problem}; start workers, or delete the group if nobody needs its jobs")

    age_ms = age_max_ms(queue.context, queue.state.group, topic)
    if age_ms is not None and _has_jobs_due_after(queue, now_ms + age_ms):
        problems.append(
            f"jobs are due in more than {show_duration(age_ms)}, when their messages may be deleted"
            " (queue_hold_max_ms); to keep them, open the queue once as a user who may write to the topic"
        )
    return problems


def _backlog_problem(topic: TopicMetadata, *, ready_for_ms: int) -> str | None:
    """In words, what it does to a topic that a job has been ready for so long; None if that does no harm."""
    settings = topic.settings
    if settings.may_delete and settings.retention_ms is not None and ready_for_ms > settings.retention_ms:
        return "jobs have been ready for longer than retention.ms, so the topic grows"
    lag_ms = min(settings.max_compaction_lag_ms, DAY)
    if settings.is_compacted and ready_for_ms > lag_ms:
        return f"jobs have been ready for over {show_duration(lag_ms)}, which holds compaction back"
    if settings.may_delete and settings.retention_bytes is not None and ready_for_ms > DAY:
        return "jobs have been ready for over a day, so the topic may exceed retention.bytes"
    return None


def _has_jobs_due_after(queue: Queue, time_ms: int) -> bool:
    """Whether any delayed or gated job of a queue is due later than `time_ms`."""
    partitions = queue.state.partitions.values()
    return any(max(jobs.delayed.highest_value(), jobs.gated.highest_value()) > time_ms for jobs in partitions)


class Holds:
    """The holds on the partitions that this broker leads. Belongs to the event loop's thread."""

    def __init__(
        self, context: QueueContext, store: LogStore, ask: Callable[[list[str]], Awaitable[PointsByOwner]]
    ) -> None:
        """`ask` returns the release points of some topics, from all coordinators that answer."""
        self._context = context
        self._config = context.config
        self._logs = context.logs
        self._registry = context.registry
        self._store = store
        self._ask = ask
        self._asking = asyncio.Lock()
        """Held until an answer is noted, so that an earlier answer cannot replace a later one."""
        self._changed_s: dict[str, float] = {}
        """The topics whose owners have changed lately, each with the time at which `update_all` saw that."""
        self._next_full_update_s = 0.0
        """When `update_all` next asks for the points of all topics."""
        self._next_limits_update_s = 0.0
        """When it next finds the offsets at which limited holds begin."""
        self._silent_since_s: dict[str, float] = {}
        """The groups whose coordinators did not answer the last time, and since when, by the clock of locks."""

    async def update_all(self) -> None:
        """Ask for the release points of the owned topics for which that is due. To be called every second or so.

        Topics whose owners have just changed are updated at each call, and all topics several times between two checks
        of retention. The offsets at which limited holds begin are updated once for each such check.
        """
        now_s = self._context.clock.monotonic()
        # Drop the topics whose owners changed too long ago, and add those whose owners have changed since the last
        # call.
        self._changed_s = {name: at_s for name, at_s in self._changed_s.items() if now_s < at_s + _FIRST_UPDATES_S}
        self._changed_s |= dict.fromkeys(sorted(self._registry.pop_reset_topics()), now_s)
        if now_s < self._next_full_update_s:  # the next update of all topics is not due yet
            await self.update(self._changed_s)
            return

        self._next_full_update_s = now_s + self._config.retention_check_interval_ms / 1000 * _PAUSE_SHARE
        deletable = self._deletable(self._registry.owned_topics())
        topics = [topic for topic in deletable if self._was_written(topic)]
        self._registry.forget_releases(except_for={topic.name for topic in topics})  # nobody renews the others
        silent_groups = await self._update(topics)
        self._note_silence(silent_groups)

        # Less often, find out from which offsets on the limited holds apply.
        now_s = self._context.clock.monotonic()
        if now_s >= self._next_limits_update_s:
            self._next_limits_update_s = now_s + self._config.retention_check_interval_ms / 1000
            async for topic in in_turns(topics):
                if any(entry.is_limited for entry in self._registry.of_topic(topic.name).values()):
                    self._registry.set_limits(topic, await self._limited_hold_starts(topic))

    async def update(self, names: Collection[str]) -> None:
        """Ask for the release points of these topics."""
        await self._update(self._deletable(names))

    def _was_written(self, topic: TopicMetadata) -> bool:
        """Whether a topic may ever have had a record. If not, retention has no use for its release points."""
        try:
            return any(self._store.bounds(one).high_watermark for one in topic.partitions())
        except LogMQError:  # as for a partition that another broker leads
            return True

    def _deletable(self, names: Collection[str]) -> list[TopicMetadata]:
        """The topics among `names` from which this broker may delete any records."""
        topics = filter(None, map(self._logs.topics.by_name.get, names))
        return [topic for topic in topics if may_delete(topic) and any(map(self._store.leads, topic.partitions()))]

    async def _update(self, topics: list[TopicMetadata]) -> set[str]:
        """Ask the owners of these topics for their release points, and note those in the registry.

        Returns the groups that have not answered, whose last points stay in force.
        """
        silent = set[str]()
        if not topics:
            return silent

        async with self._asking:
            version = self._registry.version
            answers = await self._ask([topic.name for topic in topics])

            turns = Turns(_QUEUES_PER_TURN)  # gives other clients a turn, counting across all topics
            for topic in topics:
                async for group in turns.over(self._registry.owners_of(topic.name)):
                    points = answers[topic.name].get(group)
                    if self._waives_hold(group, topic):
                        points = dict.fromkeys(range(topic.partition_count), NEVER)  # everything may be deleted
                    if points is None:
                        silent.add(group)
                    elif not self._registry.has_changed(group, since=version):  # otherwise the answer may be outdated
                        self._registry.release(group, topic.name, points)
        return silent

    def _waives_hold(self, group: str, topic: TopicMetadata) -> bool:
        """Whether a group has neither results nor dead letters in a topic, and lets retention delete its jobs there."""
        has_only_jobs = not self._registry.writes_to(group, topic.name)
        return has_only_jobs and not self._context.settings_of(group, topic.name).holds_retention

    def _note_silence(self, groups: set[str]) -> None:
        """Note which groups have not answered this time, and report those that have been silent for long."""
        now_s = self._context.lock_clock.monotonic()
        self._silent_since_s = {group: self._silent_since_s.get(group, now_s) for group in groups}
        for group, since_s in self._silent_since_s.items():
            if 1000 * (now_s - since_s) >= UNRELEASED_TIME_MAX_MS:
                self._report_silence(group)

    def _report_silence(self, group: str) -> None:
        """Report a problem that lasts until a group's coordinator answers again."""
        self._store.metrics.problems.report(
            ProblemKind.RETENTION,
            f"the topics of group {group} grow, since its queues have not said for over"
            f" {show_duration(UNRELEASED_TIME_MAX_MS)} what may be deleted; see whether `logmq group describe` can load"
            " the group, and finish any rolling upgrade",
            f"queues of {group}",
            lasts=lambda: group in self._silent_since_s,
        )

    async def _limited_hold_starts(self, topic: TopicMetadata) -> Mapping[int, int]:
        """By partition, the first offset that is young enough for a limited hold to keep it.

        Partitions that another broker leads, or that cannot be searched now, are left out.
        """
        age_ms = _limited_age_ms(topic, self._config)
        if age_ms is None:
            return {}

        starts = {}
        oldest_ms = max(0, self._context.clock.now_ms() - age_ms)
        async for partition in in_turns(filter(self._store.leads, topic.partitions())):
            with suppress(LogMQError):
                end = self._store.bounds(partition).high_watermark
                offset, _ = await self._logs.find_timestamp(partition, oldest_ms)
                starts[partition.index] = end if offset < 0 else offset  # -1 means that all records are older
        return starts
