"""Holds back the jobs of a group that have to wait for other jobs.

All queues of a group have one coordinator and one log, so this needs no locks and no agreement between brokers. This
module listens to the queues, and passes their news on to the steps of conditions.py, which rounds.py runs.

To *examine* a job is to read its conditions from its message, and to check them. The gate keeps only what it can
rebuild from the queues' states, so it *restarts* after a change that concerns many jobs, such as a purge or a seek.
"""

from collections.abc import Callable, Iterable, Iterator, Mapping
from contextlib import contextmanager
from functools import cached_property, partial

from logmq.broker.queues.core.context import QueueContext
from logmq.broker.queues.core.group import QueueGate
from logmq.broker.queues.core.key_rates import KeyRates
from logmq.broker.queues.core.limit_numbers import LimitNumbers
from logmq.broker.queues.core.queue import Queue
from logmq.broker.queues.gate.conditions import GateSteps
from logmq.broker.queues.gate.gated_jobs import GatedJobs
from logmq.broker.queues.gate.jobs import Source
from logmq.broker.queues.gate.rounds import Rounds
from logmq.broker.queues.gate.unblocking import Unblocking
from logmq.broker.queues.messages.scanning import KeyedRun, Message
from logmq.broker.queues.serving.served import ServedQueue
from logmq.broker.queues.state.changes import Buried, Failed, Finished, MessagesRead, Purged, Requeued, Sought
from logmq.broker.queues.state.job_list import packed_offsets
from logmq.broker.queues.state.partition_state import PartitionState
from logmq.broker.queues.trees.trees import Trees
from logmq.config.groups import LimitOverride


