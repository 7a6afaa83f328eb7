"""The unfinished jobs of a queue in one partition.

In each partition a queue has a cursor. The messages from there on have not been read yet. Every message before it is
finished, which takes no memory, or in a gap that is still unread, or in exactly one collection of `PartitionState`.

The facts about those jobs, such as `returns`, `setbacks` and `bookmarks`, are inherited from `JobFacts` (facts.py). A
fact's `count` is how many jobs have it. Most facts are empty, so the methods often test that first to save a search.
"""

from collections import defaultdict
from collections.abc import Iterable, Mapping
from operator import attrgetter

from logmq.broker.queues.state.bundle_places import BundlePlaces
from logmq.broker.queues.state.facts import JobFacts, Lifetime
from logmq.broker.queues.state.job_list import NEVER, Columns, DueList, JobList
from logmq.broker.queues.state.level import Level
from logmq.broker.queues.state.ranked_list import RankedList
from logmq.broker.queues.state.values import Anchor, Destination, Failure, Lock, ParkingKey, Range
from logmq.broker.queues.state.zones import Zone, append_zone, zones_within
from logmq.wire.jobs import JobState

type Jobs = JobList | RankedList

_UNTIL_FAILED_OR_BURIED = (Lifetime.UNTIL_FAILED, Lifetime.UNTIL_BURIED)
_has_values = attrgetter("count")


