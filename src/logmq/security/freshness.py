"""Whether this broker's copy of a cluster's users and rules is recent enough to act on.

A broker that is cut off from etcd hears of no revocation, but can forward requests to the others until its lease ends.
So requests wait while the copy is old. They are not refused, since most such pauses are an election in etcd.
A slow database's answer is old when it arrives, but counts for the requests that came before the question.
"""

import asyncio

from logmq.errors import RetriableError
from logmq.limits import SECURITY_AGE_MAX_S

_WAIT_MIN_S = 1.0
"""Lets a broker that was only starved of processor time ask etcd first."""


class Freshness:
    """Times are those of the event loop. Not thread-safe."""

    def __init__(self, lease_s: float) -> None:
        """Create it before the users and rules are first read."""
        self._loop = asyncio.get_running_loop()
        self._lease_s = lease_s
        self._confirmed_s = self._answered_s = self._loop.time()
        self._confirmed = asyncio.Event()

    def confirm(self, time_s: float) -> None:
        """Note that every change before this time has been applied."""
        self._confirmed_s = time_s
        self._answered_s = self._loop.time()
        self._confirmed.set()

    def is_stale(self) -> bool:
        """Whether requests have to `wait`."""
        return self._loop.time() - self._confirmed_s > SECURITY_AGE_MAX_S

    async def wait(self) -> None:
        """Return when the copy is recent enough for the requests that have arrived by now.

        Raises: RetriableError: etcd has been silent for a whole lease.
        """
        if not self.is_stale():
            return
        began_s = self._loop.time()
        try:
            while self.is_stale() and self._confirmed_s < began_s:
                self._confirmed.clear()
                async with asyncio.timeout_at(max(self._answered_s + self._lease_s, began_s + _WAIT_MIN_S)):
                    await self._confirmed.wait()
        except TimeoutError:
            raise RetriableError(
                "cannot check permissions, since the cluster's metadata cannot be read; try another broker"
            ) from None
