"""A directory whose changes stay in memory: for looking at what a start would do, without doing it."""

import errno
import os
from collections.abc import Sequence

from logmq.model import Octets
from logmq.storage.local.files import File, Files
from logmq.storage.local.names import is_torn


class _Change:
    """A file as it would be: what is in `written` replaces the bytes of `below`, of which `kept` still count."""

    def __init__(self, below: File | None) -> None:
        self.below = below
        self.size = self.kept = 0 if below is None else below.size()
        self.written: list[tuple[int, bytes]] = []

    def read(self, position: int, size: int) -> bytes:
        """Up to `size` bytes, as a file of the operating system gives them."""
        size = max(0, min(size, self.size - position))
        below = b"" if self.below is None else self.below.read_at(position, min(size, max(0, self.kept - position)))
        data = bytearray(below.ljust(size, b"\0"))
        for start, piece in self.written:
            first = max(start, position)
            end = min(start + len(piece), position + size)
            if first < end:
                data[first - position : end - position] = piece[first - start : end - start]
        return bytes(data)

    def truncate(self, size: int) -> None:
        """Cut or extend with zeros."""
        self.size, self.kept = size, min(self.kept, size)
        self.written = [(start, piece[: size - start]) for start, piece in self.written if start < size]


class OverlayFile:
    """An open file of an overlay."""

    def __init__(self, name: str, change: _Change) -> None:
        self.name = name
        self._change = change

    def size(self) -> int:
        """The size of the file, including the changes in memory."""
        return self._change.size

    def read_at(self, position: int, size: int) -> bytes:
        """Read `size` bytes or up to the end, with the changes in memory laid over the real file."""
        return self._change.read(position, size)

    def read_cached_at(self, position: int, size: int) -> bytes | None:
        """Read as `read_at` does. This never returns None, even if the real file has to be read from disk."""
        return self._change.read(position, size)

    def write_at(self, position: int, buffers: Sequence[Octets]) -> None:
        """Write into memory only. What is set aside is not kept, as nobody reads it here and it may be large."""
        data = b"" if is_torn(self.name) else b"".join(buffers)
        if data.strip(b"\0") or position < self._change.size:
            self._change.written.append((position, data))
        self._change.size = max(self._change.size, position + sum(map(len, buffers)))

    def truncate(self, size: int) -> None:
        """Cut the file or extend it with zeros, in memory only."""
        self._change.truncate(size)

    def sync(self) -> None:
        """Does nothing."""

    def forget_cached(self) -> None:
        """Does nothing."""

    def close(self) -> None:
        """Does nothing."""


class Overlay:
    """`Files` on top of others, which stay as they are."""

    def __init__(self, below: Files) -> None:
        self._below = below
        self._names = dict.fromkeys(below.sizes())
        self._changes: dict[str, _Change] = {}

    def open(self, name: str) -> OverlayFile:
        """Open a file that exists, so that its changes stay in memory. Raises: FileNotFoundError."""
        if name not in self._names:
            raise FileNotFoundError(errno.ENOENT, os.strerror(errno.ENOENT), name)
        if name not in self._changes:
            self._changes[name] = _Change(self._below.open(name))
        return OverlayFile(name, self._changes[name])

    def create(self, name: str) -> OverlayFile:
        """Open a file, creating an empty one in memory if need be."""
        if name not in self._names:
            self._names[name] = None
            self._changes[name] = _Change(None)
        return self.open(name)

    def rename(self, old: str, new: str) -> None:
        """Rename a file in memory only, replacing any other of the new name."""
        self.open(old)
        self._changes[new] = self._changes.pop(old)
        del self._names[old]
        self._names[new] = None

    def unlink(self, name: str) -> None:
        """Hide a file, if it exists. The real file stays."""
        self._names.pop(name, None)
        self._changes.pop(name, None)

    def sync_names(self) -> None:
        """Does nothing."""

    def sync_names_later(self) -> None:
        """Does nothing."""

    def names(self) -> set[str]:
        """The names of all files, after the changes in memory."""
        return set(self._names)

    def sizes(self) -> dict[str, int]:
        """The names of all files with their sizes, after the changes in memory."""
        below = self._below.sizes()
        return {name: self._changes[name].size if name in self._changes else below[name] for name in self._names}

    def free_size(self) -> int:
        """The free bytes of the real file system, which the changes in memory do not affect."""
        return self._below.free_size()

    def disk_size(self) -> int:
        """The bytes of the whole real file system."""
        return self._below.disk_size()
