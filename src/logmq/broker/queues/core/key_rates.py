"""Limits how many jobs with one key of a limit start per second, in all queues of a group.

    ready --- a worker would get the job before its key allows a start --> paced
          <-- the key allows a start, and the job is first in its line ----

A job starts when it is handed out, so that is when it is checked. The limit then holds however the job has become
ready, and jobs that have gathered while the workers were busy cannot start together. A paced job holds its place and is
shown as ready. A job's *interval* is 1 / rate: the time for which its start keeps the next job of its key waiting.
Only that interval is stored, so after a restart each key allows its first start at once.

A key that a job has paused (key_pauses.py) allows no start either, whether or not its limit has a rate.

A key is *tracked* while it is in `_allowed_s`. Each tracked key has a *check*: a time at which `advance` looks at it.
"""

import asyncio
from collections.abc import Callable, Iterable, Iterator
from heapq import heappop, heappush
from itertools import count
from math import inf
from typing import NamedTuple

from logmq.broker.queues.core.key_pauses import KeyPauses
from logmq.broker.queues.core.limit_numbers import LimitNumbers
from logmq.broker.queues.core.rate import BURST_S
from logmq.broker.queues.state.partition_state import PartitionState
from logmq.broker.queues.state.state import QueueState
from logmq.runtime.clock import Clock

_KEYS_PER_TURN = 500
_TIMER_MAX_S = 1.0
_RECHECK_MIN_S = 0.005
"""The shortest time for which a key is remembered after its line has released a job, so that a worker can take it."""
_ROUNDING_S = 1e-6
"""A start may come this much early, so that the rounding of floats delays none."""


class _Rank(NamedTuple):
    """The order of the jobs in a key's line, with the lowest first."""

    negated_priority: int
    is_unstarted: bool
    """A job that has used an attempt comes before one that has not."""
    ready_ms: int
    offset: int


class _Paced(NamedTuple):
    """A job in a key's line. It may have left the partition's `paced` since, as when it is cancelled or expires."""

    rank: _Rank
    number: int
    """A serial number that breaks ties, so that the remaining fields are never compared."""
    jobs: PartitionState
    wake: Callable[[], None]
    """Wakes the workers of the job's queue."""


class _Start(NamedTuple):
    """The last start of a key."""

    limit_name: int
    """The hash of the name, by which the limit's override is found."""
    own_interval_s: float
    """The interval that the job was given, or 0."""
    interval_s: float
    """The interval that applies, which may be that of an override."""


