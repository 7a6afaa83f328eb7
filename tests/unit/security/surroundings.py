"""Entries of `Meta` that are far away, and a clock that a test moves."""

import asyncio
from collections.abc import Mapping

from tests.support.security import EntriesInMemory


class SlowEntries(EntriesInMemory):
    """Entries that are far away: others have a turn before what was read is known, and before a change is stored."""

    async def entries(self, kind: str) -> dict[str, str]:
        kept = await super().entries(kind)
        for _ in range(10):
            await asyncio.sleep(0)
        return kept

    async def change_entries(self, kind: str, changes: Mapping[str, str | None]) -> None:
        for _ in range(5):
            await asyncio.sleep(0)
        await super().change_entries(kind, changes)
