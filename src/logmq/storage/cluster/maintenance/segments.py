"""Merging the small extents of logs, so that the records of many commits are read from few objects in few requests.

Enough small extents of one log are merged into a segment, an object for that log alone. Smaller amounts from many logs
share a pack, so that the number of objects depends on the bytes and not on the number of logs.

    an extent that is    large, or in a segment                stays where it is
                         small, one of a run that is enough    moves into a segment
                         small, and still in its commit        moves into a pack; later into a segment or another pack

Extents expire as a whole, when their latest record does. So if a log has a retention, its runs are short: they end
after a quarter of the time or size that is kept. So do those of a compacted log, or merging would keep its records too
young to be compacted.
"""

import asyncio
from collections import deque
from collections.abc import Iterable, Iterator, Mapping, Sequence
from contextlib import suppress
from dataclasses import dataclass, field
from functools import partial
from typing import NamedTuple

from logmq.config import Config
from logmq.limits import (
    CLUSTER_EXTENT_SIZE_MAX,
    CLUSTER_OBJECT_SIZE_MAX,
    CLUSTER_PACKED_EXTENTS,
    CLUSTER_SEGMENT_SIZE,
    CLUSTER_SMALL_EXTENT_SIZE,
    KIB,
    RETAINED_SEGMENT_SIZE_MIN,
)
from logmq.model import TopicSettings
from logmq.records.checksum import crc32c
from logmq.storage.cluster.formats import PACKS, SEGMENTS, WAL, Extent
from logmq.storage.cluster.log.cache import ExtentCache
from logmq.storage.cluster.log.lane import Lane, LaneLog
from logmq.storage.cluster.log.names import ObjectWriter
from logmq.storage.cluster.services.services import ObjectMissing, Objects, until_answered

_READS_AT_ONCE = 16
_GAP_MAX = 256 * KIB
"""Extents of one object are read with one request if there are no more unwanted bytes than this between them."""


@dataclass(slots=True)
class _Object:
    """An object that is being built, and the extents that it replaces."""

    name: str
    body: list[bytes] = field(default_factory=list)
    size: int = 0
    moves: list[tuple[LaneLog, list[Extent], list[Extent]]] = field(default_factory=list)


