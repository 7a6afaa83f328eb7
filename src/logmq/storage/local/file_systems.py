"""What the type of a file system says about reads and locks in it."""

import os
from functools import cache
from pathlib import Path

_MOUNTS = Path("/proc/self/mountinfo")
_IN_MEMORY = frozenset({"tmpfs", "ramfs"})
_LOCKED_LOCALLY = frozenset({
    "9p", "afs", "cifs", "fuse.gcsfuse", "fuse.glusterfs", "fuse.juicefs", "fuse.rclone", "fuse.s3fs", "fuse.sshfs",
    "nfs", "nfs4", "smb3", "vboxsf", "virtiofs",
})  # fmt: skip
"""Shared with other machines. A lock of a directory is known only to this one, or may be: some depend on options."""


def is_in_memory(device: int) -> bool:
    """Whether files of this device (`st_dev`) are in memory, so that reading them never waits for a disk."""
    return _type_of(device) in _IN_MEMORY


def shared_type(directory: Path) -> str | None:
    """The type of the directory's file system, if other machines may use it without seeing this one's locks."""
    found = _type_of(directory.stat().st_dev)
    return found if found in _LOCKED_LOCALLY else None


@cache
def _type_of(device: int) -> str:
    """The type of a mounted file system; empty if unknown."""
    try:
        return type_in(_MOUNTS.read_text(encoding="utf-8", errors="replace"), device)
    except OSError:  # /proc is not there
        return ""


def type_in(mounts: str, device: int) -> str:
    """The type of a device's file system by `mounts`, the contents of /proc/self/mountinfo (man 5 proc):

    36 35 98:0 /mnt1 /mnt2 rw,noatime master:1 - ext3 /dev/root rw
          device                                 type
    """
    number = f"{os.major(device)}:{os.minor(device)}"
    for line in mounts.splitlines():
        before, _, behind = line.partition(" - ")
        if before.split(" ", 3)[2:3] == [number]:
            return behind.partition(" ")[0]
    return ""
