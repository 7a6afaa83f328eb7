"""A take: reads as much of the topic as it needs, locks the jobs that can start, and adds them to a handout.

A *handout* collects the jobs for one response. A *suspect* is a job that may be crashing its workers, and is handed out
alone.
"""

from __future__ import annotations

import asyncio
from collections.abc import Sequence
from contextlib import suppress
from functools import partial
from itertools import chain
from typing import TYPE_CHECKING

from msgspec.structs import replace

from logmq.broker.queues.core.batch_timing import batching_of, full_batch_count
from logmq.broker.queues.core.choosing import is_suspect
from logmq.broker.queues.core.locking import lock_batch, lock_jobs
from logmq.broker.queues.core.parking import JobsByKey
from logmq.broker.queues.core.queue import Queue
from logmq.broker.queues.core.taken import build_taken, has_single_attempt
from logmq.broker.queues.core.unfit_jobs import park_locked, unpark_for
from logmq.broker.queues.intake.chunks import READ_FAILURES
from logmq.broker.queues.messages.selection import Selection
from logmq.broker.queues.serving.handout import Handout
from logmq.broker.queues.serving.lock_messages import read_batch, read_lock
from logmq.broker.queues.serving.read_ahead import read_ahead
from logmq.broker.queues.state.values import Lock
from logmq.errors import LogMQError
from logmq.model import Format, TopicMetadata, TopicPartition
from logmq.storage.waiters import set_outcome
from logmq.wire.jobs import credit_used

if TYPE_CHECKING:
    from logmq.broker.queues.serving.served import ServedQueue

_LOCKS_PER_TURN = 4
"""After so many locks, other clients get a turn. Jobs of one priority may be far apart, and take many reads."""


async def take_jobs(served: ServedQueue, handout: Handout) -> None:
    """Lock the jobs that can start now, read their messages, and add them to a handout.

    This reads more of the topic if too few jobs are ready, but does not wait for new messages.
    Raises: UnknownPartition, and as `Intake.fill`.
    """
    queue = served.queue
    topic = queue.topic()
    partitions = handout.request.topics[topic.name]  # None for all
    for index in partitions or ():
        if not 0 <= index < topic.partition_count:  # the lookup raises, unless the topic has just grown
            await queue.context.logs.topics.find_partition(TopicPartition(topic.name, index))
            topic = queue.topic()

    queue.workers.last_taker = handout.request.profile
    served.attendance.note_asked()
    served.intake.note_take()
    queue.advance()
    # A sleeping queue has no ready job. Only a single broker knows without asking that no message is unread.
    if queue.is_asleep and queue.context.logs.alone and served.intake.has_read_all(topic):
        return

    served.intake.enter_arrivals()  # the new messages in memory become jobs
    batching = handout.request.batching.get(topic.name)
    if batching is not None:
        # Read enough messages, and with key order enough keys, for a full batch in each partition.
        await read_ahead(served, topic, handout, batching.size)
        with suppress(*READ_FAILURES):  # the batch stays smaller; `_take_next` reports an error that persists
            full_count = partial(full_batch_count, queue, request=handout.request, batching=batching)
            await served.key_reader.fill_batches(full_count)
            await served.intake.fill_batches(topic, full_count)
    await _take_next(served, topic, partitions, handout)


async def _take_next(served: ServedQueue, topic: TopicMetadata, partitions: list[int] | None, handout: Handout) -> None:
    """Read messages and lock jobs until the handout has gained some, or no job of these partitions can start."""
    queue = served.queue
    count_before = len(handout.taken)
    while True:
        handout.has_parked = False
        if queue.parking.is_in_use:
            unpark_for(queue, handout.request, handout.count_left)
        if queue.settings.is_ordered:
            await served.key_reader.read(partitions)
        # A job with conditions that is no longer gated has passed the gate, and may be unique. Calls that can be merged
        # into such a job must be read before it starts.
        has_released_jobs = any(jobs.conditional.count > jobs.gated.count for jobs in queue.state.occupied.values())
        if has_released_jobs:
            with handout.noting_failure():
                await served.intake.read_duplicates()

        if queue.ready_count(partitions) < handout.count_left:
            with handout.noting_failure():
                await served.intake.fill(partitions, handout.count_left, is_refreshed=served in handout.refreshed)
            if not queue.ready_count(partitions):  # the gate may be about to release the jobs that were just read
                await queue.gate.settle(queue, until=lambda: queue.ready_count(partitions))
            if not queue.ready_count(partitions):
                return

        if topic.format is Format.BATCH and queue.capacity.of_queue() > 0:  # plain topics have no priorities
            try:
                await served.intake.find_priorities(topic, partitions, handout.count_left)
            except READ_FAILURES as error:
                handout.failure = error

        indexes = range(topic.partition_count) if partitions is None else partitions
        take_ready = _take_by_priority if queue.state.has_priorities else _take_in_turn
        await take_ready(served, topic, indexes, handout)
        if len(handout.taken) > count_before:
            return

        # No job was added. Try again only if jobs were parked, no ready job is left, or keys have to be read first.
        if not handout.has_parked and queue.ready_count(partitions) and not queue.needs_keys(partitions):
            return


