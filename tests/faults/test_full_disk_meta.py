"""On a completely full disk, topics can still be listed, altered and dropped.

Each test runs in a process of its own, because writing to a mapped file on a full disk raises SIGBUS.
"""

import subprocess
import sys
from collections.abc import Callable, Iterator
from contextlib import AbstractContextManager
from pathlib import Path

import pytest
from tests.faults.small_disk import fill, small_blocks, small_disk
from tests.integration.broker import MIB, environment

OPEN = """
import asyncio, os, sys
from pathlib import Path
from logmq.runtime.clock import SYSTEM_CLOCK
from logmq.config import Config
from logmq.errors import DiskFull
from logmq.model import Format
from logmq.storage.local.meta import SqliteMeta

async def main():
    meta = SqliteMeta(Path(sys.argv[1]), Config(), SYSTEM_CLOCK)
"""
CREATE = """
    for number in range(20):
        await meta.create_topic(f"t-{number:03}", Format.PLAIN, 1, {})
"""
USE = """
    names = [topic.name for topic in await meta.topics()]
    assert len(names) == 20, names
    try:
        for number in range(2000):
            await meta.create_topic(f"more-{number}", Format.PLAIN, 500, {})
    except DiskFull:
        pass
    else:
        raise AssertionError("the disk is not full")
    assert len(await meta.topics()) == 20 + number
    for name in names[:10]:
        await meta.alter_topic(name, {"retention.ms": 604_800_000, "retention.bytes": 10 << 30})
    for name in names[:5]:
        await meta.begin_drop(name)
        await meta.finish_drop(name)
    assert len(await meta.topics()) == 15 + number
"""
STOP = """
    await meta.close()
asyncio.run(main())
"""
KILL = """
    os.kill(os.getpid(), 9)
asyncio.run(main())
"""

Disk = Callable[[Path, int], AbstractContextManager[Path]]


def play(directory: Path, *parts: str) -> int:
    done = subprocess.run([sys.executable, "-c", "".join(parts), str(directory)], env=environment(), check=False)
    return done.returncode


@pytest.fixture(
    params=[
        pytest.param(small_disk, marks=pytest.mark.needs("tmpfs"), id="pages"),
        pytest.param(small_blocks, marks=pytest.mark.needs("ext4"), id="1KiB"),
    ]
)
def disk(request: pytest.FixtureRequest, tmp_path: Path) -> Iterator[Path]:
    """A small disk, by the size of its blocks."""
    make: Disk = request.param
    with make(tmp_path / "disk", 8 * MIB) as disk:
        yield disk


@pytest.mark.parametrize(("end", "code"), [(STOP, 0), (KILL, -9)], ids=["stop", "kill"])
def test_topics_can_be_dropped_on_a_full_disk(disk: Path, end: str, code: int) -> None:
    """This works after a clean stop and after `kill -9`. Only creating a topic is refused."""
    assert play(disk, OPEN, CREATE, end) == code
    fill(disk / "filler")
    assert play(disk, OPEN, USE, KILL) == -9
    assert play(disk, OPEN, "    assert len(await meta.topics()) >= 15", STOP) == 0


def test_topics_can_be_dropped_when_the_disk_fills_up(disk: Path) -> None:
    """This works without a restart."""
    filling = """
    with open(sys.argv[1] + "/filler", "wb", buffering=0) as file:
        for size in (1 << 20, 1024, 1):
            try:
                while True:
                    file.write(bytes(size))
            except OSError:
                pass
"""
    assert play(disk, OPEN, CREATE, filling, USE, STOP) == 0
