"""The steps through which each job with conditions passes, in this order:

    dependencies.py            uniqueness.py                        keys_and_places.py
    its parents have ended ->  no equal call waits  -> `cleared` -> it is due, has a key and a place -> `Requeued`
    or it ends as they did     or one is a duplicate                or it waits in line

The two changes store the decisions. A job that has been cleared needs neither its message nor the records of its
parents again, also after a restart.

A new condition needs a header in `logmq.records.job_headers`, a new protocol number, a field of `Job`,
and a module like the three above. All jobs meet in `_clear` once their parents have ended. A step that keeps jobs
waiting also has its part in `remove`, `due_ms`, `advance` and `close`, and in `Gate.follow` and gated_jobs.py.
"""

import asyncio
from collections import defaultdict, deque
from collections.abc import AsyncIterator, Callable
from contextlib import suppress
from functools import cache
from itertools import starmap
from operator import attrgetter

from logmq.broker.queues.core.limit_numbers import LimitNumbers
from logmq.broker.queues.gate.deadlocks import Deadlocks
from logmq.broker.queues.gate.dependencies import Dependencies
from logmq.broker.queues.gate.jobs import Job, Source
from logmq.broker.queues.gate.keys_and_places import KeysAndPlaces
from logmq.broker.queues.gate.uniqueness import Scope, Uniqueness
from logmq.broker.queues.messages.scanning import KeyedRun, Message
from logmq.broker.queues.serving.served import ServedQueue
from logmq.broker.queues.state.changes import FactsSet, Requeued
from logmq.broker.queues.state.fact_lists import ExclusiveKeys, limit_facts
from logmq.broker.queues.state.job_list import NEVER, Columns, pack_run
from logmq.broker.queues.state.values import JobEnd
from logmq.broker.queues.trees.trees import Trees
from logmq.errors import InvalidJobHeader
from logmq.limits import QUEUE_RECHECK_S
from logmq.records.job_headers import Conditions, read_conditions
from logmq.records.job_keys import JobKeys, hash_of_name, keys_of, short_hash
from logmq.records.records import BatchRecord
from logmq.runtime.clock import Clock

_STEP_COUNT = 250
"""Messages that are examined together."""
_STEPS_PER_ROUND = 40
"""Jobs get their keys only after so many steps, since those of other partitions may have been due earlier."""
_LOADED_PER_TURN = 2_000
_DESCRIBED_COUNT_MAX = 20_000
"""Unexamined jobs that are kept as the intake has decoded them, at 500 bytes each. Further ones are read again."""


