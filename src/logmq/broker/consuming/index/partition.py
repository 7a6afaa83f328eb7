"""The index of one partition: its runs and its memtable. Each lookup first adds the records that are new."""

import asyncio
from bisect import bisect_right
from collections.abc import Callable, Sequence
from contextlib import aclosing
from dataclasses import dataclass
from itertools import islice

from msgspec import Struct

from logmq.broker.consuming.index.entries import Hit, digest_of
from logmq.broker.consuming.index.indexing import portions_nowait, read_portions
from logmq.broker.consuming.index.loading import compaction_mark, load, report_discarded
from logmq.broker.consuming.index.memtable import ITEM_SIZE, Memtable, Portion
from logmq.broker.consuming.index.run_reader import RunReader, Search
from logmq.broker.consuming.index.runs import Coverage, Run, RunDamaged, RunName
from logmq.broker.topic_logs import TopicLogs
from logmq.diagnostics.log_relay import logger
from logmq.limits import KEY_INDEXES_SIZE_MAX, KEY_MEMTABLE_COUNT_MAX
from logmq.model import TopicPartition

_log = logger(__name__)

_ROUNDS_MAX = 3
"""While records are read, compaction may remove one in favour of a record that has just arrived. So an update goes on
with what arrived meanwhile, but not for as long as producers keep sending."""

_FAR_BEHIND = 100_000
"""Indexing so many records takes about half a second."""

_RUNS_AT_ONCE = 16
"""Runs that a lookup reads together from an object store."""


class Found(Struct, frozen=True):
    """What an index knows of a key. Both lists are in the order of the log."""

    hits: list[Hit]
    uncovered: list[tuple[int, int]]
    """The ranges of offsets that have to be scanned."""
    end: int
    """It says nothing about the records from here on."""

    @property
    def needs_long_scan(self) -> bool:
        """Whether much is not indexed."""
        return sum([end - start for start, end in self.uncovered]) > _FAR_BEHIND


@dataclass(slots=True)
class Shared:
    """What the indexes of a broker have in common."""

    logs: TopicLogs
    reader: RunReader
    request_upkeep: Callable[[], None]
    size: int = 0
    """Memory for the entries that are not stored."""

    @property
    def fullness(self) -> float:
        """At 1, nothing more is indexed."""
        return self.size / self.logs.topics.config.scaled(KEY_INDEXES_SIZE_MAX)


