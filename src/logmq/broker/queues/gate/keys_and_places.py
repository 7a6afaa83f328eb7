"""The way of a cleared job through the rest of the gate:

    delayed --it is due--> exclusion.py --it has its exclusive key--> limits.py --it has a place--> ready

All of this follows from the queues' states, so a key or a place never outlives its job, whatever happens to a worker or
to the broker. A job that is not at the gate has both. A job at the gate has no place, and has its exclusive key only if
`kept_keys` says so. Its due time gives its position in a line. A parked job that is stored as gated (core/parking.py)
is in no line.

The order is the same for all jobs, and no job waits for a key while it has a place, so keys and places alone cannot
deadlock. Key order can close a cycle, which `reclaim` breaks.
"""

from collections import defaultdict
from collections.abc import Iterable, Iterator

from logmq.broker.queues.core.limit_numbers import LimitNumbers
from logmq.broker.queues.core.queue import Queue
from logmq.broker.queues.gate.exclusion import Exclusion
from logmq.broker.queues.gate.jobs import DueJob, Source, Sources
from logmq.broker.queues.gate.limits import Limits
from logmq.broker.queues.state.changes import Requeued
from logmq.broker.queues.state.job_list import NEVER, Columns, DueList
from logmq.runtime.clock import Clock
from logmq.runtime.turns import in_turns

_SORTED_COUNT = 10_000
"""So many jobs that have become due together are put in order before the first of them asks for its key."""
_JOBS_PER_TURN = 500


