"""Reports producers that go on writing keys to their former partitions, when a history or a condition meets one."""

from logmq.broker.topic_logs import TopicLogs
from logmq.diagnostics.log_relay import logger
from logmq.diagnostics.problems import ProblemKind
from logmq.model import TopicMetadata
from logmq.runtime.clock import Clock

_log = logger(__name__)

_SHOWN_MS = 3_600_000
"""The records stay, so the problem ends when they are this old."""


class LateWrites:
    """Logs each layout of a topic once, and shows recent writes as a problem. Not thread-safe."""

    def __init__(self, logs: TopicLogs, clock: Clock) -> None:
        self._logs = logs
        self._clock = clock
        self._logged_versions: dict[int, int] = {}
        """By the id of the topic."""

    def report(self, topic: TopicMetadata, partitions: list[int], time_ms: int) -> None:
        """Note that a key was written to these partitions within one generation, at about this time."""
        topics = self._logs.topics
        message = (
            f"a key of topic {topic.name} was written to partitions {' and '.join(map(str, sorted(partitions)))} after"
            " keys had moved, so only timestamps order those messages, and handlers may swap them; restart the"
            " producers that still use the former partitions or hash"
        )
        if not topic.key_layout.is_fixed:
            message += ", if any, and set key.hash: with auto, a conditional send leaves its key in the old partition"
        if self._logged_versions.get(topic.id) != topic.layout_version:
            existing = {id: version for id, version in self._logged_versions.items() if topics.with_id(id)}
            self._logged_versions = existing | {topic.id: topic.layout_version}
            _log.warning(message, extra={"topic": topic.name})

        def lasts() -> bool:
            return self._clock.now_ms() < time_ms + _SHOWN_MS and topics.with_id(topic.id) is not None

        if lasts():
            self._logs.store.metrics.problems.report(ProblemKind.KEY_ORDER, message, topic.name, lasts=lasts)
