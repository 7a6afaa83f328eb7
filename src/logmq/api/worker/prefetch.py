"""How many jobs a worker takes in advance: a fixed number, or what it will soon start (decision 26). It reads no clock.

With `prefetch="auto"`, a *follower* is blocked in the line until the job before it with the same key has succeeded.
"""

from collections import Counter, OrderedDict
from collections.abc import Callable, Sequence
from itertools import takewhile
from math import ceil, inf

from msgspec.structs import replace

from logmq.api.jobs.attempt import Attempt
from logmq.api.worker.line import WaitingLine, size_of
from logmq.api.worker.pace import Pace
from logmq.config.groups import is_task_queue
from logmq.limits import JOBS_PREFETCHED_SIZE, JOBS_TAKEN_MAX
from logmq.wire.job_records import task_in
from logmq.wire.jobs import Prefetch, job_kind

type _JobKey = tuple[str, str, int, int]
"""A group, a topic, a partition and an offset."""

_REFILL_SHARE = 0.25
"""A worker asks for more only once this share of its window is empty, so that jobs come in batches."""


class FixedPrefetch:
    """Prefetches a fixed number of jobs, which may be 0, by adding it to the credit. Not thread-safe."""

    def __init__(self, line: WaitingLine, count: int, *, is_paused: bool = False) -> None:
        self._line = line
        self._count = count
        self.is_paused = is_paused
        """Whether the fixed count is left out, because the next jobs are likely to be in their last attempts."""

    def credit(self, group: str | None, free_count: int, are_slots_available: Callable[[], bool]) -> int:
        """Return how many jobs the worker or a group should hold besides its running jobs.

        That is a job for each free slot, plus the fixed count. The fixed count is left out during a pause, while the
        slots are not available, or while the waiting jobs have reached `JOBS_PREFETCHED_SIZE` bytes.
        """
        if self.is_paused:
            return free_count
        if self._count and are_slots_available() and self._line.requested.size < JOBS_PREFETCHED_SIZE:
            return free_count + self._count
        return free_count

    def offer(self, group: str, count_max: int, now_s: float) -> Prefetch | None:
        """Return what the broker may send for a group beyond its credit. A fixed prefetch offers nothing."""
        return None

    @property
    def is_well_stocked(self) -> bool:
        """Whether so many jobs are waiting that a request for more can wait. Always False for a fixed prefetch."""
        return False

    @property
    def wait_max_s(self) -> float:
        """The longest time that a job should wait for a slot. A fixed prefetch sets no limit."""
        return inf

    def add(self, attempt: Attempt, now_s: float) -> bool:
        """Refuse a job that was sent for an offer by returning False, since a fixed prefetch makes no offers."""
        return False

    def note_round_trip(self, duration_s: float) -> None:
        """Note how long the broker has taken to confirm an outcome. A fixed prefetch ignores this."""

    def note_delivered(self, attempt: Attempt) -> None:
        """Note that a job has arrived. Call this for each job, and later call `note_released` or `note_ended`."""

    def note_released(self, attempt: Attempt) -> Sequence[Attempt]:
        """Note that a job will not succeed in this worker, and return its followers, which have to be given back.

        With a fixed prefetch, jobs have no followers.
        """
        return ()

    def note_started(self, attempt: Attempt, now_s: float) -> None:
        """Note that a job has got a slot. A fixed prefetch ignores this."""

    def note_ended(self, attempt: Attempt, duration_s: float, now_s: float, *, is_abandoned: bool) -> Sequence[Attempt]:
        """Note that a job has left its slot, and return the followers that have to be given back.

        With a fixed prefetch, jobs have no followers.
        """
        return ()

    @property
    def next_s(self) -> float:
        """The monotonic time at which to call `overdue`, which is never for a fixed prefetch."""
        return inf

    def overdue(self, now_s: float) -> Sequence[Attempt]:
        """Return the prefetched jobs that have waited for too long. A fixed prefetch has no such jobs."""
        return ()

    def without_slot(self) -> Sequence[Attempt]:
        """Return the prefetched jobs that cannot expect a slot in time. A fixed prefetch has no such jobs."""
        return ()


