"""Chooses the trees for one page of a list: by state in the order of `ListedTreeState`, and then the newest first.

A root's uuid begins with its time, so the newest trees are those with the highest uuids. No index is kept, since each
tree would pay for it. Instead, each state of a page takes one pass over the roots in memory, in steps. That pass only
compares uuids, and adds up the parts of just those trees that may get onto the page.
"""

import asyncio
from collections.abc import Callable, Iterable, Sequence
from itertools import batched
from typing import NamedTuple, cast, get_args

from logmq.broker.queues.core.queue import Queue
from logmq.broker.queues.state.packed_roots import unpack_root
from logmq.broker.queues.state.values import TreePart
from logmq.broker.queues.trees.ledger import Ledger
from logmq.broker.queues.trees.unread import UnreadMembers
from logmq.wire.trees import ListedTreeState

_STATES: tuple[ListedTreeState, ...] = get_args(ListedTreeState)
_PARTS_PER_STEP = 2_000
_ABOVE_ALL_ROOTS = "ff" * 17
"""Higher than every uuid, both as text and as bytes."""


class Place(NamedTuple):
    """Where a tree is in the list."""

    state: ListedTreeState
    root: str

    @classmethod
    def of(cls, cursor: str) -> Place:
        """The place that a valid `cursor` names."""
        state, _, root = cursor.partition(".")
        return cls(cast(ListedTreeState, state), root)

    @property
    def cursor(self) -> str:
        """The text by which a client asks for the trees after this one."""
        return f"{self.state}.{self.root}"


class NewestRoots:
    """Collects the `count` highest roots that are lower than `before`, and that `is_wanted` accepts."""

    def __init__(self, count: int, before: str, is_wanted: Callable[[str], bool]) -> None:
        self.roots: list[str] = []
        """In descending order."""
        self._count = count
        self._before = before
        self._is_wanted = is_wanted
        self._floor = ""
        """Only a higher root can still be among the highest."""

    def offer(self, roots: Iterable[str]) -> None:
        """Consider some roots, in any order. A root may be offered more than once."""
        floor, before = self._floor, self._before
        self._take(sorted([root for root in roots if floor < root < before], reverse=True))

    def offer_packed(self, roots: Iterable[bytes]) -> None:
        """Consider some packed roots, of which only the highest get unpacked."""
        floor = bytes.fromhex(self._floor.replace("-", ""))
        before = bytes.fromhex(self._before.replace("-", ""))
        descending = sorted([root for root in roots if floor < root < before], reverse=True)
        self._take(map(unpack_root, descending))

    def _take(self, descending: Iterable[str]) -> None:
        """Add the wanted ones of these roots, for as long as they are high enough."""
        for root in descending:
            if root <= self._floor:
                return
            if root not in self.roots and self._is_wanted(root):
                self.roots = sorted([*self.roots, root], reverse=True)[: self._count]
                if len(self.roots) == self._count:
                    self._floor = self.roots[-1]


class Listing:
    """The trees that have members in no other queues than the given ones. Not thread-safe."""

    def __init__(self, ledger: Ledger, unread: UnreadMembers, queues: Sequence[Queue]) -> None:
        self._ledger = ledger
        self._unread = unread
        self._queues = queues
        self._allowed = set(queues)

    async def places(self, only: ListedTreeState | None, after: Place | None, count: int) -> list[Place]:
        """The next `count` trees after a place, or from the start. With `only`, just those in that state."""
        first_index = 0 if after is None else _STATES.index(after.state)
        places: list[Place] = []
        for state in _STATES[first_index:]:
            if only in {None, state} and len(places) < count:
                before = after.root if after is not None and after.state == state else _ABOVE_ALL_ROOTS
                roots = await self._newest(state, before, count - len(places))
                places += [Place(state, root) for root in roots]
        return places

    async def _newest(self, state: ListedTreeState, before: str, count: int) -> list[str]:
        """The highest `count` roots below `before` among the trees in a state.

        Ordering: a root is first unread, then lone, and then has an object. The pass follows it, and so misses none.
        """
        newest = NewestRoots(count, before, lambda root: self._state_of(root) == state)
        for queue in self._queues:
            if state == "open":
                for packed_roots in self._unread.packed_roots_in(queue):
                    newest.offer_packed(packed_roots)
                    await asyncio.sleep(0)
                for packed_roots in queue.state.trees.lone_roots.packed_roots():
                    newest.offer_packed(packed_roots)
                    await asyncio.sleep(0)

            latest_first = list(reversed(queue.state.trees.by_root.values()))  # these fill the page soonest
            for parts in batched(latest_first, _PARTS_PER_STEP, strict=False):
                newest.offer(_candidates(parts, state))
                await asyncio.sleep(0)
        return newest.roots

    def _state_of(self, root: str) -> ListedTreeState | None:
        """The state of a tree; None if it is not listed."""
        with_unread = self._unread.queues_with(root)
        queues = [*self._ledger.parts_of(root), *with_unread]
        if not queues or any(queue not in self._allowed for queue in queues):
            return None
        if with_unread or self._ledger.ended_ms(root) is None:
            return "open"
        return None if self._ledger.lacks_root(root) else self._ledger.outcome_of(root)


def _candidates(parts: Iterable[TreePart], state: ListedTreeState) -> list[str]:
    """The roots of the parts that suggest a state. Each tree in that state has such a part, or unread members."""
    match state:
        case "open":
            return [part.root for part in parts if part.ended_ms is None]
        case "failed":
            return [
                part.root
                for part in parts
                if part.failed or part.discarded or part.cancelled or part.expired or part.may_lack_members
            ]
        case "cancelled":
            return [part.root for part in parts if part.is_cancelled]
        case "done":
            return [part.root for part in parts if part.has_root and part.ended_ms is not None]
