"""Finds the last record of a job, which is in the queue's state until it has been moved to the results topic."""

from collections.abc import Collection
from contextlib import aclosing, suppress

from msgspec.structs import replace

from logmq.broker.queues.core.queue import Queue
from logmq.broker.queues.serving.served import ServedQueue
from logmq.broker.queues.state.state import QueueState
from logmq.broker.queues.state.values import JobResult
from logmq.broker.queues.storing.stored_ends import Enqueued, StoredEnd, ends_of, jobs_of, stored_end_of
from logmq.errors import Damaged
from logmq.records.records import BatchRecord
from logmq.wire.jobs import JobId


async def last_end(served: ServedQueue, id: JobId, message: BatchRecord | None) -> StoredEnd | None:
    """How the job with this message has ended, unless that is unknown or has expired. Raises: Damaged, Unavailable.

    The newest record counts: one from the queue's present version, or else an unmoved one from before a seek, or else
    one from before a seek in the results topic.
    """
    # `results.find` misses an unmoved record from an earlier version of the queue, since its key has that version.
    before_seek = _unmoved_before_seek(served.queue.state).get(id)
    end = await served.results.find(id, message)
    if before_seek is None or (end is not None and end.version == served.queue.state.version):
        return end
    return await _as_stored_end(served, id, before_seek) or end


async def stored_ends(
    served: ServedQueue, uuids: Collection[str], damage: list[Damaged], *, with_results: bool
) -> dict[str, StoredEnd]:
    """By uuid, the newest record that the results topic has for each of these jobs, even if it has expired.

    For a single job, the search stops at the first block if that has a final record.
    """
    index = served.results.index() if len(uuids) == 1 else None
    if index is not None:
        (uuid,) = uuids
        with suppress(Damaged):  # the full search reports it
            async with aclosing(index.messages_of(uuid)) as blocks:
                messages = await anext(blocks, None)
            if messages is None:
                return {}
            # The messages of a block are the newest first.
            end = stored_end_of(messages[0])
            if end is not None and is_final(served.queue, end):
                return {uuid: end}
    return await served.results.last_ends(uuids, damage, with_results=with_results)


def is_final(queue: Queue, end: StoredEnd) -> bool:
    """Whether a record leaves no room for a later one with its uuid."""
    return end.record is not None and end.is_final(queue.state.version) and not end.may_have_next_job


async def unmoved_ends(served: ServedQueue, ids: list[JobId]) -> dict[JobId, StoredEnd]:
    """The records of these jobs that have yet to be moved to the results topic. Raises: Unavailable."""
    before_seek = _unmoved_before_seek(served.queue.state)
    ends = await served.results.unmoved_ends(ids)
    for id in ids:
        if id in before_seek and id not in ends:
            end = await _as_stored_end(served, id, before_seek[id])
            if end:
                ends[id] = end
    return ends


def _unmoved_before_seek(state: QueueState) -> dict[JobId, JobResult]:
    """By job, the unmoved records from an earlier version of the queue, as after a seek. Usually there are none.

    They are the oldest unmoved records, so the search ends at the first key with the current version.
    """
    version = b"@%d" % state.version  # a key begins with `<partition>-<offset>@<version>`
    earlier = {}
    for result in state.unmoved_results.values():
        if version in result.key:
            break
        if result.end:  # None if the queue keeps no records
            for offset in result.end.offsets:
                earlier[JobId(result.end.partition, offset)] = result
    return earlier


async def _as_stored_end(served: ServedQueue, id: JobId, unmoved: JobResult) -> StoredEnd | None:
    """The record that a move will store for one of the jobs of `unmoved`."""
    assert unmoved.end is not None
    # Jobs that were cancelled together share one record, so cut it down to this job.
    unmoved = replace(unmoved, end=replace(unmoved.end, offsets=[id.offset]))
    # The record takes its task and uuid from the job's message. That of a duplicate also needs its original's.
    messages = {one: Enqueued.of(await message_of(served, JobId(*one))) for one in jobs_of(unmoved)}
    return next(iter(ends_of(unmoved, messages)), None)


async def message_of(served: ServedQueue, id: JobId) -> BatchRecord | None:
    """The message of a job; None if that cannot be read any more. Raises: Unavailable."""
    # This reads the queue's own topic. The job's dead letter stands in only if the message is gone.
    return (await served.dead_letters.messages(id.partition, [id.offset])).get(id.offset)
