"""`Objects` in a directory (`file://`), for example on NFS.

obstore has this too, but does not sync an object to the disk before `put` returns.

When a volume is unmounted, its path is missing or leads to an empty directory on the local disk. So the first write
leaves the file `.logmq` in the directory. Once that has been seen, a directory without it is a store that is away.
"""

import asyncio
import os
from collections.abc import Iterable, Iterator, Sequence
from contextlib import suppress
from itertools import islice
from pathlib import Path
from typing import BinaryIO

from logmq.model import Octets
from logmq.runtime.sources import uuid4
from logmq.storage import system
from logmq.storage.objects.contract import CLUSTER_MARK, ObjectMissing, StoreGone, TakeNames
from logmq.storage.objects.errors import deleting, failure_of

_MARK = ".logmq"
_PAGE_COUNT = 1000
_MKDIR_COUNT_MAX = 10
"""How often a directory is made for one object. A broken link in its path looks like a removal each time."""


class DirectoryObjects:
    """A shared directory. An object is a file that gets its name once it is complete and synced."""

    def __init__(self, path: Path, *, is_private: bool = False, is_marked: bool = False) -> None:
        """`is_private` keeps other users out of what is created. `is_marked` says that it was written to before."""
        self._path = path
        self._is_private = is_private
        self._is_marked = is_marked
        self._synced_directories: set[Path] = set()
        """Directories whose own names have been synced."""
        self._is_path_synced = False

    async def put(self, name: str, *parts: Octets) -> None:
        """Write an object as a file, on a thread. It is permanent once this returns."""
        try:
            await asyncio.to_thread(self._put, name, parts)
        except OSError as error:
            raise failure_of(error, f"writing {name}: {error}") from error

    def _put(self, name: str, parts: Sequence[Octets]) -> None:
        self._check_mark()
        if not self._is_marked:
            self._mark()
        target = self._path / name
        new = target.with_name(f".{target.name}.{uuid4().hex}")
        try:
            with self._create(new) as file:
                file.writelines(parts)
                file.flush()
                system.sync_data(file.fileno())
        except OSError:
            with suppress(OSError):  # or each retry would leave another file
                new.unlink()
            raise
        new.rename(target)
        _sync_names(target.parent)
        self._sync_new_directories(target.parent)
        self._check_mark()

    def _check_mark(self) -> None:
        """Check that the directory is still the store. Raises: StoreGone, OSError."""
        if (self._path / _MARK).exists():
            self._is_marked = True
        elif self._is_marked:
            raise StoreGone(
                f"{self._path / _MARK} is gone: mount the volume again, or create this file if you have emptied the"
                " directory on purpose"
            )

    def _mark(self) -> None:
        with suppress(FileExistsError):
            self._path.mkdir(0o700 if self._is_private else 0o777, parents=True)
        (self._path / _MARK).touch()
        _sync_names(self._path)
        self._is_marked = True

    def _create(self, path: Path) -> BinaryIO:
        """Open a new file, making its directory if need be. While that is empty, any broker may remove it again."""
        for _ in range(_MKDIR_COUNT_MAX):
            with suppress(FileNotFoundError):
                return path.open("wb")
            self._synced_directories.clear()
            for parent in reversed(path.relative_to(self._path).parents[:-1]):
                with suppress(FileExistsError, FileNotFoundError):
                    (self._path / parent).mkdir(0o750 if self._is_private else 0o777)
        return path.open("wb")

    def _sync_new_directories(self, directory: Path) -> None:
        """Sync the names of a new directory and of those above it."""
        new = [one for one in (directory, *directory.parents) if one.is_relative_to(self._path) and one != self._path]
        new = [one for one in new if one not in self._synced_directories]
        for one in new:
            _sync_names(one.parent)
        self._synced_directories.update(new)
        if not self._is_path_synced:
            _sync_path(self._path)
            self._is_path_synced = True

    async def get(self, name: str, start: int, size: int) -> bytes:
        """Read a range of an object's file, on a thread. The result is shorter at the file's end."""
        try:
            return await asyncio.to_thread(self._get, name, start, size)
        except OSError as error:
            raise failure_of(error, f"reading {name}: {error}") from error

    def _get(self, name: str, start: int, size: int) -> bytes:
        try:
            with (self._path / name).open("rb") as file:
                file.seek(start)
                return file.read(size)
        except FileNotFoundError as error:
            self._check_mark()
            raise ObjectMissing(name) from error

    async def names(self, prefix: str) -> list[str]:
        """The sorted names of all objects below `prefix`."""
        found: list[str] = []
        await self.scan(prefix, found.extend)
        return sorted(found)

    async def scan(self, prefix: str, take: TakeNames) -> None:
        """Walk the directory `prefix` on a thread, and call `take` with a page of names at a time."""
        names = self._walk(self._path / prefix)
        while True:
            try:
                page = await asyncio.to_thread(self._next_page, names)
            except OSError as error:
                raise failure_of(error, f"listing {prefix}: {error}") from error
            take(page)
            if len(page) < _PAGE_COUNT:
                return

    def _next_page(self, names: Iterator[str]) -> list[str]:
        page = list(islice(names, _PAGE_COUNT))
        self._check_mark()
        return page

    def _walk(self, directory: Path) -> Iterator[str]:
        """A directory that is gone has no objects. One that cannot be read may have some, so that raises OSError."""
        parent = directory.relative_to(self._path)
        with suppress(FileNotFoundError), os.scandir(directory) as entries:
            for entry in entries:
                if entry.name.startswith("."):  # such as a file server's .snapshot
                    continue
                if not entry.is_dir():
                    yield str(parent / entry.name)
                elif not entry.is_symlink():
                    yield from self._walk(directory / entry.name)

    async def delete(self, names: Iterable[str]) -> None:
        """Delete the files of these objects, on a thread. Missing ones are no error."""
        name_list = list(names)
        try:
            await asyncio.to_thread(self._delete, name_list)
        except OSError as error:
            raise failure_of(error, f"{deleting(name_list)}: {error}") from error

    def _delete(self, names: list[str]) -> None:
        self._check_mark()
        for name in names:
            (self._path / name).unlink(missing_ok=True)
        for directory in {(self._path / name).parent for name in names}:
            with suppress(OSError):  # directories of dead brokers become empty; a writer recreates its own
                directory.rmdir()


def has_objects(directory: Path) -> bool:
    """Whether LogMQ has written to a directory. Before there was a mark, a cluster left the object `cluster`."""
    return os.path.isfile(directory / _MARK) or os.path.isfile(directory / CLUSTER_MARK)  # noqa: PTH113 - never raises


def remove_unfinished(directory: Path) -> None:
    """Remove the files of puts that a crash has interrupted. A put in progress fails. Raises: OSError."""
    for file in directory.glob(".*." + "[0-9a-f]" * 32):
        file.unlink(missing_ok=True)


def _sync_path(directory: Path) -> None:
    """Sync the names that lead to a directory in its file system, as any broker may just have made them."""
    directory = directory.resolve()
    with suppress(PermissionError):  # no broker has made what it may not read
        while not directory.is_mount():
            directory = directory.parent
            _sync_names(directory)


def _sync_names(directory: Path) -> None:
    descriptor = os.open(directory, os.O_RDONLY | os.O_DIRECTORY)
    try:
        system.sync_names(descriptor)
    finally:
        os.close(descriptor)