class KeysAndPlaces:
    """The cleared jobs of a group. Not thread-safe."""

    def __init__(self, numbers: LimitNumbers, clock: Clock) -> None:
        self.delayed: dict[Source, DueList] = {}
        """The jobs that are not in a line yet, with their due times. A source leaves when it has none."""
        self.sources = Sources()
        self.exclusion = Exclusion(self.sources)
        self.limits = Limits(self.sources, numbers)
        self._clock = clock

        self._unreviewed: list[int] = []
        """The keys of limits that have to be looked at again, since their numbers or their queues have changed."""
        self._reviewed: dict[Queue, tuple[int, int]] = {}
        """For each unserved queue, the numbers of its changes and of its ready jobs at the last review."""
        self._is_passing = False
        """Whether a call of `pass_on` is giving out keys and places."""

    # -- news ----------------------------------------------------------------------------------------------------------

    def add(self, source: Source, offsets: list[int]) -> None:
        """Accept cleared jobs, by their ascending offsets. For known jobs, call `withdraw` first."""
        self.sources.add(source)
        jobs = source.jobs
        gated = jobs.gated.get_many(offsets)
        self.delayed.setdefault(source, DueList()).update(gated)

        # The jobs that are not at the gate already hold their keys and places. Some at the gate hold only their keys.
        passed = []
        if len(gated.offsets) < len(offsets):
            at_gate = {*gated.offsets, *_parked_at_gate(source, offsets)}
            passed = [offset for offset in offsets if offset not in at_gate]
        self.exclusion.add(source, [*passed, *jobs.kept_keys.holding(offsets)])
        self.limits.add_holders(source, passed)
        self.pass_on()

    def withdraw(self, source: Source, offsets: list[int]) -> None:
        """Take jobs out of their lines, after they have come back to the gate, got new due times, or were parked.

        The keys and places that they no longer hold go to the next jobs when `add` is called.
        """
        jobs = source.jobs
        parked = _parked_at_gate(source, offsets)
        if source in self.delayed:
            self.delayed[source].remove(parked)  # a parked job must not get in line

        at_gate = sorted([*jobs.gated.get_many(offsets).offsets, *parked])
        self.exclusion.withdraw(source, [offset for offset in at_gate if not jobs.kept_keys.has_key(offset)])
        self.limits.remove(source, at_gate)
        self.limits.note_not_ready(source, offsets)  # also for the jobs that were parked with their places

    def remove(self, source: Source, offsets: list[int]) -> None:
        """Forget jobs that are about to end. Call this while the state still has them, and `pass_on` afterwards."""
        if source in self.delayed and self.delayed[source].count:
            self.delayed[source].remove(offsets)
        self.exclusion.remove(source, offsets)
        self.limits.remove(source, offsets)

    def review_limits(self) -> None:
        """Have `start_due` look at all lines for places again."""
        self._unreviewed = self.limits.keys_in_demand()

    def review_unserved(self, queue: Queue) -> None:
        """Have `start_due` offer the places of an unserved queue's ready jobs to the jobs of served queues.

        A job becomes ready with its place when its snooze ends. Nothing is done if the queue is as at the last call.
        """
        change_count = sum(queue.owner.counts.values())
        fingerprint = (change_count, queue.ready_count(None))  # a job becomes ready after its delay without a change
        if self._reviewed.get(queue) == fingerprint:
            return
        self._reviewed[queue] = fingerprint

        keys = set[int]()
        for jobs in queue.state.occupied.values():
            ready = jobs.ready.offsets_in(0, NEVER)
            keys.update(jobs.limit_keys.get_many(ready).values)
        self._unreviewed += sorted(keys.difference(self._unreviewed))

    def note_reordered(self) -> None:
        """Note that key order holds up fewer jobs than before."""
        self.exclusion.note_reordered()
        self.limits.note_reordered()

    # -- becoming due --------------------------------------------------------------------------------------------------

    def due_ms(self) -> int:
        """Return the time at which `start_due` next has work, or NEVER if it has none."""
        if self._unreviewed or self.limits.changed:  # some keys of limits may have places for jobs in line
            return 0
        return self._next_due_ms()

    def _next_due_ms(self) -> int:
        """The earliest time at which a delayed job may be due."""
        return min([delayed.wake_ms() for delayed in self.delayed.values()], default=NEVER)

    async def start_due(self) -> None:
        """Let the jobs that have become due ask for their keys and places, and release those that get them."""
        self.pass_on()

        keys = self._unreviewed
        self._unreviewed = []
        async for key in in_turns(keys, _JOBS_PER_TURN):
            self.limits.changed[key] = None  # so that `pass_on` looks at the line of this key
            self.pass_on()

        now_ms = self._clock.now_ms()
        while self._next_due_ms() <= now_ms:
            due = self._pop_due(now_ms)
            async for start in in_turns(range(0, len(due), _JOBS_PER_TURN), 1):
                self._line_up(due[start : start + _JOBS_PER_TURN])
        self.delayed = {source: delayed for source, delayed in self.delayed.items() if delayed.count}

    def _pop_due(self, now_ms: int) -> list[tuple[int, int, int]]:
        """Remove about `_SORTED_COUNT` due jobs at most from `delayed`.

        Returns the due time, the number of the source and the offset of each, with the earliest first.
        """
        due: list[tuple[int, int, int]] = []
        sources = [source for source, delayed in self.delayed.items() if delayed.wake_ms() <= now_ms]
        while sources and len(due) < _SORTED_COUNT:
            source = min(sources, key=lambda one: self.delayed[one].wake_ms())
            number = source.number
            popped = self.delayed[source].pop_due(now_ms)  # only one block of its due jobs
            due += [(due_ms, number, offset) for offset, due_ms, _ in popped.entries()]
            if self.delayed[source].wake_ms() > now_ms:  # that was its last
                sources.remove(source)
        return sorted(due)

    def _line_up(self, due: list[tuple[int, int, int]]) -> None:
        """Let due jobs ask for their exclusive keys, or for their places if they need no key or have it.

        `due` is a part of the result of `_pop_due`.
        """
        by_source = defaultdict[int, dict[int, int]](dict)
        for due_ms, number, offset in due:
            by_source[number][offset] = due_ms

        asking = []  # the jobs that need their exclusive keys, each with its key
        onward = []  # the others
        for number, times_ms in by_source.items():
            source = self.sources[number]
            for job, key in self._arrivals(source, times_ms):
                if key is None:
                    onward.append(job)
                else:
                    asking.append((job, key))

        granted = self.exclusion.ask(asking)
        self.pass_on(with_keys=[*onward, *granted])

    def _arrivals(self, source: Source, times_ms: dict[int, int]) -> Iterator[tuple[DueJob, int | None]]:
        """Yield each of some due jobs with the exclusive key that it has to ask for, or with None if it lacks none.

        `times_ms` has their due times, by offset. A job is left out if it has ended, got a new due time or got in line
        since it became due.
        """
        jobs = source.jobs
        offsets = sorted(times_ms)
        keys = jobs.cleared.exclusive_keys_or_none(offsets)
        for offset in jobs.kept_keys.holding(offsets):  # these have their keys already
            keys[offset] = None
        for lines in (self.exclusion.lines, self.limits.lines[source.queue]):
            for offset in lines.among(source.number, offsets):  # these are in line already, and are left out
                keys.pop(offset, None)

        for offset, due_ms, attempts in jobs.gated.get_many(offsets).entries():
            if due_ms == times_ms[offset] and offset in keys:
                yield DueJob(source, offset, due_ms, attempts), keys[offset]

    # -- getting keys and places ---------------------------------------------------------------------------------------

    def pass_on(self, with_keys: Iterable[DueJob] = (), with_places: Iterable[DueJob] = ()) -> None:
        """Give out the free keys and places, and release the jobs that have all that they need.

        The jobs `with_keys` are ready to ask for places, and those `with_places` have just got them.
        """
        if self._is_passing:  # called by a listener, since a job was sent back to make room; the outer call goes on
            return
        self._is_passing = True
        try:
            released = list(with_places)
            asking = {}  # by source, the jobs that need places, each with the key of its limit
            for source, jobs in _by_source([*with_keys, *self.exclusion.grant()]).items():
                limits = source.jobs.limit_keys.get_many(sorted(jobs))
                keys = dict(zip(limits.offsets, limits.values, strict=True))
                released += [job for offset, job in jobs.items() if offset not in keys]  # these have no limit
                if keys:
                    asking[source] = [(jobs[offset], key) for offset, key in keys.items()]
            if asking:
                released += self.limits.ask(asking)
            released += self.limits.grant()
        finally:
            self._is_passing = False

        ready = _by_source(released)
        for source, asked in asking.items():
            # A job that has to wait for its place keeps its exclusive key meanwhile.
            admitted = ready.get(source, {})
            waiting = [job.offset for job, _ in asked if job.offset not in admitted]
            source.queue.outcomes.keep_keys(source.partition, waiting)
        for source, jobs in ready.items():
            self._release(source, jobs)

    def _release(self, source: Source, jobs: dict[int, DueJob]) -> None:
        """Make jobs ready, with a time that puts them behind the jobs that are ready already (state/level.py)."""
        _, last_turn_ms = source.jobs.turn_times_ms()  # since when the newest ready job with a limit has been ready
        now_ms = max(self._clock.now_ms(), last_turn_ms)  # the date may have been set back
        ready = Columns.of([(offset, now_ms, jobs[offset].attempts) for offset in sorted(jobs)])
        queue, index = source
        queue.apply(Requeued(queue.state.number, index, ready.pack(), is_delayed=False))
        queue.wake()

    # -- taking keys and places back -----------------------------------------------------------------------------------

    def reclaim(self) -> Iterator[None]:
        """Pass the keys and places of jobs that cannot start on to jobs that can. This yields after each small step."""
        for borrower in self.exclusion.lend_keys(self._is_held_up):
            if borrower is not None:
                self.pass_on(with_keys=[borrower])
            yield
        yield from self.lend_places()

    def lend_places(self) -> Iterator[None]:
        """Do the part of `reclaim` that concerns places. This yields after each small step."""
        for borrower in self.limits.lend_places():
            self.pass_on(with_places=[] if borrower is None else [borrower])
            yield

    def _is_held_up(self, source: Source, offset: int) -> bool:
        """Whether key order keeps the holder of an exclusive key from starting. It may still be waiting for a place."""
        if source.jobs.blocked.get(offset):
            return True
        return self.limits.is_in_line(source, offset) and source.queue.chains.is_follower(source.partition, offset)


def _by_source(jobs: list[DueJob]) -> dict[Source, dict[int, DueJob]]:
    """Group jobs by their sources, and then by their offsets."""
    by_source: dict[Source, dict[int, DueJob]] = defaultdict(dict)
    for job in jobs:
        by_source[job.source][job.offset] = job
    return by_source


def _parked_at_gate(source: Source, offsets: list[int]) -> list[int]:
    """Select the jobs that are parked without places."""
    lists = source.jobs.parked_at_gate
    if not lists:
        return []
    return [offset for offset in offsets if any(one.get(offset) for one in lists)]
