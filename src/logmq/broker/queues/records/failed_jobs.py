"""The cause, the release and the time of each job that is failed now, at 18 bytes a job. This is not stored.

The queue knows which jobs are dead, but not why. That comes from their records, or from their dead letters once the
records have expired. A job can also fail without becoming dead, as Celery's do. It then counts as long as its record.
"""

from __future__ import annotations

import asyncio
from collections import Counter
from collections.abc import AsyncIterator, Iterable
from itertools import count, islice
from typing import NamedTuple

from logmq.broker.queues.core.queue import JOBS_PER_STEP, Queue
from logmq.broker.queues.letters.dead_letters import DeadLetters, reason_in
from logmq.broker.queues.state.changes import Failed
from logmq.broker.queues.state.job_list import NEVER, Entry, JobList
from logmq.broker.queues.storing.stored_ends import StoredEnd
from logmq.limits import QUEUE_FAILURE_KINDS_MAX, TASK_FAILURE_KINDS_MAX
from logmq.runtime.turns import in_turns
from logmq.wire.failure_causes import Cause, cause_of
from logmq.wire.job_records import identity_of
from logmq.wire.jobs import OTHER_TASKS, JobId

_DESCRIBED_PER_TURN = 50


class Kind(NamedTuple):
    """What many failures have in common."""

    cause: Cause
    release: str | None


_OTHER_ERRORS = "too many different errors"


class Tally(NamedTuple):
    """Some failed jobs of one kind. `last` is the one that failed last."""

    kind: Kind
    size: int
    are_dead: bool
    first_ms: int
    last_ms: int
    last: JobId


