"""What a leader does in the background: retention, checkpoints, segments, and garbage collection."""

import asyncio
from collections.abc import Collection, Iterable
from dataclasses import dataclass

from logmq.config import Config
from logmq.diagnostics.log_relay import logger
from logmq.diagnostics.metrics import StorageMetrics
from logmq.diagnostics.problems import ProblemKind
from logmq.limits import (
    CLUSTER_CHECKPOINT_COMMITS,
    CLUSTER_DATABASE_SEGMENT_SIZE,
    CLUSTER_HANDOVER_MERGE_SIZE,
    PRODUCER_GRACE_MS,
)
from logmq.records.checksum import crc32c
from logmq.runtime.clock import Clock, DateChanges
from logmq.storage.cluster.formats import (
    CHECKPOINTS,
    FIRST_LANE,
    FORMAT,
    HOLDS,
    PACKS,
    SEGMENTS,
    WAL,
    CheckpointLane,
    LanesCheckpoint,
    encode_checkpoint,
    encode_snapshot,
    lane_of,
)
from logmq.storage.cluster.log.lane import Lane, LaneLog
from logmq.storage.cluster.log.names import ObjectWriter
from logmq.storage.cluster.log.pages import Pages
from logmq.storage.cluster.log.paging import Paging
from logmq.storage.cluster.log.partitions import Partitions
from logmq.storage.cluster.log.pipeline import Pipeline
from logmq.storage.cluster.maintenance import garbage
from logmq.storage.cluster.maintenance.collector import Collector
from logmq.storage.cluster.maintenance.overdue import OverdueRecords
from logmq.storage.cluster.maintenance.retention import retained_from
from logmq.storage.cluster.maintenance.segments import SegmentMerge, is_small
from logmq.storage.cluster.metadata.doubts import Confirmation
from logmq.storage.cluster.metadata.identity import ForeignObjects
from logmq.storage.cluster.metadata.leadership import Leadership
from logmq.storage.cluster.services.parallel import for_each
from logmq.storage.cluster.services.services import Objects, ServiceTimeout
from logmq.storage.engine import HeldFrom, LogSpec, unheld_end

_log = logger("logmq.storage.cluster.maintenance")

_TOLERATED_FAILURES = 2
_TOLERATED_SUSPENSION_S = 3600.0
"""Garbage collection waits for each backup, and after each move of a lane. Only a longer wait is a problem."""