class KeyRates:
    """The keys of one group that have started a job within its interval, or are paused. Not thread-safe."""

    def __init__(self, numbers: LimitNumbers, clock: Clock) -> None:
        self.pauses = KeyPauses(clock)
        self._limit_numbers = numbers
        self._clock = clock
        self._last_starts: dict[int, _Start] = {}
        """By key, so that a new override can correct the interval that has begun."""
        self._allowed_s: dict[int, float] = {}
        """For each key, from when on its rate allows the next start."""
        self.lines: dict[int, list[_Paced]] = {}
        """For each key with paced jobs, a heap of them."""
        self._checks: list[tuple[float, int]] = []
        """A heap with one item for each key in `_allowed_s`: when to release its next job, or to forget the key."""
        self._serial_numbers = count()
        self._timer: asyncio.TimerHandle | None = None
        self._timer_s = inf
        """When the timer runs; infinite while it is not set."""

    def hold_back(self, jobs: PartitionState, offsets: list[int], wake: Callable[[], None]) -> bool:
        """Pace those of a partition's next ready jobs that may not start now. Returns whether there were any.

        `offsets` are in the order in which the jobs would start. `wake` is called when a paced job is ready again.
        """
        if self.pauses.ends:  # some key is paused
            paused = self.pauses.paused_jobs(jobs, offsets)
            for offset, key in paused.items():
                self._pace(jobs, offset, key, wake)
            if paused:  # the caller chooses again, and then asks about the rates
                return True
        if not self._limit_numbers.may_have_rates(jobs):
            return False

        now_s = self._clock.monotonic()
        planned_s: dict[int, float] = {}  # by key, when it will allow a start after the jobs that this loop lets pass
        paced_before = jobs.paced.count
        for offset, key, interval_s in self._jobs_with_rates(jobs, offsets):
            next_s = planned_s.get(key) or self._allowed_s.get(key)
            first = self._first_in_line(key)
            is_behind_others = first is not None and first.rank < _rank_of(jobs, offset)
            if is_behind_others or _is_too_early(next_s, now_s):
                self._start_tracking(key, check_s=now_s)
                self._pace(jobs, offset, key, wake)
            else:
                planned_s[key] = _next_allowed_s(next_s, now_s, interval_s)
        return jobs.paced.count > paced_before

    def _pace(self, jobs: PartitionState, offset: int, key: int, wake: Callable[[], None]) -> None:
        """Move a ready job into the line of its key, which must be tracked."""
        paced = _Paced(_rank_of(jobs, offset), next(self._serial_numbers), jobs, wake)
        heappush(self.lines.setdefault(key, []), paced)
        jobs.pace(offset)

    def spend(self, jobs: PartitionState, offsets: Iterable[int]) -> None:
        """Note that these jobs of a partition start now, so that their keys allow no other start for an interval."""
        now_s = self._clock.monotonic()
        for offset, key, interval_s in self._jobs_with_rates(jobs, offsets):
            name = jobs.limit_names.key_of(offset) or 0  # the hash of the limit's name, or 0 if that is unknown
            self._last_starts[key] = _Start(
                name, own_interval_s=jobs.start_intervals.interval_s(offset), interval_s=interval_s
            )
            next_s = _next_allowed_s(self._allowed_s.get(key), now_s, interval_s)
            self._start_tracking(key, check_s=next_s)
            self._allowed_s[key] = next_s

    def refund(self, jobs: PartitionState, offsets: Iterable[int]) -> None:
        """Give their keys the intervals back that `spend` has just charged, since these jobs will not start."""
        for _, key, interval_s in self._jobs_with_rates(jobs, offsets):
            if key in self._allowed_s:  # otherwise the interval is over, and the key forgotten
                self._allowed_s[key] -= interval_s

    def _jobs_with_rates(self, jobs: PartitionState, offsets: Iterable[int]) -> Iterator[tuple[int, int, float]]:
        """Yield the offset, the key and the interval of each of these jobs that has a rate."""
        for offset in offsets:
            interval_s = self._limit_numbers.interval_s(jobs, offset)
            if not interval_s:
                continue
            key = jobs.limit_keys.key_of(offset)
            if key:
                yield offset, key, interval_s

    def adopt_overrides(self) -> None:
        """Let the overrides, which have just changed, also apply to the intervals that have begun."""
        for key, start in self._last_starts.items():
            override = self._limit_numbers.overrides.get(start.limit_name)
            interval_s = start.own_interval_s if override is None or override.rate is None else 1 / override.rate
            self._allowed_s[key] += interval_s - start.interval_s
            self._last_starts[key] = start._replace(interval_s=interval_s)
        self._plan_checks_anew()

    def adopt_pause(self, state: QueueState, key: int) -> None:
        """Hold back the jobs of a key until the end of the pause that a queue's state has for it."""
        self.pauses.add(state, key)
        self._start_tracking(key, check_s=self.pauses.end_s(key))

    def end_pause(self, key: int) -> None:
        """Let the jobs of a paused key start again, as soon as its rate allows."""
        self.pauses.forget(key)
        self._plan_checks_anew()

    def _plan_checks_anew(self) -> None:
        """Rebuild the heap of checks, since some keys may allow a start sooner than was planned."""
        self._checks = sorted([(self._next_start_s(key), key) for key in self._allowed_s])  # a sorted list is a heap
        self._set_timer()

    def _next_start_s(self, key: int) -> float:
        """From when on both the rate and the pause of a tracked key allow a start."""
        return max(self._allowed_s[key], self.pauses.end_s(key))

    def next_release_s(self) -> float:
        """The monotonic time at which the next paced job may start; infinite if no job is paced."""
        return min([self._next_start_s(key) for key in self.lines if key in self._allowed_s], default=inf)

    def last_interval_s(self, key: int) -> float:
        """The interval of the job that has started last with a key; 0 if the key has been idle since."""
        start = self._last_starts.get(key)
        return 0 if start is None else start.interval_s

    def paced_count(self, key: int) -> int:
        """How many jobs wait for the rate of a key, or for the end of its pause."""
        return sum([1 for one in self.lines.get(key, ()) if one.jobs.paced.get(one.rank.offset)])

    def close(self) -> None:
        """Forget all keys, and stop the timer, as the group's queues are no longer served."""
        self.pauses.ends.clear()
        self.lines.clear()
        self._allowed_s.clear()
        self._last_starts.clear()
        self._checks.clear()
        if self._timer is not None:
            self._timer.cancel()
        self._timer = None
        self._timer_s = inf

    # -- time ----------------------------------------------------------------------------------------------------------

    def advance(self) -> None:
        """Make the jobs ready whose keys now allow a start, and forget the idle keys. The timer calls this too."""
        now_s = self._clock.monotonic()
        wakes: dict[Callable[[], None], None] = {}  # an ordered set of the functions that wake a queue's workers
        for _ in range(_KEYS_PER_TURN):  # the timer runs again at once if more checks are due
            if not self._checks or _is_too_early(self._checks[0][0], now_s):  # the time of the earliest check
                break
            _, key = heappop(self._checks)
            next_s = self._next_start_s(key)
            if _is_too_early(next_s, now_s):  # its next start has moved since the check was set
                heappush(self._checks, (next_s, key))
                continue

            self.pauses.forget(key)  # if it had a pause, that is over
            if self._first_in_line(key) is None:  # no job waits, so the key is idle
                del self._allowed_s[key]
                self._last_starts.pop(key, None)
            else:
                wakes |= self._release(key, now_s)

        self._set_timer()
        for wake in wakes:
            wake()

    def _release(self, key: int, now_s: float) -> dict[Callable[[], None], None]:
        """Make as many jobs of a line ready as may start now, and return the functions that wake their workers.

        The key's next check is set as if these jobs started now. It does not wait for their real starts, since their
        queue may be paused or have no worker.
        """
        wakes: dict[Callable[[], None], None] = {}
        next_s = self._allowed_s[key]
        while not _is_too_early(next_s, now_s):
            first = self._first_in_line(key)
            if first is None:
                break
            first.jobs.unpace(first.rank.offset)  # the next `_first_in_line` drops it from the line
            next_s = _next_allowed_s(next_s, now_s, self._limit_numbers.interval_s(first.jobs, first.rank.offset))
            wakes[first.wake] = None
        heappush(self._checks, (max(next_s, now_s + _RECHECK_MIN_S), key))
        return wakes

    def _first_in_line(self, key: int) -> _Paced | None:
        """The next paced job of a key. Jobs before it that are no longer paced are dropped, as is an empty line."""
        line = self.lines.get(key)
        if line is None:
            return None
        while line:
            first = line[0]
            if first.jobs.paced.get(first.rank.offset):
                return first
            heappop(line)
        del self.lines[key]
        return None

    def _start_tracking(self, key: int, check_s: float) -> None:
        """Begin to track a key, unless it is tracked already. It allows a start now, and is checked at `check_s`."""
        if key not in self._allowed_s:
            self._allowed_s[key] = self._clock.monotonic()
            heappush(self._checks, (check_s, key))
            self._set_timer()

    def _set_timer(self) -> None:
        """Make the timer run by the time of the next check."""
        if not self._checks:
            return
        check_s, _ = self._checks[0]
        if check_s >= self._timer_s:  # the timer is set early enough
            return

        if self._timer is not None:
            self._timer.cancel()
        now_s = self._clock.monotonic()
        self._timer_s = min(check_s, now_s + _TIMER_MAX_S)
        self._timer = asyncio.get_running_loop().call_later(max(0.0, self._timer_s - now_s), self._on_timer)

    def _on_timer(self) -> None:
        self._timer = None
        self._timer_s = inf
        self.advance()


def _rank_of(jobs: PartitionState, offset: int) -> _Rank:
    """The rank that a ready job would have in the line of its key."""
    entry = jobs.ready.get(offset)
    assert entry is not None
    _, ready_ms, attempts = entry
    priority = jobs.priorities.priority_of(offset)
    return _Rank(negated_priority=-priority, is_unstarted=not attempts, ready_ms=ready_ms, offset=offset)


def _is_too_early(allowed_s: float | None, now_s: float) -> bool:
    """Whether the time `allowed_s` is still to come. With None, for an idle key, a start is always allowed."""
    return allowed_s is not None and now_s + _ROUNDING_S < allowed_s


def _next_allowed_s(allowed_s: float | None, now_s: float, interval_s: float) -> float:
    """When a key allows its next start, given that a job starts now which was allowed from `allowed_s` on.

    Usually that is one interval from now. If the interval is below `BURST_S` and this start is late, the next may come
    sooner, so that late timers do not lower the rate. An idle key, whose `allowed_s` is None, has nothing to make up
    for.
    """
    if allowed_s is None:
        return now_s + interval_s
    catch_up_max_s = max(0.0, BURST_S - interval_s)
    return max(allowed_s + interval_s, now_s + interval_s - catch_up_max_s)
