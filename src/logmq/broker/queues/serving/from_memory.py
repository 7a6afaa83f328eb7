"""Gives jobs to workers without a take, if their messages are in memory. Only a single broker does this.

Nothing here waits for a read or a commit. Any job that would have to wait is left to taking.py.

A job is *ordinary* if it needs no take. `next_ordinary_jobs` in core/choosing.py lists the exceptions, apart from
the jobs whose tasks have a single attempt, which only their messages reveal.
"""

from __future__ import annotations

from typing import TYPE_CHECKING

from logmq.broker.queues.core.batch_timing import batching_of
from logmq.broker.queues.core.choosing import next_ordinary_jobs
from logmq.broker.queues.core.demand import Demand
from logmq.broker.queues.core.locking import lock_reserved, start_ordinary
from logmq.broker.queues.core.taken import build_taken, has_single_attempt, may_have_single_attempts
from logmq.broker.queues.messages.selection import Selection
from logmq.broker.queues.serving.reservation import Reservation
from logmq.limits import TRANSIT_SMALL_SIZE
from logmq.model import Format, TopicMetadata
from logmq.wire.jobs import NO_TASKS

if TYPE_CHECKING:
    from logmq.broker.queues.serving.served import ServedQueue


def hand_out(served: ServedQueue, topic: TopicMetadata) -> None:
    """Send ready jobs from memory to the waiting workers, and wake workers for the jobs that need a take.

    A take is the slower way, which may wait for a read or a commit. Workers and partitions are served in turn. Only
    a single broker calls this, since a cluster has to store each lock before it sends the jobs.
    Call `Queue.advance` first.
    """
    queue = served.queue
    partitions = queue.state.partitions
    ready_indexes = [index for index, jobs in queue.state.occupied.items() if jobs.ready.count]
    if len(ready_indexes) > 1:
        ready_indexes.sort(key=served.turn_order)

    for index in ready_indexes:
        while queue.workers.waiting and partitions[index].ready.count:
            first_worker = next(iter(queue.workers.waiting))
            if not _send_from_memory(served, topic, index, first_worker):  # the next jobs need a take
                queue.wake()
                return
            served.partition_turn = (index + 1) % topic.partition_count

    if queue.parking.is_in_use or queue.settings.is_ordered:  # a take may find jobs although none is ready
        queue.wake()


def _send_from_memory(served: ServedQueue, topic: TopicMetadata, index: int, demand: Demand) -> bool:
    """Lock the next jobs of a partition and send them to a worker, if they are ordinary and cached.

    Returns False if the jobs need a take instead. No job has then been locked.
    """
    queue = served.queue
    request = demand.request
    batching = batching_of(queue, request) if request.batching else None
    wanted_count = demand.credit if batching is None else batching.size
    offsets = next_ordinary_jobs(queue, index, request, wanted_count, batching)
    if not offsets:
        return False
    if batching is not None and len(offsets) < batching.size and not served.intake.is_at_end:
        return False  # a take reads more jobs for the batch
    if served.intake.may_have_urgent_jobs(topic, wanted_count):
        return False  # a take searches the unread messages for higher priorities

    size_max = min(request.size_max, queue.context.logs.transit.answer_size_max)
    messages = _cached_messages(served, topic, index, offsets, demand=demand, size_max=size_max)
    if messages is None:
        return False
    profile = request.profile
    if profile.single_attempt_tasks != NO_TASKS and has_single_attempt(queue, profile, messages):
        return False  # a take waits until the lock is stored

    served.intake.note_take()  # the search for priorities has to know that workers are asking
    start_ordinary(queue, index, messages, demand, batching, is_plain=topic.format is Format.PLAIN)
    return True


def _cached_messages(
    served: ServedQueue, topic: TopicMetadata, index: int, offsets: list[int], *, demand: Demand, size_max: int
) -> Selection | None:
    """The messages of some ready jobs, if all are cached, fit into `size_max` bytes, and may go to this worker."""
    if not demand.may_receive(topic.name, index):
        return None
    messages = served.queue.context.reader.select_cached(topic, index, offsets, size_max)
    # Messages are in doubt if they may be of uncommitted transactions, which only a take checks.
    if messages is None or served.intake.isolation.is_in_doubt(index, messages):
        return None
    if served.queue.parking.unfit_for(demand.request.profile, index, messages):
        return None  # the worker cannot run some of the jobs, and only a take parks those
    return messages


def reserve_jobs(served: ServedQueue, demand: Demand, count: int) -> Reservation | None:
    """Lock up to `count` jobs from memory for a worker whose outcomes are about to be stored.

    The locks are then stored in the same commit. That helps only jobs that pass the gate (`cleared`) or have a single
    attempt, since other jobs are sent without waiting for a commit. So this returns None if the queue can have no such
    job, and also if the jobs need a take. Only for a single broker. Raises: UnknownTopic.
    """
    queue = served.queue
    request = demand.request
    has_cleared_jobs = any(jobs.cleared.count for jobs in queue.state.occupied.values())
    if request.batching or not (has_cleared_jobs or may_have_single_attempts(queue, request.profile)):
        return None

    queue.advance()
    served.intake.enter_arrivals()  # the new messages in memory become jobs
    topic = queue.topic()
    if served.intake.may_have_urgent_jobs(topic, count):
        return None  # a take searches the unread messages for higher priorities

    reservation = Reservation(queue)
    size_left = min(request.size_max, TRANSIT_SMALL_SIZE)  # so small an answer need not wait for memory
    ready_indexes = [index for index, jobs in queue.state.occupied.items() if jobs.ready.count]
    for index in sorted(ready_indexes, key=served.turn_order):
        offsets = next_ordinary_jobs(queue, index, request, count - reservation.count, batching=None, will_commit=True)
        if not offsets:
            break  # the worker has enough, or the next jobs need a take
        messages = _cached_messages(served, topic, index, offsets, demand=demand, size_max=size_left)
        if messages is None:
            break

        lock = lock_reserved(queue, index, offsets, demand)
        taken = build_taken(queue, lock, messages, request, is_plain=topic.format is Format.PLAIN)
        reservation.add(lock, taken)
        size_left -= messages.size
        served.partition_turn = (index + 1) % topic.partition_count
    if not reservation.count:
        return None

    served.intake.note_take()  # the search for priorities has to know that workers are asking
    served.intake.watch_again()  # with fewer ready jobs, the intake may have room for more partitions
    return reservation
