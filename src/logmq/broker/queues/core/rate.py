"""The limit on the jobs that a queue starts per second (`queue.rate.limit`): a token bucket that reads no clock."""

from __future__ import annotations

from logmq.runtime.pacing import TokenBucket

_BURST_S = 0.05
"""The bucket holds the tokens of this time, or one if that is more. That makes up for late timers and workers."""
_ROUNDING = 1e-6


class StartRate:
    """Spreads the starts of jobs evenly over time."""

    def __init__(self, per_second: float, now_s: float, idle_s: float) -> None:
        """`idle_s` is the time since the queue last started a job."""
        self.per_second = per_second
        self._bucket = TokenBucket(per_second, max(1.0, per_second * _BURST_S), now_s)
        self._bucket.tokens = min(self._bucket.capacity, max(0.0, idle_s) * per_second)

    def allowed(self, now_s: float) -> int:
        """How many jobs may start now."""
        return int(self._bucket.refill(now_s) + _ROUNDING)

    def spend(self, count: int) -> None:
        """Note that so many of the allowed jobs have started."""
        self._bucket.tokens -= count

    def refund(self, count: int) -> None:
        """Undo `spend`, for jobs that have not started after all."""
        self._bucket.tokens = min(self._bucket.capacity, self._bucket.tokens + count)

    def wait_s(self) -> float:
        """The time from the last call of `allowed` until a job may start."""
        return self._bucket.wait_s(1)
