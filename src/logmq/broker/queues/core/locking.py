"""Locks the next jobs of a partition for a worker: single jobs, batches, and the jobs that are sent from memory.

The `attempts` of a lock have the number of each job's attempt, which is 1 for the first.
A *suspect* is a job that may be crashing its workers, since it has lost some in a row.
"""

from msgspec.structs import replace

from logmq.broker.queues.core.batch_timing import batch_wait_s, full_batch_count
from logmq.broker.queues.core.choosing import is_suspect, next_jobs
from logmq.broker.queues.core.demand import Demand
from logmq.broker.queues.core.queue import Queue
from logmq.broker.queues.core.steps import JOBS_PER_STEP
from logmq.broker.queues.core.taken import build_taken
from logmq.broker.queues.messages.selection import Selection
from logmq.broker.queues.state.changes import Locked
from logmq.broker.queues.state.values import Lock
from logmq.wire.jobs import Batching, TakeRequest

# -- without a take ----------------------------------------------------------------------------------------------------


def start_ordinary(
    queue: Queue, index: int, messages: Selection, demand: Demand, batching: Batching | None, *, is_plain: bool
) -> None:
    """Lock the jobs that `next_ordinary_jobs` has chosen, and send their messages to a waiting worker.

    The worker then moves behind the other waiting workers. With `batching`, the jobs are one batch. `is_plain` says
    that the topic's format is `Format.PLAIN`.
    """
    attempts = dict.fromkeys(messages.found, 1)  # by offset; an ordinary job is always in its first attempt
    lock = queue.locks.new(index, attempts, demand.request, request_id=demand.request_id, credit=demand.credit)
    if batching is not None:
        lock.keeps_attempts = True  # if the lock expires, its jobs have used no attempt
        lock.is_batch = True
    queue.apply(Locked(queue.state.number, lock))
    if batching is not None:
        queue.batches.failures.note_started(lock)
        queue.batches.filling.note_locked(index, is_full=len(messages.found) == batching.size)
        queue.batches.filling.note_delivered(index, len(messages.found), messages.size)

    queue.note_served()
    waiting = queue.workers.waiting
    waiting[demand] = waiting.pop(demand)  # inserting it again moves it to the end
    demand.receive(build_taken(queue, lock, messages, demand.request, is_plain=is_plain))


def lock_reserved(queue: Queue, index: int, offsets: list[int], demand: Demand) -> Lock:
    """Lock jobs from `next_ordinary_jobs` that will be sent after a commit. The lock cannot expire until then."""
    attempts = dict.fromkeys(offsets, 1)
    lock = queue.locks.new(index, attempts, demand.request, request_id=demand.request_id, credit=len(offsets))
    queue.locks.add_undelivered(lock)
    queue.note_served()
    return lock


# -- for a take --------------------------------------------------------------------------------------------------------


def lock_jobs(queue: Queue, index: int, request: TakeRequest, *, credit: int, count_max: int) -> Lock | None:
    """Lock up to `count_max` of a partition's next jobs for a request that has room for `credit` more jobs.

    Returns None if no job can start. If jobs were blocked or paced meanwhile, another call may find more. A suspect is
    locked only alone, for a request that has no other job yet. The lock cannot expire before it is delivered.
    """
    offsets, used_attempts = next_jobs(queue, index, count_max)
    if any(used_attempts):  # only a job that has used an attempt can be a suspect here
        is_first = credit == request.count_max  # the request has no job yet
        used = dict(zip(offsets, used_attempts, strict=True))
        if _is_turn_of_others(queue, index, offsets[0], used_attempts[0]):
            used = _jobs_behind_suspects(queue, index, count_max) or _used_attempts(queue, index, count_max)
        attempts = _next_attempts(queue, index, used, is_first=is_first)
    else:
        attempts = dict.fromkeys(sorted(offsets), 1)
    if not attempts:
        return None

    lock = queue.locks.new(index, attempts, request, request_id=request.id, credit=credit)
    queue.locks.add_undelivered(lock)
    offset, attempt = next(iter(attempts.items()))
    is_alone = attempt > 1 and is_suspect(queue, index, offset, attempt - 1)
    queue.locks.last_suspect = (index, offset, attempt) if is_alone else None
    return lock


def _is_turn_of_others(queue: Queue, index: int, offset: int, used_count: int) -> bool:
    """Whether the next job is a suspect, and a suspect has just had its turn. A suspect that came back has had none."""
    has_had_turn = queue.locks.last_suspect not in {None, (index, offset, used_count + 1)}
    return has_had_turn and used_count > 0 and is_suspect(queue, index, offset, used_count)


