"""Counts how the attempts of each task, release and cause have ended in the last 24 hours.

Each attempt is counted in one cell of the queue's summary: that of its minute during the last hour, and later that of
its half hour. Charts, rates, totals and metrics are all sums of such cells.

A cell's *slot* says what the cell counts: a task, a release of the workers' code and, for failed attempts, a *chain* of
exceptions. Neither word has to do with the slots of workers or with key order. An *interval* is a minute or a half
hour, and `summary.intervals` has the cells by the start of their interval and by their slot.

An *advancing* job is one that has saved progress in its current attempt or in the one before.
"""

import asyncio
from collections import Counter, defaultdict
from collections.abc import AsyncIterator, Sequence
from copy import copy
from itertools import groupby, islice
from operator import attrgetter, itemgetter

from msgspec import Struct
from msgspec.structs import replace

from logmq.broker.queues.core.queue import Queue
from logmq.broker.queues.core.runs import AdvancingJob
from logmq.broker.queues.state.summary import Cell, Durations, Slot, SummaryUpdate
from logmq.broker.queues.storing.stored_ends import FAILED_BATCH, PREFETCHED, REPORTED, StoredEnd
from logmq.limits import BROKER_TASK_NAMES_MAX, QUEUE_ACTIVITY_CELLS_MAX, QUEUE_TASK_NAMES_MAX
from logmq.runtime.turns import in_turns
from logmq.wire.job_records import is_snooze
from logmq.wire.job_state import BrokenTask, FailingTask
from logmq.wire.jobs import OTHER_TASKS, TaskCounters

MINUTE_MS = 60_000
HALF_HOUR_MS = 30 * MINUTE_MS
HOUR_MS = 60 * MINUTE_MS
DAY_MS = 24 * HOUR_MS

_RECENT_MS = 5 * MINUTE_MS
_RATE_SPAN_MIN_MS = 10_000
"""A rate is taken over at least this time, so that the first few attempts do not give a huge one."""
_SAMPLE_COUNT = 20
_FAILURES_MIN = 5
"""A task is judged by its newest minutes that add up to the sample, and fails only with at least so many failures."""
_CHAINS_SHARE = 0.8
"""Once this share of the cells is used, new ones do not tell causes apart, which leaves the rest to the tasks."""
_CELLS_PER_TURN = 500
_TASKS_PER_TURN = 10
_INTERVALS_PER_TURN = 5

type Cells = list[tuple[int, Slot, Cell]]
"""Each with the start of its interval."""


class _Minute(Struct, gc=False):
    """The attempts of one task in one minute.

    Every report of a queue needs these sums, and whole cells take much longer to add.
    """

    first_ms: int
    last_ms: int
    attempt_count: int = 0
    failure_count: int = 0
    last_failure_ms: int = 0
    has_only_retries: bool = True
    """Whether the job of each failed attempt has stayed in the queue to be retried. Celery retries with new jobs."""

    def add(self, cell: Cell) -> None:
        """Add the attempts in one of the task's cells."""
        self.first_ms = min(self.first_ms, cell.first_ms)
        self.last_ms = max(self.last_ms, cell.last_ms)
        self.attempt_count += cell.attempt_count
        self.failure_count += cell.failure_count
        if cell.failure_count:
            self.last_failure_ms = max(self.last_failure_ms, cell.last_ms)
            self.has_only_retries &= cell.outcomes.keys().isdisjoint({"failed", "acknowledged"})


