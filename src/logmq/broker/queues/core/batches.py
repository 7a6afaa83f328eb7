"""Which jobs go to a handler together, and when. See decision 38.

A *batch* is the jobs of one lock, which share a slot and an outcome. A job that has used an attempt, has conditions or
has a bookmark is never in a batch. batch_filling.py tells when a batch is full, and batch_failures.py splits it.

A job's *batch limit* is the size of the largest batch that it may be in, which falls when its batches fail. A queue is
*pacing* while it pauses between calls of the handler, because all of them fail.
"""

from bisect import bisect_left
from collections.abc import Iterator
from heapq import heappop, heappush
from math import ceil
from typing import NamedTuple

from logmq.broker.queues.core.batch_failures import BatchFailures
from logmq.broker.queues.core.batch_filling import BatchFilling
from logmq.broker.queues.core.chains import Chains
from logmq.broker.queues.core.owner import StateOwner
from logmq.broker.queues.state.job_list import NEVER
from logmq.broker.queues.state.state import QueueState
from logmq.config.groups import QueueSettings
from logmq.limits import JOBS_BATCHED_MAX
from logmq.runtime.clock import Clock
from logmq.wire.jobs import Batching

_PROBED_JOBS_MAX = 3 * JOBS_BATCHED_MAX
"""A probe is chosen among so many ready jobs. That limits its time, and how many jobs get limits in a long outage."""


class Batch(NamedTuple):
    """The jobs of one partition that were chosen for a batch. The fields become those of their `Lock`."""

    attempts: dict[int, int]
    """The number of each job's attempt, by offset."""
    after: dict[int, int]
    """For each follower, the job with the same key that comes before it in the batch."""


class Ceiling(NamedTuple):
    """The size of the largest batch that the settings of a queue allow, and the setting that decides it."""

    job_count: int
    setting: str


def ceiling_of(settings: QueueSettings) -> Ceiling:
    """The largest batch that a queue's limits allow. A rate limit allows the jobs of one second."""
    ceiling = Ceiling(settings.partition_locks_max, "share.partition.max.record.locks")
    if settings.running_max:
        ceiling = min(ceiling, Ceiling(settings.running_max, "queue.max.in.progress"))
    if settings.rate_max:
        ceiling = min(ceiling, Ceiling(ceil(settings.rate_max), "queue.rate.limit"))
    return ceiling


