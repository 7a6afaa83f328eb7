"""Adds jobs to a handout for which the worker has no free slot yet. core/prefetch.py chooses those jobs."""

from __future__ import annotations

from typing import TYPE_CHECKING

from logmq.broker.queues.core.taken import build_taken
from logmq.broker.queues.intake.chunks import READ_FAILURES
from logmq.broker.queues.messages.selection import Selection
from logmq.broker.queues.serving.handout import Handout
from logmq.broker.queues.serving.lock_messages import read_lock
from logmq.broker.queues.serving.read_ahead import read_ahead
from logmq.broker.queues.state.values import Lock
from logmq.model import Format, TopicMetadata
from logmq.wire.jobs import Prefetch

if TYPE_CHECKING:
    from logmq.broker.queues.serving.served import ServedQueue


async def prefetch_jobs(served: ServedQueue, handout: Handout, prefetch: Prefetch) -> None:
    """Add jobs to a handout that may wait at the worker until a slot is free.

    At the first job that needs a free slot, `handout.count_left` is set to 0, so that no later job of any queue
    overtakes that job. Raises: as `take_jobs`.
    """
    queue = served.queue
    topic = queue.topic()
    served.intake.note_take()
    queue.advance()
    served.intake.enter_arrivals()
    if queue.capacity.of_queue() <= 0 or topic.name in handout.request.batching:
        return  # no job may start, or the worker wants batches, which are never prefetched

    # The next jobs are left to the idle slots of other workers, so the read has to cover those too.
    idle_slot_count = served.prefetch_rules.idle_slot_count(prefetch)
    await read_ahead(served, topic, handout, handout.count_left + idle_slot_count)
    # The queue may be unable to prefetch, as while an operator retries or cancels jobs (`requests_lock`). If it has
    # ready jobs, the handout then ends, so that the jobs of other queues do not overtake them.
    if served.requests_lock.locked() or not served.prefetch_rules.allow(prefetch):
        if queue.ready_count(None):
            handout.count_left = 0
        return

    for index in _partitions_to_prefetch(served):
        lock, needs_slot = served.prefetch_rules.lock(index, handout.request, prefetch, handout.count_left)
        if lock is not None:
            may_go_on = await _add_prefetched(served, topic, lock, handout, prefetch)
            needs_slot = needs_slot or not may_go_on
            served.partition_turn = (index + 1) % topic.partition_count
        if needs_slot:
            served.partition_turn = index  # so that the next free slot goes to that job
            handout.count_left = 0
        if handout.is_full:
            return


def _partitions_to_prefetch(served: ServedQueue) -> list[int]:
    """The partitions with the most urgent jobs, in the order of their turns."""
    state = served.queue.state
    in_turn = {index: state.partitions[index] for index in sorted(state.occupied, key=served.turn_order)}
    if not any(jobs.priorities.count for jobs in in_turn.values()):
        # Blocked jobs count too, since they may be prefetched as followers of jobs that the worker has.
        return [index for index, jobs in in_turn.items() if jobs.ready.count or jobs.blocked.count]

    priorities: dict[int, int] = {}
    for index, jobs in in_turn.items():
        if jobs.ready.count:
            priorities[index], _ = jobs.most_urgent()
    highest = max(priorities.values(), default=0)
    return [index for index, priority in priorities.items() if priority == highest]


async def _add_prefetched(
    served: ServedQueue, topic: TopicMetadata, lock: Lock, handout: Handout, prefetch: Prefetch
) -> bool:
    """Read the messages of a lock, and add its jobs to a handout as prefetched jobs.

    A job is *unsuited* if it is slow, or the worker cannot run it. The first such job goes back to the queue with all
    later ones. Returns whether prefetching may go on: True if jobs were added and none was unsuited.
    """
    queue = served.queue
    handout.locks.append((queue, lock))
    try:
        selection = await read_lock(served, topic, lock, handout)
        unsuited = served.prefetch_rules.slow_jobs(lock.partition, selection, prefetch)
        # Without refusals, `slow_jobs` covers the unfit jobs: a task that the worker lacks is not a quick one.
        if queue.parking.refusals.is_in_use:
            unfit = queue.parking.unfit_for(handout.request.profile, lock.partition, selection)
            # Only the first unsuited job matters, so the lowest offset of each group is enough.
            unsuited = unsuited + [offsets[0] for offsets in unfit.values()]

        if unsuited:
            suited_count = selection.found.index(min(unsuited))
            queue.outcomes.give_back(lock, selection.found[suited_count:])
            if lock.attempts:  # select the messages of the remaining jobs
                selection = await read_lock(served, topic, lock, handout)
            else:
                selection = Selection(0)
    except READ_FAILURES:  # prefetching is optional; a take for a free slot reports the error
        queue.outcomes.give_back(lock, list(lock.attempts))
        return False

    if selection.found:
        taken = build_taken(queue, lock, selection, handout.request, is_plain=topic.format is Format.PLAIN)
        handout.taken.append(taken)
    handout.size_left = 0 if selection.is_full else handout.size_left - selection.size
    handout.count_left -= len(selection.found)
    return bool(selection.found) and not unsuited
