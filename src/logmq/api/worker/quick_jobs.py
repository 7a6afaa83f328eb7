"""Notices when jobs are so quick that their outcomes should wait for each other, to share a request and its sync."""

from __future__ import annotations

from logmq.api.jobs.attempt import Attempt
from logmq.api.jobs.stream import GATHER_S
from logmq.runtime.clock import monotonic


class QuickJobs:
    """Follows the running jobs of one executor. Not thread-safe."""

    def __init__(self) -> None:
        self._began_s: dict[Attempt, float] = {}
        self._was_last_quick = False

    def note_start(self, attempt: Attempt) -> None:
        """Call this when a job is passed to its thread or process."""
        self._began_s[attempt] = monotonic()

    def note_end(self, attempt: Attempt) -> None:
        """Call this before its outcome is submitted."""
        self._was_last_quick = monotonic() - self._began_s.pop(attempt) < GATHER_S

    def expects_outcome(self) -> bool:
        """Whether the job that has started last is likely to end in a moment."""
        if not (self._was_last_quick and self._began_s):
            return False
        attempt, began_s = next(reversed(self._began_s.items()))
        return not attempt.is_submitted and monotonic() - began_s < GATHER_S
