"""Finds the failed events that later events of their keys have overtaken, since a retry would undo what those did.

The queue forgets the keys of finished jobs. So this reads the keys of the messages that follow the failed events.
"""

from collections.abc import Collection, Iterator

from logmq.broker.consuming.chunks import read
from logmq.broker.consuming.keys import Keys, keys_of
from logmq.broker.queues.core.steps import JOBS_PER_STEP
from logmq.broker.queues.serving.served import ServedQueue
from logmq.broker.queues.state.job_list import NEVER
from logmq.broker.queues.state.partition_state import PartitionState
from logmq.config.groups import is_task_queue
from logmq.errors import Damaged, JobOvertaken, OffsetOutOfRange, UnreadableBatch
from logmq.limits import MIB, READ_SIZE
from logmq.model import Format, TopicPartition
from logmq.wire.jobs import JobId, JobState

_SEARCHED_SIZE_MAX = 256 * MIB
"""Bytes of later messages that one request reads, in a few seconds."""
_REMEDY = (
    "the failed job was not retried. If the handler can cope with an old event, confirm that with out_of_order, or"
    " with --out-of-order on the command line; otherwise cancel the job"
)


async def check_not_overtaken(served: ServedQueue, ids: Collection[JobId] | None) -> None:
    """Raise JobOvertaken if a later event of its key has run since a failed job, or if that cannot be told.

    This checks the failed jobs among `ids`, or with None all failed jobs. It applies only to events in key order, and
    so not to tasks, nor to plain topics, which have no keys. Also raises Unavailable.
    """
    queue = served.queue
    state = queue.state
    if not queue.settings.is_ordered or is_task_queue(state.group, state.topic) or queue.topic().format is Format.PLAIN:
        return
    search = _Search(served)
    for index, jobs in list(state.partitions.items()):
        if ids is None:
            for offsets in _failed(jobs):
                await search.check(index, offsets)
        else:
            await search.check(index, _failed_among(jobs, index, ids))


def _failed(jobs: PartitionState) -> Iterator[list[int]]:
    """The offsets of all failed jobs, in ascending lists."""
    yield sorted(jobs.failed)
    for buried in list(jobs.buried.values()):
        start = 0
        while offsets := buried.offsets_in(start, NEVER, JOBS_PER_STEP):
            yield offsets
            start = offsets[-1] + 1


def _failed_among(jobs: PartitionState, index: int, ids: Collection[JobId]) -> list[int]:
    """The ascending offsets of those of these jobs that are in the partition `index` and are failed."""
    return sorted({id.offset for id in ids if id.partition == index and jobs.state_of(id.offset) is JobState.FAILED})


class _Search:
    """The reads of one request."""

    def __init__(self, served: ServedQueue) -> None:
        self._served = served
        self._queue = served.queue
        self._size_left = _SEARCHED_SIZE_MAX
        """The bytes that this request may still read."""

    async def check(self, index: int, offsets: list[int]) -> None:
        """Raise JobOvertaken if a later event with the same key has run since any of these failed jobs.

        `offsets` are in the partition `index`, and ascend.
        """
        # The oldest failed job of each key. One read may cover only the first few of the offsets.
        firsts: dict[bytes, JobId] = {}
        while offsets:
            keys = await self._served.dead_letters.keys(index, offsets)
            if not keys:
                break
            for offset, key in keys.items():
                if key is not None:
                    firsts.setdefault(key, JobId(index, offset))
            offsets = offsets[len(keys) :]
        if not firsts:
            return

        oldest = min(firsts.values())
        await self._check_partition(firsts, index, oldest.offset + 1)
        # If the topic's partitions have changed since then, later events with these keys may be in other partitions.
        for other, start in self._later_generations(oldest).items():
            await self._check_partition(firsts, other, start)

    def _later_generations(self, job: JobId) -> dict[int, int]:
        """By partition, the offset from which other partitions may have later messages with a job's key.

        Keys move between partitions when the topic's layout changes. The offsets are where the partitions ended at the
        first such change after the job was sent. The result is empty if there has been none.
        """
        topic = self._queue.topic()
        for boundary in self._queue.context.logs.epochs.boundaries_of(topic):  # one for each change, the oldest first
            ends = dict(enumerate(boundary.ends))
            if job.offset < ends.get(job.partition, 0):
                return {index: ends.get(index, 0) for index in range(topic.partition_count) if index != job.partition}
        return {}

    async def _check_partition(self, firsts: dict[bytes, JobId], index: int, offset: int) -> None:
        """Check the messages of a partition from an offset on. `firsts` has the oldest failed job of each key."""
        queue = self._queue
        partition = TopicPartition(queue.state.topic, index)
        end = queue.state.partitions[index].cursor  # no unread message has run
        while offset < end:
            if self._size_left <= 0:
                raise self._unknown(firsts, "too many messages have followed")
            try:
                chunk = await read(queue.context.logs, partition, offset, READ_SIZE)
            except Damaged, OffsetOutOfRange:
                raise self._unknown(firsts, "later messages are deleted or damaged") from None
            async for keys in keys_of(chunk.data):
                if not isinstance(keys, UnreadableBatch):  # no handler has got its messages
                    self._check_keys(firsts, index, keys)
            self._size_left -= len(chunk.data)
            if chunk.next_offset <= offset:  # nothing more can be read
                return
            offset = chunk.next_offset

    def _check_keys(self, firsts: dict[bytes, JobId], index: int, keys: Keys) -> None:
        """Raise JobOvertaken if one of these messages follows a failed job with its key, and has run."""
        for offset, key in keys:
            failed = firsts.get(key)
            if failed is None:
                continue
            other = JobId(index, offset)
            # Other partitions are searched only from a later change of the layout on.
            is_later = index != failed.partition or offset > failed.offset
            if is_later and self._has_run(other):
                job = f"job {failed} of topic {self._queue.state.topic}"
                raise JobOvertaken(f"{job} has been overtaken by job {other} with the same key, so {_REMEDY}")

    def _has_run(self, id: JobId) -> bool:
        """Whether a job is running, or has ended without being cancelled."""
        jobs = self._queue.state.partitions[id.partition]
        state = jobs.state_of(id.offset)
        if state is not None:
            return state is JobState.RUNNING
        return jobs.has_read(id.offset) and id not in self._queue.cancelled

    def _unknown(self, firsts: dict[bytes, JobId], reason: str) -> JobOvertaken:
        """The error for a search that had to give up, which refuses the retry like a job that was overtaken."""
        job = f"job {min(firsts.values())} of topic {self._queue.state.topic}"
        return JobOvertaken(
            f"cannot tell whether later events of its key have overtaken {job} ({reason}), so {_REMEDY}"
        )
