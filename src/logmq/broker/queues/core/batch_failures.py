"""Finds the job that fails a batch, and slows a queue down while all its calls fail. See decision 38.

The jobs of a batch use no attempts. Instead, evidence against them lowers their *batch limit*, until the culprit is
alone. A snooze is no evidence, and neither is the first loss of a worker:

    a batch of n jobs fails              the limit is n/2
    its jobs lose a worker again         the limit is n/32, since each step costs a worker and a lock time
    a job that is alone does so          the limit is 0: the job is a suspect, and its crashes count

If a batch has a bad job and its first half succeeds, its second half fails. So after two such successes in a row, the
culprit has been found or there was none, and the limits are *lifted*. They apply again after the next failure, so
the search loses nothing. Only the limits are stored.

Calls that all fail may mean an outage, or many bad jobs. Only a call without those jobs can tell. So while the queue
pauses between calls, every other call of a partition is a *probe*, with the jobs that are least likely to be bad.
A queue that makes such pauses is *pacing*. That has nothing to do with the jobs that key_rates.py paces.
"""

from collections import Counter
from collections.abc import Iterable
from math import ceil

from logmq.broker.queues.core.owner import StateOwner
from logmq.broker.queues.state.changes import FactsSet
from logmq.broker.queues.state.fact_lists import BatchLimit
from logmq.broker.queues.state.job_list import NEVER, Columns
from logmq.broker.queues.state.state import QueueState
from logmq.broker.queues.state.values import Lock
from logmq.limits import JOBS_BATCHED_MAX
from logmq.runtime.clock import Clock

_PARTS_AFTER_LOSS = 32
_SUCCESSES_TO_LIFT = 2
_QUICK_FAILURES = 16
"""So many calls may fail in a row before the first pause. The search for one bad job among 1,000 has up to 11."""
_FIRST_PAUSE_S = 0.1
_LONGEST_PAUSE_S = 5.0


