"""The file layer: the one module that opens, writes, syncs and renames.

Everything durable goes through `Files`, so that tests can substitute a simulated disk and cut its power between any two
calls. A `Files` is one flat directory; names contain no slash.

What a call promises (Linux, man 2 fdatasync): written bytes survive a power cut only after `File.sync` has returned;
a created, renamed or unlinked name only after `Files.sync_names` has returned. A failed sync is final: the kernel has
dropped the pages, so a second attempt would succeed without them. `SyncFailed` is never caught and retried.
"""

import errno
import fcntl
import os
import sys
import threading
from collections.abc import Sequence
from contextlib import suppress
from pathlib import Path
from typing import Protocol

from logmq.errors import DirectoryInUse, LogMQError, UnreadableDirectory
from logmq.model import Octets
from logmq.storage import system
from logmq.storage.local.descriptors import Descriptor, Descriptors
from logmq.storage.local.file_systems import is_in_memory
from logmq.storage.local.lock_owner import lock_owner

_IOV_MAX = 1024
_SCRATCH_SIZE_MAX = 2 << 20
_thread = threading.local()


class SyncFailed(LogMQError):
    """The kernel could not make written bytes or names durable; the contents of the disk are unknown from then on."""


class File(Protocol):
    """An open file, written and read by position."""

    name: str

    def size(self) -> int:
        """The length in bytes."""
        ...

    def read_at(self, position: int, size: int) -> bytes:
        """Up to `size` bytes from `position` on; fewer only at the end of the file. Raises: OSError."""
        ...

    def read_cached_at(self, position: int, size: int) -> bytes | None:
        """Read `size` bytes or up to the file's end from the page cache; None if that would need the disk."""
        ...

    def write_at(self, position: int, buffers: Sequence[Octets]) -> None:
        """Write all buffers one after another. Raises: OSError, after which any part of them may have been written.

        Durability: none before `sync`.
        """
        ...

    def truncate(self, size: int) -> None:
        """Cut or extend (with zeros) to `size` bytes. Durability: none before `sync`."""
        ...

    def sync(self) -> None:
        """Make all written bytes and the size durable. Raises: SyncFailed, which is final."""
        ...

    def forget_cached(self) -> None:
        """Make the next reads come from the disk itself, as far as the kernel allows."""
        ...

    def close(self) -> None:
        """Close the file. Durability: closing syncs nothing."""
        ...


class Files(Protocol):
    """A flat directory of files."""

    def open(self, name: str) -> File:
        """Open a file that exists. Raises: FileNotFoundError, OSError."""
        ...

    def create(self, name: str) -> File:
        """Open a file, creating an empty one if need be. Durability: its name is durable after `sync_names`."""
        ...

    def rename(self, old: str, new: str) -> None:
        """Rename a file, replacing any other of the new name. Durability: as `create`."""
        ...

    def unlink(self, name: str) -> None:
        """Remove a name if it exists. Durability: as `create`."""
        ...

    def sync_names(self) -> None:
        """Make all creations, renames and removals durable. Raises: SyncFailed, which is final."""
        ...

    def sync_names_later(self) -> None:
        """Sync the directory when a file is next synced: before `File.sync` returns, whichever file it is."""
        ...

    def names(self) -> set[str]:
        """All file names. Unlike `sizes`, it makes no system call for each file."""
        ...

    def sizes(self) -> dict[str, int]:
        """All file names with their sizes."""
        ...

    def free_size(self) -> int:
        """Bytes that can still be written, as far as the file system says."""
        ...

    def disk_size(self) -> int:
        """Bytes of the whole file system."""
        ...


