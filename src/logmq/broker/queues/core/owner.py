"""The one way to change a queue that is being served.

    an operation decides on a change  ->  `StateOwner.apply`  ->  the state, the log, and then the listeners

An operation tells nobody what it has done. Each part of a queue listens for the kinds of changes that concern it.
"""

from collections import defaultdict
from collections.abc import Callable
from typing import Any

from logmq.broker.queues.state.changes import Change
from logmq.broker.queues.storing.state_log import StateLog


class StateOwner:
    """Applies the changes of one queue, stores them, and tells the listeners. Not thread-safe."""

    def __init__(self, log: StateLog) -> None:
        self.on_activity: Callable[[], None] | None = None
        """Set while the queue is asleep, and called once to wake it up. See coordination/roster.py."""
        self.counts = defaultdict[type, int](int)
        """How many changes of each kind were applied since the queue was loaded."""
        self._log = log
        self._before: defaultdict[type, tuple[Callable[[Any], object], ...]] = defaultdict(tuple)
        self._after: defaultdict[type, tuple[Callable[[Any], object], ...]] = defaultdict(tuple)

    def before[C: Change](self, kind: type[C], listener: Callable[[C], object]) -> None:
        """Call `listener` just before each change of this kind is applied, while the old state can still be read.

        The listener may apply changes of its own, but only to other jobs than those in the change.
        """
        self._before[kind] += (listener,)

    def after[C: Change](self, kind: type[C], listener: Callable[[C], object]) -> None:
        """Call `listener` just after each change of this kind has been applied.

        Changes that the listener applies are stored with the same commit.
        """
        self._after[kind] += (listener,)

    def note_activity(self) -> None:
        """Wake the queue up if it is asleep.

        `apply` does so itself. Call this for events that are not changes, such as a new message or a due time.
        """
        wake_up = self.on_activity
        self.on_activity = None
        if wake_up is not None:
            wake_up()

    def apply(self, change: Change) -> None:
        """Apply a change to the queue's state in memory, queue it for the state log, and call its listeners.

        Durability: none until the state log has been flushed.
        """
        if self.on_activity is not None:
            self.note_activity()
        kind = type(change)
        self.counts[kind] += 1
        for listener in self._before[kind]:
            listener(change)
        self._log.change(change)
        for listener in self._after[kind]:
            listener(change)
