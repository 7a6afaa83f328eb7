"""`Objects` on PostgreSQL: one row for each object."""

from collections.abc import Iterable

from logmq.limits import GIB, KIB, MIB
from logmq.model import Octets
from logmq.storage.cluster.services.postgresql.database import Database
from logmq.storage.cluster.services.postgresql.gathering import Gathering
from logmq.storage.cluster.services.postgresql.pool import Purpose
from logmq.storage.objects.contract import ObjectMissing, TakeNames

_PAGE = 1_000
"""Names that one statement lists or deletes."""
_DELETED_SIZE_MAX = 32 * MIB
"""The most bytes that one statement deletes. All of a large topic would outlast any timeout."""
_SMALL_SIZE = 64 * KIB
"""Reads up to this size are combined. A takeover makes one for each commit since the checkpoint."""
_VALUE_SIZE_MAX = GIB - 1
"""PostgreSQL's limit on the size of a value."""
_FIRST_CHARACTER, _LAST_CHARACTER = "\x01", "\x7f"
"""Names are ASCII, and PostgreSQL's text has no zero."""


class PostgresObjects:
    """Objects in a table, which share the connections of the KV store."""

    def __init__(self, database: Database) -> None:
        self._database = database
        self._small_reads = Gathering(self._read)

    async def put(self, name: str, *parts: Octets) -> None:
        """Store the parts as one object, in one row."""
        await self._database.call(Purpose.OBJECTS, "put_object", name, b"".join(parts))

    async def get(self, name: str, start: int, size: int) -> bytes:
        """Read a range of an object. Small reads may share a statement. Raises: ObjectMissing, ServiceTimeout."""
        wanted = (name, start, min(size, _VALUE_SIZE_MAX))
        if size <= _SMALL_SIZE:
            data = await self._small_reads.ask(wanted)
        else:
            (data,) = await self._read([wanted])
        if data is None:
            raise ObjectMissing(name)
        return data

    async def _read(self, ranges: list[tuple[str, int, int]]) -> list[bytes | None]:
        names, starts, sizes = zip(*ranges, strict=True)
        (contents,) = await self._database.call(Purpose.OBJECTS, "read_objects", names, starts, sizes)
        return list(contents)

    async def names(self, prefix: str) -> list[str]:
        """The names of all objects that begin with `prefix`."""
        names: list[str] = []
        await self.scan(prefix, names.extend)
        return names

    async def scan(self, prefix: str, take: TakeNames) -> None:
        """Call `take` with the names of the objects that begin with `prefix`, a page at a time."""
        start, end = prefix, prefix + _LAST_CHARACTER
        while True:
            (names,) = await self._database.call(Purpose.OBJECTS, "list_objects", start, end, _PAGE)
            take(names)
            if len(names) < _PAGE:
                return
            start = names[-1] + _FIRST_CHARACTER

    async def delete(self, names: Iterable[str]) -> None:
        """Delete objects, a limited number and size in each statement. Missing ones are no error."""
        left = sorted(names)  # so that two callers cannot deadlock
        while left:
            (count,) = await self._database.call(Purpose.OBJECTS, "delete_objects", left[:_PAGE], _DELETED_SIZE_MAX)
            del left[:count]
