"""The event loop reads what is in the page cache with every build of Python, and leaves all else to a thread."""

import ctypes
import errno
import sys
from collections.abc import Callable, Iterator
from pathlib import Path

import pytest

from logmq.storage import system
from logmq.storage.local.files import Directory, File

on_linux = pytest.mark.skipif(sys.platform != "linux", reason="only Linux tells whether a read would wait")


@pytest.fixture
def file(tmp_path: Path) -> Iterator[File]:
    system._nowait_reader.cache_clear()
    directory = Directory(tmp_path)
    file = directory.create("a")
    file.write_at(0, [b"hello"])
    yield file
    directory.close()
    system._nowait_reader.cache_clear()


def failing_with(number: int) -> Callable[..., int]:
    def preadv2(*_: object) -> int:
        ctypes.set_errno(number)
        return -1

    return preadv2


@on_linux
@pytest.mark.parametrize(("position", "size", "data"), [(1, 3, b"ell"), (3, 9, b"lo"), (5, 1, b""), (1, 0, b"")])
def test_cached_bytes_are_read_at_once(file: File, position: int, size: int, data: bytes) -> None:
    assert file.read_cached_at(position, size) == data


@on_linux
def test_a_position_has_64_bits(file: File) -> None:
    file.write_at(2**32 + 1, [b"far"])  # a sparse file
    assert file.read_cached_at(2**32 + 1, 3) == b"far"


@on_linux
def test_a_c_library_with_only_the_plain_name_is_used(file: File, monkeypatch: pytest.MonkeyPatch) -> None:
    """That is musl, in Alpine's images."""
    monkeypatch.setattr(system, "c_function", {"preadv2": system.c_function("preadv2")}.get)
    assert file.read_cached_at(1, 3) == b"ell"


@on_linux
def test_the_error_of_the_kernel_is_raised() -> None:
    with pytest.raises(OSError, match="Bad file descriptor"):
        system.read_cached(-1, memoryview(bytearray(1)), 0)


@pytest.mark.parametrize("error", [None, "ENOSYS", "EPERM", "EAGAIN", "EINTR"])
def test_without_the_call_a_thread_has_to_read(file: File, monkeypatch: pytest.MonkeyPatch, error: str | None) -> None:
    """The C library lacks it, the kernel or a sandbox refuses it, or it has no result yet."""
    monkeypatch.setattr(system, "c_function", lambda _: error and failing_with(getattr(errno, error)))
    assert file.read_cached_at(1, 3) is None
    assert file.read_at(1, 3) == b"ell"
