"""Finds the process that has locked a data directory, so that the error can name it. Only Linux tells."""

import os
from contextlib import suppress
from pathlib import Path


def lock_owner(locked: os.stat_result) -> int | None:
    """The id of the process that holds a `flock` on a file. None if it is unknown, as for another container's."""
    device = f"{os.major(locked.st_dev):02x}:{os.minor(locked.st_dev):02x}"
    with suppress(OSError):
        for line in Path("/proc/locks").read_text().splitlines():
            match line.split():  # 3: FLOCK  ADVISORY  WRITE 26684 fe:00:10084556 0 EOF
                case [_, "FLOCK", _, _, pid, file, *_] if file.endswith(f":{locked.st_ino}") and int(pid) > 0:
                    # With btrfs and overlayfs, the device in this list differs from the one that `stat` returns.
                    if file.startswith(f"{device}:") or _has_open(pid, locked):
                        return int(pid)
    return None


def _has_open(pid: str, file: os.stat_result) -> bool:
    for descriptor in Path("/proc", pid, "fd").glob("*"):
        with suppress(OSError):
            if os.path.samestat(descriptor.stat(), file):
                return True
    return False
