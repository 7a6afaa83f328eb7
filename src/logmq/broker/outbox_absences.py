"""Counts for how long outboxes have had no relay although their applications had workers.

A worker normally runs the relays of its application's outboxes. So an outbox is *abandoned* once that time, its
*absence*, has reached a day: its database was renamed, or the application no longer defines it. Times without workers
do not count, and neither do times without a broker. A relay's report sets the absence back to 0.

The absence is counted from *samples*, each of which says whether an application has workers.
"""

from math import inf
from typing import NamedTuple

from logmq.config.quantities import DAY, show_duration

ABSENCE_MAX_MS = DAY
"""Long enough for an operator to notice that the only worker with relays is down."""
SAMPLE_INTERVAL_S = 300.0
"""The shortest time between two samples. Each may change an entry in Meta."""


class _Sample(NamedTuple):
    time_s: float
    has_workers: bool


class WorkerSamples:
    """The last sample of one application."""

    def __init__(self) -> None:
        self._last: _Sample | None = None
        self._due_s = -inf

    def take_turn(self, now_s: float) -> bool:
        """Whether the caller should take a sample. If so, no other caller does for an interval."""
        is_due = now_s >= self._due_s
        if is_due:
            self._due_s = now_s + SAMPLE_INTERVAL_S
        return is_due

    def add(self, now_s: float, *, has_workers: bool) -> int:
        """Add a sample, and return for how many milliseconds since the last one the application has had workers."""
        last = self._last
        self._last = _Sample(now_s, has_workers)
        if last is None or not (last.has_workers and has_workers):
            return 0

        passed_s = now_s - last.time_s
        return round(passed_s * 1000) if passed_s <= 2 * SAMPLE_INTERVAL_S else 0  # nothing is known of a longer gap


def abandoned_problem(group: str, name: str) -> str:
    """What an operator should know about an abandoned outbox."""
    return (
        f"the outbox {name} has had no relay while application {group} had workers for {show_duration(ABSENCE_MAX_MS)},"
        " so only trees that are known to have used it still wait for it; start its relay, or run"
        f" `logmq task workers --application {group} --forget-outbox {name}`"
    )
