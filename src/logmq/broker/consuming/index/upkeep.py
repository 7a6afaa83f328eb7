"""The background work on a partition's index. Lookups are correct without any of it.

A new file is written before those that it replaces are deleted, so the work can stop anywhere.
"""

import asyncio
from collections.abc import Sequence
from contextlib import aclosing, suppress
from io import BytesIO
from math import inf

from logmq.broker.consuming.index.entries import offset_in
from logmq.broker.consuming.index.indexing import read_portions
from logmq.broker.consuming.index.loading import compaction_mark
from logmq.broker.consuming.index.memtable import Portion
from logmq.broker.consuming.index.partition import PartitionIndex, Shared
from logmq.broker.consuming.index.runs import Coverage, Run, RunDamaged, merged
from logmq.diagnostics.log_relay import logger
from logmq.errors import UnknownTopic
from logmq.limits import KEY_RUN_COUNT_MAX
from logmq.runtime.clock import Clock
from logmq.storage.key_storage import CompactionMark, KeyStorageFailed

_log = logger(__name__)

_MERGED_COUNT = 8
"""Runs are merged once together they are about so many times as large as the largest of them."""

_PURGE_INTERVAL_S = 300.0
"""Runs are rewritten so often if some of their records have been deleted."""

_RETRY_S = 10.0

_QUIET_S = 10.0
_QUIET_FULLNESS_MIN = 1 / 8
"""A memtable that has not grown for a while is stored early, so that a start has little to read."""


