"""Derives from a worker's time limits how long it may be silent before it counts as frozen.

The broker keeps the locks of a connected worker that is silent, since a task may be holding the GIL. No task should do
that for longer than its time limit. So after the longest limit the locks expire, also those of prefetched tasks.
"""

from math import inf


class TimeLimits:
    """The hard time limits of the tasks that the worker in this process knows, or has received."""

    def __init__(self) -> None:
        self._longest_s = 0.0

    def add(self, limit_s: float | None, *, runs_in_main_process: bool) -> None:
        """Note the limit of a task. One without a limit counts only if it can hold the GIL of the main process."""
        if limit_s:
            self._longest_s = max(self._longest_s, limit_s)
        elif runs_in_main_process:
            self._longest_s = inf

    @property
    def silence_max_s(self) -> float:
        """The longest limit; infinite if there is none."""
        return self._longest_s or inf


TIME_LIMITS = TimeLimits()
