"""One poll for all watches of a process. While nothing changes, it reads only the revision.

LISTEN could not replace it: poolers and reconnections lose notifications silently, and a broker that misses an
accusation is evicted (see membership/eviction.py).
"""

import asyncio
from collections.abc import Awaitable, Callable, Iterable
from dataclasses import dataclass
from typing import NamedTuple

from logmq.storage.cluster.services.services import StoredValue

POLL_INTERVAL_S = 0.15
"""Well below the time in which a suspect must reply."""


class Snapshot(NamedTuple):
    """Some keys, as they were at a revision."""

    revision: int
    keys: dict[str, StoredValue]

    def under(self, prefix: str) -> dict[str, StoredValue]:
        """The entries whose keys begin with `prefix`."""
        return {key: stored for key, stored in self.keys.items() if key.startswith(prefix)}


@dataclass(slots=True, eq=False)
class _Watch:
    prefix: str
    on_change: Callable[[], None]
    seen: dict[str, int] | None = None

    def compare(self, snapshot: Snapshot) -> None:
        revisions = {key: stored.revision for key, stored in snapshot.under(self.prefix).items()}
        if revisions != self.seen:
            self.seen = revisions
            self.on_change()


class Watches:
    """The oldest watch polls for all."""

    def __init__(self, read: Callable[[Iterable[str], Snapshot | None], Awaitable[Snapshot]]) -> None:
        self._read = read
        self._watches: list[_Watch] = []
        self._polling = asyncio.Lock()

    async def watch(self, prefix: str, on_change: Callable[[], None]) -> None:
        """Call `on_change` when the watch has begun, and soon after each change of a key that begins with `prefix`.

        A poll cannot break unnoticed, so this never returns.
        """
        watch = _Watch(prefix, on_change)
        self._watches.append(watch)
        try:
            async with self._polling:
                await self._poll()
        finally:
            self._watches.remove(watch)

    def tell(self, keys: Iterable[str]) -> None:
        """Report this process's own changes without waiting for the poll."""
        for key in keys:
            for watch in self._watches:
                if key.startswith(watch.prefix):
                    watch.on_change()

    async def _poll(self) -> None:
        snapshot = None
        while True:
            watches = list(self._watches)
            if any(watch.seen is None for watch in watches):
                snapshot = None
            snapshot = await self._read({watch.prefix for watch in watches}, snapshot)
            for watch in watches:
                watch.compare(snapshot)
            await asyncio.sleep(POLL_INTERVAL_S)
