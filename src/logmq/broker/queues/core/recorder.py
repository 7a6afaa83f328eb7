"""Makes the records of a queue's jobs when their attempts end. result_mover.py moves them to their topic.

A record is *unmoved* while it is in the queue's memory, and not yet in that topic. A `JobEnd` is the content of a
record. Its key is the key of the job's result and a *suffix*, such as `REPORTED`, which says what kind of record it is
(storing/stored_ends.py).
"""

from collections.abc import Callable, Iterable, Mapping
from itertools import groupby, repeat
from operator import attrgetter

from msgspec.structs import replace

from logmq.broker.queues.core.owner import StateOwner
from logmq.broker.queues.state.changes import Finished
from logmq.broker.queues.state.job_list import JobList
from logmq.broker.queues.state.partition_state import PartitionState
from logmq.broker.queues.state.state import QueueState
from logmq.broker.queues.state.values import Destination, JobEnd, JobResult, Lock, Place
from logmq.broker.queues.storing.stored_ends import FAILED_BATCH, PREFETCHED, REPORTED, Enqueued
from logmq.limits import JOB_RESULTS_UNMOVED_SIZE
from logmq.runtime.clock import Clock
from logmq.wire.job_records import RecordOutcome
from logmq.wire.jobs import JobId

UNMOVED_SIZE_MAX = 4 * JOB_RESULTS_UNMOVED_SIZE
"""Beyond this, results are refused, and no records are made. A queue hands out no jobs long before."""
_FINAL = b"!"
"""Ends the key of a job's last record. The key of an earlier attempt ends with "#" and the token of its lock."""


