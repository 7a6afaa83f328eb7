"""The cause, the release and the time of each job that is retrying or failed now, at 18 bytes a job.

They are stored in the queue's state, which forgets them when the job moves on. They come from the job's record, or
else from its dead letter. A job can also fail without staying in its queue, as Celery's do. It then counts as long as
its record.

A failure's *cause* is its task, exception and place in the code. Its *chain* also has the exceptions that led to that
exception. A *kind* is one chain in one release of the workers' code, and each job stores only the number of its kind. A
job's *fate* is `retrying`, `dead` if the queue holds the job as failed, or `finished` if the job has left the queue.
A partition has a list for each fate, such as `dead_kinds`, in which the value of a job is the time of its failure.
`failure_kinds` has those three lists by their fates.
"""

import asyncio
from collections import Counter, defaultdict
from collections.abc import AsyncIterator, Iterable, Sequence
from functools import lru_cache
from itertools import count, filterfalse, islice
from typing import NamedTuple

from msgspec.structs import replace

from logmq.broker.queues.core.queue import Queue
from logmq.broker.queues.core.steps import JOBS_PER_STEP
from logmq.broker.queues.letters.dead_letters import DeadLetters, reason_in
from logmq.broker.queues.state.fact_lists import LastFailure, LastFailures
from logmq.broker.queues.state.job_list import NEVER, Columns
from logmq.broker.queues.state.partition_state import PartitionState
from logmq.broker.queues.state.summary import Fate, Kind, SummaryUpdate
from logmq.broker.queues.storing.stored_ends import StoredEnd
from logmq.limits import FAILURE_KINDS_KEPT_MS, QUEUE_FAILURE_KINDS_MAX, TASK_FAILURE_KINDS_MAX
from logmq.runtime.turns import in_turns
from logmq.wire.failure_causes import Cause, Chain, cause_of, chain_of
from logmq.wire.job_records import identity_of, is_snooze
from logmq.wire.jobs import OTHER_TASKS, JobId

_DESCRIBED_PER_TURN = 50
_CHAINS_SHARE = 0.8
_UNUSED_SHARE = 0.5
"""Beyond these shares of a limit on kinds, new chains are not told apart, and the kinds that no job has are deleted."""
_OTHER_ERRORS = "too many different errors"


class _Failure(NamedTuple):
    """A failed attempt. `fate` is None if its job has moved on since."""

    id: JobId
    fate: Fate | None
    time_ms: int
    task: str | None
    error: str
    release: str | None


class Tally(NamedTuple):
    """Some jobs of one kind. `last` is the one that failed last."""

    kind: Kind
    size: int
    """How many jobs."""
    fate: Fate
    first_ms: int
    last_ms: int
    last: JobId


