"""The file that occupies the reserve's space, so that other programs cannot take it.

    reserve   the most space that the directory has ever had left, in 20 digits | filler

It is never synced. If it is lost or damaged, the reserve is sized by the space that is left now.
"""

import threading
from contextlib import closing, suppress

from logmq.limits import KIB, MIB
from logmq.runtime.sources import random_bytes
from logmq.storage.local.files import File, Files
from logmq.storage.local.names import RESERVE

_HEADER_SIZE = 20
_BLOCK_SIZE = 256 * KIB
_GROWTH_MAX = 4 * MIB
"""Bytes that are added at once. The event loop writes them into the page cache."""

_shrinking = threading.Lock()
"""Of two truncations at once, the second could extend the file by a hole."""


class ReserveFile:
    """The file, which may not exist. Belongs to the event loop. All methods raise OSError."""

    def __init__(self, files: Files) -> None:
        self._files = files
        self._file = files.open(RESERVE) if RESERVE in files.names() else None

    @property
    def exists(self) -> bool:
        """Whether there is a file, with or without filler."""
        return self._file is not None

    def size(self) -> int:
        """The bytes that it can give back."""
        return 0 if self._file is None else _filler_size(self._file)

    def read_peak_size(self) -> int:
        """The number in the header; 0 if there is none."""
        header = b"" if self._file is None else self._file.read_at(0, _HEADER_SIZE)
        return int(header) if header.isdigit() else 0

    def grow(self, size: int, peak_size: int) -> None:
        """Occupy up to `size` more bytes, and write the header."""
        if self._file is None:
            self._file = self._files.create(RESERVE)
        self._file.write_at(0, [b"%0*d" % (_HEADER_SIZE, peak_size)])

        size = min(size, _GROWTH_MAX)
        block = random_bytes(_BLOCK_SIZE)  # zeros take no space on a file system that compresses
        self._file.write_at(self._file.size(), [block[: size - start] for start in range(0, size, _BLOCK_SIZE)])

    def shrink(self, size: int) -> None:
        """Give up to `size` bytes back."""
        if self._file is not None:
            _shrink(self._file, size)

    def delete(self) -> None:
        """Remove the file, if there is one."""
        if self._file is not None:
            self._files.unlink(RESERVE)
            self._file.close()
            self._file = None


def release(files: Files, size: int, *, allows_less: bool = False) -> bool:
    """Shrink the file until `size` bytes of the disk are free, and return whether they are. Safe in any thread.

    If the file is too small for that, it is emptied with `allows_less`, and otherwise left alone.
    """
    lacking = size - files.free_size()
    if lacking <= 0:
        return True
    with suppress(OSError), closing(files.open(RESERVE)) as file:
        is_enough = lacking <= _filler_size(file)
        if is_enough or allows_less:
            _shrink(file, lacking)
        return is_enough
    return False


def _filler_size(file: File) -> int:
    return max(0, file.size() - _HEADER_SIZE)


def _shrink(file: File, size: int) -> None:
    with _shrinking:
        file.truncate(file.size() - min(size, _filler_size(file)))
