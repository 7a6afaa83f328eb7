"""One job at a time for each key, in order (`queue.key.order`).

The unfinished jobs of a key form a chain, of which only the first may run. The chains are kept in memory only: they are
rebuilt from the messages when a queue is loaded. Messages without a key are in no chain.
"""

from __future__ import annotations


class KeyOrder:
    """The chains of one partition."""

    __slots__ = ("_key_of", "_last_of", "_next_of", "followers")

    def __init__(self) -> None:
        self.followers: set[int] = set()
        """The offsets of the jobs that are not the first of their chain."""
        self._key_of: dict[int, int] = {}
        self._last_of: dict[int, int] = {}
        self._next_of: dict[int, int] = {}

    def add(self, offset: int, key: bytes) -> None:
        """Put a job at the end of its key's chain."""
        hashed = self._key_of[offset] = hash(key)  # keys with the same hash merely wait for each other
        if (previous := self._last_of.get(hashed)) is not None:
            self._next_of[previous] = offset
            self.followers.add(offset)
        self._last_of[hashed] = offset

    def finish(self, offset: int) -> int | None:
        """Take a job out of its chain. Returns the offset of the job that has become the first, if any."""
        hashed = self._key_of.pop(offset, None)
        if hashed is None or offset in self.followers:
            return None  # a cancelled follower stays linked, and is skipped when its turn comes
        while (following := self._next_of.pop(offset, None)) is not None:
            self.followers.remove(following)
            if following in self._key_of:
                return following
            offset = following
        del self._last_of[hashed]
        return None