class FailedJobs:
    """The retrying and failed jobs of one queue. Not thread-safe."""

    def __init__(self, queue: Queue, dead_letters: DeadLetters) -> None:
        self.lock = asyncio.Lock()
        """Held by whoever adds earlier records, or calls `match_queue` or `tidy`."""
        self.has_matched_queue = False
        """Whether `match_queue` has come to its end since the queue was loaded."""

        self._queue = queue
        self._dead_letters = dead_letters
        self._partitions = queue.state.partitions
        self._kinds = queue.state.summary.kinds
        """The stored kinds by their numbers. They change only through `update_summary`."""
        self._examples: dict[int, JobId] = {}
        """By the number of a kind, a job that had it at the last search. That spares `tidy` further searches."""
        self._index_kinds()

    def _index_kinds(self) -> None:
        """Build the tables by which the number of a kind is found, and the kinds of a task are counted."""
        self._numbers = {(kind.chain.id, kind.release): number for number, kind in self._kinds.items()}
        self._kind_counts = Counter((kind.cause.task, kind.release) for kind in self._kinds.values())
        self._free_numbers = filterfalse(self._kinds.__contains__, count())

    def get(self, id: JobId) -> tuple[Kind, int] | None:
        """The kind and the time of the last failure of a failed or retrying job, if they are known yet."""
        jobs = self._partitions[id.partition]
        last = jobs.dead_kinds.of(id.offset) or jobs.retrying_kinds.of(id.offset)
        return None if last is None else (self._kinds[last.kind_number], last.time_ms)

    def _last_failure_ms(self, id: JobId) -> int | None:
        """The time of the last failure of a failed or retrying job, if its kind is known yet."""
        if (known := self.get(id)) is None:
            return None
        _, time_ms = known
        return time_ms

    # -- records -------------------------------------------------------------------------------------------------------

    def add(self, ends: Sequence[StoredEnd], *, are_earlier: bool = False) -> list[str | None]:
        """Note the failures among these records. Returns the chain's id for each record, or None if it is no failure.

        Adding a record twice does no harm. With `are_earlier`, the records may be older than those already added, and a
        job whose known failure is later keeps that failure.
        """
        failures = {}
        for position, end in enumerate(ends):
            record = end.record
            if record is None or record.outcome not in {"failed", "retried"}:
                continue
            if end.is_reported and is_snooze(record):  # a run that has only put itself off is no failure
                continue

            known_ms = self._last_failure_ms(end.id) if are_earlier else None
            is_replaced = known_ms is not None and known_ms > end.time_ms
            # A lost prefetch or a failed batch has used no attempt, so its job keeps the kind that it has.
            fate = None if is_replaced or end.is_lost_prefetch else self._fate_after(end)
            failures[position] = _Failure(end.id, fate, end.time_ms, record.task, record.error or "", record.release)

        chain_ids = dict(zip(failures, self._put(failures.values()), strict=True))
        return list(map(chain_ids.get, range(len(ends))))

    def _fate_after(self, end: StoredEnd) -> Fate | None:
        """What has become of the job whose failed attempt this is; None if the job has moved on since."""
        index, offset = end.id
        if end.outcome == "retried":
            return "retrying" if self._partitions[index].is_retrying(offset) else None
        # A job leaves its queue if it was acknowledged before its run, or if the queue has no dead-letter topic.
        if end.is_reported or self._dead_letters.topic_name() is None:
            return "finished"
        return "dead" if self._failure_of(index, offset) else None

    def _put(self, failures: Iterable[_Failure]) -> list[str]:
        """Store the kinds of these failures with one change, and return the id of each failure's chain.

        The job of a failure gets that kind, unless the job has moved on.
        """
        kinds: dict[int, Kind] = {}
        entries = defaultdict[tuple[int, Fate], dict[int, LastFailure]](dict)
        chain_ids = []
        for failure in failures:
            id, time_ms = failure.id, failure.time_ms
            cause, chain, release = self._within_limits(failure)
            kind = Kind(cause, chain, release, first_ms=time_ms, last_ms=time_ms, last=id)
            number = self._number_of(kind)
            known = kinds.get(number) or self._kinds.get(number, kind)
            kinds[number] = _seen_again(known, id, time_ms)
            chain_ids.append(kind.chain.id)
            if failure.fate is not None:
                entries[id.partition, failure.fate][id.offset] = LastFailure(id.offset, time_ms, number)

        if kinds:
            jobs = [(index, fate, Columns.of(sorted(some.values())).pack()) for (index, fate), some in entries.items()]
            self._queue.update_summary(SummaryUpdate(kinds=list(kinds.items()), jobs=jobs))
        return chain_ids

    def _number_of(self, kind: Kind) -> int:
        """The number of a kind. A new kind gets a free number."""
        key = kind.chain.id, kind.release
        if key not in self._numbers:
            self._numbers[key] = next(self._free_numbers)
            self._kind_counts[kind.cause.task, kind.release] += 1
        return self._numbers[key]

    def _within_limits(self, failure: _Failure) -> tuple[Cause, Chain, str | None]:
        """The cause, the chain and the release under which a failure is stored.

        The number of kinds is limited. A failure that would need a new kind loses detail as the limit is approached and
        passed: first its chain, then its cause, then its task, and last its release.
        """
        task, release = failure.task, failure.release
        cause, chain = _parsed(task, failure.error)
        if (chain.id, release) in self._numbers:
            return cause, chain, release

        used_share = self._used_share(task, release)
        if chain.links and used_share >= _CHAINS_SHARE:
            chain = chain_of(cause, "")  # a chain with nothing but the cause
        if used_share < 1 or (chain.id, release) in self._numbers:
            return cause, chain, release

        # The limit is reached. The failure counts as one of its task's other errors, up to twice the limit, and then as
        # one of the other tasks' errors, up to three times the limit.
        for name, factor in ((task, 2), (OTHER_TASKS, 3)):
            cause, chain = _parsed(name, _OTHER_ERRORS)
            if (chain.id, release) in self._numbers or len(self._numbers) < factor * QUEUE_FAILURE_KINDS_MAX:
                return cause, chain, release
        return cause, chain, None

    def _used_share(self, task: str | None, release: str | None) -> float:
        """The used share of the limit on kinds for this task and release, or of the queue's limit if that is higher."""
        of_task = self._kind_counts[task, release] / TASK_FAILURE_KINDS_MAX
        return max(of_task, len(self._numbers) / QUEUE_FAILURE_KINDS_MAX)

    # -- the queue's state ---------------------------------------------------------------------------------------------

    async def match_queue(self) -> None:
        """Give a kind to each failed job that has got none from a record. Raises: Unavailable."""
        async for index, unknown in self._unexplained():
            for start in range(0, len(unknown), _DESCRIBED_PER_TURN):
                await self._describe(index, unknown[start : start + _DESCRIBED_PER_TURN])
                await asyncio.sleep(0)
        self.has_matched_queue = True

    async def _unexplained(self) -> AsyncIterator[tuple[int, list[int]]]:
        """Yield the failed jobs without a kind in steps, each step as the index of a partition and offsets.

        A job whose letter was unreadable has a kind with the time 0. The first search after a load yields such jobs
        too, so that their letters are tried once more.
        """
        time_min_ms = 0 if self.has_matched_queue else 1
        for index, state in list(self._partitions.items()):
            known = state.dead_kinds
            if known.count == state.failed_count and known.lowest_value() >= time_min_ms:  # each failed job has a kind
                continue
            start = 0
            while start < NEVER:
                end = _end_of_step(state, start)
                buried = [one.offsets_in(start, end) for one in state.buried.values()]
                failed = {offset for offset in state.failed if start <= offset < end}.union(*buried)
                times_ms = known.values_in(start, end)
                explained = {offset for offset, time_ms in times_ms.items() if time_ms >= time_min_ms}

                yield index, sorted(failed - explained)
                start = end
                await asyncio.sleep(0)

    async def _describe(self, index: int, offsets: list[int]) -> None:
        """Note why these jobs have failed, from their letters or messages. Only a record would have the release."""
        state = self._queue.state.partitions[index]
        # Note each job's present failure, to tell after the reads whether the job has moved on.
        before = [self._failure_of(index, offset) for offset in offsets]
        letters = await self._dead_letters.lookup.letters_of_buried(index, offsets)
        # A letter without a value has no copy of its message, so that message is read instead.
        tasks = {offset: identity_of(letter).task for offset, letter in letters.items() if letter.value}
        async for offset, message in self._dead_letters.each_message(index, sorted({*offsets} - tasks.keys())):
            tasks[offset] = identity_of(message).task

        failures = []
        for offset, failure in zip(offsets, before, strict=True):
            id = JobId(index, offset)
            known_ms = self._last_failure_ms(id)
            is_explained = known_ms is not None and known_ms > 0
            has_moved_on = not failure or failure != self._failure_of(index, offset)
            if has_moved_on or is_explained:  # either can happen during the reads
                continue

            # These values stay if the job's letter cannot be read. `_unexplained` knows such a job by the time 0.
            error, time_ms = "", 0
            if offset in state.failed:
                _, error, time_ms = state.failed[offset]
            elif offset in letters:
                error = reason_in(letters[offset])
                time_ms = letters[offset].timestamp_ms
            failures.append(_Failure(id, "dead", time_ms, tasks.get(offset), error, None))
        self._put(failures)

    def _failure_of(self, index: int, offset: int) -> object:
        """A value that changes when a job fails again, and is false unless the job is failed now."""
        state = self._queue.state.partitions[index]
        if offset in state.failed:
            return state.failed[offset]
        entries = [letters.get(offset) for letters in state.buried.values()]
        return [entry for entry in entries if entry is not None]

    async def tidy(self, expired_ms: int) -> None:
        """Forget the finished jobs that have failed at or before `expired_ms`, and the old kinds that no job has."""
        for index in list(self._partitions):
            await self._forget_finished(index, expired_ms)

        deletable = {number for number, kind in self._kinds.items() if self._may_delete(kind)}
        self._delete_old_kinds(await self._unused_among(deletable))

    async def _forget_finished(self, index: int, expired_ms: int) -> None:
        """Forget the finished jobs of a partition that have failed at or before `expired_ms`.

        Those mostly have the lowest offsets, and the jobs after the last of them are not looked at.
        """
        jobs = self._partitions[index].finished_kinds
        start = 0
        while jobs.lowest_value_from(start) <= expired_ms:
            failures = list(islice(jobs.failures(start), JOBS_PER_STEP))
            if expired := [one.offset for one in failures if one.time_ms <= expired_ms]:
                self._queue.update_summary(SummaryUpdate(expired=[(index, expired)]))
            start = failures[-1].offset + 1
            await asyncio.sleep(0)

    def _may_delete(self, kind: Kind) -> bool:
        """Whether a kind is to be deleted once no job has it: if it is old, or if kinds take up too much of a limit."""
        is_old = kind.last_ms <= self._queue.context.clock.now_ms() - FAILURE_KINDS_KEPT_MS
        return is_old or self._used_share(kind.cause.task, kind.release) > _UNUSED_SHARE

    async def _unused_among(self, numbers: set[int]) -> set[int]:
        """Select the kinds that no job has. The jobs are searched only for kinds whose example has moved on."""
        unused = {number for number in numbers if not self._has_example(number)}
        for index, state in list(self._partitions.items()):
            for jobs in state.failure_kinds.values():
                start = 0
                while unused and (failures := list(islice(jobs.failures(start), JOBS_PER_STEP))):
                    found = {one.kind_number: one.offset for one in failures if one.kind_number in unused}
                    self._examples |= {number: JobId(index, offset) for number, offset in found.items()}
                    unused -= found.keys()
                    start = failures[-1].offset + 1
                    await asyncio.sleep(0)
        return unused

    def _has_example(self, number: int) -> bool:
        """Whether a kind's example still has that kind. The first example is the last job that has failed so."""
        index, offset = self._examples.get(number, self._kinds[number].last)
        state = self._partitions.get(index)
        if state is None:
            return False
        failures = [jobs.of(offset) for jobs in state.failure_kinds.values()]
        return any(one is not None and one.kind_number == number for one in failures)

    def _delete_old_kinds(self, unused: set[int]) -> None:
        """Delete those of these unused kinds that are old or take up too much of a limit, the oldest first."""
        changed: dict[int, Kind | None] = {}  # by number; None deletes a kind
        first_ms: dict[str, int] = {}  # by chain, the first failure among its deleted kinds
        for number in sorted(unused, key=lambda number: self._kinds[number].last_ms):
            kind = self._kinds[number]
            if self._may_delete(kind):  # each deletion makes room, so this may no longer hold
                changed[number] = None
                self._examples.pop(number, None)
                first_ms[kind.chain.id] = min(kind.first_ms, first_ms.get(kind.chain.id, NEVER))
                del self._numbers[kind.chain.id, kind.release]
                self._kind_counts[kind.cause.task, kind.release] -= 1

        # The same chain in another release must not look new once its older kind is gone.
        for number, kind in self._kinds.items():
            if number not in changed and kind.first_ms > first_ms.get(kind.chain.id, NEVER):
                changed[number] = replace(kind, has_older=True)
        if changed:
            self._queue.update_summary(SummaryUpdate(kinds=list(changed.items())))
            self._index_kinds()

    # -- counting ------------------------------------------------------------------------------------------------------

    async def tallies(self, since_ms: int, expired_ms: int) -> AsyncIterator[Tally]:
        """Count the jobs whose last attempts have failed from `since_ms` on, by kind. A kind can have several tallies.

        A finished job counts only if it has failed after `expired_ms`, and the queue does not hold it as failed too.
        """
        for index, state in list(self._partitions.items()):
            for fate, jobs in state.failure_kinds.items():
                async for failures in _in_steps(jobs):
                    counted = failures
                    if fate == "finished":
                        still_failed = set(state.dead_kinds.offsets_in(failures[0].offset, failures[-1].offset + 1))
                        counted = [
                            one for one in failures if one.offset not in still_failed and one.time_ms > expired_ms
                        ]
                    async for tally in in_turns(self._tallies(index, counted, since_ms, fate)):
                        yield tally

    def _tallies(self, index: int, failures: list[LastFailure], since_ms: int, fate: Fate) -> list[Tally]:
        """One tally for each kind among those of these failures that are from `since_ms` on."""
        by_number: dict[int, list[tuple[int, int]]] = {}
        for offset, time_ms, number in failures:
            if time_ms >= since_ms:
                by_number.setdefault(number, []).append((time_ms, offset))

        tallies = []
        for number, jobs in by_number.items():
            first_ms, _ = min(jobs)
            last_ms, last = max(jobs)
            tallies.append(Tally(self._kinds[number], len(jobs), fate, first_ms, last_ms, JobId(index, last)))
        return tallies


