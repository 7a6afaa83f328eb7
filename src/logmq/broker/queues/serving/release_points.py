"""Derives a queue's release points: for each partition that it owns, the offset before which it needs no record.

    topic                the release point is at
    the queue's own      the first job that is unfinished, or whose record needs its message, and that has no copy
    bundles              the first bundle that has not been replaced
    results              the first result that has not expired, or that a child or a duplicate may need
    dead letters         the first letter of a retried job; with `queue.retention.hold.failed`, of any failed job

Nothing here is stored. `core/holds.py` takes the points to the leaders of those partitions.
"""

from functools import partial
from typing import NamedTuple

from logmq.broker.queue_topics import results_topic
from logmq.broker.queues.bundles.bundles import Bundles
from logmq.broker.queues.core.holds import may_delete
from logmq.broker.queues.core.queue import Queue
from logmq.broker.queues.letters.dead_letters import DeadLetters
from logmq.broker.queues.records.results import Results
from logmq.broker.queues.state.job_list import NEVER
from logmq.diagnostics.problems import ProblemKind
from logmq.errors import LogMQError
from logmq.limits import UNRELEASED_TIME_MAX_MS
from logmq.model import TopicPartition

type Points = dict[str, dict[int, int]]
"""Offsets by topic and partition."""

_SIZE_STEP_MS = 1_000
"""The step by which results are released if their topic has `retention.bytes`."""


class _Expiry(NamedTuple):
    """The offset in a results topic before which all results are older than a time."""

    topic_id: int
    time_ms: int
    offset: int


