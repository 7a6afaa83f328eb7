"""Knows in the body of which loop over a subscription the caller runs, so that a failed transaction can find its loop.

The loops are in a context variable. So an asyncio task or a call of `to_thread` belongs to the loop that has started
it, and a thread of a pool belongs to no loop.
"""

from collections.abc import Collection
from contextvars import ContextVar
from dataclasses import dataclass
from weakref import ref

from logmq.api.reading.group_feed import GroupFeed


@dataclass(frozen=True, slots=True, weakref_slot=True, eq=False)
class Loop:
    """The reading of a subscription in one context. Only the subscription keeps it alive, until its next loop."""

    feed: GroupFeed
    iterators: Collection[object]
    """Empty after a `for` loop has ended, and if the program calls `next` itself."""


_loops: ContextVar[tuple[ref[Loop], ...]] = ContextVar("logmq loops", default=())


def enter_loop(feed: GroupFeed, iterators: Collection[object]) -> Loop:
    """Make a new loop the innermost one of the caller's context."""
    loop = Loop(feed, iterators)
    _loops.set((*map(ref, current_loops()), ref(loop)))
    return loop


def current_loops() -> list[Loop]:
    """The loops of the caller's context, the innermost last."""
    return [loop for one in _loops.get() if (loop := one()) is not None]
