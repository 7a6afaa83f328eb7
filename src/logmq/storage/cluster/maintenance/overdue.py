"""Finds the expired records at the beginning of an extent that has not expired as a whole. See storage/expiry.py.

The index has only the latest time of an extent, so this reads the records. Those of a plain log have no times.
"""

from collections.abc import Iterable
from contextlib import suppress
from typing import NamedTuple

from logmq.model import Format
from logmq.records import batches
from logmq.records.checksum import crc32c
from logmq.storage.cluster.formats import Extent
from logmq.storage.cluster.log.cache import ExtentCache
from logmq.storage.cluster.log.lane import LaneLog
from logmq.storage.cluster.maintenance import compaction
from logmq.storage.cluster.services.services import ObjectMissing, Objects, ServiceTimeout
from logmq.storage.engine import LogSpec
from logmq.storage.expiry import NO_JUMPS, UNKNOWN_MS, ClockJumps, Cutoffs, DatedOffset, first_record

_DOWNLOADS_PER_ROUND = 16
"""After a takeover, the first record of every log is unknown. Checkpoints must not wait until all have been read."""


class Search(NamedTuple):
    """The new starts of some logs, and whether another search may find more at once."""

    starts: list[tuple[LogSpec, int]]
    has_more: bool


class OverdueRecords:
    """Remembers the time of each log's first record, so that a log is read only after its start has moved."""

    def __init__(self, objects: Objects, cache: ExtentCache) -> None:
        self._objects = objects
        self._cache = cache
        self._oldest: dict[int, DatedOffset] = {}
        """By log id, the start at which the log was last read."""
        self._download_count = 0
        self._jumps = NO_JUMPS
        """For all logs, besides their own."""

    def allow_for(self, jumps: ClockJumps) -> None:
        """Keep the records that only look expired, because their producers' dates were behind."""
        self._jumps = self._jumps.covering(jumps)

    async def search(self, logs: Iterable[tuple[LogSpec, LaneLog]], now_ms: int) -> Search:
        """Find where those of these logs have to start whose first records are overdue."""
        dated = {spec.log_id: (spec, log) for spec, log in logs if spec.format is Format.BATCH}
        self._oldest = {log_id: oldest for log_id, oldest in self._oldest.items() if log_id in dated}
        self._download_count = 0

        starts = []
        with suppress(ServiceTimeout):
            for spec, log in dated.values():
                if (start := await self._new_start(spec, log, now_ms)) is not None:
                    starts.append((spec, start))
                if self._download_count >= _DOWNLOADS_PER_ROUND:
                    return Search(starts, has_more=True)
            return Search(starts, has_more=bool(starts))  # the extent after a new start may be overdue too
        return Search(starts, has_more=True)

    async def _new_start(self, spec: LogSpec, log: LaneLog, now_ms: int) -> int | None:
        """Where a log has to start; None unless its first record is overdue. Raises: ServiceTimeout."""
        extent = log.first_extent
        start = log.start_offset
        if spec.settings.retention_ms is None or extent is None or not extent.size:
            return None
        cutoffs = Cutoffs.of(spec.settings.retention_ms, now_ms, self._jumps.covering(log.clock_jumps or NO_JUMPS))

        oldest = self._oldest.get(spec.log_id)
        if oldest is None or oldest.offset != start:
            oldest = self._oldest[spec.log_id] = DatedOffset(start, await self._base_time_ms(extent))
        if oldest.time_ms >= cutoffs.overdue_ms:
            return None

        # The header is only a hint, since the log may start in a later batch or record.
        data = await self._read(extent, extent.size)
        first = await compaction.in_thread(first_record, data, start) if crc32c(data) == extent.crc else None
        oldest = self._oldest[spec.log_id] = DatedOffset(start, UNKNOWN_MS if first is None else first.time_ms)
        if oldest.time_ms >= cutoffs.overdue_ms:
            return None

        kept = await compaction.in_thread(first_record, data, start, cutoffs.expired_ms)
        return extent.next_offset if kept is None else kept.offset

    async def _base_time_ms(self, extent: Extent) -> int:
        """The base timestamp in the header of an extent's first batch. Raises: ServiceTimeout."""
        data = await self._read(extent, batches.HEADER_SIZE)
        return batches.header_at(data, 0).base_timestamp_ms if len(data) >= batches.HEADER_SIZE else UNKNOWN_MS

    async def _read(self, extent: Extent, size: int) -> bytes:
        """The first bytes of an extent, unchecked; none if its object is missing. Raises: ServiceTimeout."""
        if (cached := self._cache.get(extent)) is not None:
            return cached.data[:size]
        self._download_count += 1
        try:
            return await self._objects.get(extent.object, extent.position, size)
        except ObjectMissing:
            return b""