class Batches:
    """Forms the batches of one queue. Not thread-safe."""

    def __init__(self, state: QueueState, owner: StateOwner, chains: Chains, clock: Clock) -> None:
        self.filling = BatchFilling(state, chains, clock)
        self.failures = BatchFailures(state, owner, clock)
        self._state = state
        self._chains = chains

    def wait_s(self, index: int, batching: Batching, full_count: int, room: int) -> float:
        """For how much longer the ready jobs of a partition have to wait.

        A batch is full with `full_count` jobs, and the limits on running jobs now leave room for `room`.
        """
        pause_s = self.failures.pause_left_s() if batching.may_pause else 0
        if pause_s:
            return pause_s
        if not batching.wait_ms:  # the handler does not want to wait for fuller batches
            return 0
        can_be_full = room >= full_count and self.filling.has_jobs_for(index, full_count)
        if can_be_full:
            return 0

        _, most_urgent = self._state.partitions[index].most_urgent()
        (next_offset,), (tried,) = most_urgent.front(1)  # `tried` is the number of that job's used attempts
        if self._batch_limit_of(index, next_offset, tried) != NEVER:  # it goes alone or in a smaller batch anyway
            return 0
        return self.filling.wait_left_s(index, batching.wait_ms, full_count)

    def may_choose(self, index: int) -> bool:
        """Whether keys, failed batches or bookmarks may make a partition's next batch differ from its next jobs."""
        jobs = self._state.partitions[index]
        return bool(self._chains.orders is not None or jobs.batch_limits.count or jobs.bookmarks.size)

    def choose(self, index: int, ready: dict[int, int], count: int) -> Batch:
        """Choose a batch of up to `count` jobs from `ready` and from the jobs behind those in key order.

        `ready` has the used attempts of the most urgent jobs that can start, by offset, in the order in which they
        start. The oldest jobs are chosen first. The batch is empty if the first job has to run without a batch.
        """
        if self.failures.is_pacing:
            ready = self._candidates_while_pacing(index, count) or ready

        jobs = self._state.partitions[index]
        has_followers = jobs.blocked.count > 0 and self._chains.orders is not None
        has_limits = bool(jobs.batch_limits.count or jobs.conditional.count or jobs.bookmarks.size)
        if not (has_followers or has_limits or any(ready.values())):
            return Batch(attempts=dict.fromkeys(ready, 1), after={})  # all are in their first attempt

        first_offset = next(iter(ready))
        if jobs.conditional.get(first_offset):  # the first job has conditions, so it cannot be in a batch
            return Batch(attempts={}, after={})
        # Leave out the other jobs with conditions. The rest is in offset order, which the next call relies on.
        if jobs.conditional.count:
            ready = {offset: tried for offset, tried in ready.items() if not jobs.conditional.get(offset)}
        return self._choose_job_by_job(index, ready, count, has_followers=has_followers, has_limits=has_limits)

    def _choose_job_by_job(
        self, index: int, ready: dict[int, int], count: int, *, has_followers: bool, has_limits: bool
    ) -> Batch:
        """Fill a batch of up to `count` jobs, with the lowest offset first, within the batch limit of each job.

        `ready` has the used attempts of the candidates, by ascending offset. With `has_followers`, choosing a job makes
        its *follower*, the next job of its key, a candidate too. `has_limits` says that some jobs may have batch
        limits.
        """
        jobs = self._state.partitions[index]
        batch_priority = jobs.priorities.priority_of(next(iter(ready)))  # all of `ready` have this priority
        batch = Batch(attempts={}, after={})

        # A heap. Each candidate has its offset, its used attempts, and the chosen job that it follows, if any.
        candidates: list[tuple[int, int, int | None]] = [(offset, tried, None) for offset, tried in ready.items()]
        chains: dict[int, Iterator[int]] = {}  # the followers of the last chosen job of each key
        while candidates and len(batch.attempts) < count:
            offset, tried, previous = heappop(candidates)
            if tried or has_limits:
                limit = self._batch_limit_of(index, offset, tried)
                if batch.attempts and limit <= len(batch.attempts):
                    continue  # this batch is too large for the job, which waits for a later one
                if not limit:  # the first job has to run without a batch
                    break
                count = min(count, limit)

            if previous is not None:
                if jobs.priorities.count and jobs.priorities.priority_of(offset) < batch_priority:
                    continue  # a less urgent follower stays out, and with it the rest of its key
                batch.after[offset] = previous
            batch.attempts[offset] = 1  # every job of a batch is in its first attempt

            if has_followers:
                # The first job of a key starts an iterator over its followers, and each chosen follower takes it over.
                chain = self._chains.next_in_chain(index, offset, count) if previous is None else chains.pop(previous)
                chains[offset] = chain
                follower = next(chain, None)
                # `attempts_of` returns None if the follower is not blocked, as when it is delayed. It then cannot join.
                follower_tried = None if follower is None else jobs.blocked.attempts_of(follower)
                if follower is not None and follower_tried is not None:
                    heappush(candidates, (follower, follower_tried, offset))
        return batch

    def _candidates_while_pacing(self, index: int, count: int) -> dict[int, int]:
        """Choose up to `count` jobs for the next batch while all calls fail. Returns 0 used attempts for each offset.

        Calls alternate between the oldest jobs and a *probe*, which has the newest of the jobs that have failed least.
        Jobs that have used an attempt are left out, so that an outage does not use up their attempts.
        """
        limits = self._limits_of_ready(index)
        if not limits or not self.failures.is_probe_next(index):  # this call gets the oldest jobs
            return dict.fromkeys(list(limits)[:count], 0)

        # This call is a probe. The higher a job's limit, the less often it has failed.
        highest = max(limits.values())
        offsets = [offset for offset, limit in limits.items() if limit == highest]
        if highest != NEVER:  # all have failed before, so the probe has at most half of them
            count = min(count, highest, ceil(len(offsets) / 2))
        return dict.fromkeys(offsets[-count:], 0)

    def _limits_of_ready(self, index: int) -> dict[int, int]:
        """The batch limits of the most urgent ready jobs that may be in a batch, by their ascending offsets."""
        _, most_urgent = self._state.partitions[index].most_urgent()
        offsets, attempts = most_urgent.front(_PROBED_JOBS_MAX)
        tried = dict(zip(offsets, attempts, strict=True))
        offsets.sort()
        if self._chains.orders is not None:  # leave out jobs whose keys are unread, or that are behind another job
            known_count = bisect_left(offsets, self._chains.known_end(index))
            offsets = offsets[:known_count]
            offsets = sorted(set(offsets).difference(self._chains.followers(index, offsets)))

        limits = {offset: self._batch_limit_of(index, offset, tried[offset]) for offset in offsets}
        return {offset: limit for offset, limit in limits.items() if limit}  # 0: the job has to run without a batch

    def _batch_limit_of(self, index: int, offset: int, tried: int) -> int:
        """The size of the largest batch that a job with `tried` used attempts may be in.

        Returns 0 if the job has to run without a batch, and NEVER if it has no limit.
        """
        jobs = self._state.partitions[index]
        if tried or jobs.conditional.get(offset) or offset in jobs.bookmarks.by_offset:
            return 0
        return self.failures.limit_of(index, offset)