class FailedJobs:
    """The failed jobs of one queue. Not thread-safe."""

    def __init__(self, queue: Queue, dead_letters: DeadLetters) -> None:
        self.lock = asyncio.Lock()
        """Held by whoever calls `add_earlier`, `match_queue` or `tidy`."""
        self.has_matched_queue = False
        """Whether `match_queue` has ever come to its end."""
        self._queue = queue
        self._dead_letters = dead_letters
        self._dead: dict[int, JobList] = {}
        self._finished: dict[int, JobList] = {}
        """By partition. A job's value is the time of its failure, and its attempts are the number of its kind."""
        self._numbers: dict[Kind, int] = {}
        self._kinds: dict[int, Kind] = {}
        self._kind_counts = Counter[tuple[str | None, str | None]]()
        """By task and release."""
        queue.owner.after(Failed, self._forget_earlier_failures)

    def get(self, id: JobId) -> tuple[Kind, int] | None:
        """The kind and the time of a dead job's failure, if they are known yet."""
        jobs = self._dead.get(id.partition)
        entry = None if jobs is None else jobs.get(id.offset)
        return None if entry is None else (self._kinds[entry[2]], entry[1])

    # -- records -------------------------------------------------------------------------------------------------------

    def add(self, ends: Iterable[StoredEnd]) -> None:
        """Note the failures among the latest records."""
        for end in ends:
            if (record := end.record) is not None and record.outcome == "failed":
                is_finished = end.is_reported or self._dead_letters.topic_name() is None
                if is_finished or self._failure_of(*end.id):  # otherwise it has been retried or cancelled since
                    kind = Kind(cause_of(record.task, record.error or ""), record.release)
                    self._put(self._finished if is_finished else self._dead, end.id, kind, end.time_ms)

    def add_earlier(self, ends: Iterable[StoredEnd]) -> None:
        """The same for records that later ones may have replaced."""
        self.add(end for end in ends if (known := self.get(end.id)) is None or known[1] <= end.time_ms)

    def _put(self, lists: dict[int, JobList], id: JobId, kind: Kind, time_ms: int) -> None:
        kind = self._within_limits(kind)
        if (number := self._numbers.get(kind)) is None:
            self._kind_counts[kind.cause.task, kind.release] += 1
            number = self._numbers[kind] = next(one for one in count() if one not in self._kinds)
            self._kinds[number] = kind
        if (jobs := lists.get(id.partition)) is None:
            jobs = lists[id.partition] = JobList()
        jobs.pop_one(id.offset)
        jobs.put(id.offset, time_ms, number)

    def _within_limits(self, kind: Kind) -> Kind:
        """The kind under which a failure is kept. Its cause is given up first, and its release last."""
        task, release = kind.cause.task, kind.release
        has_own_share = self._kind_counts[task, release] < TASK_FAILURE_KINDS_MAX
        if kind in self._numbers or (has_own_share and len(self._numbers) < QUEUE_FAILURE_KINDS_MAX):
            return kind
        for share, name in enumerate((task, OTHER_TASKS), 2):
            broader = Kind(cause_of(name, _OTHER_ERRORS), release)
            if broader in self._numbers or len(self._numbers) < share * QUEUE_FAILURE_KINDS_MAX:
                return broader
        return Kind(cause_of(OTHER_TASKS, _OTHER_ERRORS), None)

    def _forget_earlier_failures(self, change: Failed) -> None:
        if (jobs := self._dead.get(change.partition)) is not None:
            jobs.remove(sorted(change.failures))

    # -- the queue's state ---------------------------------------------------------------------------------------------

    async def match_queue(self) -> None:
        """Forget the jobs that are no longer dead, and look up those that have no record. Raises: Unavailable."""
        async for index, unknown in self._compare():
            for start in range(0, len(unknown), _DESCRIBED_PER_TURN):
                await self._describe(index, unknown[start : start + _DESCRIBED_PER_TURN])
                await asyncio.sleep(0)
        self.has_matched_queue = True

    async def _compare(self) -> AsyncIterator[tuple[int, list[int]]]:
        """Drop the jobs that are no longer dead, in steps, and yield the dead ones that are missing."""
        for index, state in list(self._queue.state.partitions.items()):
            known = self._dead.setdefault(index, JobList())
            start = 0
            while start < NEVER and (known.count or state.dead_count):
                lists = [known, *state.dead.values()]
                offsets = [one.offsets_in(start, NEVER, JOBS_PER_STEP) for one in lists]
                end = min([some[-1] + 1 for some in offsets if len(some) == JOBS_PER_STEP], default=NEVER)
                have, *buried = [set(one.offsets_in(start, end)) for one in lists]
                dead = {offset for offset in state.failed if start <= offset < end}.union(*buried)

                known.remove(sorted(have - dead))
                yield index, sorted(dead - have)
                start = end
                await asyncio.sleep(0)

    async def _describe(self, index: int, offsets: list[int]) -> None:
        """Note why these jobs are dead. Only a record has the release."""
        state = self._queue.state.partitions[index]
        before = [self._failure_of(index, offset) for offset in offsets]
        letters = await self._dead_letters.lookup.letters_of_dead(index, offsets)
        tasks = {offset: identity_of(letter).task for offset, letter in letters.items() if letter.value}
        async for offset, message in self._dead_letters.each_message(index, sorted({*offsets} - tasks.keys())):
            tasks[offset] = identity_of(message).task

        for offset, failure in zip(offsets, before, strict=True):
            id = JobId(index, offset)
            if not failure or failure != self._failure_of(index, offset) or self.get(id) is not None:
                continue  # it has moved on during the reads
            error, time_ms = "", 0
            if offset in state.failed:
                _, error, time_ms = state.failed[offset]
            elif offset in letters:
                error, time_ms = reason_in(letters[offset]), letters[offset].timestamp_ms
            self._put(self._dead, id, Kind(cause_of(tasks.get(offset), error), None), time_ms)

    def _failure_of(self, index: int, offset: int) -> object:
        """Something that changes when a job fails again, and is false if it is not dead."""
        state = self._queue.state.partitions[index]
        return state.failed.get(offset) or [one for letters in state.dead.values() if (one := letters.get(offset))]

    async def tidy(self, expired_ms: int) -> None:
        """Forget the jobs that no longer count, and the kinds that only they had."""
        async for _ in self._compare():
            pass
        for jobs in list(self._finished.values()):
            async for entries in _in_steps(jobs):
                jobs.remove([offset for offset, time_ms, _ in entries if time_ms <= expired_ms])

        used: set[int] = set()
        for jobs in [*self._dead.values(), *self._finished.values()]:
            async for entries in _in_steps(jobs):
                used.update([number for _, _, number in entries])
        for number in self._kinds.keys() - used:
            del self._numbers[self._kinds.pop(number)]
        self._kind_counts = Counter((kind.cause.task, kind.release) for kind in self._numbers)

    # -- counting ------------------------------------------------------------------------------------------------------

    async def tallies(self, since_ms: int, expired_ms: int) -> AsyncIterator[Tally]:
        """The jobs that have failed from a time on. A kind can have several tallies."""
        for index, jobs in list(self._dead.items()):
            async for entries in _in_steps(jobs):
                async for tally in in_turns(self._tallies(index, entries, since_ms, are_dead=True)):
                    yield tally

        since_ms = max(since_ms, expired_ms + 1)
        for index, jobs in list(self._finished.items()):
            dead = self._dead.get(index, JobList())
            async for entries in _in_steps(jobs):
                also_dead = set(dead.offsets_in(entries[0][0], entries[-1][0] + 1))
                others = [entry for entry in entries if entry[0] not in also_dead]
                async for tally in in_turns(self._tallies(index, others, since_ms, are_dead=False)):
                    yield tally

    def _tallies(self, index: int, entries: list[Entry], since_ms: int, *, are_dead: bool) -> list[Tally]:
        by_number: dict[int, list[tuple[int, int]]] = {}
        for offset, time_ms, number in entries:
            if time_ms >= since_ms:
                by_number.setdefault(number, []).append((time_ms, offset))

        tallies = []
        for number, jobs in by_number.items():
            first_ms, _ = min(jobs)
            last_ms, last = max(jobs)
            tallies.append(Tally(self._kinds[number], len(jobs), are_dead, first_ms, last_ms, JobId(index, last)))
        return tallies


async def _in_steps(jobs: JobList) -> AsyncIterator[list[Entry]]:
    """The entries of a list that may change between two steps."""
    start = 0
    while entries := list(islice(jobs.entries(start), JOBS_PER_STEP)):
        yield entries
        start = entries[-1][0] + 1
        await asyncio.sleep(0)
