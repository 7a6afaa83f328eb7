"""`LogStore` on an object store and a key-value store: no state that a machine could lose.

Pipeline   appends -> objects -> one transaction for each commit -> acknowledged
Reader     committed records, from the cache or from objects
Maintenance     retention, checkpoints, segments, garbage
Leadership the heads of the lanes that this broker leads, which no other broker can move

It does not decide which lanes to lead: member.py begins them and gives them away while everything else continues.
"""

import asyncio
from collections.abc import Callable, Collection, Iterable, Mapping, Sequence
from contextlib import suppress
from typing import NoReturn

from logmq.config import Config
from logmq.diagnostics.callbacks import call_each
from logmq.diagnostics.log_relay import logger
from logmq.diagnostics.metrics import ClusterMetrics, StorageMetrics
from logmq.errors import LogMQError, NotLeader, RequestError, Unavailable, UnknownPartition
from logmq.limits import CLUSTER_CACHE_SIZE_MAX, CLUSTER_HANDOVER_COMMITS
from logmq.model import Bounds, TopicMetadata, TopicPartition
from logmq.runtime.clock import Clock
from logmq.storage.calls import PendingCall
from logmq.storage.cluster.formats import ProducerMark, decode_head, lane_of
from logmq.storage.cluster.log.cache import ExtentCache
from logmq.storage.cluster.log.damaged_lanes import salvage
from logmq.storage.cluster.log.head_notes import Notes
from logmq.storage.cluster.log.key_objects import KeyObjects
from logmq.storage.cluster.log.missing_objects import missing_ranges
from logmq.storage.cluster.log.pages import Pages
from logmq.storage.cluster.log.partitions import Partitions
from logmq.storage.cluster.log.pipeline import JointCommits, Pipeline, partitions_of
from logmq.storage.cluster.log.plan import CommitBatch
from logmq.storage.cluster.log.reader import ExtentReader
from logmq.storage.cluster.log.switching import switch_logs
from logmq.storage.cluster.log.takeover import load
from logmq.storage.cluster.maintenance.compaction import CheckpointState, ClusterCompaction
from logmq.storage.cluster.maintenance.erasure import ClusterErasure
from logmq.storage.cluster.maintenance.maintenance import ClusterMaintenance
from logmq.storage.cluster.metadata.leadership import Leadership
from logmq.storage.cluster.metadata.upgrade import FormatGate
from logmq.storage.cluster.monitoring.events import History
from logmq.storage.cluster.monitoring.overview import overview
from logmq.storage.cluster.services.services import Objects, ServiceTimeout, StoredValue
from logmq.storage.conversion import Gate
from logmq.storage.engine import (
    Aborted,
    ActiveProducer,
    AdjustDates,
    Append,
    Appended,
    Chunk,
    HeldFrom,
    Led,
    LogSpec,
    PlannedRead,
    ProducerBatch,
    Switched,
    unheld_end,
)
from logmq.storage.epochs import Epochs
from logmq.storage.moved_keys import FindMovedKeys
from logmq.storage.statistics import ClusterStatistics, LogStatistics, RecoveryStatistics, StoreStatistics
from logmq.storage.waiters import Waiters
from logmq.wire.cluster_status import Overview

_log = logger(__name__)

_LAST_CHECKPOINT_TIMEOUT_S = 5.0
_DROP_TIME_MAX_S = 10.0


