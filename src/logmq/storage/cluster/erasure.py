"""Erasure: moving live records out of the objects that may also have deleted ones, so that these become garbage.

    an object of                     has deleted records
    wal/ or packs/                   possibly: it is shared by many logs, and no leader knows all of them
    segments/, of a single log       if the log starts inside it

So from time to time each leader moves all records of its logs out of both. They go into segments, where they stay:
nothing else leaves a part of a segment unused, as compaction replaces whole ones. Nothing needs to be remembered, and a
cluster in which nothing is written or deleted has no work. As with compaction, the old objects remain valid until a
checkpoint names the new ones.
"""

from __future__ import annotations

import asyncio
from collections.abc import Container
from contextlib import suppress

from msgspec.structs import replace

from logmq.clock import Clock
from logmq.errors import NotLeader, PartitionUnreadable, Unavailable
from logmq.log_relay import logger
from logmq.model import Format
from logmq.storage.cluster import compaction
from logmq.storage.cluster.compaction import RUN_SIZE, CheckpointState
from logmq.storage.cluster.formats import SEGMENTS, Extent
from logmq.storage.cluster.lane import LaneLog
from logmq.storage.cluster.partitions import Partitions
from logmq.storage.cluster.segments import Limits, Put, is_small, joined, limits_of, read_extents
from logmq.storage.cluster.services.services import Objects
from logmq.storage.compaction.start import from_start
from logmq.storage.engine import LogSpec

_log = logger(__name__)

INTERVALS = 60
"""Checkpoint intervals between two passes. Each pass takes at least one request for each log with new records."""
_FIRST_DELAY_MAX_S = 600.0
"""The first pass comes sooner, so that frequent restarts do not prevent it."""


class ClusterErasure:
    """A background task of a leader. Belongs to the event loop."""

    def __init__(
        self,
        partitions: Partitions,
        objects: Objects,
        put: Put,
        checkpoints: CheckpointState,
        clock: Clock,
        checkpoint_interval_ms: int,
    ) -> None:
        self._partitions = partitions
        self._objects = objects
        self._put = put
        self._checkpoints = checkpoints
        self._clock = clock
        self._interval_s = checkpoint_interval_ms / 1000
        self._due_s = clock.monotonic() + min(_FIRST_DELAY_MAX_S, INTERVALS * self._interval_s)
        self._is_closed = False
        self.task: asyncio.Task[None] | None = None
        """The running task, if any."""

    def begin(self) -> None:
        """Begin a pass over all logs in the background, if it is due."""
        if self.task is None and not self._is_closed and self._clock.monotonic() >= self._due_s:
            self._due_s = self._clock.monotonic() + INTERVALS * self._interval_s
            self.task = asyncio.get_running_loop().create_task(self._run())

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
        offset, end, leaving = log.start_offset, log.next_offset, _partly_unused(log)
        while offset < end:
            async with self._checkpoints.lock:
                run = _next_run(log, offset, leaving, limits)
                if not run or self._partitions.log(spec) is not log:
                    return
                await self._move(spec, log, run)
            offset = run[-1].next_offset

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
        name = self._checkpoints.next_name(SEGMENTS)
        made = [one for one in joined(kept, pieces, name, 0) if one[0].size]
        if made:
            await self._put(name, b"".join([data for _, data in made]))
        if log.replace(run, [extent for extent, _ in made]):
            self._partitions.cache.move(run, made)
            self._checkpoints.note_change()
            if run[0].first_offset < start_offset:
                log.erased_before = start_offset


def _partly_unused(log: LaneLog) -> set[str]:
    """The objects in which the log starts, or in which its extents do not follow each other from the beginning."""
    ends: dict[str, int] = {}
    found: set[str] = set()
    for extent in log.extents:
        is_cut = extent.first_offset < log.start_offset != log.erased_before
        if is_cut or extent.position != ends.get(extent.object, 0):
            found.add(extent.object)
        ends[extent.object] = extent.position + extent.size
    return found


def _next_run(log: LaneLog, offset: int, leaving: Container[str], limits: Limits) -> list[Extent]:
    """The next adjacent extents from `offset` on that have to move.

    A small segment directly before them moves too, or a quiet log would get another object with each pass.
    """
    run: list[Extent] = []
    size = 0
    for number in range(log.find(offset), len(log.extents)):
        extent = log.extents[number]
        has_to_move = extent.size and (extent.object in leaving or not extent.object.startswith(SEGMENTS))
        if run and not (has_to_move and size < RUN_SIZE and limits.allow(run[0], size, extent)):
            break
        if has_to_move:
            before = log.extents[number - 1]
            is_alone = number and not before.position and before.object.startswith(SEGMENTS)
            if not run and is_alone and is_small(before) and limits.allow(before, before.size, extent):
                run, size = [before], before.size
            run.append(extent)
            size += extent.size
    return run
