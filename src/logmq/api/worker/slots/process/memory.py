"""The memory that a worker process uses itself, without what it shares with its parent."""

import mmap
import sys
from contextlib import suppress
from pathlib import Path

if sys.platform != "win32":
    import resource


class OwnMemory:
    """Compares this process's memory with a limit. Not for Windows."""

    def __init__(self, size_max: int, *, is_forked: bool) -> None:
        self.size_max = size_max
        self._inherited_size = _peak_size() if is_forked else 0
        self._shared_size = 0
        """How much of the resident memory was not its own when that was last measured."""
        self._fault_count = 0

    def excessive_size(self) -> int | None:
        """The size in bytes, if it is above the limit."""
        size = _peak_size() - self._inherited_size
        with suppress(OSError):  # only Linux tells more
            size = self._size_on_linux()
        return size if size > self.size_max else None

    def _size_on_linux(self) -> int:
        """Below the limit, this may be an upper bound. Measuring walks through all pages, which takes milliseconds."""
        resident_size = int(Path("/proc/self/statm").read_bytes().split()[1]) * mmap.PAGESIZE
        fault_count = resource.getrusage(resource.RUSAGE_SELF).ru_minflt
        copied_size = (fault_count - self._fault_count) * mmap.PAGESIZE  # each fault may have copied a shared page
        bound = resident_size - max(0, self._shared_size - copied_size)
        if bound <= self.size_max:
            return bound

        lines = Path("/proc/self/smaps_rollup").read_text().splitlines()
        size = sum(int(line.split()[1]) * 1024 for line in lines if line.startswith("Private_Dirty:"))
        self._shared_size = resident_size - size
        self._fault_count = fault_count
        return size


def _peak_size() -> int:
    unit = 1 if sys.platform == "darwin" else 1024
    return resource.getrusage(resource.RUSAGE_SELF).ru_maxrss * unit
