"""Finds the messages whose deduplication id repeats that of a job within the window.

The state has the latest job for each id. A backlog is read one partition at a time, so a message may belong to an
earlier window than that job. The jobs of earlier windows are therefore kept too, under names that include the window.

The id of a tree's member has no window. It is compared with the ids that the tree's members in the queue have had.

An id counts among the jobs of one task, so it is stored as a hash together with that task. A message without a task is
stored under its bare id, as are all jobs of protocol 4. A bare id matches the messages of every task.

Here, a *window* is a span of time of the length `window_ms`, and a *name* is an id in either form, or a hash of such an
id and a window.
"""

from collections.abc import Sequence
from hashlib import blake2b

from logmq.broker.queues.state.dedup_ids import DedupIds
from logmq.broker.queues.state.tree_ids import IdsByRoot, TreeIds
from logmq.records.job_keys import digest
from logmq.wire.jobs import JobId


def forms_of(dedup_id: bytes, task: str | None) -> Sequence[bytes]:
    """The forms in which an earlier job may have the id of a message. The message itself is stored in the last form."""
    if task is None:
        return (dedup_id,)
    return dedup_id, digest(b"task %a %b" % (task, dedup_id))


class Deduplication:
    """The decisions of one step of reading, until they are stored."""

    def __init__(self, partition: int, stored: DedupIds, window_ms: int, of_trees: TreeIds) -> None:
        """`stored` has the queue's ids, and `of_trees` those of its trees. A window of 0 turns `stored` off."""
        self.last_ms = 0
        """When the last message with an id has arrived."""
        self.times_ms: dict[bytes, int] = {}
        """The ids to store, each with the time at which its job has arrived."""
        self.jobs: dict[bytes, JobId | None] = {}
        """For the same ids in the same order, their jobs, if known."""
        self.originals: dict[int, JobId | None] = {}
        """For the offset of each duplicate, the job that it repeats, if known."""
        self.tree_ids: IdsByRoot = {}
        """By root, the ids of members to store, each with its job."""
        self._of_trees = of_trees
        self._partition = partition
        self._stored = stored
        self._window_ms = window_ms

    def is_duplicate(self, offset: int, forms: Sequence[bytes], arrived_ms: int) -> bool:
        """Whether the message at `offset`, whose id has these `forms`, repeats an id within the window.

        If so, the job that it repeats is noted in `originals`. Otherwise the id is noted for storing.
        """
        self.last_ms = arrived_ms
        if not self._window_ms:
            return False

        for dedup_id in forms:
            name = self._name_of_original(dedup_id, arrived_ms)
            if name is not None:
                self.originals[offset] = self._job(name)
                return True
        self._note_original(forms[-1], arrived_ms, JobId(self._partition, offset))
        return False

    def _name_of_original(self, dedup_id: bytes, arrived_ms: int) -> bytes | None:
        """The name of a job with this id that has arrived less than a window from `arrived_ms`, if there is any."""
        latest_ms = self._time_ms(dedup_id)
        if latest_ms is None:  # no job is known with this id
            return None

        is_late = arrived_ms < latest_ms  # it is older than the latest job with its id, which was read first
        names = [dedup_id]
        if is_late:  # the original may be in the message's own window, or in a neighboring window
            for shift_ms in (-self._window_ms, 0, self._window_ms):
                names.append(self._name_at(dedup_id, arrived_ms + shift_ms))

        for name in names:
            original_ms = self._time_ms(name)
            if original_ms is not None and abs(arrived_ms - original_ms) < self._window_ms:
                return name
        return None

    def _note_original(self, dedup_id: bytes, arrived_ms: int, job: JobId) -> None:
        """Note the id of a job that is no duplicate."""
        latest_ms = self._time_ms(dedup_id)
        if latest_ms is None:
            self._note(dedup_id, arrived_ms, job)
        elif arrived_ms < latest_ms:
            self._note(self._name_at(dedup_id, arrived_ms), arrived_ms, job)
        else:  # the job that has been the latest is kept under the name for its window
            self._note(self._name_at(dedup_id, latest_ms), latest_ms, self._job(dedup_id))
            self._note(dedup_id, arrived_ms, job)

    def is_duplicate_in_tree(self, offset: int, forms: Sequence[bytes], root: str) -> bool:
        """Whether the message at `offset`, whose id has these `forms`, repeats an id within its tree.

        If so, the job that it repeats is noted in `originals`. Otherwise the id is noted in `tree_ids`.
        """
        for dedup_id in forms:
            original = self.tree_ids.get(root, {}).get(dedup_id) or self._of_trees.job_of(root, dedup_id)
            if original is not None:
                self.originals[offset] = original
                return True
        self.tree_ids.setdefault(root, {})[forms[-1]] = JobId(self._partition, offset)
        return False

    def _name_at(self, dedup_id: bytes, time_ms: int) -> bytes:
        """The name of an id in the window that has this time.

        Jobs with one id are at least a window apart, so each gets a name of its own.
        """
        return blake2b(b"%d %b" % (time_ms // self._window_ms, dedup_id), digest_size=16).digest()

    def _time_ms(self, name: bytes) -> int | None:
        """When the job under an id or a name has arrived, according to this step or else to the stored ids."""
        return self.times_ms[name] if name in self.times_ms else self._stored.get(name)

    def _job(self, name: bytes) -> JobId | None:
        """The job under an id or a name, according to this step or else to the stored ids."""
        return self.jobs[name] if name in self.jobs else self._stored.job_of(name)

    def _note(self, name: bytes, time_ms: int, job: JobId | None) -> None:
        """Note a job and its time of arrival, to be stored under an id or a name."""
        self.times_ms[name] = time_ms
        self.jobs[name] = job
