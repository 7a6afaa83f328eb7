"""Any number of files can be in use with few descriptors, and no failed write-back goes unnoticed."""

import errno
import os
from collections.abc import Iterator
from contextlib import closing
from itertools import count, takewhile
from pathlib import Path

import pytest
from tests.support.interruptions import interrupted

from logmq.storage import system
from logmq.storage.local.descriptors import Descriptors
from logmq.storage.local.files import Directory, SyncFailed

LIMIT = 16


@pytest.fixture
def directory(tmp_path: Path) -> Iterator[Directory]:
    directory = Directory(tmp_path / "data", LIMIT)
    yield directory
    directory.close()


def open_count(directory: Directory) -> int:
    """How many of the directory's files the process has open."""
    paths = [path for path in Path("/proc/self/fd").iterdir() if path.is_symlink()]
    return sum(path.readlink().parent == directory.path for path in paths)


def fail(fd: int) -> None:
    """A sync that the disk refuses."""
    raise OSError(errno.EIO, "Input/output error")


def test_files_in_use_share_the_descriptors(directory: Directory) -> None:
    """Each is opened again when it is needed, with all that was written to it."""
    files = [directory.create(f"f{number}") for number in range(40)]
    for turn in range(2):
        for number, file in enumerate(files):
            file.write_at(4 * turn, [b"%4d" % number])
        assert open_count(directory) <= LIMIT
    assert [file.read_at(0, 100) for file in files] == [b"%4d" % number * 2 for number in range(40)]


def test_a_closed_directory_holds_no_descriptors(tmp_path: Path) -> None:
    """A program that opens many brokers, one after another, does not depend on the garbage collector for them."""
    directory = Directory(tmp_path)
    files = [directory.create(f"f{number}") for number in range(3)]
    directory.close()
    assert open_count(directory) == 0
    with pytest.raises(OSError, match="Bad file descriptor"):
        files[0].size()


def test_unsynced_bytes_are_synced_before_their_file_is_closed(
    directory: Directory, monkeypatch: pytest.MonkeyPatch
) -> None:
    """If that fails, the next sync of the file fails, although it is opened again."""
    file, clean = directory.create("f"), directory.create("clean")
    file.write_at(0, [b"x"])
    with monkeypatch.context() as patch:
        patch.setattr(system, "sync_data", fail)
        clean.rest()
        file.rest()
    assert open_count(directory) == 0
    assert file.read_at(0, 1) == b"x"
    clean.sync()
    with pytest.raises(SyncFailed, match="failed before"):
        file.sync()


def test_a_write_during_which_the_descriptor_is_taken_away_is_synced(
    directory: Directory, monkeypatch: pytest.MonkeyPatch
) -> None:
    """The sync of the other thread may come too early for it. The descriptor stays open until the write is done."""
    file = directory.create("f")
    synced: list[bytes] = []
    pwrite = os.pwrite

    def slow_write(fd: int, data: bytes, position: int) -> int:
        file.rest()
        return pwrite(fd, data, position)

    monkeypatch.setattr(os, "pwrite", slow_write)
    monkeypatch.setattr(system, "sync_data", lambda fd: synced.append(os.pread(fd, 10, 0)))
    file.write_at(0, [b"x"])
    assert synced == [b"x"]
    assert open_count(directory) == 0


def test_clients_may_hold_all_descriptors(directory: Directory, monkeypatch: pytest.MonkeyPatch) -> None:
    """Then a file gives up its own for the one that is opened, even below the limit."""
    file = directory.create("f")
    real_open, errors = os.open, [errno.EMFILE]

    def full(name: str, flags: int, mode: int = 0o777, *, dir_fd: int | None = None) -> int:
        if errors:
            raise OSError(errors.pop(), "Too many open files")
        return real_open(name, flags, mode, dir_fd=dir_fd)

    monkeypatch.setattr(os, "open", full)
    other = directory.create("g")
    assert open_count(directory) == 1
    other.write_at(0, [b"x"])
    assert file.size() == 0


def test_another_thread_may_close_a_file_at_any_moment(tmp_path: Path) -> None:
    """Closing takes no lock, so it can happen between any two instructions of a thread that frees descriptors."""

    def close_at(moment: int) -> bool:
        with closing(Directory(tmp_path, 2)) as directory:
            files = [directory.create(name) for name in "ab"]
            with interrupted(Descriptors._free_some, lambda number: number == moment and files[1].close()) as numbers:
                assert directory.create("c").size() == 0
        return moment in numbers

    assert len(list(takewhile(close_at, count()))) > 20