class ReleasePoints:
    """The release points of one queue. Not thread-safe."""

    def __init__(self, queue: Queue, dead_letters: DeadLetters, results: Results, bundles: Bundles) -> None:
        self.retry_count = 0
        """The calls in progress that retry failed jobs. The letters of all failed jobs are needed meanwhile."""
        self._queue = queue
        self._logs = queue.context.logs
        self._dead_letters = dead_letters
        self._results = results
        self._bundles = bundles
        self._results_topic = results_topic(queue.state.group, queue.state.topic)
        self._expiry = _Expiry(topic_id=0, time_ms=0, offset=0)
        """What `release_results` has last found."""
        self._stored_points: Points = {}
        """The points that follow from the stored state, which may be behind that in memory."""

    def get(self) -> Points:
        """The release points that are safe both now and after a crash, which may undo the end of a job.

        Each is the lower of the point in memory and the point in the stored state. This does not wait for a commit, so
        changes that have yet to be stored show in a later call.
        """
        points = self._current()
        if points != self._stored_points:
            self._queue.log.when_stored(partial(self._note_stored, points), may_wait=True)

        durable: Points = {}
        for name, offsets in points.items():
            stored = self._stored_points.get(name, {})
            durable[name] = {index: min(offset, stored.get(index, 0)) for index, offset in offsets.items()}
        return durable

    async def release_results(self, before_ms: int) -> None:
        """Let retention delete the results from before this time, since no child job needs them any more.

        To be called every second or so. If the calls fail for long, that is reported as a problem.
        """
        topic = self._logs.topics.by_name.get(self._results_topic)
        if topic is None:
            return
        step_ms = _SIZE_STEP_MS if self._results.has_size_limit else self._results.release_step_ms
        before_ms = max(0, before_ms - before_ms % step_ms)  # rounded down, so that most calls need no search
        if (topic.id, before_ms) == (self._expiry.topic_id, self._expiry.time_ms):  # this search was made already
            return

        problems = self._logs.store.metrics.problems
        try:
            self._expiry = _Expiry(topic.id, before_ms, await self._find_result(before_ms))
        except LogMQError as error:
            problems.report(
                ProblemKind.RETENTION,
                f"{topic.name} keeps its expired results, since its queue cannot search it: {error}",
                topic.name,
                tolerated=UNRELEASED_TIME_MAX_MS // 1000,  # so many calls may fail before the problem is shown
                lasts=lambda: self._queue.closed is None,
            )
        else:
            problems.clear(ProblemKind.RETENTION, topic.name)

    async def release_letters(self) -> None:
        """Ask where the dead-letter topics end now, so that their points can move that far. Raises: Unavailable."""
        partitions = self._letter_partitions()
        if partitions:
            await self._logs.refresh_bounds(partitions)

    async def _find_result(self, time_ms: int) -> int:
        """The offset of the first result from this time on, or an earlier offset. Raises: LogMQError."""
        partition = TopicPartition(self._results_topic, 0)
        # Before anything is released, the range of duplicates has to know where the topic ended when the queue was
        # loaded. Only the first call has an effect.
        self._results.duplicates.note_first_end(await self._results.summaries.find_end())
        await self._logs.refresh_bounds([partition])
        return await self._logs.records.find_timestamp(partition, time_ms)

    def _note_stored(self, points: Points, error: LogMQError | None) -> None:
        """Remember these points, once the state that they follow from is stored."""
        # If the disk of a single broker is full, only retention can make room for the state.
        if error is None or self._logs.alone:
            self._stored_points = points

    def _current(self) -> Points:
        """The points according to the state in memory."""
        state = self._queue.state
        points = self._letter_points()
        points[self._results_topic] = {0: self._results_point()}
        if self._bundles.topic.exists:
            points[self._bundles.topic.name] = {0: self._bundles.release_point()}
        # For the jobs in `copies`, what their records need of their messages is in memory already.
        points[state.topic] = state.unrecorded_starts(self._queue.records.copies, self._bundles.copied_ends())
        return points

    def _results_point(self) -> int:
        """The release point of the results topic: the first result that is still needed, or 0 if that is unknown.

        If earlier records of duplicates may still be needed, the point is at the first of those instead.
        """
        topic = self._logs.topics.by_name.get(self._results_topic)
        if topic is None or topic.id != self._expiry.topic_id:  # this topic has not been searched yet
            return 0
        duplicates_start = self._results.duplicates.start
        if duplicates_start < self._expiry.offset and self._queue.may_hold and self._results.may_have_duplicates():
            return duplicates_start
        return self._expiry.offset

    def _letter_points(self) -> Points:
        """The release points for dead letters. They never pass a partition's end, since new letters may be needed."""
        partitions = self._letter_partitions()
        if not partitions:
            return {}

        queue = self._queue
        holds_failed = queue.may_hold and queue.settings.holds_failed
        needed = self._dead_letters.needed(with_failed=holds_failed or self.retry_count > 0)
        move = queue.state.move  # the write of dead letters that is in progress, if any
        # The offsets of the letters that are being written are not known yet, so all of their partition is kept.
        if holds_failed and move is not None:
            needed.setdefault(move.destination.topic, {})[move.destination.partition] = 0

        points: Points = {}
        for partition in partitions:
            first_needed = needed.get(partition.topic, {}).get(partition.index, NEVER)
            points.setdefault(partition.topic, {})[partition.index] = min(first_needed, self._known_end(partition))
        return points

    def _letter_partitions(self) -> list[TopicPartition]:
        """The partitions of those of the queue's dead-letter topics from which anything is ever deleted."""
        state = self._queue.state
        partitions: list[TopicPartition] = []
        for name in self._queue.context.registry.written_by(state.group, state.topic):
            topic = self._logs.topics.by_name.get(name)
            has_letters = name not in {self._results_topic, self._bundles.topic.name}
            if has_letters and topic is not None and may_delete(topic):
                partitions += topic.partitions()
        return partitions

    def _known_end(self, partition: TopicPartition) -> int:
        """The end of a partition, or 0 if that is not known."""
        try:
            return self._logs.records.bounds(partition).high_watermark
        except LogMQError:  # `release_letters` has yet to ask its leader
            return 0