def _used_attempts(queue: Queue, index: int, count: int) -> dict[int, int]:
    """The used attempts of a partition's next `count` jobs by their offsets, in the order in which the jobs start."""
    return dict(zip(*next_jobs(queue, index, count), strict=True))


def _jobs_behind_suspects(queue: Queue, index: int, count: int) -> dict[int, int]:
    """The used attempts of the next `count` jobs that are no suspects, by their offsets.

    Each suspect takes a whole worker. So other jobs get a turn after each, or they would wait for all suspects.
    """
    used = _used_attempts(queue, index, count + JOBS_PER_STEP)
    others = [offset for offset in used if not (used[offset] and is_suspect(queue, index, offset, used[offset]))]
    return {offset: used[offset] for offset in others[:count]}


def _next_attempts(queue: Queue, index: int, used: dict[int, int], *, is_first: bool) -> dict[int, int]:
    """Choose the jobs before the first suspect, and return the number of each one's next attempt, by ascending offset.

    `used` has the used attempts of the candidates, in the order in which they start. If the first candidate is a
    suspect, it is chosen alone, but only if the request has no other job yet (`is_first`).
    """
    attempts: dict[int, int] = {}
    for offset, used_count in used.items():
        if used_count and is_suspect(queue, index, offset, used_count):
            if is_first and not attempts:
                attempts[offset] = used_count + 1
            break
        attempts[offset] = used_count + 1
    return dict(sorted(attempts.items()))


def lock_chosen(
    queue: Queue, index: int, request: TakeRequest, *, attempts: dict[int, int], after: dict[int, int], is_batch: bool
) -> Lock:
    """Lock the jobs that prefetch.py or batches.py has chosen. If this lock expires, its jobs keep their attempts.

    `attempts` has the number of each job's attempt, by ascending offset. `after` says which job has to succeed
    before another job with the same key may start.
    """
    lock = queue.locks.new(index, attempts, request, request_id=request.id, credit=request.count_max)
    lock.keeps_attempts = True
    lock.is_batch = is_batch
    lock.after = after
    queue.locks.add_undelivered(lock)
    queue.followers.add(lock)
    return lock


def lock_batch(queue: Queue, index: int, request: TakeRequest, batching: Batching) -> Lock | None:
    """Lock jobs for one slot of a handler that takes batches: a batch, or a single job that cannot be in one.

    Returns None if no job can start, or the batch has to wait for longer.
    """
    ready = _ready_for_batch(queue, index, request, batching)
    if not ready:
        return None

    eligible_count = queue.capacity.eligible_count(queue.state.partitions[index], is_batch=True)
    batch = queue.batches.choose(index, ready, min(batching.size, eligible_count))
    lock: Lock | None
    if batch.attempts:
        lock = lock_chosen(queue, index, request, attempts=batch.attempts, after=batch.after, is_batch=True)
        queue.batches.failures.note_started(lock)
        is_full = len(lock.attempts) >= full_batch_count(queue, index, request, batching)
        queue.batches.filling.note_locked(index, is_full=is_full)
    else:
        # The next job cannot be in a batch, so it gets the slot alone.
        lock = lock_jobs(queue, index, replace(request, count_max=1), credit=1, count_max=1)

    rate = queue.capacity.rate
    if lock is not None and rate is not None:
        rate.note_batch(len(lock.attempts), queue.context.clock.monotonic())
    return lock


def _ready_for_batch(queue: Queue, index: int, request: TakeRequest, batching: Batching) -> dict[int, int]:
    """By offset, the used attempts of the jobs with which a batch can begin now; empty if the batch has to wait."""
    jobs = queue.state.partitions[index]
    if not jobs.ready.count or batch_wait_s(queue, index, request, batching):  # no job, or some of the wait is left
        return {}

    blocked_before = jobs.blocked.count
    offsets, used_attempts = next_jobs(queue, index, batching.size, is_batch=True)
    if offsets and jobs.blocked.count > blocked_before:  # key order has blocked jobs, so the batch may not be full
        queue.batches.filling.forget_count(index)
        if batch_wait_s(queue, index, request, batching):
            return {}
    return dict(zip(offsets, used_attempts, strict=True))


def note_batch_read(queue: Queue, lock: Lock, locked_count: int, messages: Selection) -> None:
    """Update the estimates for batches, and the rate limit, after the messages of a batch have been read.

    The lock had `locked_count` jobs. Those that did not fit have been given back, and do not count towards the rate.
    """
    queue.batches.filling.note_locked(lock.partition, is_full=messages.is_full)
    if messages.found:
        queue.batches.filling.note_delivered(lock.partition, len(messages.found), messages.size)
    if queue.capacity.rate is not None:
        queue.capacity.rate.refund_batched(locked_count - len(lock.attempts))
