"""Fills free memory with page cache, and evicts single files from it.

With full memory, a broker finds what it would on a machine that has been in use for a day. Many virtual machines hand
free memory back to their host. Getting a page again then costs whoever writes to it more processor time than the write,
and how many pages that are would depend on what ran before.
"""

import os
import tempfile
from functools import cache
from pathlib import Path

_MEMINFO = Path("/proc/meminfo")
_FREE_MAX = 1 / 64
"""The part of the memory that may stay free. The kernel itself keeps a little less free when memory is short."""
_SLICE_SIZE = 64 << 20
_READ_SIZE = 128 << 10
"""The default of `read_ahead_kb`, and so what the kernel reads for one call on any disk."""


def fill_free_memory(directory: Path) -> None:
    """Read holes of a file in `directory` until hardly any memory is free; what is still cached costs next to nothing.

    Does nothing on systems without /proc/meminfo.
    """
    if not _MEMINFO.exists():
        return
    size = _memory_bytes("MemTotal")
    holes = _holes(directory, size)
    for start in range(0, size, _SLICE_SIZE):
        if _memory_bytes("MemFree") < size * _FREE_MAX:
            break
        for position in range(start, start + _SLICE_SIZE, _READ_SIZE):
            os.posix_fadvise(holes, position, _READ_SIZE, os.POSIX_FADV_WILLNEED)


def evict(path: Path) -> None:
    """Remove a file from the page cache. It is synced first, since the kernel would keep its dirty pages."""
    with path.open("rb") as file:
        os.fsync(file.fileno())
        os.posix_fadvise(file.fileno(), 0, 0, os.POSIX_FADV_DONTNEED)


def _memory_bytes(field: str) -> int:
    for line in _MEMINFO.read_text().splitlines():
        name, _, value = line.partition(":")
        if name == field:
            return int(value.split()[0]) << 10
    raise RuntimeError(f"{_MEMINFO} has no {field}")


@cache
def _holes(directory: Path, size: int) -> int:
    """The descriptor of a file without blocks or a name: it takes no room on the disk, and goes with this process."""
    descriptor, path = tempfile.mkstemp(dir=directory)
    Path(path).unlink()
    os.truncate(descriptor, size)
    return descriptor