class Activity:
    """The cells of one queue. Not thread-safe."""

    def __init__(self, queue: Queue) -> None:
        self._queue = queue
        self._summary = queue.state.summary
        self._clock = queue.context.clock
        self._loaded_ms = self._clock.now_ms()

        self._names: set[str] = set()
        """The names under which tasks have been counted since the load."""
        self._name_counts = queue.context.task_name_counts
        """Shared by all queues of the broker: how many such names each has."""

        self._since_load: dict[str, Cell] = {}
        """By task, the sum of the attempts that have ended since the queue was loaded."""
        self._before_load = defaultdict[str, list[Cell]](list)
        """The counts from before the load, by task. Scripts subtract readings, so the sums never fall."""

        day_ago_ms = self.start_ms()
        for cells in self._summary.intervals.values():
            for slot, cell in cells.items():
                if cell.last_ms > day_ago_ms:
                    self._before_load[slot.task].append(cell)

    def close(self) -> None:
        """Leave the queue's share of the broker's limit on task names to other queues."""
        self._name_counts.pop(self, None)
        self._before_load.clear()

    def start_ms(self) -> int:
        """The time up to which attempts no longer count."""
        return self._clock.now_ms() - DAY_MS

    # -- counting ------------------------------------------------------------------------------------------------------

    def cells_of(self, ends: Sequence[StoredEnd], chain_ids: Sequence[str | None]) -> Cells:
        """Sum up ended attempts and jobs into new cells, one for each interval and slot.

        `chain_ids` has the chain of exceptions of each end, or None. The attempts of an event handler count under the
        handler's name. An end with neither a task nor a handler is left out.
        """
        hour_ago_ms = self._clock.now_ms() - HOUR_MS
        handler = self._summary.handler
        # The ends by the start of their interval, their task, their release and their chain.
        alike = defaultdict[tuple[int, str, str | None, str | None], list[StoredEnd]](list)
        for end, chain_id in zip(ends, chain_ids, strict=True):
            record = end.record
            if record is None:
                continue
            task = handler or record.task
            if task is None:
                continue
            interval_ms = MINUTE_MS if end.time_ms > hour_ago_ms else HALF_HOUR_MS
            start_ms = end.time_ms - end.time_ms % interval_ms
            alike[start_ms, task, record.release, chain_id].append(end)

        has_waits = self._queue.settings.keeps_records  # otherwise only the messages of failed attempts are read
        cells = []
        for (start_ms, task, release, chain_id), some in alike.items():
            slot = Slot(self._name_of(task), release, chain_id)
            cells.append((start_ms, slot, _cell_of(some, has_waits=has_waits)))
        return cells

    def _name_of(self, task: str) -> str:
        """The name under which a task is counted: its own, or `OTHER_TASKS` once there are too many names."""
        if task in self._names:
            return task
        is_queue_full = OTHER_TASKS in self._names or len(self._names) >= QUEUE_TASK_NAMES_MAX
        if is_queue_full or sum(self._name_counts.values()) >= BROKER_TASK_NAMES_MAX:
            name = OTHER_TASKS
        else:
            name = task
        self._names.add(name)
        self._name_counts[self] = len(self._names)
        return name

    def add(self, cells: Cells) -> Cells:
        """Count the latest attempts. Returns the new values for the summary, which the caller must apply at once."""
        for _, slot, cell in cells:
            total = cell.plus(self._since_load.get(slot.task))
            if total.outcomes.get("acknowledged", 0) < 0:  # a report replaces an acknowledgement from before the load
                self._add_before_load(slot.task, Cell({"acknowledged": total.outcomes["acknowledged"]}))
                total = replace(total, outcomes=total.outcomes | {"acknowledged": 0})
            self._since_load[slot.task] = total
        return self._merged(cells)

    def add_earlier(self, cells: Cells) -> Cells:
        """Count attempts that had ended before the queue was loaded.

        Returns the new values for the summary, which the caller must apply at once.
        """
        for _, slot, cell in cells:
            self._add_before_load(slot.task, cell)
        return self._merged(cells)

    def _add_before_load(self, task: str, *cells: Cell) -> None:
        """Replace a task's cells from before the load by one cell: their sum with these cells."""
        self._before_load[task] = [Cell.total([*self._before_load[task], *cells])]

    def _merged(self, cells: Cells, freed_count: int = 0) -> Cells:
        """What the cells of the summary become when these are added, after `freed_count` others are deleted.

        Workers choose the releases and the errors, so the number of cells is limited. Near that limit, a new slot loses
        its chain. At the limit, the slot also loses its task and its release.
        """
        intervals = self._summary.intervals
        cell_count = sum(map(len, intervals.values())) - freed_count
        merged: dict[tuple[int, Slot], Cell] = {}

        def known(start_ms: int, slot: Slot) -> Cell | None:
            """The cell for this interval and slot: the merged one if there is one, or else that of the summary."""
            return merged.get((start_ms, slot)) or intervals.get(start_ms, {}).get(slot)

        for start_ms, own_slot, cell in cells:
            slot = own_slot
            if cell_count >= _CHAINS_SHARE * QUEUE_ACTIVITY_CELLS_MAX and known(start_ms, slot) is None:
                slot = slot._replace(chain_id=None)
            if cell_count >= QUEUE_ACTIVITY_CELLS_MAX and known(start_ms, slot) is None:
                slot = Slot(OTHER_TASKS, None, None)
            earlier = known(start_ms, slot)
            if earlier is None:
                cell_count += 1
            merged[start_ms, slot] = cell.plus(earlier)
        return [(start_ms, slot, cell) for (start_ms, slot), cell in merged.items()]

    async def tidy(self) -> None:
        """Drop the cells that no longer count, and merge the minutes before the last hour."""
        intervals = self._summary.intervals
        day_ago_ms = self.start_ms()
        hour_ago_ms = self._clock.now_ms() - HOUR_MS
        for start_ms in sorted(intervals):
            half_hour_ms = start_ms - start_ms % HALF_HOUR_MS
            has_expired = half_hour_ms + HALF_HOUR_MS <= day_ago_ms
            # The first minute of a half hour has the same start, so its cells are already where they belong.
            is_old_minute = start_ms != half_hour_ms and start_ms + MINUTE_MS < hour_ago_ms
            if has_expired or is_old_minute:
                await self._move_cells(start_ms, None if has_expired else half_hour_ms)

    async def _move_cells(self, start_ms: int, target_ms: int | None) -> None:
        """Add the cells of the interval at `start_ms` to the interval at `target_ms`, or with None drop them.

        The loop also ends if the queue is closed meanwhile, since a closed queue has no cells.
        """
        while cells := self._summary.intervals.get(start_ms):
            some = list(islice(cells.items(), _CELLS_PER_TURN))
            moved = [] if target_ms is None else [(target_ms, slot, cell) for slot, cell in some]
            deleted = [(start_ms, slot, None) for slot, _ in some]
            self._queue.update_summary(SummaryUpdate(cells=[*deleted, *self._merged(moved, len(deleted))]))
            await asyncio.sleep(0)

    # -- reading -------------------------------------------------------------------------------------------------------

    async def intervals(self, task: str | None = None) -> AsyncIterator[tuple[int, dict[Slot, Cell]]]:
        """Yield the start of each interval, with its cells of the last 24 hours for one task, or with None for all.

        The cells come from a copy of the summary, so later attempts do not change them.
        """
        day_ago_ms = self.start_ms()
        async for start_ms, cells in in_turns(copy(self._summary).intervals.items(), _INTERVALS_PER_TURN):
            current = {slot: cell for slot, cell in cells.items() if cell.last_ms > day_ago_ms}
            yield start_ms, {slot: cell for slot, cell in current.items() if task is None or task == slot.task}

    def report(self) -> dict[str, TaskCounters]:
        """By task, the counts since the queue was loaded, and the recent rates."""
        recent = self._recent()
        tasks = dict.fromkeys([*self._since_load, *recent])
        return {task: self._counters(self._since_load.get(task, Cell()), recent.get(task, [])) for task in tasks}

    async def totals(self) -> dict[str, TaskCounters]:
        """By task, the recent rates, and the counts including the day before the queue was loaded."""
        recent = self._recent()
        report = {}
        async for task in in_turns(dict.fromkeys([*self._before_load, *self._since_load]), _TASKS_PER_TURN):
            # Adding nothing just merges the task's earlier cells into one.
            self._add_before_load(task)
            (before_load,) = self._before_load[task]
            total = before_load.plus(self._since_load.get(task))
            outcomes = {outcome: count for outcome, count in total.outcomes.items() if count > 0}
            total = replace(total, outcomes=outcomes)
            report[task] = self._counters(total, recent.get(task, []))
        return report

    def failing_tasks(self) -> list[FailingTask]:
        """The tasks most of whose latest attempts have failed."""
        failing = []
        for task, minutes in self._recent().items():
            attempt_count = failure_count = 0
            # Add up the newest minutes until they have enough attempts to judge by.
            for minute in minutes:
                if attempt_count < _SAMPLE_COUNT:
                    attempt_count += minute.attempt_count
                    failure_count += minute.failure_count
            if _mostly_fail(failure_count, attempt_count) and not self._has_recovered(minutes):
                # Failures can outnumber attempts: a run may be reported when its acknowledgement is no longer recent.
                failing.append(FailingTask(task, max(attempt_count, failure_count), failure_count))
        return failing

    def broken_tasks(self, failing: Sequence[FailingTask]) -> list[BrokenTask]:
        """Select the `failing` tasks for which most of the latest jobs neither are done nor advance.

        `failing_tasks` counts attempts, so a few jobs that are retried often can put a task there. This counts jobs.
        """
        if not failing:
            return []
        by_task: dict[str, Cells] = {one.task: [] for one in failing}
        for start_ms, cells in sorted(self._summary.intervals.items(), reverse=True):
            for slot, cell in cells.items():
                if slot.task in by_task:
                    by_task[slot.task].append((start_ms, slot, cell))

        advancing = self._queue.runs.advancing_jobs()
        broken = []
        for task, own in by_task.items():
            found = _judge_jobs(task, own, advancing[task]) or _judge_latest_release(task, own, advancing[task])
            if found:
                broken.append(found)
        return broken

    def _has_recovered(self, minutes: list[_Minute]) -> bool:
        """Whether a task's last attempt has succeeded, its failures were only retries, and no job is retrying now.

        `minutes` are the task's recent minutes, the newest first. Without this check, a rare task might never have
        enough successes to outweigh the retries that led to them.
        """
        # This fact lists the jobs that are retrying now, of any task.
        if any(jobs.retrying_kinds.count for jobs in self._queue.state.partitions.values()):
            return False
        newest = minutes[0]
        return newest.last_ms > newest.last_failure_ms and all(one.has_only_retries for one in minutes)

    def _recent(self) -> dict[str, list[_Minute]]:
        """By task, the last five minutes, the newest first."""
        intervals = self._summary.intervals
        now_ms = self._clock.now_ms()
        since_ms = now_ms - _RECENT_MS
        recent = defaultdict[str, list[_Minute]](list)
        for start_ms in range(now_ms - now_ms % MINUTE_MS, since_ms - MINUTE_MS, -MINUTE_MS):
            by_task: dict[str, _Minute] = {}
            for slot, cell in intervals.get(start_ms, {}).items():
                minute = by_task.setdefault(slot.task, _Minute(cell.first_ms, cell.last_ms))
                minute.add(cell)
            for task, minute in by_task.items():
                if minute.last_ms > since_ms:
                    recent[task].append(minute)
        return recent

    def _counters(self, total: Cell, recent: list[_Minute]) -> TaskCounters:
        """A task's counters for a report: the counts in `total`, and the rates in its recent minutes."""
        now_ms = self._clock.now_ms()
        # The rates are for the last five minutes, or for less if the queue has not been counting for that long.
        since_ms = min([max(self._loaded_ms, now_ms - _RECENT_MS), *[one.first_ms for one in recent]])
        span_minutes = max(_RATE_SPAN_MIN_MS, now_ms - since_ms) / MINUTE_MS
        failure_count = sum([one.failure_count for one in recent])
        # A long run may be reported as failed when its acknowledgement is no longer recent.
        attempt_count = max(failure_count, sum([one.attempt_count for one in recent]))
        return TaskCounters(
            outcomes=dict(total.outcomes),
            running_counts=list(total.running.counts),
            running_s=total.running.sum_ms / 1000,
            waiting_counts=list(total.waiting.counts),
            waiting_s=total.waiting.sum_ms / 1000,
            per_minute=attempt_count / span_minutes,
            failures_per_minute=failure_count / span_minutes,
            running_max_s=total.running.max_ms / 1000,
            waiting_max_s=total.waiting.max_ms / 1000,
            snooze_count=total.snooze_count,
        )


