"""Brings a broker's copy of metadata up to date on demand.

The brokers of a cluster learn of each other's changes in the background, within a second. That is too late for a client
whose next request goes to another broker, as it does behind a load balancer.
"""

import asyncio
from collections.abc import Awaitable, Callable
from contextlib import suppress

from logmq.errors import LogMQError
from logmq.storage.engine import Meta

REFRESH_TIME_MAX_S = 3.0
"""Enough to give up on one node of etcd and ask the next."""


class Refresher:
    """Reloads a copy if another broker has changed anything. Otherwise a refresh costs one read. Not thread-safe."""

    def __init__(self, meta: Meta, reload: Callable[[], Awaitable[None]]) -> None:
        self._meta = meta
        self._reload = reload
        self._loaded_change = 0
        self._lock = asyncio.Lock()
        self._begun_count = 0
        self._last_succeeded = 0
        """The number of the last refresh that succeeded."""

    async def refresh(self) -> None:
        """Load all changes that others made before this call. Raises: Unavailable, and as `reload`."""
        required = self._begun_count + 1
        async with self._lock:
            if self._last_succeeded >= required:  # one refresh serves all who waited for it
                return
            self._begun_count += 1
            change = await self._meta.last_foreign_change()
            if change > self._loaded_change:
                await self._reload()
                self._loaded_change = change
            self._last_succeeded = self._begun_count

    async def try_refresh(self) -> None:
        """Load the changes that others have made. The copy stays as it is if etcd does not answer within seconds."""
        with suppress(LogMQError, TimeoutError):
            async with asyncio.timeout(REFRESH_TIME_MAX_S):
                await self.refresh()
