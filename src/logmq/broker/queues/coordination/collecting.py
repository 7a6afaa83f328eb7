"""Collects the ready jobs of several queues for one take, and stores their locks where that is necessary.

A `Handout` has the jobs that one take has collected so far.
"""

from collections.abc import Awaitable, Callable
from functools import partial
from operator import attrgetter

from logmq.broker.queues.core.taken import has_conditions
from logmq.broker.queues.serving.handout import Handout
from logmq.broker.queues.serving.prefetching import prefetch_jobs
from logmq.broker.queues.serving.served import ServedQueue
from logmq.broker.queues.serving.taking import take_jobs
from logmq.broker.queues.storing.state_log import StateLog
from logmq.broker.topic_logs import TopicLogs
from logmq.errors import (
    NotCoordinator,
    PartitionUnreadable,
    Unavailable,
)
from logmq.wire.jobs import Taken, TakeRequest

_SERVED_TURN = attrgetter("queue.served_turn")


async def take_ready(
    queues: list[ServedQueue], request: TakeRequest, log: StateLog, logs: TopicLogs
) -> list[Taken] | None:
    """Take what is ready now: for the worker's free slots, and then what it may prefetch.

    Returns None if a job has expired while storage was stalled. The other jobs are then ready to be taken again.
    """
    handout = Handout(request, logs.transit)
    needs_commit = not logs.alone  # in a cluster, only a commit proves that no other broker has taken the queue over
    try:
        # Only a cluster has leaders to ask, and only a worker with room for jobs needs their answers.
        if len(queues) > 1 and not logs.alone and (request.count_max or request.prefetch):
            await _refresh_empty(queues, handout, logs)
        needs_commit |= await _collect(queues, handout, take_jobs)
        if request.prefetch is not None:
            handout.turn_to_prefetch(request.prefetch)
            needs_commit |= await _collect(queues, handout, partial(prefetch_jobs, prefetch=request.prefetch))
        # The error of one queue is raised only if no other queue had jobs.
        if handout.failure is not None and not handout.taken:
            raise handout.failure

        # The request may have given back the jobs of earlier takes whose responses were lost (`names_unanswered`). The
        # worker stops naming those takes after this response, so their return has to be stored first.
        if (handout.taken and needs_commit) or handout.has_single_attempt or request.names_unanswered:
            await _wait_until_stored(handout, log)
        is_too_late = handout.is_too_late()
        if is_too_late:
            handout.give_back()
    except BaseException as error:
        handout.give_back()
        if handout.locks and isinstance(error, NotCoordinator):  # the next coordinator may load these locks
            raise Unavailable("the queue moved to another broker while jobs were being taken") from error
        raise
    finally:
        handout.deliver()  # also after `give_back`, since it releases the handout's memory

    for served in queues:
        served.queue.wake()  # jobs may be left over for the next waiting worker
    return None if is_too_late else handout.taken


async def _refresh_empty(queues: list[ServedQueue], handout: Handout, logs: TopicLogs) -> None:
    """Look for new messages of the queues without ready jobs, with one call for each leader, not for each queue."""
    empty = [served for served in queues if not served.queue.ready_count(None)]  # None: in all partitions
    handout.refreshed = set(empty)  # these need not ask their leaders again
    with handout.noting_failure():
        try:
            await logs.refresh_bounds([one for served in empty for one in served.queue.topic().partitions()])
        except PartitionUnreadable:  # one partition has failed the whole call, so each queue has to ask for itself
            handout.refreshed = ()


async def _collect(
    queues: list[ServedQueue], handout: Handout, take: Callable[[ServedQueue, Handout], Awaitable[None]]
) -> bool:
    """Fill a handout by calling `take` for each queue, first for the queue that was served longest ago.

    Returns whether the jobs may be sent only after a commit. With key order, the end of a key's previous job must be
    durable before the next job starts. The same goes for whatever has released a job from the gate.
    """
    if len(queues) > 1:
        queues = sorted(queues, key=_SERVED_TURN)

    needs_commit = False
    for served in queues:
        if handout.is_full:
            break
        count_before = len(handout.taken)
        await take(served, handout)
        needs_commit |= served.queue.settings.is_ordered
        if len(handout.taken) > count_before:
            needs_commit |= has_conditions(served.queue, handout.taken[count_before:])
            served.queue.note_served()
    return needs_commit


async def _wait_until_stored(handout: Handout, log: StateLog) -> None:
    """Wait for the commit that has the handout's locks. Raises: the error of that commit."""
    handout.note_size()  # during the wait, it reserves only the memory that its messages take
    if handout.commit is None:  # no commit that is under way has all these locks
        await log.flush()
        return

    failure = await handout.commit
    if failure is not None:
        raise failure
