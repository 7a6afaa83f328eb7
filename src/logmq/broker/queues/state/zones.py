"""The zone map of a queue: bounds on the messages that it has searched but not read. This module does no I/O."""

from bisect import bisect_left, bisect_right
from collections.abc import Iterable
from itertools import pairwise
from operator import attrgetter
from typing import NamedTuple

_COUNT_MAX = 1_000
"""Zones in a partition. Beyond that, short ones are merged, so the queue reads more to get at an urgent job."""


class Zone(NamedTuple):
    """The unread messages with offsets in `[start, end)`."""

    start: int
    end: int
    lowest: int = 0
    highest: int = 0
    """The priorities of the zone's messages are from `lowest` to `highest`."""
    has_ids: bool = True
    has_delays: bool = True
    """Whether any may have a deduplication id or an exclusive key, and whether any may have a due time."""

    @property
    def length(self) -> int:
        """How many offsets it has."""
        return self.end - self.start

    def is_like(self, other: Zone) -> bool:
        """Whether the two differ only in their offsets."""
        return self[2:] == other[2:]  # all fields after `start` and `end`

    def merged(self, following: Zone) -> Zone:
        """One zone for this one and the next."""
        lowest = min(self.lowest, following.lowest)
        highest = max(self.highest, following.highest)
        has_ids = self.has_ids or following.has_ids
        has_delays = self.has_delays or following.has_delays
        return Zone(self.start, following.end, lowest, highest, has_ids, has_delays)


def append_zone(zones: list[Zone], new: Zone) -> None:
    """Add a zone after the others, or extend the last zone if it adjoins the new one and is like it.

    If there are too many zones, two of them are merged first.
    """
    if zones and zones[-1].end == new.start and zones[-1].is_like(new):
        zones[-1] = zones[-1].merged(new)
        return
    if len(zones) >= _COUNT_MAX:
        _merge_shortest_pair(zones)
    zones.append(new)


def _merge_shortest_pair(zones: list[Zone]) -> None:
    """Merge the two adjoining zones that are the shortest together, if any zones adjoin."""
    pairs = enumerate(pairwise(zones))
    # For each pair of adjoining zones: their length together, and the number of the first in `zones`.
    lengths = [(second.end - first.start, number) for number, (first, second) in pairs if first.end == second.start]
    if lengths:
        _, number = min(lengths)
        following = zones.pop(number + 1)
        zones[number] = zones[number].merged(following)


def zones_within(zones: list[Zone], ranges: Iterable[tuple[int, int]]) -> list[Zone]:
    """The parts of the zones that lie in these ascending ranges. Zones that reach beyond a range are cut."""
    parts = []
    for start, end in ranges:
        # From the first zone that ends after `start`, up to the last one that starts before `end`.
        first = bisect_right(zones, start, key=attrgetter("end"))
        stop = bisect_left(zones, end, key=attrgetter("start"))
        overlapping = zones[first:stop]
        if overlapping and overlapping[0].start < start:
            overlapping[0] = overlapping[0]._replace(start=start)
        if overlapping and overlapping[-1].end > end:
            overlapping[-1] = overlapping[-1]._replace(end=end)
        parts += overlapping
    return parts