class SegmentMerge:
    """One pass over the logs of some lanes.

    It may be interrupted at any time: until a checkpoint that names the new objects is committed, the old ones remain
    valid.
    """

    def __init__(
        self,
        lanes: Sequence[Lane],
        cache: ExtentCache,
        objects: Objects,
        writer: ObjectWriter,
        settings: Mapping[int, TopicSettings],
        config: Config,
        segment_size: int | None,
    ) -> None:
        """`settings` has those of each log, by log id."""
        self._held_size_max = config.scaled(CLUSTER_SEGMENT_SIZE)
        self._segment_size = min(segment_size or CLUSTER_SEGMENT_SIZE, self._held_size_max)
        self._settings = settings
        self._lanes = lanes
        self._cache = cache
        self._objects = objects
        self._writer = writer
        self._pack: _Object | None = None
        self._read_ahead: dict[Extent, bytes] = {}

    async def run(self) -> None:
        """Merge where it is worth it. Raises: NotLeader, Unavailable."""
        logs = deque((log_id, log) for lane in self._lanes for log_id, log in lane.logs.items())
        while logs:
            group, wanted = self._next_group(logs)
            self._read_ahead = await fetch_extents(self._objects, wanted)
            for log_id, log in group:
                await self._merge(log_id, log, limits_of(self._settings.get(log_id)))
        if self._pack is not None:
            await self._finish(self._pack)

    def _next_group(self, logs: deque[tuple[int, LaneLog]]) -> tuple[list[tuple[int, LaneLog]], list[Extent]]:
        """Take the next logs, and list their extents that are in the objects of commits but not in the cache.

        After a takeover that is all of them. Many logs share each of these objects, so they are read together.
        """
        group: list[tuple[int, LaneLog]] = []
        wanted: list[Extent] = []
        size = 0
        while logs and size < self._held_size_max:
            group.append(logs.popleft())
            log = group[-1][1]
            for extent in log.unsettled_extents():
                is_cold = is_small(extent) and extent.object.startswith(WAL) and self._cache.get(extent) is None
                if is_cold and size < self._held_size_max:
                    wanted.append(extent)
                    size += extent.size
        return group, wanted

    async def _merge(self, log_id: int, log: LaneLog, limits: Limits) -> None:
        offset = log.settled
        run_limits = Limits(min(limits.size, self._segment_size), limits.period_ms)
        while run := _next_run(log, offset, run_limits):
            offset = run[-1].next_offset
            last = offset == log.next_offset
            size = sum([extent.size for extent in run])
            if size >= _SMALL:
                segment = _Object(self._writer.segment_name(log_id, run[0].first_offset, offset))
                if await self._add(segment, log_id, log, run):
                    await self._finish(segment)
            else:
                is_enough = len(run) >= CLUSTER_PACKED_EXTENTS or (
                    limits is not _NO_LIMITS and len(run) > 1 and not last
                )
                await self._add_to_pack(log_id, log, run if is_enough else _of_commits(run))
                if last:
                    log.settled = run[0].first_offset  # until there is more
                    return
        log.settled = max(offset, log.settled)

    async def _add_to_pack(self, log_id: int, log: LaneLog, run: list[Extent]) -> None:
        if not run:
            return
        self._pack = self._pack or _Object(self._writer.next_name(PACKS))
        await self._add(self._pack, log_id, log, run)
        if self._pack.size >= self._segment_size:
            pack, self._pack = self._pack, None
            await self._finish(pack)

    async def _add(self, target: _Object, log_id: int, log: LaneLog, run: list[Extent]) -> bool:
        """Copy a run into an object; returns False if an extent is damaged, and then the whole run stays."""
        pieces = await read_extents(self._objects, self._cache, run, self._read_ahead)
        if pieces is None:
            return False
        moved: list[Extent] = []
        for extent, data in joined(run, pieces, target.name, target.size):
            moved.append(extent)
            target.body.append(data)
            target.size += len(data)
            if log_id in self._cache.outlines.delaying_logs:
                self._cache.outlines.add(extent, data)
            await asyncio.sleep(0)  # let other tasks run after each MiB
        target.moves.append((log, run, moved))
        return True

    async def _finish(self, made: _Object) -> None:
        await self._writer.put(made.name, b"".join(made.body))
        data = iter(made.body)
        for log, run, moved in made.moves:
            self._cache.move(run, [(extent, next(data)) for extent in moved])
            log.replace(run, moved)


def joined(run: Sequence[Extent], pieces: Sequence[bytes], name: str, position: int) -> Iterator[tuple[Extent, bytes]]:
    """Fewer and larger extents for a run with these bytes, from `position` on in the object `name`."""
    begin = size = 0
    for number, extent in enumerate(run):
        size += extent.size
        if size >= CLUSTER_EXTENT_SIZE_MAX or number == len(run) - 1:
            data, first_offset = b"".join(pieces[begin : number + 1]), run[begin].first_offset
            yield (
                Extent(first_offset, extent.next_offset, name, position, size, crc32c(data), extent.timestamp_ms),
                data,
            )
            begin, position, size = number + 1, position + size, 0


_SMALL = CLUSTER_SMALL_EXTENT_SIZE
_COMPACTED_PERIOD_MIN_MS = 60_000


def is_small(extent: Extent) -> bool:
    """Whether an extent has bytes, but so few that it is worth merging."""
    return 0 < extent.size < _SMALL