class GateSteps:
    """What the gate has in memory. After a purge, a seek or the closing of a queue, it is rebuilt as a whole."""

    def __init__(
        self,
        queues: Callable[[], list[ServedQueue]],
        *,
        trees: Trees,
        on_step: Callable[[], None],
        on_due: Callable[[], None],
        numbers: LimitNumbers,
        clock: Clock,
    ) -> None:
        """`queues` returns the group's queues. `on_step` is called whenever jobs may have moved on.

        `on_due` is called when `advance` has work that no change of a queue has caused.
        """
        self._queues = queues
        self._on_step = on_step
        self._numbers = numbers
        self._clock = clock

        # The steps.
        self.dependencies = Dependencies(queues, trees, self._examine_again, on_due, clock)
        self.uniqueness = Uniqueness(self.read_jobs, self.dependencies, clock)
        self.keys_and_places = KeysAndPlaces(numbers, clock)
        self.deadlocks = Deadlocks(self.dependencies, clock)

        # What `_load` finds in the queues' states. Each item of a deque is the jobs for one step, with their source.
        self._is_loaded = False
        self._unknown_holders = deque[tuple[Source, list[int]]]()
        """Jobs that an earlier release has let through the gate without storing their keys."""
        self._unnamed = deque[tuple[Source, list[int]]]()
        """Jobs that release 0.14 has cleared, and whose limits' names are only in their messages."""

        # The jobs that have yet to be examined, which is to read their conditions and hand them to the steps.
        self._unexamined = deque[tuple[Source, list[int]]]()
        self._described: dict[tuple[Source, int], Job] = {}
        """The unexamined jobs whose conditions the intake has decoded, by source and offset."""
        self._described_keys = defaultdict[Source, dict[int, JobKeys]](dict)
        """The unexamined jobs that have only exclusive keys and limits, by offset. They need no `Job`."""
        self._unreadable: list[tuple[Source, list[int]]] = []
        """The jobs whose messages could not be read. They are examined again at `_recheck_ms`."""
        self._recheck_ms = NEVER

    def close(self) -> None:
        """Drop all references to jobs, so that their memory is freed.

        This object is part of reference cycles, which may not be collected for days.
        """
        self._described.clear()
        self._described_keys.clear()
        self.dependencies.close()
        self.uniqueness.close()
        self.keys_and_places = KeysAndPlaces(self._numbers, self._clock)  # an empty one in place of the old
        self.deadlocks.close()

    # -- news ----------------------------------------------------------------------------------------------------------

    def examine(self, source: Source, offsets: list[int]) -> None:
        """Accept jobs that have just been gated or parked, or that have a new due time.

        Jobs that are already cleared go straight to the last step. `advance` checks the conditions of the others.
        """
        cleared = source.jobs.cleared.get_many(offsets).offsets.tolist()
        if cleared:  # they leave their lines, and ask again as what they are now
            self.keys_and_places.withdraw(source, cleared)
            self.keys_and_places.add(source, cleared)
            offsets = sorted(set(offsets).difference(cleared))
        self._unexamined += _in_steps(source, offsets)

    def _examine_again(self, job: Job) -> None:
        """Have the message of a job read again, for the parents that the job does not watch yet."""
        self.examine(job.source, [job.offset])

    def describe(self, source: Source, messages: list[Message], runs: list[KeyedRun]) -> None:
        """Keep the decoded conditions of new jobs until they are examined, so that their messages need no second read.

        A *run* has consecutive jobs that need only exclusive keys and limits here. About `_DESCRIBED_COUNT_MAX` jobs
        of runs are kept at most, and as many of single messages.
        """
        if runs and sum(map(len, self._described_keys.values())) < _DESCRIBED_COUNT_MAX:
            shared_keys_of = cache(keys_of)  # jobs with the same task and conditions share one `JobKeys`
            for run in runs:
                keys = map(shared_keys_of, run.tasks, run.conditions, strict=False)
                self._described_keys[source].update(zip(run.offsets, keys, strict=True))

        for message in messages[: _DESCRIBED_COUNT_MAX - len(self._described)]:
            if message.identity is None:  # the intake has not decoded enough, as for a child, so the message is read
                continue
            offset = message.first_offset
            job = Job.of_parts(source, offset, message.key, message.identity, message.conditions)
            self._described[source, offset] = job

    def remove(self, source: Source, offsets: list[int], outcome: str) -> None:
        """Tell each step that these jobs are about to end with `outcome`.

        The jobs may be parents or children, and may hold unique or exclusive keys.
        """
        self.deadlocks.note_moved_on(source, offsets)
        self.dependencies.remove(source, offsets)
        self.dependencies.watch.note_ended(source, offsets, outcome)
        if source.jobs.cleared.count:  # only cleared jobs have keys
            self.uniqueness.remove(source, offsets, outcome)
            self.keys_and_places.remove(source, offsets)

    @property
    def has_unexamined_jobs(self) -> bool:
        """Whether the messages of some jobs have yet to be read."""
        return not self._is_loaded or bool(self._unexamined)

    def due_ms(self) -> int:
        """Return the time at which `advance` next has work: 0 if it has work now, and NEVER if it has none."""
        if self.has_unexamined_jobs or self._unknown_holders or self._unnamed:
            return 0
        return min(self.dependencies.due_ms(), self.keys_and_places.due_ms(), self._recheck_ms)

    # -- in the background ---------------------------------------------------------------------------------------------

    async def advance(self) -> None:
        """Do one round of the work that is due: examine new jobs, look up parents, and release the jobs that may run.

        After an error, the next call continues the work. Raises: LogMQError.
        """
        if not self._is_loaded:
            await self._load()
        if self._recheck_ms <= self._clock.now_ms():
            self._unexamined += self._unreadable
            self._unreadable = []
            self._recheck_ms = NEVER

        await self._examine_steps(self._unknown_holders, len(self._unknown_holders))
        await self._examine_steps(self._unexamined, _STEPS_PER_ROUND)
        await self._name_limits()
        await self.keys_and_places.start_due()
        self._on_step()
        await self._follow_parents()
        await self.keys_and_places.start_due()  # again, for the children that have just been cleared

    async def _load(self) -> None:
        """Collect all jobs with conditions from the states of the group's queues, before the first round.

        This takes several turns of the event loop, during which the states may change.
        """
        unexamined = []
        sources = [Source(one.queue, index) for one in self._queues() for index in one.queue.state.partitions]
        for source in sources:
            jobs = source.jobs
            start = 0
            while offsets := jobs.conditional.offsets_in(start, NEVER, _LOADED_PER_TURN):
                end = offsets[-1] + 1
                gated = self._load_range(source, start, end, offsets)
                unexamined += _in_steps(source, gated)
                start = end
                await self._end_step()

        self._unexamined.extendleft(reversed(unexamined))  # before those that have arrived meanwhile
        self._is_loaded = True

    def _load_range(self, source: Source, start: int, end: int, offsets: list[int]) -> list[int]:
        """Enter the jobs with conditions in `[start, end)`, which are at `offsets`, into the steps.

        Returns the jobs among them that are at the gate and have yet to be examined.
        """
        jobs = source.jobs
        cleared = jobs.cleared.between(start, end)
        self.uniqueness.add(source, jobs.unique_keys.between(start, end))
        self.keys_and_places.add(source, cleared.offsets.tolist())

        if jobs.limit_names.count < jobs.limit_keys.count:  # release 0.14 did not store the names
            unnamed = set(jobs.limit_keys.offsets_in(start, end)) - set(jobs.limit_names.offsets_in(start, end))
            self._unnamed += _in_steps(source, sorted(unnamed))

        if len(cleared.offsets) >= len(offsets):  # all are cleared
            return []
        uncleared = set(offsets).difference(cleared.offsets)
        gated = uncleared.intersection(jobs.gated.offsets_in(start, end))
        # A job that is neither cleared nor at the gate was let through by an earlier release, and may hold a key.
        self._unknown_holders += _in_steps(source, sorted(uncleared - gated))
        return sorted(gated)

    async def _name_limits(self) -> None:
        """Read and store the names of some limits that lack them, so that overrides apply to their jobs."""
        for _ in range(min(_STEPS_PER_ROUND, len(self._unnamed))):
            source, offsets = self._unnamed[0]
            names = []
            for job in await self.read_jobs(source, offsets):
                if job.keys.limit and source.jobs.limit_keys.get(job.offset):  # it may have ended during the read
                    names.append((job.offset, hash_of_name(job.keys.limit.name), 0))  # this fact has no attempts
            if names:
                queue, index = source
                queue.apply(FactsSet(queue.state.number, index, {"limit_names": Columns.of(sorted(names)).pack()}))

            self._unnamed.popleft()  # only now, so that the next round repeats a read that has failed
            if self._numbers.overrides:  # one of them may apply to these jobs now
                self.keys_and_places.review_limits()
            await self._end_step()

    async def _examine_steps(self, steps: deque[tuple[Source, list[int]]], count: int) -> None:
        """Examine and remove up to `count` lists of jobs at the front of `steps`. A list that fails is not removed."""
        for _ in range(min(count, len(steps))):
            source, offsets = steps[0]
            await self._examine(source, offsets)
            steps.popleft()
            await self._end_step()

    async def _examine(self, source: Source, offsets: list[int]) -> None:
        """Read the conditions of these jobs. Let the jobs with parents wait for those, and clear the other jobs.

        If a job's message cannot be read, the job is examined again after `QUEUE_RECHECK_S`.
        """
        # The intake has described most new jobs, by their keys or in full. Only the other messages have to be read.
        known_keys = self._described_keys[source]
        keys = {offset: known_keys.pop(offset) for offset in offsets if offset in known_keys}
        others = [offset for offset in offsets if offset not in keys]
        described = {offset: job for offset in others if (job := self._described.pop((source, offset), None))}
        others = source.uncleared_among(others)
        without_parents = [described[offset] for offset in others if offset in described]
        unread = [offset for offset in others if offset not in described]

        async for offset, message in self._messages(source, unread):
            if message is None:  # its file is missing or damaged, and may be restored
                self._unreadable.append((source, [offset]))
                self._recheck_ms = min(self._recheck_ms, self._clock.now_ms() + round(QUEUE_RECHECK_S * 1000))
                continue
            conditions = _conditions_of(source, message)
            if conditions is None:  # the job has failed
                continue

            job = Job.of(source, message, conditions)
            if not conditions.after:  # `after` names the parents
                without_parents.append(job)
            elif source.jobs.gated.get(offset):
                await self.dependencies.add(job, conditions.parents(), even_if_failed=conditions.even_if_failed)
            elif source.uncleared_among([offset]):  # it has left the gate, so its parents have ended
                without_parents.append(job)

        without_parents.sort(key=attrgetter("offset"))  # of two equal calls, the first one stays
        originals = await self.uniqueness.originals_for(without_parents)
        self._clear(without_parents, originals)

        # The jobs that are described by their keys have no parents and are not unique, so they are cleared at once.
        uncleared_keys = {offset: keys[offset] for offset in source.uncleared_among(list(keys))}
        self._store_cleared(source, uncleared_keys, unique=Columns())

    async def _follow_parents(self) -> None:
        """Look up the parents whose lookups are due, and end or clear their children according to the answers."""
        dependencies = self.dependencies
        await dependencies.check_deadlines()
        await self._act_on_verdicts()
        for _ in range(dependencies.watch.step_count()):  # each `look_up` handles only some of the parents
            await dependencies.watch.look_up(self._queues())
            await self._act_on_verdicts()
            await self.keys_and_places.start_due()
            await self._end_step()

    async def _act_on_verdicts(self) -> None:
        """Apply the verdicts on parents that have ended, and clear the children that wait for no more parents."""
        dependencies = self.dependencies
        await dependencies.apply_verdicts()
        while children := dependencies.passed[:_STEP_COUNT]:  # `passed` has the children whose parents have all ended
            originals = await self.uniqueness.originals_for([child.job for child in children])
            del dependencies.passed[: len(children)]  # only now, so that they are not lost if that read fails
            # `release` refuses a child if a parent was retried, or a tree has changed, since its verdict.
            jobs = [child.job for child in children if dependencies.release(child)]
            for job in jobs:
                self.deadlocks.note_moved_on(job.source, [job.offset])
            self._clear(jobs, originals)
            if dependencies.passed:
                await self._end_step()

    def _clear(self, jobs: list[Job], originals: dict[Scope, Job]) -> None:
        """Merge the duplicates among jobs that wait for no parents, and store the remaining jobs as cleared.

        The cleared jobs go on to the last step. `originals` is the result of `Uniqueness.originals_for`.
        """
        mergeable = self.uniqueness.merge(jobs, originals)
        by_source = defaultdict[Source, dict[int, Job]](dict)
        for job in jobs:
            by_source[job.source][job.offset] = job

        for source, by_offset in by_source.items():
            # The duplicates have just ended, and are left out here.
            staying = [by_offset[offset] for offset in source.uncleared_among(sorted(by_offset))]
            unique = [(job.offset, short_hash(job.call), 0) for job in staying if job.call and job in mergeable]
            self._store_cleared(source, {job.offset: job.keys for job in staying}, Columns.of(unique))

            # An empty `JobKeys` stands for neither an exclusive key nor a limit.
            children_with_keys = [job.offset for job in staying if job.has_parents and job.keys != JobKeys()]
            self._count_as_due_now(source, children_with_keys)

    def _store_cleared(self, source: Source, keys: dict[int, JobKeys], unique: Columns) -> None:
        """Store jobs as cleared, and pass them on to the last step.

        `keys` has all the jobs, by their ascending offsets. `unique` has their rows for `PartitionState.unique_keys`.
        """
        if not keys:
            return
        limits = [(offset, one.limit) for offset, one in keys.items() if one.limit is not None]
        facts = {
            **limit_facts(limits),
            "cleared": Columns.of(starmap(ExclusiveKeys.entry, keys.items())),
            "unique_keys": unique,
        }

        queue, index = source
        queue.apply(FactsSet(queue.state.number, index, {name: jobs.pack() for name, jobs in facts.items()}))
        self.uniqueness.add(source, unique)
        self.keys_and_places.add(source, list(keys))

    def _count_as_due_now(self, source: Source, offsets: list[int]) -> None:
        """Move the due times of these gated jobs up to the present, if those times have passed.

        A job that has waited for its parents then joins the line for its key or place at the end.
        """
        queue, index = source
        now_ms = self._clock.now_ms()
        gated = source.jobs.gated.get_many(offsets).entries()
        overdue = [offset for offset, due_ms, _ in gated if due_ms < now_ms]
        if overdue:
            queue.apply(Requeued(queue.state.number, index, pack_run(overdue, now_ms), is_delayed=True, is_gated=True))

    async def _end_step(self) -> None:
        """Announce that jobs may have moved on, and let other tasks of the event loop run."""
        self._on_step()
        await asyncio.sleep(0)

    # -- reading messages ----------------------------------------------------------------------------------------------

    async def read_jobs(self, source: Source, offsets: list[int]) -> list[Job]:
        """Read the messages of these jobs, and return a `Job` for each message that is readable and valid.

        Raises: Unavailable.
        """
        jobs = []
        async for _, message in self._messages(source, offsets):
            # A job with invalid conditions is left out. The due time 0 matters only for an expiry, which `Job` lacks.
            with suppress(InvalidJobHeader):
                if message is not None:
                    jobs.append(Job.of(source, message, read_conditions(message.headers, 0)))
        return jobs

    async def _messages(self, source: Source, offsets: list[int]) -> AsyncIterator[tuple[int, BatchRecord | None]]:
        """Yield each offset with its job's message and computed headers, or with None if the message cannot be read.

        Nothing is yielded if the source's queue is no longer open.
        """
        served = next((one for one in self._queues() if one.queue is source.queue), None)
        if served is None:
            return
        async for offset, message in served.dead_letters.each_message(source.partition, offsets):
            if message is None:
                yield offset, None
            else:
                yield offset, source.jobs.computed_headers.added_to(message)


def _conditions_of(source: Source, message: BatchRecord) -> Conditions | None:
    """Decode the conditions in a message's headers. If they are invalid, fail the job and return None.

    Invalid conditions get this far only if the topic's files were replaced.
    """
    try:
        return read_conditions(message.headers, 0)  # the due time matters only for an expiry, which the gate ignores
    except InvalidJobHeader as error:
        if source.uncleared_among([message.offset]):  # otherwise it has ended or moved on during the read
            source.queue.outcomes.end_unstarted(JobEnd(source.partition, [message.offset], "failed", error=str(error)))
        return None


def _in_steps(source: Source, offsets: list[int]) -> list[tuple[Source, list[int]]]:
    """Split offsets into lists of at most `_STEP_COUNT`, each paired with the source."""
    return [(source, offsets[at : at + _STEP_COUNT]) for at in range(0, len(offsets), _STEP_COUNT)]
