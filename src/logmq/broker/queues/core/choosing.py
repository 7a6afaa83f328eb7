"""Chooses the ready jobs of a partition that start next. locking.py then locks them for a worker.

A job is *ordinary* if it can be sent from memory without a take. A *suspect* is a job that may be crashing its workers.
"""

from collections.abc import Callable
from itertools import takewhile

from logmq.broker.queues.core.batch_timing import may_delay
from logmq.broker.queues.core.queue import Queue
from logmq.broker.queues.core.steps import JOBS_PER_STEP
from logmq.wire.jobs import Batching, TakeRequest

_PACING_WEIGHT = 4
"""Pacing a job takes as long as making this many jobs ready."""
_SUSPECT_CRASHES = 2


def next_jobs(queue: Queue, index: int, count: int, *, is_batch: bool = False) -> tuple[list[int], list[int]]:
    """Drop the jobs that have expired while a take was waiting for a read, and choose the take's next jobs.

    Returns the offsets and the used attempts of up to `count` jobs of a partition. This may wake waiting workers.
    """
    if queue.state.partitions[index].deadlines.count:
        queue.advance()  # which drops the expired jobs
    return _choose(queue, index, count, is_batch=is_batch)


def next_ordinary_jobs(
    queue: Queue, index: int, request: TakeRequest, count: int, batching: Batching | None, *, will_commit: bool = False
) -> list[int]:
    """The offsets of up to `count` jobs that a worker gets next from a partition; empty if they need a take.

    A take is needed for a batch that may have to wait or be chosen job by job, for key order, to compare priorities,
    and to offer parked jobs. It is also needed for a job that has had an attempt, which may have to run alone, and for
    a job whose lock has to be committed before the job is sent: because the job has passed the gate, or because its
    group allows only one attempt.

    `will_commit` says that the caller waits for that commit itself. Of the jobs that have passed the gate, only unique
    jobs then need a take, which first reads the calls that may be merged into them.

    Call `Queue.advance` before choosing the worker. Nothing may wake that worker until `start_ordinary` has served it.
    """
    partitions = request.topics[queue.state.topic]
    if partitions is not None and index not in partitions:  # the worker wants only other partitions
        return []
    if batching is not None and (may_delay(queue, batching) or queue.batches.may_choose(index)):
        return []
    if queue.settings.is_ordered or (queue.state.has_priorities and _may_have_ranked_jobs(queue)):
        return []
    if queue.parking.is_in_use and queue.workers.first_for_parked() is not None:
        return []
    if queue.settings.attempts_max == 1 and batching is None and not will_commit:  # a batch uses no attempt
        return []

    offsets, attempts = _choose(queue, index, count)
    jobs = queue.state.partitions[index]
    # A job needs a take if it has used an attempt, or is in this list.
    need_take = jobs.unique_keys if will_commit else jobs.conditional
    if any(attempts) or (need_take.count and any(map(need_take.get, offsets))):
        return []
    return sorted(offsets)


def is_suspect(queue: Queue, index: int, offset: int, used_attempts: int) -> bool:
    """Whether a job may be killing its workers, and so has to run alone.

    A lost worker costs all its jobs an attempt, so a single loss counts only if another would fail the job for good.
    """
    setbacks = queue.state.partitions[index].setbacks.of(offset)
    settings = queue.settings
    counted_attempts = used_attempts - setbacks.forgiven  # those before a resumable job has advanced do not count
    is_last_attempt = not settings.never_skips and counted_attempts + 1 >= settings.attempts_max
    return setbacks.crashes_in_a_row >= (1 if is_last_attempt else _SUSPECT_CRASHES)


def _may_have_ranked_jobs(queue: Queue) -> bool:
    """Whether the next job of any partition has a priority, or the gate may be about to release such a job."""
    if queue.gate.has_unexamined_jobs:
        return True
    # The first item is the highest priority, which is 0 for jobs without one.
    return any(jobs.ready.count and jobs.most_urgent()[0] for jobs in queue.state.occupied.values())


def _choose(queue: Queue, index: int, count: int, *, is_batch: bool = False) -> tuple[list[int], list[int]]:
    """The offsets and the used attempts of up to `count` of a partition's most urgent jobs that can start now.

    The jobs are in the order in which they start. A ready job whose key is at its rate limit is *paced*: it leaves the
    ready jobs to wait, and the choice is made again. If that takes too long, no jobs are returned, and the next call
    continues the work.
    """
    jobs = queue.state.partitions[index]
    count_max = min(count, queue.capacity.eligible_count(jobs, is_batch=is_batch))
    work_left = JOBS_PER_STEP
    while count_max > 0 and jobs.ready.count and work_left > 0:
        if queue.settings.is_ordered or queue.chains.orders is not None:
            offsets, attempts = _front_in_key_order(queue, index, count_max)
        else:
            _, ready = jobs.most_urgent()
            offsets, attempts = ready.front(count_max)

        paced_before = jobs.paced.count
        # Only jobs with limits have rates. `hold_back` paces those that may not start now.
        has_paced_some = jobs.limit_keys.count and queue.gate.rates.hold_back(jobs, offsets, queue.wake)
        if not has_paced_some:
            return offsets, attempts
        work_left -= _PACING_WEIGHT * (jobs.paced.count - paced_before) + len(offsets)
    return [], []


def _front_in_key_order(queue: Queue, index: int, count_max: int) -> tuple[list[int], list[int]]:
    """The offsets and the used attempts of the next ready jobs of a partition, of which there must be some.

    Jobs are left out until the keys before them have been read, and ready jobs that turn out to be behind another
    job with their key are blocked.
    """
    chains = queue.chains
    _, ready = queue.state.partitions[index].most_urgent()
    offsets, attempts = ready.front(count_max)

    has_blocked_some = chains.orders is not None and chains.block_followers(index, sorted(offsets))
    if has_blocked_some:  # more jobs probably have to be blocked, so check many at once, and then choose again
        checked, _ = ready.front(count_max + JOBS_PER_STEP)
        chains.block_followers(index, sorted(checked))
        offsets, attempts = ready.front(count_max)
        _keep_while(set(checked).__contains__, offsets, attempts)  # only those that were checked

    if queue.settings.is_ordered:  # from `known_end` on, a job may be behind another whose key has not been read
        is_before_unread_keys = chains.known_end(index).__gt__
        _keep_while(is_before_unread_keys, offsets, attempts)
    return offsets, attempts


def _keep_while(is_kept: Callable[[int], bool], offsets: list[int], attempts: list[int]) -> None:
    """Cut the offsets and the attempts of some jobs off before the first offset for which `is_kept` is false."""
    count = len(list(takewhile(is_kept, offsets)))
    del offsets[count:], attempts[count:]