class ClusterMaintenance:
    """Does one thing at a time. The owner calls `maintain` every second or so."""

    def __init__(
        self,
        partitions: Partitions,
        leadership: Leadership,
        pipeline: Pipeline,
        objects: Objects,
        pages: Pages,
        config: Config,
        clock: Clock,
        metrics: StorageMetrics,
    ) -> None:
        self._held_by_queues: HeldFrom = lambda _: None
        self.commits = 0
        """Commits since the last checkpoint, including those that were read when lanes were taken over."""
        self.checkpointed_s = clock.monotonic()
        """The monotonic time of the last checkpoint of all lanes, or of the start if there was none."""
        self.checkpoint_size = 0
        self._segment_size = None if pipeline.joint is None else CLUSTER_DATABASE_SEGMENT_SIZE
        """The size of segments if they are in a database, which needs smaller ones than usual."""
        self.object_count = 0
        """Objects that this broker's lanes needed at its last checkpoint."""
        self.writer = ObjectWriter(leadership.incarnation, pipeline.uploads.put)
        self.paging = Paging(pages, self.writer)
        self.collector = Collector(leadership.kv, objects, pages, clock)
        self._confirmation = Confirmation(leadership.kv, metrics.problems, clock, config.cluster_resume_retention_ms)
        self.overdue = OverdueRecords(objects, partitions.cache)
        self._overdue_search_s = clock.monotonic()
        """When to search for overdue records again. Whole extents are cheap to check, so they expire in each round."""
        self._partitions = partitions
        self._leadership = leadership
        self._pipeline = pipeline
        self._objects = objects
        self._config = config
        self._clock = clock
        self._metrics = metrics
        self._has_moved = False
        """Whether extents were replaced since the last checkpoint of all lanes."""
        self._due = clock.monotonic() + config.checkpoint_interval_ms / 1000
        self._covered: dict[int, tuple[int, str]] = {}
        """For each lane, the term and the name of the last checkpoint that this broker wrote."""
        self._collected: object = None
        """The result of `garbage.causes` at the last collection."""
        self._suspended_s: float | None = None
        """Since when no collection has finished."""
        self.lock = asyncio.Lock()
        """Held during a checkpoint, and by whoever replaces extents."""
        self._date_changes = DateChanges(clock)
        grace_ms = min(config.producer_id_expiration_ms, PRODUCER_GRACE_MS)
        self._producers_kept_until = clock.monotonic() + grace_ms / 1000

    @property
    def held_from(self) -> HeldFrom:
        """What retention and compaction must keep: everything while a recovery awaits confirmation."""
        return (lambda _: 0) if self._confirmation.is_awaited else self._held_by_queues

    @held_from.setter
    def held_from(self, held_from: HeldFrom) -> None:
        self._held_by_queues = held_from

    async def maintain(self) -> None:
        """Do the background work that is due: retention, forgetting producers, a checkpoint and garbage collection.

        Raises: NotLeader, Unavailable.
        """
        async with self.lock:
            if change_ms := self._date_changes.take():
                await self._follow_date(change_ms)
            await self._measure()
            await self._confirmation.refresh()
            await self._retain()
            self._expire()
            self._partitions.cache.expire(self._clock.monotonic(), self._config.checkpoint_interval_ms / 1000)
            due = self._clock.monotonic() >= self._due
            if self.commits >= CLUSTER_CHECKPOINT_COMMITS or (due and self._has_changes()):
                await self._checkpoint(merge=True)
            if due:
                self._due = self._clock.monotonic() + self._config.checkpoint_interval_ms / 1000
            if due or self.collector.has_more:
                await self._collect()

    async def checkpoint(self, lanes: Collection[int] | None = None) -> None:
        """Write a checkpoint now, of some lanes only, or of all lanes together with segments and garbage collection.

        Raises: NotLeader, Unavailable.
        """
        async with self.lock:
            await self._checkpoint(lanes, merge=lanes is None or self._is_quick_to_merge(lanes))
            if lanes is None:
                await self._collect()

    def _is_quick_to_merge(self, lanes: Collection[int]) -> bool:
        """Whether a handover can wait for a merge. It saves the next leader a request for each commit of a table."""
        logs = [log for lane in self._partitions.lanes.values() if lane.id in lanes for log in lane.logs.values()]
        sizes = (extent.size for log in logs for extent in log.unsettled_extents() if is_small(extent))
        return sum(sizes) <= CLUSTER_HANDOVER_MERGE_SIZE

    def has_commits(self) -> bool:
        """Whether there were commits since the last checkpoint."""
        return any(lane.recent for lane in self._partitions.lanes.values())

    def note_change(self) -> None:
        """Have the next checkpoint written even without commits, as extents were replaced. Needs the lock."""
        self._has_moved = True

    def _has_changes(self) -> bool:
        """Whether there is anything new for a checkpoint: commits, extents, or lanes taken over."""
        is_covered = all(self._is_covered(lane) for lane in self._partitions.lanes)
        return self._has_moved or self.has_commits() or not is_covered

    def _is_covered(self, lane: int) -> bool:
        head = self._leadership.heads.get(lane)
        return head is None or self._covered.get(lane) == (head.term, head.checkpoint)

    async def _follow_date(self, change_ms: int) -> None:
        """Move all stored times by what the clock was moved, so that ages remain the time that has passed."""
        _log.info("the system clock was changed", extra={"forward_ms": change_ms})
        self._producers_kept_until = self._clock.monotonic() + self._config.producer_id_expiration_ms / 1000
        await self._pipeline.follow_date(change_ms)
        for lane in list(self._partitions.lanes.values()):
            for log in lane.logs.values():
                log.follow_date(change_ms, self._clock.now_ms())
            await asyncio.sleep(0)  # let other tasks run after each lane
        await self._checkpoint(merge=False)

    async def _measure(self) -> None:
        logs = (log for lane in self._partitions.lanes.values() for log in lane.logs.values())
        await for_each([log for log in logs if log.paged is not None and log.paged.first is None], self.paging.measure)

    async def _retain(self) -> None:
        expired: list[tuple[LogSpec, int]] = []
        others: list[tuple[LogSpec, LaneLog]] = []  # their first extents stay, but may begin with expired records
        for spec in self._partitions.specs():
            if spec.settings.has_retention and self._pipeline.is_open(lane_of(spec.log_id)):
                log = self._partitions.log(spec)
                start = await retained_from(self.paging.pages, log, spec.settings, self._clock.now_ms())
                if start > log.start_offset:
                    expired.append((spec, start))
                else:
                    others.append((spec, log))
        if self._clock.monotonic() >= self._overdue_search_s:
            expired += await self._overdue_starts(others)

        trims: dict[int, int] = {}
        for spec, start in expired:
            # During the reads, the lane may have been handed over, or the retention raised.
            if self._pipeline.is_open(lane_of(spec.log_id)) and self._partitions.get(spec.partition) == spec:
                log = self._partitions.log(spec)
                end = unheld_end(self.held_from, spec.partition, log.stable_end)
                if end > log.start_offset:
                    trims[spec.log_id] = min(start, end)
        if trims:
            await self._pipeline.change(trims=trims)
            await self._measure()

    async def _overdue_starts(self, logs: list[tuple[LogSpec, LaneLog]]) -> list[tuple[LogSpec, int]]:
        """Where these logs have to start if their first records are overdue. The next round continues a long search."""
        unheld = [
            (spec, log)
            for spec, log in logs
            if unheld_end(self.held_from, spec.partition, log.stable_end) > log.start_offset
        ]
        starts, has_more = await self.overdue.search(unheld, self._clock.now_ms())
        if not has_more:
            self._overdue_search_s = self._clock.monotonic() + self._config.retention_check_interval_ms / 1000
        return starts

    def _expire(self) -> None:
        if self._clock.monotonic() < self._producers_kept_until:
            return  # their times say nothing for a while
        before_ms = self._clock.now_ms() - self._config.producer_id_expiration_ms
        self._pipeline.expire_producers(before_ms)
        for lane in self._partitions.lanes.values():
            for log in lane.logs.values():
                log.producers.expire(before_ms)

    async def _checkpoint(self, only: Collection[int] | None = None, *, merge: bool) -> None:
        """Merge small extents if `merge`, write the lanes into an object, and let their heads name it."""
        lanes = [lane for lane in self._partitions.lanes.values() if only is None or lane.id in only]
        covered = self.commits if merge and only is None else 0
        if merge:
            settings = {spec.log_id: spec.settings for spec in self._partitions.specs()}
            cache = self._partitions.cache
            await SegmentMerge(
                lanes, cache, self._objects, self.writer, settings, self._config, self._segment_size
            ).run()
        if merge and only is None:
            await self.paging.shorten_tails(lanes)
        given = dict.fromkeys((CHECKPOINTS, SEGMENTS, PACKS), self.writer.last_number)
        given[WAL] = self._pipeline.last_object_number
        under_way = sorted(self._pipeline.names())
        made: list[_Snapshot] = []
        for lane in lanes:
            head = self._leadership.heads.get(lane.id)
            if head is not None and self._is_led(lane):
                data = encode_snapshot(lane.snapshot())
                made.append(_Snapshot(lane, head.term, lane.commit_number, lane.objects(), data))
                await asyncio.sleep(0)  # let other tasks run after each lane
        name = self.writer.next_name(CHECKPOINTS)
        header = LanesCheckpoint(_entries(made), given, under_way, FORMAT, self._partitions.metadata_version())
        checkpoint = encode_checkpoint(header, [one.data for one in made])
        await self._pipeline.uploads.put(name, checkpoint)
        await self._pipeline.name_checkpoint(name, {one.lane.id: one.term for one in made})
        self.commits -= covered  # only now, so that a failed checkpoint remains due
        if only is None:
            self._has_moved = False
            self.checkpointed_s, self.checkpoint_size = self._clock.monotonic(), len(checkpoint)
            self.object_count = len({name, *under_way}.union(*(one.objects for one in made)))
            self.object_count += sum([log.paged_totals.object_count for lane in lanes for log in lane.logs.values()])
        self._metrics.checkpoints += 1
        for one in made:
            self._record_checkpoint(one, name)

    def _is_led(self, lane: Lane) -> bool:
        """Whether this broker still leads this very `Lane`.

        If the lane was given away and has come back, there is a new `Lane` whose records are where they were when it
        was read.
        """
        return self._pipeline.is_open(lane.id) and self._partitions.lanes.get(lane.id) is lane

    def _record_checkpoint(self, made: _Snapshot, name: str) -> None:
        """Note that the lane's checkpoint is committed, unless the lane was given away in the meantime."""
        lane = made.lane.id
        head = self._leadership.heads.get(lane)
        if head is not None and (head.checkpoint, head.term) == (name, made.term):
            made.lane.has_checkpoint(made.commit_number)
            self._covered[lane] = head.term, name

    async def _collect(self) -> None:
        """Collect garbage, if this broker leads the first lane: only one broker needs to list the objects."""
        problems, kind = self._metrics.problems, ProblemKind.GARBAGE_COLLECTION
        await self._confirmation.refresh()
        try:
            is_on_duty = FIRST_LANE in self._leadership.heads and not self._confirmation.is_awaited
            if not is_on_duty or await self._try_to_collect():
                self._suspended_s = None
                problems.clear(kind)
            else:
                await self._note_suspension()
        except ServiceTimeout as error:
            _log.warning("garbage collection failed; will retry", extra={"reason": str(error)})
            problems.report(kind, f"garbage collection keeps failing: {error}", tolerated=_TOLERATED_FAILURES)
        except ForeignObjects as error:
            _log.error("garbage collection is suspended", extra={"reason": str(error)})
            problems.report(kind, f"garbage collection is suspended: {error}")

    async def _try_to_collect(self) -> bool:
        """Collect garbage. Returns False if it is not known what is garbage. Raises: ServiceTimeout, ForeignObjects."""
        causes = await garbage.causes(self._leadership.kv)
        if causes != self._collected and await self.collector.collect():
            self._collected = causes
        return causes == self._collected or self.collector.has_more

    async def _note_suspension(self) -> None:
        """Report a problem once garbage collection has been suspended for too long. Raises: ServiceTimeout."""
        now_s = self._clock.monotonic()
        if self._suspended_s is None:
            self._suspended_s = now_s
        if now_s - self._suspended_s < _TOLERATED_SUSPENSION_S:
            self._metrics.problems.clear(ProblemKind.GARBAGE_COLLECTION)  # an earlier failure is over
            return

        reason = "a checkpoint or an index page is missing or cannot be read; see logmq cluster verify"
        if await self._leadership.kv.under(HOLDS):
            reason = "a backup is running; stop it if it makes no progress"
        message = f"garbage collection has been suspended for over an hour: {reason}"
        self._metrics.problems.report(ProblemKind.GARBAGE_COLLECTION, message)


@dataclass(frozen=True, slots=True)
class _Snapshot:
    """A lane in a checkpoint."""

    lane: Lane
    term: int
    commit_number: int
    objects: set[str]
    data: bytes


def _entries(made: Iterable[_Snapshot]) -> list[CheckpointLane]:
    entries: list[CheckpointLane] = []
    position = 0
    for one in made:
        size = len(one.data)
        entries.append(
            CheckpointLane(one.lane.id, one.term, position, size, crc32c(one.data), sorted(one.objects))
        )  # fmt: skip
        position += size
    return entries
