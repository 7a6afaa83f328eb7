"""Log compaction in a cluster: the leader replaces extents by others without the outdated records.

As with segments (segments.py), it may be interrupted at any time: until a checkpoint that names the new objects is
committed, the old ones remain valid. Extents are replaced while no checkpoint is in progress, so that the collection of
garbage finds each new object either in a checkpoint or still out of its reach.

How far a log is compacted is stored in the same checkpoint, so the next leader continues from there.
"""

import asyncio
from collections.abc import Awaitable, Callable, Iterator, Sequence
from itertools import groupby

from msgspec import Struct

from logmq.config import Config
from logmq.diagnostics.log_relay import logger
from logmq.diagnostics.metrics import StorageMetrics
from logmq.diagnostics.problems import ProblemKind
from logmq.errors import Damaged, LogMQError, NotLeader, Unavailable
from logmq.limits import CLUSTER_EXTENT_SIZE_MAX, MIB
from logmq.model import Format, TopicPartition, TopicSettings
from logmq.records.checksum import crc32c
from logmq.runtime.clock import Clock
from logmq.storage.cluster.formats import SEGMENTS, Entry, Extent, Page, lane_of
from logmq.storage.cluster.log.lane import LaneLog
from logmq.storage.cluster.log.names import ObjectWriter
from logmq.storage.cluster.log.paging import Paging
from logmq.storage.cluster.log.partitions import Partitions
from logmq.storage.cluster.maintenance.segments import joined, read_extents
from logmq.storage.cluster.services.services import Objects
from logmq.storage.compaction.due import Compacted, SealedPart, due
from logmq.storage.compaction.outdated import Outdated, aborted_in
from logmq.storage.compaction.pace import Pace, Stopped
from logmq.storage.compaction.remains import Remains, StoredBatch, batches_of
from logmq.storage.engine import LogSpec
from logmq.storage.moved_keys import FindMovedKeys, find_none

_log = logger("logmq.storage.cluster.compaction")

RUN_SIZE = 16 * MIB
"""Bytes that are replaced at a time. No checkpoint can be written meanwhile, nor a lane be handed over."""
_POLL_S = 15.0
"""Time between two checks for logs that are due."""
_RETRY_S = 600.0
"""Time after which a log that could not be compacted is tried again."""

in_thread = asyncio.to_thread


class CheckpointState(Struct, frozen=True):
    """The checkpoint operations that compaction and erasure need."""

    lock: asyncio.Lock
    """Held while one is in progress."""
    write: Callable[[], Awaitable[None]]
    writer: ObjectWriter
    paging: Paging
    note_change: Callable[[], None]
    """Forces the next checkpoint to be written even if there are no commits."""


