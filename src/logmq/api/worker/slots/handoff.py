"""Passes jobs from the event loop to the threads that run them, with as few switches between threads as possible.

Jobs that arrive together wake only one thread. Before a thread starts a job, it wakes the next one if any are left. So
no job waits for another, but a thread that has finished a quick job takes the next without a switch.

It has no lock, since under gevent the loop is on a real thread, and the others are greenlets.
"""

from __future__ import annotations

from collections import deque
from collections.abc import Callable
from contextlib import suppress
from typing import TYPE_CHECKING

if TYPE_CHECKING:
    from logmq.api.session.runner import Signal


_IDLE_CHECK_S = 30.0
"""How often an idle thread checks for the end, in case it could not be woken."""


class Handoff[T]:
    """A queue for any number of threads. `new_signal` makes one that the calling thread can wait for."""

    def __init__(self, new_signal: Callable[[], Signal]) -> None:
        self._new_signal = new_signal
        self._items: deque[T] = deque()
        self._idle: list[Signal] = []
        """The signals that have not been set. One may be of a greenlet that an exception has ended in its sleep."""
        self._sleeping: set[Signal] = set()
        self._woken: Signal | None = None
        """While this one is among `_sleeping`, its thread has yet to look for an item."""
        self._is_closed = False

    def put(self, item: T) -> None:
        """Leave an item to an idle thread, or to the next one that asks."""
        self._items.append(item)
        self._wake_one()

    def take(self) -> T | None:
        """Wait for the next item; None after `close`."""
        while not self._is_closed:
            try:
                item = self._items.popleft()
            except IndexError:
                self._sleep()
            else:
                if self._items:
                    self._wake_one()
                return item
        return None

    def close(self) -> None:
        """End all waits."""
        self._is_closed = True
        with suppress(IndexError):
            while True:
                self._idle.pop().set()

    def _wake_one(self) -> None:
        """Wake the thread that became idle last, unless a thread is already being woken."""
        while self._woken not in self._sleeping:
            try:
                signal = self._idle.pop()
            except IndexError:
                return
            if signal in self._sleeping:
                self._woken = signal
                signal.set()

    def _sleep(self) -> None:
        """Block this thread as an idle one, until it is woken for an item or the handoff is closed."""
        signal = self._new_signal()
        self._sleeping.add(signal)
        try:
            self._idle.append(signal)
            if self._items:  # it has arrived just before this thread became idle
                self._wake_one()
            while not self._is_closed and not signal.wait(_IDLE_CHECK_S):
                pass
        except BaseException:
            self._sleeping.remove(signal)
            self._wake_one()  # it may have been woken for an item
            raise
        self._sleeping.remove(signal)