class DiskFile:
    """A file of the operating system. Closed when the last reference to it goes.

    Its descriptor may be taken away between two calls (`rest`); the next one that needs it opens the file again.
    """

    __slots__ = ("__weakref__", "_directory", "_fd", "_is_closed", "_sync_failed", "_syncing", "name", "unsynced")

    def __init__(self, name: str, directory: Directory) -> None:
        self.name = name
        self._directory = directory
        self._fd: Descriptor | None = None
        self._is_closed = False
        self.unsynced = False
        """Whether anything was written since the last sync."""
        # The kernel reports lost pages once for each descriptor: a later sync would appear to succeed.
        self._sync_failed = False
        self._syncing = threading.Lock()

    def open(self, flags: int = 0) -> Descriptor:
        """Open the file, again if need be. Raises: OSError."""
        if self._is_closed:
            raise OSError(errno.EBADF, os.strerror(errno.EBADF), self.name)
        fd = self._directory.open_descriptor(self, flags)
        self._fd = fd
        return fd  # not `self._fd`, which another thread may have taken away already

    def size(self) -> int:
        """The length in bytes."""
        return os.fstat(self._fd or self.open()).st_size

    def read_at(self, position: int, size: int) -> bytes:
        """Read until there are `size` bytes or the file ends."""
        fd = self._fd or self.open()
        data = os.pread(fd, size, position)
        if len(data) == size or not data:
            return data
        parts = [data]
        got = len(data)
        while got < size:
            data = os.pread(fd, size - got, position + got)
            if not data:
                break
            parts.append(data)
            got += len(data)
        return b"".join(parts)

    def read_cached_at(self, position: int, size: int) -> bytes | None:
        """None when a page is not in the page cache."""
        fd = self._fd or self.open()
        view = memoryview(_scratch(size))[:size]
        try:
            got = system.read_cached(fd, view, position)
        except BlockingIOError:
            return None
        except OSError as error:
            if error.errno != errno.EOPNOTSUPP:
                raise
            # The file system cannot tell. tmpfs never waits, but overlayfs, NFS and ZFS may wait for long.
            if is_in_memory(os.fstat(fd).st_dev):
                return self.read_at(position, size)
            return None

        if got < size and position + got < self.size():
            return None  # the read ended at a page that is not cached, not at the end of the file
        return bytes(view[:got])

    def write_at(self, position: int, buffers: Sequence[Octets]) -> None:
        """Write all buffers, continuing after short writes."""
        fd = self._fd or self.open()
        if len(buffers) == 1:
            size = len(buffers[0])
            written = os.pwrite(fd, buffers[0], position)
        elif len(buffers) <= _IOV_MAX:
            size = sum(map(len, buffers))
            written = os.pwritev(fd, buffers, position)
        else:  # more buffers than one system call takes
            self.write_at(position, (b"".join(buffers),))
            return
        if written != size:
            self._write_rest(fd, position, b"".join(buffers), written)
        self.unsynced = True  # afterwards, as another thread may be syncing what was written before
        if fd is not self._fd:
            self._sync_rested(fd)

    def _write_rest(self, fd: int, position: int, data: bytes, written: int) -> None:
        rest = memoryview(data)
        while written < len(data):
            count = os.pwrite(fd, rest[written:], position + written)
            if count == 0:
                raise OSError(errno.EIO, "write() returned 0 without an error", self.name)
            written += count

    def truncate(self, size: int) -> None:
        """Cut or extend to `size` bytes."""
        fd = self._fd or self.open()
        os.ftruncate(fd, size)
        self.unsynced = True
        if fd is not self._fd:
            self._sync_rested(fd)

    def sync(self) -> None:
        """fdatasync, after an fsync of the directory if that is due. Once it has failed, it always fails."""
        if self._directory.names_due:
            self._directory.sync_due_names()
        with self._syncing:
            if self._sync_failed:
                raise SyncFailed(f"fdatasync of {self.name} failed before")
            fd = self._fd
            if fd is not None:  # else `rest` has synced it
                self._sync(fd)
            elif self._is_closed:
                raise OSError(errno.EBADF, os.strerror(errno.EBADF), self.name)

    def _sync(self, fd: int) -> None:
        """Make the file's data durable, unless its directory is temporary. Raises: SyncFailed."""
        self.unsynced = False  # beforehand, so that a write during the sync sets it again
        if self._directory.is_temporary:
            return
        try:
            system.sync_data(fd)
        except OSError as error:
            self._sync_failed = True
            raise SyncFailed(f"fdatasync of {self.name} failed: {error.strerror}") from error

    def rest(self) -> None:
        """Let go of the descriptor, after a sync: only through it does the kernel surely report lost pages.

        If that fails, so does the next `sync`.
        """
        with self._syncing:
            fd = self._fd
            self._fd = None
            if fd is not None and self.unsynced:
                with suppress(SyncFailed):
                    self._sync(fd)

    def _sync_rested(self, fd: int) -> None:
        """Sync what was written while another thread took the descriptor away."""
        with self._syncing, suppress(SyncFailed):
            self._sync(fd)

    def forget_cached(self) -> None:
        """Drop the file's pages from the page cache, as far as the kernel allows."""
        system.forget_cached(self._fd or self.open())

    def close(self) -> None:
        """Close the descriptor; further calls do nothing."""
        self._is_closed = True
        self._fd = None


def _scratch(size: int) -> bytearray:
    """A buffer of at least `size` bytes with arbitrary contents, reused by this thread unless it is too large.

    A new buffer for each read would first be filled with zeros, which costs half as much as the read.
    """
    if size > _SCRATCH_SIZE_MAX:
        return bytearray(size)
    buffer: bytearray | None = getattr(_thread, "scratch", None)
    if buffer is None or len(buffer) < size:
        buffer = bytearray(size)
        _thread.scratch = buffer
    return buffer