class ClusterCompaction:
    """A background task of a leader. Belongs to the event loop."""

    def __init__(
        self,
        partitions: Partitions,
        objects: Objects,
        checkpoints: CheckpointState,
        config: Config,
        clock: Clock,
        metrics: StorageMetrics,
        stable_offset: Callable[[TopicPartition], int],
    ) -> None:
        """`stable_offset` is where a partition's undecided transactions or held records begin, or its end."""
        self._partitions = partitions
        self._objects = objects
        self._pages = checkpoints.paging.pages
        self._checkpoints = checkpoints
        self._unsettled: set[int] = set()
        """The lanes in which records were removed since `make_durable`."""
        self._config = config
        self._clock = clock
        self._stable_offset = stable_offset
        self._pace = Pace(metrics)
        self._problems = metrics.problems
        self._next_check_s = 0.0
        """When to check again."""
        self._retry_s: dict[int, float] = {}
        """When to retry logs that could not be compacted, by log id."""
        self.task: asyncio.Task[None] | None = None
        """The running task, if any."""
        self.find_moved_keys: FindMovedKeys = find_none

    def begin(self) -> None:
        """Compact the logs that are due, in the background."""
        now_s = self._clock.monotonic()
        if self.task is not None or self._pace.is_stopped or now_s < self._next_check_s:
            return
        self._next_check_s = now_s + _POLL_S
        led = [
            spec
            for spec in self._partitions.specs()
            if spec.settings.is_compacted and spec.format is Format.BATCH and self._partitions.leads(spec.partition)
        ]
        for log_id in self._retry_s.keys() - {spec.log_id for spec in led}:
            self._forget_failure(log_id)
        if specs := [spec for spec in led if now_s >= self._retry_s.get(spec.log_id, 0.0)]:
            self.task = asyncio.get_running_loop().create_task(self._run(specs))

    async def make_durable(self, log_id: int) -> None:
        """Make sure that no failover brings back what was removed from a log. Raises: NotLeader, Unavailable."""
        lane = lane_of(log_id)
        if lane not in self._unsettled:
            return
        await self._checkpoints.write()
        if lane not in self._partitions.lanes:
            raise NotLeader(f"lane {lane}")
        self._unsettled.discard(lane)

    async def close(self) -> None:
        """Stop soon. What was not finished has no effect."""
        self._pace.is_stopped = True
        if self.task is not None:
            self.task.cancel()
            await asyncio.wait([self.task])

    async def _run(self, specs: list[LogSpec]) -> None:
        try:
            replaced = False
            for spec in specs:
                replaced |= await self._try(spec)
            if replaced:
                await self._checkpoints.write()
        except NotLeader, Unavailable, Stopped:
            pass  # others lead the lanes now, or the store is closing
        finally:
            self.task = None

    async def _try(self, spec: LogSpec) -> bool:
        try:
            was_due = await self._compact(spec)
        except NotLeader, Unavailable:
            raise
        except LogMQError as error:
            self._retry_s[spec.log_id] = self._clock.monotonic() + _RETRY_S
            reason = {"partition": str(spec.partition), "reason": str(error)}
            _log.warning("compaction failed; will retry", extra=reason)
            message = f"{spec.partition} cannot be compacted: {error}"
            self._problems.report(ProblemKind.COMPACTION, message, str(spec.log_id))
            return False
        self._forget_failure(spec.log_id)
        return was_due

    def _forget_failure(self, log_id: int) -> None:
        self._retry_s.pop(log_id, None)
        self._problems.clear(ProblemKind.COMPACTION, str(log_id))

    async def _compact(self, spec: LogSpec) -> bool:
        """One round; returns whether one was due. Raises: LogMQError."""
        moved = await self.find_moved_keys(spec.partition, self._pace)
        if self._partitions.get(spec.partition) != spec:
            return False  # dropped or changed meanwhile
        log, settings, now_ms = self._partitions.log(spec), spec.settings, self._clock.now_ms()
        compacted = (log.compacted or Compacted()).limited_by(moved)
        stable_offset = self._stable_offset(spec.partition)
        outline = await self._outline(
            log, [compacted.next_offset, stable_offset], now_ms - settings.min_compaction_lag_ms
        )
        closed = _closed(outline, settings, compacted.next_offset, stable_offset, now_ms)
        parts = due(list(closed), compacted, settings, now_ms, moved)
        if not parts:
            return False
        log.compacted = log.compacted or Compacted()  # also if the round is interrupted, the log may have gaps
        if moved.superseded:  # if the round is interrupted once they are gone, no other may follow
            log.compacted = log.compacted.touched(now_ms)
            compacted = compacted.touched(now_ms)
        size, first_offset = log.size, max(compacted.next_offset, parts[0].base_offset)
        deletable_before = min(compacted.deletable_before(now_ms - settings.delete_retention_ms), first_offset)
        is_aborted = aborted_in(log.producers.transactions)
        outdated = Outdated(first_offset, deletable_before, is_aborted, self._pace, self._config, moved)
        log.producers.forget_aborted(deletable_before)  # first: no checkpoint may know them without their markers
        await self._collect(spec, log, outdated, parts[-1].next_offset)
        last_batches = {one.appended.first_offset for _, _, batches in log.producers.rows() for one in batches}
        remains, end = Remains(parts[0].base_offset, outdated, last_batches), outdated.next_offset
        offset = remains.reached
        while offset < end and await self._replace(spec, log, remains, end):
            offset = remains.reached
        if offset >= first_offset:
            now_ms = self._clock.now_ms()
            log.compacted = compacted.continued(
                offset, outdated.expiring_from, now_ms, settings.delete_retention_ms, moved
            )
            moved.note_removed_before(offset)
        _log.info("compacted", extra={"partition": str(spec.partition), "freed_bytes": size - log.size})
        return True

    async def _outline(self, log: LaneLog, offsets: Sequence[int], time_ms: int) -> list[Entry]:
        """The log in few entries: pages are opened only at its start, at these offsets, at this time, and at gaps."""
        borders = [log.start_offset, *offsets]

        def opens(page: Page) -> bool:
            has_border = any(page.first_offset < offset < page.next_offset for offset in borders)
            return has_border or page.earliest_ms <= time_ms < page.timestamp_ms or page.totals.gap_count > 0

        return [entry async for entry in self._pages.walk(log, opens=opens)]

    async def _extents(self, spec: LogSpec, log: LaneLog, offset: int, size: int) -> list[Extent]:
        """The extents from `offset` on, with more than `size` bytes and up to the end of a segment. Raises: Damaged."""
        found: list[Extent] = []
        async for entry in self._pages.walk(log, offset):
            if isinstance(entry, Page):
                raise Damaged(str(spec.partition), entry.first_offset, entry.next_offset, "in the object store")
            found.append(entry)
            size -= entry.size
            if size < 0 and entry.next_offset == entry.segment_offsets[1]:
                break
        return found

    async def _collect(self, spec: LogSpec, log: LaneLog, outdated: Outdated, end: int) -> None:
        """Look at the keys of all records up to `end`, or as many as fit."""
        offset = outdated.next_offset
        while run := _run_of(await self._extents(spec, log, offset, CLUSTER_EXTENT_SIZE_MAX), end):
            pieces = await self._read(spec, run)
            if not await in_thread(_add, outdated, _stored(run, pieces)):
                return
            offset = run[-1].next_offset

    async def _replace(self, spec: LogSpec, log: LaneLog, remains: Remains, end: int) -> bool:
        """Replace the next extents before the offset `end`; returns False if the round cannot continue."""
        async with self._checkpoints.lock:
            if self._partitions.log(spec) is not log:
                raise NotLeader(str(spec.partition))
            run = _whole_objects_of(await self._extents(spec, log, remains.reached, RUN_SIZE), end)
            if not run or run[0].first_offset != remains.reached:
                return False  # trimmed or merged meanwhile
            pieces = await self._read(spec, run)
            name = self._checkpoints.writer.segment_name(spec.log_id, run[0].first_offset, run[-1].next_offset)
            count = sum([extent.next_offset <= end for extent in run])
            made = await in_thread(_rewrite, remains, run[:count], pieces[:count], name, self._pace)
            size = sum([extent.size for extent, _ in made])
            if not remains.has_removed and size >= sum([extent.size for extent in run[:count]]):
                return True
            made += joined(run[count:], pieces[count:], name, size)
            await self._checkpoints.writer.put(name, b"".join([data for _, data in made]))
            self._unsettled.add(lane_of(spec.log_id))
            if not await self._checkpoints.paging.replace(spec.log_id, log, run, [extent for extent, _ in made]):
                return False
            self._partitions.cache.move(run, made)
            self._checkpoints.note_change()
            return True

    async def _read(self, spec: LogSpec, run: Sequence[Extent]) -> list[bytes]:
        """The bytes of extents. Raises: Damaged."""
        pieces = await read_extents(self._objects, self._partitions.cache, run)
        if pieces is None:
            raise Damaged(str(spec.partition), run[0].first_offset, run[-1].next_offset, "in the object store")
        return pieces


