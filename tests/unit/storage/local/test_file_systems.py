"""What the type of a file system decides: whether a read may wait for a disk, and whom a lock keeps out."""

import errno
import os
from pathlib import Path
from typing import Any

import pytest

from logmq.storage import system
from logmq.storage.local import file_systems
from logmq.storage.local.files import Directory

MOUNTS = """\
22 1 254:0 / / rw,relatime - ext4 /dev/vda rw
31 22 0:42 / /mnt/a\\040-\\040b rw - overlay overlay rw,lowerdir=/l
32 22 0:43 / /srv rw,relatime shared:1 master:2 - nfs4 server:/export rw,vers=4.2
33 22 0:44 / /dev/shm rw - tmpfs tmpfs rw
"""


@pytest.mark.parametrize(
    ("device", "type"),
    [((254, 0), "ext4"), ((0, 42), "overlay"), ((0, 43), "nfs4"), ((0, 44), "tmpfs"), ((0, 4), "")],
)
def test_the_type_of_a_device(device: tuple[int, int], type: str) -> None:
    """As the kernel lists what is mounted; a number that it does not list is of no known type."""
    assert file_systems.type_in(MOUNTS, os.makedev(*device)) == type


@pytest.mark.parametrize(("type", "answers"), [("tmpfs", True), ("overlay", False), ("nfs4", False), ("", False)])
def test_only_memory_is_read_at_once(tmp_path: Path, monkeypatch: pytest.MonkeyPatch, type: str, answers: bool) -> None:
    """Where the kernel cannot say whether a read would wait, the event loop does not try: on overlayfs, NFS and ZFS a
    cold read would hold up every client."""

    def read_cached(*_: Any) -> int:
        raise OSError(errno.EOPNOTSUPP, "Operation not supported")

    monkeypatch.setattr(system, "read_cached", read_cached)
    monkeypatch.setattr(file_systems, "_type_of", lambda _: type)
    directory = Directory(tmp_path)
    file = directory.create("a")
    file.write_at(0, [b"hello"])
    assert file.read_cached_at(1, 3) == (b"ell" if answers else None)
    assert file.read_at(1, 3) == b"ell"
    directory.close()


@pytest.mark.skipif(not Path("/dev/shm").is_mount(), reason="/dev/shm is no file system of its own")
def test_a_directory_in_memory_is_known_as_such() -> None:
    """By its real device."""
    assert file_systems.is_in_memory(Path("/dev/shm").stat().st_dev)
    assert not file_systems.is_in_memory(Path("/proc").stat().st_dev)
