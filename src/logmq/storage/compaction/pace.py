"""Slows down a thread that compacts, so that clients get their share of the GIL, the CPU and the disk."""

from time import perf_counter, sleep

from logmq.diagnostics.metrics import StorageMetrics

_TURN_S = 0.0005
"""Time for which a compaction holds the GIL."""
_REST = 1.0
"""How long it pauses after that, as a multiple: it takes half of a processor, and of the disk."""
_REST_MAX_S = 0.1
"""What it did not do since the last pause also counts as work: that may be a week between two compactions."""
_BUSY_S = 0.1
"""How long clients count as active after each request."""


class Stopped(Exception):
    """The store is closing."""


class Pace:
    """Called between any two small pieces of work."""

    def __init__(self, metrics: StorageMetrics) -> None:
        """`metrics` tell whether clients are reading or writing: without them there is nobody to wait for."""
        self.is_stopped = False
        self._metrics = metrics
        self._seen = 0
        self._busy_until_s = 0.0
        self._began_s = perf_counter()

    def __call__(self) -> None:
        """Pause if the time slice is used up. Raises: Stopped."""
        now_s = perf_counter()
        worked_s = now_s - self._began_s
        if worked_s < _TURN_S:
            return
        if self.is_stopped:
            raise Stopped
        seen = self._metrics.appends + self._metrics.reads
        if seen != self._seen:
            self._seen, self._busy_until_s = seen, now_s + _BUSY_S
        if now_s < self._busy_until_s:
            sleep(min(_REST * worked_s, _REST_MAX_S))
        self._began_s = perf_counter()
