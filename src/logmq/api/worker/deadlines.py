"""The times at which the machine has something to do. It reads no clock."""

from collections.abc import Hashable
from heapq import heapify, heappop, heappush
from itertools import count
from math import inf

_COMPACTION_MIN = 64


class Deadlines[K: Hashable]:
    """At most one deadline for each key. A key whose deadline is cancelled is forgotten at once."""

    def __init__(self) -> None:
        self.next_s = inf
        """No deadline is earlier than this."""
        self._numbers: dict[K, int] = {}
        self._keys: dict[int, K] = {}
        self._heap: list[tuple[float, int]] = []
        """The time and the number of each deadline, including cancelled ones."""
        self._counter = count()

    def __contains__(self, key: K) -> bool:
        return key in self._numbers

    def set(self, key: K, at_s: float) -> None:
        """Set or move a deadline. An infinite one is cancelled."""
        if key in self._numbers:
            self.cancel(key)
        if at_s == inf:
            return
        if len(self._heap) > _COMPACTION_MIN + 2 * len(self._keys):
            self._heap = [entry for entry in self._heap if entry[1] in self._keys]
            heapify(self._heap)

        number = self._numbers[key] = next(self._counter)
        self._keys[number] = key
        heappush(self._heap, (at_s, number))
        self.next_s = min(self.next_s, at_s)

    def cancel(self, key: K) -> None:
        """Remove a key's deadline, if it has one."""
        if (number := self._numbers.pop(key, None)) is not None:
            del self._keys[number]

    def pop_due(self, now_s: float) -> K | None:
        """Remove the earliest deadline if it has been reached, and return its key."""
        heap = self._heap
        while heap and heap[0][1] not in self._keys:
            heappop(heap)
        self.next_s = heap[0][0] if heap else inf
        if self.next_s > now_s:
            return None

        key = self._keys[heappop(heap)[1]]
        self.cancel(key)
        return key