def _closed(
    entries: Sequence[Entry], settings: TopicSettings, compacted: int, stable_offset: int, now_ms: int
) -> Iterator[SealedPart]:
    """The entries of a log, divided as segments would be, and at the offset `compacted`.

    The last part may still grow, so it only counts once it is old.
    """
    first, size = 0, 0
    for number, entry in enumerate(entries):
        if not entry.size or entry.next_offset > stable_offset:  # offsets without records, or undecided ones
            return
        size += entry.size
        began = entries[first]
        age_ms = (entry.timestamp_ms if number + 1 < len(entries) else now_ms) - began.earliest_ms
        ends_compacted = entry.first_offset < compacted <= entry.next_offset
        if ends_compacted or size >= settings.segment_size_max_bytes or age_ms >= settings.segment_age_max_ms:
            yield SealedPart(began.first_offset, entry.next_offset, size, began.earliest_ms, entry.timestamp_ms)
            first, size = number + 1, 0


def _run_of(extents: Sequence[Extent], end: int) -> list[Extent]:
    """The first extents that are whole before `end`: at least one, if there is one."""
    run: list[Extent] = []
    size = 0
    for extent in extents:
        size += extent.size
        if extent.next_offset > end or not extent.size or (run and size > CLUSTER_EXTENT_SIZE_MAX):
            break
        run.append(extent)
    return run


