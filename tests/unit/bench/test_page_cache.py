"""Free memory is filled with page cache before a broker is measured."""

import os
from pathlib import Path

import pytest
from bench import page_cache

pytestmark = pytest.mark.skipif(not hasattr(os, "posix_fadvise"), reason="only Linux fills its page cache this way")

MIB = 1 << 20


def meminfo(path: Path, free_bytes: int) -> Path:
    """What Linux says of a machine with 256 MiB."""
    path.write_text(f"MemTotal:  {256 * MIB // 1024} kB\nMemFree:  {free_bytes // 1024} kB\n")
    return path


@pytest.fixture
def read(monkeypatch: pytest.MonkeyPatch) -> list[int]:
    """How many bytes were asked for, one entry a call."""
    sizes: list[int] = []
    monkeypatch.setattr(page_cache.os, "posix_fadvise", lambda _file, _start, size, _advice: sizes.append(size))
    return sizes


def test_a_file_of_the_memory_s_size_is_read(tmp_path: Path, read: list[int], monkeypatch: pytest.MonkeyPatch) -> None:
    """At most the whole file is read, which takes no room on the disk and leaves no name behind."""
    monkeypatch.setattr(page_cache, "_MEMINFO", meminfo(tmp_path / "meminfo", 200 * MIB))
    page_cache.fill_free_memory(tmp_path)
    assert sum(read) == 256 * MIB
    assert [each.name for each in tmp_path.iterdir()] == ["meminfo"]


def test_full_memory_is_left_alone(tmp_path: Path, read: list[int], monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(page_cache, "_MEMINFO", meminfo(tmp_path / "meminfo", 3 * MIB))
    page_cache.fill_free_memory(tmp_path)
    assert not read


def test_other_systems_do_without(tmp_path: Path, read: list[int], monkeypatch: pytest.MonkeyPatch) -> None:
    """Nothing happens where there is no /proc/meminfo."""
    monkeypatch.setattr(page_cache, "_MEMINFO", tmp_path / "missing")
    page_cache.fill_free_memory(tmp_path)
    assert not read
