"""Forgets the trees that have ended.

One retention of results after its end, a tree loses its deduplication ids. Its counts go then too, unless a member has
failed, or a job that runs after the root may still need them.
"""

from collections import defaultdict
from collections.abc import Callable
from heapq import heappop, heappush
from typing import NamedTuple

from logmq.broker.queues.core.queue import Queue
from logmq.broker.queues.state.changes import TreesExpired
from logmq.broker.queues.trees.ledger import Ledger
from logmq.runtime.turns import Turns

_TREES_PER_STEP = 500
_PAUSE_SHARE = 1 / 16
"""A tree that is still needed is looked at again after this share of the time since its end, at the latest."""


class _End(NamedTuple):
    """One end of a tree."""

    retained_from_ms: int
    """The time from which the retention counts. It is later than the end if the tree was still needed."""
    ended_ms: int
    root: str


class Expiry:
    """The trees of a group that have ended. Not thread-safe."""

    def __init__(self, ledger: Ledger, loaded_ms: int) -> None:
        """`loaded_ms` is the time at which this broker has taken up the group."""
        self._ledger = ledger
        self._loaded_ms = loaded_ms
        self._ends: list[_End] = []
        """A heap, with the end that expires next first."""

    def add(self, root: str, ended_ms: int) -> None:
        """Schedule the expiry of a tree that has ended. If it had ended before, that earlier end is ignored later."""
        heappush(self._ends, _End(retained_from_ms=ended_ms, ended_ms=ended_ms, root=root))

    async def tidy(self, now_ms: int, is_needed: Callable[[str, int], bool]) -> None:
        """Forget the trees whose retention has passed, in steps.

        `is_needed` takes the root of a tree and the time of its end, and returns whether its counts have to be kept.
        """
        turns = Turns(1)  # other clients get a turn after each step
        while self._ends and self._ledger.queues:  # without a queue, there is no retention to go by
            if self._ends[0].retained_from_ms > now_ms - self._retention_ms():
                return
            self._expire_some(now_ms, is_needed)
            await turns.next()

    def _retention_ms(self) -> int:
        """The longest retention of results among the queues that have trees."""
        return max([queue.settings.result_retention_ms for queue in self._ledger.queues])

    def _pause_ms(self, ended_ms: int, now_ms: int) -> int:
        """How long to wait before a tree that is still needed is looked at again.

        Just after a load, every tree counts as needed, since the jobs that may need one have yet to be found. So no
        pause is longer than the time since the load. Otherwise a broker that runs only briefly would never look again.
        """
        by_age_ms = round((now_ms - ended_ms) * _PAUSE_SHARE)
        return max(1, min(by_age_ms, now_ms - self._loaded_ms))

    def _expire_some(self, now_ms: int, is_needed: Callable[[str, int], bool]) -> None:
        """Forget up to `_TREES_PER_STEP` expired trees. A tree that has to be kept loses only its deduplication ids."""
        expired_ms = now_ms - self._retention_ms()
        due: dict[tuple[int, str], None] = {}  # the time of each end with its root, without repeats
        while self._ends and self._ends[0].retained_from_ms <= expired_ms and len(due) < _TREES_PER_STEP:
            end = heappop(self._ends)
            due[end.ended_ms, end.root] = None

        # By queue, the roots of the trees that lose only their deduplication ids, and of those that lose everything.
        ids_of = defaultdict[Queue, list[str]](list)
        parts_of = defaultdict[Queue, list[str]](list)
        for ended_ms, root in due:
            if self._ledger.ended_ms(root) != ended_ms:  # the tree has been opened again since, or is forgotten
                continue
            parts = self._ledger.parts_of(root)
            has_failed = any(part.failed for part in parts.values())  # when the last of them goes, the tree ends anew
            is_kept = has_failed or is_needed(root, ended_ms)
            if is_kept and not has_failed:  # date its retention so that it expires again after a pause
                heappush(self._ends, _End(expired_ms + self._pause_ms(ended_ms, now_ms), ended_ms, root))
            for queue in parts:
                if not is_kept:
                    parts_of[queue].append(root)
                elif root in queue.state.trees.dedup_ids:
                    ids_of[queue].append(root)

        for queue in dict.fromkeys([*ids_of, *parts_of]):
            queue.apply(TreesExpired(queue.state.number, ids_of[queue], parts_of[queue]))
