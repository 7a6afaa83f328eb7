"""The second condition: of two calls that wait with the same unique key and the same parents, only one is kept.

Parents are inputs of a job, like its arguments. A run after other parents would give a call the wrong result.

Only a short hash of each waiting call is in memory. The message of the earlier job is read before a merge, so calls
that merely have the same hash stay apart.

Debouncing is a merge that also gives the first job the due time of the later call. The limit for that follows from the
first job's message, and the new due time is in the queue's state, so both survive a restart.

If workers compute the keys, the first call of a backlog may start before the gate has seen the others. Those are still
merged into it, since it has started after they were stored. Such a job is their *forerunner*. That is not stored: after
a restart, one more call runs.

A merge ends one job as a *duplicate*. The job that stays and does the work is the *original*.

Two jobs are *equal calls* if they have the same `Job.call`, which is None unless a job is unique. Only a debounced job
has a `latest_due_ms`, and only one that was retried after it had failed for good has a `retried_content`.
"""

import heapq
import struct
from collections import OrderedDict, defaultdict
from collections.abc import Awaitable, Callable, Iterator
from functools import cache, partial
from typing import NamedTuple

from logmq.broker.queues.core.queue import Queue
from logmq.broker.queues.gate.dependencies import Dependencies
from logmq.broker.queues.gate.jobs import Job, Source
from logmq.broker.queues.state.changes import Requeued
from logmq.broker.queues.state.job_list import NEVER, Columns
from logmq.broker.queues.state.values import JobEnd
from logmq.records.job_keys import short_hash
from logmq.runtime.clock import Clock

_ROW = struct.Struct("<qqq")
"""The hash of a call, the number of its source, and its offset."""
_HASH_SIZE = 8
"""The bytes of the hash, with which a row begins."""
_BUCKET_COUNT = 1 << 13
_FORERUNNERS_MAX = 10_000

type Scope = tuple[bytes | None, Queue | None]
"""The jobs that can be merged into an original: those with this call, in this queue, or with None in any queue."""


class _Forerunner(NamedTuple):
    """A job that does the work of the equal calls which a queue had read before that job could start."""

    job: Job
    queue: Queue
    cursors: dict[int, int]
    """By partition, the offset before which those calls are."""

    def covers(self, call: Job) -> bool:
        """Whether a call can be merged into the forerunner.

        The calls must be equal, and the queue must have read `call` before the forerunner could start. The forerunner
        must have started, and must not be cancelled.
        """
        if call.call != self.job.call or call.source.queue is not self.queue:
            return False
        jobs = self.job.source.jobs
        if jobs.cancellations.get(self.job.offset):
            return False
        was_read_before = call.offset < self.cursors.get(call.source.partition, 0)
        return was_read_before and not jobs.is_unstarted(self.job.offset)


