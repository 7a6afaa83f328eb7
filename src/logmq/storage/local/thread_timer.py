"""For how long a thread has run, and for how long it has waited for a processor. The rest of the time it was asleep.

That tells a busy machine from a slow disk. Linux counts the *run-queue delay* of each thread, both after a preemption
and after a wake-up, as at the end of a sync. Source: Documentation/scheduler/sched-stats.rst.
"""

from __future__ import annotations

import os
from time import thread_time

_STATISTICS = "/proc/thread-self/schedstat"
"""Three numbers: nanoseconds on a processor (only as of the last tick), nanoseconds in the run queue, time slices."""
_STATISTICS_SIZE_MAX = 64


class ThreadTimer:
    """Times the thread that first calls `start`. Only that thread may use it, until it is closed."""

    __slots__ = ("_delay_s", "_fd", "_running_s")

    def __init__(self) -> None:
        self._fd: int | None = None
        self._running_s = 0.0
        self._delay_s: float | None = None

    def start(self) -> None:
        """Begin a new measurement."""
        self._running_s = thread_time()
        self._delay_s = self._total_delay_s()

    def running_s(self) -> float:
        """The seconds on a processor since `start`."""
        return thread_time() - self._running_s

    def delay_s(self) -> float:
        """The seconds spent waiting for a processor since `start`; 0 if the system does not tell, as on macOS."""
        if self._delay_s is None or (total_s := self._total_delay_s()) is None:
            return 0.0
        return total_s - self._delay_s

    def close(self) -> None:
        """Close the kernel's file, if it was opened."""
        if self._fd is not None:
            os.close(self._fd)
            self._fd = None

    def _total_delay_s(self) -> float | None:
        """The run-queue delay since the thread began; None if it cannot be read."""
        try:
            if self._fd is None:  # opening takes several times as long as reading
                self._fd = os.open(_STATISTICS, os.O_RDONLY)
            return int(os.pread(self._fd, _STATISTICS_SIZE_MAX, 0).split()[1]) / 1e9
        except (OSError, IndexError, ValueError):  # a sandbox may imitate the file badly, which must not fail a commit
            return None
