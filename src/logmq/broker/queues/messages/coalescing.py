"""Decides when the commits of a topic are handed to its queues together, instead of one by one.

Each hand-over costs every queue a delivery, an acknowledgement and three rows, however few messages it has. With many
queues, a steady trickle of commits would so take all the broker's time. Under such a load, hand-overs follow each other
at an interval. A producer that waits for each job before it sends the next one can look the same, but a pause gathers
nothing from it. So a pause that was in vain ends the pauses, and doubles the evidence that the next one needs.
"""

from math import inf

_INTERVAL_PER_QUEUE_S = 0.0005
"""A few times what a hand-over costs a queue and its worker."""
_INTERVAL_MAX_S = 0.004
_STREAK_MIN = 8
_STREAK_MAX = 1024


class Coalescing:
    """The pace of one topic. It does no I/O and reads no clock."""

    def __init__(self) -> None:
        self._last_s = -inf
        """The time of the last hand-over."""
        self._streak = 0
        """How many hand-overs in a row have come sooner than the interval."""
        self._needed_streak = _STREAK_MIN
        """The streak at which pauses begin."""
        self._is_pausing = False

    def pause_after(self, now_s: float, commit_count: int, queue_count: int) -> float:
        """Note a hand-over, and return for how many seconds to gather commits before the next one; 0 for no pause.

        `commit_count` is the most commits that one partition had in it, and `queue_count` is how many queues wait. A
        single queue never pauses.
        """
        interval_s = min(queue_count * _INTERVAL_PER_QUEUE_S, _INTERVAL_MAX_S) if queue_count > 1 else 0
        if not self._is_pausing:  # pauses begin after a streak of hand-overs in quick succession
            self._streak = self._streak + 1 if now_s - self._last_s < interval_s else 0
            self._is_pausing = self._streak >= self._needed_streak
        elif commit_count > 1:  # the pause has paid off
            self._needed_streak = _STREAK_MIN
        else:  # the pause was in vain
            self._is_pausing = False
            self._streak = 0
            self._needed_streak = min(2 * self._needed_streak, _STREAK_MAX)

        self._last_s = now_s
        self._is_pausing = self._is_pausing and interval_s > 0  # pauses end once at most one queue waits
        return interval_s if self._is_pausing else 0
