"""Finds recent records whose objects are no longer in the object store, without reading any."""

from collections import defaultdict
from collections.abc import Collection, Iterable, Iterator
from typing import NamedTuple

from logmq.storage.cluster.formats import SEGMENTS, Extent, Page
from logmq.storage.cluster.log.lane import Lane, LaneLog
from logmq.storage.cluster.log.names import place_of
from logmq.storage.cluster.log.pages import placeholder
from logmq.storage.cluster.services.services import ObjectMissing, Objects

_PROBES_MAX = 4096
"""Objects of one directory that are asked for one by one, rather than listing what may be millions."""


class MissingRange(NamedTuple):
    """Adjacent records of a log that cannot be read, and why."""

    log_id: int
    first_offset: int
    next_offset: int
    reason: str


async def missing_ranges(objects: Objects, lanes: Iterable[Lane]) -> list[MissingRange]:
    """The missing records among those that these lanes name themselves; their leader may append and move others.

    Index pages are not read, so old records are checked only by readers and by `verify`. Raises: ServiceTimeout.
    """
    lanes = list(lanes)
    missing = await absent(objects, {name for lane in lanes for name in lane.objects()})
    return [
        found
        for lane in (lanes if missing else ())
        for log_id, log in list(lane.logs.items())
        for found in ranges(log_id, [(one, _reason(one, missing)) for one in _named_extents(log)])
    ]


def _named_extents(log: LaneLog) -> list[Extent]:
    return [placeholder(entry, log) if isinstance(entry, Page) else entry for entry in log.entries()]


async def absent(objects: Objects, names: Iterable[str]) -> set[str]:
    """The given objects that do not exist, without listing all segments. Raises: ServiceTimeout."""
    directories: defaultdict[str, set[str]] = defaultdict(set)
    for name in names:
        directories[name.rpartition("/")[0] + "/"].add(name)
    missing: set[str] = set()
    for directory, wanted in sorted(directories.items()):
        # In format 2, one directory has all segments that a broker ever wrote.
        may_be_huge = directory.startswith(SEGMENTS) and place_of(min(wanted)) is None
        if not may_be_huge or len(wanted) > _PROBES_MAX:
            wanted.difference_update(await objects.names(directory))
        missing |= {name for name in sorted(wanted) if await _is_missing(objects, name)}
    return missing


async def _is_missing(objects: Objects, name: str) -> bool:
    """Whether an object is not there; it may have been written after the others were listed."""
    try:
        await objects.get(name, 0, 1)
    except ObjectMissing:
        return True
    return False


def _reason(extent: Extent, missing: Collection[str]) -> str | None:
    return f"{extent.object} is missing" if extent.object in missing else None


def ranges(log_id: int, extents: Iterable[tuple[Extent, str | None]]) -> Iterator[MissingRange]:
    """Join adjacent extents that cannot be read, given with the reason for each."""
    current: MissingRange | None = None
    for extent, reason in extents:
        if reason is None:
            if current is not None:
                yield current
            current = None
        elif current is None:
            current = MissingRange(log_id, extent.first_offset, extent.next_offset, reason)
        else:
            more = reason if reason == current.reason else f"{current.reason.partition(', ')[0]}, and more"
            current = current._replace(next_offset=extent.next_offset, reason=more)
    if current is not None:
        yield current
