"""What it means to retry or cancel a duplicate. It is finished, so changing.py refuses both.

Retrying a merged call retries the job that does its work. Any other request stays refused, and names that job.
The coroutines take all queues of the group, and also raise Damaged, Unavailable and UnknownTopic.

A *merged call* is a job that has ended as a duplicate because another job had its unique key.
"""

from collections.abc import Collection, Sequence
from typing import NamedTuple

from logmq.broker.queues.lookup.ends import message_of
from logmq.broker.queues.lookup.originals import Original, Reference, known_original
from logmq.broker.queues.serving.served import ServedQueue
from logmq.broker.queues.storing.stored_ends import Enqueued
from logmq.errors import JobFinished
from logmq.runtime.turns import in_turns
from logmq.wire.jobs import JobId, JobState

_LOOKUPS_PER_TURN = 5


class _Duplicate(NamedTuple):
    job: str
    """The duplicate, as an error message names it."""
    original: Original
    is_merged: bool
    """If not, it was skipped for its deduplication id."""

    def refusal(self, remark: str) -> JobFinished:
        """The error that refuses to change this duplicate. It names the original, and ends with `remark`."""
        trace = self.original.trace
        relation = "merged into" if self.is_merged else "skipped as a duplicate of"
        return JobFinished(self.job, f"it was {relation} job {trace.uuid or trace.id}{remark}")


async def refuse_to_cancel(queues: Sequence[ServedQueue], served: ServedQueue, ids: list[JobId]) -> None:
    """Raise JobFinished for the first finished job among these, if any. For a duplicate, it names the original."""
    finished = _finished(served, ids)
    if finished:
        duplicate = await _duplicate(queues, served, finished[0])
        can_be_cancelled = duplicate.original.job.state is not None  # a finished job has no state
        raise duplicate.refusal("; cancel that job to cancel the work for all its calls" if can_be_cancelled else "")


async def jobs_to_retry(
    queues: Sequence[ServedQueue],
    served: ServedQueue,
    ids: list[JobId],
    states: Collection[JobState],
    other_topics: Collection[str],
) -> tuple[ServedQueue, list[JobId]]:
    """A queue and its jobs: these, with each merged call replaced by its original. Raises: JobFinished.

    All of them must be in one queue, since they are retried all or none: `served`, or one for `other_topics`.
    """
    finished = _finished(served, ids)
    chosen = set(ids).difference(finished)
    target = served
    async for id in in_turns(finished, _LOOKUPS_PER_TURN):
        duplicate = await _duplicate(queues, served, id)
        trace, job = duplicate.original  # where the original is, and its report
        if not duplicate.is_merged:
            raise duplicate.refusal("")
        if trace.served is not served and trace.served.queue.state.topic not in other_topics:
            raise duplicate.refusal(", whose topic you may not read")
        if job.state not in states:
            raise duplicate.refusal(f", which is {job.state or 'finished'}")
        if chosen and trace.served is not target:
            raise duplicate.refusal(", which is in another queue than the other jobs; retry it separately")
        target = trace.served
        chosen.add(job.id)
    return target, sorted(chosen)


def _finished(served: ServedQueue, ids: list[JobId]) -> list[JobId]:
    """The given jobs that have left their queue, in ascending order."""
    partitions = served.queue.state.partitions
    read = [id for id in sorted(ids) if id.partition in partitions and partitions[id.partition].has_read(id.offset)]
    return [id for id in read if partitions[id.partition].state_of(id.offset) is None]


async def _duplicate(queues: Sequence[ServedQueue], served: ServedQueue, id: JobId) -> _Duplicate:
    """Find the original of a finished job. Raises: JobFinished, unless the job is the duplicate of a known one."""
    job = f"job {id} of topic {served.queue.state.topic}"
    message = await message_of(served, id)
    end = await served.results.find_duplicate(id, message)
    if end is None or end.record is None or end.duplicate_of is None:
        raise JobFinished(job)
    original = await known_original(queues, Reference(served, end.duplicate_of))
    if original is None:
        raise JobFinished(job)

    is_unique = end.record.unique or Enqueued.of(message).is_unique  # the records of earlier releases do not say
    is_of_same_task = original.trace.task in {None, end.record.task}  # an id of protocol 4 matches every task
    return _Duplicate(job, original, is_unique and is_of_same_task)
