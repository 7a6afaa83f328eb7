"""What the file layer does beyond the contract that it shares with the simulated disk."""

import errno
import os
from collections.abc import Callable
from pathlib import Path

import pytest

from logmq.storage import system
from logmq.storage.local.files import Directory, SyncFailed


@pytest.fixture
def directory(tmp_path: Path) -> Directory:
    return Directory(tmp_path / "data")


def test_a_failed_sync_of_a_file_is_never_followed_by_one_that_works(
    directory: Directory, monkeypatch: pytest.MonkeyPatch
) -> None:
    """The kernel reports lost pages only once, so later syncs of the same file must fail as well."""

    def fail(fd: int) -> None:
        raise OSError(errno.EIO, "Input/output error")

    file = directory.create("f")
    other = directory.create("g")
    with monkeypatch.context() as patch:
        patch.setattr(system, "sync_data", fail)
        with pytest.raises(SyncFailed, match="fdatasync of f failed: Input/output error"):
            file.sync()
    with pytest.raises(SyncFailed, match="fdatasync of f failed before"):
        file.sync()
    other.sync()
    directory.close()


def test_names_that_are_due_are_synced_before_the_next_file(
    directory: Directory, monkeypatch: pytest.MonkeyPatch
) -> None:
    """Once, and whichever file it is; if that fails, no later sync of any file works."""
    calls: list[str] = []

    def noting(call: Callable[[int], None], what: str) -> Callable[[int], None]:
        def noted(fd: int) -> None:
            calls.append(what)
            call(fd)

        return noted

    monkeypatch.setattr(system, "sync_names", noting(system.sync_names, "names"))
    monkeypatch.setattr(system, "sync_data", noting(system.sync_data, "file"))
    old, _ = directory.create("old"), directory.create("new")
    directory.sync_names_later()
    old.sync()
    old.sync()
    assert calls == ["names", "file", "file"]

    def fail(fd: int) -> None:
        raise OSError(errno.EIO, "Input/output error")

    directory.sync_names_later()
    with monkeypatch.context() as patch:
        patch.setattr(system, "sync_names", fail)
        with pytest.raises(SyncFailed, match="Input/output error"):
            old.sync()
    with pytest.raises(SyncFailed, match="failed before"):
        old.sync()
    directory.close()


def test_short_writes_go_on_where_they_ended(directory: Directory, monkeypatch: pytest.MonkeyPatch) -> None:
    """pwritev and pwrite may write only a part; the caller gets a complete write or an error."""
    file = directory.create("f")
    pwritev, pwrite = os.pwritev, os.pwrite
    monkeypatch.setattr(os, "pwritev", lambda fd, buffers, position: pwritev(fd, [buffers[0][:3]], position))
    monkeypatch.setattr(os, "pwrite", lambda fd, data, position: pwrite(fd, data[:2], position))
    file.write_at(1, [b"hello", b"-", b"world"])
    assert file.read_at(0, 100) == b"\0hello-world"
    monkeypatch.setattr(os, "pwrite", lambda fd, data, position: 0)
    with pytest.raises(OSError, match="returned 0"):
        file.write_at(0, [b"hello"])
    directory.close()


def test_more_buffers_than_the_kernel_takes_at_once(directory: Directory) -> None:
    """2,000 buffers are written as one."""
    file = directory.create("f")
    file.write_at(0, [bytes([number % 256]) for number in range(2_000)])
    assert file.read_at(0, 5_000) == bytes(number % 256 for number in range(2_000))
    directory.close()
