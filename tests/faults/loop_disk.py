"""A real file system in a file, with a way to cut its power.

`EXT4_IOC_SHUTDOWN` (on XFS `XFS_IOC_GOINGDOWN`, with the same number) stops a mounted file system at once. Its page
cache, and what its own journal has not written yet (NOLOGFLUSH), never reach the file beneath; mounting it again
replays its journal, as after a power cut. What was written to the device remains, so this does not show the loss of a
disk's own cache; the simulated disk does.

The broker must be stopped before the cut: on ext4 of Linux 6.18 an fdatasync that is in progress when the file system
is shut down may return without an error although its data is lost. After a real power cut no process is left to rely on
it.
"""

import fcntl
import os
import shutil
import struct
import subprocess
from functools import cache
from pathlib import Path
from tempfile import TemporaryDirectory
from typing import Literal

from tests.integration.broker import MIB
from tests.support.waiting import until

FileSystem = Literal["ext4", "xfs"]
_SHUTDOWN = 0x8004587D
"""_IOR('X', 125, u32)"""
_NO_LOG_FLUSH = 2
_SIZE = 640 * MIB
"""XFS needs at least 300 MiB, and fifty rounds of a load write as much. The file is sparse."""


class LoopDisk:
    """A file system that is mounted from the constructor to `close`."""

    def __init__(self, directory: Path, kind: FileSystem) -> None:
        """Create and mount it. Raises: CalledProcessError, FileNotFoundError."""
        self._image = directory / "disk.img"
        self._room = directory / "mounts"
        self.path = self._room / "disk"
        self.path.mkdir(parents=True)
        # Mount namespaces that are created in the meantime copy this mount, which would keep the file system alive
        # when it is unmounted here. Below a shared mount their copies go with ours.
        _run("mount", "--bind", str(self._room), str(self._room))
        _run("mount", "--make-shared", str(self._room))
        with self._image.open("wb") as file:
            file.truncate(_SIZE)
        _run(f"mkfs.{kind}", "-q", str(self._image))
        self._mount()

    def _mount(self) -> None:
        _run("mount", "-o", "loop", str(self._image), str(self.path))

    def cut(self) -> None:
        """Let every later call on its files fail, with nothing more written. Raises: OSError."""
        descriptor = os.open(self.path, os.O_RDONLY)
        try:
            fcntl.ioctl(descriptor, _SHUTDOWN, struct.pack("I", _NO_LOG_FLUSH))
        finally:
            os.close(descriptor)

    def restart(self) -> None:
        """Mount what is left. None of its files may be open."""
        _run("umount", str(self.path))
        # Another mount namespace may hold the stopped file system a little longer, and `mount` would use it again.
        until(lambda: not _run("losetup", "--associated", str(self._image)), failure="the file system is still in use")
        self._mount()

    def close(self) -> None:
        """Unmount it for good."""
        _run("umount", "--lazy", str(self.path))
        _run("umount", str(self._room))


def _run(*command: str) -> str:
    done = subprocess.run(command, capture_output=True, text=True, check=False)
    if done.returncode != 0:
        raise OSError(f"{' '.join(command)}: {done.stderr.strip()}")
    return done.stdout


@cache
def why_not(kind: FileSystem) -> str:
    """Why power cuts on this file system are not possible here; empty if they are."""
    if os.geteuid() != 0:
        return "only root can mount a file system"
    for program in ("mount", "losetup", f"mkfs.{kind}"):
        if shutil.which(program) is None:
            return f"{program} is not installed"
    with TemporaryDirectory() as directory:
        try:
            disk = LoopDisk(Path(directory), kind)
        except OSError as error:
            return f"no {kind} can be mounted from a file here: {error}"
        try:
            return _why_no_cut(disk)
        finally:
            disk.close()


def _why_no_cut(disk: LoopDisk) -> str:
    unsynced = disk.path / "unsynced"
    unsynced.write_bytes(b"x")
    try:
        disk.cut()
        disk.restart()
    except OSError as error:
        return f"the file system cannot be shut down here: {error}"
    return "a shutdown forgets nothing here" if unsynced.exists() else ""
