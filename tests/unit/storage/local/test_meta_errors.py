"""Each failure of SQLite gives advice, stores nothing, and ends with its cause."""

import resource
import sqlite3
from collections.abc import AsyncIterator, Callable, Iterator
from contextlib import contextmanager
from pathlib import Path

import pytest

from logmq.config import Config
from logmq.errors import DiskFull, RetriableError
from logmq.runtime.clock import SYSTEM_CLOCK
from logmq.storage.local.meta import SqliteMeta
from logmq.storage.local.names import META
from logmq.storage.local.refusal import meta_refusal_of


@pytest.fixture
async def meta(tmp_path: Path) -> AsyncIterator[SqliteMeta]:
    meta = SqliteMeta(tmp_path, Config(), SYSTEM_CLOCK)
    meta._database.execute("PRAGMA busy_timeout = 0")
    yield meta
    await meta.close()


@contextmanager
def full(meta: SqliteMeta, _: Path) -> Iterator[None]:
    (pages,) = meta._database.execute("PRAGMA page_count").fetchone()
    meta._database.execute(f"PRAGMA max_page_count = {pages}")
    yield
    meta._database.execute("PRAGMA max_page_count = 100000")


@contextmanager
def held(_: SqliteMeta, directory: Path) -> Iterator[None]:
    other = sqlite3.connect(directory / META, isolation_level=None)
    other.execute("BEGIN IMMEDIATE")
    yield
    other.close()


@contextmanager
def read_only(meta: SqliteMeta, _: Path) -> Iterator[None]:
    meta._database.execute("PRAGMA query_only = 1")
    yield
    meta._database.execute("PRAGMA query_only = 0")


@contextmanager
def limited(_: SqliteMeta, __: Path) -> Iterator[None]:
    """The process may write no file beyond its first page."""
    soft, hard = resource.getrlimit(resource.RLIMIT_FSIZE)
    resource.setrlimit(resource.RLIMIT_FSIZE, (4096, hard))
    try:
        yield
    finally:
        resource.setrlimit(resource.RLIMIT_FSIZE, (soft, hard))


@pytest.mark.parametrize(
    ("cause", "kind", "words"),
    [
        (full, DiskFull, "the disk is full, nothing was stored"),
        (held, RetriableError, "another program has locked it"),
        (read_only, RetriableError, "make it and its directory writable"),
        (limited, RetriableError, "check the system log"),
    ],
)
async def test_what_sqlite_cannot_do_is_told(
    meta: SqliteMeta, tmp_path: Path, cause: Callable[..., Iterator[None]], kind: type[RetriableError], words: str
) -> None:
    """The error names the cause, and only a full disk is reported as one."""
    large = "x" * 1_000_000
    with cause(meta, tmp_path), pytest.raises(RetriableError, match=words) as caught:  # type: ignore[attr-defined]
        await meta.change_entries("user", {"a": large})
    assert type(caught.value) is kind
    assert ("disk is full" in str(caught.value)) is (kind is DiskFull)
    assert await meta.entries("user") == {}
    await meta.change_entries("user", {"a": "1"})
    assert await meta.entries("user") == {"a": "1"}


def test_what_is_not_known_is_told_in_its_own_words() -> None:
    """An error without advice is not reported as a full disk either."""
    error = sqlite3.OperationalError("out of memory")
    error.sqlite_errorcode = sqlite3.SQLITE_NOMEM
    assert str(meta_refusal_of(error)) == "nothing was stored, meta.sqlite: out of memory"
