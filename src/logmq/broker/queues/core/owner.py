"""The one way to change a queue that is being served.

    an operation decides on a change  ->  `StateOwner.apply`  ->  the state, the log, and then the listeners

An operation tells nobody what it has done. Each part of a queue listens for the kinds of changes that concern it.
"""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Callable
from typing import Any, TypeVar

from logmq.broker.queues.state.changes import Change
from logmq.broker.queues.storing.state_log import StateLog

C = TypeVar("C", bound=Change)


class StateOwner:
    """Applies the changes of one queue, stores them, and tells the listeners. Not thread-safe."""

    def __init__(self, log: StateLog) -> None:
        self._log = log
        self._before: defaultdict[type, list[Callable[[Any], object]]] = defaultdict(list)
        self._after: defaultdict[type, list[Callable[[Any], object]]] = defaultdict(list)

    def before(self, kind: type[C], listener: Callable[[C], object]) -> None:
        """Call `listener` while the state still has what a change is about to replace. It may only move other jobs."""
        self._before[kind].append(listener)

    def after(self, kind: type[C], listener: Callable[[C], object]) -> None:
        """Call `listener` once a change is in force. Changes that it applies are stored with the same commit."""
        self._after[kind].append(listener)

    def apply(self, change: Change) -> None:
        """Make a change now, and store it soon."""
        kind = type(change)
        for listener in self._before[kind]:
            listener(change)
        self._log.change(change)
        for listener in self._after[kind]:
            listener(change)
