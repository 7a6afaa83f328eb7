"""The SQLite database of a data directory: how it is opened and changed, and why it works on a full disk.

A change is in the database file itself before anybody hears of it. It goes to SQLite's write-ahead log, which makes it
atomic, and is copied from there at once (a checkpoint). So after a crash the log matters only for a change that was
being made. SQLite restarts it for each change, unless another program is reading.

SQLite shares an index of the log with other programs in a mapped file. A full disk has no space for that, and then ends
the process with SIGBUS or refuses to open the database, so there SQLite gets the database for itself and keeps the
index in memory. Sources: https://sqlite.org/wal.html#noshm, `walCheckpoint` and `walIndexAppend` in SQLite's wal.c.
"""

import errno
import os
import sqlite3
from collections.abc import Callable
from contextlib import suppress
from pathlib import Path

from logmq.storage.local.files import SyncFailed
from logmq.storage.system import sync_data

_RESERVE_SIZE = 256 * 1024
"""Free pages in the database, and the least size of its log: enough to drop and alter topics for a long time."""
_SHARING_FREE_SIZE = 1024 * 1024
"""Free disk space that lets other programs use the database; SQLite needs 32 KiB of it."""
_SYNC_ERRORS = frozenset({sqlite3.SQLITE_IOERR_FSYNC, sqlite3.SQLITE_IOERR_DIR_FSYNC})
_NO_SPACE = frozenset({sqlite3.SQLITE_FULL, sqlite3.SQLITE_IOERR_WRITE})
"""A full disk; a quota, or a limit on the size of files."""


class Database:
    """One connection, for one thread at a time."""

    def __init__(self, path: Path, *, is_temporary: bool = False) -> None:
        """Open the database, creating it if need be. A temporary one is never synced.

        Raises: sqlite3.Error, OSError, SyncFailed.
        """
        self._is_temporary = is_temporary
        self._path = path
        self._log = path.with_name(f"{path.name}-wal")
        _make_private(path)
        self._reserve_log()
        disk = os.statvfs(path)
        shared = disk.f_bavail * disk.f_frsize >= _SHARING_FREE_SIZE
        # Closed last: closing any descriptor of a file ends the locks that the process has on it (man 2 fcntl).
        self._fd = os.open(path, os.O_RDWR | os.O_CLOEXEC)
        self.connection = sqlite3.connect(path, isolation_level=None, check_same_thread=False)
        try:
            self._set_up(shared=shared)
        except BaseException:
            self._close()
            raise

    def _set_up(self, *, shared: bool) -> None:
        for setting in (
            f"locking_mode = {'NORMAL' if shared else 'EXCLUSIVE'}",  # before the log is opened
            f"synchronous = {'OFF' if self._is_temporary else 'NORMAL'}",  # sync when the log is copied: at once
            "journal_mode = WAL",
            "checkpoint_fullfsync = ON",  # on macOS, where a sync alone reaches the drive's cache
            "wal_autocheckpoint = 0",  # SQLite would ignore its errors
            "temp_store = MEMORY",  # there may be no other place that can be written
            "foreign_keys = ON",
        ):
            self.connection.execute(f"PRAGMA {setting}")
        (self._page_size,) = self.connection.execute("PRAGMA page_size").fetchone()
        (version,) = self.connection.execute("PRAGMA user_version").fetchone()
        if not shared:
            self._copy_log()
        elif version:  # a new database is about to get its tables
            # The first write fills the mapped file, which later needs no more space.
            self.change(lambda: self.connection.execute(f"PRAGMA user_version = {version}"))

    def change[T](self, function: Callable[[], T], *, grows: bool = False) -> T:
        """Run `function` as one transaction. One that `grows` the database leaves free pages for others on a full disk.

        Durability: its effect is in the database file once this returns, or in the log while another program reads.
        Raises: what `function` raises, and sqlite3.Error: nothing has changed. SyncFailed: nobody knows.
        """
        try:
            self.connection.execute("BEGIN IMMEDIATE")
            try:
                if grows and not self._is_temporary:
                    self._add_free_pages()
                result = function()
                self._extend()
                self.connection.execute("COMMIT")
            except BaseException:
                if self.connection.in_transaction:
                    self.connection.execute("ROLLBACK")
                raise
        except sqlite3.DatabaseError as error:
            if getattr(error, "sqlite_errorcode", None) in _SYNC_ERRORS:
                raise self._sync_failed(error) from error
            raise
        self._copy_log()
        return result

    def _extend(self) -> None:
        """Write to where new pages will be, so that a full disk refuses the transaction and not its checkpoint."""
        (count,) = self.connection.execute("PRAGMA page_count").fetchone()
        size = os.fstat(self._fd).st_size
        try:
            while size < count * self._page_size:
                size += os.pwrite(self._fd, bytes(count * self._page_size - size), size)
        except OSError as error:  # told as SQLite does
            full = error.errno == errno.ENOSPC
            refused = sqlite3.OperationalError("database or disk is full" if full else "disk I/O error")
            refused.sqlite_errorcode = sqlite3.SQLITE_FULL if full else sqlite3.SQLITE_IOERR_WRITE
            raise refused from error

    def _copy_log(self) -> None:
        try:
            _, logged, copied = self.connection.execute("PRAGMA wal_checkpoint(PASSIVE)").fetchone()
        except sqlite3.DatabaseError as error:
            if getattr(error, "sqlite_errorcode", None) not in _NO_SPACE:
                raise self._sync_failed(error) from error
            logged, copied = 1, 0  # some file systems need space even to overwrite
        if copied < logged:
            self._sync_log()  # which the next change copies

    def _sync_log(self) -> None:
        fd = os.open(self._log, os.O_RDWR | os.O_CLOEXEC)
        try:
            sync_data(fd)
        except OSError as error:
            raise self._sync_failed(error) from error
        finally:
            os.close(fd)

    def _sync_failed(self, error: Exception) -> SyncFailed:
        return SyncFailed(f"sync of {self._path.name} failed: {error}")

    def _add_free_pages(self) -> None:
        execute = self.connection.execute
        execute("DROP TABLE IF EXISTS reserve")  # a crash of an earlier version may have left it
        (free_count,) = execute("PRAGMA freelist_count").fetchone()
        if free_count * self._page_size < _RESERVE_SIZE // 2:
            execute("CREATE TABLE reserve (filler BLOB)")
            execute("INSERT INTO reserve VALUES (zeroblob(?))", (_RESERVE_SIZE,))
            execute("DROP TABLE reserve")

    def _reserve_log(self) -> None:
        """Preallocate the log, which is overwritten and never truncated. SQLite ignores zeros at its end."""
        if self._is_temporary:
            return
        with suppress(OSError):
            self._log.touch(0o600)
            with self._log.open("ab") as file:
                file.write(bytes(max(0, _RESERVE_SIZE - file.tell())))

    def close(self) -> None:
        """Close the database. SQLite deletes the log, whose space is then reserved again for the next start."""
        self._close()
        self._reserve_log()

    def _close(self) -> None:
        self.connection.close()
        os.close(self._fd)


def _make_private(path: Path) -> None:
    """Let only the broker's user read the database, which has the keys of passwords.

    SQLite creates the files beside it with the same mode; a crash may have left them with the old one.
    """
    if not path.exists():
        path.touch(0o600)
    for file in (path, path.with_name(f"{path.name}-wal"), path.with_name(f"{path.name}-shm")):
        if file.exists() and file.stat().st_mode & 0o077:
            with suppress(PermissionError):  # the files on a volume may belong to another user
                file.chmod(0o600)
