"""Shares the slots of a worker among several groups.

Each group has a connection of its own, and is offered all free slots. So more jobs may arrive than can start. Those
that get no slot within a moment are given back, and their group is offered the next free slot before the others.
"""

from __future__ import annotations

import asyncio
from collections.abc import Callable

SURPLUS_WAIT_S = 0.25
"""How long a job may wait for a slot, although the worker did not ask for it in advance."""
_HEAD_START_S = 0.05


class Turns:
    """Which groups may ask for jobs. Not thread-safe."""

    def __init__(self, on_change: Callable[[], None]) -> None:
        """`on_change` is called when more groups may ask than before."""
        self.passed_over: dict[str, None] = {}
        """The groups whose jobs were given back, in the order of their turns."""
        self._on_change = on_change
        self._timer: asyncio.TimerHandle | None = None

    def may_ask(self, group: str) -> bool:
        """Whether a group may ask for a slot that is free now. Call it only while a group is `passed_over`."""
        first = next(iter(self.passed_over))
        if self._timer is None:
            self._timer = asyncio.get_running_loop().call_later(_HEAD_START_S, self._give_up, first)
        return group == first

    def note_served(self, group: str) -> None:
        """End the turn of a group, since it has got a job."""
        self.passed_over.pop(group, None)
        if self._timer is not None:
            self._timer.cancel()
            self._timer = None

    def _give_up(self, group: str) -> None:
        """Another worker may have taken the job that was given back."""
        self.note_served(group)
        self._on_change()
