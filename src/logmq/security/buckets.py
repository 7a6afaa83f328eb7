"""A token bucket in bytes per second: one request may exceed it, and the next has to wait until that is paid off.

    credit   at most one second's worth; grows by `rate` a second; each request is subtracted, even below zero

The size of a request is unknown until it has arrived, and it cannot be split. A request therefore passes, whatever its
size, if its user owes nothing; its debt then delays the next one. Over time no more than `rate` bytes a second pass.
"""

import asyncio
import math
from collections.abc import Callable

from logmq.diagnostics.metrics import ThrottleMetrics
from logmq.runtime.clock import Clock
from logmq.runtime.pacing import TokenBucket

BURST_S = 1.0
"""The largest burst, in seconds at the full rate: clients send batches some tens of milliseconds apart."""

_POLL_S = 0.5
_INT32_MAX = (1 << 31) - 1


class Bucket:
    """What one user may still send or read."""

    __slots__ = ("_clock", "_credit", "_metrics")

    def __init__(self, rate: float, clock: Clock, metrics: ThrottleMetrics) -> None:
        """`rate` is in bytes a second, above zero."""
        assert rate > 0
        self._clock = clock
        self._metrics = metrics
        self._credit = TokenBucket(rate, rate * BURST_S, clock.monotonic())

    @property
    def rate(self) -> float:
        """Bytes a second. A new rate applies at once; existing debt remains."""
        return self._credit.rate

    @rate.setter
    def rate(self, rate: float) -> None:
        self._credit.refill(self._clock.monotonic())  # the time so far counts at the old rate
        self._credit.rate = rate
        self._credit.capacity = rate * BURST_S

    def spend(self, size: int) -> float:
        """Subtract so many bytes; returns the seconds until the debt is paid off."""
        before = self.delay()
        self._credit.tokens -= size
        delay = self.delay()
        if delay > before:
            self._metrics.throttled(delay - before)
        return delay

    def delay(self) -> float:
        """Seconds until the debt is paid off; 0 without any."""
        self._credit.refill(self._clock.monotonic())
        return self._credit.wait_s(0)

    def delay_ms(self) -> int:
        """The milliseconds until the debt is paid off, rounded up, as sent to Kafka clients: at most 2^31 - 1."""
        return min(_INT32_MAX, math.ceil(self.delay() * 1000))

    async def paid(self, is_over: Callable[[], bool] = bool) -> None:
        """Wait until the debt is paid off, or until `is_over`, which is checked twice a second."""
        while (delay := self.delay()) > 0 and not is_over():  # noqa: ASYNC110 - time has no event
            await asyncio.sleep(min(delay, _POLL_S))

    @property
    def is_rested(self) -> bool:
        """Whether it is as full as a new one, and can be replaced by one."""
        return self._credit.refill(self._clock.monotonic()) >= self._credit.capacity
