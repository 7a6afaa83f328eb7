"""Holds back the jobs of a group that have to wait for other jobs.

All queues of a group have one coordinator and one log, so this needs no locks and no agreement between brokers. This
module listens to the queues and watches the time; conditions.py has the steps through which each job passes.
"""

import asyncio
from collections.abc import Callable, Iterable, Iterator, Mapping
from contextlib import contextmanager, suppress
from functools import partial
from itertools import islice

from logmq.broker.queues.core.busy_key import BusyKey
from logmq.broker.queues.core.chores import Chore
from logmq.broker.queues.core.context import QueueContext
from logmq.broker.queues.core.key_rates import KeyRates
from logmq.broker.queues.core.limit_numbers import LimitNumbers
from logmq.broker.queues.core.queue import JOBS_PER_STEP, Queue, QueueGate
from logmq.broker.queues.gate.busy_keys import busiest_keys
from logmq.broker.queues.gate.conditions import GateSteps
from logmq.broker.queues.gate.jobs import Source
from logmq.broker.queues.messages.scanning import KeyedRun, Message
from logmq.broker.queues.serving.served import ServedQueue
from logmq.broker.queues.state.changes import Buried, Failed, Finished, MessagesRead, Purged, Requeued, Sought
from logmq.broker.queues.state.job_list import NEVER, DueList, Entry, JobList, packed_offsets
from logmq.broker.queues.state.partition_state import PartitionState
from logmq.broker.queues.trees.trees import Trees
from logmq.config.groups import LimitOverride
from logmq.errors import LogMQError
from logmq.limits import OPEN_TREES_MAX, QUEUE_CATCH_UP_S, QUEUE_RETRY_S
from logmq.runtime.turns import in_turns
from logmq.wire.jobs import JobId

_STEP_COUNT = 250
_TIMER_MAX_S = 1.0
"""The date may be set, so it is looked at this often while anything depends on it."""
_LENDING_PAUSE_S = 0.0001
"""The pause after a search for jobs that can borrow places, for each of its steps. A step takes a tenth of that."""
_TREE_CHECKS_MAX = 2
"""When the last tree of a job has ended, the job may ask for another check of its earlier trees."""
_PROBLEM = "conditions"


