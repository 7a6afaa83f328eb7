"""Which jobs some changes may have ended. A lookup of any other finished job need not wait until they are stored."""

from collections import defaultdict

from logmq.broker.queues.state.changes import Failed, Finished, Purged, Sought, Tagged
from logmq.broker.queues.state.job_list import NEVER
from logmq.broker.queues.state.state import QueueState
from logmq.broker.queues.storing.rows import Scanned
from logmq.wire.jobs import JobId


class UnstoredEnds:
    """The jobs that some changes may have ended. To be safe, it may include jobs that they have not ended."""

    __slots__ = ("_named", "_starts")

    def __init__(self) -> None:
        self._named: defaultdict[tuple[int, int], set[int]] = defaultdict(set)
        """By queue number and partition, the offsets of the jobs that the changes have finished or failed."""
        self._starts: dict[tuple[int, int], int] = {}
        """By queue number and partition, an offset from which any job may have ended without being named."""

    def note(self, state: QueueState, change: Tagged | Scanned) -> None:
        """Note which jobs the row of a change may end. Call this before the change is applied to `state`.

        `Finished` and `Failed` name their jobs. For the other rows that can end jobs, all jobs from some offset on are
        noted.
        """
        match change:
            case Finished():
                self._named[change.queue, change.partition].update(change.offsets)
            # The row may store a read of messages. Duplicates and malformed messages among them end at once.
            case Scanned() if not change.cancellations:
                jobs = state.partitions[change.partition]
                first_unread = jobs.gaps[0].start if jobs.gaps else jobs.cursor
                self._include_from(change, first_unread)
            case Failed():
                self._named[change.queue, change.partition].update(change.failures)
            case Scanned() | Purged() | Sought():  # cancellations, a purge or a seek may end any job
                self._include_from(change, 0)

    def _include_from(self, change: Scanned | Purged | Sought, offset: int) -> None:
        """Note that a change may have ended any job of its partition from this offset on."""
        key = change.queue, change.partition
        self._starts[key] = min(offset, self._starts.get(key, NEVER))

    def includes(self, queue: int, id: JobId) -> bool:
        """Whether the changes may have ended a job of the queue with this number."""
        key = queue, id.partition
        return id.offset >= self._starts.get(key, NEVER) or id.offset in self._named.get(key, ())
