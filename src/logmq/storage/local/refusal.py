"""Errors of the operating system and of SQLite that fail one request and break nothing, such as a full disk.

What the request had written is undone. Every other error is not understood and stops the broker. So does a failed sync
of SQLite: nobody knows whether its transaction survives. Source for SQLite's codes: https://sqlite.org/rescode.html
"""

import errno
import sqlite3

from logmq.errors import DiskFull, InvalidTopicName, RequestError, RetriableError, Throttled
from logmq.storage.local.names import META

NO_SPACE = frozenset({errno.ENOSPC, errno.EDQUOT, errno.EFBIG})
"""A full disk, a quota, or a limit on the size of files."""

NO_DESCRIPTOR = frozenset({errno.EMFILE, errno.ENFILE})
"""No file descriptors are left. Only opening or creating a file fails like this, so nothing was written."""

_RETRY_MS = 1000
"""Descriptors are freed when clients leave, which takes longer than a commit."""


def refusal_of(error: OSError) -> RetriableError | None:
    """The error for the client if it fails only one request; None if it is not understood."""
    if error.errno in NO_SPACE:
        return DiskFull(error.strerror or str(error))
    if error.errno in NO_DESCRIPTOR:
        return Throttled(
            "no file descriptor is left, nothing was stored: close connections or raise the limit (ulimit -n)",
            _RETRY_MS,
        )
    return None


class NameCollides(InvalidTopicName):
    """A new topic would share its files with another one."""

    def __init__(self, name: str, other: str) -> None:
        RequestError.__init__(
            self,
            f"topic {name!r} would share its files with topic {other!r}, because the file system of the data directory"
            " ignores case; choose another name",
        )
        self.name = name


# -- SQLite ----------------------------------------------------------------------------------------------------------

_PRIMARY = 0xFF
"""The part of an error code that says what went wrong; the rest says where."""
_HELP = {
    sqlite3.SQLITE_BUSY: "another program has locked it, such as a backup or a sqlite3 shell: stop that program",
    sqlite3.SQLITE_READONLY: "make it and its directory writable for the broker's user, and check how their file"
    " system is mounted: one that has failed is read-only from then on",
    sqlite3.SQLITE_IOERR: "check the system log for disk errors; a quota or a limit on the size of files"
    " (ulimit -f) causes the same error",
}
_SAME = {
    sqlite3.SQLITE_LOCKED: sqlite3.SQLITE_BUSY,
    sqlite3.SQLITE_PERM: sqlite3.SQLITE_READONLY,
    sqlite3.SQLITE_CANTOPEN: sqlite3.SQLITE_READONLY,
}


def meta_refusal_of(error: sqlite3.OperationalError) -> RetriableError:
    """The client's error for a transaction that SQLite has rolled back, with advice that depends on the cause."""
    code = error.sqlite_errorcode & _PRIMARY
    if code == sqlite3.SQLITE_FULL:
        return DiskFull(f"{META}: {error}")
    helps = _HELP.get(_SAME.get(code, code))
    return RetriableError(f"nothing was stored, {META}: {error}" + ("" if helps is None else f"; {helps}"))
