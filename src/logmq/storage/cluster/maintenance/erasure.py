"""Erasure: moving live records out of the objects that may also have deleted ones, so that these become garbage.

    an object of                     has deleted records
    wal/ or packs/                   possibly: it is shared by many logs, and no leader knows all of them
    segments/, of a single log       if the log starts inside it

So from time to time each leader moves all records of its logs out of both. They go into segments, where they stay:
nothing else leaves a part of a segment unused, as compaction replaces whole ones. Extents in index pages are not
searched: the few that have to move are listed beside the root. A cluster in which nothing is written or deleted has no
work. As with compaction, the old objects remain valid until a checkpoint names the new ones.
"""

import asyncio
from bisect import bisect_right
from collections.abc import Container, Sequence
from contextlib import suppress

from msgspec.structs import replace

from logmq.diagnostics.log_relay import logger
from logmq.errors import NotLeader, PartitionUnreadable, Unavailable
from logmq.model import Format
from logmq.runtime.clock import Clock
from logmq.storage.cluster.formats import SEGMENTS, WAL, Extent
from logmq.storage.cluster.log.lane import LaneLog, is_shared
from logmq.storage.cluster.log.partitions import Partitions
from logmq.storage.cluster.maintenance import compaction
from logmq.storage.cluster.maintenance.compaction import RUN_SIZE, CheckpointState
from logmq.storage.cluster.maintenance.segments import Limits, is_small, joined, limits_of, read_extents
from logmq.storage.cluster.services.services import Objects
from logmq.storage.compaction.start import from_start
from logmq.storage.engine import LogSpec

_log = logger("logmq.storage.cluster.erasure")

INTERVALS = 60
"""Checkpoint intervals between two passes. Each pass takes at least one request for each log with new records."""
_FIRST_DELAY_MAX_S = 600.0
"""The first pass comes sooner, so that frequent restarts do not prevent it."""
_TAKEOVER_DELAY_S = 20.0
"""The least time between taking a lane over and a pass that its former leader has left undone."""


