"""The registry's table on the broker that leads it: stores changes within the limits, and gives out ids."""

import asyncio
from collections.abc import Sequence

from msgspec import Struct

from logmq.broker.registry.ids import clock_id, wait_ms
from logmq.broker.registry.table import NextId, RegistryTable, Row, Schema, Setting, size_of
from logmq.diagnostics.log_relay import logger
from logmq.errors import RegistryError
from logmq.limits import MIB, REGISTRY_PER_OWNER_SIZE_MAX, REGISTRY_SIZE_MAX
from logmq.runtime.clock import Clock
from logmq.storage.engine import Meta
from logmq.wire.http.registry import NUMBER_MAX, ErrorCode

_log = logger(__name__)

ENTRY_KIND, _ENTRY = "registry", "next_id"
"""A single broker also keeps the count in Meta: an older log with an older checkpoint looks like an intact table."""


class Author(Struct, frozen=True):
    """The client that makes a change."""

    principal: str
    is_restricted: bool
    """Whether access rules apply to it, and with them the limit for one user."""


class Coordinator:
    """Call the methods that change something inside `table.in_order(WRITING, ...)`. Not thread-safe."""

    def __init__(self, table: RegistryTable, meta: Meta, clock: Clock, place: str) -> None:
        """`table` is loaded. `place` is where a cluster keeps its objects; empty on a single broker."""
        self.table = table
        self.clock = clock
        self._meta = meta
        self._place = place
        self._next_id = table.next_id
        """Ahead of the table's after a write that reported an error, since that may have been stored."""

    def close(self) -> None:
        """Stop, because another broker leads the table now."""
        self.table.close()

    async def store(self, rows: Sequence[Row], author: Author) -> None:
        """Store rows. Durability: as an append. Raises: RegistryError: the registry is full; as `Table.write`."""
        table = self.table
        table.check_complete()  # a new version could take the number of an unreadable one, and replace it
        size = sum(map(size_of, rows))
        for row in rows:
            if isinstance(row, Setting) and (before := table.settings.get((row.kind, row.subject))) is not None:
                size -= size_of(before) if before.owner == row.owner else 0
        if size > 0 and table.size + size > REGISTRY_SIZE_MAX:
            raise _full(f"The registry has reached its limit of {REGISTRY_SIZE_MAX // MIB} MiB")
        owned_size = table.owner_sizes[author.principal] + size
        if size > 0 and author.is_restricted and owned_size > REGISTRY_PER_OWNER_SIZE_MAX:
            limit = f"{REGISTRY_PER_OWNER_SIZE_MAX // MIB} MiB for a user who is not a superuser"
            raise _full(f"The schemas of {author.principal} have reached the limit of {limit}")
        await table.write([*await self._store_count(rows), *rows])

    async def _store_count(self, rows: Sequence[Row]) -> list[NextId]:
        """Keep the count in Meta. Returns the row that the table needs to have it too, unless `rows` imply it."""
        table = self.table
        if self._next_id != table.next_id and not self._place:
            await self._meta.change_entries(ENTRY_KIND, {_ENTRY: str(self._next_id)})
        implied = table.next_id + any(isinstance(row, Schema) and row.id == table.next_id for row in rows)
        return [] if (implied, table.place) == (self._next_id, self._place) else [NextId(self._next_id, self._place)]

    # -- ids ---------------------------------------------------------------------------------------------------------

    @property
    def next_id(self) -> int:
        """How far the count has come."""
        return self._next_id

    async def take_id(self) -> int:
        """An id that no schema ever had. Raises: RegistryError."""
        while self._next_id in self.table.schemas or self._next_id in self.table.retired:
            self._next_id += 1
        taken = self._next_id
        if taken > NUMBER_MAX:
            raise RegistryError(ErrorCode.OPERATION_NOT_PERMITTED, "The registry has used up all ids")
        self._next_id += 1
        if delay_ms := wait_ms(taken, self.clock.now_ms()):
            await asyncio.sleep(delay_ms / 1000)
        return taken

    def note_imported(self, schema_id: int) -> None:
        """Continue the count after an imported id. One beyond the clock is only skipped when the count reaches it."""
        if schema_id <= max(self._next_id, clock_id(self.clock.now_ms())):
            self._next_id = max(self._next_id, schema_id + 1)

    async def skip_lost_ids(self) -> None:
        """Continue above the ids that the table may have forgotten. Call it once, before the first id is taken."""
        table, loss_ms = self.table, self.table.store.epochs.loss.time_ms
        self._next_id = max(self._next_id, int((await self._meta.entries(ENTRY_KIND)).get(_ENTRY, 1)))
        if table.gaps:
            self._skip_ids("rows of its table cannot be read", self.clock.now_ms())
            table.next_id = self._next_id  # for the snapshot, in case the loss is accepted
        elif table.has_invalid_rows:
            self._skip_ids("rows of its table are invalid", self.clock.now_ms())
        elif self._place and table.place not in {"", self._place}:
            self._skip_ids("the cluster was restored or moved", self.clock.now_ms())
        elif loss_ms and self._next_id <= clock_id(loss_ms):
            self._skip_ids("the newest data may have been lost", loss_ms)
        elif self._next_id > table.next_id:
            counts = {"next_id": self._next_id, "next_id_in_table": table.next_id}
            _log.warning("the schema registry may have lost schemas, or failed to store the last one", extra=counts)

    async def skip_ids(self, author: Author) -> int:
        """Continue above every id that may have been given out until now. Returns the next one."""
        self._skip_ids("an administrator asked for it", self.clock.now_ms())
        await self.store([], author)
        return self._next_id

    def _skip_ids(self, reason: str, until_ms: int) -> None:
        self._next_id = max(self._next_id, clock_id(until_ms) + 1)
        _log.warning(
            "the schema registry skips ids that may be in use", extra={"reason": reason, "next_id": self._next_id}
        )


def _full(message: str) -> RegistryError:
    return RegistryError(ErrorCode.OPERATION_NOT_PERMITTED, f"{message}; delete subjects permanently to free space")
