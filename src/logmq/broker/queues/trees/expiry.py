"""Forgets the trees that have ended.

One retention of results after its end, a tree loses its deduplication ids. Its counts go then too, unless a member is
dead, or a job that runs after the root may still need them.
"""

from collections import defaultdict
from collections.abc import Callable
from heapq import heappop, heappush

from logmq.broker.queues.core.queue import Queue
from logmq.broker.queues.state.changes import TreesExpired
from logmq.broker.queues.trees.ledger import Ledger
from logmq.runtime.turns import Turns

_TREES_PER_STEP = 500
_PAUSE_SHARE = 1 / 16
"""A tree that is still needed is looked at again after this share of the time since its end."""


class Expiry:
    """The trees of a group that have ended. Not thread-safe."""

    def __init__(self, ledger: Ledger) -> None:
        self._ledger = ledger
        self._ends: list[tuple[int, int, str]] = []
        """A heap: the time from which the retention counts, the time of a tree's end, and its root."""

    def add(self, root: str, ended_ms: int) -> None:
        """Note that a tree has ended. Its earlier ends no longer count."""
        heappush(self._ends, (ended_ms, ended_ms, root))

    async def tidy(self, now_ms: int, is_needed: Callable[[str, int], bool]) -> None:
        """Forget what has expired. `is_needed` gets the root of a tree and the time of its end."""
        turns = Turns(1)
        while self._ends and self._ledger.queues and self._ends[0][0] <= now_ms - self._retention_ms():
            self._expire_some(now_ms, is_needed)
            await turns.next()

    def _retention_ms(self) -> int:
        return max([queue.settings.result_retention_ms for queue in self._ledger.queues])

    def _expire_some(self, now_ms: int, is_needed: Callable[[str, int], bool]) -> None:
        before_ms = now_ms - self._retention_ms()
        due: dict[tuple[int, str], None] = {}
        while self._ends and self._ends[0][0] <= before_ms and len(due) < _TREES_PER_STEP:
            due[heappop(self._ends)[1:]] = None

        ids_of = defaultdict[Queue, list[str]](list)
        parts_of = defaultdict[Queue, list[str]](list)
        for ended_ms, root in due:
            if self._ledger.ended_ms(root) != ended_ms:
                continue
            parts = self._ledger.parts_of(root)
            has_failed = any(part.failed for part in parts.values())  # when the last of them goes, the tree ends anew
            is_kept = has_failed or is_needed(root, ended_ms)
            if is_kept and not has_failed:
                heappush(self._ends, (before_ms + 1 + round((now_ms - ended_ms) * _PAUSE_SHARE), ended_ms, root))
            for queue in parts:
                if not is_kept:
                    parts_of[queue].append(root)
                elif root in queue.state.trees.dedup_ids:
                    ids_of[queue].append(root)

        for queue in dict.fromkeys([*ids_of, *parts_of]):
            queue.apply(TreesExpired(queue.state.number, ids_of[queue], parts_of[queue]))
