"""Which jobs go to a handler together, and when. See decision 38.

A *batch* is the jobs of one lock, which share a slot and an outcome. Losing that lock costs them no attempt.
Instead, each failure lowers their *batch limit*, until the job that causes it is alone:

    a batch of n jobs fails              the limit is half of n
    its lock expires                     the limit is 1, since each step costs a worker and a lock time
    the lock expires at a limit of 1     the limit is 0: the job is a suspect, and its crashes count

A job that has used an attempt is never in a batch.
"""

from __future__ import annotations

from collections.abc import Iterable, Iterator
from heapq import heappop, heappush
from typing import NamedTuple

from logmq.broker.queues.core.chains import Chains
from logmq.broker.queues.core.owner import StateOwner
from logmq.broker.queues.state.changes import FactsSet
from logmq.broker.queues.state.job_list import NEVER, pack_run
from logmq.broker.queues.state.partition_state import PartitionState
from logmq.broker.queues.state.state import QueueState
from logmq.runtime.clock import Clock
from logmq.wire.jobs import Batching


class Batch(NamedTuple):
    """Some jobs of one partition. The fields are those of their `Lock`."""

    attempts: dict[int, int]
    after: dict[int, int]


class Batches:
    """Forms the batches of one queue. Not thread-safe."""

    def __init__(self, state: QueueState, owner: StateOwner, chains: Chains, clock: Clock) -> None:
        self.filling_since_s: dict[int, float] = {}
        """By partition, since when a free slot has been waiting for a fuller batch."""
        self._state = state
        self._apply = owner.apply
        self._chains = chains
        self._clock = clock

    # -- waiting for more jobs -----------------------------------------------------------------------------------------

    def wait_s(self, index: int, batching: Batching) -> float:
        """For how much longer the ready jobs of a partition should wait for others. The first call starts that time."""
        jobs = self._state.partitions[index]
        if not batching.wait_ms or jobs.ready.count + jobs.blocked.count >= batching.size:
            return 0
        (first,), (tried,) = jobs.most_urgent()[1].front(1)
        if _limit_of(jobs, first, tried) != NEVER:
            return 0

        now_s = self._clock.monotonic()
        since_s = self.filling_since_s.setdefault(index, now_s)
        return max(0, since_s + batching.wait_ms / 1000 - now_s)

    def note_locked(self, index: int, *, is_full: bool) -> None:
        """Let the next batch wait anew, unless it has the rest of one that was cut short."""
        if is_full or not self._state.partitions[index].ready.count:
            self.filling_since_s.pop(index, None)

    # -- choosing jobs -------------------------------------------------------------------------------------------------

    def choose(self, index: int, ready: dict[int, int], count: int) -> Batch:
        """Up to `count` of these jobs and their followers, the oldest first. Empty if the first cannot be in a batch.

        `ready` has the used attempts of the jobs that can start, by their ascending offsets.
        """
        jobs = self._state.partitions[index]
        has_followers = jobs.blocked.count and self._chains.orders is not None and not jobs.priorities.count
        has_limits = jobs.batch_limits.count or jobs.conditional.count or jobs.bookmarks.size
        if not (has_followers or has_limits or any(ready.values())):
            return Batch(dict.fromkeys(ready, 1), {})

        batch = Batch({}, {})
        heap: list[tuple[int, int, int | None]] = [(offset, tried, None) for offset, tried in ready.items()]
        lines: dict[int, Iterator[int]] = {}  # the followers of the last chosen job of each key
        while heap:
            offset, tried, previous = heappop(heap)
            if tried or has_limits:
                count = min(count, _limit_of(jobs, offset, tried))
            if len(batch.attempts) >= count:
                break

            batch.attempts[offset] = 1
            if previous is not None:
                batch.after[offset] = previous
            if has_followers:
                line = self._chains.next_in_line(index, offset, count) if previous is None else lines.pop(previous)
                lines[offset] = line
                follower = next(line, None)
                if follower is not None and (used := jobs.blocked.attempts_of(follower)) is not None:
                    heappush(heap, (follower, used, offset))
        return batch

    # -- finding the job that fails a batch ----------------------------------------------------------------------------

    def halve(self, index: int, offsets: list[int]) -> None:
        """Note that a batch of these jobs has failed."""
        self._set_limit(index, offsets, (len(offsets) + 1) // 2)

    def note_lost(self, index: int, offsets: set[int]) -> None:
        """Note that these jobs have lost their worker, and keep their attempts."""
        limits = self._state.partitions[index].batch_limits
        were_alone = {offset for offset in offsets if limits.limit_of(offset) <= 1}
        self._set_limit(index, were_alone, 0)
        self._set_limit(index, offsets - were_alone, 1)

    def is_suspect(self, index: int, offset: int) -> bool:
        """Whether a job has lost a worker although it was alone in its batch."""
        return self._state.partitions[index].batch_limits.limit_of(offset) == 0

    def _set_limit(self, index: int, offsets: Iterable[int], limit: int) -> None:
        if ascending := sorted(offsets):
            self._apply(FactsSet(self._state.number, index, {"batch_limits": pack_run(ascending, limit)}))


def _limit_of(jobs: PartitionState, offset: int, tried: int) -> int:
    """The size of the largest batch that a job may be in."""
    if tried or jobs.conditional.get(offset) or offset in jobs.bookmarks.by_offset:
        return 0
    return jobs.batch_limits.limit_of(offset)
