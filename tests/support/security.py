"""Who may use a broker, for tests: users that are kept in memory."""

from collections.abc import Callable, Mapping
from typing import cast

from msgspec.structs import replace

from logmq.config import Config
from logmq.runtime.clock import SYSTEM_CLOCK, Clock
from logmq.security.security import Security
from logmq.storage.engine import EntryCheck, Meta


class EntriesInMemory:
    """As much of `Meta` as users and rules need."""

    def __init__(self) -> None:
        self.kinds: dict[str, dict[str, str]] = {}

    async def entries(self, kind: str) -> dict[str, str]:
        return dict(sorted(self.kinds.get(kind, {}).items()))

    async def change_entries(self, kind: str, changes: Mapping[str, str | None]) -> None:
        kept = self.kinds.setdefault(kind, {})
        for key, value in changes.items():
            if value is None:
                kept.pop(key, None)
            else:
                kept[key] = value

    async def revise_entry(
        self, kind: str, key: str, revise: Callable[[str | None], str | None], check: EntryCheck | None = None
    ) -> str | None:
        value = revise(self.kinds.get(kind, {}).get(key))
        if check is not None:
            await check(value)
        await self.change_entries(kind, {key: value})
        return value

    async def last_foreign_change(self) -> int:
        return 0


async def no_refresh() -> None:
    """There is no other broker whose changes would have to be loaded."""


def no_security() -> Security:
    """Everybody may do everything; nobody is known."""
    return Security(cast(Meta, EntriesInMemory()), Config(authentication="off"), SYSTEM_CLOCK, bytes(32))


def required_security(config: Config | None = None, clock: Clock = SYSTEM_CLOCK) -> Security:
    """Clients must say who they are; users are to be added."""
    config = replace(config or Config(), authentication="required")
    return Security(cast(Meta, EntriesInMemory()), config, clock, bytes(32))
