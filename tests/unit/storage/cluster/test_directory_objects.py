"""A `file://` store: what it syncs, and that brokers can share it though each removes the directories it empties."""

import errno
import fcntl
import os
import shutil
from pathlib import Path
from typing import Any

import pytest

from logmq.storage import system
from logmq.storage.cluster.services.services import ServiceTimeout
from logmq.storage.objects.directory import DirectoryObjects


@pytest.fixture
def synced(monkeypatch: pytest.MonkeyPatch) -> list[int]:
    """The inodes that get beyond the drive's cache on macOS, where fsync is not enough."""
    synced: list[int] = []
    monkeypatch.setattr(system, "_FULL_SYNC", 51)
    monkeypatch.setattr(fcntl, "fcntl", lambda fd, _: synced.append(os.fstat(fd).st_ino))
    return synced


def inodes(*paths: Path) -> list[int]:
    return [path.stat().st_ino for path in paths]


async def test_an_object_is_synced_and_then_its_name(tmp_path: Path, synced: list[int]) -> None:
    """Nothing else is, once the directory has been used."""
    objects = DirectoryObjects(tmp_path)
    await objects.put("wal/a/1", b"one")
    synced.clear()
    await objects.put("wal/a/2", b"two")
    assert synced == inodes(tmp_path / "wal/a/2", tmp_path / "wal/a")


@pytest.mark.parametrize("exists", [False, True])
async def test_every_name_on_the_way_to_an_object_is_synced(tmp_path: Path, synced: list[int], exists: bool) -> None:
    """Also that of the store itself, which another broker may just have made."""
    store = tmp_path / "cluster/objects"
    if exists:
        store.mkdir(parents=True)
    await DirectoryObjects(store).put("wal/a/1", b"one")
    assert {*synced} >= {*inodes(store / "wal/a", store / "wal", store, store.parent, tmp_path)}


async def test_nothing_is_synced_above_the_share(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, synced: list[int]
) -> None:
    """The file system there may not know syncs, as that of an automounter."""
    monkeypatch.setattr(Path, "is_mount", lambda path: path == tmp_path / "share")
    await DirectoryObjects(tmp_path / "share/objects").put("1", b"one")
    assert {*synced} == {*inodes(tmp_path / "share/objects/1", tmp_path / "share/objects", tmp_path / "share")}


async def test_a_store_may_be_below_an_unreadable_directory(tmp_path: Path) -> None:
    """Such as a /home that users may only pass through. The error is injected because root may read everything."""
    objects, open_ = DirectoryObjects(tmp_path / "objects"), os.open

    def refusing(path: Path, *arguments: int) -> int:
        if path == tmp_path:
            raise PermissionError
        return open_(path, *arguments)

    with pytest.MonkeyPatch.context() as patch:
        patch.setattr(os, "open", refusing)
        await objects.put("wal/a/1", b"one")
    assert await objects.get("wal/a/1", 0, 10) == b"one"


@pytest.mark.parametrize("made_by_another", [False, True])
async def test_an_object_is_stored_though_its_directory_is_removed(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, made_by_another: bool
) -> None:
    """As when three brokers start together, and two of them delete their probes."""
    mkdir, removed = os.mkdir, []

    def make_and_lose(path: Path, mode: int) -> None:
        mkdir(path, mode)
        if len(removed) < 2:
            path.rmdir()
            removed.append(path)
            if made_by_another:
                raise FileExistsError

    monkeypatch.setattr(os, "mkdir", make_and_lose)
    objects = DirectoryObjects(tmp_path)
    await objects.put("probe/ours", b"one")
    assert removed == [tmp_path / "probe"] * 2
    assert await objects.get("probe/ours", 0, 10) == b"one"


async def test_a_directory_that_cannot_be_made_is_an_error(tmp_path: Path) -> None:
    """A link to a share that is not mounted is not tried for ever."""
    (tmp_path / "objects").symlink_to(tmp_path / "share")
    with pytest.raises(ServiceTimeout, match=r"writing wal/a/1: .*No such file"):
        await DirectoryObjects(tmp_path / "objects").put("wal/a/1", b"one")


@pytest.fixture
async def objects(tmp_path: Path) -> DirectoryObjects:
    """With an object of each of two brokers, and one that is still being written."""
    objects = DirectoryObjects(tmp_path)
    await objects.put("wal/a/1", b"one")
    await objects.put("wal/b/1", b"two")
    (tmp_path / "wal/b/.2.new").touch()
    return objects


async def test_a_directory_may_go_while_objects_are_listed(objects: DirectoryObjects, tmp_path: Path) -> None:
    """Another broker collects the garbage of a dead one."""
    scandir = os.scandir

    def too_late(path: Any) -> Any:
        if str(path) == str(tmp_path / "wal/a"):
            shutil.rmtree(path)
        return scandir(path)

    with pytest.MonkeyPatch.context() as patch:
        patch.setattr(os, "scandir", too_late)
        assert await objects.names("wal/") == ["wal/b/1"]


@pytest.mark.parametrize("code", [errno.EACCES, errno.EIO], ids=errno.errorcode.get)
async def test_an_unreadable_directory_is_not_taken_for_empty(
    objects: DirectoryObjects, tmp_path: Path, code: int
) -> None:
    """Its objects would count as lost. The error is injected because root may read everything."""
    scandir = os.scandir

    def refusing(path: Any) -> Any:
        if str(path) == str(tmp_path / "wal/a"):
            raise OSError(code, os.strerror(code), path)
        return scandir(path)

    with pytest.MonkeyPatch.context() as patch, pytest.raises(ServiceTimeout, match=os.strerror(code)):
        patch.setattr(os, "scandir", refusing)
        await objects.names("wal/")


@pytest.mark.parametrize("is_mount_point", [False, True])
async def test_an_unmounted_store_is_away_and_not_empty(tmp_path: Path, is_mount_point: bool) -> None:
    """Nothing is written to the local disk, and no object counts as missing, also for a client that only reads."""
    path = tmp_path / "volume"
    objects, reader = DirectoryObjects(path), DirectoryObjects(path)
    await objects.put("wal/1", b"one")
    assert await reader.names("wal/") == ["wal/1"]
    path.rename(tmp_path / "unmounted")
    if is_mount_point:
        path.mkdir()
    for request in (objects.put("wal/2", b""), objects.delete(["wal/1"]), reader.get("wal/1", 0, 3), reader.names("")):
        with pytest.raises(ServiceTimeout, match="mount the volume again"):
            await request
    assert (path.exists(), list(path.glob("*"))) == (is_mount_point, [])
    (tmp_path / "unmounted").rename(path)
    await objects.put("wal/2", b"two")
    assert await reader.names("wal/") == ["wal/1", "wal/2"]
