"""A bounded cache of open files."""

import threading
from collections.abc import Callable

from logmq.storage.local.files import File, Files
from logmq.storage.local.refusal import NO_DESCRIPTOR


class OpenFiles:
    """Open files by name, opened on first use; the least recently used are forgotten.

    A forgotten file is closed when the last thread that works with it drops it. Safe in any thread.
    """

    def __init__(self, files: Files, limit: int) -> None:
        self._files = files
        self._limit = limit
        self._lock = threading.Lock()
        self._open: dict[str, File] = {}

    def get(self, name: str) -> File:
        """The open file. Raises: FileNotFoundError, OSError."""
        with self._lock:
            file = self._open.pop(name, None) or self._with_a_descriptor(self._files.open, name)
            self._keep(name, file)
            return file

    def create(self, name: str) -> File:
        """Create a file and keep it open. Raises: OSError."""
        with self._lock:
            file = self._with_a_descriptor(self._files.create, name)
            self._keep(name, file)
            return file

    def _with_a_descriptor(self, make: Callable[[str], File], name: str) -> File:
        try:
            return make(name)
        except OSError as error:
            if error.errno not in NO_DESCRIPTOR:
                raise
            self._open.clear()  # clients hold all other descriptors: close the files that are not in use
            return make(name)

    def _keep(self, name: str, file: File) -> None:
        self._open[name] = file
        if len(self._open) > self._limit:
            del self._open[next(iter(self._open))]

    def forget(self, name: str) -> None:
        """Drop a file from the cache."""
        with self._lock:
            self._open.pop(name, None)

    def delete(self, name: str) -> None:
        """Forget a file and remove it, if it exists. Durability: as `Files.unlink`. Raises: OSError."""
        self._files.unlink(name)  # first, or a reader could reopen it in between
        self.forget(name)

    def __len__(self) -> int:
        return len(self._open)
