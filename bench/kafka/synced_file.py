"""A file that is written and synced as fast as that goes, without any other work.

One thread writes all that has come with one call. Meanwhile another syncs what was written before, which takes about as
long.
"""

import os
import threading
from collections.abc import Callable
from pathlib import Path
from queue import SimpleQueue

_BUFFERS_MAX = os.sysconf("SC_IOV_MAX")
"""What one call can write."""

type _Part = tuple[memoryview, Callable[[], None]]
"""Bytes, and what to call when they are on the disk."""


class SyncedFile:
    """The file and its threads, which last as long as the process."""

    def __init__(self, path: Path) -> None:
        """Create the file and start the threads."""
        self._descriptor = os.open(path, os.O_WRONLY | os.O_CREAT | os.O_EXCL, 0o600)
        self._received: SimpleQueue[_Part] = SimpleQueue()
        self._written: SimpleQueue[_Part] = SimpleQueue()
        for work in (self._write, self._sync):
            threading.Thread(target=work, daemon=True).start()

    def append(self, data: memoryview, synced: Callable[[], None]) -> None:
        """Have `data` written, and `synced` called from a thread when it is on the disk."""
        self._received.put((data, synced))

    def _write(self) -> None:
        while True:
            parts = _take(self._received)
            os.writev(self._descriptor, [data for data, _ in parts])
            for part in parts:
                self._written.put(part)

    def _sync(self) -> None:
        while True:
            parts = _take(self._written)
            os.fdatasync(self._descriptor)
            for _, synced in parts:
                synced()


def _take(queue: SimpleQueue[_Part]) -> list[_Part]:
    """All that has come, at least one."""
    parts = [queue.get()]
    while not queue.empty() and len(parts) < _BUFFERS_MAX:
        parts.append(queue.get())
    return parts