async def _take_in_turn(served: ServedQueue, topic: TopicMetadata, indexes: Sequence[int], handout: Handout) -> None:
    """Add ready jobs to a handout from one partition after another, starting with the one whose turn it is."""
    queue = served.queue
    first = served.partition_turn % max(1, len(indexes))
    in_turn = chain(indexes[first:], indexes[:first])
    is_occupied = queue.state.occupied.__contains__  # a topic may have thousands of empty partitions
    for index in filter(is_occupied, in_turn):
        if not queue.state.partitions[index].ready.count:
            continue

        count_before = len(handout.taken)
        await _take_from(served, topic, index, handout)
        if len(handout.taken) > count_before:
            served.partition_turn = (indexes.index(index) + 1) % len(indexes)
        if handout.is_full or queue.capacity.of_queue() <= 0:
            return


async def _take_by_priority(
    served: ServedQueue, topic: TopicMetadata, indexes: Sequence[int], handout: Handout
) -> None:
    """Fill a handout by repeatedly taking from the partition with the most urgent ready jobs.

    Partitions whose jobs are equally urgent take turns.
    """
    queue = served.queue
    partitions = queue.state.partitions
    taken_from = set[int]()
    in_turn = [*indexes[served.partition_turn :], *indexes[: served.partition_turn]]
    is_occupied = queue.state.occupied.__contains__
    while not handout.is_full and queue.capacity.of_queue() > 0:
        ready = [index for index in filter(is_occupied, in_turn) if partitions[index].ready.count]
        if not ready:
            return
        index = max(ready, key=lambda index: partitions[index].most_urgent()[0])  # by highest priority
        if index in taken_from and handout.request.is_kafka:  # its response can have a partition only once
            return

        count_before = len(handout.taken)
        await _take_from(served, topic, index, handout)
        if handout.has_parked:  # the caller starts again, since other jobs may be the most urgent now
            return
        if len(handout.taken) == count_before:
            has_other_jobs = count_before > 0
            if has_other_jobs and _is_suspect_next(served, index):
                return  # the next request gets the suspect alone
            in_turn.remove(index)  # it has no job that can start
            continue

        taken_from.add(index)
        served.partition_turn = (indexes.index(index) + 1) % len(indexes)
        if not len(handout.taken) % _LOCKS_PER_TURN:  # after every few locks, other clients get their turn
            await asyncio.sleep(0)


def _is_suspect_next(served: ServedQueue, index: int) -> bool:
    """Whether a partition's most urgent ready job has to be handed out alone."""
    jobs = served.queue.state.partitions[index]
    if not jobs.ready.count:
        return False
    _, ready = jobs.most_urgent()
    offsets, attempts = ready.front(1)
    return is_suspect(served.queue, index, offsets[0], attempts[0])


async def _take_from(served: ServedQueue, topic: TopicMetadata, index: int, handout: Handout) -> None:
    """Lock the next jobs of one partition, read their messages, and add them to a handout.

    If the worker cannot run some of the jobs, those are parked, and perhaps none is added. If the partition cannot
    be read, the jobs go back to the queue, and the error is kept in the handout.
    """
    queue = served.queue
    jobs = queue.state.partitions[index]
    batching = batching_of(queue, handout.request) if handout.request.batching else None
    count_max = handout.count_left
    while count_max > 0:
        ready_before = jobs.ready.count
        if batching is None:
            lock = lock_jobs(queue, index, handout.request, credit=handout.count_left, count_max=count_max)
        else:
            lock = lock_batch(queue, index, handout.request, batching)
        if lock is None:
            if jobs.ready.count in {0, ready_before}:  # no job is ready, or another try would fail in the same way
                return
            await asyncio.sleep(0)  # the try has only blocked or paced jobs, and later jobs may be able to start
            continue

        handout.locks.append((queue, lock))
        commit = None if queue.context.logs.alone else _commit_if_last(queue, lock, handout)
        try:
            read = read_batch if lock.is_batch else read_lock
            selection = await read(served, topic, lock, handout, needs_one=not handout.taken)
        except READ_FAILURES as error:
            queue.outcomes.give_back(lock, list(lock.attempts))
            handout.failure = error
            return

        unfit = queue.parking.unfit_for(handout.request.profile, index, selection)
        if unfit:
            count_max = await _park(served, topic, lock, unfit, handout)  # usually 0, which ends the loop
        elif selection.found:
            _add_to(served, handout, lock, selection, topic=topic, commit=commit, takes_batches=batching is not None)
            return
        elif selection.is_full:  # not even the first message fits into the response
            handout.size_left = 0
            return
        else:  # the lock has lost its jobs during the read, or their messages are gone
            await asyncio.sleep(0)


