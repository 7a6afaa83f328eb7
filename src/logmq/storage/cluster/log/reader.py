"""Reading committed records from the cache, or from ranges of objects, whose checksums are verified."""

import asyncio
from collections.abc import Sequence
from contextlib import suppress
from itertools import pairwise
from typing import NamedTuple, NoReturn

from logmq.diagnostics.log_relay import logger
from logmq.diagnostics.metrics import StorageMetrics
from logmq.diagnostics.problems import ProblemKind
from logmq.errors import Damaged, LogMQError, NotLeader, OffsetOutOfRange
from logmq.limits import (
    CLUSTER_DAMAGE_LOOKS,
    CLUSTER_EXTENT_SIZE_MAX,
    CLUSTER_READ_AHEAD,
    COLD_READS_AT_ONCE,
    PREFETCH_SIZE_MAX,
)
from logmq.model import Format, TopicPartition
from logmq.records.checksum import crc32c
from logmq.records.job_headers import may_have_delays
from logmq.runtime.background import shielded
from logmq.runtime.pacing import Backoff
from logmq.storage.cluster.formats import Extent, lane_of
from logmq.storage.cluster.log.buffers import Buffers
from logmq.storage.cluster.log.cache import CachedExtent
from logmq.storage.cluster.log.lane import LaneLog
from logmq.storage.cluster.log.pages import Pages
from logmq.storage.cluster.log.partitions import Partitions
from logmq.storage.cluster.metadata.leadership import Leadership
from logmq.storage.cluster.services.services import RETRY_MAX_S, RETRY_S, ObjectMissing, Objects, ServiceTimeout
from logmq.storage.engine import Chunk, HeldFrom, LogSpec, PlannedRead
from logmq.storage.read_checks import wrong_read

_log = logger("logmq.storage.cluster.reader")


class ExtentEnd(NamedTuple):
    """The end of an extent, as a `Mark`."""

    offset: int
    timestamp_ms: int


