"""Answers compaction's question about moved keys, and surveys a topic again when the last answer is too old.

An old answer is safe to use, since offsets never change and it holds back all tombstones that it has not seen.
"""

from collections.abc import Mapping

from msgspec import Struct

from logmq.broker.generations import Generations
from logmq.broker.moved_keys.survey import Survey
from logmq.broker.topic_logs import TopicLogs
from logmq.diagnostics.log_relay import logger
from logmq.errors import LogMQError
from logmq.model import TopicMetadata, TopicPartition
from logmq.runtime.clock import Clock
from logmq.storage.compaction.outdated import Pause
from logmq.storage.moved_keys import NONE_MOVED, MovedKeys

_log = logger(__name__)

_REST = 10
"""A survey is followed by a pause that is at least so many times as long."""
_RETRY_S = 60.0

type _Version = tuple[tuple[int, ...], int]


class _Findings(Struct, frozen=True):
    """The outcome of a survey."""

    by_partition: Mapping[int, MovedKeys]
    """A partition is missing if none of its keys have moved."""
    final_for: list[int] | None = None
    """The starts and ends of the partitions, if another survey would find the same until these change."""


class _Known(Struct, frozen=True):
    """The findings for a topic, and when they were made."""

    version: _Version
    findings: _Findings
    made_s: float
    rests_until_s: float


class Surveys:
    """The surveys of one broker. Its store asks for one partition at a time. Not thread-safe."""

    def __init__(self, logs: TopicLogs, clock: Clock) -> None:
        self._logs = logs
        self._clock = clock
        self._known: dict[str, _Known] = {}
        """By the name of the topic."""

    async def find(self, partition: TopicPartition, pause: Pause) -> MovedKeys:
        """Tell compaction which keys of a partition have moved, surveying the topic again if the last survey is old.

        Work on threads calls `pause`. This raises only what `pause` raises.
        """
        topics = self._logs.topics.by_name
        topic = topics.get(partition.topic)
        if topic is None or topic.partition_count == 1 or topic.internal:
            return NONE_MOVED

        known = self._known.get(topic.name)
        if known is not None and known.version != _version_of(topic):
            known = None
        if known is None or self._is_old(known, topic):
            known = await self._renewed(topic, None if known is None else known.findings, pause)
            self._known = {name: one for name, one in self._known.items() if name in topics} | {topic.name: known}

        now = self._logs.topics.by_name.get(topic.name)
        if now is None or _version_of(now) != _version_of(topic):  # it was changed during the survey
            return MovedKeys(settled_end=0)
        return known.findings.by_partition.get(partition.index, NONE_MOVED)

    def _is_old(self, known: _Known, topic: TopicMetadata) -> bool:
        """Tombstones and superseded values wait for surveys, which should add little to the times that are set."""
        interval_s = min(topic.settings.delete_retention_ms, topic.settings.max_compaction_lag_ms) / 4 / 1000
        return self._clock.monotonic() >= max(known.made_s + interval_s, known.rests_until_s)

    async def _renewed(self, topic: TopicMetadata, before: _Findings | None, pause: Pause) -> _Known:
        began_s = self._clock.monotonic()
        try:
            findings = await self._survey(topic, before, pause)
        except LogMQError as error:
            reason = {"topic": topic.name, "reason": str(error)}
            _log.warning("cannot read all partitions of a compacted topic; keeping its tombstones", extra=reason)
            unknown = _Findings({index: MovedKeys(settled_end=0) for index in range(topic.partition_count)})
            return _Known(_version_of(topic), before or unknown, float("-inf"), self._clock.monotonic() + _RETRY_S)
        now_s = self._clock.monotonic()
        return _Known(_version_of(topic), findings, now_s, now_s + _REST * (now_s - began_s))

    async def _survey(self, topic: TopicMetadata, before: _Findings | None, pause: Pause) -> _Findings:
        """Find the moved keys of all partitions of a topic, unless `before` still holds. Raises: LogMQError."""
        generations = Generations(topic, self._logs.epochs)
        survey = Survey(self._logs, generations, pause)
        if not generations.may_split_keys and await survey.are_keys_at_home():
            return _Findings({})

        await self._logs.refresh_bounds(topic.partitions())
        bounds = [self._logs.records.bounds(partition) for partition in topic.partitions()]
        ends = [one.last_stable_offset for one in bounds]
        extent = [*[one.log_start_offset for one in bounds], *ends]
        if before is not None and before.final_for == extent:
            return before

        by_partition = await survey.moved_keys(ends)
        awaits_removal = any(one.superseded for one in by_partition.values())
        return _Findings(by_partition, None if awaits_removal else extent)


def _version_of(topic: TopicMetadata) -> _Version:
    """Changes when a topic is created again, and whenever its keys move."""
    return topic.log_ids, topic.layout_version