class PartitionIndex:
    """Its coroutines raise KeyStorageFailed, UnknownTopic, UnknownPartition, NotLeader and Unavailable."""

    def __init__(self, shared: Shared, partition: TopicPartition, log_id: int) -> None:
        self.partition = partition
        self.log_id = log_id
        self.runs: Sequence[Run] = ()
        """In the order of the log. The sequence is replaced whole, so a lookup keeps the one that it began with."""
        self.garbage: set[RunName] = set()
        """Files that are to be deleted."""
        self._shared = shared
        self._logs = shared.logs
        self.memtable = self.new_memtable(0)
        self._holes: list[tuple[int, int]] = []
        self._unreadable: list[tuple[int, int]] = []
        self._unstored_size = 0
        self._counted_size = 0
        self._is_loaded = False
        self._is_closed = False
        self._loading = asyncio.Lock()
        self._updating: asyncio.Event | None = None
        """While records are being added, what is set when that ends."""

    @property
    def end(self) -> int:
        """The offset up to which records were added."""
        return self.memtable.coverage.end

    async def load(self) -> None:
        """Find the stored runs, unless that is done."""
        if self._is_loaded:
            return
        async with self._loading:
            if not self._is_loaded:
                await self._load()

    async def _load(self) -> None:
        self.runs, self.garbage = await load(self._logs, self.partition, self.log_id)
        bounds = self._logs.led.bounds(self.partition)
        self.memtable = self.new_memtable(self.runs[-1].name.end if self.runs else bounds.log_start_offset)
        self.replace((), ())
        self._is_loaded = True

        holes = self.holes()
        if holes or bounds.lag(self.end) > 2 * KEY_MEMTABLE_COUNT_MAX:
            count = bounds.lag(self.end) + sum([end - start for start, end in holes])
            _log.info("building the index of keys", extra={"partition": str(self.partition), "offsets": count})

    def close(self) -> None:
        """Add nothing more, and stop counting its memory."""
        self._is_closed = True
        self._count_memory()

    # -- lookups -----------------------------------------------------------------------------------------------------

    async def find(self, key: bytes, start: int, count: int | None) -> Found:
        """A key's first `count` entries from offset `start` on, or its last one if `count` is None."""
        end = await self.catch_up()
        start = max(start, self._logs.led.bounds(self.partition).log_start_offset)
        search = Search(digest_of(key), start, count)
        while True:
            end = max(end, self.end)
            uncovered = self._uncovered(start, end)
            try:
                return Found(await self._search(search, start), uncovered, end)
            except RunDamaged:
                continue  # that run is out of use now

    def recent_offset(self, key: bytes, end: int) -> int | None:
        """The offset of a key's last record, if the memtable has it and all later records before `end`."""
        if self.end < end or self.memtable.coverage.unreadable:
            return None
        hits = self.memtable.find(Search(digest_of(key)))
        return hits[0].offset if hits else None

    def find_nowait(self, key: bytes) -> list[Hit] | None:
        """A key's last entry, or an empty list if it has none.

        Returns None if `find` is needed, because the index is behind or a run may have the key.
        Raises: as `RecordStore.read`.
        """
        if not self._is_loaded or self._updating is not None:
            return None
        bounds = self._logs.led.bounds(self.partition)
        if self.end < bounds.last_stable_offset and self._may_grow():
            for portion in portions_nowait(self._logs, self.partition, self.end, self.memtable.coverage.end_position):
                self._add(portion)
        if self._uncovered(bounds.log_start_offset, bounds.last_stable_offset):
            return None

        search = Search(digest_of(key))
        if hits := self.memtable.find(search):
            return hits
        return None if any(self._shared.reader.may_have(run, search) for run in self.runs) else []

    def position_of(self, offset: int) -> int | None:
        """The position of the extent that begins at this offset, if a run or the memtable knows it."""
        number = bisect_right(self.runs, offset, key=_end_of)
        holder = self.runs[number] if number < len(self.runs) else self.memtable
        return holder.coverage.positions.get(offset)

    def holes(self) -> list[tuple[int, int]]:
        """The ranges of the log before the memtable that have no run."""
        return _from(self._logs.led.bounds(self.partition).log_start_offset, self._holes)

    def _uncovered(self, start: int, end: int) -> list[tuple[int, int]]:
        ranges = [*self._holes, *self._unreadable, (self.end, end)]
        if (unreadable := self.memtable.coverage.unreadable) is not None:
            ranges.append(unreadable)
        return sorted(_from(start, ranges))

    async def _search(self, search: Search, start: int) -> list[Hit]:
        recent = self.memtable.find(search)
        runs = self.runs[bisect_right(self.runs, start, key=_end_of) :]
        if search.count is None:
            return recent or (await self._search_runs(runs[::-1], search, 1))[:1]
        return (await self._search_runs(runs, search, search.count) + recent)[: search.count]

    async def _search_runs(self, runs: Sequence[Run], search: Search, count: int) -> list[Hit]:
        """The matches in these runs, until there are at least `count`."""
        candidates = (run for run in runs if self._shared.reader.may_have(run, search))
        at_once = _RUNS_AT_ONCE if self._logs.led.is_remote else 1
        hits: list[Hit] = []
        while len(hits) < count and (some := list(islice(candidates, at_once))):
            if len(some) == 1:  # without a task
                hits += await self._search_run(some[0], search)
            else:
                for found in await asyncio.gather(*[self._search_run(run, search) for run in some]):
                    hits += found
        return hits

    async def _search_run(self, run: Run, search: Search) -> list[Hit]:
        try:
            return await self._shared.reader.find(run, search)
        except RunDamaged as error:
            self.discard(run, error)
            raise

    # -- following the log -------------------------------------------------------------------------------------------

    async def catch_up(self) -> int:
        """Add the new records, unless that would take long. Returns the end that a lookup has to cover."""
        await self.load()
        bounds = self._logs.led.bounds(self.partition)
        end = bounds.last_stable_offset
        if bounds.lag(self.end) > _FAR_BEHIND:
            self._shared.request_upkeep()
            return end

        for _ in range(_ROUNDS_MAX):
            end = self._logs.led.bounds(self.partition).last_stable_offset
            while self.end < end:
                if not await self.advance():
                    return end
            if self._logs.key_storage.compaction_mark(self.partition) is None:
                break
        return end

    async def advance(self) -> bool:
        """Add the records of one read, or wait for the task that does. Returns False if none can be added."""
        # Those who wait go on together: with a lock each would take a turn, and their appends could not share a commit.
        if self._updating is not None:
            await self._updating.wait()
            return True
        offset = self.end
        end = self._logs.led.bounds(self.partition).last_stable_offset
        if offset >= end or not self._may_grow():
            return False

        self._updating = updating = asyncio.Event()
        position = self.memtable.coverage.end_position
        try:
            async with aclosing(read_portions(self._logs, self.partition, offset, position)) as portions:
                async for portion in portions:
                    self._add(portion)
                    if not self._may_grow():  # a compressed batch may have millions of keys
                        break
            if self.end < end:
                await asyncio.sleep(0)
        finally:
            self._updating = None
            updating.set()
        return self.end > offset

    def _may_grow(self) -> bool:
        return not self._is_closed and self._shared.fullness < 1

    def _add(self, portion: Portion) -> None:
        self.memtable.add(portion)
        self._count_memory()
        if self.memtable.fullness >= 1:
            self.seal()

    # -- changing the runs -------------------------------------------------------------------------------------------

    def new_memtable(self, start: int, position: int | None = None) -> Memtable:
        """An empty one. Without `position`, its positions continue those of the run before it."""
        if position is None:
            number = bisect_right(self.runs, start, key=_end_of)
            position = self.runs[number - 1].coverage.end_position if number else 0
        compaction = compaction_mark(self._logs, self.partition)
        return Memtable(Coverage(self.log_id, self._logs.epochs.current, compaction, start, start, position))

    def seal(self) -> None:
        """Turn the memtable into a run, which is stored in the background."""
        full = self.memtable
        self.memtable = self.new_memtable(self.end, full.coverage.end_position)
        self.replace((), [full.to_run()])
        self._shared.request_upkeep()

    def discard(self, run: Run, error: RunDamaged) -> None:
        """Stop using a run that cannot be read. If it was replaced meanwhile, its file was deleted on purpose."""
        if run in self.runs:
            report_discarded(self.partition, run.name, str(error))
            self.replace([run], ())
            self._shared.request_upkeep()

    def replace(self, old: Sequence[Run], new: Sequence[Run]) -> None:
        """Use some runs in place of others."""
        self.runs = sorted([*[run for run in self.runs if run not in old], *new], key=_end_of)
        self.garbage |= {run.name for run in old if run.parts is None}
        self.garbage -= {run.name for run in new if run.parts is None}  # the same contents have the same name

        ends = [0, *map(_end_of, self.runs)]
        starts = [*[run.name.start for run in self.runs], self.memtable.coverage.start]
        self._holes = _from(0, list(zip(ends, starts, strict=True)))
        self._unreadable = [run.coverage.unreadable for run in self.runs if run.coverage.unreadable]
        self._unstored_size = sum(
            [sum(map(len, run.parts)) + len(run.coverage.positions) * ITEM_SIZE for run in self.runs if run.parts]
        )
        self._count_memory()

    def _count_memory(self) -> None:
        size = 0 if self._is_closed else self._unstored_size + self.memtable.size
        self._shared.size += size - self._counted_size
        self._counted_size = size


def _end_of(run: Run) -> int:
    return run.name.end


def _from(offset: int, ranges: Sequence[tuple[int, int]]) -> list[tuple[int, int]]:
    """What is left of some ranges from an offset on."""
    return [(max(start, offset), end) for start, end in ranges if max(start, offset) < end]
