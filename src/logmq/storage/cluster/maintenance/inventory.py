"""The objects that a store has and those that are needed, for a backup or a search for garbage.

An old cluster has tens of millions of objects. So their names are kept in a temporary SQLite database, which takes a
few megabytes of memory and moves the rest to a file without a name in `TMPDIR`.
"""

import asyncio
import sqlite3
from collections.abc import AsyncIterator, Iterable, Iterator
from contextlib import closing, contextmanager
from typing import NamedTuple

from logmq.errors import StartupError
from logmq.storage.cluster.formats import Extent

_PAGE_COUNT = 1000
_SCHEMA = """
    PRAGMA journal_mode = OFF;
    CREATE TABLE objects (name TEXT PRIMARY KEY, is_listed DEFAULT 0, is_needed DEFAULT 0) WITHOUT ROWID;
    CREATE TABLE checksums (name TEXT, position, size, crc, PRIMARY KEY (name, position, size)) WITHOUT ROWID;
"""


class Checksum(NamedTuple):
    """The CRC32C of a part of an object."""

    position: int
    size: int
    crc: int


@contextmanager
def new_inventory() -> Iterator[Inventory]:
    """An empty inventory, which is deleted after the block. Raises: StartupError: its file cannot be written."""
    try:
        with closing(sqlite3.connect("")) as database:
            database.executescript(_SCHEMA)
            yield Inventory(database)
    except sqlite3.OperationalError as error:
        raise StartupError(
            f"cannot keep the names of the objects in a temporary file ({error}): set TMPDIR to a directory with space"
        ) from error


class Inventory:
    """Each object may be listed, needed, or both. Created by `new_inventory`."""

    def __init__(self, database: sqlite3.Connection) -> None:
        self._database = database

    def clear(self) -> None:
        """Forget all objects."""
        self._database.executescript("DELETE FROM objects; DELETE FROM checksums;")

    def add_listed(self, names: Iterable[str]) -> None:
        """Note objects that the store has."""
        self._database.executemany(
            "INSERT INTO objects (name, is_listed) VALUES (?, 1) ON CONFLICT (name) DO UPDATE SET is_listed = 1",
            zip(names),
        )

    def add_needed(self, *names: str) -> None:
        """Note objects that are needed."""
        self._database.executemany(
            "INSERT INTO objects (name, is_needed) VALUES (?, 1) ON CONFLICT (name) DO UPDATE SET is_needed = 1",
            zip(names),
        )

    def remove_needed(self, name: str) -> None:
        """Note that an object is not needed after all."""
        self._database.execute("UPDATE objects SET is_needed = 0 WHERE name = ? AND is_listed", [name])

    def is_listed(self, name: str) -> bool:
        """Whether the store has an object."""
        return bool(self._database.execute("SELECT 1 FROM objects WHERE name = ? AND is_listed", [name]).fetchall())

    def add_checksum(self, extent: Extent) -> None:
        """Note the checksum of an extent."""
        row = extent.object, extent.position, extent.size, extent.crc
        self._database.execute("INSERT OR REPLACE INTO checksums VALUES (?, ?, ?, ?)", row)

    def checksums_of(self, name: str) -> list[Checksum]:
        """The checksums that were noted for an object."""
        rows = self._database.execute("SELECT position, size, crc FROM checksums WHERE name = ?", [name])
        return [Checksum(*row) for row in rows]

    def needed(self) -> AsyncIterator[list[str]]:
        """The needed objects, in order and in pages."""
        return self._pages(is_needed=True)

    def unneeded(self) -> AsyncIterator[list[str]]:
        """The listed objects that are not needed, in order and in pages."""
        return self._pages(is_needed=False)

    async def _pages(self, *, is_needed: bool) -> AsyncIterator[list[str]]:
        """The query does not filter, since a long search would keep the event loop from renewing leases."""
        query = "SELECT name, is_needed FROM objects WHERE name > ? ORDER BY name LIMIT ?"
        last = ""
        while rows := self._database.execute(query, (last, _PAGE_COUNT)).fetchall():
            last = rows[-1][0]
            if names := [name for name, mark in rows if mark == is_needed]:
                yield names
            await asyncio.sleep(0)
