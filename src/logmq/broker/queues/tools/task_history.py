"""Sums up the attempts in several queues by time and by release, for charts."""

from collections import defaultdict
from collections.abc import Sequence
from heapq import nlargest
from operator import attrgetter

from logmq.broker.queues.records.activity import DAY_MS, HALF_HOUR_MS, HOUR_MS, MINUTE_MS
from logmq.broker.queues.serving.served import ServedQueue
from logmq.broker.queues.state.summary import Cell, Slot
from logmq.limits import RELEASES_LISTED_MAX
from logmq.runtime.turns import in_turns
from logmq.wire.http.tasks import (
    ReleaseLine,
    TaskHistory,
    TaskSeries,
)


class _Series:
    """One chart: the cells of the last `span_ms`, in intervals of equal length up to and including the current one."""

    def __init__(self, now_ms: int, span_ms: int, interval_ms: int) -> None:
        end_ms = now_ms - now_ms % interval_ms + interval_ms  # the end of the current interval
        self._start_ms = end_ms - span_ms
        self._interval_ms = interval_ms
        self._cells: list[list[Cell]] = [[] for _ in range(span_ms // interval_ms)]

    def add(self, start_ms: int, cell: Cell) -> None:
        """Add a cell to the interval that contains `start_ms`, unless that time is outside the chart."""
        number = (start_ms - self._start_ms) // self._interval_ms
        if 0 <= number < len(self._cells):
            self._cells[number].append(cell)

    def report(self) -> TaskSeries:
        cells = list(map(Cell.total, self._cells))
        return TaskSeries(
            start_ms=self._start_ms,
            interval_ms=self._interval_ms,
            done=[cell.outcomes.get("done", 0) for cell in cells],
            retried=[cell.retry_count for cell in cells],
            failed=[cell.outcomes.get("failed", 0) for cell in cells],
            mean_ms=list(map(_mean_ms, cells)),
            # `running` is a histogram of running times, and `counts` has its buckets.
            max_ms=[cell.running.max_ms if any(cell.running.counts) else None for cell in cells],
        )


async def task_history(queues: Sequence[ServedQueue], task: str | None, now_ms: int) -> TaskHistory:
    """The attempts of one task, or of all, by time and by release."""
    hour = _Series(now_ms, HOUR_MS, MINUTE_MS)
    day = _Series(now_ms, DAY_MS, HALF_HOUR_MS)
    by_release = defaultdict[str, list[Cell]](list)
    # While a queue is still counting older records, the numbers are too low.
    is_counting = any(served.results.summaries.is_counting for served in queues)
    for served in queues:
        async for start_ms, cells in served.results.summaries.activity.intervals(task):
            for release, cell in _by_release(cells).items():
                hour.add(start_ms, cell)
                day.add(start_ms, cell)
                if release is not None:
                    by_release[release].append(cell)

    lines = [_release_line(release, Cell.total(cells)) async for release, cells in in_turns(by_release.items())]
    releases = nlargest(RELEASES_LISTED_MAX, lines, key=attrgetter("first_ms"))
    return TaskHistory(hour.report(), day.report(), releases, is_counting)


def _by_release(cells: dict[Slot, Cell]) -> dict[str | None, Cell]:
    """The sum of these cells for each release."""
    alike = defaultdict[str | None, list[Cell]](list)
    for counted, cell in cells.items():
        alike[counted.release].append(cell)
    return {release: Cell.total(some) for release, some in alike.items()}


def _release_line(release: str, cell: Cell) -> ReleaseLine:
    return ReleaseLine(
        release,
        cell.first_ms,
        cell.last_ms,
        done=cell.outcomes.get("done", 0),
        retried=cell.retry_count,
        failed=cell.outcomes.get("failed", 0),
        mean_ms=_mean_ms(cell),
    )


def _mean_ms(cell: Cell) -> float | None:
    """The mean running time of the attempts in a cell; None if none of them has one."""
    count = sum(cell.running.counts)
    return round(cell.running.sum_ms / count, 1) if count else None