class Limits(NamedTuple):
    """Limits of a run."""

    size: int
    period_ms: int
    """All times in a run are in the same period. Periods are fixed, so that merged extents are not merged again."""

    def allow(self, first: Extent, size: int, extent: Extent) -> bool:
        """Whether an extent may join a run of `size` bytes that begins with `first`."""
        is_same_period = extent.timestamp_ms // self.period_ms == first.timestamp_ms // self.period_ms
        return is_same_period and size + extent.size <= self.size


_NO_LIMITS = Limits(CLUSTER_SEGMENT_SIZE, 1 << 63)


def limits_of(settings: TopicSettings | None) -> Limits:
    """The limits of runs in a log with these settings."""
    if settings is None or not (settings.has_retention or settings.is_compacted):
        return _NO_LIMITS
    age_ms = settings.segment_age_max_ms
    period_ms = max(_COMPACTED_PERIOD_MIN_MS, age_ms // 4) if settings.is_compacted else age_ms
    if not settings.has_retention:
        return Limits(CLUSTER_SEGMENT_SIZE, period_ms)
    size = max(RETAINED_SEGMENT_SIZE_MIN, min(CLUSTER_SEGMENT_SIZE, settings.segment_size_max_bytes))
    return Limits(size, min(period_ms, age_ms))


def _next_run(log: LaneLog, offset: int, limits: Limits) -> list[Extent]:
    """The next run of adjacent small extents from `offset` on, within the limits.

    Offsets that the log skipped have no bytes to move, and end a run.
    """
    run: list[Extent] = []
    size = 0
    for number in range(log.find(offset), len(log.extents)):
        extent = log.extents[number]
        if is_small(extent) and not extent.object.startswith(SEGMENTS):
            if run and not limits.allow(run[0], size, extent):
                break
            run.append(extent)
            size += extent.size
        elif run:
            break
    return run


def _of_commits(run: list[Extent]) -> list[Extent]:
    """The last extents of a run, those that are still in the objects of their commits."""
    first = len(run)
    while first and run[first - 1].object.startswith(WAL):
        first -= 1
    return run[first:]


async def read_extents(
    objects: Objects, cache: ExtentCache, run: Sequence[Extent], read_ahead: Mapping[Extent, bytes] | None = None
) -> list[bytes] | None:
    """The bytes of the extents; None if one is missing or damaged. Those in `read_ahead` are not read again."""
    found: dict[Extent, bytes] = {}
    for extent in run:
        if (cached := cache.get(extent)) is not None:
            found[extent] = cached.data
        elif read_ahead is not None and extent in read_ahead:
            found[extent] = read_ahead[extent]
    if cold := [extent for extent in run if extent not in found]:
        found |= await fetch_extents(objects, cold)
    return [found[extent] for extent in run] if len(found) == len(run) else None


async def fetch_extents(objects: Objects, extents: Iterable[Extent]) -> dict[Extent, bytes]:
    """Read extents from the store, neighbours with one request. Missing and damaged ones are left out."""
    ranges = _neighbours(extents)
    found: dict[Extent, bytes] = {}

    async def read() -> None:
        for near in ranges:
            start, end = near[0].position, near[-1].position + near[-1].size
            with suppress(ObjectMissing):
                data = await until_answered(partial(objects.get, near[0].object, start, end - start))
                for extent in near:
                    piece = data[extent.position - start : extent.position - start + extent.size]
                    if crc32c(piece) == extent.crc:
                        found[extent] = piece

    await asyncio.gather(*(read() for _ in range(_READS_AT_ONCE)))
    return found


def _neighbours(extents: Iterable[Extent]) -> Iterator[list[Extent]]:
    """Group extents that are close to each other in one object, up to the size of a commit's object."""
    near: list[Extent] = []
    for extent in sorted(extents, key=lambda one: (one.object, one.position)):
        if near and (
            extent.object != near[0].object
            or extent.position - near[-1].position - near[-1].size > _GAP_MAX
            or extent.position - near[0].position >= CLUSTER_OBJECT_SIZE_MAX
        ):
            yield near
            near = []
        near.append(extent)
    if near:
        yield near
