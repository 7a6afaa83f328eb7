"""What the attempts of a queue add up to. It is part of the queue's state, so a restart has nothing to count.

    intervals   start of a minute -> (task, release, chain of causes) -> `Cell`: outcomes and durations
    kinds       number -> `Kind`: a chain of causes in one release, and when it was seen
    coverage    which records of the results topic the cells include

A *release* is a version of the workers' code. A *chain* here is an exception with its causes, and a `Slot` is the key
of a cell. Neither has to do with key order or with a worker's slots.

The partitions have the number of a kind for each retrying or failed job. An update sets or deletes entries, so a
snapshot consists of updates too. These are MessagePack arrays: a new field goes at the end and has a default.
"""

from bisect import bisect_right
from collections.abc import Sequence
from itertools import pairwise
from typing import Literal, NamedTuple

from msgspec import Struct
from msgspec.structs import replace

from logmq.broker.queues.state.values import Range
from logmq.wire.failure_causes import Cause, Chain
from logmq.wire.jobs import JOB_BUCKETS_S, JobId

Fate = Literal["retrying", "dead", "finished"]
"""What has become of a job whose last attempt failed. One that fails without a dead letter is finished."""

_BUCKETS_MS = [1000 * seconds for seconds in JOB_BUCKETS_S]


class Durations(Struct, frozen=True, array_like=True, gc=False):
    """A histogram with the buckets of `JOB_BUCKETS_S`, and one for everything above."""

    counts: tuple[int, ...] = (0,) * (len(_BUCKETS_MS) + 1)
    sum_ms: int = 0
    max_ms: int = 0

    @classmethod
    def of(cls, durations_ms: Sequence[int]) -> Durations:
        """The histogram of these durations."""
        ordered_ms = sorted(durations_ms)
        counts_up_to_limit = [bisect_right(ordered_ms, limit_ms) for limit_ms in _BUCKETS_MS]
        # A bucket has the durations up to its limit, less those up to the previous limit.
        counts = [end - start for start, end in pairwise([0, *counts_up_to_limit, len(ordered_ms)])]
        return cls(tuple(counts), sum(durations_ms), max(durations_ms, default=0))

    @classmethod
    def total(cls, parts: Sequence[Durations]) -> Durations:
        """The sum of one or more histograms."""
        buckets = zip(*[one.counts for one in parts], strict=True)
        return cls(tuple(map(sum, buckets)), sum([one.sum_ms for one in parts]), max([one.max_ms for one in parts]))


class Cell(Struct, frozen=True, array_like=True, gc=False):
    """The sum of some attempts, and of jobs that have ended without one."""

    outcomes: dict[str, int] = {}
    """How many have each outcome. A Celery job counts as `acknowledged` until its worker reports how the run went. The
    report subtracts 1 from that, perhaps in another cell, so `acknowledged` can be negative."""
    snooze_count: int = 0
    """The retries that a Celery task has asked for without an error, as one does that waits for a chord."""
    running: Durations = Durations()
    waiting: Durations = Durations()
    """For how long the attempts ran, and for how long jobs were due before their first attempts."""
    first_ms: int = 0
    last_ms: int = 0
    """The times of the earliest and the latest record that the cell counts."""
    first_attempt_count: int = 0
    lost_prefetch_count: int = 0
    """The prefetched jobs whose locks have expired. They are no attempts."""
    failed_batch_count: int = 0
    """The calls with several jobs that have failed. They are no attempts either."""

    @classmethod
    def total(cls, cells: Sequence[Cell]) -> Cell:
        """The sum of any number of cells."""
        if len(cells) <= 1:
            return cells[0] if cells else cls()
        outcomes: dict[str, int] = {}
        for cell in cells:
            for outcome, count in cell.outcomes.items():
                outcomes[outcome] = outcomes.get(outcome, 0) + count
        return cls(
            outcomes=outcomes,
            snooze_count=sum([cell.snooze_count for cell in cells]),
            running=Durations.total([cell.running for cell in cells]),
            waiting=Durations.total([cell.waiting for cell in cells]),
            first_ms=min([cell.first_ms for cell in cells]),
            last_ms=max([cell.last_ms for cell in cells]),
            first_attempt_count=sum([cell.first_attempt_count for cell in cells]),
            lost_prefetch_count=sum([cell.lost_prefetch_count for cell in cells]),
            failed_batch_count=sum([cell.failed_batch_count for cell in cells]),
        )

    def plus(self, other: Cell | None) -> Cell:
        """The sum of this cell and another; this cell itself if `other` is None."""
        return self if other is None else Cell.total([self, other])

    @property
    def retry_count(self) -> int:
        """The attempts that have failed, and were followed by another."""
        return self.outcomes.get("retried", 0) - self.snooze_count

    @property
    def failure_count(self) -> int:
        """All attempts that have failed."""
        return self.retry_count + self.outcomes.get("failed", 0)

    @property
    def attempt_count(self) -> int:
        """How many attempts there were. That of a Celery task counts as soon as it is acknowledged."""
        return sum([self.outcomes.get(outcome, 0) for outcome in ("done", "retried", "failed", "acknowledged")])


