"""Knows in the body of which loop over a subscription the caller runs, so that a failed transaction can find its loop.

The loops are in a context variable. So an asyncio task or a call of `to_thread` belongs to the loop that has started
it, and a thread of a pool belongs to no loop.

A program may also let a helper fetch each message, as with `to_thread(next, subscription)`. The helper's context never
reaches the loop's body, so the context that has opened the subscription stands for that body.
"""

import asyncio
from collections.abc import Collection
from contextvars import ContextVar
from dataclasses import dataclass
from threading import get_ident
from traceback import walk_stack
from typing import Any
from weakref import ref

from logmq.api.reading.group_feed import GroupFeed
from logmq.runtime.loops import running_task


@dataclass(frozen=True, slots=True, weakref_slot=True, eq=False)
class Loop:
    """The reading of a subscription in one context. Only the subscription keeps it alive, until its next loop."""

    feed: GroupFeed
    iterators: Collection[object]
    """Empty after a `for` loop has ended, and if the program calls `next` itself."""
    reader: ref[asyncio.Task[Any]] | int
    """The asyncio task that reads, or else the id of the thread."""
    is_on_helper_thread: bool

    def has_passed_message_on(self) -> bool:
        """Whether this context has only fetched the current message, for another context to handle."""
        if isinstance(self.reader, int):
            return self.is_on_helper_thread and not self.iterators
        task = self.reader()
        return task is None or task.done()


class SubscriptionLoops:
    """The loops over one subscription. The context that has opened the subscription refers to this object."""

    def __init__(self, feed: GroupFeed, iterators: Collection[object]) -> None:
        self._feed = feed
        self._iterators = iterators
        self.last: Loop | None = None

    def note_opener(self) -> None:
        """Let the caller's context stand for the body of a loop whose messages a helper fetches."""
        _push(self)

    def enter(self) -> None:
        """Let the failed transactions of the caller's context repeat the current message, and those of no other."""
        task = running_task()
        is_on_helper_thread = task is None and (self in _entries() or _is_in_executor())
        reader = get_ident() if task is None else ref(task)
        self.last = Loop(self._feed, self._iterators, reader, is_on_helper_thread)
        _push(self.last)

    def note_reader(self) -> None:
        """Enter a loop for a caller that uses `next`, or an iterator from another thread or task."""
        if self.last not in _entries():
            self.enter()


type _Entry = Loop | SubscriptionLoops

_stack: ContextVar[tuple[ref[_Entry], ...]] = ContextVar("logmq loops", default=())


def current_loops() -> list[Loop]:
    """The loops in whose bodies the caller runs, the innermost last."""
    entries = _entries()
    loops = []
    for entry in entries:
        if isinstance(entry, Loop):
            loops.append(entry)
        elif (loop := entry.last) is not None and loop not in entries and loop.has_passed_message_on():
            loops.append(loop)
    return loops


def _entries() -> list[_Entry]:
    return [entry for one in _stack.get() if (entry := one()) is not None]


def _push(entry: _Entry) -> None:
    others = [one for one in _entries() if one is not entry]
    _stack.set((*map(ref, others), ref(entry)))


def _is_in_executor() -> bool:
    """Whether the caller runs in a `ThreadPoolExecutor`, which passes no context on."""
    return any(frame.f_globals.get("__name__") == "concurrent.futures.thread" for frame, _ in walk_stack(None))
