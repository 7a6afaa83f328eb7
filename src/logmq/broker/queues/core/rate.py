"""The limit on the jobs that a queue starts per second (`queue.rate.limit`): a token bucket that reads no clock."""

from collections import deque
from math import ceil
from typing import NamedTuple

from logmq.runtime.pacing import TokenBucket

BURST_S = 0.05
"""The bucket holds the tokens of this time, or one if that is more. That makes up for late timers and workers."""
_ROUNDING = 1e-6
"""Added to the tokens before they are rounded down, so that 0.9999999 counts as a whole one."""


class _Batch(NamedTuple):
    started_s: float
    job_count: int


class StartRate:
    """Spreads the starts of jobs evenly over time.

    A batch may take more tokens than the bucket has, and the next batch then waits for the debt. So that no second has
    too many jobs nevertheless, the batches of the last second count too.
    """

    def __init__(self, per_second: float, now_s: float, idle_s: float) -> None:
        """`idle_s` is the time since the queue last started a job."""
        self.per_second = per_second
        self._bucket = TokenBucket(per_second, max(1.0, per_second * BURST_S), now_s)
        self._bucket.tokens = min(self._bucket.capacity, max(0.0, idle_s) * per_second)
        self._batches: deque[_Batch] = deque()
        """The batches of the last second, the oldest first."""
        self._batched_count = 0
        """The jobs of those batches."""

    def allowed(self, now_s: float) -> int:
        """How many jobs may start now."""
        return int(self._bucket.refill(now_s) + _ROUNDING)

    def spend(self, count: int) -> None:
        """Take the tokens for `count` jobs that start now."""
        self._bucket.tokens -= count

    def refund(self, count: int) -> None:
        """Give back the tokens of `count` jobs that have not started after all."""
        self._bucket.tokens = min(self._bucket.capacity, self._bucket.tokens + count)

    def wait_s(self) -> float:
        """The time from the last call of `allowed` until a job may start."""
        return self._bucket.wait_s(1)

    # -- batches -------------------------------------------------------------------------------------------------------

    def allowed_in_batch(self, now_s: float) -> int:
        """How many jobs a batch may have that starts now: a second's worth, less the batches of the last second."""
        while self._batches and self._batches[0].started_s <= now_s - 1:
            self._batched_count -= self._batches.popleft().job_count

        if self.allowed(now_s) <= 0:
            return 0
        return max(0, ceil(self.per_second) - self._batched_count)

    def batch_wait_s(self, now_s: float) -> float:
        """The time until a batch may start."""
        if self.allowed_in_batch(now_s):
            return 0
        if self.allowed(now_s) <= 0:
            return self.wait_s()
        return self._batches[0].started_s + 1 - now_s  # then the oldest batch no longer counts

    def note_batch(self, count: int, now_s: float) -> None:
        """Note that `count` jobs have started as one batch. The caller has already called `spend` for them."""
        self._batches.append(_Batch(now_s, count))
        self._batched_count += count

    def refund_batched(self, count: int) -> None:
        """Give back the tokens of `count` jobs of the last batch, and count that batch as smaller."""
        self.refund(count)
        if self._batches:
            started_s, batched_count = self._batches.pop()
            self._batched_count -= batched_count
            self.note_batch(max(0, batched_count - count), started_s)
