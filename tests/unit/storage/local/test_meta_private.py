"""Only the broker's user can read `meta.sqlite`, which has the keys of passwords."""

import stat
from pathlib import Path

import pytest

from logmq.config import Config
from logmq.runtime.clock import SYSTEM_CLOCK
from logmq.storage.local.meta import SqliteMeta
from logmq.storage.local.names import META


def modes(directory: Path) -> dict[str, int]:
    return {path.name: stat.S_IMODE(path.stat().st_mode) for path in directory.iterdir()}


@pytest.fixture
def private() -> dict[str, int]:
    return dict.fromkeys([META, f"{META}-shm", f"{META}-wal"], 0o600)


async def test_new_files_are_private(tmp_path: Path, private: dict[str, int]) -> None:
    """Under any umask, from the first moment on."""
    meta = SqliteMeta(tmp_path, Config(), SYSTEM_CLOCK)
    assert modes(tmp_path) == private
    await meta.close()


async def test_files_that_others_could_read_become_private(tmp_path: Path, private: dict[str, int]) -> None:
    """Also the write-ahead log that a crash of an older version left."""
    meta = SqliteMeta(tmp_path, Config(), SYSTEM_CLOCK)
    for name in private:
        (tmp_path / name).chmod(0o644)
    again = SqliteMeta(tmp_path, Config(), SYSTEM_CLOCK)
    assert modes(tmp_path) == private
    await again.close()
    await meta.close()
