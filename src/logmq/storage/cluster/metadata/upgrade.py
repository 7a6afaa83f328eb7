"""Deciding when a cluster may use the newest format: all brokers know it, and older ones can no longer join.

Each broker announces the newest format that it knows. A broker that finds no older one among them

    1. writes the new format into the location's mark (identity.py), and then
    2. reads the announcements again.

A starting broker of any version does the opposite: it announces itself, and then checks the mark before it reads or
leads anything. So an older broker is either seen in (2), or it sees the mark from (1) and exits.
"""

from __future__ import annotations

from contextlib import suppress

from logmq.storage.cluster.formats import BROKERS, FORMAT
from logmq.storage.cluster.metadata import identity
from logmq.storage.cluster.metadata.view import announced
from logmq.storage.cluster.services.services import KVStore, Objects, ServiceTimeout


class FormatGate:
    """Tells one broker whether it may write what older brokers cannot read."""

    def __init__(self, kv: KVStore, objects: Objects) -> None:
        self.is_open = False
        """Once open, it stays open."""
        self._kv = kv
        self._objects = objects

    async def advance(self) -> None:
        """Open the gate if no older broker is left. After a failure it stays closed until the next call."""
        with suppress(ServiceTimeout, identity.ForeignObjects):
            if self.is_open or await self._has_older_brokers():
                return
            is_marked = await identity.raise_format(self._kv, self._objects)
            if is_marked and not await self._has_older_brokers():
                self.is_open = True

    async def _has_older_brokers(self) -> bool:
        brokers = await self._kv.under(BROKERS)
        return any(announced(stored).format < FORMAT for stored in brokers.values())