class ExtentReader:
    """Reads records. Concurrent reads of the same extent share one request."""

    def __init__(
        self, partitions: Partitions, leadership: Leadership, objects: Objects, pages: Pages, metrics: StorageMetrics
    ) -> None:
        self._partitions = partitions
        self._leadership = leadership
        self._objects = objects
        self._pages = pages
        self._metrics = metrics
        self._damages: dict[TopicPartition, range] = {}
        """For some partitions, the offsets that were last found unreadable."""
        self._fetching: dict[Extent, asyncio.Future[CachedExtent | None]] = {}
        self._ahead: set[Extent] = set()
        """Extents that were read ahead, and may still wait for their readers."""
        self.failure: LogMQError | None = None
        self.held_from: HeldFrom = lambda _: None
        """Tells which partitions have queues."""

    def read_visible_nowait(self, partition: TopicPartition, offset: int, size_max: int) -> Chunk | None:
        """Read from the cache what readers may see; None if that needs a download, or more than one chunk."""
        chunk = self.read_nowait(partition, offset, size_max)
        log = self._partitions.log(self._partitions.find(partition))
        return chunk if chunk is None or log.producers.transactions is None else _visible(log, chunk, offset)

    async def read_visible(self, partition: TopicPartition, offset: int, size_max: int) -> Chunk:
        """Read records from `offset` on, without markers and what belongs to undecided or aborted transactions."""
        while True:
            chunk = await self.read(partition, offset, size_max)
            log = self._partitions.log(self._partitions.find(partition))
            if offset < log.start_offset:
                continue  # trimmed in the meantime, and what was aborted there is forgotten
            if log.producers.transactions is None:
                return chunk
            if (seen := _visible(log, chunk, offset)) is not None:
                return seen
            offset = chunk.next_offset

    def read_nowait(self, partition: TopicPartition, offset: int, size_max: int) -> Chunk | None:
        """Read committed records from the cache. Returns None if an extent or a page would have to be downloaded."""
        spec = self._partitions.find(partition)
        log = self._partitions.log_to_read(spec, offset)
        if _needs_pages(log, offset):
            return None
        extents = _extents(log, offset, size_max, _count_min(spec))
        _check_extents(spec, log, offset, extents)
        held: list[CachedExtent] = []
        for extent in extents:
            cached = self._partitions.cache.get(extent)
            if cached is None:
                return None
            held.append(cached)
        self._partitions.cache.hits += len(held)
        return self._chunk(spec, log, offset, size_max, held)

    async def read(self, partition: TopicPartition, offset: int, size_max: int) -> Chunk:
        """Read about `size_max` bytes of committed records from `offset` on, and download what the cache lacks.

        Records before a damaged extent are returned; reading on from there raises the error.
        """
        while True:
            spec = self._partitions.find(partition)
            log = self._partitions.log_to_read(spec, offset)
            extents = await self._locate(spec, log, offset, size_max)
            _check_extents(spec, log, offset, extents)
            is_forward = self._partitions.cache.continues_read(spec.log_id, offset)
            held, error = await self._fetch_good(partition, extents, reads_ahead=is_forward)
            chunk = self._chunk(spec, log, offset, size_max, held)
            if error is None and not chunk.data and chunk.next_offset < log.next_offset:
                offset = chunk.next_offset  # it was inside the last frame, and more have arrived during the fetch
                continue
            if error is None or chunk.data:
                damage = self._damages.get(partition)
                if damage is not None and offset < damage.stop and damage.start < chunk.next_offset:
                    del self._damages[partition]  # its object has been restored
                return chunk
            if isinstance(error, Damaged):
                raise await self._damage(partition, extents[len(held)], set())
            if await self._locate(spec, self._partitions.log(spec), offset, size_max) == extents:
                await self._explain_missing(partition, extents[len(held)])
            # else the records have been moved in the meantime

    async def read_part(self, partition: TopicPartition, offset: int) -> Chunk | None:
        """Download only the part of an extent that has the record at `offset`, and return that part's records.

        Returns None if the caller should use `read` instead: for example, if the whole extent is cached or being
        downloaded, if the reader is going through the log in order, or if the download has failed.
        """
        spec = self._partitions.find(partition)
        cache = self._partitions.cache
        if spec.format is Format.PLAIN:
            return None
        extents = await self._locate(spec, self._partitions.log_to_read(spec, offset), offset, 1)
        if not extents or extents[0] in self._fetching or cache.get(extents[0]) is not None:
            return None
        if offset == extents[0].first_offset and cache.continues_read(spec.log_id, offset):
            return None

        with suppress(Damaged, ObjectMissing, ServiceTimeout):
            return await self._download_part(spec, extents[0], offset)
        return None

    async def _download_part(self, spec: LogSpec, extent: Extent, offset: int) -> Chunk | None:
        """Download and verify the part of an extent that has `offset`. Returns None if the part is not valid.

        If no outline offers a part, this fetches and outlines the whole extent, and also returns None.
        """
        cache = self._partitions.cache
        part = cache.outlines.part_to_read(extent, offset)
        if part is None:
            whole = await self._fetch(spec.partition, extent)
            cache.outlines.add(extent, whole.data)
            return None

        self._metrics.cold_reads += 1
        data = part.batches_of(await self._objects.get(extent.object, extent.position + part.position, part.size))
        if data is None:
            return None
        self._metrics.reads += 1
        self._metrics.read_bytes += len(data)
        return Chunk(part.first_offset, part.next_offset, data, (), spec.format)

    def _outline_delayed_jobs(self, spec: LogSpec, cached: CachedExtent) -> None:
        """Outline an extent if its partition has a queue and the extent may contain delayed jobs.

        The queue will read those jobs again one by one, long after the extent has left the cache.
        """
        has_queue = spec.format is Format.BATCH and self.held_from(spec.partition) is not None
        if has_queue and may_have_delays(cached.data):
            outlines = self._partitions.cache.outlines
            outlines.delaying_logs.add(spec.log_id)
            outlines.add(cached.extent, cached.data)

    async def prefetch(self, reads: Sequence[PlannedRead], size_max: int) -> int:
        """Start to download what these reads need. Returns how many of the first reads it has dealt with.

        This waits for the index, but not for the records.
        """

        async def locate(read: PlannedRead) -> list[Extent]:
            try:
                spec = self._partitions.find(read.partition)
                return await self._locate(spec, self._partitions.log(spec), read.offset, min(read.size_max, size_max))
            except LogMQError:
                return []

        if self._prefetch_capacity() <= 0:
            return min(len(reads), COLD_READS_AT_ONCE)  # these go without
        located = await asyncio.gather(*map(locate, reads))
        capacity = self._prefetch_capacity()
        wanted = size_max
        for number, (read, extents) in enumerate(zip(reads, located, strict=True)):
            if wanted <= 0 or capacity <= 0:
                return number
            for extent in extents:
                self._begin(extent)
            size = sum([extent.size for extent in extents])
            capacity -= size
            wanted -= min(size, read.size_max)
        return len(reads)

    def _prefetch_capacity(self) -> int:
        """Return how many more bytes `prefetch` may start to download, given the downloads in progress."""
        size_max = min(PREFETCH_SIZE_MAX, self._partitions.cache.size_max // 4)
        return size_max - sum([extent.size for extent in self._fetching])

    async def _locate(self, spec: LogSpec, log: LaneLog, offset: int, size_max: int) -> list[Extent]:
        """The extents to read for about `size_max` bytes from `offset` on, from the index's tail or from its pages."""
        if _needs_pages(log, offset):
            return await self._pages.extents(log, offset, size=size_max, count=_count_min(spec))
        return _extents(log, offset, size_max, _count_min(spec))

    async def _fetch_good(
        self, partition: TopicPartition, extents: Sequence[Extent], *, reads_ahead: bool
    ) -> tuple[list[CachedExtent], Damaged | ObjectMissing | None]:
        """Fetch extents in parallel. With `reads_ahead`, a cache miss also starts downloads of the next extents.

        Returns the extents before the first unreadable extent, and that extent's error. The error is None if all
        extents were read.
        """
        is_cold = any(self._partitions.cache.get(extent) is None for extent in extents)
        for extent in extents:
            self._begin(extent)
        held: list[CachedExtent] = []
        for extent in extents:
            try:
                held.append(await self._fetch(partition, extent))
            except (Damaged, ObjectMissing) as error:
                return held, error
        if is_cold and reads_ahead:
            await self._read_ahead(partition, extents[-1])
        return held, None

    async def _read_ahead(self, partition: TopicPartition, last: Extent) -> None:
        """Start to download up to `CLUSTER_READ_AHEAD` extents after `last`, as far as the cache has room."""
        spec = self._partitions.get(partition)
        if spec is None or len(self._fetching) > CLUSTER_READ_AHEAD:
            return
        log = self._partitions.log(spec)
        for extent in await self._pages.extents(log, last.next_offset, count=CLUSTER_READ_AHEAD):
            if not self._has_room_ahead():
                return
            self._ahead.add(extent)
            self._begin(extent)

    def _has_room_ahead(self) -> bool:
        """Whether the extents that were read ahead and are still unread take less than half of the cache.

        A reader of many partitions returns to each partition so late that further extents would be evicted unread.
        """
        cache = self._partitions.cache
        self._ahead = {extent for extent in self._ahead if extent in self._fetching or cache.is_unread(extent)}
        return len(self._ahead) * CLUSTER_EXTENT_SIZE_MAX < cache.size_max // 2

    async def _explain_missing(self, partition: TopicPartition, extent: Extent) -> NoReturn:
        """Raise the error for an extent whose object is missing.

        The objects that a leader needs are never deleted. So if this broker still leads the lane, the error is Damaged.
        Otherwise the broker was declared dead, and the error is NotLeader or the store's failure.
        """
        lane = lane_of(self._partitions.find(partition).log_id)
        while self.failure is None:
            try:
                if await self._leadership.is_mine(lane):
                    raise await self._damage(partition, extent, {extent.object})
                break
            except ServiceTimeout:
                await asyncio.sleep(RETRY_S)
        raise self.failure or NotLeader(str(partition))

    async def _damage(self, partition: TopicPartition, extent: Extent, missing: set[str]) -> Damaged:
        """Report an unreadable extent as a problem, and return the Damaged error for the reader.

        The error's range includes the unreadable extents that follow, of which at most `CLUSTER_DAMAGE_LOOKS` are
        tried. The first readable extent stays in the cache.
        """
        log, end = self._partitions.log(self._partitions.find(partition)), extent.next_offset
        probes = 0
        while probes < CLUSTER_DAMAGE_LOOKS and (following := await self._pages.extents(log, end)):
            after = following[0]
            if after.object not in missing:
                probes += 1
                try:
                    if await shielded(self._begin(after)) is not None:
                        break
                except ObjectMissing:
                    missing.add(after.object)
            end = after.next_offset
        self.report_damage(partition, range(extent.first_offset, end))
        return Damaged(str(partition), extent.first_offset, end, "in the object store")

    def report_damage(self, partition: TopicPartition, offsets: range) -> None:
        """Report unreadable records as a problem, until a reader gets them or they are deleted."""
        self._damages[partition] = offsets

        def lasts() -> bool:
            if partition not in self._damages or not self._partitions.leads(partition):
                return False
            return self._partitions.log(self._partitions.find(partition)).start_offset < offsets.stop

        message = (
            f"{partition} is damaged or missing from offset {offsets.start} to {offsets.stop}; see logmq cluster"
            " verify, and restore the object or delete these records"
        )
        self._metrics.problems.report(ProblemKind.DAMAGED_DATA, message, str(partition), lasts=lasts)

    async def _fetch(self, partition: TopicPartition, extent: Extent) -> CachedExtent:
        """Return an extent from the cache, or download it. Raises: Damaged, ObjectMissing."""
        cache = self._partitions.cache
        cached = cache.get(extent)
        if cached is not None:
            cache.hits += 1
            return cached
        cache.misses += 1
        cached = await shielded(self._begin(extent))
        if cached is None:
            raise _damaged(partition, extent)
        return cached

    def _begin(self, extent: Extent) -> asyncio.Future[CachedExtent | None]:
        """Return a future for an extent's bytes, and start a download unless the extent is cached or on its way.

        The future's result is None if the bytes do not match their checksum.
        """
        fetching = self._fetching.get(extent)
        if fetching is None:
            cached = self._partitions.cache.get(extent)
            if cached is not None:
                fetching = asyncio.get_running_loop().create_future()
                fetching.set_result(cached)
                return fetching
            fetching = self._fetching[extent] = asyncio.ensure_future(self._get(extent))
            fetching.add_done_callback(lambda task: task.cancelled() or task.exception())  # waiters see the error
            fetching.add_done_callback(lambda _: self._fetching.pop(extent, None))
        return fetching

    async def _get(self, extent: Extent) -> CachedExtent | None:
        """Download an extent, verify its checksum, and put it into the cache. A timeout is retried.

        Returns None if the checksum is wrong or the extent has no bytes. Raises: ObjectMissing, or the store's failure.
        """
        if not extent.size:
            if extent.object:  # stands for a page that could not be read
                raise ObjectMissing(extent.object)
            return None
        self._metrics.cold_reads += 1
        backoff = Backoff(RETRY_S, RETRY_MAX_S)
        while True:
            try:
                data = await self._objects.get(extent.object, extent.position, extent.size)
                return self._partitions.cache.put(extent, Buffers([data])) if crc32c(data) == extent.crc else None
            except ServiceTimeout as error:
                if self.failure is not None:
                    raise self.failure from None
                _log.warning(
                    "reading an object failed; retrying", extra={"object": extent.object, "reason": str(error)}
                )
                await asyncio.sleep(backoff.next_pause_s())

    def _chunk(self, spec: LogSpec, log: LaneLog, offset: int, size_max: int, held: Sequence[CachedExtent]) -> Chunk:
        """Cut a chunk of about `size_max` bytes of whole records out of the extents in `held`, starting at `offset`.

        This also counts the read in the metrics, and tells the cache how far the reader has come.
        """
        self._metrics.reads += 1
        pieces: list[bytes] = []
        first = following = held[-1].extent.next_offset if held else log.next_offset
        remaining = size_max
        for cached in held:
            start, begin = (0, cached.extent.first_offset) if pieces else cached.start_of(spec.format, offset)
            if start == len(cached.data):
                continue  # the offset is inside its last record
            first = first if pieces else begin
            end, following = cached.end_before(spec.format, start, remaining)
            pieces.append(cached.data if not start and end == len(cached.data) else cached.data[start:end])
            remaining -= end - start
            if end < len(cached.data) or remaining <= 0:
                break
        data = pieces[0] if len(pieces) == 1 else b"".join(pieces)
        self._metrics.read_bytes += len(data)
        if pieces:
            for cached in held:
                if not cached.was_read:
                    self._outline_delayed_jobs(spec, cached)
            self._partitions.cache.note_read(spec.log_id, offset, following, held)
        marks = [ExtentEnd(cached.extent.next_offset, cached.extent.timestamp_ms) for cached in held]
        return Chunk(first, following if pieces else first, data, marks, spec.format)


def _visible(log: LaneLog, chunk: Chunk, offset: int) -> Chunk | None:
    """Remove the records that readers must not see from a chunk that was read from `offset` on.

    Returns None if no record is left but later records may be visible, so that the caller has to read on.
    """
    assert log.producers.transactions is not None
    end = log.stable_end
    if offset < end and chunk.data:
        seen = log.producers.transactions.visible(chunk)
        if seen.data:
            return seen
        if seen.next_offset < end:
            return None
    return Chunk(end, end, b"")


def _needs_pages(log: LaneLog, offset: int) -> bool:
    """Whether a read at `offset` needs the pages of the log's index, and not just the tail that is in memory."""
    return log.is_paged(offset) and offset >= log.start_offset


def _count_min(spec: LogSpec) -> int:
    """Return the least number of extents that a read needs: 2 for a plain log, and otherwise 1.

    In a plain log, the offset may be inside an extent's last frame, so that the next frame is in the next extent.
    """
    return 2 if spec.format is Format.PLAIN else 1


def _extents(log: LaneLog, offset: int, size_max: int, count_min: int) -> list[Extent]:
    """The extents of the tail to read for about `size_max` bytes from `offset` on. Raises: OffsetOutOfRange."""
    if offset < log.start_offset:
        raise OffsetOutOfRange(offset, log.start_offset, log.next_offset)
    found: list[Extent] = []
    size = 0
    for number in range(log.find(offset), len(log.extents)):
        extent = log.extents[number]
        found.append(extent)
        size += extent.size
        if size >= size_max and len(found) >= count_min:
            break
    return found


def _check_extents(spec: LogSpec, log: LaneLog, offset: int, extents: Sequence[Extent]) -> None:
    """Raise Unavailable unless the extents have all records from `offset` to their end."""
    start = extents[0].first_offset if extents else log.next_offset
    if start > max(offset, log.start_offset) and not _is_in_erased_frame(spec, log, offset):
        raise wrong_read(spec.partition, offset, start)
    for before, extent in pairwise(extents):
        if extent.first_offset > max(before.next_offset, log.start_offset):
            raise wrong_read(spec.partition, before.next_offset, extent.first_offset)


def _is_in_erased_frame(spec: LogSpec, log: LaneLog, offset: int) -> bool:
    """Whether an offset may lie before the first extent of a log that starts inside a frame."""
    first = log.first_extent
    return spec.format is Format.PLAIN and log.start_offset > 0 and (first is None or offset < first.first_offset)


def _damaged(partition: TopicPartition, extent: Extent) -> Damaged:
    """Build the Damaged error for the offsets of one extent."""
    return Damaged(str(partition), extent.first_offset, extent.next_offset, "in the object store")
