"""The one line of the jobs that a worker has taken and not started. It reads no clock.

    blocked      waits for news of its lock, or for a run that is in its way; the machine decides when it starts
    requested    was sent for the worker's credit, which includes a fixed `prefetch`
    prefetched   was sent for an offer of `prefetch="auto"`; it starts after the requested ones, or goes back when due

Jobs of one kind start in the order of their arrival. A *blocked* job keeps its place, but is skipped until `let_start`.
"""

from collections import Counter, OrderedDict, deque
from heapq import heappop, heappush
from itertools import count
from math import inf

from msgspec import Struct

from logmq.api.jobs.attempt import CONCLUDED, Attempt
from logmq.limits import JOB_RESULTS_UNCONFIRMED_SIZE


class Section:
    """The waiting jobs of one kind. Only the line changes it."""

    def __init__(self) -> None:
        self.attempts: OrderedDict[Attempt, float] = OrderedDict()
        """The jobs in the order of their arrival, each with the time at which it has to go back."""
        self.size = 0
        self.counts = Counter[str]()
        self.startable_counts = Counter[str]()
        """How many of the jobs may start, by group."""


class _Place(Struct):
    section: Section
    number: int
    size: int
    can_start: bool = False


class WaitingLine:
    """The jobs that a worker holds but has not started. Not thread-safe."""

    def __init__(self) -> None:
        self.blocked = Section()
        self.requested = Section()
        self.prefetched = Section()
        self._places: dict[Attempt, _Place] = {}
        self.attempts = self._places.keys()
        """All jobs in the order of their arrival, as a live view."""
        self._numbers = count()
        self._startable: list[tuple[bool, int, Attempt]] = []
        """A heap. Below its top, it may have jobs that no longer wait."""

    def add(self, attempt: Attempt, section: Section, due_s: float = inf, *, is_blocked: bool = False) -> None:
        """Put a job at the end of its section."""
        place = self._places[attempt] = _Place(section, next(self._numbers), size_of(attempt))
        section.attempts[attempt] = due_s
        section.size += place.size
        section.counts[attempt.group] += 1
        if not is_blocked:
            self.let_start(attempt)

    def let_start(self, attempt: Attempt) -> None:
        """Unblock a job."""
        place = self._places[attempt]
        place.can_start = True
        place.section.startable_counts[attempt.group] += 1
        heappush(self._startable, (place.section is self.prefetched, place.number, attempt))

    def pop(self, now_s: float) -> tuple[Attempt, bool] | None:
        """Remove the next job that could start. Also returns whether it is still in time."""
        if not self._startable:
            return None
        _, _, attempt = self._startable[0]
        is_in_time = now_s <= self._places[attempt].section.attempts[attempt]
        self.discard(attempt)
        return attempt, is_in_time

    def discard(self, attempt: Attempt) -> None:
        """Remove a job, if it is waiting."""
        if (place := self._places.pop(attempt, None)) is None:
            return
        section = place.section
        del section.attempts[attempt]
        section.size -= place.size
        section.counts[attempt.group] -= 1
        section.startable_counts[attempt.group] -= place.can_start
        while self._startable and self._startable[0][-1] not in self._places:
            heappop(self._startable)


class UnconfirmedResults:
    """Keeps prefetched jobs from producing results faster than the broker stores them. Not thread-safe."""

    def __init__(self) -> None:
        self._results: deque[tuple[Attempt, int]] = deque()
        """Each job with the size of its result, in the order in which they are sent."""
        self._size = 0

    def add(self, attempt: Attempt) -> None:
        """Count the result of a job that has ended, if it has one."""
        if attempt.result is not None:
            self._forget_confirmed()
            self._results.append((attempt, len(attempt.result)))
            self._size += len(attempt.result)

    def are_too_large(self) -> bool:
        """Whether further jobs have to wait for the broker's answers."""
        self._forget_confirmed()
        return self._size >= JOB_RESULTS_UNCONFIRMED_SIZE

    def _forget_confirmed(self) -> None:
        while self._results and self._results[0][0].state is CONCLUDED:
            self._size -= self._results.popleft()[1]


def size_of(attempt: Attempt) -> int:
    """The size of a job's key and value, or of all in a batch."""
    if attempt.others:
        return sum([len(one.value or b"") + len(one.raw_key or b"") for one in attempt.records])
    record = attempt.record
    return len(record.value or b"") + len(record.raw_key or b"")