def _whole_objects_of(extents: Sequence[Extent], end: int) -> list[Extent]:
    """The first extents, which are replaced together. They reach beyond `end` only to complete a segment.

    If a segment were replaced in part, it would keep the removed records for as long as the rest is needed.
    """
    run: list[Extent] = []
    size = 0
    for _, group in groupby(extents, lambda one: one.object if one.object.startswith(SEGMENTS) else one.first_offset):
        together = list(group)
        size += sum([extent.size for extent in together])
        if together[0].next_offset > end or not together[0].size or (run and size > RUN_SIZE):
            break
        run += together
    return run


def _stored(run: Sequence[Extent], pieces: Sequence[bytes]) -> Iterator[StoredBatch]:
    for extent, data in zip(run, pieces, strict=True):
        yield from batches_of(data, extent.first_offset, extent.next_offset, extent.timestamp_ms)


def _add(outdated: Outdated, found: Iterator[StoredBatch]) -> bool:
    return all(outdated.add(header, data) for header, data, _ in found if header.next_offset > outdated.next_offset)


def _rewrite(
    remains: Remains, run: Sequence[Extent], pieces: Sequence[bytes], name: str, pause: Pace
) -> list[tuple[Extent, bytes]]:
    """New extents for what is left of a run, in the object `name`."""
    made: list[tuple[Extent, bytes]] = []
    waiting: list[bytes] = []
    first_offset = next_offset = run[0].first_offset
    position = size = 0
    remains.begin_piece()

    def finish(timestamp_ms: int) -> None:
        nonlocal first_offset, position, size
        data = b"".join(waiting)
        made.append((Extent(first_offset, next_offset, name, position, size, crc32c(data), timestamp_ms), data))
        waiting.clear()
        first_offset, position, size = next_offset, position + size, 0

    for extent, data in zip(run, pieces, strict=True):
        found = batches_of(data, extent.first_offset, extent.next_offset, extent.timestamp_ms)
        for one in remains.of(found):
            waiting.append(one.data)
            size, next_offset = size + len(one.data), one.next_offset
            if size >= CLUSTER_EXTENT_SIZE_MAX:
                finish(extent.timestamp_ms)
            pause()
    for one in remains.end_piece(run[-1].next_offset):
        waiting.append(one.data)
        size, next_offset = size + len(one.data), one.next_offset
    if waiting:
        finish(run[-1].timestamp_ms)
    return made
