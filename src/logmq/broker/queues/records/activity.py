"""How the attempts of each task and release have ended in the last 24 hours, by time; and in all.

Each record is counted in one cell: that of its minute during the last hour, and later that of its half hour.
"""

from __future__ import annotations

from bisect import bisect_left
from collections import Counter, defaultdict
from collections.abc import AsyncIterator, Iterable
from typing import NamedTuple

from msgspec import Struct, field
from msgspec.structs import replace

from logmq.broker.queues.core.queue import Queue
from logmq.broker.queues.records.task_counts import TaskCounts
from logmq.broker.queues.state.job_list import NEVER
from logmq.broker.queues.storing.stored_ends import StoredEnd
from logmq.limits import QUEUE_ACTIVITY_CELLS_MAX
from logmq.runtime.turns import in_turns
from logmq.wire.job_records import is_snooze
from logmq.wire.jobs import JOB_BUCKETS_S, OTHER_TASKS, TaskCounters

MINUTE_MS = 60_000
HALF_HOUR_MS = 30 * MINUTE_MS
HOUR_MS = 60 * MINUTE_MS
DAY_MS = 24 * HOUR_MS
_CELLS_PER_TURN = 500


class Slot(NamedTuple):
    """What a cell counts."""

    task: str
    release: str | None
    start_ms: int


class Cell(Struct, gc=False):
    """The sum of some records."""

    outcomes: dict[str, int] = {}
    """A report takes back an acknowledgement, which may be in another cell. So `acknowledged` can be negative."""
    running_counts: list[int] = field(default_factory=lambda: [0] * (len(JOB_BUCKETS_S) + 1))
    snooze_count: int = 0
    """The retries that a Celery task has asked for without an error, as one does that waits for a chord."""
    running_ms: int = 0
    running_max_ms: int = 0
    first_ms: int = NEVER
    last_ms: int = 0

    @property
    def retry_count(self) -> int:
        """The attempts that have failed, and were followed by another."""
        return self.outcomes.get("retried", 0) - self.snooze_count

    def count(self, end: StoredEnd) -> None:
        """Add a record."""
        record = end.record
        assert record is not None
        outcomes = self.outcomes
        outcomes[record.outcome] = outcomes.get(record.outcome, 0) + 1
        if end.is_reported:
            outcomes["acknowledged"] = outcomes.get("acknowledged", 0) - 1
            self.snooze_count += is_snooze(record)
        if record.started_ms is not None:
            running_ms = max(0, record.finished_ms - record.started_ms)
            self.running_counts[bisect_left(JOB_BUCKETS_S, running_ms / 1000)] += 1
            self.running_ms += running_ms
            self.running_max_ms = max(self.running_max_ms, running_ms)
        self.first_ms = min(self.first_ms, end.time_ms)
        self.last_ms = max(self.last_ms, end.time_ms)

    def add(self, other: Cell) -> None:
        """Add the records of another cell."""
        for outcome, count in other.outcomes.items():
            self.outcomes[outcome] = self.outcomes.get(outcome, 0) + count
        self.running_counts = list(map(sum, zip(self.running_counts, other.running_counts, strict=True)))
        self.snooze_count += other.snooze_count
        self.running_ms += other.running_ms
        self.running_max_ms = max(self.running_max_ms, other.running_max_ms)
        self.first_ms = min(self.first_ms, other.first_ms)
        self.last_ms = max(self.last_ms, other.last_ms)


class Activity:
    """The cells of one queue. Not thread-safe."""

    def __init__(self, queue: Queue, counts: TaskCounts) -> None:
        self._clock = queue.context.clock
        self._counts = counts
        self._cells: dict[Slot, Cell] = {}
        self._totals: defaultdict[str, Cell] = defaultdict(Cell)
        """By task. Scripts subtract one reading from the next, so these never fall."""
        self._reader_count = 0

    def start_ms(self) -> int:
        """The time up to which records no longer count."""
        return self._clock.now_ms() - DAY_MS

    def count(self, ends: Iterable[StoredEnd]) -> None:
        """Count attempts and jobs that have ended. Those that are not calls of tasks are left out."""
        hour_ago_ms = self._clock.now_ms() - HOUR_MS
        sums: defaultdict[tuple[str, str | None, int], Cell] = defaultdict(Cell)
        for end in ends:
            if (record := end.record) is not None and record.task is not None:
                start_ms = end.time_ms - end.time_ms % (MINUTE_MS if end.time_ms > hour_ago_ms else HALF_HOUR_MS)
                sums[record.task, record.release, start_ms].count(end)

        for (task, release, start_ms), cell in sums.items():
            name = self._counts.name_of(task)
            self._cell_at(Slot(name, release, start_ms)).add(cell)
            self._totals[name].add(cell)

    def _cell_at(self, slot: Slot) -> Cell:
        if (cell := self._cells.get(slot)) is not None:
            return cell
        if len(self._cells) >= QUEUE_ACTIVITY_CELLS_MAX:  # workers choose the names of releases
            slot = Slot(self._counts.name_of(OTHER_TASKS), None, slot.start_ms)
        return self._cells.setdefault(slot, Cell())

    async def tidy(self) -> None:
        """Drop the cells that no longer count, and merge the minutes before the last hour."""
        start_ms = self.start_ms()
        hour_ago_ms = self._clock.now_ms() - HOUR_MS
        async for slot in in_turns(list(self._cells), _CELLS_PER_TURN):
            if self._reader_count:  # it would see some records twice
                return
            cell = self._cells[slot]
            if cell.last_ms <= start_ms:
                del self._cells[slot]
            elif slot.start_ms % HALF_HOUR_MS and slot.start_ms + MINUTE_MS < hour_ago_ms:
                del self._cells[slot]
                self._cell_at(slot._replace(start_ms=slot.start_ms - slot.start_ms % HALF_HOUR_MS)).add(cell)

    async def cells(self, task: str | None = None) -> AsyncIterator[tuple[Slot, Cell]]:
        """Those of one task, or of all. The caller must read them to the end."""
        start_ms = self.start_ms()
        self._reader_count += 1
        try:
            async for slot in in_turns(list(self._cells), _CELLS_PER_TURN):
                if task in {None, slot.task} and self._cells[slot].last_ms > start_ms:
                    yield slot, self._cells[slot]
        finally:
            self._reader_count -= 1

    def report(self) -> dict[str, TaskCounters]:
        """As `TaskCounts.report`, but the outcomes and the durations include the day before the queue was loaded."""
        report = {}
        for task, counters in self._counts.report().items():
            total = self._totals[task]
            report[task] = replace(
                counters,
                outcomes=dict(+Counter(total.outcomes)),
                running_counts=list(total.running_counts),
                running_s=total.running_ms / 1000,
                running_max_s=total.running_max_ms / 1000,
            )
        return report