async def _park(served: ServedQueue, topic: TopicMetadata, lock: Lock, unfit: JobsByKey, handout: Handout) -> int:
    """Undo a lock, and park its `unfit` jobs, which the worker cannot run. Returns how many jobs to lock again at once.

    Usually this also parks the unfit jobs that come next in the partition, and returns 0. But a parked job may give up
    its place in a limit. The next jobs of that key then become ready, and may all be unfit too. So that the lock's fit
    jobs need not wait for such a backlog, their number is returned instead.
    """
    fit_count = len(lock.attempts) - sum(map(len, unfit.values()))
    handout.has_parked = True
    has_freed_places = park_locked(served.queue, lock, unfit)
    if has_freed_places:
        await asyncio.sleep(0)
        return fit_count

    with handout.noting_failure():
        await served.unknown_tasks.park_ahead(topic, lock.partition, handout.request.profile, handout.count_left)
    return 0


def _add_to(
    served: ServedQueue,
    handout: Handout,
    lock: Lock,
    selection: Selection,
    *,
    topic: TopicMetadata,
    commit: asyncio.Future[LogMQError | None] | None,
    takes_batches: bool,
) -> None:
    """Add the jobs of a lock to a handout, and reduce the room that the handout has left.

    `commit` is a commit that was started early because the lock filled the handout, or None. If the worker also
    prefetches, this counts the slots that these jobs will keep busy.
    """
    queue = served.queue
    index = lock.partition
    taken = build_taken(queue, lock, selection, handout.request, is_plain=topic.format is Format.PLAIN)

    # A suspect is always the first and only job of its lock, and no other job joins it in the response.
    offset = taken.offsets[0]
    used_attempts = taken.attempts[0] - 1
    is_alone = used_attempts > 0 and is_suspect(queue, index, offset, used_attempts)
    # A job is also a suspect if it has lost a worker while alone in its batch, which uses no attempt.
    if is_alone or (takes_batches and queue.batches.failures.is_suspect(index, offset)):
        is_alone = True
        taken = replace(taken, is_suspect=True)

    handout.taken.append(taken)
    if not lock.is_batch:  # a batch uses no attempt
        handout.has_single_attempt |= has_single_attempt(queue, handout.request.profile, selection)
    if len(taken.offsets) == handout.count_left:  # no job has gone back, so `commit` has the lock as it is now
        handout.commit = commit
    handout.size_left = 0 if selection.is_full else handout.size_left - selection.size
    handout.count_left = 0 if is_alone else handout.count_left - credit_used([taken])

    prefetch = handout.request.prefetch
    if prefetch is None:
        return
    slow = served.prefetch_rules.slow_jobs(index, selection, prefetch)
    if is_alone:
        handout.slow_count += prefetch.slots  # as if all slots were busy, so that nothing is prefetched
    elif slow:
        handout.slow_count += 1 if taken.is_batch else len(slow)  # a batch has one slot


def _commit_if_last(queue: Queue, lock: Lock, handout: Handout) -> asyncio.Future[LogMQError | None] | None:
    """If a lock fills its handout, start to store the lock now, and return the future for that commit.

    The commit then overlaps with reading the messages; in a cluster, each takes a round trip. Returns None if the
    handout may get further locks.
    """
    # The jobs of a batch, whose lock has `keeps_attempts`, count as one. Prefetched jobs follow in locks of their own.
    is_last = len(lock.attempts) == handout.count_left and not lock.keeps_attempts and handout.request.prefetch is None
    if not is_last:
        return None

    commit = asyncio.get_running_loop().create_future()
    queue.log.when_stored(lambda error: set_outcome(commit, error, None))
    return commit