class Gate(QueueGate):
    """The gate of one group. It does no work until a job has conditions. Not thread-safe."""

    def __init__(
        self, group: str, queues: Callable[[], list[ServedQueue]], trees: Trees, context: QueueContext
    ) -> None:
        """`queues` returns the group's queues, or an empty list until all of them have been loaded."""
        self.numbers = LimitNumbers()
        """The places and the rate that apply to each job with a limit."""
        self.rates = KeyRates(self.numbers, context.clock)
        """When each key of a limit may start its next job."""

        self._all_queues = queues
        self._trees = trees
        self._clock = context.clock
        self._is_in_use = False
        """Whether any job has had conditions since the last restart. Until then, changes of the queues are ignored."""
        self._gathered: dict[Queue, list[tuple[Source, list[int]]]] = {}
        """For each queue within `gathering`, the gated jobs that it has read or retried since then."""
        self._read_count = 0
        """How far the queues had read when missing parents were last looked up for a tool."""

        # Both get the steps through a function, since a restart replaces the steps.
        self._unblocking = Unblocking(group, lambda: self._steps, self._partitions, context)
        """Lends out the keys and places of jobs that cannot start, and searches for deadlocks."""
        self._rounds = Rounds(
            group, lambda: self._steps, queues, trees=trees, context=context, on_round=self._unblocking.start_lending
        )
        """Runs the steps in the background, after each `start`."""

    @cached_property
    def _steps(self) -> GateSteps:
        """The steps of the gate. They take 11 kB even while empty, so a group gets them only when they are needed."""
        return GateSteps(
            self.queues,
            trees=self._trees,
            on_step=self._rounds.announce_step,
            on_due=self._rounds.start,
            numbers=self.numbers,
            clock=self._clock,
        )

    def queues(self) -> list[ServedQueue]:
        """The group's queues that are open and have their topic. The parents of a job can be in any of them."""
        return [one for one in self._all_queues() if one.queue.closed is None and not one.queue.awaits_topic]

    def _partitions(self) -> list[PartitionState]:
        """The state of every partition in the group's open queues."""
        return [jobs for served in self.queues() for jobs in served.queue.state.partitions.values()]

    def restart(self) -> None:
        """Start again from the states of the group's queues, after one was closed or all have been loaded."""
        self._forget_steps()
        if any(jobs.conditional.count for jobs in self._partitions()):
            self._is_in_use = True
            self._rounds.start()

    def stop(self) -> None:
        """End the gate for good, because the group is deleted or has moved to another broker.

        The jobs stay gated in their queues' stored states, from which the next gate of the group starts.
        """
        self._forget_steps()
        self.rates.close()  # stops its timer. A mere restart keeps the rates, or keys could start jobs too early

    def _forget_steps(self) -> None:
        """Drop all that the steps of the gate have in memory, and stop their work."""
        self._rounds.stop()
        self._unblocking.stop()
        self._is_in_use = False
        if "_steps" in vars(self):  # whether the cached property has created them
            self._steps.close()
            del self._steps

    # -- jobs arrive at the gate ---------------------------------------------------------------------------------------

    def follow(self, served: ServedQueue) -> None:
        """Listen to the changes of one of the group's queues."""
        queue = served.queue
        owner = queue.owner
        owner.after(MessagesRead, partial(self._note_read, queue))
        owner.after(Requeued, partial(self._note_requeued, queue))
        owner.after(Buried, partial(self._note_revived, queue))
        # A job's keys are looked up while its facts still exist, and passed on once it has gone.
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
        if not self._is_in_use:
            return

        source = Source(queue, change.partition)
        if change.failed:
            self._steps.remove(source, list(change.failed), "failed")
        elif not (change.ready or change.delayed):  # none of the messages has become a job
            self._steps.dependencies.watch.note_skipped(source)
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
        self._is_in_use = True
        self._steps.describe(Source(queue, index), messages, runs)

    def _note_requeued(self, queue: Queue, change: Requeued) -> None:
        """Examine jobs that have been put back at the gate.

        Failed jobs that are being retried wait for the end of a `gathering`, since their parents may be retried too.
        """
        if not change.is_gated:
            return
        source = Source(queue, change.partition)
        offsets = packed_offsets(change.jobs)
        early_retries = source.jobs.early_retries  # failed jobs that were retried before their letters were stored
        if early_retries.count and any(map(early_retries.get, offsets)):
            self._examine_or_gather(source, offsets)
        else:
            self._examine(source, offsets)

    def reexamine(self, queue: Queue, index: int, offsets: list[int]) -> None:
        """Examine gated jobs that have been parked or have got keys, or parked jobs that are back at the gate."""
        self._examine(Source(queue, index), offsets)

    def _note_revived(self, queue: Queue, change: Buried) -> None:
        """Examine the jobs that have been sent back from the dead letters, if they now wait at the gate."""
        if not change.is_revived:
            return
        source = Source(queue, change.partition)
        gated = list(filter(source.jobs.gated.get, packed_offsets(change.jobs)))
        if gated:
            self._examine_or_gather(source, gated)

    def _examine_or_gather(self, source: Source, offsets: list[int]) -> None:
        """Examine jobs now, or at the end of their queue's `gathering`."""
        if source.queue in self._gathered:
            self._gathered[source.queue].append((source, offsets))
        else:
            self._examine(source, offsets)

    def _examine(self, source: Source, offsets: list[int]) -> None:
        """Have the conditions of these gated jobs checked in the background. Their places are freed at once."""
        self._is_in_use = True
        self._steps.examine(source, offsets)
        self._rounds.start()

    # -- what jobs wait for has happened -------------------------------------------------------------------------------

    def _note_end(self, queue: Queue, change: Finished | Failed) -> None:
        """Tell the jobs that wait for other jobs, as their parents or for their keys, that these jobs have ended."""
        if not self._is_in_use:
            return
        source = Source(queue, change.partition)
        if isinstance(change, Failed):
            self._steps.remove(source, list(change.failures), "failed")
        else:
            self._steps.remove(source, change.offsets, change.outcome)

    def _pass_keys_on(self, _change: Finished | Failed) -> None:
        """Give the keys and places that ended jobs have released to the next jobs in line."""
        if self._is_in_use:
            self._steps.keys_and_places.pass_on()
            self._start_if_due()
            self._unblocking.start_lending()

    def _note_recorded(self, uuids: Iterable[str]) -> None:
        """Tell the jobs that wait for parents that the jobs with these uuids now have records."""
        if self._is_in_use:
            self._steps.dependencies.watch.note_recorded(uuids)
            self._start_if_due()

    def note_trees_ended(self, roots: list[str]) -> None:
        """Release the jobs that wait for these trees."""
        dependencies = self._steps.dependencies
        dependencies.note_trees_ended(roots)
        if dependencies.watch.verdicts:  # the decisions about children that the next round carries out
            self._rounds.start()

    def _start_if_due(self) -> None:
        """Start the background work if the watch for parents has something to do at once."""
        if not self._steps.dependencies.watch.due_ms():  # 0 means at once
            self._rounds.start()

    # -- limits --------------------------------------------------------------------------------------------------------

    def note_started(self, queue: Queue, index: int, offsets: list[int]) -> None:
        """Let limits that have only a rate admit the next jobs, since these jobs are being handed out."""
        limits = self._steps.keys_and_places.limits
        limits.note_not_ready(Source(queue, index), offsets)
        if limits.changed:  # some keys may now have a place for a job in line
            self._rounds.start()

    def note_blocked(self) -> None:
        """Pass on the places of the jobs that key order has just blocked, if other jobs can use those places."""
        self._unblocking.note_blocked()
        if self._is_in_use:
            self._unblocking.start_lending()

    def adopt_overrides(self, overrides: Mapping[str, LimitOverride]) -> None:
        """Let the group's overrides of limits apply to all its jobs, if the overrides have changed."""
        if self.numbers.adopt(overrides):
            self.rates.adopt_overrides()
            self.review_limits()

    def review_limits(self) -> None:
        """Look at all lines for places again, since an override has changed, or whether a queue is served."""
        if self._is_in_use:
            self._steps.keys_and_places.review_limits()
            self._rounds.start()

    async def tidy(self, queue: Queue) -> None:
        """Keep a queue's jobs that cannot start from holding up other jobs. Call it every second or so.

        This searches for deadlocks, takes places from the queue if it has no worker or is paused, and lends the keys
        and places of its stuck jobs.
        """
        if not self._is_in_use:
            return
        self._unblocking.look_for_deadlocks()
        partitions = queue.state.partitions.values()
        # Ready jobs with limits have places, which jobs in other queues could use.
        if not queue.is_served and any(jobs.limit_keys.count and jobs.ready.count for jobs in partitions):
            self._steps.keys_and_places.review_unserved(queue)
            self._rounds.start()
        await self._unblocking.reclaim(queue)

    # -- what workers and tools ask ------------------------------------------------------------------------------------

    @property
    def jobs(self) -> GatedJobs:
        """What the tools can ask about the jobs at the gate."""
        return GatedJobs(lambda: self._steps, self.rates, self._clock)

    @property
    def has_unexamined_jobs(self) -> bool:
        """Whether the gate has yet to read the conditions of some jobs."""
        return self._is_in_use and self._steps.has_unexamined_jobs

    async def settle(self, queue: Queue, until: Callable[[], object] = lambda: False) -> None:
        """Wait until the gate has acted on all that has happened, or `until()` is true.

        The wait lasts `QUEUE_CATCH_UP_S` at most.
        """
        if self._is_in_use and any(jobs.gated.count for jobs in queue.state.partitions.values()):
            await self._rounds.settle(until)

    async def catch_up(self, queue: Queue) -> None:
        """Bring a queue's gated jobs up to date for a tool, and check whether missing parents have arrived."""
        if not self._is_in_use:
            return
        watch = self._steps.dependencies.watch
        if watch.missing:  # the parents that no queue has had so far
            read_count = sum([jobs.cursor for jobs in self._partitions()])  # grows whenever any queue reads
            if read_count != self._read_count:  # a missing parent may be among the new messages
                self._read_count = read_count
                watch.refresh_missing()
                self._rounds.start()
        await self.settle(queue)