class ClusterErasure:
    """A background task of a leader. Belongs to the event loop."""

    def __init__(
        self,
        partitions: Partitions,
        objects: Objects,
        checkpoints: CheckpointState,
        clock: Clock,
        checkpoint_interval_ms: int,
        incarnation: str,
    ) -> None:
        self._partitions = partitions
        self._objects = objects
        self._checkpoints = checkpoints
        self._clock = clock
        self._interval_s = checkpoint_interval_ms / 1000
        self._due_s = clock.monotonic() + min(_FIRST_DELAY_MAX_S, INTERVALS * self._interval_s)
        self._started_ms = clock.now_ms()
        self._own_commits = f"{WAL}{incarnation}/"
        self._lanes: set[int] = set()
        """The lanes that this broker led at the last look."""
        self._is_closed = False
        self.task: asyncio.Task[None] | None = None
        """The running task, if any."""

    def begin(self) -> None:
        """Begin a pass over all logs in the background, if it is due."""
        self._adopt_deadlines()
        if self.task is None and not self._is_closed and self._clock.monotonic() >= self._due_s:
            self._due_s = self._clock.monotonic() + INTERVALS * self._interval_s
            self.task = asyncio.get_running_loop().create_task(self._run())

    def _adopt_deadlines(self) -> None:
        """Count the time for new lanes from their oldest records that have to move, or each restart would add to it."""
        lanes = self._partitions.lanes
        logs = [log for id in lanes.keys() - self._lanes for log in lanes[id].logs.values()]
        self._lanes = set(lanes)
        inherited = [one for log in logs for one in _unerased(log) if not one.object.startswith(self._own_commits)]
        oldest_ms = min([extent.timestamp_ms for extent in inherited], default=self._started_ms)
        if oldest_ms < self._started_ms:  # this broker's own passes are in time for later ones
            age_s = (self._clock.now_ms() - oldest_ms) / 1000
            left_s = INTERVALS * self._interval_s / 2 - age_s  # half, since the next restart may cut the pass short
            self._due_s = min(self._due_s, self._clock.monotonic() + max(left_s, _TAKEOVER_DELAY_S))

    async def close(self) -> None:
        """Stop soon. What was not finished has no effect."""
        self._is_closed = True
        if self.task is not None:
            self.task.cancel()
            await asyncio.wait([self.task])

    async def _run(self) -> None:
        try:
            for spec in self._partitions.specs():
                if self._partitions.leads(spec.partition):
                    with suppress(NotLeader, PartitionUnreadable):  # handed over meanwhile
                        await self._erase(spec)
                    await asyncio.sleep(0)
        except Unavailable:
            self._due_s = self._clock.monotonic() + self._interval_s
        finally:
            self.task = None

    async def _erase(self, spec: LogSpec) -> None:
        """Move a log's records, one run at a time. Raises: NotLeader, PartitionUnreadable, Unavailable."""
        log, limits = self._partitions.log(spec), limits_of(spec.settings)
        offset = log.start_offset
        end = log.next_offset
        async with self._checkpoints.lock:
            await self._note_first_segment(log)
            leaving = log.partly_unused()
        while offset < end:
            async with self._checkpoints.lock:
                leaving |= {extent.object for extent in log.unerased}
                run = _next_run(log.unerased, offset, leaving, limits) or _next_run(
                    log.extents, offset, leaving, limits
                )
                if not run or self._partitions.log(spec) is not log:
                    break
                await self._move(spec, log, run)
            offset = run[-1].next_offset
        log.erasure_end = end

    async def _note_first_segment(self, log: LaneLog) -> None:
        """If the log starts inside a segment that is indexed in pages, list the rest of that segment as unerased."""
        paging = self._checkpoints.paging
        await paging.measure(log)
        first = log.first_extent
        if log.paged is None or first is None or not first.size or not (first.position or log.is_cut(first)):
            return
        end = min(first.segment_offsets[1], log.paged.root.next_offset)
        unerased = {extent.first_offset: extent for extent in log.unerased}
        async for entry in paging.pages.walk(log, opens=lambda page: page.first_offset < end):
            if isinstance(entry, Extent) and entry.object == first.object and entry.first_offset < end:
                unerased[entry.first_offset] = entry
        if log.paged is not None:  # else all of them were trimmed meanwhile
            log.set_paged(replace(log.paged, unerased=[unerased[offset] for offset in sorted(unerased)]))

    async def _move(self, spec: LogSpec, log: LaneLog, run: list[Extent]) -> None:
        pieces = await read_extents(self._objects, self._partitions.cache, run)
        if pieces is None:
            where = {"partition": str(spec.partition), "first_offset": run[0].first_offset}
            _log.warning("cannot erase deleted records from an object that has damaged ones", extra=where)
            return
        kept, start_offset = list(run), log.start_offset
        if run[0].first_offset < start_offset:
            cut = spec.format, pieces[0], run[0].first_offset, start_offset
            is_quick = spec.format is Format.PLAIN
            offset, pieces[0] = from_start(*cut) if is_quick else await compaction.in_thread(from_start, *cut)
            kept[0] = replace(run[0], first_offset=offset, size=len(pieces[0]))
        name = self._checkpoints.writer.segment_name(spec.log_id, run[0].first_offset, run[-1].next_offset)
        made = [one for one in joined(kept, pieces, name, 0) if one[0].size]
        if made:
            await self._checkpoints.writer.put(name, b"".join([data for _, data in made]))
        if await self._checkpoints.paging.replace(spec.log_id, log, run, [extent for extent, _ in made]):
            self._partitions.cache.move(run, made)
            self._checkpoints.note_change()
            if run[0].first_offset < start_offset:
                log.erased_before = start_offset


def _unerased(log: LaneLog) -> list[Extent]:
    """The extents that a pass would move, as far as that is known without reading pages."""
    leaving = log.partly_unused()
    extents = [*log.unerased, *[one for one in log.extents if one.object in leaving or is_shared(one)]]
    if (first := log.first_extent) is not None and first.size and (first.position or log.is_cut(first)):
        extents.append(first)
    return extents


def _next_run(extents: Sequence[Extent], offset: int, leaving: Container[str], limits: Limits) -> list[Extent]:
    """The next adjacent extents from `offset` on that have to move.

    A small segment directly before them moves too, or a quiet log would get another object with each pass.
    """
    run: list[Extent] = []
    size = 0
    for number in range(bisect_right(extents, offset, key=lambda one: one.next_offset), len(extents)):
        extent = extents[number]
        before = extents[number - 1]
        is_adjacent = before.next_offset == extent.first_offset
        has_to_move = extent.object in leaving or is_shared(extent)
        if run and not (has_to_move and is_adjacent and size < RUN_SIZE and limits.allow(run[0], size, extent)):
            break
        if has_to_move:
            is_alone = is_adjacent and not before.position and before.object.startswith(SEGMENTS)
            if not run and is_alone and is_small(before) and limits.allow(before, before.size, extent):
                run, size = [before], before.size
            run.append(extent)
            size += extent.size
    return run
