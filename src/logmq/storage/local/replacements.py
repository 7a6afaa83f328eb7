"""Lets readers notice that files of a log were replaced while they read them.

They open files by name, so one that began with an old index could continue in a new file. It may fail then or find the
wrong records, and must begin again.
"""

import threading
from collections.abc import Callable, Iterator
from contextlib import contextmanager


class Replacements:
    """The replacements of one log: made by the committing thread, noticed by any."""

    __slots__ = ("_lock", "count")

    def __init__(self) -> None:
        self.count = 0
        """Rises before and after each replacement, so it is odd while one is being made."""
        self._lock = threading.Lock()

    @contextmanager
    def made(self) -> Iterator[None]:
        """Replace files and what readers know of them within this block."""
        with self._lock:
            self.count += 1
            try:
                yield
            finally:
                self.count += 1

    def read_nowait[T](self, read: Callable[[], T]) -> T | None:
        """What `read` returns or raises; None if files were replaced meanwhile."""
        before = self.count
        try:
            found = read()
        except Exception:
            if before & 1 or before != self.count:
                return None
            raise
        return None if before & 1 or before != self.count else found

    def read[T](self, read: Callable[[], T]) -> T:
        """Call `read` until no files were replaced meanwhile, and return or raise what that call does.

        This may block, so it is not for the event loop.
        """
        while True:
            with self._lock:
                before = self.count
            try:
                found = read()
            except Exception:
                if before == self.count:
                    raise
            else:
                if before == self.count:
                    return found