def _judge_jobs(task: str, cells: Cells, advancing: list[AdvancingJob]) -> BrokenTask | None:
    """Return a `BrokenTask` if most of a task's latest jobs neither are done nor advance. The newest cells come first.

    Jobs count by the time of their first attempt. The sample goes back from the newest job until it has `_SAMPLE_COUNT`
    jobs. After `_RECENT_MS` it ends as soon as it has `_FAILURES_MIN` jobs, so that a rare task can be judged too.
    """
    job_count = done_count = 0
    # `_RECENT_MS` before the newest interval with a job; 0 until that interval is found.
    since_ms = 0
    for start_ms, entries in groupby(cells, key=itemgetter(0)):
        is_enough_for_rare_task = job_count >= _FAILURES_MIN and start_ms < since_ms
        if job_count >= _SAMPLE_COUNT or is_enough_for_rare_task:
            break
        for _, _, cell in entries:
            job_count += cell.first_attempt_count
            done_count += cell.outcomes.get("done", 0)
        if job_count and not since_ms:
            since_ms = start_ms - _RECENT_MS

    job_count += sum([not job.has_failed for job in advancing])  # the cells have only attempts that have ended
    failed_count = job_count - done_count - len(advancing)
    return BrokenTask(task, job_count, failed_count) if _mostly_fail(failed_count, job_count) else None