@lru_cache(maxsize=100)  # during an outage, most attempts fail with the same text
def _parsed(task: str | None, error: str) -> tuple[Cause, Chain]:
    """The cause and the chain of exceptions in the text of an error."""
    cause = cause_of(task, error)
    return cause, chain_of(cause, error)


def _seen_again(kind: Kind, id: JobId, time_ms: int) -> Kind:
    """A kind after one more failure, which may be older than those that it has had."""
    if time_ms >= kind.last_ms:
        return replace(kind, last_ms=time_ms, last=id)
    return replace(kind, first_ms=min(kind.first_ms, time_ms))


def _end_of_step(state: PartitionState, start: int) -> int:
    """The offset up to which no list of buried jobs has more than one step's worth from `start` on; or NEVER."""
    steps = [one.offsets_in(start, NEVER, JOBS_PER_STEP) for one in state.buried.values()]
    return min([offsets[-1] + 1 for offsets in steps if len(offsets) == JOBS_PER_STEP], default=NEVER)


async def _in_steps(jobs: LastFailures) -> AsyncIterator[list[LastFailure]]:
    """The failures in a list that may change between two steps."""
    start = 0
    while failures := list(islice(jobs.failures(start), JOBS_PER_STEP)):
        yield failures
        start = failures[-1].offset + 1
        await asyncio.sleep(0)
