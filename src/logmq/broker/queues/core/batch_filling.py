"""Tells whether a batch could still grow, and for how long it has waited to do so."""

from collections import defaultdict
from math import inf
from typing import NamedTuple

from msgspec import Struct

from logmq.broker.queues.core.chains import Chains
from logmq.broker.queues.state.job_list import NEVER
from logmq.broker.queues.state.state import QueueState
from logmq.runtime.clock import Clock


class _Count(NamedTuple):
    """How many jobs could join the next batch of a partition when they were last counted."""

    obstacles: tuple[int, ...]
    """A fingerprint of all that holds jobs back. While it stays the same, only new jobs can add to the count."""
    due_count: int
    """The ready and the blocked jobs."""
    joinable_count: int


class _Sizes(Struct):
    """What is known about the sizes of a partition's messages. A queue does not keep the size of each."""

    last_mean_size: float = 0
    """In the last batch, without compression."""
    read_size: int = 0
    read_count: int = 0
    """These two are the total stored size and the number of the messages that were read since that batch."""


class BatchFilling:
    """The next batch of each partition of one queue. Not thread-safe."""

    def __init__(self, state: QueueState, chains: Chains, clock: Clock) -> None:
        self.since_s: dict[int, float] = {}
        """By partition, since when a free slot has been waiting for a fuller batch."""
        self._state = state
        self._chains = chains
        self._clock = clock
        self._full_counts: dict[int, int] = {}
        """By partition, how many jobs made a full batch at the last call of `wait_left_s`."""
        self._counts: dict[int, _Count] = {}
        """By partition, the last count of `has_jobs_for`."""
        self._sizes = defaultdict[int, _Sizes](_Sizes)

    def wait_left_s(self, index: int, wait_ms: int, full_count: int) -> float:
        """For how much longer a batch should wait to get `full_count` jobs. The first call starts that time."""
        self._full_counts[index] = full_count
        now_s = self._clock.monotonic()
        since_s = self.since_s.setdefault(index, now_s)
        return max(0, since_s + wait_ms / 1000 - now_s)

    def needs_jobs(self, index: int) -> bool:
        """Whether a batch is waiting, and is not full yet."""
        return index in self.since_s and not self.has_jobs_for(index, self._full_counts.get(index, 0))

    def end_wait(self, index: int) -> None:
        """Let a partition's next batch go at once. It has waited already, but was given back before it was sent."""
        self.since_s[index] = -inf

    def note_locked(self, index: int, *, is_full: bool) -> None:
        """Note that a batch was locked, so that the wait for the next batch starts anew.

        If the batch was not full although jobs are left, those jobs have waited already, and the wait does not restart.
        """
        self.forget_count(index)
        if is_full or not self._state.partitions[index].ready.count:
            self.since_s.pop(index, None)

    # -- by the number of jobs -----------------------------------------------------------------------------------------

    def has_jobs_for(self, index: int, count: int) -> bool:
        """Whether `count` jobs could join the next batch. Jobs behind a running or delayed job of their key cannot.

        This is called for each new message, so the last count is reused until enough new jobs have arrived to matter.
        """
        jobs = self._state.partitions[index]
        due_count = jobs.ready.count + jobs.blocked.count
        if due_count < count or self._chains.orders is None:  # without key order, all due jobs can join
            return due_count >= count

        known_end = self._chains.known_end(index)
        # While the obstacles stay the same, the last count can only have grown, by at most the jobs that have arrived.
        obstacles = (len(jobs.running), jobs.delayed.count, jobs.gated.count, known_end, count)
        last = self._counts.get(index)
        if last is not None and last.obstacles == obstacles and due_count >= last.due_count:
            if last.joinable_count >= count:
                return True
            arrived_count = due_count - last.due_count
            if last.joinable_count + arrived_count < count:
                return False

        # Count anew: the ready jobs whose keys have been read, and the blocked jobs that follow those in key order.
        ready = jobs.ready.offsets_in(0, known_end, count)
        joinable_count = len(ready)
        if jobs.blocked.count and 0 < len(ready) < count:
            joinable_count = self._chains.orders[index].count_with_followers(ready, count)
        self._counts[index] = _Count(obstacles, due_count, joinable_count)
        return joinable_count >= count

    def forget_count(self, index: int) -> None:
        """Make `has_jobs_for` count again, because jobs of a partition have been locked or blocked."""
        self._counts.pop(index, None)

    # -- by their size -------------------------------------------------------------------------------------------------

    def count_within(self, index: int, size: int) -> int:
        """About how many of a partition's next messages fit into so many bytes; NEVER if nothing is known of them."""
        sizes = self._sizes[index]
        read_mean_size = sizes.read_size / max(1, sizes.read_count)
        mean_size = max(sizes.last_mean_size, read_mean_size)
        return max(1, int(size / mean_size)) if mean_size else NEVER

    def note_read(self, index: int, count: int, size: int) -> None:
        """Note that the queue has read so many new messages, with so many bytes."""
        sizes = self._sizes[index]
        sizes.read_count += count
        sizes.read_size += size

    def note_delivered(self, index: int, count: int, size: int) -> None:
        """Note that a batch has turned out to have so many messages and bytes."""
        self._sizes[index] = _Sizes(last_mean_size=size / count)