class AutoPrefetch(FixedPrefetch):
    """Prefetches short jobs. It learns their durations from all jobs, also those that were not prefetched."""

    def __init__(self, line: WaitingLine, slot_count: int) -> None:
        super().__init__(line, 0)
        self._pace = Pace()
        self._waiting = line.prefetched
        self._slot_count = slot_count
        self._window = 0
        """The prefetch window of the last offer to the broker."""
        self._received_size = 0
        """The bytes received since the last offer to the broker."""
        self._moving_counts = Counter[str]()
        """By group, the prefetched jobs among `_quick_runs`."""

        self._kinds: dict[Attempt, str] = {}
        """The kind of each running job."""
        self._few_attempts: dict[int, set[tuple[str, str]]] = {1: set(), 2: set()}
        """The groups and the kinds of the jobs that have one attempt, and of those that have two."""
        self._quick_runs: OrderedDict[Attempt, float] = OrderedDict()
        """The running jobs that are expected to end in a moment, each with the time at which it no longer is."""

        self._unfinished: dict[_JobKey, Attempt] = {}
        self._succeeded: OrderedDict[_JobKey, None] = OrderedDict()
        """The recent jobs with keys that have succeeded, since a follower may arrive after the job before it ends."""
        self._followers: dict[Attempt, Attempt] = {}

    # -- asking ------------------------------------------------------------------------------------------------------

    @property
    def quick_slot_count(self) -> int:
        """The number of slots that are free, or whose jobs are expected to end in a moment."""
        return self._slot_count - len(self._kinds) + len(self._quick_runs)

    @property
    def is_well_stocked(self) -> bool:
        """Whether the waiting jobs fill more than half of the prefetch window, so that a request for more can wait."""
        return 2 * len(self._waiting.attempts) > self._window

    def offer(self, group: str, count_max: int, now_s: float) -> Prefetch | None:
        """Build the offer that lets the broker send up to `count_max` quick jobs of a group beyond its credit.

        The groups that have prefetched jobs share the window equally with this group. Returns None if the group's share
        is nearly full, if the waiting jobs are too large, or if no kind of job in the group is known to be quick.
        """
        pace = self._pace
        size_max = pace.size_max(self._received_size, now_s)
        self._received_size = 0
        other_count = sum([1 for other, waiting in self._waiting.counts.items() if waiting and other != group])
        self._window = pace.window(self.quick_slot_count, now_s)
        window = ceil(self._window / (1 + other_count))
        room = window - self._waiting.counts[group]
        if min(room, count_max) <= 0 or room < _REFILL_SHARE * window or self._waiting.size >= JOBS_PREFETCHED_SIZE:
            return None
        kinds = pace.quick_kinds(group)
        if self._few_attempts[1]:
            kinds -= self._kinds_with(1, group)
        if not kinds:
            return None

        wait_ms = round(1000 * pace.wait_max_s)
        offer = Prefetch(min(room, count_max), kinds, self.quick_slot_count, 1 + pace.depth, wait_ms, size_max)
        return replace(offer, two_attempt_kinds=kinds & self._kinds_with(2, group)) if self._few_attempts[2] else offer

    def _kinds_with(self, attempts_max: int, group: str) -> set[str]:
        """The kinds of a group whose jobs have so many attempts. No job is prefetched for its last attempt."""
        return {kind for own, kind in self._few_attempts[attempts_max] if own == group}

    def credit(self, group: str | None, free_count: int, are_slots_available: Callable[[], bool]) -> int:
        """Return how many more jobs a group can start next, or with None how many the whole worker can.

        Prefetched jobs that are ready to start reduce the credit. A slot that runs a quick prefetched job of another
        group counts as free, so that one group's prefetching does not keep the other groups waiting.
        """
        if group is None:
            return free_count - self._waiting.startable_counts.total()
        of_others = self._moving_counts.total() - self._moving_counts[group]
        return free_count + of_others - self._waiting.startable_counts[group]

    # -- waiting -----------------------------------------------------------------------------------------------------

    def note_delivered(self, attempt: Attempt) -> None:
        """Count the bytes of a job that has arrived. If the job has a key, remember the job for its follower."""
        self._received_size += size_of(attempt)
        if attempt.record.raw_key is not None:
            key = _key_of(attempt, attempt.record.offset)
            self._unfinished[key] = attempt
            self._succeeded.pop(key, None)

    def add(self, attempt: Attempt, now_s: float) -> bool:
        """Put a prefetched job in line. A follower is blocked there until the job before it has succeeded.

        If the job before it has failed or was given back, this returns False, and the caller has to give the follower
        back too.
        """
        previous = None
        if attempt.after is not None:
            key = _key_of(attempt, attempt.after)
            if (previous := self._unfinished.get(key)) is None and key not in self._succeeded:
                return False

        arrived_s = min(now_s, attempt.arrived_s)
        self._line.add(attempt, self._waiting, arrived_s + self._pace.wait_max_s, is_blocked=previous is not None)
        if previous is not None:
            self._followers[previous] = attempt
        return True

    def note_released(self, attempt: Attempt) -> list[Attempt]:
        """Forget a job that will not succeed in this worker, and remove all its followers from the line.

        Returns those followers, which the caller has to give back.
        """
        followers = []
        while (follower := self._forget(attempt)) is not None:
            self._line.discard(follower)
            followers.append(follower)
            attempt = follower
        return followers

    def _forget(self, attempt: Attempt) -> Attempt | None:
        """Stop tracking a job, and return its follower if one is waiting."""
        key = _key_of(attempt, attempt.record.offset)
        if self._unfinished.get(key) is attempt:
            del self._unfinished[key]
        follower = self._followers.pop(attempt, None)
        return follower if follower in self._waiting.attempts else None

    # -- running -----------------------------------------------------------------------------------------------------

    def note_started(self, attempt: Attempt, now_s: float) -> None:
        """Note that a job has got a slot. If jobs of its kind are quick, expect that slot to be free again soon."""
        task = task_in(attempt.record.value) if is_task_queue(attempt.group, attempt.topic) else None
        kind = self._kinds[attempt] = job_kind(attempt.topic, task)
        if attempt.policy is not None and attempt.policy.attempts_max in self._few_attempts:
            self._few_attempts[attempt.policy.attempts_max].add((attempt.group, kind))
        if self._pace.is_quick(attempt.group, kind):
            self._quick_runs[attempt] = now_s + self._pace.wait_max_s
            self._moving_counts[attempt.group] += attempt.is_prefetched

    def note_ended(self, attempt: Attempt, duration_s: float, now_s: float, *, is_abandoned: bool) -> list[Attempt]:
        """Record how long a job has run, and let its follower start if the job has succeeded.

        If the job has not succeeded, its followers leave the line. They are returned, and the caller has to give them
        back.
        """
        has_succeeded = not is_abandoned and attempt.has_succeeded
        self._pace.note_run(attempt.group, self._kinds.pop(attempt), duration_s, now_s, has_succeeded=has_succeeded)
        self._end_quick_run(attempt)
        if attempt.record.raw_key is None:
            return []
        key = _key_of(attempt, attempt.record.offset)
        if not has_succeeded or self._unfinished.get(key) is not attempt:
            return self.note_released(attempt)

        if (follower := self._forget(attempt)) is not None:
            self._line.let_start(follower)
        else:
            self._succeeded[key] = None
            if len(self._succeeded) > JOBS_TAKEN_MAX:
                self._succeeded.popitem(last=False)
        return []

    def _end_quick_run(self, attempt: Attempt) -> None:
        """Stop expecting that a job's slot will be free in a moment, because the job has ended or runs late."""
        if self._quick_runs.pop(attempt, None) is not None:
            self._moving_counts[attempt.group] -= attempt.is_prefetched

    # -- time --------------------------------------------------------------------------------------------------------

    @property
    def next_s(self) -> float:
        """The monotonic time at which to call `overdue`: the next deadline of a waiting job or of a quick run."""
        waiting_s = next(iter(self._waiting.attempts.values()), inf)
        return min(waiting_s, next(iter(self._quick_runs.values()), inf))

    def overdue(self, now_s: float) -> list[Attempt]:
        """Stop counting on the slots of jobs that run late. Returns the jobs that have waited for too long."""
        for attempt in list(takewhile(lambda one: self._quick_runs[one] <= now_s, self._quick_runs)):
            self._end_quick_run(attempt)
        return list(takewhile(lambda one: self._waiting.attempts[one] <= now_s, self._waiting.attempts))

    def without_slot(self) -> list[Attempt]:
        """Return all prefetched jobs if every slot runs a slow job, and otherwise an empty list."""
        return [] if self.quick_slot_count else list(self._waiting.attempts)

    @property
    def wait_max_s(self) -> float:
        """The longest time that a prefetched job should wait for a slot, which is a few round trips."""
        return self._pace.wait_max_s

    def note_round_trip(self, duration_s: float) -> None:
        """Note how long the broker has taken to confirm an outcome."""
        self._pace.note_round_trip(duration_s)


def _key_of(attempt: Attempt, offset: int) -> _JobKey:
    """Identify the job at `offset` in the same group, topic and partition as `attempt`."""
    return attempt.group, attempt.topic, attempt.partition, offset
