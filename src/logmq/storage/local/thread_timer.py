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
    """Times the thread that creates it, from that moment on. Only that thread may use it."""

    __slots__ = ("_delay_s", "_running_s")

    def __init__(self) -> None:
        self._running_s = thread_time()
        self._delay_s = _total_delay_s()

    def running_s(self) -> float:
        """The seconds that the thread has spent on a processor."""
        return thread_time() - self._running_s

    def delay_s(self) -> float:
        """The seconds that the thread has waited for a processor; 0 if the system does not tell, as on macOS."""
        if self._delay_s is None or (total_s := _total_delay_s()) is None:
            return 0.0
        return total_s - self._delay_s


def _total_delay_s() -> float | None:
    """The run-queue delay since the calling thread began; None if it cannot be read."""
    try:
        fd = os.open(_STATISTICS, os.O_RDONLY)
        try:
            return int(os.read(fd, _STATISTICS_SIZE_MAX).split()[1]) / 1e9
        finally:
            os.close(fd)
    except (OSError, IndexError, ValueError):  # a sandbox may imitate the file badly, which must not fail a commit
        return None
