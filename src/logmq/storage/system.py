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
from collections.abc import Callable
from contextlib import suppress
from functools import cache

from logmq.runtime.libc import c_function

_FULL_SYNC: int | None = None
with suppress(ImportError):  # on Windows, the command line loads this to inspect a cluster
    import fcntl

    _FULL_SYNC = getattr(fcntl, "F_FULLFSYNC", None)

_NO_FULL_SYNC = frozenset({errno.ENOTSUP, errno.EINVAL, errno.ENOTTY})
"""The errors of file systems that do not know it, such as those of a network."""

_RWF_NOWAIT = 8
"""From linux/fs.h; the same on all architectures."""
_NO_PREADV2 = frozenset({errno.ENOSYS, errno.EPERM})
"""The errors of a kernel that lacks the call, and of a sandbox that forbids it."""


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
    read = _nowait_reader()
    if read is None:
        raise BlockingIOError

    result = read(fd, view, position)
    if result >= 0:
        return result
    if -result in _NO_PREADV2 or -result == errno.EINTR:
        raise BlockingIOError
    raise OSError(-result, os.strerror(-result))  # for EAGAIN, that is a BlockingIOError


@cache
def _nowait_reader() -> Callable[[int, memoryview, int], int] | None:
    """A function that calls preadv2(RWF_NOWAIT), and returns a size or a negated errno; None without that call.

    `os.preadv` would do the same, but portable builds of Python, such as conda-forge's, were compiled without the flag.
    """
    # On 32-bit systems, glibc's `preadv2` takes a 32-bit position. musl has only that name, always with 64 bits.
    preadv2 = c_function("preadv64v2") or c_function("preadv2")
    if preadv2 is None:
        return None

    from ctypes import addressof, c_char, c_int64, c_size_t, get_errno  # noqa: PLC0415 - it slows the start

    iovec, start_of = c_size_t * 2, (c_char * 0).from_buffer

    def read(fd: int, view: memoryview, position: int) -> int:
        vector = iovec(addressof(start_of(view)), view.nbytes)
        size = preadv2(fd, vector, 1, c_int64(position), _RWF_NOWAIT)  # as an int: Linux reads less than 2 GiB
        return size if size >= 0 else -get_errno()

    return read


def forget_cached(fd: int) -> None:
    """Let the next reads come from the disk, where the system can do that. What is not synced stays."""
    if hasattr(os, "posix_fadvise"):
        os.posix_fadvise(fd, 0, 0, os.POSIX_FADV_DONTNEED)
