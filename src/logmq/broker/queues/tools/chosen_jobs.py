"""All jobs of a queue in some states, noted before any of them is retried or cancelled.

Changing a job changes others: it passes its keys on, and ends or releases its children. So the choice is made first,
and the newest jobs are cancelled first, or a worker could start one of them between two steps.
"""

import asyncio
from array import array
from collections import defaultdict
from collections.abc import AsyncIterator, Collection, Iterator
from heapq import merge
from itertools import chain, islice, repeat

from logmq.broker.queues.serving.served import ServedQueue
from logmq.broker.queues.state.job_list import NEVER
from logmq.broker.queues.state.partition_state import PartitionState
from logmq.broker.queues.state.values import Range
from logmq.broker.queues.tools.admin import delayed_and_waiting, lists_of, unstable_jobs
from logmq.wire.job_state import (
    CountedState,
    held_as,
    tells_waiting_apart,
)
from logmq.wire.jobs import JobState


def changeable_states(chosen: Collection[JobState], *, is_retry: bool) -> set[JobState]:
    """The states in which a chosen job is still changed. Cancelling one delayed job can make another ready."""
    if JobState.DELAYED in chosen and not is_retry:
        return {*chosen, JobState.READY}
    return set(chosen)


class ChosenJobs:
    """The jobs of one request. Not thread-safe."""

    def __init__(
        self, served: ServedQueue, states: Collection[CountedState], step_count: int, *, is_retry: bool
    ) -> None:
        self.cancelled_with_parents_count = 0
        """How many jobs were cancelled before their step, as when a producer's clock makes a child seem older."""
        self._served = served
        self._states = states
        self._held_as = held_as(states)
        self._step_count = step_count
        """The most jobs in one step."""
        self._is_retry = is_retry
        self._unread: dict[int, list[Range]] = {}
        """By partition, the messages that the queue had not read when jobs were last chosen."""

    async def steps(self) -> AsyncIterator[tuple[int, list[int]]]:
        """Choose the jobs, and yield them in steps, each as a partition and ascending offsets.

        A retry gets the oldest jobs of each partition first, and a cancellation the newest of all partitions. A later
        call yields only jobs that the queue has read since. The caller must hold the locks of the queue's intake and
        dead letters. Raises: UnknownTopic, Unavailable.
        """
        queue = self._served.queue
        partitions = [await self._choose(index) for index in range(queue.topic().partition_count)]
        jobs = chain(*partitions) if self._is_retry else merge(*partitions, reverse=True)

        while step := list(islice(jobs, self._step_count)):
            queue.topic()
            by_partition = defaultdict[int, list[int]](list)
            for _, index, offset in step:
                by_partition[index].append(offset)
            for index, offsets in sorted(by_partition.items()):
                changeable = self._still_changeable(index, sorted(set(offsets)))
                if changeable:
                    yield index, changeable
            queue.wake()
            await asyncio.sleep(0)

    async def _choose(self, index: int) -> Iterator[tuple[int, int, int]]:
        """The jobs of a partition in the order of their change, each as a time, the partition and its offset.

        The times serve only to merge the partitions for a cancellation, so that a gated job is cancelled before the
        jobs that it waits for. A job's time is the latest at which it, or an earlier job of its partition, began to
        wait at the gate, or else 0. This also notes what is still unread, for the next call of `steps`.
        """
        jobs = self._served.queue.state.partitions[index]
        offsets = array("q")
        times_ms = array("q")
        latest_ms = 0
        for step in self._offsets(index):
            wanted = self._filtered(index, step)
            gated_ms = _gated_since_ms(jobs, wanted, self._served.queue.context.clock.now_ms())
            offsets.extend(wanted)
            for offset in wanted:
                if offset in gated_ms:
                    latest_ms = max(latest_ms, gated_ms[offset])
                times_ms.append(latest_ms)
            await asyncio.sleep(0)

        self._unread[index] = [*jobs.gaps, Range(jobs.cursor, NEVER)]
        if not self._is_retry:
            offsets.reverse()
            times_ms.reverse()
        return zip(times_ms, repeat(index), offsets)

    def _offsets(self, index: int) -> Iterator[list[int]]:
        """Yield the offsets of a partition's jobs in the chosen states, in steps. The queue may change between them."""
        jobs = self._served.queue.state.partitions[index]
        count = self._step_count
        # The first choice covers all offsets, and a later one only those that were unread before.
        for start, end in self._unread.get(index, [Range(0, NEVER)]):
            next_offset = start
            # The jobs beyond the cursor are behind an open transaction, where they can be cancelled but not retried.
            stop = min(end, jobs.cursor) if self._is_retry else end
            while next_offset < stop:
                lists = lists_of(self._served, index, self._held_as)
                of_lists = [job_list.offsets_in(next_offset, stop, count) for job_list in lists]
                some = sorted(chain(*of_lists))[:count]
                if not some:
                    break
                yield some
                next_offset = some[-1] + 1

            # The lists have only the failed jobs with dead letters.
            if "failed" in self._states:
                failed = sorted([offset for offset in jobs.failed if start <= offset < end])
                for first in range(0, len(failed), count):
                    yield failed[first : first + count]

    def _filtered(self, index: int, offsets: list[int]) -> list[int]:
        """These jobs, without the delayed ones if only the waiting ones are chosen, and the other way round."""
        if not tells_waiting_apart(self._states):
            return offsets
        delayed, waiting = delayed_and_waiting(self._served, index, offsets)
        if "delayed" in self._states:
            unwanted = waiting
        else:
            # The delayed jobs behind an open transaction are in neither set, and are not waiting.
            unwanted = delayed.union(unstable_jobs(self._served, index).delayed.get_many(offsets).offsets)
        return [offset for offset in offsets if offset not in unwanted]

    def _still_changeable(self, index: int, offsets: list[int]) -> list[int]:
        """The given jobs that are still in a state in which they can be changed.

        For a cancellation, those that have been cancelled meanwhile are added to `cancelled_with_parents_count`.
        """
        state = self._served.queue.state
        states = changeable_states(self._held_as, is_retry=self._is_retry)
        lists = lists_of(self._served, index, states)
        if any(one.offsets_in(offsets[0], NEVER, len(offsets)) == offsets for one in lists):  # saves a lookup for each
            return offsets

        jobs = state.partitions[index]
        unstable = unstable_jobs(self._served, index)
        if not self._is_retry:
            # `cancellations` has the jobs that were cancelled lately. Those without a state have left the queue.
            cancelled = jobs.cancellations.get_many(offsets).offsets
            self.cancelled_with_parents_count += sum([jobs.state_of(one) is None for one in cancelled])

        moving = set[int]()  # on their way to the dead-letter topic
        if state.move is not None and state.move.partition == index:
            moving.update(state.move.offsets)
        in_states = [one for one in offsets if (jobs.state_of(one) or unstable.state_of(one)) in states]
        return [offset for offset in in_states if offset not in moving]


def _gated_since_ms(jobs: PartitionState, offsets: list[int], now_ms: int) -> dict[int, int]:
    """For each of these jobs that waits for its parents or for a key, the time since which it has waited."""
    gated = jobs.gated.get_many(offsets)
    arrivals = jobs.conditional.get_many(gated.offsets.tolist())
    # A child's time of arrival replaces its due time. A job without parents has the arrival NEVER, which is left out.
    return {offset: time_ms for offset, time_ms, _ in chain(gated.entries(), arrivals.entries()) if time_ms <= now_ms}
