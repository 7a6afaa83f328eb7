"""Flushes the open files of a forked worker process, which ends without doing so.

It must not flush a file to which another thread of the parent was writing during the fork: it would repeat that
thread's data, or wait for its lock for ever. The parent finds those out afterwards, and tells it in shared memory.
"""

import gc
import io
import mmap
import os
import stat
import sys
from collections.abc import Iterator
from contextlib import contextmanager, suppress
from typing import IO, Any
from weakref import ref

_BUFFERED = (io.TextIOWrapper, io.BufferedWriter, io.BufferedRandom)
_COMPRESSED = {
    "bz2": "BZ2File",
    "compression.zstd": "ZstdFile",
    "gzip": "GzipFile",
    "lzma": "LZMAFile",
    "zipfile": "ZipFile",
}


class Inherited:
    """The files that are open in the parent when it forks."""

    def __init__(self) -> None:
        self._files = [ref(file) for file in _open_files()]
        self._was_idle = mmap.mmap(-1, len(self._files) + 1)

    @contextmanager
    def forking(self) -> Iterator[None]:
        """In the parent, the block that forks."""
        positions = [_flushed_position(file()) for file in self._files]
        for file in self._files:
            _flush(file())  # which waits for a write that has already moved the position
        yield
        for index, (file, position) in enumerate(zip(self._files, positions, strict=True)):
            self._was_idle[index] = position is not None and _flushed_position(file()) == position

    def flush(self) -> None:
        """In a child, write what it has added to these files."""
        for index, file in enumerate(self._files):
            if self._was_idle[index]:
                _flush(file())


def flush_own() -> None:
    """Flush the files that this process has opened since it called `gc.freeze`."""
    for file in _open_files():
        _flush(file)


def close_own_compressed() -> None:
    """Close the compressed files that this process has opened since `gc.freeze`. They are incomplete until then."""
    kinds = [getattr(sys.modules.get(module), name, None) for module, name in _COMPRESSED.items()]
    objects = gc.get_objects()
    for one in objects:
        if type(one) is io.TextIOWrapper:
            with suppress(Exception):  # the interpreter's own exit ignores errors too
                if type(one.buffer) in kinds:
                    one.flush()
    for one in objects:
        if type(one) in kinds:
            with suppress(Exception):
                one.close()


def _open_files() -> list[IO[Any]]:
    """The files on disk, since flushing a pipe may block. `isinstance` would make lazy proxies load their objects."""
    return [one for one in gc.get_objects() if type(one) in _BUFFERED and _is_on_disk(one)]


def _is_on_disk(file: IO[Any]) -> bool:
    with suppress(OSError, ValueError):  # it is closed
        raw = getattr(getattr(file, "buffer", file), "raw", None)
        return type(raw) is io.FileIO and raw.writable() and stat.S_ISREG(os.fstat(raw.fileno()).st_mode)
    return False


def _flush(file: IO[Any] | None) -> None:
    if file is not None:
        with suppress(OSError, ValueError):  # the interpreter's own exit ignores these too
            file.flush()


def _flushed_position(file: IO[Any] | None) -> int | None:
    if file is not None:
        with suppress(OSError, ValueError):
            file.flush()
            return os.lseek(file.fileno(), 0, os.SEEK_CUR)
    return None
