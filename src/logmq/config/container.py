"""The memory limit of the container or service in which this process runs, from Linux's control groups."""

import re
from collections.abc import Iterator
from pathlib import Path

_INHERITED_LIMIT = re.compile(r"^hierarchical_memory_limit (.*)$", re.MULTILINE)
"""In version 1, it includes the groups that a container cannot see, such as that of its ECS task."""


def memory_limit(root: Path = Path("/")) -> int | None:
    """The lowest limit in bytes of the process's control group and those above it; None if none can be read."""
    values = [value.strip() for value in _limits(root)]
    return min([int(value) for value in values if value.isdecimal()], default=None)


def _limits(root: Path) -> Iterator[str]:
    """A container may be told the host's path of its group, while that group is mounted as the top one."""
    for line in _read(root / "proc/self/cgroup").splitlines():
        controllers, _, path = line.partition(":")[2].partition(":")
        own_group = Path(path.lstrip("/"))
        for group in (own_group, *own_group.parents):
            if not controllers:  # version 2
                directory = root / "sys/fs/cgroup" / group
                yield _read(directory / "memory.max")
                yield _read(directory / "memory.high")  # beyond it, the kernel throttles the process
            elif "memory" in controllers.split(","):
                directory = root / "sys/fs/cgroup/memory" / group
                yield _read(directory / "memory.limit_in_bytes")
                yield from _INHERITED_LIMIT.findall(_read(directory / "memory.stat"))


def _read(file: Path) -> str:
    try:
        return file.read_text("utf-8", "surrogateescape")
    except OSError:
        return ""