class Uniqueness:
    """The unique jobs of a group into which later calls can be merged. Not thread-safe."""

    def __init__(
        self,
        read: Callable[[Source, list[int]], Awaitable[list[Job]]],
        dependencies: Dependencies,
        clock: Clock,
    ) -> None:
        """`read` reads the messages of the given jobs, and returns a `Job` for each message that is readable."""
        self._read = read
        self._dependencies = dependencies
        self._clock = clock

        self._sources: dict[int, Source] = {}
        """By their numbers, which the rows have."""
        self._buckets = defaultdict[int, bytearray](bytearray)
        """The *index* of unique jobs, as packed `_ROW`s. A dictionary would take five times the memory and the time."""
        self._forerunners = OrderedDict[int, _Forerunner]()
        """For the latest calls with computed keys, by their short hashes."""

    def close(self) -> None:
        """Drop the index of unique jobs, so that its memory is freed."""
        self._buckets.clear()
        self._forerunners.clear()

    def add(self, source: Source, keys: Columns) -> None:
        """Index unique jobs by the hashes of their calls. `keys` has rows of `PartitionState.unique_keys`."""
        number = source.number
        self._sources[number] = source
        buckets = self._buckets
        pack = _ROW.pack
        for offset, key in zip(keys.offsets, keys.values, strict=True):
            buckets[key % _BUCKET_COUNT] += pack(key, number, offset)

    def remove(self, source: Source, offsets: list[int], outcome: str) -> None:
        """Remove the unique jobs among `offsets` from the index. Call this while the queue's state still has them."""
        for offset, key in source.jobs.unique_keys.keys_of(offsets):
            self._discard(key, source, offset)
            if outcome != "done" and self._forerunners:  # it has not done the work of any later call
                self._forerunners.pop(key, None)

    def _discard(self, key: int, source: Source, offset: int) -> None:
        """Remove one job from the index, if it is there. `key` is the short hash of the job's call."""
        bucket = self._buckets[key % _BUCKET_COUNT]
        row = _ROW.pack(key, source.number, offset)
        position = next(_positions(bucket, row), None)
        if position is not None:
            del bucket[position : position + _ROW.size]

    def _with_key(self, key: int) -> list[tuple[Source, int]]:
        """Return the source and the offset of each indexed job whose call has the short hash `key`."""
        bucket = self._buckets.get(key % _BUCKET_COUNT)
        if not bucket:
            return []
        packed_key = key.to_bytes(_HASH_SIZE, "little")
        rows = [_ROW.unpack_from(bucket, position) for position in _positions(bucket, packed_key)]
        return [(self._sources[number], offset) for _, number, offset in rows]

    async def originals_for(self, jobs: list[Job]) -> dict[Scope, Job]:
        """Find and read the waiting jobs into which `jobs` might be merged, because their calls have the same hashes.

        Raises: Unavailable.
        """
        now_ms = self._clock.now_ms()
        wanted = defaultdict[Source, list[int]](list)
        for key in dict.fromkeys([short_hash(job.call) for job in jobs if job.call is not None]):
            for source, offset in self._with_key(key):
                if source.can_start(offset, now_ms):  # it has not started, and will not expire before it is due
                    wanted[source].append(offset)

        originals = {}
        for source, offsets in wanted.items():
            for job in await self._read(source, sorted(offsets)):
                originals[_scope_of(job)] = job
        return originals

    def merge(self, jobs: list[Job], originals: dict[Scope, Job]) -> set[Job]:
        """End the duplicates among `jobs` and `originals`, which is the result of `originals_for`.

        If an equal call waits, the new job usually ends as its duplicate. If the new job is due earlier, the waiting
        call ends instead. If neither merge is allowed, both run. Updates `originals`, and returns the jobs into which
        later calls can be merged.
        """
        now_ms = self._clock.now_ms()
        # The first children of a source take long to find, so each is looked for only once in this call.
        may_deadlock = partial(_may_deadlock, cache(self._dependencies.first_child), cache(_first_failed_child))
        for job in jobs:
            if job.call is None or not job.source.can_start(job.offset, now_ms):
                continue  # it is not unique, has started before, or will expire before it is due
            # The gate sees a job with computed keys late, so an equal call may have started since it was stored.
            # That cannot stand for a job which was retried by hand, since the retry asks for a new run.
            is_late = job.has_computed_keys and job.retried_content is None
            if is_late and self._join_forerunner(job):
                continue  # the job has ended as a duplicate

            # An equal call that waits: one that serves only this queue, or else one that serves all.
            other = originals.get((job.call, job.source.queue)) or originals.get((job.call, None))
            if other is not None and other.source.can_start(other.offset, now_ms):
                # The job that is due first stays. `_merge` may refuse to end the other job, and then both run.
                takes_over = _takes_over(job, other, now_ms)
                has_ended = not takes_over and _merge(duplicate=job, original=other, may_deadlock=may_deadlock)
                if has_ended:
                    if is_late:
                        self._note_forerunner(other, job.source.queue)
                    continue
                if _is_retry_beside(job, other):  # both jobs run, and later calls still go to the waiting call
                    continue
                if takes_over:
                    _merge(duplicate=other, original=job, may_deadlock=may_deadlock)

            # From now on, later calls are merged into this job, also if a merge was refused above.
            if other is not None:
                del originals[_scope_of(other)]
                self._discard(short_hash(job.call), other.source, other.offset)
            originals[_scope_of(job)] = job
            if is_late:
                self._note_forerunner(job, job.source.queue)
        return set(originals.values())

    def _note_forerunner(self, job: Job, queue: Queue) -> None:
        """Note that a job which has not started will also do the work of the equal calls that a queue has read."""
        assert job.call is not None
        cursors = {index: jobs.cursor for index, jobs in queue.state.partitions.items()}
        self._forerunners[short_hash(job.call)] = _Forerunner(job, queue, cursors)
        if len(self._forerunners) > _FORERUNNERS_MAX:
            self._forerunners.popitem(last=False)

    def _join_forerunner(self, job: Job) -> bool:
        """End a call as the duplicate of a job that has started since the call was read, if there is such a job."""
        assert job.call is not None
        forerunner = self._forerunners.get(short_hash(job.call))
        if forerunner is None or not forerunner.covers(job):
            return False
        _end_as_duplicate(job, forerunner.job)
        return True


