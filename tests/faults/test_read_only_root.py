"""A container whose only writable place is the data directory, as in compose.yaml."""

import subprocess
import sys
from pathlib import Path

import pytest
from tests.integration.broker import environment
from tests.integration.deployment.container import KEEPS_NO_MOUNTS

IN_A_CONTAINER = """
mount --bind "$1" /mnt && cd /tmp || exit 9
for place in /tmp /var/tmp; do mount --bind $place $place && mount -o remount,bind,ro $place || exit 9; done
exec "$2" -c "$3"
"""
DROP_A_LARGE_TOPIC = """
import asyncio
from pathlib import Path
from logmq.runtime.clock import SYSTEM_CLOCK
from logmq.config import Config
from logmq.model import Format
from logmq.storage.local.meta import SqliteMeta

async def main():
    meta = SqliteMeta(Path("/mnt"), Config(), SYSTEM_CLOCK)
    await meta.create_topic("t" * 249, Format.PLAIN, 10_000, {})
    await meta.begin_drop("t" * 249)
    await meta.finish_drop("t" * 249)
    assert await meta.dropping() == []
    await meta.close()

asyncio.run(main())
"""


@pytest.mark.needs("tmpfs")
def test_sqlite_needs_no_place_for_temporary_files(tmp_path: Path) -> None:
    """By default, SQLite writes temporary files outside the data directory during large changes."""
    command = [
        "unshare",
        "--mount",
        *KEEPS_NO_MOUNTS,
        "sh",
        "-c",
        IN_A_CONTAINER,
        "sh",
        str(tmp_path),
        sys.executable,
        DROP_A_LARGE_TOPIC,
    ]
    variables = {name: value for name, value in environment().items() if name not in {"TMPDIR", "SQLITE_TMPDIR"}}
    done = subprocess.run(command, env=variables, capture_output=True, text=True, check=False)
    assert done.returncode == 0, done.stderr
