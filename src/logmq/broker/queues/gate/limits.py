"""Limits: each key of a limit has some places, and a job needs a place to become ready.

Among the jobs that wait for a place, a higher priority goes first, then a retry, and then the job that was due first.
The rate is checked later, when a job is handed out (core/key_rates.py). If a limit has only a rate, it counts only the
jobs that have yet to start, and admits a few of those, so that its keys still take turns. The number of places of such
a limit is `NO_MAXIMUM`, which is 0.

A queue is *served* if it has a worker and is not paused. A holder is *stuck* if it is ready, but cannot start.

Tasks and queues share the places, so a job that cannot use its place must not keep it from a job that can:

- Each queue has lines of its own. A queue that is paused or has no worker gets only the places that no other wants, and
  gives them back as soon as another does.
- A job that key order blocks, or that no worker can run, loses its place at the next call of `lend_places`.
"""

from collections import defaultdict
from collections.abc import Iterator
from math import ceil
from operator import itemgetter

from logmq.broker.queues.core.key_lines import Row
from logmq.broker.queues.core.limit_numbers import LimitNumbers
from logmq.broker.queues.core.queue import Queue
from logmq.broker.queues.core.rate import BURST_S
from logmq.broker.queues.gate.jobs import DueJob, Source, Sources
from logmq.broker.queues.gate.lines import CountedHolders, Holder, Holders, Lines, Waiter
from logmq.broker.queues.state.fact_lists import Priorities
from logmq.limits import JOB_PRIORITY_MAX
from logmq.records.job_keys import NO_MAXIMUM

_USUAL_RANK = 2 * JOB_PRIORITY_MAX + 1
"""The rank of a job without a priority in its first attempt."""
_READY_MIN = 2
_READY_MAX = 100
"""The range for the ready jobs of a key that has only a rate. A high rate needs more of them for each request."""


