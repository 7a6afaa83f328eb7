"""Keeps a key in order while one worker holds several of its jobs.

Each of them but the first is a *follower*, which the worker starts once the job before it has succeeded there. That
success may never be stored. So a follower cannot end before that job, and goes back to the queue if that job does.

This relies only on `Lock.after`, since a queue that has just been loaded does not know its keys yet.
"""

from collections import defaultdict
from collections.abc import Iterable
from itertools import groupby

from logmq.broker.queues.core.outcomes import Outcomes
from logmq.broker.queues.state.state import QueueState
from logmq.broker.queues.state.values import Lock
from logmq.errors import Throttled
from logmq.wire.jobs import Ack, Outcome


class Followers:
    """The links between the running jobs of each key. Not thread-safe."""

    def __init__(self, state: QueueState, outcomes: Outcomes) -> None:
        self.is_in_use = False
        """Whether the queue has had any follower since it was loaded."""
        self._state = state
        self._outcomes = outcomes
        self._previous: defaultdict[int, dict[int, int]] = defaultdict(dict)
        self._next: defaultdict[int, dict[int, int]] = defaultdict(dict)
        """Each job's follower, by partition and offset. `_previous` is the reverse."""

    def add(self, lock: Lock) -> None:
        """Note the followers in a lock that is new, or has been loaded."""
        running = self._state.partitions[lock.partition].running
        for offset, previous in lock.after.items():
            are_both_running = offset in lock.attempts and previous in running  # `after` also keeps ended jobs
            if are_both_running:
                self._link(lock.partition, previous, offset)

    def _link(self, index: int, previous: int, offset: int) -> None:
        """Note that the job at `offset` directly follows the job `previous`."""
        self.is_in_use = True
        self._previous[index][offset] = previous
        self._next[index][previous] = offset

    def check_turn(self, ack: Ack) -> None:
        """Refuse to finish or reject a follower while the job before it has no outcome. Raises: Throttled.

        That earlier job may be in the same acknowledgement.
        """
        previous = self._previous[ack.partition]
        awaited = {previous[offset] for offset in ack.offsets if offset in previous}.difference(ack.offsets)
        if awaited and ack.outcome in {Outcome.DONE, Outcome.REJECT}:
            raise Throttled("an earlier job with the same key has no outcome yet")

    def behind(self, index: int, offsets: Iterable[int]) -> list[int]:
        """The direct and indirect followers of these jobs, in ascending order."""
        following = self._next[index]
        found: set[int] = set()
        for offset in offsets:
            follower = following.get(offset)
            while follower is not None and follower not in found:
                found.add(follower)
                follower = following.get(follower)
        return sorted(found)

    def remove(self, index: int, offsets: Iterable[int]) -> None:
        """Forget jobs that no longer run. The follower of each then follows that job's predecessor, if any."""
        for offset in offsets:
            previous = self._previous[index].pop(offset, None)
            follower = self._next[index].pop(offset, None)
            if previous is not None:
                del self._next[index][previous]
            if follower is not None:
                del self._previous[index][follower]
                if previous is not None:
                    self._link(index, previous, follower)

    def recall(self, index: int, offsets: list[int]) -> None:
        """Take back the followers of these jobs, which are about to lose their locks without a success.

        Ordering: the last follower goes first. A crash may cut the queue's log after any change, and must not leave
        a follower running without the job before it.
        """
        if not self.is_in_use:
            return
        running = self._state.partitions[index].running
        followers = list(set(self.behind(index, offsets)).difference(offsets))
        followers.sort(key=lambda offset: (running[offset].token, offset), reverse=True)
        # With the links removed first, `give_back` below finds no followers to recall again.
        self.remove(index, offsets + followers)

        by_lock = [(lock, sorted(lock_offsets)) for lock, lock_offsets in groupby(followers, key=running.__getitem__)]
        for lock, lock_offsets in by_lock:
            self._outcomes.give_back(lock, lock_offsets)
            self._outcomes.note_ending(lock, lock_offsets, None)  # None: the worker has lost the lock
