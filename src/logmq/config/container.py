"""The memory limit of the container or service in which this process runs, from Linux's control groups."""

from __future__ import annotations

from collections.abc import Iterator
from pathlib import Path


def memory_limit(root: Path = Path("/")) -> int | None:
    """The lowest limit in bytes of the process's control group and those above it; None if none can be read."""
    values = [_read(file).strip() for file in _limit_files(root)]
    return min([int(value) for value in values if value.isdecimal()], default=None)


def _limit_files(root: Path) -> Iterator[Path]:
    """A container may be told the host's path of its group, while that group is mounted as the top one."""
    for line in _read(root / "proc/self/cgroup").splitlines():
        controllers, _, path = line.partition(":")[2].partition(":")
        own_group = Path(path.lstrip("/"))
        for group in (own_group, *own_group.parents):
            if not controllers:  # version 2
                yield root / "sys/fs/cgroup" / group / "memory.max"
                yield root / "sys/fs/cgroup" / group / "memory.high"  # beyond it, the kernel throttles the process
            elif "memory" in controllers.split(","):
                yield root / "sys/fs/cgroup/memory" / group / "memory.limit_in_bytes"


def _read(file: Path) -> str:
    try:
        return file.read_text("utf-8", "surrogateescape")
    except OSError:
        return ""
