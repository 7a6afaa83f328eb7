"""The system calls that Linux and macOS do not have in common, and what each uses instead.

| | Linux | macOS |
|---|---|---|
| make written bytes durable | fdatasync | fcntl(F_FULLFSYNC): after fsync they may still be in the drive's cache |
| make names durable | fsync | the same |
| read only what is in memory | preadv2(RWF_NOWAIT) | nothing, so every read may wait |
| forget what is in memory | posix_fadvise(DONTNEED) | nothing |
"""

import errno
import os
from contextlib import suppress

_FULL_SYNC: int | None = None
with suppress(ImportError):  # on Windows, the command line loads this to inspect a cluster
    import fcntl

    _FULL_SYNC = getattr(fcntl, "F_FULLFSYNC", None)

_NOWAIT: int | None = getattr(os, "RWF_NOWAIT", None)
_NO_FULL_SYNC = frozenset({errno.ENOTSUP, errno.EINVAL, errno.ENOTTY})
"""The errors of file systems that do not know it, such as those of a network."""


def sync_data(fd: int) -> None:
    """Make the bytes and the size of a file durable. Raises: OSError."""
    if _FULL_SYNC is None:
        os.fdatasync(fd)
    else:
        _sync_fully(fd, _FULL_SYNC)


def sync_names(fd: int) -> None:
    """Make the names in a directory durable. Raises: OSError."""
    if _FULL_SYNC is None:
        os.fsync(fd)
    else:
        _sync_fully(fd, _FULL_SYNC)


def _sync_fully(fd: int, command: int) -> None:
    try:
        fcntl.fcntl(fd, command)
    except OSError as error:
        if error.errno not in _NO_FULL_SYNC:
            raise
        os.fsync(fd)


def read_cached(fd: int, view: memoryview, position: int) -> int:
    """Read what is in memory; returns the number of bytes.

    Raises: BlockingIOError: the first bytes are not in memory, or the system cannot tell. OSError with EOPNOTSUPP: the
    file system cannot tell.
    """
    if _NOWAIT is None:
        raise BlockingIOError
    return os.preadv(fd, [view], position, _NOWAIT)


def forget_cached(fd: int) -> None:
    """Let the next reads come from the disk, where the system can do that. What is not synced stays."""
    if hasattr(os, "posix_fadvise"):
        os.posix_fadvise(fd, 0, 0, os.POSIX_FADV_DONTNEED)