class Upkeep:
    """Keeps one index stored, complete and small. Only one task may use it."""

    def __init__(self, shared: Shared, index: PartitionIndex, clock: Clock) -> None:
        self.index = index
        self._shared = shared
        self._logs = shared.logs
        self._storage = shared.logs.key_storage
        self._clock = clock
        self._purged_s = -inf
        self._outdated: list[Run] = []
        self._failed_s = -inf
        """When the last write failed, if it did."""
        self._deletion_due_s = -inf
        self._seen_end = 0
        self._grown_s = clock.monotonic()

    async def step(self) -> bool:
        """Do some of the work that is due, and return whether there may be more. Raises: as `PartitionIndex`."""
        index = self.index
        await index.load()
        self._seal_early()
        has_changed = True
        with suppress(RunDamaged):  # it has left a hole
            has_changed = await self._purge() or await self._store() or await self._fill_hole() or await self._merge()
        await self._delete_garbage()
        if has_changed:
            return True

        end = self._logs.led.bounds(index.partition).last_stable_offset
        return await index.advance() and index.end < end

    @property
    def _may_write(self) -> bool:
        return self._clock.monotonic() >= self._failed_s + _RETRY_S

    def _seal_early(self) -> None:
        index = self.index
        now_s = self._clock.monotonic()
        if index.end != self._seen_end:
            self._seen_end = index.end
            self._grown_s = now_s

        fullness = index.memtable.fullness
        is_quiet = now_s >= self._grown_s + _QUIET_S and fullness >= _QUIET_FULLNESS_MIN
        needs_memory = self._shared.fullness > 3 / 4 and fullness > 0 and self._failed_s == -inf
        if is_quiet or needs_memory:
            index.seal()

    async def _store(self) -> bool:
        unstored = next((run for run in self.index.runs if run.parts is not None), None)
        return unstored is not None and await self._combine([unstored])

    async def _merge(self) -> bool:
        runs = mergeable(self.index.runs)
        return bool(runs) and await self._combine(runs)

    async def _combine(self, runs: Sequence[Run]) -> bool:
        """Replace adjacent runs by a stored one, if it can be written."""
        if not self._may_write:
            return False
        combined = await self._joined(runs)
        if not await self._write(combined):
            return False
        self.index.replace(runs, [combined])
        return True

    async def _fill_hole(self) -> bool:
        holes = self.index.holes()
        if not holes or self._shared.fullness >= 1:
            return False
        self.index.replace((), [await self._read_run(*holes[0])])
        return True

    async def _purge(self) -> bool:
        """Remove the entries of deleted records. That does not wait for space: what is left may stay in memory."""
        index = self.index
        start = self._logs.led.bounds(index.partition).log_start_offset
        if index.runs and index.runs[0].name.end <= start:
            index.replace([run for run in index.runs if run.name.end <= start], ())

        mark = compaction_mark(self._logs, index.partition)
        if not self._outdated and self._clock.monotonic() >= self._purged_s + _PURGE_INTERVAL_S:
            retries = self._purged_s == -inf  # unreadable records may have been restored before this start
            self._purged_s = self._clock.monotonic()
            self._outdated = [
                run
                for run in index.runs
                if run.name.start < start or _was_compacted(run, mark) or (retries and run.coverage.unreadable)
            ]
        if not self._outdated:
            return False

        old = self._outdated.pop(0)
        if old not in index.runs:
            return True
        if _was_compacted(old, mark) or old.coverage.unreadable:
            new = await self._read_run(max(start, old.name.start), old.name.end)
        else:
            new = await self._joined([old])
        if new.name != old.name:
            is_kept = await self._write(new) or self._shared.fullness < 1
            index.replace([old], [new] if is_kept else [])
        return True

    async def _read_run(self, start: int, end: int) -> Run:
        """Index `[start, end)` from the log, or as much of it as fits into a run."""
        index = self.index
        runs: list[Run] = []
        count = 0
        memtable = index.new_memtable(start)
        while memtable.coverage.end < end and count <= KEY_RUN_COUNT_MAX:
            if self._logs.led.bounds(index.partition).last_stable_offset < end:  # deleted, and created again
                raise UnknownTopic(index.partition.topic)
            reading = read_portions(self._logs, index.partition, memtable.coverage.end, memtable.coverage.end_position)
            async with aclosing(reading) as portions:
                async for portion in portions:
                    memtable.add(_before(end, portion))
                    count += len(portion.entries) or int(portion.header is not None)
                    if portion.end >= end or count > KEY_RUN_COUNT_MAX:
                        break
                    if memtable.fullness >= 1:
                        runs.append(await self._joined([memtable.to_run()]))
                        memtable = index.new_memtable(memtable.coverage.end, memtable.coverage.end_position)
            await asyncio.sleep(0)
        return await self._joined([*runs, memtable.to_run()])

    async def _joined(self, runs: Sequence[Run]) -> Run:
        """One run for adjacent ones, without the entries before the log's start. Raises: RunDamaged."""
        inputs = []
        for run in runs:
            try:
                inputs.append(await self._shared.reader.read(run, run.blocks))
            except RunDamaged as error:
                self.index.discard(run, error)
                raise

        coverage = await self._joined_coverage(runs)
        is_cut = coverage.start > runs[0].name.start
        if len(runs) == 1 and not is_cut:
            return Run.of(coverage, inputs[0])
        entries = BytesIO()
        for some in merged(inputs, coverage.start if is_cut else None):
            entries.write(some)
            await asyncio.sleep(0)
        return Run.of(coverage, entries.getvalue())

    async def _joined_coverage(self, runs: Sequence[Run]) -> Coverage:
        partition = self.index.partition
        last = runs[-1].coverage
        start = max(runs[0].name.start, min(self._logs.led.bounds(partition).log_start_offset, last.end - 1))
        mark = compaction_mark(self._logs, partition)
        oldest_mark = min([run.coverage.compaction for run in runs if _was_compacted(run, mark)], default=mark)
        joined = Coverage(last.log_id, self._logs.epochs.current, oldest_mark, start, last.end, last.end_position)

        # Extents are merged but never split, so no other position is needed later.
        extent_offsets = set(await self._storage.extent_offsets(partition, start, last.end))
        for run in runs:
            part = run.coverage
            joined.positions |= {offset: at for offset, at in part.positions.items() if offset in extent_offsets}
            joined.last_batch = part.last_batch or joined.last_batch
            if part.unreadable is not None:
                joined.add_unreadable(*part.unreadable)
        return joined

    async def _write(self, run: Run) -> bool:
        assert run.parts is not None
        try:
            await self._storage.write(str(run.name), run.parts)
        except KeyStorageFailed as error:
            self.index.garbage.add(run.name)  # it may have been written all the same
            self._note_failure(error)
            return False
        run.parts = None
        self._failed_s = -inf
        return True

    async def _delete_garbage(self) -> None:
        names = sorted(self.index.garbage)
        if names and self._clock.monotonic() >= self._deletion_due_s:
            try:
                await self._storage.delete([str(name) for name in names])
            except KeyStorageFailed:
                self._deletion_due_s = self._clock.monotonic() + _RETRY_S
            else:
                self.index.garbage.difference_update(names)

    def _note_failure(self, error: KeyStorageFailed) -> None:
        if self._failed_s == -inf:
            _log.warning(
                "cannot store the index of keys; lookups go on, but become slow if its memory runs out",
                extra={"partition": str(self.index.partition), "reason": str(error)},
            )
        self._failed_s = self._clock.monotonic()


def mergeable(runs: Sequence[Run]) -> Sequence[Run]:
    """Adjacent runs that are worth merging, if there are any.

    The result is several times as large as each of them, or else too large to be merged again. So an entry is rewritten
    only a few times.
    """
    for first in range(len(runs)):
        total = 0
        largest = 0
        for last in range(first, len(runs)):
            count = max(1, runs[last].header.count)
            follows_hole = last > first and runs[last].name.start > runs[last - 1].name.end
            if follows_hole or total + count > KEY_RUN_COUNT_MAX:
                break
            total += count
            largest = max(largest, count)
            is_final = total > KEY_RUN_COUNT_MAX * 3 / 4 >= largest
            if is_final or total > (_MERGED_COUNT - 1) * largest:
                return runs[first : last + 1]
    return ()


def _was_compacted(run: Run, mark: CompactionMark) -> bool:
    """Whether compaction may have removed records since they were indexed."""
    return run.name.start < mark.next_offset and run.coverage.compaction != mark


def _before(end: int, portion: Portion) -> Portion:
    if portion.end <= end:
        return portion
    return portion._replace(end=end, entries=[entry for entry in portion.entries if offset_in(entry) < end])