class PartitionState(JobFacts):
    """The unfinished jobs of a queue in one partition."""

    __slots__ = (
        "_failure_facts",
        "_other_facts",
        "anchors",
        "blocked",
        "bundles",
        "buried",
        "cancelled",
        "copied_end",
        "cursor",
        "delayed",
        "failed",
        "gaps",
        "gated",
        "paced",
        "parked",
        "ready",
        "revived",
        "running",
        "unreadable",
        "zones",
    )

    def __init__(self) -> None:
        super().__init__()

        self.cursor = 0
        self.gaps: list[Range] = []
        """The unread offsets before the cursor, in ascending order. They are damaged, or later jobs were urgent."""
        self.zones: list[Zone] = []
        """The unread messages that have been searched for priorities, in ascending order."""
        self.anchors: list[Anchor] = []
        """An early anchor and the latest, by which the queue notices if the topic's files have been replaced."""

        self.ready: Jobs = JobList()
        """The ready jobs, with the time since which each has been ready."""
        self.blocked = JobList()
        """Ready, but behind another job with the same key."""
        self.paced = JobList()
        """Ready, but the rate of their limits allows no start yet."""
        self.unreadable = JobList()
        """Ready, but their messages are damaged, or behind an open transaction."""
        self.parked: dict[ParkingKey, RankedList] = {}
        """Ready, but some worker cannot run them."""
        self.cancelled = JobList()
        """From the cursor on: messages that will not become jobs when they are read."""
        self.delayed = DueList()
        """The jobs that are not due yet, with their due times."""
        self.gated = JobList()
        """Jobs that wait for other jobs (gate/), with their due times. They are shown as delayed."""
        self.running: dict[int, Lock] = {}
        """By offset, the lock that holds each running job."""

        self.failed: dict[int, Failure] = {}
        """By offset, the jobs that have failed for good, and whose dead letters are not stored yet."""
        self.buried: defaultdict[Destination, JobList] = defaultdict(JobList)
        """The jobs whose dead letters are stored, by where those are. The value is the offset of the letter."""
        self.revived: defaultdict[Destination, JobList] = defaultdict(JobList)
        """The dead letters of jobs that were sent back, and so are also in another collection. They stand in for
        messages that the topic no longer has."""

        self.bundles: BundlePlaces = ()
        """Where the copies of old messages are. Each change makes a new tuple, by which a reader notices it."""
        self.copied_end = 0
        """The topic need not keep a message before this offset, since all that are needed are in `bundles`."""

        # `take_out` and `forget` need these collections of facts for every job, so they are looked up only once.
        self._failure_facts = self.facts_lasting(Lifetime.WHILE_FAILED)
        self._other_facts = self.facts_lasting(*_UNTIL_FAILED_OR_BURIED, Lifetime.UNTIL_FINISHED, Lifetime.BURIED)

    @property
    def due(self) -> tuple[Jobs, ...]:
        """The lists of jobs that are shown as ready. That includes those that are held back, such as `blocked`."""
        return self.ready, self.blocked, self.paced, self.unreadable, *self.parked.values()

    @property
    def parked_at_gate(self) -> list[RankedList]:
        """The lists of the parked jobs that have given up their places in limits, and so are stored as gated jobs."""
        return [jobs for key, jobs in self.parked.items() if key.is_gated]

    @property
    def waiting(self) -> tuple[Jobs, ...]:
        """The lists of jobs that wait for an attempt."""
        return *self.due, self.delayed, self.gated

    @property
    def waiting_count(self) -> int:
        """How many jobs wait for an attempt."""
        return sum([jobs.count for jobs in self.waiting])

    @property
    def is_occupied(self) -> bool:
        """Whether any job waits, runs, or has failed and has no dead letter yet."""
        return bool(self.running or self.failed or any(map(_has_values, self.waiting)))

    @property
    def failed_count(self) -> int:
        """How many jobs have failed, whether or not they have reached the dead-letter topic."""
        return len(self.failed) + sum([jobs.count for jobs in self.buried.values()])

    @property
    def gaps_length(self) -> int:
        """How many offsets the gaps have."""
        return sum([end - start for start, end in self.gaps])

    @property
    def has_revived(self) -> bool:
        """Whether any unfinished job was sent back from the dead letters."""
        return any(jobs.count for jobs in self.revived.values())

    def rank(self) -> None:
        """Turn `ready` into a `RankedList`, so that priorities and turns (level.py) decide the order from now on."""
        if isinstance(self.ready, JobList):
            self.ready = RankedList(self.ready, self)  # it reads priorities and limits from this partition's facts

    def turn_times_ms(self) -> tuple[int, int]:
        """Since when the first and the last ready job with a limit have been ready; NEVER and 0 if there are none."""
        return (NEVER, 0) if isinstance(self.ready, JobList) else self.ready.turn_times_ms()

    def most_urgent(self) -> tuple[int, JobList | Level]:
        """The highest priority among the ready jobs, and the jobs that have it. Some job must be ready.

        `front` returns those jobs in the order in which they start, so their offsets need not ascend.
        """
        if isinstance(self.ready, JobList):
            return (0, self.ready)  # in a plain list, all jobs have priority 0
        return self.ready.top()

    def has_ready_before(self, priority: int, offset: int, count: int) -> bool:
        """Whether at least `count` ready jobs would start before a job with this priority and offset."""
        if isinstance(self.ready, JobList):
            levels: Mapping[int, Level] = {0: Level(self.ready)}
        else:
            levels = self.ready.levels()

        # Subtract the jobs with higher priorities from `count`, and then those with the same priority and lower
        # offsets.
        more_urgent_count = sum([level.count for level_priority, level in levels.items() if level_priority > priority])
        missing_count = count - more_urgent_count
        if missing_count > 0 and priority in levels:
            missing_count -= len(levels[priority].by_offset.offsets_in(0, offset, missing_count))
            missing_count -= levels[priority].in_turn.count_in(0, offset)
        return missing_count <= 0

    def state_of(self, offset: int) -> JobState | None:
        """The state of a job; None if it is finished or has not been read."""
        if offset in self.running:
            return JobState.RUNNING
        if any(jobs.get(offset) for jobs in self.due):
            return JobState.READY
        if self.delayed.get(offset) or self.gated.get(offset):
            return JobState.DELAYED
        if offset in self.failed or any(one.get(offset) for one in self.buried.values()):
            return JobState.FAILED
        return None

    def is_unstarted(self, offset: int) -> bool:
        """Whether a job waits for its first attempt, has no bookmark, and was never interrupted."""
        # A run can end without using an attempt, so the attempts alone do not tell.
        if offset in self.bookmarks.by_offset:
            return False
        if self.returns.count and self.returns.of(offset).interruptions:
            return False
        return self.waiting_attempts(offset) == 0

    def waiting_attempts(self, offset: int) -> int | None:
        """How many attempts a waiting job has used; None if the job does not wait."""
        for jobs in self.waiting:
            if (count := jobs.attempts_of(offset)) is not None:
                return count
        return None

    def may_resume(self, offset: int) -> bool:
        """Whether a job may skip work that it has done before, since it has a bookmark or its worker was stopped.

        A later call of a unique task must not be merged into such a job.
        """
        if offset in self.bookmarks.by_offset:
            return True
        return self.returns.count > 0 and self.returns.of(offset).was_stopped

    def forgiven_attempts(self, offsets: list[int]) -> dict[int, int]:
        """By offset, how many attempts of each resumable job do not count, since the job has advanced after them.

        Jobs without such attempts are left out.
        """
        if not self.setbacks.count:
            return {}
        return {offset: count for offset in offsets if (count := self.setbacks.of(offset).forgiven)}

    def crashed_jobs(self, offsets: list[int]) -> list[int]:
        """The jobs at these offsets that have lost a worker in any attempt."""
        return [offset for offset in offsets if self.setbacks.of(offset).crashes]

    def is_retrying(self, offset: int) -> bool:
        """Whether an attempt at a job has failed, and it waits for the next one or is running that."""
        return self.failed_attempts(offset) > 0

    def failed_attempts(self, offset: int) -> int:
        """How many attempts at a waiting or running job have failed; 0 for any other job."""
        if (lock := self.running.get(offset)) is not None:
            return lock.attempts[offset] - 1  # the running attempt has not failed
        return self.waiting_attempts(offset) or 0

    def has_read(self, offset: int) -> bool:
        """Whether the queue has read the message at this offset."""
        return 0 <= offset < self.cursor and not any(start <= offset < end for start, end in self.gaps)

    def gaps_without(self, start: int, end: int) -> list[Range]:
        """The gaps that would be left once the offsets `[start, end)` have been read. This changes nothing."""
        parts = []
        for gap in self.gaps:
            before = Range(gap.start, min(gap.end, start))
            after = Range(max(gap.start, end), gap.end)
            parts += [before, after]
        return [part for part in parts if part.start < part.end]

    def update_zones(self, new: Iterable[Zone] = ()) -> None:
        """Add zones, and cut all of them down to the messages that are still unread."""
        for zone in new:
            append_zone(self.zones, zone)
        self.zones = zones_within(self.zones, [*self.gaps, (self.cursor, NEVER)])

    @property
    def first_unread(self) -> int:
        """The offset before which the queue has read every message."""
        return self.gaps[0].start if self.gaps else self.cursor

    @property
    def bundled_end(self) -> int:
        """The offset from which no message has a copy in a bundle."""
        return self.bundles[-1].end if self.bundles else 0

    @property
    def without_letters(self) -> list[JobList]:
        """The lists of the buried jobs whose dead letters are lost."""
        return [jobs for destination, jobs in self.buried.items() if destination.is_lost]

    def start_offset(self, copied_end: int = 0) -> int:
        """The offset of the first message that the queue still needs: that of an unfinished job, or an unread one.

        The unfinished jobs before `copied_end` do not count. A buried job needs its message only if its dead letter is
        lost. Such a job always counts, since it may have had its letter when the others were copied.
        """
        firsts = [jobs.first_offset(copied_end) for jobs in self.waiting]
        firsts += [jobs.first_offset() for jobs in self.without_letters]
        firsts += [offset for offset in (*self.running, *self.failed) if offset >= copied_end]
        return min(self.first_unread, *firsts)

    def take_out(self, offsets: list[int]) -> None:
        """Remove jobs from whichever collection has them, and running jobs from their locks too.

        The jobs keep their facts, except for those that last only while a job is failed. After each collection,
        `offsets` has only the jobs that have not been found yet.
        """
        if not self.running.keys().isdisjoint(offsets):
            running = self.running
            not_running = []
            for offset in offsets:
                if (lock := running.pop(offset, None)) is None:
                    not_running.append(offset)
                else:
                    del lock.attempts[offset]
            offsets = not_running
        if offsets:
            offsets = self.ready.remove(offsets)
        if not offsets:
            return

        for fact in self._failure_facts:
            if fact.count:
                fact.remove(offsets)
        # Remove the failed jobs, and search the remaining lists for the others.
        offsets = [offset for offset in offsets if self.failed.pop(offset, None) is None]
        for jobs in (*self.waiting[1:], *self.buried.values()):  # `waiting[0]` is `ready`, which was searched above
            offsets = jobs.remove(offsets)

    def forget(self, offsets: list[int]) -> None:
        """Remove finished jobs from all collections, together with the facts about them that end with a job."""
        self.take_out(offsets)
        for letters in self.revived.values():
            letters.remove(offsets)
        for fact in filter(_has_values, self._other_facts):
            fact.remove(offsets)

    def fail(self, failures: dict[int, Failure]) -> None:
        """Move jobs to `failed`, where they wait for their dead letters, and drop the facts that end with a failure."""
        offsets = list(failures)
        self.take_out(offsets)
        for fact in self.facts_lasting(Lifetime.UNTIL_FAILED):
            fact.remove(offsets)
        self.failed.update(failures)

    def bury(self, letters: Columns, destination: Destination) -> None:
        """Move failed jobs to the buried jobs of `destination`, where `letters` has the offset of each dead letter.

        The jobs keep the facts about their failures. Facts such as `priorities` move to their counterparts for buried
        jobs, such as `dead_priorities`. The other facts that end with a failure or a burial are removed.
        """
        offsets = letters.offsets.tolist()
        # Copy the entries that are kept, each with the list to which it is written at the end.
        kept = [(fact, fact.get_many(offsets)) for fact in self._failure_facts]
        kept += [(counterpart, fact.get_many(offsets)) for fact, counterpart in self.buried_counterparts]

        # Remove the jobs with their facts, and the earlier letters of jobs that had been revived.
        self.take_out(offsets)
        for fact in (*self.revived.values(), *self.facts_lasting(*_UNTIL_FAILED_OR_BURIED, Lifetime.BURIED)):
            fact.remove(offsets)

        for fact, entries in kept:
            fact.update(entries)
        self.buried[destination].add(letters)

    def revive(self, offsets: list[int], time_ms: int) -> None:
        """Make buried jobs ready since `time_ms`, with 0 attempts and with the facts that were kept for them.

        Jobs with conditions go to the gate instead.
        """
        # Buried jobs are not copied, so the topic has to keep their messages again.
        self.copied_end = min([self.copied_end, *offsets[:1]])

        # Move the kept facts back, such as from `dead_priorities` to `priorities`.
        for job_list, counterpart in self.buried_counterparts:
            job_list.add(counterpart.pop(offsets))
        for job_list in (*self.buried.values(), *self._failure_facts):
            job_list.remove(offsets)

        ready = Columns()
        ready.append_run(offsets, time_ms)
        self.ready.add(ready)
        # All have been made ready above, and the jobs with conditions now move on to the gate.
        if self.conditional.count:
            with_conditions = self.conditional.get_many(offsets).offsets
            self.gated.add(self.ready.pop(with_conditions))

    def forget_buried(self, start: int) -> None:
        """For a seek to the offset `start`, forget the buried jobs from there on, whose messages will be read again.

        This also removes the facts that only failed and buried jobs have. Call `forget_waiting` afterwards, which
        removes the other facts of jobs that are gone.
        """
        for job_list in (*self.buried.values(), *self.facts_lasting(Lifetime.WHILE_FAILED, Lifetime.BURIED)):
            job_list.remove_range(start)

    def forget_waiting(self, start: int, end: int) -> None:
        """For a purge or a seek, drop the waiting jobs in `[start, end)`, and the facts of the jobs that are gone."""
        for waiting in self.waiting:
            waiting.remove_range(start, end)

        # Only waiting, running and failed jobs have these facts. The last two kinds of job stay, so their facts are
        # taken out, and put back after the range has been removed.
        staying = sorted([*self.running, *self.failed])
        for fact in (*self.revived.values(), *self.facts_lasting(*_UNTIL_FAILED_OR_BURIED)):
            kept = fact.pop(staying if fact.count else ())  # the condition only saves work
            fact.remove_range(start, end)
            fact.add(kept)
        # Buried jobs have these facts too, so each job is checked. A job without a state is gone.
        for fact in self.facts_lasting(Lifetime.UNTIL_FINISHED):
            fact.remove([offset for offset in fact.offsets_in(start, end) if self.state_of(offset) is None])

    def locks(self) -> list[Lock]:
        """The locks of the running jobs, each only once."""
        return list(dict.fromkeys(self.running.values()))

    # -- moves that are not stored, because they follow from the time and from the messages ----------------------------

    def make_due_ready(self, now_ms: int) -> int:
        """Make some of the due jobs in `delayed` ready, and return how many, which may be 0.

        Call this only while `delayed.wake_ms()` is not after `now_ms`.
        """
        due = self.delayed.pop_due(now_ms)
        self.ready.add(due)
        return len(due.offsets)

    def note_unsent(self, count: int) -> None:
        """Note that `count` jobs of a new lock are ready again, since the response had no room for them.

        The next take from the most urgent level then gets at most `count` jobs, if that level has jobs that take turns.
        Otherwise later turns could push the same jobs out of each response.
        """
        if count and isinstance(self.ready, RankedList) and self.ready.count:
            _, level = self.ready.top()
            level.unsent_count = count

    def block(self, offsets: Iterable[int]) -> bool:
        """Move the ready jobs among `offsets` to `blocked`, to wait for their keys. Returns whether there were any."""
        blocked = self.ready.pop(offsets)
        self.blocked.add(blocked)
        return bool(blocked.offsets)

    def unblock(self, offsets: Iterable[int]) -> None:
        """Make the blocked jobs among `offsets` ready."""
        self.ready.add(self.blocked.pop(offsets))

    def unblock_one(self, offset: int) -> None:
        """Make one job ready if it is blocked. This is quicker than `unblock`."""
        if (entry := self.blocked.pop_one(offset)) is not None:
            self.ready.put(*entry)

    def pace(self, offset: int) -> None:
        """Move a ready job to `paced`."""
        self.paced.add(self.ready.pop([offset]))

    def unpace(self, offset: int) -> None:
        """Make a paced job ready."""
        self.ready.add(self.paced.pop([offset]))

    def park(self, key: ParkingKey, offsets: list[int]) -> list[int]:
        """Move the ready jobs among `offsets` to the parked jobs with this key, and return their offsets.

        With `key.is_gated`, the jobs have given up their places in their limits, and are taken from `gated` instead.
        """
        if key not in self.parked:
            self.parked[key] = RankedList(JobList(), self)  # empty, and sorted by this partition's facts
        source = self.gated if key.is_gated else self.ready
        jobs = source.pop(offsets)
        self.parked[key].add(jobs)
        return jobs.offsets.tolist()

    def unpark(self, key: ParkingKey, offsets: list[int]) -> None:
        """Return jobs that are parked with this key to where `park` has taken them from."""
        target = self.gated if key.is_gated else self.ready
        target.add(self.parked[key].pop(offsets))

    def set_aside(self, offsets: list[int]) -> None:
        """Move these ready or blocked jobs to `unreadable`, since their messages cannot be read."""
        self.unreadable.add(self.ready.pop(offsets))
        self.unreadable.add(self.blocked.pop(offsets))

    def take_back(self, offsets: Range) -> list[int]:
        """Make the jobs of a range ready that were set aside, and return them."""
        back = self.unreadable.pop_range(*offsets)
        self.ready.add(back)
        return back.offsets.tolist()

    def relocate_letters(self, offsets: list[int], old: Destination, new: Destination) -> None:
        """Mark these jobs' dead letters as lost, or as found again, by moving them from destination `old` to `new`.

        A letter is *lost* if it is missing although nobody has deleted it. Such letters are listed under a copy of
        their destination that `Destination.lost` makes, which is either `old` or `new`.
        """
        for by_destination in (self.buried, self.revived):
            if old not in by_destination:  # indexing would add an empty list
                continue
            moved = by_destination[old].pop(offsets)
            if moved.offsets:
                by_destination[new].add(moved)