class Limits:
    """The places of a group's limits. Not thread-safe."""

    def __init__(self, sources: Sources, numbers: LimitNumbers) -> None:
        self.lines = defaultdict[Queue, Lines](Lines)
        self._lines_in_use: dict[Queue, Lines] = {}
        """The `lines` of the queues in which jobs may be waiting."""

        self.holders = CountedHolders()
        self._unstarted = CountedHolders()
        """The holders that wait for a worker and whose limits have only a rate. Such a limit counts only these."""

        self.changed: dict[int, None] = {}
        """The keys that may have a place for a job in line. `grant` looks at them."""
        self._unlendable = set[int]()
        """The keys whose places no job in line can borrow, until a job joins the line or any job ends."""

        self._sources = sources
        self._numbers = numbers
        """Gives the places and the rate of a job, with the overrides of operators."""

    # -- jobs come and go ----------------------------------------------------------------------------------------------

    def add_holders(self, source: Source, offsets: list[int]) -> None:
        """Enter jobs that have got their places before, as the queue's state says."""
        jobs = source.jobs
        for offset, key, places in jobs.limit_keys.get_many(offsets).entries():
            self.holders.add(key, source.number, offset)
            if places == NO_MAXIMUM and any(one.get(offset) for one in (jobs.ready, jobs.paced, jobs.blocked)):
                self._unstarted.add(key, source.number, offset)

    def remove(self, source: Source, offsets: list[int]) -> None:
        """Take jobs out of their lines, and free their places. The queue's state must still have the jobs."""
        self._unlendable.clear()  # a job in line may have been behind one of these in key order
        number = source.number
        for offset, key, places in filter(None, map(source.jobs.limit_keys.get, offsets)):
            was_holder = self.holders.remove(key, number, offset)
            if not was_holder:
                self.lines[source.queue].remove(key, number, offset)
            elif places == NO_MAXIMUM:
                self._unstarted.remove(key, number, offset)
            self.changed[key] = None  # also if the job has only waited: the next job may allow more places

    def note_not_ready(self, source: Source, offsets: list[int]) -> None:
        """Note that jobs have started or were parked, so that limits with only a rate no longer count them."""
        for offset, key, places in filter(None, map(source.jobs.limit_keys.get, offsets)):
            if places == NO_MAXIMUM and self._unstarted.remove(key, source.number, offset):
                self.changed[key] = None

    def keys_in_demand(self) -> list[int]:
        """The keys for which jobs wait."""
        return list({key: None for lines in self.lines.values() for key in lines.keys})

    def keys_of_served_queues(self) -> list[int]:
        """The keys for which jobs of served queues wait."""
        return list({key: None for queue, lines in self.lines.items() if queue.is_served for key in lines.keys})

    def is_in_line(self, source: Source, offset: int) -> bool:
        """Whether a job waits for a place."""
        return bool(self.lines[source.queue].among(source.number, [offset]))

    # -- getting a place -----------------------------------------------------------------------------------------------

    def ask(self, asking: dict[Source, list[tuple[DueJob, int]]]) -> list[DueJob]:
        """Let due jobs, each with its key, ask for places. Returns those that get one; the others get in line."""
        by_key = defaultdict[int, list[tuple[Row, DueJob]]](list)
        for source, jobs in asking.items():
            number = source.number
            priorities = source.jobs.priorities
            for job, key in jobs:  # a backlog has so many that a `Waiter` for each would take too long
                rank = _USUAL_RANK
                if priorities.count or job.attempts:
                    rank = _rank(priorities, job.offset, job.attempts)
                row = (key, rank, job.due_ms, number, job.offset)  # the fields of a `Waiter`
                by_key[key].append((row, job))

        granted = []
        joining = defaultdict[Queue, list[Row]](list)
        for key, waiters in by_key.items():
            # Once any job is in the line of a key, all later jobs get in line behind it.
            is_free = not any(key in lines.keys for lines in self._lines_in_use.values())
            waiters.sort(key=itemgetter(0))  # by their rows, which is the order of the line
            for waiter, job in waiters:
                is_free = is_free and self._excess(key, job) <= 0
                if is_free:
                    self._hold(key, job)
                    granted.append(job)
                else:
                    joining[job.source.queue].append(waiter)
            if not is_free:  # some have got in line; `grant` may still find places for them, as in unserved queues
                self.changed[key] = None
                self._unlendable.discard(key)

        for queue, rows in joining.items():
            self._line_up(queue, rows)
        return granted

    def _line_up(self, queue: Queue, waiters: list[Row]) -> None:
        """Put jobs into the lines of their queue."""
        self._lines_in_use[queue] = self.lines[queue]
        self.lines[queue].add(waiters)

    def grant(self) -> Iterator[DueJob]:
        """Give the free places of the changed keys to the first jobs in line, and yield those jobs.

        The caller makes each job ready, at the latest when the iteration ends.
        """
        while self.changed:
            key, _ = self.changed.popitem()
            while (job := self._next_job(key)) is not None:
                excess = self._excess(key, job)
                if excess > 0 and not self._take_from_unserved(key, job, excess):
                    break
                self._admit(key, job)
                yield job

    def _next_job(self, key: int) -> DueJob | None:
        """The first job in line for a key, in any queue; None if no job waits.

        Served queues go first. Entries of jobs that have left the gate or got a new due time are dropped.
        """
        while True:
            firsts = []
            for queue, lines in list(self._lines_in_use.items()):
                if key in lines.keys and (first := lines.first(key)):
                    firsts.append((not queue.is_served, first))  # False sorts first
                elif not lines.keys:
                    del self._lines_in_use[queue]
            if not firsts:
                return None
            _, first = min(firsts)
            job = self._sources.job_in_line(first)
            if job is not None:
                return job

            # The entry is outdated, so drop it and look again.
            source = self._sources[first.source_number]
            self.lines[source.queue].remove(key, first.source_number, first.offset)

    def _excess(self, key: int, job: DueJob) -> int:
        """How many holders of a key have to leave before a job gets a place; 0 or less if a place is free.

        The number of places is that of the job which asks, and may differ between the jobs of a key.
        """
        jobs = job.source.jobs
        places = self._numbers.places_of(jobs, job.offset)
        if places:
            return self.holders.count(key) + 1 - places

        # The limit has only a rate. It admits a few jobs that wait for a worker, and more if the rate is high.
        interval_s = self._numbers.interval_s(jobs, job.offset)  # between two starts
        burst_count = ceil(BURST_S / interval_s)  # so many jobs may start at once
        ready_max = min(_READY_MAX, _READY_MIN + burst_count - 1)
        return self._unstarted.count(key) + 1 - ready_max

    def _admit(self, key: int, job: DueJob) -> None:
        """Take a job out of its line, and give it a place."""
        self.lines[job.source.queue].remove(key, job.source.number, job.offset)
        self._hold(key, job)

    def _hold(self, key: int, job: DueJob) -> None:
        """Enter a job as the holder of a place."""
        self.holders.add(key, job.source.number, job.offset)
        if job.source.jobs.limit_keys.places_of(job.offset) == NO_MAXIMUM:
            self._unstarted.add(key, job.source.number, job.offset)

    # -- taking places back --------------------------------------------------------------------------------------------

    def _rivals(self, job: DueJob) -> Holders:
        """The holders that count against a job's limit: all, or for a limit with only a rate those yet to start."""
        return self.holders if self._numbers.places_of(job.source.jobs, job.offset) else self._unstarted

    def _take_from_unserved(self, key: int, job: DueJob, count: int) -> bool:
        """Free `count` places for a job, by sending ready jobs of unserved queues back to the gate.

        Returns False, and changes nothing, if there are too few of those or the job's own queue is not served.
        """
        if not job.source.queue.is_served:
            return False

        idle = []
        rivals = self._rivals(job)
        for number in rivals.source_numbers(key):
            source = self._sources[number]
            if not source.queue.is_served:
                idle += [one for one in rivals.of_source(key, number) if source.is_ready(one.offset)]
        if len(idle) < count:
            return False

        for holder in reversed(idle[-count:]):  # each goes to the front of its line, so this keeps their order
            self._send_back(holder)
        return True

    def note_reordered(self) -> None:
        """Note that key order holds up fewer jobs than before, so that more jobs may be able to borrow a place."""
        self._unlendable.clear()

    def lend_places(self) -> Iterator[DueJob | None]:
        """Give the places of the jobs that cannot start to jobs that can.

        This yields each job that has got a place, and None after each other small step.
        """
        for key in self.keys_of_served_queues():
            yield None
            if key not in self._unlendable and any(map(self._is_stuck, self.holders.of_key(key))):
                self._unlendable.add(key)  # unless `_find_borrowers` finds a job that could use a place
                for lines in list(self.lines.values()):
                    yield from self._find_borrowers(key, lines)

    def _find_borrowers(self, key: int, lines: Lines) -> Iterator[DueJob | None]:
        """Walk a line once, and give the places of stuck jobs to the first jobs that key order does not hold up.

        This yields each job that has got a place, and None for each job that it skips.
        """
        for waiter in lines.of_key(key):
            job = self._sources.job_in_line(waiter)
            if job is None or job.is_follower:  # the entry is outdated, or key order holds up this job too
                yield None
                continue

            self._unlendable.discard(key)
            stuck = list(filter(self._is_stuck, self._rivals(job).of_key(key)))
            count = max(1, self._excess(key, job))  # the stuck holders that have to leave for this job
            if len(stuck) < count:
                return
            self._admit(key, job)
            for holder in reversed(stuck[-count:]):  # each goes to the front of its line, so this keeps their order
                self._send_back(holder)
            yield job

    def _is_stuck(self, holder: Holder) -> bool:
        """Whether a holder cannot start: key order blocks it, its message is unreadable, or no worker can run it."""
        return self._sources[holder.source_number].is_stuck(holder.offset)

    def _send_back(self, holder: Holder) -> None:
        """Take a job's place, and put the job first in line among those of its rank. It keeps its exclusive key."""
        source = self._sources[holder.source_number]
        lines = self.lines[source.queue]
        rank = _rank(source.jobs.priorities, holder.offset, source.jobs.failed_attempts(holder.offset))
        # A line is ordered by due times, so the job gets a time just before that of the first, but not in the future.
        due_ms = min(lines.front_ms(holder.key, rank) - 1, source.queue.context.clock.now_ms())

        self.holders.remove(*holder)
        self._unstarted.remove(*holder)
        source.queue.outcomes.keep_keys(source.partition, [holder.offset])
        job = source.send_back(holder.offset, max(0, due_ms))
        self._line_up(source.queue, [Waiter(holder.key, rank, job.due_ms, source.number, job.offset)])


def _rank(priorities: Priorities, offset: int, attempts: int) -> int:
    """A job's rank in a line, where the lowest goes first.

    Each priority has two ranks: the lower for its retries, and the higher for its jobs without used `attempts`.
    """
    priority = priorities.priority_of(offset) if priorities.count else 0
    rank = _USUAL_RANK - 2 * priority
    return rank - 1 if attempts else rank
