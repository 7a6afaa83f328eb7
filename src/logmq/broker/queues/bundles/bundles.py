"""Decides when a queue copies its old messages, says how far its topics are released, and deletes copies."""

import asyncio
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager

from logmq.broker.queues.bundles.copier import Copier
from logmq.broker.queues.bundles.needed import old_after_ms, useful_end
from logmq.broker.queues.bundles.overdue import overdue_hold
from logmq.broker.queues.bundles.topic import BundlesTopic
from logmq.broker.queues.core.holds import may_delete
from logmq.broker.queues.core.queue import Queue
from logmq.broker.queues.state.bundle_places import places_in
from logmq.broker.queues.state.changes import BundlesNoted, MessagesCopied
from logmq.broker.queues.state.job_list import NEVER
from logmq.broker.queues.state.values import Range
from logmq.diagnostics.problems import ProblemKind
from logmq.errors import Damaged, LogMQError
from logmq.limits import QUEUE_RECHECK_S
from logmq.model import TopicPartition

_PAUSE_SHARE = 0.1
"""The pause between two passes, as a share of the age at which a message is old."""
_PAUSE_MAX_S = 3600.0
_PROBLEM = "hold"


class Bundles:
    """The copies of one queue's old messages. A *pass* renews and copies all that is due. Not thread-safe."""

    def __init__(self, queue: Queue) -> None:
        self.topic = BundlesTopic(queue)
        self._queue = queue
        self._state = queue.state
        self._reader = queue.context.queue_reader
        self._lock = asyncio.Lock()
        """Held during a pass, and while copies are deleted."""
        self._passing = queue.background_work("copying old jobs", self.make_pass)
        self._passed_s = float("-inf")
        """When the last pass began."""
        self._has_failed = False
        """Whether the last pass has left work undone."""

        # On a full disk, other release points run ahead of the stored state. These two never do.
        self._stored_ends = self._current_ends()
        self._stored_point = 0

    # -- release points ------------------------------------------------------------------------------------------------

    def copied_ends(self) -> dict[int, int]:
        """By partition, the offset before which all needed messages have copies, both now and after a crash."""
        return {index: min(end, self._stored_ends.get(index, 0)) for index, end in self._current_ends().items()}

    def release_point(self) -> int:
        """The offset before which the topic of bundles has nothing that is needed, both now and after a crash."""
        return min(self._stored_point, self._current_point())

    def _current_ends(self) -> dict[int, int]:
        return {index: jobs.copied_end for index, jobs in self._state.partitions.items() if jobs.copied_end}

    def _current_point(self) -> int:
        if not self._reader.knows_all_bundles:
            return 0
        offsets = [place.offset for jobs in self._state.partitions.values() for place in jobs.bundles]
        return min([self._state.bundles_end, *offsets])

    async def _store(self) -> None:
        """Wait until the queue's state is durable, and let the release points follow it. Raises: Unavailable."""
        ends = self._current_ends()
        point = self._current_point()
        await self._queue.log.flush()
        self._queue.topic()  # a closed queue has forgotten its bundles
        self._stored_ends = ends
        self._stored_point = point

    # -- passes --------------------------------------------------------------------------------------------------------

    @property
    def has_work(self) -> bool:
        """Whether passes are needed even if the queue has no jobs."""
        has_unreleased_bundles = self._stored_point < self._state.bundles_end or not self._reader.knows_all_bundles
        return has_unreleased_bundles or self._has_failed or _PROBLEM in self._queue.problems

    def tidy(self) -> None:
        """Start a pass if one is due. To be called every second or so. Raises: UnknownTopic."""
        queue = self._queue
        if not (self._state.occupied or self.has_work) or self._passing.is_running:
            return
        topic = queue.topic()
        if not (self.has_work or (may_delete(topic) and queue.may_hold)):
            return

        has_trouble = self._has_failed or _PROBLEM in queue.problems
        pause_s = min(_PAUSE_SHARE * old_after_ms(topic) / 1000, QUEUE_RECHECK_S if has_trouble else _PAUSE_MAX_S)
        now_s = queue.context.clock.monotonic()
        if now_s >= self._passed_s + pause_s:
            self._passed_s = now_s
            self._passing.start()

    async def make_pass(self) -> None:
        """Renew the bundles that are due, copy the messages that have become old, and report what holds the topic."""
        async with self._lock:
            self._has_failed = True  # also if the pass is interrupted
            try:
                obstacle = await self._copy_all()
            except LogMQError as error:
                obstacle = str(error)
            self._has_failed = obstacle is not None
        await self._report(obstacle)

    async def _copy_all(self) -> str | None:
        """Do the copying of a pass. Returns why some of it could not be done, if so. Raises: LogMQError."""
        queue = self._queue
        # A coordinator of the last release would take copied jobs for deleted, and drop them.
        if queue.context.logs.cluster.membership.has_previous_protocol:
            return "the cluster's rolling upgrade is not finished"
        await self._reader.find_bundles()
        if not self._reader.knows_all_bundles:
            return f"a file of topic {self.topic.name} is missing or damaged"
        if self.topic.exists:
            await self.topic.open()  # its retention follows that of the queue's topic

        obstacle = None
        copier = Copier(queue, self.topic, self._store)
        for index in list(self._state.partitions):
            for work in (copier.renew, self._copy_new):
                try:
                    await work(index)
                except Damaged as error:  # the other partitions go on
                    obstacle = str(error)

        if self.topic.exists:
            await self._note_end()
        if (self._stored_ends, self._stored_point) != (self._current_ends(), self._current_point()):
            await self._store()
        await self._erase_outdated()
        return obstacle

    async def _copy_new(self, index: int) -> None:
        """Copy the messages of a partition that have become old, if that frees anything."""
        queue = self._queue
        if may_delete(queue.topic()) and queue.may_hold:
            await Copier(queue, self.topic, self._store).copy_new(index, await useful_end(queue, index))

    async def _note_end(self) -> None:
        """Store where the topic of bundles ends. An append whose outcome was unknown may have left a bundle there."""
        state = self._state
        end = (await self.topic.bounds()).high_watermark
        self._queue.topic()
        if end != state.bundles_end:
            self._queue.apply(BundlesNoted(state.number, end, min(end, state.outdated_bundles_end)))

    async def _erase_outdated(self) -> None:
        """Delete the bundles that may have deleted messages, as far as they have been replaced."""
        end = min(self._state.outdated_bundles_end, self.release_point())
        if end and self.topic.exists and (await self.topic.bounds()).log_start_offset < end:
            await self.topic.trim(end)

    async def _report(self, obstacle: str | None) -> None:
        """Report the first job that makes the topic exceed its limits for long, or clear that problem."""
        queue = self._queue
        problem = None
        try:
            if may_delete(queue.topic()) and queue.may_hold:
                for index in sorted(self._state.occupied):
                    problem = problem or await overdue_hold(queue, index, is_copying=obstacle is None)
        except LogMQError:  # the next pass looks again
            return

        if problem is None:
            queue.problems.pop(_PROBLEM, None)
            return
        remedy = "start workers, or cancel jobs" if obstacle is None else f"the job cannot be copied aside: {obstacle}"
        queue.problems[_PROBLEM] = f"{problem}; {remedy}"
        name = f"the queue of group {self._state.group} on topic {self._state.topic}"
        queue.context.logs.store.metrics.problems.report(
            ProblemKind.RETENTION,
            f"{name}: {problem}; {remedy}",
            name,
            lasts=lambda: queue.closed is None and _PROBLEM in queue.problems,
        )

    # -- deleting ------------------------------------------------------------------------------------------------------

    async def delete_before(self, index: int, offset: int) -> None:
        """Delete the copies of a partition's messages before an offset. The intake then drops their jobs.

        Durability: when it returns. The bundles that also have other messages are renewed in the background, and then
        erased. Raises: Unavailable.
        """
        queue = self._queue
        partition = TopicPartition(self._state.topic, index)
        async with self._lock:
            await self._reader.find_bundles()
            await queue.context.logs.refresh_bounds([partition])
            is_all = offset >= queue.context.logs.records.bounds(partition).high_watermark
            deleted = Range(0, NEVER if is_all else offset)  # a log that has lost files may end before its copies

            queue.topic()
            jobs = self._state.partitions[index]
            if places_in(jobs.bundles, deleted):
                queue.apply(MessagesCopied(self._state.number, index, deleted, [], jobs.copied_end))
            if self._reader.knows_all_bundles:
                await self._note_end()
                await self._note_outdated(index, deleted.end)
            await self._store()
            await self._erase_outdated()

    async def _note_outdated(self, index: int, deleted_end: int) -> None:
        """Have all bundles erased up to the last that may have a partition's messages before `deleted_end`.

        Those messages have no places any more. So they are in the partition's first bundle, or in replaced bundles.
        """
        state = self._state
        log_start = (await self.topic.bounds()).log_start_offset
        places = state.partitions[index].bundles
        has_deleted = bool(places) and await self._reader.has_copies_before(places[0], deleted_end)
        self._queue.topic()  # a closed queue has forgotten its bundles

        clean = {place.offset for jobs in state.partitions.values() for place in jobs.bundles}
        if has_deleted:
            clean.discard(places[0].offset)
        candidates = range(max(log_start, state.outdated_bundles_end), state.bundles_end)
        last = next((offset for offset in reversed(candidates) if offset not in clean), None)
        if last is not None:
            self._queue.apply(BundlesNoted(state.number, state.bundles_end, last + 1))
            self._passed_s = float("-inf")  # the next pass is due at once

    @asynccontextmanager
    async def deleting(self) -> AsyncIterator[None]:
        """Delete the topic of bundles, and keep passes from creating it again while the block deletes the queue.

        If the queue were deleted first, nothing would tell after a crash that the topic has to go. Raises: Unavailable.
        """
        async with self._lock:
            await self.topic.drop()
            yield