class Recorder:
    """The records of one queue. Not thread-safe."""

    def __init__(self, state: QueueState, owner: StateOwner, clock: Clock, is_wanted: Callable[[], bool]) -> None:
        """`is_wanted` says whether the queue keeps records."""
        self._state = state
        self._owner = owner
        self._clock = clock
        self._is_wanted = is_wanted
        self.copies: dict[Place, Enqueued | None] = {}
        """What the messages of ended jobs say, while their records cannot be moved; None if one is unreadable."""

    @property
    def is_on(self) -> bool:
        """Whether records are made now: they are needed, and the unmoved ones are within their limit.

        The queue of a handler needs records for its summary, even if it keeps none.
        """
        is_needed = self._is_wanted() or self._state.summary.handler is not None
        return is_needed and self._state.unmoved_size <= UNMOVED_SIZE_MAX

    def with_results(self, lock: Lock, offsets: list[int], values: Mapping[int, bytes]) -> list[JobResult]:
        """The results of running jobs, with their records if the queue keeps those."""
        now_ms = self._clock.now_ms()
        keys = self._state.result_keys(lock.partition, offsets)
        ends = self._ends_of(lock, offsets, "done", "") if self._is_wanted() else repeat(None)  # None: no record
        return [
            JobResult(key, values[offset], now_ms, lock.user, end)
            for key, offset, end in zip(keys, offsets, ends, strict=False)
        ]

    def of_attempts(
        self, lock: Lock, offsets: Iterable[int], outcome: RecordOutcome, error: str = ""
    ) -> list[JobResult]:
        """The records of running jobs that end without results; none if the queue keeps none."""
        if not self.is_on:
            return []
        suffix = b"#%x" % lock.token if outcome == "retried" else _FINAL  # each attempt needs a key of its own
        return self._records(lock.partition, suffix, self._ends_of(lock, offsets, outcome, error))

    def of_cancelled(self, index: int, offsets: list[int]) -> list[JobResult]:
        """Return one shared record for jobs that are cancelled while they do not run, since they may be thousands."""
        if not (offsets and self.is_on):
            return []
        jobs = self._state.partitions[index]
        # The record names the jobs' dead letters, which may outlive their messages.
        letters = _letters(jobs.buried, offsets) + _letters(jobs.revived, offsets)
        end = JobEnd(index, offsets, "cancelled", letters=letters)
        return self._records(index, _FINAL, [end])

    def of_unstarted(self, end: JobEnd) -> list[JobResult]:
        """The record of a job that the broker ends without an attempt, as a list; empty if the queue keeps none."""
        if not self.is_on:
            return []
        jobs = self._state.partitions[end.partition]
        end = replace(end, letters=_letters(jobs.revived, end.offsets))
        if jobs.returns.count:  # some jobs were snoozed or interrupted
            end = _with_returns(end, jobs)
        return self._records(end.partition, _FINAL, [end])

    def of_duplicates(self, index: int, originals: Mapping[int, JobId | None]) -> list[JobResult]:
        """The records of messages that do not become jobs, each naming the original job that does its work."""
        if not self.is_on:
            return []
        ends = [JobEnd(index, [offset], "duplicate", original=one) for offset, one in originals.items()]
        return self._records(index, _FINAL, ends)

    def note_runs(self, ends: list[JobEnd]) -> None:
        """Store what a worker has reported about jobs that it had acknowledged."""
        if self.is_on:
            records = []
            for index, of_partition in groupby(ends, attrgetter("partition")):
                records += self._records(index, REPORTED, list(of_partition))
            self.store(records)

    def note_failed_batch(self, lock: Lock, first_offset: int, error: str) -> None:
        """Store why a batch has failed, as a record of its first job that counts as no attempt."""
        if self.is_on:
            suffix = b"#%x" % lock.token + FAILED_BATCH
            ends = self._ends_of(lock, [first_offset], "retried", error)
            self.store(self._records(lock.partition, suffix, ends))

    def note_lost(self, lock: Lock) -> None:
        """Store that a lock has expired whose jobs keep their attempts. Any of them may have killed its worker."""
        if self.is_on:
            held = "a batch" if lock.is_batch else "a prefetched job"
            error = f"the lock of {held} expired\nworker {lock.worker} may have died while running it"
            suffix = b"#%x" % lock.token + PREFETCHED
            ends = self._ends_of(lock, lock.attempts, "retried", error)
            self.store(self._records(lock.partition, suffix, ends))

    def store(self, records: list[JobResult]) -> None:
        """Store records with the rows of this turn of the event loop, which are committed together."""
        if records:
            # This change ends no job, so partition 0 is arbitrary.
            self._owner.apply(Finished.of(self._state.number, 0, [], records))

    def _ends_of(self, lock: Lock, offsets: Iterable[int], outcome: RecordOutcome, error: str) -> list[JobEnd]:
        """Describe how the attempt of each of these jobs of a lock has ended, for the jobs' records."""
        index = lock.partition
        jobs = self._state.partitions[index]
        revived = jobs.revived
        ends = []
        for offset in offsets:
            attempts = lock.attempts[offset]
            earlier_error = self._state.errors.get(JobId(index, offset), "") if attempts > 1 else ""
            # A job that was revived from its dead letter has started again with its first attempt.
            letters = _letters(revived, [offset]) if revived else []
            end = JobEnd(
                partition=index,
                offsets=[offset],
                outcome=outcome,
                attempts=attempts,
                started_ms=lock.start_ms_of(offset),
                worker=lock.workers.get(offset, lock.worker),
                error=error or earlier_error,
                letters=letters,
                is_restart=bool(letters),
                release=lock.release,
            )
            ends.append(_with_returns(end, jobs) if jobs.returns.count else end)
        return ends

    def _records(self, index: int, suffix: bytes, ends: list[JobEnd]) -> list[JobResult]:
        """Wrap each end as a record without a result. Its key is the key of its first job, followed by `suffix`."""
        now_ms = self._clock.now_ms()
        keys = self._state.result_keys(index, [end.offsets[0] for end in ends])
        return [JobResult(key + suffix, None, now_ms, "", end) for key, end in zip(keys, ends, strict=True)]


def _with_returns(end: JobEnd, jobs: PartitionState) -> JobEnd:
    """Add to the end of a job how often the job was snoozed or interrupted."""
    returns = jobs.returns.of(end.offsets[0])
    # Such a run uses no attempt, so the job has started earlier than its attempts show.
    is_restart = end.is_restart or returns.snoozes + returns.interruptions > 0
    return replace(end, snoozes=returns.snoozes, interruptions=returns.interruptions, is_restart=is_restart)


def _letters(lists: Mapping[Destination, JobList], offsets: list[int]) -> list[tuple[Destination, dict[int, int]]]:
    """Find the dead letters of these jobs in `lists`.

    Returns each dead-letter partition that has any, with the offset of each letter by the offset of its job.
    """
    letters = []
    for destination, jobs in lists.items():
        if not jobs.count:
            continue
        entries = filter(None, map(jobs.get, offsets))
        letter_offsets = {offset: letter_offset for offset, letter_offset, _ in entries}
        if letter_offsets:
            letters.append((destination, letter_offsets))
    return letters