class Gate(QueueGate):
    """The gate of one group. It costs nothing until a job has conditions. Not thread-safe."""

    def __init__(
        self, group: str, queues: Callable[[], list[ServedQueue]], context: QueueContext, on_cancel: Callable[[], None]
    ) -> None:
        """`queues` returns those of the group, or none until all of them have been loaded.

        `on_cancel` is called when running jobs may have been cancelled with their tree.
        """
        problems = context.logs.store.metrics.problems
        self.numbers = LimitNumbers()
        self.rates = KeyRates(self.numbers, context.clock)
        self.trees: Trees | None = None
        """None until the group has a tree, or a job with conditions."""
        self._group = group
        self._all_queues = queues
        self._context = context
        self._on_cancel = on_cancel
        self._clock = context.clock
        self._conditions: GateSteps | None = None
        """None until a job has conditions."""
        self._gathered: dict[Queue, list[tuple[Source, list[int]]]] = {}
        """For each queue within `gathering`, the gated jobs that it has read or retried since then."""
        self._work = Chore(f"checking the conditions of jobs in group {group}", self._run, problems)
        self._resolving = Chore(f"looking for deadlocks in group {group}", self._resolve_deadlocks, problems)
        self._lending = Chore(f"lending the places of blocked jobs in group {group}", self._lend_places, problems)
        self._may_have_lenders = False
        """Whether jobs that key order blocks may hold places."""
        self._is_lending_due = False
        self._timer: asyncio.TimerHandle | None = None
        self._round_count = 0
        self._has_stepped = asyncio.Event()
        self._is_pausing = False
        self._troubled = set[Queue]()
        """The queues on which `_pause` has reported a problem."""
        self._read_count = 0
        """How far the queues had read when missing parents were last looked up for a tool."""

    def queues(self) -> list[ServedQueue]:
        """The group's queues that are open and have their topic. The parents of a job can be in any of them."""
        return [one for one in self._all_queues() if one.queue.closed is None and not one.queue.awaits_topic]

    def _partitions(self) -> list[PartitionState]:
        """The state of every partition in the group's open queues."""
        return [jobs for served in self.queues() for jobs in served.queue.state.partitions.values()]

    def restart(self) -> None:
        """Start again from the states of the group's queues, after one was closed or all have been loaded."""
        self._forget_conditions()
        if any(jobs.conditional.count for jobs in self._partitions()):
            self._in_use()
            self._work.start()

    def _in_use(self) -> GateSteps:
        """Return the object that tracks the conditions of jobs, and create it when the first job needs it."""
        if self._conditions is None:
            self._conditions = GateSteps(
                self.queues, self.trees_in_use(), self._announce_step, self._work.start, self.numbers, self._clock
            )
        return self._conditions

    def stop(self) -> None:
        """Forget the conditions of all jobs, and stop the background work. The jobs stay gated in their queues."""
        self._forget_conditions()
        self.rates.close()
        if self.trees is not None:
            self.trees.close()

    def _forget_conditions(self) -> None:
        """Drop all that the steps of the gate have in memory, and stop their work."""
        self._work.cancel()
        self._resolving.cancel()
        self._lending.cancel()
        if self._timer is not None:
            self._timer.cancel()
        if self._conditions is not None:
            self._conditions.close()
        self._conditions = self._timer = None
        self._is_pausing = False
        self._announce_step()

    # -- trees ---------------------------------------------------------------------------------------------------------

    def trees_in_use(self) -> Trees:
        """Return the group's trees, and create that object when it is first needed."""
        if self.trees is None:
            self.trees = Trees(self._group, self._open_queues, self._context, self._note_trees, self._on_cancel)
        return self.trees

    def _open_queues(self) -> list[Queue]:
        return [served.queue for served in self._all_queues() if served.queue.closed is None]

    def load_trees(self) -> None:
        """Take up the trees that the group's queues have, once all of them have been loaded."""
        if queues := [queue for queue in self._open_queues() if queue.state.trees.by_root]:
            self.trees_in_use().load(queues)

    def expect_members(self, queue: Queue) -> None:
        """Note that a queue is about to enter members of trees."""
        self.trees_in_use().follow(queue)

    def room_for_roots(self) -> int:
        """How many more trees may begin without waiting at the gate."""
        return self.trees_in_use().room

    async def give_up_unread(self, queue: Queue, ends: Mapping[int, int]) -> None:
        """Count the members of trees as cancelled that a queue is about to skip, up to these offsets."""
        if self._may_have_members(queue):
            await self.trees_in_use().give_up_unread(queue, ends)

    async def prepare_deletion(self, queue: Queue) -> None:
        """Count the unread members of a queue that is about to be deleted, as far as its topic can be read."""
        if self._may_have_members(queue):
            with suppress(LogMQError):
                await self.trees_in_use().endings.unread.search([queue])

    def _may_have_members(self, queue: Queue) -> bool:
        """Whether a queue's unread messages are worth a search. Among tasks, they may have the group's first root."""
        return queue.settings.keeps_records or (self.trees is not None and self.trees.is_in_use)

    def _note_trees(self, ended: list[str]) -> None:
        """Release the jobs that wait for these trees, and the roots that wait for room."""
        if (conditions := self._conditions) is not None:
            conditions.dependencies.note_trees_ended(ended)
            if conditions.dependencies.watch.verdicts or conditions.roots.admissible_count:
                self._work.start()

    # -- listening to the queues ---------------------------------------------------------------------------------------

    def follow(self, served: ServedQueue) -> None:
        """Listen to the changes of one of the group's queues."""
        queue = served.queue
        owner = queue.owner
        owner.after(MessagesRead, partial(self._note_read, queue))
        owner.after(Requeued, partial(self._note_requeued, queue))
        owner.after(Buried, partial(self._note_revived, queue))
        owner.before(Finished, partial(self._note_end, queue))
        owner.before(Failed, partial(self._note_end, queue))
        owner.after(Finished, self._pass_keys_on)
        owner.after(Failed, self._pass_keys_on)
        owner.after(Purged, lambda _: self.restart())
        owner.after(Sought, lambda _: self.restart())
        served.results.on_stored(self._note_recorded)

    def _note_read(self, queue: Queue, change: MessagesRead) -> None:
        """Examine the newly read jobs that have conditions.

        If messages have failed or were skipped as they were read, also tell the jobs that may wait for them as parents.
        """
        if change.gated:
            self._examine_or_gather(Source(queue, change.partition), change.gated)
        if self._conditions is None:
            return
        if change.failed:
            self._conditions.remove(Source(queue, change.partition), list(change.failed), "failed")
        elif not (change.ready or change.delayed):
            self._conditions.dependencies.watch.note_skipped(Source(queue, change.partition))
        self._start_if_due()

    @contextmanager
    def gathering(self, queue: Queue) -> Iterator[None]:
        """Within a block, collect the gated jobs that a queue reads or retries, and examine them at the block's end.

        The caller must hold the lock of the queue's intake.
        """
        self._gathered[queue] = []
        try:
            yield
        finally:
            for source, offsets in self._gathered.pop(queue):
                if queue.closed is None:
                    self._examine(source, offsets)

    def describe(self, queue: Queue, index: int, messages: list[Message], runs: list[KeyedRun]) -> None:
        """Keep the conditions of newly entered jobs, which the intake has decoded, so that they are not read again."""
        self._in_use().describe(Source(queue, index), messages, runs)

    def _note_requeued(self, queue: Queue, change: Requeued) -> None:
        """Examine jobs that have been put back at the gate."""
        if not change.is_gated:
            return
        source = Source(queue, change.partition)
        offsets = packed_offsets(change.jobs)
        if source.jobs.early_retries.count and any(map(source.jobs.early_retries.get, offsets)):
            self._examine_or_gather(source, offsets)
        else:
            self._examine(source, offsets)

    def reexamine(self, queue: Queue, index: int, offsets: list[int]) -> None:
        """Examine gated jobs that have been parked or have got keys, or parked jobs that are back at the gate."""
        self._examine(Source(queue, index), offsets)

    def _note_revived(self, queue: Queue, change: Buried) -> None:
        """Examine the jobs that have been sent back from the dead letters, if they now wait at the gate."""
        source = Source(queue, change.partition)
        if change.is_revived and (gated := list(filter(source.jobs.gated.get, packed_offsets(change.jobs)))):
            self._examine_or_gather(source, gated)

    def _examine_or_gather(self, source: Source, offsets: list[int]) -> None:
        """Examine jobs now, or at the end of their queue's `gathering`."""
        if (gathered := self._gathered.get(source.queue)) is None:
            self._examine(source, offsets)
        else:
            gathered.append((source, offsets))

    def _examine(self, source: Source, offsets: list[int]) -> None:
        """Have the conditions of these gated jobs checked in the background. Their places are freed at once."""
        self._in_use().examine(source, offsets)
        self._work.start()

    def _note_end(self, queue: Queue, change: Finished | Failed) -> None:
        """Tell the jobs that wait for other jobs, as their parents or for their keys, that these jobs have ended."""
        if self._conditions is None:
            return
        source = Source(queue, change.partition)
        if isinstance(change, Failed):
            self._conditions.remove(source, list(change.failures), "failed")
        else:
            self._conditions.remove(source, change.offsets, change.outcome)

    def _pass_keys_on(self, _change: Finished | Failed) -> None:
        """Give the keys and places that ended jobs have released to the next jobs in line."""
        if self._conditions is not None:
            self._conditions.passage.pass_on()
            self._start_if_due()
            self._start_lending()

    def note_started(self, queue: Queue, index: int, offsets: list[int]) -> None:
        """Let limits that have only a rate admit the next jobs, since these jobs are being handed out."""
        if self._conditions is not None:
            limits = self._conditions.passage.limits
            limits.note_not_ready(Source(queue, index), offsets)
            if limits.changed:
                self._work.start()

    def adopt_overrides(self, overrides: Mapping[str, LimitOverride]) -> None:
        """Let the group's overrides of limits apply to all its jobs, if the overrides have changed."""
        if self.numbers.adopt(overrides):
            self.rates.adopt_overrides()
            self.review_limits()

    def review_limits(self) -> None:
        """Look at all lines for places again, since numbers have changed, or a queue is served again or no longer."""
        if self._conditions is not None:
            self._conditions.passage.review_limits()
            self._work.start()

    def _note_recorded(self, uuids: Iterable[str]) -> None:
        """Tell the jobs that wait for parents that the jobs with these uuids now have records."""
        if self._conditions is not None:
            self._conditions.dependencies.watch.note_recorded(uuids)
            self._start_if_due()

    def _start_if_due(self) -> None:
        """Start the background work if the watch for parents has something to do at once."""
        if self._conditions is not None and not self._conditions.dependencies.watch.due_ms():
            self._work.start()

    def look_for_deadlocks(self) -> None:
        """Start a search for children that hold up their own parents, if one is due. Call it every second or so."""
        if self._conditions is not None and self._conditions.deadlocks.is_search_due:
            self._resolving.start()

    async def _resolve_deadlocks(self) -> None:
        """Search for children that hold up their own parents, and note it if that has changed the lines for keys."""
        conditions = self._conditions
        if conditions is not None and await conditions.deadlocks.resolve():
            conditions.passage.note_reordered()

    def note_blocked(self) -> None:
        """Pass on the places of the jobs that key order has just blocked, if other jobs can use those places."""
        self._may_have_lenders = True
        self._start_lending()

    def _start_lending(self) -> None:
        """If blocked jobs may hold places, look for borrowers. Call this when jobs have ended or have got in line."""
        if self._may_have_lenders:
            self._is_lending_due = True
            self._lending.start()

    async def _lend_places(self) -> None:
        """Lend the places of blocked jobs. A search may walk a whole backlog, so a pause follows each search."""
        while self._is_lending_due and self._conditions is not None:
            self._is_lending_due = False
            self._may_have_lenders = any(jobs.blocked.count and jobs.limit_keys.count for jobs in self._partitions())
            pause_s = 0.0
            async for _ in in_turns(self._conditions.passage.lend_places(), _STEP_COUNT):
                pause_s += _LENDING_PAUSE_S
            await asyncio.sleep(pause_s)

    async def reclaim(self, queue: Queue) -> None:
        """If a queue has jobs that cannot start, pass their keys and places on to jobs that can.

        A job that key order blocks may be behind a job that needs its key or its place, so that neither would ever
        start. Call this every second or so.
        """
        conditions = self._conditions
        if conditions is None:
            return
        partitions = queue.state.partitions.values()
        if not queue.is_served and any(jobs.limit_keys.count and jobs.ready.count for jobs in partitions):
            conditions.passage.review_served_queues()  # a job that has snoozed with its place may be ready again
            self._work.start()
        if any(_may_be_stuck(queue, jobs) for jobs in partitions):
            async for _ in in_turns(conditions.passage.reclaim(), _STEP_COUNT):
                if self._conditions is not conditions:
                    return

    # -- what workers and tools ask ------------------------------------------------------------------------------------

    @property
    def has_unexamined_jobs(self) -> bool:
        """Whether the gate has yet to read the conditions of some jobs."""
        return self._conditions is not None and self._conditions.has_unexamined_jobs

    async def settle(self, queue: Queue, until: Callable[[], object] = bool) -> None:
        """Wait until the gate has acted on all that has happened, or `until()` is true.

        The wait lasts `QUEUE_CATCH_UP_S` at most.
        """
        if self._conditions is None or not any(jobs.gated.count for jobs in queue.state.partitions.values()):
            return
        if self._conditions.due_ms() <= self._clock.now_ms():
            self._work.start()
        if not (self._work.is_running or self._unchecked_trees()):
            return
        with suppress(TimeoutError, LogMQError):
            async with asyncio.timeout(QUEUE_CATCH_UP_S):
                await self._wait_for_round(until)
                for _ in range(_TREE_CHECKS_MAX):
                    if until() or not (roots := self._unchecked_trees()):
                        return
                    await self.trees_in_use().endings.check(roots)
                    await self._wait_for_round(until)

    async def _wait_for_round(self, until: Callable[[], object]) -> None:
        """Wait until the background work has done a whole round or has ended, or `until()` is true."""
        wanted = self._round_count + 2  # the round in progress may have begun too early
        while self._work.is_running and not (self._is_pausing or until()):
            if self._round_count >= wanted and not self.has_unexamined_jobs:
                return
            await self._has_stepped.wait()

    def _unchecked_trees(self) -> list[str]:
        """The roots of the trees for which jobs wait, and which may have ended a moment ago."""
        if self._conditions is None or not (awaited := self._conditions.dependencies.tree_children):
            return []
        return list(filter(awaited.__contains__, self.trees_in_use().endings.unchecked()))

    async def catch_up(self, queue: Queue) -> None:
        """Bring a queue's gated jobs up to date for a tool, and look whether missing parents have arrived."""
        if self._conditions is not None and self._conditions.dependencies.watch.missing:
            read_count = sum([jobs.cursor for jobs in self._partitions()])
            if read_count != self._read_count:
                self._read_count = read_count
                self._conditions.dependencies.watch.refresh_missing()
                self._work.start()
        await self.settle(queue)

    def waits_for(self, queue: Queue, id: JobId) -> str:
        """In words, the parents, the holder of an exclusive key or the place for which a gated job waits, if any."""
        source = Source(queue, id.partition)
        unknown = "the broker to look at its conditions"
        if self._conditions is None:
            return unknown
        if self._conditions.roots.is_in_line(source, id.offset):
            return f"the end of another tree, since its group may have only {OPEN_TREES_MAX} unfinished ones"
        if not source.jobs.cleared.get(id.offset):
            return self._conditions.dependencies.waits_for(source, id.offset) or unknown
        if self._conditions.passage.limits.is_in_line(source, id.offset):
            return "a place in its limit"
        if (holder := self._holder_before(source, id.offset)) is None:
            return ""
        return _same_key(JobId(holder[0].partition, holder[1]))

    async def explain(self, queue: Queue, id: JobId) -> str:
        """Name the limit in which a gated job waits for a place, or the holder of its exclusive key by its uuid.

        That takes a read. Empty if the job waits for neither.
        """
        if (conditions := self._conditions) is None:
            return ""
        source = Source(queue, id.partition)
        if conditions.passage.limits.is_in_line(source, id.offset):
            limits = [job.keys.limit for job in await conditions.read_jobs(source, [id.offset])]
            return "".join([f"a place in the limit {limit.name!r}" for limit in limits if limit is not None])
        if (holder := self._holder_before(source, id.offset)) is None:
            return ""
        jobs = await conditions.read_jobs(holder[0], [holder[1]])
        return _same_key(jobs[0].uuid) if jobs and jobs[0].uuid else ""

    def _holder_before(self, source: Source, offset: int) -> tuple[Source, int] | None:
        """The job that holds the exclusive key for which a job waits; None also if that job is not due yet."""
        if self._conditions is None or source.due_ms(offset) > self._clock.now_ms():
            return None
        return self._conditions.passage.exclusion.holder_before(source, offset)

    def early_jobs(self, queue: Queue) -> list[DueList]:
        """The gated jobs of a queue that wait only for their due times."""
        early = {} if self._conditions is None else self._conditions.passage.early
        return [jobs for source, jobs in early.items() if source.queue is queue]

    def waiting_count(self, queue: Queue) -> int:
        """How many jobs of a queue wait for a key or a parent. Its other gated jobs are merely delayed."""
        gated_count = sum([jobs.gated.count for jobs in queue.state.partitions.values()])
        return gated_count - sum([jobs.count for jobs in self.early_jobs(queue)])

    def is_waiting(self, queue: Queue, id: JobId) -> bool:
        """Whether a job is among those that `waiting_count` counts."""
        source = Source(queue, id.partition)
        return source.jobs.gated.get(id.offset) is not None and self._early_jobs_of(source).get(id.offset) is None

    async def gated_jobs(self, queue: Queue, start: JobId, count_max: int, *, are_waiting: bool) -> list[Entry]:
        """The first gated jobs of one partition from `start` on that are waiting, or that are merely delayed."""
        source = Source(queue, start.partition)
        if not are_waiting:
            return list(islice(self._early_jobs_of(source).entries(start.offset), count_max))

        found: list[Entry] = []
        position = start.offset
        while len(found) < count_max and (offsets := source.jobs.gated.offsets_in(position, NEVER, JOBS_PER_STEP)):
            position = offsets[-1] + 1
            early = set(self._early_jobs_of(source).offsets_in(offsets[0], position))
            found += [job for job in source.jobs.gated.between(offsets[0], position).entries() if job[0] not in early]
            if len(found) < count_max and len(offsets) == JOBS_PER_STEP:
                await asyncio.sleep(0)
        return found[:count_max]

    def _early_jobs_of(self, source: Source) -> JobList:
        """The gated jobs of one partition that wait only for their due times."""
        early = None if self._conditions is None else self._conditions.passage.early.get(source)
        return JobList() if early is None else early

    def oldest_key_wait_ms(self, queue: Queue) -> int | None:
        """Since when the oldest job of a queue has waited for a place or for the rate of its key, if any job does."""
        times_ms = [jobs.paced.lowest_value() for jobs in queue.state.partitions.values()]
        if self._conditions is not None:
            passage = self._conditions.passage
            for lines in (passage.exclusion.lines, passage.limits.lines[queue]):
                times_ms += [lines.oldest_due_ms(source.number) for source in passage.sources.of_queue(queue)]
        return min([time_ms for time_ms in times_ms if time_ms != NEVER], default=None)

    async def busiest_keys(self, queue: Queue, count_max: int) -> list[BusyKey]:
        """The keys for which the most jobs of a queue wait, with the longest backlog first."""
        if self._conditions is None:
            return []
        return await busiest_keys(self._conditions.passage, self.rates, queue, count_max)

    # -- in the background ---------------------------------------------------------------------------------------------

    async def _run(self) -> None:
        """Check conditions and release jobs for as long as anything is due. Then set a timer for the next due time."""
        conditions = self._conditions
        if conditions is None:
            return
        if not self._all_queues():  # until they are loaded, every key would seem to be free; `restart` follows
            self._announce_step()
            return
        while conditions.due_ms() <= self._clock.now_ms():
            try:
                await conditions.advance()
            except LogMQError as error:
                await self._pause(error)
            else:
                self._round_count += 1
                self._start_lending()
                while self._troubled:
                    self._troubled.pop().problems.pop(_PROBLEM, None)
                self._announce_step()
                await asyncio.sleep(0)

        self._announce_step()
        if self._timer is not None:
            self._timer.cancel()
        if (due_ms := conditions.due_ms()) != NEVER:
            delay_s = min(_TIMER_MAX_S, (due_ms - self._clock.now_ms()) / 1000)
            self._timer = asyncio.get_running_loop().call_later(delay_s, self._work.start)

    def _announce_step(self) -> None:
        """Wake the callers of `settle`, so that they check whether their wait is over."""
        self._has_stepped.set()
        self._has_stepped.clear()

    async def _pause(self, error: LogMQError) -> None:
        """Report a problem on each queue with gated jobs, and wait before the conditions are checked again."""
        for served in self.queues():
            if any(jobs.gated.count for jobs in served.queue.state.partitions.values()):
                served.queue.report_problem(_PROBLEM, f"jobs wait, since their conditions cannot be checked: {error}")
                self._troubled.add(served.queue)
        self._is_pausing = True
        self._announce_step()
        await asyncio.sleep(QUEUE_RETRY_S)
        self._is_pausing = False


def _may_be_stuck(queue: Queue, jobs: PartitionState) -> bool:
    """Whether jobs of a partition may hold keys or places that they cannot use."""
    may_be_unrunnable = jobs.unreadable.count or queue.parking.is_in_use
    return bool(jobs.blocked.count or (jobs.limit_keys.count and may_be_unrunnable))


def _same_key(holder: str | JobId) -> str:
    """In words, the job that holds the exclusive key for which another job waits."""
    return f"job {holder}, which has the same key"
