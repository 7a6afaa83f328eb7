"""Gives a forked process its own position in each file that the program has opened for reading or appending.

A fork shares the positions with its parent, so a job that seeks and reads would get the bytes of another job. It also
shares the locks of `flock`, which then exclude nobody. A file that is open for other writes stays shared, since its
writers would otherwise overwrite each other.
"""

import os
import stat
import sys
from contextlib import suppress
from pathlib import Path

_DESCRIPTORS = Path("/proc/self/fd")
"""Opening an entry gives a new position in the same file, even if that file has been deleted or replaced."""


def separate_from_parent() -> None:
    """Reopen each such file under its descriptor, at its current position. Only Linux can do that."""
    if sys.platform != "linux" or not _DESCRIPTORS.is_dir():
        return
    for entry in _DESCRIPTORS.iterdir():
        with suppress(OSError):  # the listing's own descriptor is closed, and a file may no longer be ours to open
            _reopen(entry)


def _reopen(entry: Path) -> None:
    import fcntl  # noqa: PLC0415  # Windows lacks it

    descriptor = int(entry.name)
    flags = fcntl.fcntl(descriptor, fcntl.F_GETFL)
    writes_at_position = flags & os.O_ACCMODE != os.O_RDONLY and not flags & os.O_APPEND
    if writes_at_position or not stat.S_ISREG(os.fstat(descriptor).st_mode):
        return

    position = os.lseek(descriptor, 0, os.SEEK_CUR)
    kept_flags = os.O_ACCMODE | os.O_APPEND | os.O_SYNC  # others, such as O_NOFOLLOW, were meant for the first path
    own = os.open(entry, flags & kept_flags)
    try:
        os.lseek(own, position, os.SEEK_SET)
        os.dup2(own, descriptor, inheritable=os.get_inheritable(descriptor))
    finally:
        os.close(own)