def _scope_of(job: Job) -> Scope:
    """Return a job's key in `originals`: its call, and its queue unless other queues may merge calls into the job."""
    queue = None if job.serves_other_queues else job.source.queue
    return job.call, queue


def _takes_over(job: Job, waiting: Job, now_ms: int) -> bool:
    """Whether a new job replaces an equal call that waits, because that call is not due yet and is due later.

    Of two debounced calls, the first always stays, so that its longest wait holds.
    """
    if job.latest_due_ms is not None and waiting.latest_due_ms is not None:
        return False
    return waiting.source.due_ms(waiting.offset) > max(job.source.due_ms(job.offset), now_ms)


def _is_retry_beside(job: Job, waiting: Job) -> bool:
    """Whether a job was retried after it had failed for good, while the equal call that waits was not."""
    return job.retried_content is not None and waiting.retried_content is None


def _may_deadlock(
    first_child: Callable[[Source], int], first_failed_child: Callable[[Source], int], duplicate: Job, original: Job
) -> bool:
    """Whether merging `duplicate` into `original` could cause a deadlock.

    Key order may keep the original behind a child that waits for the duplicate, either now or once that child is
    retried. The two functions return the offset of a source's first waiting child and first failed child, or NEVER.
    """
    source = original.source
    if not (source.queue.settings.is_ordered and original.has_message_key):
        return False
    if first_child(source) < original.offset:
        return True
    # An original that is ahead of the duplicate is also ahead of the duplicate's children.
    is_older = source == duplicate.source and original.offset < duplicate.offset
    return not is_older and first_failed_child(source) < original.offset


def _first_failed_child(source: Source) -> int:
    """The offset of the first failed job of a partition that has parents; NEVER if there is none."""
    jobs = source.jobs
    # Only a job with parents has a time of arrival other than NEVER. `dead_conditional` has the buried jobs.
    failed = jobs.conditional.get_many(sorted(jobs.failed)).entries()
    has_buried_children = jobs.dead_conditional.first_arrival_ms() != NEVER
    if has_buried_children:
        failed = heapq.merge(failed, jobs.dead_conditional.entries())
    return next((offset for offset, arrived_ms, _ in failed if arrived_ms != NEVER), NEVER)


def _merge(duplicate: Job, original: Job, may_deadlock: Callable[[Job, Job], bool]) -> bool:
    """End a job as the duplicate of another. Returns False, and changes nothing, if both have to run.

    The original gets the duplicate's deadline if that is later. If both are debounced, it also gets the later due time.
    """
    queue = original.source.queue
    if queue is not duplicate.source.queue and not original.serves_other_queues:
        return False
    # A retried job takes over only identical calls, or its old arguments would replace newer ones.
    if original.retried_content not in {None, duplicate.retried_content}:
        return False
    if may_deadlock(duplicate, original):
        return False

    deadline_ms = duplicate.source.deadline_ms(duplicate.offset)
    if deadline_ms > original.source.deadline_ms(original.offset):  # or the duplicate's call would expire early
        queue.set_deadline(original.id, deadline_ms)
    if duplicate.latest_due_ms is not None and original.latest_due_ms is not None:
        _put_off(original, min(duplicate.source.due_ms(duplicate.offset), original.latest_due_ms))
    _end_as_duplicate(duplicate, original)
    return True


def _end_as_duplicate(duplicate: Job, original: Job) -> None:
    """End a job with a record that names the job which does its work."""
    by_id = original.id if original.uuid is None else None  # an original without a uuid is in the same queue
    index, offset = duplicate.id
    duplicate.source.queue.outcomes.end_unstarted(
        JobEnd(index, [offset], "duplicate", original=by_id, original_uuid=original.uuid, is_merged=True)
    )


def _put_off(job: Job, due_ms: int) -> None:
    """Delay a gated job until `due_ms`, unless it is due later anyway. A job that has passed the gate is left alone."""
    queue, index = job.source
    gated = job.source.jobs.gated.get(job.offset)
    if gated is None:
        return
    _, old_due_ms, attempts = gated
    if due_ms > old_due_ms:
        jobs = Columns.of([(job.offset, due_ms, attempts)]).pack()
        queue.apply(Requeued(queue.state.number, index, jobs, is_delayed=True, is_gated=True))


def _positions(bucket: bytearray, start: bytes) -> Iterator[int]:
    """Yield the position of each row in a bucket that begins with the bytes `start`."""
    position = -1
    while (position := bucket.find(start, position + 1)) >= 0:
        if not position % _ROW.size:  # otherwise the bytes have matched in the middle of a row
            yield position
