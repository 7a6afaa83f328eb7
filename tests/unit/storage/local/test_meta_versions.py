"""`meta.sqlite` with older versions of SQLite, such as the 3.34 of RHEL 9."""

import sqlite3
from pathlib import Path

import pytest

from logmq.config import Config
from logmq.errors import UnreadableDirectory
from logmq.model import Format
from logmq.runtime.clock import SYSTEM_CLOCK
from logmq.storage.local.meta import SqliteMeta
from logmq.storage.local.names import META


async def test_new_tables_are_not_strict(tmp_path: Path) -> None:
    """SQLite knows strict tables since 3.37, and an older one cannot open a database that has any."""
    await SqliteMeta(tmp_path, Config(), SYSTEM_CLOCK).close()
    database = sqlite3.connect(tmp_path / META)
    tables = [sql for (sql,) in database.execute("SELECT sql FROM sqlite_master WHERE sql NOT NULL")]
    database.close()
    assert len(tables) >= 4
    assert not [sql for sql in tables if "STRICT" in sql]


def redefine(path: Path, more: str) -> None:
    """Add something to the end of the definition of the table of topics."""
    database = sqlite3.connect(path, isolation_level=None)
    database.execute("PRAGMA writable_schema = ON")
    database.execute("UPDATE sqlite_master SET sql = sql || ? WHERE name = 'topics'", (more,))
    database.close()


@pytest.mark.skipif(sqlite3.sqlite_version_info < (3, 37), reason="this SQLite has no strict tables")
async def test_strict_tables_of_earlier_versions_stay_as_they_are(tmp_path: Path) -> None:
    """They can be read and changed."""
    meta = SqliteMeta(tmp_path, Config(), SYSTEM_CLOCK)
    before = await meta.create_topic("t", Format.PLAIN, 2, {})
    await meta.close()
    redefine(tmp_path / META, " STRICT")
    meta = SqliteMeta(tmp_path, Config(), SYSTEM_CLOCK)
    assert await meta.topics() == [before]
    await meta.create_topic("u", Format.BATCH, 1, {"retention.ms": 1})
    assert (await meta.begin_drop("t")).log_ids == before.log_ids
    await meta.close()


async def test_an_older_sqlite_is_named_with_the_solution(tmp_path: Path) -> None:
    """SQLite itself only reports a syntax error near STRICT."""
    await SqliteMeta(tmp_path, Config(), SYSTEM_CLOCK).close()
    redefine(tmp_path / META, " STRICT STRICT")  # which no SQLite understands
    words = f"it needs SQLite 3.37 or newer, and this Python has {sqlite3.sqlite_version}: run LogMQ with"
    with pytest.raises(UnreadableDirectory, match=words):
        SqliteMeta(tmp_path, Config(), SYSTEM_CLOCK)
