"""How long a thread has waited for a processor, which tells a busy machine from a slow disk.

Linux counts this *run-queue delay* for each thread, both after a preemption and after a wake-up, as at the end of a
sync. Time asleep is no part of it. Source: Documentation/scheduler/sched-stats.rst.
"""

from __future__ import annotations

import os

_STATISTICS = "/proc/thread-self/schedstat"
"""Three numbers: nanoseconds on a processor, nanoseconds in the run queue, and time slices."""
_STATISTICS_SIZE_MAX = 64


class RunQueueDelay:
    """Reads the run-queue delay of the thread that first calls `total_s`. Only that thread may call it again."""

    __slots__ = ("_fd",)

    def __init__(self) -> None:
        self._fd: int | None = None

    def total_s(self) -> float | None:
        """The seconds that the thread has waited since its start; None if the system does not tell, as on macOS."""
        try:
            if self._fd is None:  # opening takes several times as long as reading
                self._fd = os.open(_STATISTICS, os.O_RDONLY)
            return int(os.pread(self._fd, _STATISTICS_SIZE_MAX, 0).split()[1]) / 1e9
        except (OSError, IndexError, ValueError):  # a sandbox may imitate the file badly, which must not fail a commit
            return None

    def close(self) -> None:
        """Close the file, if `total_s` has opened it."""
        if self._fd is not None:
            os.close(self._fd)
            self._fd = None