class Slot(NamedTuple):
    """What a cell counts."""

    task: str
    release: str | None
    chain_id: str | None
    """The id of the chain of exceptions, for failed attempts."""


class Kind(Struct, frozen=True, array_like=True, gc=False):
    """What many failures have in common. It outlives their jobs, so that an old error is not taken for a new one."""

    cause: Cause
    chain: Chain
    release: str | None
    first_ms: int
    last_ms: int
    last: JobId
    """The job that has last failed in this way."""
    has_older: bool = False
    """Whether the same chain was seen before, in a release whose kind has been deleted."""


class Coverage(Struct, frozen=True, array_like=True, gc=False):
    """The cells include the records before the offset `end`, except for those in `gaps`."""

    end: int = 0
    gaps: tuple[Range, ...] = ()
    """Ranges of the results topic. They are not the gaps of the queue's cursor."""
    is_outdated: bool = False
    """Whether a release that keeps no summaries may have stored records after `end`."""


class SummaryUpdate(Struct, frozen=True, array_like=True, gc=False):
    """New values for a summary. None deletes a cell or a kind, and leaves the other fields as they are."""

    cells: Sequence[tuple[int, Slot, Cell | None]] = ()
    """Each with the start of its interval, and its key there."""
    kinds: Sequence[tuple[int, Kind | None]] = ()
    """Each with its number."""
    jobs: Sequence[tuple[int, Fate, bytes]] = ()
    """Partitions, and packed `Columns` for their `failure_kinds`."""
    expired: Sequence[tuple[int, list[int]]] = ()
    """Partitions, and the offsets of finished jobs that no longer count."""
    coverage: Coverage | None = None
    handler: str | None = None


class Summary(Struct):
    """The summary of one queue."""

    intervals: dict[int, dict[Slot, Cell]] = {}
    kinds: dict[int, Kind] = {}
    coverage: Coverage = Coverage(is_outdated=True)
    handler: str | None = None
    """The name of the event handler that has last taken jobs of the queue."""

    def __copy__(self) -> Summary:
        """A copy that later updates do not change."""
        intervals = {start_ms: cells.copy() for start_ms, cells in self.intervals.items()}
        return replace(self, intervals=intervals, kinds=self.kinds.copy())

    def apply(self, update: SummaryUpdate) -> None:
        """Set or delete the cells and kinds in an update, and adopt its coverage and its handler if it has them.

        `QueueState` applies the rest of the update, which is about single jobs.

        In the update, None in place of a cell or a kind deletes it. An interval goes with its last cell.
        """
        for start_ms, slot, cell in update.cells:
            cells = self.intervals.setdefault(start_ms, {})
            if cell is not None:
                cells[slot] = cell
                continue
            cells.pop(slot, None)
            if not cells:
                del self.intervals[start_ms]

        for number, kind in update.kinds:
            if kind is None:
                self.kinds.pop(number, None)
            else:
                self.kinds[number] = kind
        self.coverage = update.coverage or self.coverage
        self.handler = update.handler or self.handler
