"""Clients that are about to join a group: each asks for the group's coordinator first, and joins a moment later.

Without this, the first of ten clients that start together would be assigned every partition, and learn of the other
nine only with its next heartbeat. A single client does not have to wait, since nobody else has asked.
"""

from collections import Counter, deque
from collections.abc import Hashable

from logmq.runtime.clock import Clock

_JUST_NOW_S = 0.25


class ExpectedMembers:
    """Counts the connections that asked for a group's coordinator; each counts for the last group that it asked for.

    Bounded by the number of open and of recently closed connections. Belongs to the event loop's thread.
    """

    def __init__(self, clock: Clock) -> None:
        self._clock = clock
        self._asked: dict[Hashable, tuple[str, float]] = {}
        """The group that each open connection asked for, and when."""
        self._closed: deque[tuple[str, float]] = deque()
        """The group and the closing time of connections that were closed recently, right after they had asked."""
        self._open_counts: Counter[str] = Counter()
        self._closed_counts: Counter[str] = Counter()

    def ask(self, connection: Hashable, group: str) -> None:
        """Record that a connection has asked for a group's coordinator."""
        self._take(connection)
        self._asked[connection] = group, self._clock.monotonic()
        self._open_counts[group] += 1

    def close(self, connection: Hashable) -> None:
        """Record that a connection is closed. If it has just asked, its client may open another one to join."""
        asked = self._take(connection)
        now_s = self._clock.monotonic()
        self._forget_closed(now_s)
        if asked is not None and now_s - asked[1] < _JUST_NOW_S:
            self._closed.append((asked[0], now_s))
            self._closed_counts[asked[0]] += 1

    def count(self, group: str) -> int:
        """An estimate of how many clients are in the group or about to join it.

        librdkafka asks over its first connection, closes it as soon as it knows the broker's name, and asks again over
        a second one. So each client is counted once among the open connections, once among the closed ones, or in both.
        """
        self._forget_closed(self._clock.monotonic())
        return max(self._open_counts[group], self._closed_counts[group])

    def _take(self, connection: Hashable) -> tuple[str, float] | None:
        asked = self._asked.pop(connection, None)
        if asked is not None:
            _count_down(self._open_counts, asked[0])
        return asked

    def _forget_closed(self, now_s: float) -> None:
        while self._closed and now_s - self._closed[0][1] >= _JUST_NOW_S:
            _count_down(self._closed_counts, self._closed.popleft()[0])


def _count_down(counts: Counter[str], group: str) -> None:
    counts[group] -= 1
    if not counts[group]:
        del counts[group]
