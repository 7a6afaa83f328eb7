"""After `kill -9` everything acknowledged is in `meta.sqlite` alone, whatever has happened to the files beside it."""

import shutil
import sqlite3
from pathlib import Path

import pytest

from logmq.config import Config
from logmq.model import Format
from logmq.runtime.clock import SYSTEM_CLOCK
from logmq.storage.local.meta import SqliteMeta
from logmq.storage.local.names import META

NAMES = [f"t-{number:02}" for number in range(40)]


@pytest.fixture
def data(tmp_path: Path) -> Path:
    """A directory for a broker's data."""
    (tmp_path / "data").mkdir()
    return tmp_path / "data"


async def killed(directory: Path) -> Path:
    """What a broker leaves that made topics and was killed."""
    meta = SqliteMeta(directory, Config(), SYSTEM_CLOCK)
    for name in NAMES:
        await meta.create_topic(name, Format.PLAIN, 1, {})
    left = shutil.copytree(directory, directory.with_name("left"))
    await meta.close()
    return left


async def names_in(directory: Path) -> list[str]:
    meta = SqliteMeta(directory, Config(), SYSTEM_CLOCK)
    try:
        return [topic.name for topic in await meta.topics()]
    finally:
        await meta.close()


@pytest.mark.parametrize("position", [3, 20, 32, 50, 5000, 13_000, 30_000])
async def test_a_flipped_bit_in_the_log_costs_no_topic(data: Path, position: int) -> None:
    """In its header, or in any frame, after which SQLite ignores the rest."""
    left = await killed(data)
    log = left / f"{META}-wal"
    damaged = bytearray(log.read_bytes())
    damaged[position] ^= 1
    log.write_bytes(damaged)
    assert await names_in(left) == NAMES


async def test_the_database_alone_is_enough(data: Path) -> None:
    """Any SQLite reads it."""
    left = await killed(data)
    (left / f"{META}-wal").unlink()
    database = sqlite3.connect(left / META)
    assert [name for (name,) in database.execute("SELECT name FROM topics ORDER BY name")] == NAMES
    database.close()


async def test_what_an_older_version_left_in_the_log_is_there(data: Path, tmp_path: Path) -> None:
    """It copied the log only now and then. From the next start on the database alone is enough."""
    await (meta := SqliteMeta(data, Config(), SYSTEM_CLOCK)).create_topic("t", Format.PLAIN, 1, {})
    await meta.close()
    database = sqlite3.connect(data / META, isolation_level=None)
    database.execute("PRAGMA wal_autocheckpoint = 0")
    database.execute("UPDATE topics SET name = 'renamed'")
    left = shutil.copytree(data, tmp_path / "left")
    database.close()
    meta = SqliteMeta(left, Config(), SYSTEM_CLOCK)
    alone = tmp_path / "alone"
    alone.mkdir()
    shutil.copy(left / META, alone)
    await meta.close()
    assert await names_in(alone) == ["renamed"]


async def test_another_program_may_read_at_any_time(data: Path, tmp_path: Path) -> None:
    """While one does, changes are acknowledged as ever, and survive."""
    meta = SqliteMeta(data, Config(), SYSTEM_CLOCK)
    reader = sqlite3.connect(data / META, isolation_level=None)
    reader.execute("BEGIN")
    assert reader.execute("SELECT count(*) FROM topics").fetchone() == (0,)
    await meta.create_topic("t", Format.PLAIN, 1, {})
    left = shutil.copytree(data, tmp_path / "left")
    assert reader.execute("SELECT count(*) FROM topics").fetchone() == (0,)
    reader.close()
    await meta.close()
    assert await names_in(left) == ["t"]
