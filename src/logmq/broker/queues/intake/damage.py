"""Keeps the jobs whose messages cannot be read, because a file of their topic or bundles is missing or damaged.

The file may be put back, so nothing is dropped. Jobs that the queue knows are set aside, and a range that it has not
read yet becomes a gap. Only the gaps are stored: a queue that is loaded finds the damage again, if it is still there.
"""

from collections import defaultdict
from contextlib import suppress

from logmq.broker.queues.core.queue import Queue
from logmq.broker.queues.core.unreadable_jobs import set_some_aside, take_back
from logmq.broker.queues.state.job_list import NEVER
from logmq.broker.queues.state.partition_state import PartitionState
from logmq.broker.queues.state.values import Range
from logmq.errors import Damaged, OffsetOutOfRange
from logmq.limits import QUEUE_RECHECK_S


class Damage:
    """The unreadable ranges of one queue's topic. Not thread-safe."""

    def __init__(self, queue: Queue) -> None:
        """Start with the ranges of the topic that the store has found unreadable at the broker's start."""
        self._queue = queue
        self._partitions = queue.state.partitions
        self._ranges: defaultdict[int, set[Range]] = defaultdict(set)
        """By partition, the ranges that are known to be damaged."""
        self._recheck_s = queue.context.clock.monotonic() + QUEUE_RECHECK_S
        """When `recheck` may next try to read them."""

        for partition, start, end in queue.context.logs.store.recovery.unreadable:
            if partition.topic == queue.state.topic:
                self.note(partition.index, Range(start, end))
        self.report()

    def note(self, index: int, damaged: Range) -> None:
        """Remember a damaged range, and set its ready and blocked jobs aside.

        If there are very many, the others are set aside when workers ask for them.
        """
        self._ranges[index].add(damaged)
        set_some_aside(self._queue, index, damaged)

    def around(self, index: int, offset: int) -> Range | None:
        """The known damaged range that includes this offset, if any."""
        return next((one for one in self._ranges.get(index, ()) if one.start <= offset < one.end), None)

    def affects(self, index: int) -> bool:
        """Whether a partition is known to have unreadable ranges."""
        return bool(self._ranges.get(index))

    def unread(self, index: int, first: int = 0) -> Range:
        """The first unread range of a partition from the offset `first` on, skipping known damage at its start.

        That is the rest of a gap, or else everything from the cursor on, with the end NEVER.
        """
        jobs = self._partitions[index]
        for start, end in jobs.gaps:
            offset = max(start, first)
            while offset < end:
                damaged = self.around(index, offset)
                if damaged is None:
                    return Range(offset, end)
                offset = damaged.end
        return Range(max(jobs.cursor, first), NEVER)

    def report(self) -> None:
        """Report a problem while a damaged range has unread messages or unfinished jobs, and clear it afterwards."""
        affected = [
            (index, one)
            for index, ranges in self._ranges.items()
            for one in ranges
            if _has_jobs(self._partitions[index], one)
        ]
        if not affected:
            if self._queue.problems.pop("damage", None):
                self._queue.wake()  # a queue that never skips a job has waited for this
            return

        index, (start, end) = min(affected)
        more = f" and in {len(affected) - 1} more ranges" if len(affected) > 1 else ""
        place = f"partition {index}"
        remedy = "put the file back and restart the broker, or give the jobs up by deleting those records"
        context = self._queue.context
        if context.queue_reader.may_have_copies(index, start):
            bundles = context.queue_reader.bundles_partition.topic
            place += f", or its copy in topic {bundles},"
            if bundles not in context.logs.topics.by_name:  # the deletion of a queue begins with that topic
                remedy += "; if an attempt to delete the queue or its topic has failed, repeat that deletion"
        self._queue.report_problem(
            "damage",
            f"jobs cannot run, because {place} is missing or damaged from offset {start} to {end}{more}; {remedy}",
        )

    def forget_before(self, index: int, offset: int) -> None:
        """Forget the damage before an offset, as those records have been deleted."""
        for one in [one for one in self._ranges.get(index, ()) if one.start < offset]:
            self._forget(index, one)
            if offset < one.end:  # the rest of the range is still damaged
                self.note(index, Range(offset, one.end))

    async def recheck(self) -> bool:
        """Try to read each damaged range again, at most every `QUEUE_RECHECK_S`, and forget those that are readable.

        Returns whether there were any. Raises: Unavailable.
        """
        context = self._queue.context
        if context.clock.monotonic() < self._recheck_s:
            return False
        self._recheck_s = context.clock.monotonic() + QUEUE_RECHECK_S

        has_changed = False
        known = [(index, one) for index, ranges in self._ranges.items() for one in sorted(ranges)]
        for index, one in known:
            with suppress(Damaged, OffsetOutOfRange):  # still damaged, or deleted, which `forget_before` handles
                await context.queue_reader.try_to_read(self._queue.topic(), index, one)
                self._forget(index, one)
                has_changed = True
        return has_changed

    def _forget(self, index: int, damaged: Range) -> None:
        """Forget a damaged range, and make the jobs ready again that were set aside in it."""
        self._ranges[index].discard(damaged)
        take_back(self._queue, index, damaged)


def _has_jobs(jobs: PartitionState, damaged: Range) -> bool:
    """Whether a damaged range has unread messages or unfinished jobs."""
    start, end = damaged
    firsts = [waiting.first_offset(start) for waiting in jobs.waiting]
    return (
        min(jobs.cursor, *firsts) < end  # the cursor has not passed it, or a waiting job is in it
        or any(gap.start < end and start < gap.end for gap in jobs.gaps)
        or any(start <= offset < end for offset in jobs.failed)
    )
