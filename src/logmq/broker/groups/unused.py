"""For how long groups have had neither members nor commits, so that their offsets expire despite restarts.

The time is *uptime*: how long the partition's coordinators have run in total. Unlike the date, it stands still while no
client can reach the broker, and a wrong clock cannot move it. If rows are lost, offsets only expire later.
"""

from collections.abc import Iterator
from itertools import groupby
from typing import NamedTuple

_GROUPS_PER_ROW = 1_000


class Uptime(NamedTuple):
    """The row that says that the uptime has reached `ms`, and that these groups have been unused since then."""

    ms: int
    groups: list[str]


def uptime_rows(ms: int, groups: list[str]) -> list[Uptime]:
    """Rows of a limited size for these groups, and at least one."""
    starts = range(0, max(1, len(groups)), _GROUPS_PER_ROW)
    return [Uptime(ms, groups[start : start + _GROUPS_PER_ROW]) for start in starts]


class UnusedGroups:
    """What the `Uptime` rows of one partition say."""

    def __init__(self) -> None:
        self.uptime_ms = 0
        self.since_ms: dict[str, int] = {}
        """The uptime at which each group was first found unused."""

    def apply(self, row: Uptime) -> None:
        """Add what a row says."""
        self.uptime_ms = max(self.uptime_ms, row.ms)
        self.since_ms.update(dict.fromkeys(row.groups, row.ms))

    def discard(self, group: str) -> None:
        """Forget a group, because it was used or deleted."""
        self.since_ms.pop(group, None)

    def duration_ms(self, group: str) -> int:
        """For how long a group is known to have been unused."""
        return self.uptime_ms - self.since_ms.get(group, self.uptime_ms)

    def snapshot(self) -> Iterator[Uptime]:
        """The rows that rebuild this state."""
        since_ms = dict(self.since_ms)
        for ms, groups in groupby(since_ms, key=since_ms.__getitem__):
            yield from uptime_rows(ms, list(groups))
        if self.uptime_ms:
            yield Uptime(self.uptime_ms, [])