class ClusterStore:
    """A store of the lanes that this broker leads, at first none."""

    def __init__(
        self,
        leadership: Leadership,
        objects: Objects,
        specs: Iterable[LogSpec],
        config: Config,
        clock: Clock,
        on_failure: Callable[[BaseException], None],
        *,
        metrics: ClusterMetrics | None = None,
        metadata_version: Callable[[], int] = lambda: 0,
        joint: JointCommits | None = None,
    ) -> None:
        """`on_failure` is called on the loop if this broker was declared dead: it should stop and start anew."""
        self.metrics = StorageMetrics(leadership.kv.problems)
        self.cluster_metrics = metrics or ClusterMetrics()
        self.format_gate = FormatGate(leadership, objects, config.cluster_lease_ms / 1000, clock)
        cache = ExtentCache(config.scaled(CLUSTER_CACHE_SIZE_MAX), clock.monotonic())
        self.partitions = partitions = Partitions(specs, cache, metadata_version)
        self.pipeline = Pipeline(partitions, leadership, objects, config, clock, self.cluster_metrics, self, joint)
        self.pages = Pages(objects, config)
        self._reader = ExtentReader(partitions, leadership, objects, self.pages, self.metrics)
        self.maintenance = ClusterMaintenance(
            partitions, leadership, self.pipeline, objects, self.pages, config, clock, self.metrics
        )
        maintenance = self.maintenance
        checkpoints = CheckpointState(
            maintenance.lock, maintenance.checkpoint, maintenance.writer, maintenance.paging, maintenance.note_change
        )
        self.compaction = ClusterCompaction(
            partitions, objects, checkpoints, config, clock, self.metrics, self._compactable_end
        )
        self.erasure = ClusterErasure(
            partitions, objects, checkpoints, clock, config.checkpoint_interval_ms, leadership.incarnation
        )
        self.key_storage = KeyObjects(partitions, objects, self.pages, self.compaction.make_durable)
        self.epochs = Epochs()
        self.history = History()
        self.notes = Notes(partitions, leadership, objects, clock)
        self.recovery = RecoveryStatistics(0.0, 0, 0, 0, 0, 0, 0)
        self.leadership = leadership
        self._objects = objects
        self._clock = clock
        self._on_failure = on_failure
        self._waiters = Waiters()
        self.watch = self._waiters.watch
        self.unwatch = self._waiters.unwatch
        self._adjust_dates: AdjustDates | None = None
        self._gate = Gate(self.append, config.append_refusal_size // 2)
        self._on_led: list[Led] = []

    # -- lanes -------------------------------------------------------------------------------------------------------

    async def begin(self, lanes: Mapping[int, StoredValue]) -> None:
        """Read and lead lanes, given by their heads, which must name this broker.

        Raises:
            MalformedObject, ObjectMissing: the object store no longer has what was committed.
        """
        began = self._clock.monotonic()
        heads = {lane: decode_head(stored.value) for lane, stored in lanes.items()}
        loaded = await load(self._objects, heads, self.partitions.cache)
        for lane_id, lane in loaded.items():
            self.leadership.begin(lane_id, heads[lane_id], lanes[lane_id].revision)
            self.partitions.lanes[lane_id] = lane
            self.partitions.unreadable.discard(lane_id)
            self.partitions.salvaged.pop(lane_id, None)
            self.pipeline.begin(lane)
            self.cluster_metrics.lanes_begun += 1
        commits = max((len(lane.recent) for lane in loaded.values()), default=0)
        self.maintenance.commits += commits
        seconds = self._clock.monotonic() - began
        self.cluster_metrics.takeover_seconds = seconds
        if not self.recovery.seconds:
            self.recovery = RecoveryStatistics(seconds, commits, 0, 0, 0, 0, 0)
        led = self.partitions.within(loaded.keys())
        self._notify_led(led, set())
        for partition in sorted(led.intersection(self._waiters)):  # they have waited at the end of a salvaged log
            self._wake(partition)

    async def salvage(self, lanes: Mapping[int, StoredValue]) -> None:
        """Serve readers what is left of lanes that `begin` cannot read. Raises: ServiceTimeout."""
        heads = {lane: decode_head(stored.value) for lane, stored in lanes.items()}
        self.partitions.salvaged |= await salvage(self._objects, heads)
        self._notify_led(set(filter(self.leads, self.partitions.within(lanes.keys()))), set())

    async def give(self, lanes: Collection[int], receiver: str, receiver_revision: int) -> bool:
        """Hand lanes over to another broker, whose key has this revision.

        Further appends to them are refused and commits in progress finish; then the lanes change hands. Returns False
        if the receiver is gone, in which case this broker keeps them. Raises: NotLeader, Unavailable.
        """
        # A checkpoint only saves the receiver some reads, which is not worth waiting for a merge or a compaction.
        has_many = any(len(self.partitions.lanes[lane].recent) > CLUSTER_HANDOVER_COMMITS for lane in lanes)
        if has_many and not self.maintenance.lock.locked():
            await self.maintenance.checkpoint(lanes)
        await self.pipeline.quiesce(lanes)
        if not await self.leadership.give(lanes, receiver, receiver_revision):
            self.pipeline.resume(lanes)
            return False
        self._end(lanes)
        return True

    def _end(self, lanes: Collection[int]) -> None:
        lost = self.partitions.within(lanes)
        self._notify_led(set(), lost)
        self.pipeline.end(lanes)
        for lane in lanes:
            del self.partitions.lanes[lane]
            self.cluster_metrics.lanes_given += 1
        for partition in sorted(lost):
            self._waiters.fail(partition, NotLeader(str(partition)))

    def know(self, specs: Iterable[LogSpec]) -> None:
        """Replace the known logs by these, whichever broker created them."""
        new, gone = self.partitions.replace({spec.partition: spec for spec in specs})
        led = {partition for partition in new if self.partitions.leads(partition)}
        for partition in sorted(gone):
            self._wake(partition)
        self._notify_led(led, gone)

    def _notify_led(self, led: set[TopicPartition], lost: set[TopicPartition]) -> None:
        if led or lost:
            call_each(self._on_led, led, lost)

    # -- called by the pipeline --------------------------------------------------------------------------------------

    def committed(self, batch: CommitBatch) -> None:
        """Take note of a batch that the pipeline has committed: count it, and wake the readers of its partitions."""
        if batch.sections:
            self.maintenance.commits += 1
            self.metrics.commits += 1
            self.metrics.commit_seconds.observe(self._clock.monotonic() - batch.began)
            self._keep(batch)
            self.notes.committed()
        self.metrics.appends += sum([len(call.appends) for call in batch.calls])
        self.metrics.records += batch.record_count
        self.metrics.inline_bytes += batch.record_size
        if self._waiters:
            for partition in partitions_of(batch):
                self._wake(partition)
            if trimmed := {log_id for section in batch.sections for log_id in section.trims}:
                self._wake_logs(trimmed)

    def _wake_logs(self, log_ids: Collection[int]) -> None:
        """Wake the waiting readers of the partitions whose logs have these ids."""
        for partition in self._waiters:
            if (spec := self.partitions.get(partition)) is not None and spec.log_id in log_ids:
                self._wake(partition)

    def _keep(self, batch: CommitBatch) -> None:
        """Put the records of a committed batch into the cache, since most readers want the latest records."""
        for section in batch.sections:
            for log_id in {piece.log_id for piece in section.pieces}:
                log = self.partitions.lanes[section.lane].logs.get(log_id)
                for extent in reversed(log.extents if log is not None else ()):
                    if extent.object not in {batch.name, ""}:
                        break
                    if extent.size:
                        self.partitions.cache.put(extent, batch.body[extent.position - len(batch.header)])

    def failed(self, error: BaseException, failure: LogMQError) -> None:
        """Take note that the pipeline has failed for good: fail all readers, and give up all partitions."""
        first, self._reader.failure = self._reader.failure is None, failure
        self.pages.failure = failure
        for partition in list(self._waiters):
            self._waiters.fail(partition, failure)
        if first and not self.pipeline.closed:
            self._notify_led(set(), self.partitions.within(self.partitions.lanes.keys()))
            self._on_failure(error)

    def _wake(self, partition: TopicPartition) -> None:
        """Wake the readers that wait for a partition's new records. If the partition is gone, they get an error."""
        spec = self.partitions.get(partition)
        if spec is None:
            self._waiters.fail(partition, UnknownPartition(partition.topic, partition.index, 0))
        elif self.partitions.leads(partition):
            log = self.partitions.log(spec)
            self._waiters.wake(partition, log.stable_end, log.next_offset)

    # -- appending and reading ---------------------------------------------------------------------------------------

    def append(self, appends: Sequence[Append], *, atomic: bool = False, at_once: bool = False) -> PendingCall:
        """Add appends to the pipeline's next commit. The returned call gets their results once they are durable.

        Appends to a topic whose logs are being switched are held back. Writing an object takes so long that `at_once`
        would gain nothing.
        """
        if self._gate.topic is not None and (held := self._gate.hold(appends, atomic=atomic)) is not None:
            return held
        if self._adjust_dates is not None and (jumps := self._adjust_dates(appends)) is not None:
            self.maintenance.overdue.allow_for(jumps)
        return self.pipeline.append(appends, atomic=atomic)

    def backpressure(self) -> asyncio.Future[None] | None:
        """None while the pipeline has room for appends; otherwise a future that completes when it has again."""
        return self.pipeline.backpressure()

    def read_nowait(
        self, partition: TopicPartition, offset: int, size_max: int, *, uncommitted: bool = False
    ) -> Chunk | None:
        """Read records from the cache; None if that would need a download."""
        read = self._reader.read_nowait if uncommitted else self._reader.read_visible_nowait
        return read(partition, offset, size_max)

    async def read(self, partition: TopicPartition, offset: int, size_max: int, *, uncommitted: bool = False) -> Chunk:
        """Read about `size_max` bytes of records from `offset` on, from the cache or the object store."""
        read = self._reader.read if uncommitted else self._reader.read_visible
        return await read(partition, offset, size_max)

    async def read_around(self, partition: TopicPartition, offset: int, size_max: int) -> Chunk:
        """Read the records around `offset` for a reader that picks single ones.

        If the cache lacks them, only a part of their extent is downloaded where that is possible.
        """
        chunk = self.read_nowait(partition, offset, size_max, uncommitted=True)
        if chunk is None:
            chunk = await self._reader.read_part(partition, offset)
        return chunk or await self.read(partition, offset, size_max, uncommitted=True)

    @property
    def is_remote(self) -> bool:
        """True: reads may wait for the object store, so it pays to make many at once."""
        return True

    async def prefetch(self, reads: Sequence[PlannedRead], size_max: int) -> int:
        """Start to download what these reads need. Returns how many of the first reads it has dealt with."""
        return await self._reader.prefetch(reads, size_max)

    async def wait_any(
        self, offsets: Mapping[TopicPartition, int], timeout_s: float | None, *, uncommitted: bool = False
    ) -> bool:
        """Wait until one of the partitions has grown beyond its offset. Returns False if `timeout_s` runs out first."""
        for partition, offset in offsets.items():
            log = self.partitions.log(self.partitions.find(partition))
            if log.next_offset > offset and (uncommitted or log.stable_end > offset):
                return True
        if self.failure is not None:
            raise self.failure
        return await self._waiters.wait_any(offsets, timeout_s, uncommitted=uncommitted)

    def bounds(self, partition: TopicPartition) -> Bounds:
        """The partition's current start and end, from the state of its lane."""
        log = self.partitions.log(self.partitions.find(partition))
        end, transactions = log.next_offset, log.producers.transactions
        version = 0 if log.compacted is None else log.compaction_version
        # Always epoch 0: a new leader has everything that readers saw, so consumers need not check for a fork.
        if transactions is None:
            return Bounds(log.start_offset, end, end, 0, 0, version)
        return Bounds(log.start_offset, end, log.stable_end, 0, transactions.hidden_at_end(end), version)

    def undecided(self, partition: TopicPartition) -> Mapping[int, int]:
        """The first offset of each undecided transaction in a partition, by producer id."""
        transactions = self.partitions.log(self.partitions.find(partition)).producers.transactions
        return {} if transactions is None else transactions.first_offsets()

    def aborted(self, partition: TopicPartition, offset: int, end: int) -> list[Aborted]:
        """The aborted transactions with records in `[offset, end)` of a partition."""
        transactions = self.partitions.log(self.partitions.find(partition)).producers.transactions
        return [] if transactions is None else transactions.aborted_in(offset, end)

    def statistics(self, partition: TopicPartition) -> LogStatistics:
        """The partition's current size, with its extents counted as segments."""
        log = self.partitions.log(self.partitions.find(partition))
        appended_size, has_transactions = log.size + log.freed_size, log.producers.transactions is not None
        extent_count = log.paged_totals.extent_count + len(log.extents)
        last_append_ms = log.last_append_ms or None
        was_compacted = log.compacted is not None
        return LogStatistics(log.size, extent_count, last_append_ms, appended_size, has_transactions, was_compacted)

    def store_statistics(self) -> StoreStatistics:
        """How much the led lanes hold, and how much is waiting. The figures for files and disks are 0 or -1."""
        return StoreStatistics(
            waiting_bytes=self.pipeline.unanswered.size,
            waiting_calls=self.pipeline.unanswered.count,
            log_size=sum(log.size for lane in self.partitions.lanes.values() for log in lane.logs.values()),
            open_file_count=0,
            journal_file_count=0,
            journal_size=0,
            disk_free_size=-1,
            disk_size=-1,
            cluster=self._cluster_statistics(),
        )

    def _cluster_statistics(self) -> ClusterStatistics:
        cache, maintenance = self.partitions.cache, self.maintenance
        has_commits = maintenance.has_commits()
        return ClusterStatistics(
            lanes_led=len(self.partitions.lanes),
            objects_under_way=self.pipeline.objects_under_way,
            transaction_retries=self.leadership.retries,
            metrics=self.cluster_metrics,
            commits_since_checkpoint=maintenance.commits if has_commits else 0,
            checkpoint_age_s=self._clock.monotonic() - maintenance.checkpointed_s if has_commits else 0.0,
            checkpoint_size=maintenance.checkpoint_size,
            object_count=maintenance.object_count,
            objects_collected=maintenance.collector.deleted_count,
            cache_size=cache.size,
            cache_hits=cache.hits,
            cache_misses=cache.misses,
            events=tuple(self.history.events),
        )

    @property
    def failure(self) -> LogMQError | None:
        """The error that has stopped the pipeline, so that nothing can be appended; None while all is well."""
        return self.pipeline.failure

    async def find_timestamp(self, partition: TopicPartition, timestamp_ms: int) -> int:
        """The offset of the first record with this time or a later one, to the precision of an extent."""
        log = self.partitions.log(self.partitions.find(partition))
        return await self.pages.find_timestamp(log, timestamp_ms)

    async def producers(self, partition: TopicPartition) -> list[ActiveProducer]:
        """The idempotent producers that the partition remembers."""
        return self.partitions.log(self.partitions.find(partition)).producers.active()

    async def overview(self) -> Overview:
        """Read the current state of the cluster from the KV store. Raises: Unavailable."""
        try:
            return await overview(self.leadership.kv)
        except ServiceTimeout as error:
            raise Unavailable(f"cannot read the cluster's state: {error}") from error

    def before_next_commit(self, callback: Callable[[], None]) -> None:
        """Call `callback` once, so that what it appends shares a commit that is made anyway. That may be never."""
        self.pipeline.before_next_commit(callback)

    def request_commit(self, callback: Callable[[], None]) -> None:
        """Ask for a commit, and call `callback` just before it, so that what the callback appends is part of it."""
        self.pipeline.request_commit(callback)

    def has_waiting_appends(self) -> bool:
        """Whether the pipeline has accepted an append that it has not answered yet."""
        return self.pipeline.unanswered.count > 0

    async def sync_acknowledged(self, partitions: Iterable[TopicPartition]) -> None:
        """Do nothing: in a cluster, readers see a record as soon as it is acknowledged."""

    def acknowledged_end(self, partition: TopicPartition) -> int:
        """Always 0: a cluster has no sync interval."""
        return 0

    def may_have_unsynced(self, partition: TopicPartition, key: bytes) -> bool:
        """Always False: a cluster has no sync interval."""
        return False

    def linger_left_s(self) -> float:
        """For how long an append that is made now would wait for others, before its commit begins."""
        return self.pipeline.linger_left_s()

    def date_appends_with(self, adjust: AdjustDates) -> None:
        """Pass all appends to `adjust` before they are stored, which may change their `timestamp_ms`."""
        self._adjust_dates = adjust

    def hold_back(self, held_from: HeldFrom) -> None:
        """Keep retention and compaction away from the records that queues still need, which `held_from` tells."""
        self.maintenance.held_from = held_from
        self._reader.held_from = held_from

    def reserve_space_for(self, count_work: object) -> None:
        """Do nothing, since an object store does not tell how much space it has left."""

    def find_moved_keys_with(self, find: FindMovedKeys) -> None:
        """Let compaction ask `find` about a log's keys in other partitions."""
        self.compaction.find_moved_keys = find

    def _compactable_end(self, partition: TopicPartition) -> int:
        return unheld_end(self.maintenance.held_from, partition, self.bounds(partition).last_stable_offset)

    def backup_objects(self, generation: int) -> NoReturn:
        """Raise RequestError, since a cluster has a command of its own for backups."""
        raise RequestError("a cluster cannot be backed up in this way: use logmq cluster backup")

    def leads(self, partition: TopicPartition) -> bool:
        """Whether this broker leads the partition's lane and has not failed.

        It leads a salvaged log only for readers.
        """
        spec = self.partitions.get(partition)
        if spec is None or self.failure is not None:
            return False
        return self.pipeline.is_open(lane_of(spec.log_id)) or self.partitions.is_salvaged(spec)

    def on_led(self, callback: Led) -> None:
        """Call `callback(led, lost)` whenever this broker begins or ceases to lead partitions."""
        self._on_led.append(callback)

    # -- creating, trimming, dropping --------------------------------------------------------------------------------

    async def create(self, specs: Iterable[LogSpec]) -> None:
        """Make new logs known. Nothing is stored before their first append."""
        self.partitions.add(specs)

    async def configure(self, specs: Iterable[LogSpec]) -> None:
        """Apply changed settings to existing logs."""
        self.partitions.add(spec for spec in specs if self.partitions.find(spec.partition))

    async def switch_logs(self, topic: TopicMetadata, switched: Switched) -> None:
        """Complete the copies of a converted topic, and replace the logs that this broker leads by them."""
        await switch_logs(topic, self, self.partitions, self.pipeline, self._gate, switched)

    async def drop(self, partitions: Iterable[TopicPartition]) -> None:
        """Delete the logs that this broker leads among these partitions, and wake their readers.

        Other leaders drop the logs in their lanes (member.py), and garbage.py frees the bytes.

        Raises: NotLeader. Unavailable: it takes too long, and is finished in the background.
        """
        specs = [spec for partition in partitions if (spec := self.partitions.get(partition)) is not None]
        for spec in specs:
            self.partitions.remove(spec.partition)
        try:
            async with asyncio.timeout(_DROP_TIME_MAX_S):
                await self.drop_logs([spec.log_id for spec in specs])
        except TimeoutError:
            reason = self.pipeline.uploads.last_error or "no answer in time"
            raise Unavailable(
                f"the topic is deleted, but that could not be saved in the object store yet ({reason}); the brokers"
                " keep trying, and logmq cluster gc frees its space meanwhile"
            ) from None
        finally:
            for spec in specs:
                self._wake(spec.partition)

    async def drop_logs(self, log_ids: Iterable[int]) -> set[int]:
        """Drop those logs of deleted topics that are in lanes of this broker; returns these lanes.

        Durability: as `LogStore.drop`. Raises: NotLeader, Unavailable.
        """
        own = [log_id for log_id in log_ids if self.pipeline.is_open(lane_of(log_id))]
        if own:
            await self.pipeline.change(drops=own)
        return {lane_of(log_id) for log_id in own}

    async def trim(self, partition: TopicPartition, offset: int) -> int:
        """Commit the deletion of the records before `offset`, at most up to the end.

        Returns the new log start offset.
        """
        await self._gate.wait_until_open(partition.topic)
        spec = self.partitions.find(partition)
        if self.partitions.is_salvaged(spec):
            raise self.partitions.refusal(spec)
        log = self.partitions.log(spec)
        start_offset = min(offset, log.next_offset)
        if start_offset > log.start_offset:
            await self.pipeline.change(trims={spec.log_id: start_offset})
        log = self.partitions.log(spec)
        await self.maintenance.paging.measure(log)
        return log.start_offset

    async def skip_to(self, partition: TopicPartition, offset: int) -> None:
        """Commit that a log continues at `offset`, unless it reaches that already. This is for copied logs."""
        spec = self.partitions.find(partition)
        if offset > self.partitions.log(spec).next_offset:
            await self.pipeline.change(skips={spec.log_id: offset})

    async def remember(self, partition: TopicPartition, batches: Sequence[tuple[ProducerBatch, Appended]]) -> None:
        """Commit that idempotent producers have appended these batches, which the log already holds."""
        log_id = self.partitions.find(partition).log_id
        await self.pipeline.change(marks=[ProducerMark.of(log_id, batch, appended) for batch, appended in batches])

    async def report_missing(self, dropped: Collection[int] = ()) -> None:
        """Report the records in this broker's lanes whose objects are missing, except in the logs with these ids.

        Raises: ServiceTimeout.
        """
        partitions = {spec.log_id: spec.partition for spec in self.partitions.specs()}
        for found in await missing_ranges(self._objects, self.partitions.lanes.values()):
            if found.log_id in dropped:
                continue
            if found.log_id in partitions:
                self._reader.report_damage(partitions[found.log_id], range(found.first_offset, found.next_offset))
            _log.error(
                "records are missing in the object store and cannot be served: restore the object, from the bucket's"
                " versions or a copy",
                extra={
                    "partition": str(partitions.get(found.log_id, f"log {found.log_id}, of no topic")),
                    "first_offset": found.first_offset,
                    "next_offset": found.next_offset,
                    "reason": found.reason,
                },
            )

    # -- living and ending -------------------------------------------------------------------------------------------

    async def maintain(self) -> None:
        """Do the background work that is due, and start compaction and erasure. Call this every second or so."""
        if self.failure is None:
            try:
                with suppress(ServiceTimeout):
                    await self.format_gate.advance()
                await self.notes.maintain()
                await self.maintenance.maintain()
                self.compaction.begin()
                self.erasure.begin()
            except LogMQError:
                if self.failure is None:  # else this broker was declared dead, and has reported it
                    raise

    def lose_presence(self) -> None:
        """Stop: this broker was declared dead, and others lead its lanes, or soon will."""
        self.pipeline.lose_presence()

    async def close(self) -> None:
        """Stop the background work, try to write a last checkpoint, and close the pipeline."""
        await self.compaction.close()
        await self.erasure.close()
        if self.failure is None:
            await self.notes.flush()
        if self.failure is None and self.maintenance.has_commits():
            with suppress(TimeoutError, LogMQError):
                async with asyncio.timeout(_LAST_CHECKPOINT_TIMEOUT_S):
                    await self.maintenance.checkpoint()
        await self.pipeline.close()