def _judge_latest_release(task: str, cells: Cells, advancing: list[AdvancingJob]) -> BrokenTask | None:
    """Judge only the jobs of the release that has run last, whose failures an earlier release's successes may hide."""
    last_uses = [(cell.last_ms, slot.release) for _, slot, cell in cells]
    _, release = max(last_uses, key=itemgetter(0))
    own_cells = [(start_ms, slot, cell) for start_ms, slot, cell in cells if slot.release == release]
    own_jobs = [job for job in advancing if job.release == release]
    return _judge_jobs(task, own_cells, own_jobs)


def _mostly_fail(failure_count: int, count: int) -> bool:
    """Whether these are more than half of `count`, and enough failures to judge by."""
    return failure_count >= _FAILURES_MIN and 2 * failure_count > count


def _cell_of(all_ends: list[StoredEnd], *, has_waits: bool) -> Cell:
    """Sum up some ended attempts into one cell of the summary: their outcomes, running times and waiting times.

    Records of lost prefetched jobs and of failed batches are no attempts, and are counted separately. `has_waits` says
    whether to count the waiting times.
    """
    ends = all_ends
    failed_batch_count = 0
    reported = []
    # The last bytes of a key mark the special records, as storing/stored_ends.py shows.
    keys = b"".join(map(attrgetter("key"), all_ends))  # usually no key has a mark, and this saves looking at each
    # The mark of a failed batch ends with `PREFETCHED` too.
    if PREFETCHED in keys:
        ends = [end for end in all_ends if not end.key.endswith(PREFETCHED)]
        failed_batch_count = sum([end.key.endswith(FAILED_BATCH) for end in all_ends])
    if REPORTED in keys:
        reported = [end.record for end in ends if end.record is not None and end.key.endswith(REPORTED)]

    records = list(filter(None, map(attrgetter("record"), ends)))
    outcomes = Counter[str](map(attrgetter("outcome"), records))
    # Each report replaces an acknowledgement that was counted earlier.
    if reported:
        outcomes["acknowledged"] -= len(reported)

    running_ms = [max(0, one.finished_ms - one.started_ms) for one in records if one.started_ms is not None]
    times_ms = list(map(attrgetter("time_ms"), all_ends))
    return Cell(
        outcomes=dict(outcomes),
        snooze_count=sum(map(is_snooze, reported)),
        running=Durations.of(running_ms),
        waiting=Durations.of([end.waited_ms for end in ends if has_waits and end.waited_ms is not None]),
        first_ms=min(times_ms),
        last_ms=max(times_ms),
        first_attempt_count=sum(map(attrgetter("is_first"), ends)),
        lost_prefetch_count=len(all_ends) - len(ends) - failed_batch_count,
        failed_batch_count=failed_batch_count,
    )