class BatchFailures:
    """The batch limits of one queue, and its pauses between failing calls. Not thread-safe."""

    def __init__(self, state: QueueState, owner: StateOwner, clock: Clock) -> None:
        self.failed_count = 0
        """The calls that have failed since the last success."""
        self._state = state
        self._apply = owner.apply
        self._clock = clock

        self._pause_s = 0.0
        """The length of the pauses between calls; 0 unless the queue is pacing."""
        self._paused_until_s = 0.0
        self._latest_token = 0
        """The token of the newest batch's lock. A later lock has a higher token."""
        self._round_token = 0
        """The newest token when the pause last grew. Failures of locks up to this one do not make it grow again."""
        self._just_probed: set[int] = set()
        """The partitions whose last call was a probe."""

        self._successes: Counter[int] = Counter()
        """By partition, the calls with limited jobs that have succeeded since the last failure."""

    # -- the pace ------------------------------------------------------------------------------------------------------

    @property
    def is_pacing(self) -> bool:
        """Whether so many calls have failed in a row that the queue pauses between them."""
        return self._pause_s > 0

    def is_probe_next(self, index: int) -> bool:
        """Whether the next call of a partition should be a probe, provided that the queue is pacing."""
        return index not in self._just_probed

    def pause_left_s(self) -> float:
        """How long the next call has to wait."""
        return max(0, self._paused_until_s - self._clock.monotonic()) if self._pause_s else 0

    def note_started(self, lock: Lock) -> None:
        """Note that a batch starts. If the queue is pacing, a new pause begins, which holds back the other slots."""
        self._latest_token = lock.token
        if self._pause_s:
            self._paused_until_s = self._clock.monotonic() + self._pause_s
            self._just_probed ^= {lock.partition}  # add or remove it, so that probes and other calls alternate

    def note_failed(self, lock: Lock) -> None:
        """Note that the call for a batch has failed. The batch may have a single job.

        After `_QUICK_FAILURES` failures in a row, the queue starts to pause. Each further failure doubles the pause,
        but calls that ran at the same time count as one.
        """
        self._successes.pop(lock.partition, None)
        self.failed_count += 1
        # A call that had started before the pause last grew belongs to the round that has been counted already.
        is_new_round = not self._pause_s or lock.token > self._round_token
        if self.failed_count >= _QUICK_FAILURES and is_new_round:
            self._round_token = self._latest_token
            self._pause_s = min(max(_FIRST_PAUSE_S, 2 * self._pause_s), _LONGEST_PAUSE_S)
            self._paused_until_s = self._clock.monotonic() + self._pause_s

    def note_succeeded(self, index: int, offsets: list[int]) -> None:
        """End the pauses, since a call has succeeded, and count that success towards lifting the batch limits.

        Ordering: before the jobs are finished, which removes their limits.
        """
        self.resume()
        first_has_limit = self._state.partitions[index].batch_limits.of(offsets[0]).size != NEVER
        if first_has_limit:
            self._successes[index] += 1

    def resume(self) -> None:
        """Stop pausing between calls, since the handler works."""
        self.failed_count = 0
        self._pause_s = 0.0
        self._just_probed.clear()

    # -- the limits ----------------------------------------------------------------------------------------------------

    def limit_of(self, index: int, offset: int) -> int:
        """The size of the largest batch that a job may be in now; NEVER if nothing has happened to the job."""
        limit = self._state.partitions[index].batch_limits.of(offset)
        is_lifted = self._successes[index] >= _SUCCESSES_TO_LIFT and _may_be_lifted(limit)
        return NEVER if is_lifted else limit.size

    def is_suspect(self, index: int, offset: int) -> bool:
        """Whether a job has lost a worker although it was alone in its batch."""
        return self._state.partitions[index].batch_limits.of(offset).size == 0

    def halve(self, index: int, offsets: list[int]) -> None:
        """Store that these jobs have failed together, so that their next batches are at most half as large."""
        self._successes.pop(index, None)
        half = ceil(len(offsets) / 2)
        old = self._limits_of(index, offsets)
        self._store(index, {offset: BatchLimit(min(one.size, half), one.losses) for offset, one in old.items()})

    def note_lost(self, lock: Lock, offsets: Iterable[int]) -> None:
        """Store that these jobs have lost their worker without using an attempt, and lower their batch limits."""
        self._successes.pop(lock.partition, None)
        old = self._limits_of(lock.partition, offsets)
        new = {offset: BatchLimit(_size_after_loss(one, lock), one.losses + 1) for offset, one in old.items()}
        self._store(lock.partition, new)

    def _limits_of(self, index: int, offsets: Iterable[int]) -> dict[int, BatchLimit]:
        """The stored batch limits of these jobs, by ascending offset."""
        limits = self._state.partitions[index].batch_limits
        return {offset: limits.of(offset) for offset in sorted(offsets)}

    def _store(self, index: int, limits: dict[int, BatchLimit]) -> None:
        """Store new batch limits, which are given by ascending offset."""
        if limits:
            packed = Columns.of([one.entry(offset) for offset, one in limits.items()]).pack()
            self._apply(FactsSet(self._state.number, index, {"batch_limits": packed}))


def _may_be_lifted(limit: BatchLimit) -> bool:
    """Whether a job's batch limit stops applying after other calls have succeeded.

    If a job kills its workers, lifting its limit costs another worker. So a limit is never lifted for a suspect, whose
    limit is 0, or for a job that has lost three workers, or has lost two and is down to running alone.
    """
    if limit.losses <= 1:
        return limit.size > 0
    return limit.losses == 2 and limit.size > 1


def _size_after_loss(old: BatchLimit, lock: Lock) -> int:
    """The batch limit of a job that has lost its worker with this lock, by the table at the top of this module."""
    if not lock.is_batch:  # a prefetched job goes alone next; if its limit was 1 already, it becomes a suspect
        return 0 if old.size <= 1 else 1

    batch_size = len(lock.attempts)
    if batch_size == 1 and (old.losses or old.size <= 1):  # alone, after an earlier loss or failure: a suspect
        return 0
    if old.losses:  # its jobs have lost a worker again
        return min(old.size, ceil(batch_size / _PARTS_AFTER_LOSS))
    return min(old.size, JOBS_BATCHED_MAX)  # a first loss is no evidence, so any batch is still allowed
