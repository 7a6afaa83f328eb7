"""Keeps the jobs of a queue blocked that are not the first of their keys. key_order.py has the chains of keys.

When a topic grows, keys move to other partitions. So a job also waits for those of its key in earlier generations
(decision 44). A *generation* is the time between two such changes, and a *boundary* has the offsets at which all
partitions ended at a change. To know the earlier jobs, the queue must have read every partition up to the boundary.

Here, a *follower* is any job that has to wait for an earlier job with its message key. A key is *unread* until its job
has joined a chain, which takes a read of the message. `KeyOrder.unread` is the range of offsets with such jobs.
"""

from bisect import bisect_left
from collections import defaultdict
from collections.abc import Callable, Iterable, Iterator, Sequence
from itertools import islice

from logmq.broker.queues.core.key_order import KeyOrder
from logmq.broker.queues.state.job_list import NEVER
from logmq.broker.queues.state.state import QueueState
from logmq.model import Boundary


class Chains:
    """Moves the jobs of a queue between `ready` and `blocked`. Not thread-safe."""

    def __init__(self, state: QueueState, on_blocked: Callable[[], None]) -> None:
        """`on_blocked` is called when jobs have been blocked that may hold places of a limit."""
        self.orders: dict[int, KeyOrder] | None = None
        """By partition. None unless the group runs keys in order and reading the keys has begun."""
        self._state = state
        self._on_blocked = on_blocked
        self._incomplete = set[int]()
        """The partitions that may have unread keys."""

        self._boundaries: list[Sequence[int]] = []
        """The ends of the partitions in each generation but the last."""
        self._is_paused = False
        """Whether a boundary may be missing, because the topic is being changed."""
        self._awaited_boundaries: set[Sequence[int]] = set()
        """The boundaries after which jobs were blocked, whatever their keys, because earlier messages were unread."""

    def follow(self, boundaries: Sequence[Boundary], *, is_paused: bool) -> None:
        """Adopt the topic's boundaries. `is_paused` says that the topic is being changed, so one may be missing."""
        self._boundaries = [one.ends for one in boundaries]
        self._is_paused = is_paused

    def start(self) -> None:
        """Begin with empty chains, which all unfinished jobs have yet to join."""
        self.orders = defaultdict(KeyOrder)
        for index, jobs in self._state.partitions.items():
            self.orders[index].note_unread(0, jobs.cursor)
        self._incomplete = set(self.orders)

    def forget(self) -> None:
        """Drop the chains. Jobs that are blocked stay so."""
        self.orders = None
        self._awaited_boundaries.clear()

    @property
    def has_reached_boundary(self) -> bool:
        """Whether the queue has now read up to a boundary for which jobs were blocked.

        The caller then rebuilds the chains, which releases those jobs.
        """
        return any(map(self._has_read, self._awaited_boundaries))

    @property
    def is_complete(self) -> bool:
        """Whether the keys of all unfinished jobs have been read."""
        if self.orders is None or self._is_paused:
            return False
        if self._incomplete and not any(self.orders[index].unread for index in self._incomplete):
            self._incomplete.clear()
        return not self._incomplete

    def known_end(self, index: int) -> int:
        """The offset in a partition up to which enough keys have been read to tell which jobs may start.

        Returns 0 if that can be told for no job, and NEVER if it can be told for all.
        """
        if self.orders is None or self._is_paused:
            return 0
        known_end = self.orders[index].known_end if index in self.orders else NEVER
        for ends in self._boundaries:
            # If any partition has unread keys before a boundary, the jobs after that boundary may be behind those.
            if any(order.known_end < _end_in(ends, other) for other, order in self.orders.items()):
                return min(known_end, _end_in(ends, index))
        return known_end

    def rejoin(self, index: int, offsets: Sequence[int]) -> None:
        """Have the keys of these jobs read again, since the jobs have left their chains and now wait again.

        The offsets must ascend, and there must be some.
        """
        if self.orders is not None:
            self.orders[index].note_unread(offsets[0], offsets[-1] + 1)
            self._incomplete.add(index)

    def may_have_key(self, index: int, offset: int) -> bool:
        """Whether the message of an unfinished job has a key, or that is not known yet."""
        if self.orders is None:
            return True
        order = self.orders[index]
        is_unread = order.unread is not None and order.unread.start <= offset < order.unread.end
        return is_unread or order.hash_of(offset) is not None

    def is_follower(self, index: int, offset: int) -> bool:
        """Whether a job is known to be behind another with the key of its message."""
        return self.first_before(index, offset) is not None or offset in self._behind_other_partitions(index, [offset])

    def first_before(self, index: int, offset: int) -> int | None:
        """The first job in a job's chain within its partition; None if that is the job itself, or is unknown."""
        order = (self.orders or {}).get(index)
        return None if order is None else order.first_before(offset)

    def block_followers(self, index: int, offsets: Iterable[int]) -> bool:
        """Block those of these ready jobs that have to wait for their key. Returns whether there were any."""
        if self.orders is None or index not in self.orders:
            return False
        return self.block(index, self.followers(index, list(offsets)))

    def block(self, index: int, followers: list[int]) -> bool:
        """Block those of these followers that are ready. Returns whether there were any."""
        jobs = self._state.partitions[index]
        has_blocked = jobs.block(followers)
        if has_blocked and jobs.limit_keys.count:  # some jobs have limits, so the blocked ones may hold places
            self._on_blocked()
        return has_blocked

    def followers(self, index: int, offsets: list[int]) -> list[int]:
        """The given jobs that have to wait for their key. The offsets must ascend."""
        assert self.orders is not None
        followers = self.orders[index].followers(offsets)
        if not self._boundaries:  # the topic has never grown, so each key is in one partition
            return followers
        return sorted({*followers, *self._behind_other_partitions(index, offsets)})

    def next_in_chain(self, index: int, offset: int, count: int) -> Iterator[int]:
        """Yield the offsets of up to `count` jobs that follow a job in the chain of its key.

        This stops at a job with a lower offset than its predecessor, at `known_end`, and at a job that also waits for
        another partition.
        """
        assert self.orders is not None
        known_end = self.known_end(index)
        for later in islice(self.orders[index].behind(offset), max(0, count)):
            if not offset < later < known_end:
                return
            if self._boundaries and later in self._behind_other_partitions(index, [later]):
                return
            yield later
            offset = later

    def _behind_other_partitions(self, index: int, offsets: list[int]) -> Iterator[int]:
        """The given jobs whose keys may have unfinished jobs of earlier generations in other partitions."""
        if self.orders is None or index not in self.orders:
            return
        own = self.orders[index]

        # Each job is checked against the latest boundary that lies before it. So each round handles the jobs after one
        # boundary, and leaves the earlier ones in `offsets` for the next round.
        for ends in reversed(self._boundaries):
            before_count = bisect_left(offsets, _end_in(ends, index))
            after_boundary = offsets[before_count:]
            offsets = offsets[:before_count]
            if not after_boundary:
                continue
            if not self._has_read(ends):  # the unread messages may have any key, so every job with a key waits
                self._awaited_boundaries.add(ends)
                yield from [offset for offset in after_boundary if own.hash_of(offset) is not None]
                continue

            for other, order in self.orders.items():
                end = _end_in(ends, other)
                if other != index and order.has_jobs_before(end):
                    yield from [offset for offset in after_boundary if self._holds_up(other, own.hash_of(offset), end)]

    def _holds_up(self, index: int, hashed: int | None, end: int) -> bool:
        """Whether the key with this hash has an unfinished job before `end` in a partition. None stands for no key.

        A job at the gate does not count unless it has used an attempt, since it may be waiting for the later job.
        """
        assert self.orders is not None
        if hashed is None:
            return False
        first = self.orders[index].first_of(hashed)
        if first is None or first >= end:
            return False
        gated_attempts = self._state.partitions[index].gated.attempts_of(first)
        return gated_attempts != 0  # also True for None, which means that the job is not at the gate

    def _has_read(self, ends: Sequence[int]) -> bool:
        """Whether the queue has read every partition up to a boundary. A partition that ended at 0 needs no read."""
        partitions = self._state.partitions
        return all(index in partitions and partitions[index].cursor >= end for index, end in enumerate(ends) if end)

    def leave(self, index: int, finished: Sequence[int]) -> None:
        """Take jobs out of their chains, and make the next job of each key ready."""
        if self.orders is None or index not in self.orders:
            return
        order = self.orders[index]
        jobs = self._state.partitions[index]

        # The key of a job from before the last boundary may have its later jobs in another partition.
        moved_end = _end_in(self._boundaries[-1], index) if self._boundaries else 0  # with 0, no key has moved
        moved_hashes = [order.hash_of(offset) for offset in finished if offset < moved_end]

        new_firsts = order.finish(finished)
        for first in new_firsts:
            jobs.unblock_one(first)
        for hashed in moved_hashes:
            if hashed is not None:
                self._release_everywhere(hashed)

    def _release_everywhere(self, hashed: int) -> None:
        """Make the first job of a key ready in each partition, unless it still has to wait."""
        for index, order in (self.orders or {}).items():
            first = order.first_of(hashed)
            if first is not None and not self.is_follower(index, first):
                self._state.partitions[index].unblock_one(first)


def _end_in(ends: Sequence[int], index: int) -> int:
    """Where a partition ended at a boundary; 0 if the partition did not exist yet."""
    return ends[index] if index < len(ends) else 0