class Directory:
    """A directory of the operating system, locked against a second process from construction to `close`."""

    def __init__(self, path: Path, descriptors_max: int = sys.maxsize, *, is_temporary: bool = False) -> None:
        """Create the directory if need be, and lock it. Its files use at most so many descriptors.

        A temporary one is deleted after `close`, so nothing in it is ever synced.

        Raises:
            DirectoryInUse: another process has locked it.
            UnreadableDirectory: it cannot be created or opened.
        """
        self.path = path
        self.is_temporary = is_temporary
        self._descriptors = Descriptors(descriptors_max)
        self.names_due = False
        """Whether names are to be synced before the next file."""
        self._names_lost = False
        self._syncing_names = threading.Lock()
        try:
            _make_directories(path)
            self._fd = os.open(path, os.O_RDONLY | os.O_DIRECTORY)
        except OSError as error:
            reason = error.strerror
            if isinstance(error, FileExistsError):
                reason = f"{error.filename} is not a directory"
            raise UnreadableDirectory(f"the data directory {path} cannot be used: {reason}") from error
        try:
            fcntl.flock(self._fd, fcntl.LOCK_EX | fcntl.LOCK_NB)
        except BlockingIOError:
            pid = lock_owner(os.fstat(self._fd))
            os.close(self._fd)
            raise DirectoryInUse(str(path), pid) from None

    def open(self, name: str) -> DiskFile:
        """Open a file that exists."""
        file = DiskFile(name, self)
        file.open()
        return file

    def create(self, name: str) -> DiskFile:
        """Open a file, creating an empty one if need be."""
        file = DiskFile(name, self)
        file.open(os.O_CREAT)
        return file

    def open_descriptor(self, file: DiskFile, flags: int) -> Descriptor:
        """A descriptor for a file of this directory, for which another one may have to give up its own."""
        flags |= os.O_RDWR | os.O_CLOEXEC
        return self._descriptors.open(file, lambda: os.open(file.name, flags, 0o640, dir_fd=self._fd))

    def rename(self, old: str, new: str) -> None:
        """rename(2) within the directory."""
        os.rename(old, new, src_dir_fd=self._fd, dst_dir_fd=self._fd)

    def unlink(self, name: str) -> None:
        """unlink(2), but a missing name is no error."""
        try:
            os.unlink(name, dir_fd=self._fd)
        except FileNotFoundError:
            return

    def sync_names(self) -> None:
        """fsync of the directory itself. Once it has failed, it always fails."""
        with self._syncing_names:
            self._sync_names()

    def sync_names_later(self) -> None:
        """Leave the fsync of the directory to the next sync of a file."""
        with self._syncing_names:  # one in progress may be too early for the names
            self.names_due = True

    def sync_due_names(self) -> None:
        """fsync of the directory, unless another thread has just done it."""
        with self._syncing_names:
            if self.names_due:
                self._sync_names()

    def _sync_names(self) -> None:
        if self._names_lost:
            raise SyncFailed(f"fsync of the directory {self.path} failed before")
        # Both stay set if the sync raises, so that every later sync of a file fails too.
        self._names_lost = True
        self.names_due = True
        if not self.is_temporary:
            _sync_directory(self._fd, str(self.path))
        self._names_lost = False
        self.names_due = False

    def names(self) -> set[str]:
        """The names of all regular files."""
        with os.scandir(self._fd) as entries:
            return {entry.name for entry in entries if entry.is_file()}

    def sizes(self) -> dict[str, int]:
        """All regular files with their sizes."""
        sizes = {}
        with os.scandir(self._fd) as entries:
            for entry in entries:
                with suppress(FileNotFoundError):  # another thread has just removed it
                    if entry.is_file():
                        sizes[entry.name] = entry.stat().st_size
        return sizes

    def free_size(self) -> int:
        """Bytes available to this user (man 3 statvfs)."""
        found = os.fstatvfs(self._fd)
        return found.f_bavail * found.f_frsize

    def disk_size(self) -> int:
        """Bytes of the file system (man 3 statvfs)."""
        found = os.fstatvfs(self._fd)
        return found.f_blocks * found.f_frsize

    def close(self) -> None:
        """Close its files, and release the directory for other processes."""
        self._descriptors.close()
        os.close(self._fd)


def _make_directories(path: Path) -> None:
    """`mkdir -p` whose result survives a power cut: the parent of each new directory is synced."""
    if path.is_dir():
        return
    _make_directories(path.parent)
    os.mkdir(path, 0o750)
    parent = os.open(path.parent, os.O_RDONLY | os.O_DIRECTORY)
    try:
        _sync_directory(parent, str(path.parent))
    finally:
        os.close(parent)


def _sync_directory(fd: int, name: str) -> None:
    try:
        system.sync_names(fd)
    except OSError as error:
        raise SyncFailed(f"fsync of the directory {name} failed: {error.strerror}") from error
