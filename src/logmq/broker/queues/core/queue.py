"""One queue at work: it locks jobs for workers, and moves jobs on as time passes. outcomes.py ends them.

Every decision is made and applied without an `await` in between. Locks expire by a clock of their own, so neither
setting the date nor a stall of the broker affects them; due times are dates.
"""

import asyncio
import itertools
from collections.abc import Awaitable, Callable, Collection, Iterable, Mapping, Sequence
from contextlib import AbstractContextManager
from functools import partial
from math import inf
from typing import Any, Protocol

from msgspec.structs import replace

from logmq.broker.queues.core.batches import Batches, ceiling_of
from logmq.broker.queues.core.busy_key import BusyKey
from logmq.broker.queues.core.chains import Chains
from logmq.broker.queues.core.chores import Chore
from logmq.broker.queues.core.context import QueueContext
from logmq.broker.queues.core.demand import Demand, RegisteredDemands
from logmq.broker.queues.core.followers import Followers
from logmq.broker.queues.core.key_rates import KeyRates
from logmq.broker.queues.core.limit_numbers import LimitNumbers
from logmq.broker.queues.core.outcomes import Outcomes
from logmq.broker.queues.core.owner import StateOwner
from logmq.broker.queues.core.parking import JobsByKey, Parking
from logmq.broker.queues.core.progress import QueueProgress
from logmq.broker.queues.core.rate import StartRate
from logmq.broker.queues.core.recorder import UNMOVED_SIZE_MAX
from logmq.broker.queues.core.refusals import Refusals
from logmq.broker.queues.core.runs import Runs
from logmq.broker.queues.messages.reading import Selection
from logmq.broker.queues.messages.scanning import KeyedRun, Message
from logmq.broker.queues.state.changes import (
    Buried,
    FactsSet,
    Failed,
    Finished,
    Locked,
    MessagesRead,
    Paused,
    Purged,
    Requeued,
    ResultsMoved,
    Sought,
    Upgraded,
)
from logmq.broker.queues.state.job_list import NEVER, DueList, Entry, pack_run, packed_offsets
from logmq.broker.queues.state.partition_state import PartitionState
from logmq.broker.queues.state.state import QueueState
from logmq.broker.queues.state.summary import SummaryUpdate
from logmq.broker.queues.state.values import JobEnd, Lock, Range
from logmq.broker.queues.storing.state_log import StateLog
from logmq.broker.waiting import KeyedWaiters
from logmq.config.groups import LimitOverride, is_task_queue
from logmq.diagnostics.log_relay import logger
from logmq.diagnostics.problems import ProblemKind
from logmq.errors import LogMQError, Throttled, UnknownTopic
from logmq.limits import (
    JOB_ATTEMPTS_MAX,
    JOB_ENDINGS_KEPT_MS,
    JOB_RESULT_SIZE_MAX,
    JOB_RESULTS_UNMOVED_SIZE,
    JOBS_FAILED_MAX,
    KIB,
    TRANSIT_SMALL_SIZE,
)
from logmq.model import TopicMetadata
from logmq.records.records import encode
from logmq.runtime.sources import RANDOM
from logmq.wire.jobs import Batching, JobId, JobState, Taken, TakeRequest, WorkerProfile, records_of
from logmq.wire.trees import ALL_OUTBOXES

_log = logger(__name__)
_turns = itertools.count(1)

TOKEN_MIN = 1 << 36
"""Each time a queue is loaded, its tokens continue at a random number above this, whatever state was restored."""

JOBS_PER_STEP = 2_000
"""Jobs that are moved before other clients get their turn, in some 10 ms."""

_TIMER_MAX_S = 1.0
"""A queue with delayed jobs looks at the date at least this often, since it may be set."""
_TIMER_MIN_S = 0.005
_SWEEP_PAUSE_S = 0.05
"""The shortest time between two searches for expired locks, which look at all running jobs."""
_BLOCK_WEIGHT = 16
"""Searching a block of delayed jobs takes as long as making this many jobs ready."""
_LOCK_WEIGHT = 10
"""Ending a lock takes as long as retrying this many of its jobs."""
_PACING_WEIGHT = 4
"""Pacing a job takes as long as making this many jobs ready."""
_SUSPECT_ATTEMPTS = 2
_NO_WORKER = WorkerProfile()
_LASTING_PROBLEMS = frozenset(
    {"damage", "dead letters", "lost letters", "results", "conditions", "parents", "duplicates"}
)
"""The problems that end when their cause is removed. The others report an event, and stay until a restart."""
_RESULTS_SAMPLED = 8
"""Large results alternate with the records of other jobs, so the very last one says too little."""
_RESULT_RETRY_MS = 1_000
_DEADLINE_RECHECK_MS = 1_000
"""A job that is running at its deadline may still be given back."""
_DELIVERY_GRACE_MS = 1_000
"""A job that was locked in time may be sent so long after its deadline. In a backlog of expiring jobs, the next job is
always about to expire, so without this grace every job would be dropped during the commit of its lock."""
_ACK_OVERHEAD = KIB
"""What a request with one result has besides the result."""


def _result_size_max(context: QueueContext) -> int:
    """The size of the largest result that a worker may send.

    It has to fit into a request, since the broker would close the connection each time a larger request arrives.
    """
    return min(JOB_RESULT_SIZE_MAX, max(1, context.config.kafka_request_size_max_bytes - _ACK_OVERHEAD))


def _free_in_turns(parts: list[Any]) -> None:
    """Let go of large collections, one in each turn of the loop: freeing a million objects takes 0.1 s."""
    if len(parts) > 1:
        parts.pop()
        asyncio.get_running_loop().call_soon(_free_in_turns, parts)


def _keep_while(is_kept: Callable[[int], bool], offsets: list[int], attempts: list[int]) -> None:
    """Cut the offsets and the attempts of some jobs off before the first offset for which `is_kept` is false."""
    count = len(list(itertools.takewhile(is_kept, offsets)))
    del offsets[count:], attempts[count:]


class QueueGate(Protocol):
    """What a queue and its parts need of the gate of their group. `Gate` builds on queues, so they cannot import it."""

    numbers: LimitNumbers
    rates: KeyRates
    """These two are for the group's limits."""

    def adopt_overrides(self, overrides: Mapping[str, LimitOverride]) -> None:
        """Let the group's overrides of limits apply, if they have changed."""
        ...

    def review_limits(self) -> None:
        """Note that a queue is served again, or no longer, so that places may have to go to other jobs."""
        ...

    def note_blocked(self) -> None:
        """Note that key order has blocked jobs whose places other jobs may be able to use."""
        ...

    def note_started(self, queue: Queue, index: int, offsets: list[int]) -> None:
        """Note that jobs which may have rates are being handed out."""
        ...

    def gathering(self, queue: Queue) -> AbstractContextManager[None]:
        """Within a block, collect the jobs that a queue gates, and examine them only at the block's end.

        Until then, an earlier job with the same key may be unread, or a parent may be about to be retried too. The
        caller must hold the lock of the queue's intake.
        """
        ...

    def restart(self) -> None:
        """Rebuild the gate from the states of the group's queues, because one of those queues has been closed."""
        ...

    @property
    def has_unexamined_jobs(self) -> bool:
        """Whether the gate has yet to read the conditions of some jobs."""
        ...

    def describe(self, queue: Queue, index: int, messages: list[Message], runs: list[KeyedRun]) -> None:
        """Give the gate the conditions that the intake has decoded for the jobs that it has just entered."""
        ...

    def expect_members(self, queue: Queue) -> None:
        """Note that a queue is about to enter members of trees."""
        ...

    def room_for_roots(self) -> int:
        """How many more trees may begin without waiting at the gate."""
        ...

    async def give_up_unread(self, queue: Queue, ends: Mapping[int, int]) -> None:
        """Count the members of trees as cancelled that a queue has not read, and is about to skip up to these offsets.

        The caller must hold the lock of the queue's intake. Raises: LogMQError.
        """
        ...

    def reexamine(self, queue: Queue, index: int, offsets: list[int]) -> None:
        """Note that gated jobs have been parked or have got keys, or that parked jobs are back at the gate."""
        ...

    async def settle(self, queue: Queue, until: Callable[[], object] = bool) -> None:
        """Wait, for a limited time, until the gate has acted on all changes so far or `until()` is true."""
        ...

    async def catch_up(self, queue: Queue) -> None:
        """Bring a queue's gated jobs up to date for a tool, and look whether missing parents have arrived."""
        ...

    def waits_for(self, queue: Queue, id: JobId) -> str:
        """The other jobs for which a gated job waits, in words; empty if there are none."""
        ...

    async def explain(self, queue: Queue, id: JobId) -> str:
        """Name the holder of the key, or the limit, for which a gated job waits. That takes a read. Empty otherwise."""
        ...

    def early_jobs(self, queue: Queue) -> list[DueList]:
        """The gated jobs of a queue that wait only for their due times."""
        ...

    def waiting_count(self, queue: Queue) -> int:
        """How many jobs of a queue wait for a key or a parent. Its other gated jobs are merely delayed."""
        ...

    def is_waiting(self, queue: Queue, id: JobId) -> bool:
        """Whether a job is among those that `waiting_count` counts."""
        ...

    async def gated_jobs(self, queue: Queue, start: JobId, count_max: int, *, are_waiting: bool) -> list[Entry]:
        """The first gated jobs of one partition from `start` on that are waiting, or that are merely delayed."""
        ...

    def oldest_key_wait_ms(self, queue: Queue) -> int | None:
        """Since when the oldest job of a queue has waited for a place or for the rate of its key, if any job does."""
        ...

    async def busiest_keys(self, queue: Queue, count_max: int) -> list[BusyKey]:
        """The keys for which the most jobs of a queue wait, with the longest backlog first."""
        ...


class Queue:
    """Hands out the jobs of one queue and tracks their locks. Not thread-safe."""

    # With more than 30 attributes, Python would give each instance a dictionary of 1.6 kB.
    __slots__ = (
        "_checked_topic",
        "_chores",
        "_clock",
        "_due_ms",
        "_expiry_s",
        "_is_promoting",
        "_lock_clock",
        "_name",
        "_rate",
        "_result_size_max",
        "_timer",
        "_timer_s",
        "_token",
        "_undelivered",
        "apply",
        "awaits_topic",
        "batches",
        "cancelled",
        "chains",
        "closed",
        "context",
        "counters",
        "followers",
        "gate",
        "has_worker",
        "job_waiters",
        "last_taker",
        "log",
        "outcomes",
        "owner",
        "parking",
        "problems",
        "progress",
        "records",
        "registered",
        "runs",
        "served_turn",
        "settings",
        "state",
        "take_count",
        "unread_ends",
        "waiters",
    )

    def __init__(self, state: QueueState, log: StateLog, context: QueueContext, gate: QueueGate) -> None:  # noqa: PLR0915 - it only sets fields
        """Start to serve a queue whose state has been created or loaded."""
        self.state = state
        self.log = log
        """The state log, only for waiting until changes are stored. They are made with `apply`."""
        self.owner = StateOwner(log)
        self.apply = self.owner.apply
        self.context = context
        self.gate = gate
        self.settings = context.settings_of(state.group, state.topic)
        self.chains = Chains(state, gate.note_blocked)
        self.outcomes = Outcomes(state, self.owner, context.clock, lambda: self.settings, self.chains, gate.numbers)
        self.counters = self.outcomes.counters
        self.records = self.outcomes.records
        self.cancelled = self.outcomes.cancelled
        self.runs = Runs(state, self.owner, context)
        self.problems: dict[str, str] = {}
        """The latest problem of each kind."""
        self.followers = Followers(state, self.outcomes)
        self.batches = Batches(state, self.owner, self.chains, context.clock)
        self.parking = Parking(
            state, self.owner, self.chains, self.outcomes, Refusals(context.clock), partial(gate.reexamine, self)
        )
        self.waiters: dict[Demand, None] = {}
        """The workers that wait and have credit, in the order in which they are served. Only polls while it sleeps."""
        self.registered: RegisteredDemands = {}
        self.has_worker = False
        """Whether a worker has asked for jobs lately. serving/attendance.py sets it."""
        self.awaits_topic = False
        """Whether its topic was missing when it was loaded, without having been deleted."""
        self.unread_ends: Mapping[int, int] = {}
        """Where partitions with unread messages ended at the load. A crash may have undone runs of those jobs."""
        self.last_taker = _NO_WORKER
        """The worker that has last asked for jobs with a take, as all workers of an ordered queue do."""
        self.take_count = 0
        """The takes that are in progress, whether or not they wait."""
        self.served_turn = 0
        """When it last handed out ready jobs. A worker of several queues is served first from that with the lowest."""
        self._name = f"the queue of group {state.group} on topic {state.topic}"
        self._chores: list[Chore] = []
        self.progress = QueueProgress(context.progress_budget)
        self.job_waiters: KeyedWaiters[JobId, None] = KeyedWaiters()
        """The requests that wait until a job is finished or dead."""
        self.closed: LogMQError | None = None
        self._clock = context.clock
        self._lock_clock = context.lock_clock
        self._result_size_max = _result_size_max(context)
        self._checked_topic: TopicMetadata | None = None
        self._token = RANDOM.randrange(TOKEN_MIN, 1 << 39)
        self._due_ms = 0
        self._expiry_s = inf
        """Nothing is due, and no lock expires, before these times."""
        self._undelivered: dict[Lock, dict[int, int]] = {}
        """The locks whose jobs are being read or stored, each with its `_deadlines_of`. Their time has yet to begin."""
        self._is_promoting = False
        """Whether more jobs are due than one turn of the loop has made ready."""
        self._rate: StartRate | None = None
        self._timer: asyncio.TimerHandle | None = None
        self._timer_s = inf
        self._resume()

    def _resume(self) -> None:
        """Start the queue's listeners and timer, and let the locks in the loaded state run for their full time again.

        The jobs that Kafka clients had locked go back to the queue instead, since those clients' sessions have ended.
        """
        self._adopt_rate()
        self.gate.adopt_overrides(self.settings.limit_overrides)
        self._listen()
        if self.state.upgraded_ms is None:
            self.apply(Upgraded(self.state.number, self._clock.now_ms()))
        for lock in self.state.locks():
            if lock.is_kafka:
                self.outcomes.give_back(lock, list(lock.attempts))
            else:
                self.followers.add(lock)
                self._start_lock(lock)
        self._set_timer(0.0)

    def close(self, error: LogMQError) -> None:
        """Stop the queue's background work, drop its jobs from memory, and wake all who wait for it.

        Calls that are in progress fail with `error`. The state log must be closed, or be told next that the queue is
        deleted. The jobs are dropped here because the queue is part of reference cycles, which the garbage collector
        may not look at for days.
        """
        self.owner.note_activity()
        self.closed = error
        for chore in self._chores:
            chore.cancel()
        self.chains.forget()
        self.parking.refusals.forget_jobs()
        for jobs in self.state.partitions.values():
            jobs.paced.remove_range(0)  # or they would take the starts of their keys from the jobs of other queues
        _free_in_turns([*self.state.dedup_ids.shards.values(), *self.state.trees.dedup_ids.values()])
        self.state.trees.dedup_ids.clear()
        for memory in (self.state.partitions, self.state.dedup_ids.shards, self.state.endings, self.state.errors):
            memory.clear()
        self.state.occupied.clear()
        self.state.unmoved_results.clear()
        self.state.snooze_reasons.clear()
        self.state.blocks.clear()
        self.state.summary.intervals.clear()
        self.gate.restart()
        self.progress.clear()
        self.job_waiters.wake(self.job_waiters.by_key)
        if self._timer is not None:
            self._timer.cancel()
        for demand in list(self.waiters):
            demand.wake()

    def topic(self) -> TopicMetadata:
        """The queue's topic. Raises: UnknownTopic, also if another topic has its name now; the error of `close`."""
        if self.closed is not None:
            raise self.closed.with_traceback(None)
        topic = self.context.logs.topics.get(self.state.topic)
        if topic is not self._checked_topic:
            if topic.id != self.state.topic_id:
                raise UnknownTopic(topic.name)
            self._checked_topic = topic
            self.chains.follow(self.context.logs.epochs.boundaries_of(topic), is_paused=bool(topic.key_layout.pause_id))
        return topic

    @property
    def is_asleep(self) -> bool:
        """Whether the queue has no job to hand out, and the streams of its workers have left its line."""
        return self.owner.on_activity is not None

    @property
    def may_hold(self) -> bool:
        """Whether the queue may keep results and dead letters for longer than their retention."""
        is_limited = self.context.registry.is_limited(self.state.group, self.state.topic)
        return self.settings.holds_retention and not is_limited

    def report_problem(self, kind: str, message: str) -> None:
        """Log a problem unless it is already known, and show it in the queue's reports.

        A problem of a lasting kind also appears among the broker's problems, until it is removed from `problems`.
        """
        if self.problems.get(kind) != message:
            self.problems[kind] = message
            _log.error("%s", message, extra={"group": self.state.group, "topic": self.state.topic})
        if kind in _LASTING_PROBLEMS or (kind == "topic" and self.awaits_topic):
            self.context.logs.store.metrics.problems.report(
                ProblemKind.QUEUE,
                f"{self._name}: {message}",
                f"{self._name}: {kind}",
                lasts=lambda: self.closed is None and kind in self.problems,
            )

    def chore(self, name: str, work: Callable[[], Awaitable[None]]) -> Chore:
        """Create a piece of background work, which the caller starts, and which is cancelled when the queue closes."""
        self._chores.append(Chore(name, work, self.context.logs.store.metrics.problems, self._name))
        return self._chores[-1]

    # -- reacting to changes -------------------------------------------------------------------------------------------

    def _listen(self) -> None:
        """Register the listeners that keep the order of keys, the timer and the waiting requests up to date."""
        owner = self.owner
        owner.after(MessagesRead, self._note_read)
        owner.before(Requeued, self._rejoin_failed)
        owner.before(Requeued, self._recall_followers)
        owner.after(Requeued, self._note_times)
        owner.after(Finished, self._note_ended)
        owner.after(Failed, self._note_ended)
        owner.after(Buried, self._rejoin_revived)
        owner.after(Purged, self._note_dropped)
        owner.after(Sought, self._note_dropped)

    def _note_dropped(self, _change: Purged | Sought) -> None:
        """Forget what was derived from jobs that may be gone."""
        self._forget_order()
        self.parking.refusals.forget_jobs()

    def _note_read(self, change: MessagesRead) -> None:
        """Block newly read jobs that wait for their keys, and watch the due times and deadlines of new jobs."""
        if change.ready and self.chains.orders is not None:
            self.chains.block_followers(change.partition, packed_offsets(change.ready))
        if self.chains.orders is not None and self.chains.has_reached_boundary:
            self._forget_order()
        if change.delayed or change.deadlines:
            self._note_times(change)

    def _note_times(self, change: MessagesRead | Requeued) -> None:
        """Set the timer for the earliest due time or deadline in the partition that a change concerns."""
        jobs = self.state.partitions[change.partition]
        self._note_due(min(jobs.delayed.wake_ms(), jobs.deadlines.wake_ms()))

    def _recall_followers(self, change: Requeued) -> None:
        """Before jobs return to the queue, take back the later jobs with the same keys that their worker holds."""
        if self.followers.is_in_use:
            self.followers.recall(change.partition, packed_offsets(change.jobs))

    def _note_ended(self, change: Finished | Failed) -> None:
        """Release the keys of jobs that have ended, and wake the requests that wait for these jobs."""
        index = change.partition
        offsets = change.offsets if isinstance(change, Finished) else list(change.failures)
        self.chains.leave(index, offsets)
        if self.followers.is_in_use:
            self.followers.remove(index, offsets)
        if self.parking.refusals.is_in_use:
            self.parking.refusals.forget(index, offsets)
        if self.job_waiters.by_key:
            self.job_waiters.wake([JobId(index, offset) for offset in offsets])

    def _rejoin_failed(self, change: Requeued) -> None:
        """Before failed jobs return to the queue, have them put back into the order of their keys."""
        failed = self.state.partitions[change.partition].failed
        if failed and (offsets := [offset for offset in packed_offsets(change.jobs) if offset in failed]):
            self.chains.rejoin(change.partition, offsets)

    def _rejoin_revived(self, change: Buried) -> None:
        """Have jobs that were sent back from the dead letters put back into the order of their keys."""
        if change.is_revived:
            self.chains.rejoin(change.partition, packed_offsets(change.jobs))

    # -- time ----------------------------------------------------------------------------------------------------------

    def advance(self) -> None:
        """Adopt changed settings, expire locks, and make due jobs ready. To be called before each operation."""
        settings = self.context.settings_of(self.state.group, self.state.topic)
        if settings is not self.settings:
            if settings != self.settings:
                self.owner.note_activity()
            self.settings = settings
            self._adopt_rate()
            self.gate.adopt_overrides(settings.limit_overrides)
            if not settings.is_ordered:
                self._forget_order()
            self.wake()
        if self._lock_clock.monotonic() >= self._expiry_s:
            self._expire_locks()
        if self._due_ms != NEVER and not self._is_promoting and self.has_due_jobs:
            self._promote()
        if self.gate.rates.lines:
            self.gate.rates.advance()

    def _adopt_rate(self) -> None:
        """Create, replace or remove the limiter for starts of jobs, so that it matches the setting `rate_max`."""
        if (limit := self.settings.rate_max) is None:
            self._rate = None
        elif self._rate is None or self._rate.per_second != limit:
            idle_s = (self._clock.now_ms() - self.state.last_start_ms) / 1000
            self._rate = StartRate(limit, self._clock.monotonic(), idle_s)

    @property
    def has_due_jobs(self) -> bool:
        """Whether a due time or a deadline may have passed that the queue has yet to act on."""
        return self._due_ms <= self._clock.now_ms()

    def _note_due(self, due_ms: int) -> None:
        """Make sure that the queue looks at its delayed jobs and deadlines by the date `due_ms`."""
        if due_ms < self._due_ms:
            self._due_ms = due_ms
            self._set_timer(min(_TIMER_MAX_S, (due_ms - self._clock.now_ms()) / 1000))

    def _set_timer(self, delay_s: float) -> None:
        """Make the queue's timer run in `delay_s` seconds, unless it is already set to run earlier."""
        time_s = self._clock.monotonic() + delay_s
        if time_s < self._timer_s and self.closed is None:
            if self._timer is not None:
                self._timer.cancel()
            self._timer_s = time_s
            self._timer = asyncio.get_running_loop().call_later(max(0.0, delay_s), self._on_timer)

    def _on_timer(self) -> None:
        """Expire locks and make due jobs ready, and set the timer again.

        If a rate limit or a filling batch may be holding jobs back, this also wakes the workers.
        """
        self._timer, self._timer_s = None, inf
        self.advance()
        delay_s = self._expiry_s - self._lock_clock.monotonic()
        if self._due_ms != NEVER:
            delay_s = min(delay_s, _TIMER_MAX_S, (self._due_ms - self._clock.now_ms()) / 1000)
        self._set_timer(max(_TIMER_MIN_S, delay_s))
        if self._rate is not None or self.batches.filling.since_s or self.batches.failures.is_pacing:
            self.wake()

    def _promote(self) -> None:
        """Drop the jobs that have passed their deadlines, make due jobs ready, and wake workers for them.

        If the queue no longer runs keys in order, blocked jobs become ready too. After about `JOBS_PER_STEP` jobs, the
        work continues in the next turn of the event loop.
        """
        self.owner.note_activity()
        now_ms = self._clock.now_ms()
        budget = JOBS_PER_STEP
        partitions = self.state.partitions.values()
        for index, jobs in list(self.state.partitions.items()):
            while budget > 0 and jobs.deadlines.wake_ms() <= now_ms:
                expired = jobs.deadlines.pop_due(now_ms).offsets
                self._expire_jobs(index, expired)
                budget -= _BLOCK_WEIGHT + _LOCK_WEIGHT * len(expired)
            if jobs.blocked.count and budget > 0 and not self.settings.is_ordered:
                offsets = jobs.blocked.offsets_in(0, NEVER, budget)
                jobs.unblock(offsets)
                budget -= len(offsets)
            while budget > 0 and jobs.delayed.wake_ms() <= now_ms:
                budget -= _BLOCK_WEIGHT + jobs.make_due_ready(now_ms)
        self._is_promoting = budget <= 0 and self.closed is None
        if self._is_promoting:
            asyncio.get_running_loop().call_soon(self._promote)
        else:
            self._due_ms = NEVER
            times_ms = [one.wake_ms() for jobs in partitions for one in (jobs.delayed, jobs.deadlines)]
            self._note_due(min(times_ms, default=NEVER))
        self.wake()

    def _expire_jobs(self, index: int, offsets: Iterable[int]) -> None:
        """End jobs whose deadlines have passed as expired, unless they have started.

        A job in its first attempt is checked again later, since its worker may still give it back.
        """
        jobs = self.state.partitions[index]
        for offset in offsets:
            if jobs.is_unstarted(offset):
                self.outcomes.end_unstarted(JobEnd(index, [offset], "expired", error="it has not started in time"))
            elif (lock := jobs.running.get(offset)) is not None and lock.attempts[offset] == 1:
                jobs.deadlines.put(offset, self._clock.now_ms() + _DEADLINE_RECHECK_MS, 0)

    def set_deadline(self, id: JobId, deadline_ms: int) -> None:
        """Move the time at which a job expires to a later one, which may be NEVER."""
        self.apply(FactsSet(self.state.number, id.partition, {"deadlines": pack_run([id.offset], deadline_ms)}))

    def _expire_locks(self) -> None:
        """End the locks whose time is up, for about `JOBS_PER_STEP` jobs at most, and note when to look again."""
        now_s = self._lock_clock.monotonic()
        now_ms = self._clock.now_ms()
        locks = [lock for lock in self.state.locks() if lock not in self._undelivered]
        next_s = min([lock.expires_s for lock in locks if lock.expires_s > now_s], default=inf)
        self._expiry_s = max(next_s, now_s + _SWEEP_PAUSE_S)
        budget = JOBS_PER_STEP
        for lock in [lock for lock in locks if lock.expires_s <= now_s]:
            if budget <= 0:
                self._expiry_s = now_s + _SWEEP_PAUSE_S
                break
            budget -= _LOCK_WEIGHT + len(lock.attempts)
            if lock.attempts:  # otherwise its jobs have gone back as followers
                self._expire_lock(lock, now_ms - round((now_s - lock.expires_s) * 1000))
        self.wake()

    def _expire_lock(self, lock: Lock, expired_ms: int) -> None:
        """Take the jobs of an expired lock away from their worker, and retry them as after a crash.

        Prefetched jobs and the jobs of a batch go back without using an attempt: the former may not have started, and
        most of the latter are probably harmless.
        """
        self.outcomes.note_outboxes(lock.partition, lock.attempts, [ALL_OUTBOXES])
        spared = set(self.followers.behind(lock.partition, lock.attempts))
        if lock.keeps_attempts:
            spared.update(lock.attempts)
            self.records.note_lost(lock)
        self.batches.failures.note_lost(lock, spared)
        self.followers.recall(lock.partition, list(lock.attempts))  # also those of cancelled jobs

        if not lock.keeps_attempts:
            self.runs.count_crash(lock, lock.attempts)
        for worker, offsets in lock.by_worker().items():
            self.counters.expired += len(offsets)
            if lock.keeps_attempts:
                self.outcomes.give_back(lock, offsets)
            else:
                reason = f"the lock of worker {worker} expired after {lock.duration_ms} ms"
                self.outcomes.retry(lock, offsets, reason, None, expired_ms, is_crash=True)
            self.outcomes.note_ending(lock, offsets, None)

    def has_lost_worker(self, id: JobId) -> bool:
        """Whether a job's last attempt ended with an expired lock."""
        return id in self.state.crashes

    # -- handing out jobs ----------------------------------------------------------------------------------------------

    def waiting_workers(self) -> list[Demand]:
        """The demands of the waiting workers, without those that only keep their places between two polls."""
        return [demand for demand in self.waiters if not demand.is_between_polls]

    def workers(self) -> dict[str, WorkerProfile]:
        """The workers that serve the queue, by name. Those without a stream count while they wait or hold jobs."""
        found = {}
        for lock in self.state.locks():
            found.update(
                dict.fromkeys(lock.by_worker() if lock.workers else [lock.worker], WorkerProfile(lock.release))
            )
        for demand in (*self.waiting_workers(), *self.registered):
            found[demand.request.worker] = demand.request.profile
        return found

    def ready_count(self, partitions: Collection[int] | None) -> int:
        """How many jobs are ready in these partitions, or in all."""
        count = 0
        for index, jobs in self.state.occupied.items():
            if partitions is None or index in partitions:
                count += jobs.ready.count
        return count

    def capacity(self, *, is_batch: bool = False) -> int:
        """How many more jobs the queue's limits allow to start now: singly, or with `is_batch` as one batch.

        The limits are a pause, the rate, `running_max`, and the memory for results that have yet to be moved.
        """
        if self.state.is_paused or self.state.unmoved_size > JOB_RESULTS_UNMOVED_SIZE:
            return 0
        if (self.settings.never_skips or self.settings.is_ordered) and self._stops_for_unreadable_jobs:
            return 0  # they may have any key
        count = NEVER
        if self._rate is not None:
            now_s = self._clock.monotonic()
            count = self._rate.allowed_in_batch(now_s) if is_batch else self._rate.allowed(now_s)
        if self.state.unmoved_size > TRANSIT_SMALL_SIZE:
            count = min(count, self._room_for_results())
        if self.settings.running_max is None:
            return count
        return min(count, self.settings.running_max - self._running_count())

    def _running_count(self) -> int:
        """How many jobs are locked by workers, in all partitions."""
        return sum([len(jobs.running) for jobs in self.state.occupied.values()])

    def _room_for_results(self) -> int:
        """How many more jobs may start before their results would exceed the memory for unmoved results.

        This assumes that their results are as large as the newest ones, and returns NEVER if those are small. Outcomes
        never wait for memory, so the start of a job is the last point at which results can be limited.
        """
        values = (result.value for result in reversed(self.state.unmoved_results.values()))
        size = max(map(len, filter(None, itertools.islice(values, _RESULTS_SAMPLED))), default=0)
        if size <= TRANSIT_SMALL_SIZE:
            return NEVER
        room = self.context.logs.transit.results_size_max - self.state.unmoved_size
        return max(1, room // size) - self._running_count()

    @property
    def keeps_keyed(self) -> bool:
        """Whether the handler of the last taker, or of a registered worker, never gives up on events with keys."""
        profiles = itertools.chain([self.last_taker], (demand.request.profile for demand in self.registered))
        return self.settings.is_ordered and any(self.state.topic in one.unskipping for one in profiles)

    @property
    def _stops_for_unreadable_jobs(self) -> bool:
        return self._has_unreadable_jobs and (self.settings.never_skips or self.keeps_keyed)

    @property
    def _has_unreadable_jobs(self) -> bool:
        """Whether the messages of any unfinished jobs are damaged, or cannot be read for another reason."""
        return "damage" in self.problems or any(jobs.unreadable.count for jobs in self.state.occupied.values())

    def eligible_count(self, jobs: PartitionState, *, is_batch: bool = False) -> int:
        """How many of a partition's next jobs may start now. Call `advance` first."""
        if self._is_promoting and self._has_expired_jobs(jobs):
            return 0
        return min(self.capacity(is_batch=is_batch), self._capacity_of(jobs))

    def _has_expired_jobs(self, jobs: PartitionState) -> bool:
        """While the queue is promoting: whether more jobs have expired than the turns of the loop have dropped yet."""
        return jobs.deadlines.wake_ms() <= self._clock.now_ms()

    def limit_reached(self, index: int) -> str:
        """In words, which limit keeps a job of a partition from starting now, if any. The queue must not be paused."""
        settings = self.settings
        if self._rate is not None and self._rate.allowed(self._clock.monotonic()) <= 0:
            return f"its queue is at its rate limit ({settings.rate_max:g} per second)"
        if problems := self.backpressure_problems():
            return problems[0]
        if self.batches.failures.pause_left_s():
            return "the calls of its handler keep failing, so the queue pauses between them"
        if self._stops_for_unreadable_jobs:
            return "its queue never skips a job, and some of its messages cannot be read"
        if self._room_for_results() <= 0:
            return "the broker has no memory for more large results until earlier ones are stored (memory_bytes)"
        if self.capacity() <= 0:
            return f"its queue is at its limit of running jobs ({settings.running_max})"
        if not self._capacity_of(self.state.partitions[index]):
            return "its partition has too many running jobs, or failed ones that have yet to be stored"
        return ""

    def backpressure_problems(self) -> list[str]:
        """A list with the message for reports if unmoved results keep the queue from handing out jobs; else empty."""
        if self.state.unmoved_size <= JOB_RESULTS_UNMOVED_SIZE:
            return []
        return [f"no jobs are handed out while {self.state.unmoved_size} bytes of results wait to be stored"]

    def set_paused(self, is_paused: bool) -> None:
        """Stop handing out jobs, or start again."""
        if is_paused != self.state.is_paused:
            self.apply(Paused(self.state.number, is_paused))
            self.gate.review_limits()
            self.wake()

    @property
    def is_served(self) -> bool:
        """Whether the queue's ready jobs can expect to start: it has a worker, and is not paused."""
        return self.has_worker and not self.state.is_paused

    def _available(self, partitions: Collection[int] | None) -> int:
        """How many ready jobs the limits on each partition let run."""
        count = 0
        for index, jobs in self.state.occupied.items():
            if self._is_promoting and self._has_expired_jobs(jobs):
                continue  # a woken worker would find nothing, and try again before `_promote` gets its turn
            if jobs.ready.count and (partitions is None or index in partitions):
                count += min(jobs.ready.count, self._capacity_of(jobs))
        return count

    def _capacity_of(self, jobs: PartitionState) -> int:
        """How many more jobs may run in a partition."""
        if len(jobs.failed) >= JOBS_FAILED_MAX:
            return 0
        return max(0, self.settings.partition_locks_max - len(jobs.running))

    def wake(self) -> None:
        """Wake as many waiting workers as it takes to hand out the available jobs.

        Each woken worker makes a take, and calls this again when that ends. If the rate limit allows no job now, the
        timer is set instead.
        """
        if not self.waiters:
            return
        lacks_keys = self.lacks_keys and any(jobs.blocked.count for jobs in self.state.occupied.values())
        for_parked = self._demand_for_parked() if self.parking.is_in_use else None
        wanted = self._available(None) + lacks_keys + (for_parked is not None)  # a take reads the keys
        if not wanted:
            return
        if (available := min(wanted, self.capacity())) <= 0:
            if self._rate is not None and (wait_s := self._rate.wait_s()):
                self._set_timer(max(_TIMER_MIN_S, wait_s))
            return
        if for_parked is not None:
            for_parked.wake()
            return
        woken = []
        for demand in self.waiters:
            partitions = demand.request.topics[self.state.topic]
            if demand.request.batching and self._awaits_batch(demand.request):
                continue
            if partitions is None or lacks_keys or self._available(partitions):
                woken.append(demand)
                if (available := available - demand.credit) <= 0:
                    break
        for demand in woken:
            demand.wake()

    def batching_of(self, request: TakeRequest) -> Batching | None:
        """The batches that a worker wants from this queue; None if it gets single jobs."""
        return request.batching.get(self.state.topic)

    def full_batch_count(self, index: int, request: TakeRequest, batching: Batching) -> int:
        """How many jobs make a full batch in a partition, given the worker's wish and the limits on count and size."""
        size_max = min(request.size_max, self.context.logs.transit.answer_size_max)
        fitting_count = self.batches.filling.count_within(index, size_max)
        return min(batching.size, ceiling_of(self.settings).job_count, fitting_count)

    def _may_delay(self, batching: Batching) -> bool:
        """Whether anything can keep ready jobs from the free slot of a handler that takes batches."""
        return bool(batching.wait_ms or self._rate is not None or self.batches.failures.is_pacing)

    def _batch_wait_s(self, index: int, request: TakeRequest, batching: Batching) -> float:
        """For how much longer the ready jobs of a partition have to wait before they go to this worker."""
        if not self._may_delay(batching):
            return 0
        room = self._capacity_of(self.state.partitions[index])
        if self.settings.running_max is not None:
            room = min(room, self.settings.running_max - self._running_count())
        wait_s = self.batches.wait_s(index, batching, self.full_batch_count(index, request, batching), room)
        return wait_s if self._rate is None else max(wait_s, self._rate.batch_wait_s(self._clock.monotonic()))

    def _awaits_batch(self, request: TakeRequest) -> bool:
        """Whether no batch is due for a worker. The timer is then set for the first that will be."""
        if (batching := self.batching_of(request)) is None or not self._may_delay(batching):
            return False
        if self.needs_keys(request.topics[self.state.topic]):  # a take reads them
            return False
        partitions = request.topics[self.state.topic]
        waits_s = [
            self._batch_wait_s(index, request, batching)
            for index, jobs in self.state.occupied.items()
            if jobs.ready.count and self._capacity_of(jobs) and (partitions is None or index in partitions)
        ]
        if wait_s := min(waits_s, default=0):
            self._set_timer(max(_TIMER_MIN_S, wait_s))
        return wait_s > 0

    def next_ordinary_jobs(
        self, index: int, request: TakeRequest, count: int, batching: Batching | None, *, will_commit: bool = False
    ) -> list[int]:
        """The offsets of up to `count` jobs that a worker gets next from a partition; empty if they need a take.

        A take is needed to compare priorities, to offer parked jobs, and for a job that has had an attempt, which may
        have to run alone. A take also waits for a commit if a job has passed the gate, or the queue runs keys in order.
        With `will_commit`, the caller does so for jobs that have passed the gate. Unique jobs still need a take, which
        first reads the calls that may be merged into them. With `batching`, the jobs are one batch, unless a take has
        to choose the jobs of that batch or its time.

        Call `advance` before choosing the worker. Nothing may wake that worker until `start_ordinary` has served it.
        """
        partitions = request.topics[self.state.topic]
        if partitions is not None and index not in partitions:
            return []
        if batching is not None and (self._may_delay(batching) or self.batches.may_choose(index)):
            return []
        if self.settings.is_ordered or (self.state.has_priorities and self._may_have_ranked_jobs()):
            return []
        if self.parking.is_in_use and self._demand_for_parked() is not None:
            return []

        offsets, attempts = self._choose_jobs(index, count)
        jobs = self.state.partitions[index]
        need_take = jobs.unique_keys if will_commit else jobs.conditional
        if any(attempts) or (need_take.count and any(map(need_take.get, offsets))):
            return []
        return sorted(offsets)

    def _may_have_ranked_jobs(self) -> bool:
        """Whether the next job of any partition has a priority, or the gate may be about to release such a job."""
        partitions = self.state.occupied.values()
        return self.gate.has_unexamined_jobs or any(jobs.ready.count and jobs.most_urgent()[0] for jobs in partitions)

    def note_served(self) -> None:
        """Note that this queue has handed out jobs, so that the other queues of its workers go first."""
        self.served_turn = next(_turns)

    def start_ordinary(
        self, index: int, messages: Selection, demand: Demand, batching: Batching | None, *, is_plain: bool
    ) -> None:
        """Lock the jobs from `next_ordinary_jobs`, and send them to a waiting worker, whose turn then ends."""
        lock = self._new_lock(index, demand.request, demand.request_id, demand.credit, dict.fromkeys(messages.found, 1))
        if batching is not None:
            lock.keeps_attempts = lock.is_batch = True
        self.apply(Locked(self.state.number, lock))
        if batching is not None:
            self.batches.failures.note_started(lock)
            self.batches.filling.note_locked(index, is_full=len(messages.found) == batching.size)
            self.batches.filling.note_delivered(index, len(messages.found), messages.size)

        self.note_served()
        self.waiters[demand] = self.waiters.pop(demand)
        demand.receive(self.taken(lock, messages, demand.request, is_plain=is_plain))

    def lock_reserved(self, index: int, offsets: list[int], demand: Demand) -> Lock:
        """Lock jobs from `next_ordinary_jobs` that wait for a commit. The lock cannot expire before `deliver`."""
        lock = self._new_lock(index, demand.request, demand.request_id, len(offsets), dict.fromkeys(offsets, 1))
        self._undelivered[lock] = self._deadlines_of(lock)
        self.apply(Locked(self.state.number, lock))
        self.note_served()
        return lock

    def taken(self, lock: Lock, messages: Selection, request: TakeRequest, *, is_plain: bool) -> Taken:
        """Count the jobs of a lock as taken, and build the `Taken` that carries their messages to the worker."""
        self.counters.taken += len(messages.found)
        payloads = messages.payloads() if request.wants_values else None
        if payloads is not None:
            data = b""
        elif self.parking.refusals.is_in_use and request.profile.instance:
            data = self.parking.refusals.with_waits(lock.partition, messages)
        else:
            data = messages.data()
        jobs = self.state.partitions[lock.partition]
        if jobs.computed_headers.count and any(map(jobs.computed_headers.by_offset.get, messages.found)):
            data = b"".join([encode([jobs.computed_headers.added_to(record)]) for record in records_of(data)])
        numbers = self.gate.numbers
        if numbers.overrides and any(numbers.has_more_places(jobs, offset) for offset in messages.found):
            data = b"".join([encode([numbers.shown_to_worker(jobs, record)]) for record in records_of(data)])
        if jobs.returns.count:
            self.runs.note_handed_out(lock.partition, messages)
        may_be_spent = jobs.setbacks.count and not self.settings.never_skips

        return Taken(
            topic=self.state.topic,
            partition=lock.partition,
            token=lock.token,
            lock_ms=lock.duration_ms,
            offsets=messages.found,
            attempts=list(map(lock.attempts.__getitem__, messages.found)),
            data=data,
            is_plain=is_plain,
            attempts_max=JOB_ATTEMPTS_MAX if self.settings.never_skips else self.settings.attempts_max,
            payloads=payloads,
            result_size_max=self._result_size_max,
            is_prefetched=lock.keeps_attempts and not lock.is_batch,
            after={} if lock.is_batch else lock.after,
            is_ordered=self.settings.is_ordered,
            bookmarks=self.runs.bookmarks_of(lock.partition, messages.found) if jobs.bookmarks.size else None,
            forgiven=jobs.forgiven_attempts(messages.found) if jobs.setbacks.count else None,
            is_batch=lock.is_batch,
            batch_ceiling=self._batch_ceiling(request) if lock.is_batch else "",
            keeps_keyed=lock.keeps_keyed,
            crashed=jobs.crashed_jobs(messages.found) if may_be_spent else None,
            upgraded_ms=self.state.upgraded_ms or 0,
        )

    def _batch_ceiling(self, request: TakeRequest) -> str:
        """In words, which setting of the queue keeps batches below the size that the worker wants, if any."""
        count, setting = ceiling_of(self.settings)
        return f"{setting} allows {count}" if count < request.batching[self.state.topic].size else ""

    def has_conditions(self, taken: list[Taken]) -> bool:
        """Whether any of these jobs has passed the gate."""
        for one in taken:
            conditional = self.state.partitions[one.partition].conditional
            if conditional.count and any(map(conditional.get, one.offsets)):
                return True
        return False

    def is_suspect(self, index: int, offset: int, attempts: int) -> bool:
        """Whether a job with this many used attempts may be crashing its workers, and so is handed out alone."""
        jobs = self.state.partitions[index]
        harmless = jobs.setbacks.of(offset).harmless if jobs.setbacks.count else 0
        return attempts - harmless >= max(1, min(_SUSPECT_ATTEMPTS, self.settings.attempts_max - 1))

    def next_jobs(self, index: int, count: int, *, is_batch: bool = False) -> tuple[list[int], list[int]]:
        """Drop the jobs that have expired while a take was waiting for a read, and choose the take's next jobs.

        Returns the offsets and the used attempts of up to `count` jobs of a partition. This may wake waiting workers.
        """
        if self.state.partitions[index].deadlines.count:
            self.advance()
        return self._choose_jobs(index, count, is_batch=is_batch)

    def _choose_jobs(self, index: int, count: int, *, is_batch: bool = False) -> tuple[list[int], list[int]]:
        """The offsets and the used attempts of up to `count` of a partition's most urgent jobs that can start now.

        The jobs are in the order in which they start. Ready jobs whose keys are at their rate limits are paced. If that
        takes too long, no jobs are returned, and another call goes on.
        """
        jobs = self.state.partitions[index]
        count_max = min(count, self.eligible_count(jobs, is_batch=is_batch))
        budget = JOBS_PER_STEP
        while count_max > 0 and jobs.ready.count and budget > 0:
            _, ready = jobs.most_urgent()
            has_order = self.settings.is_ordered or self.chains.orders is not None
            offsets, attempts = self._front_in_key_order(index, count_max) if has_order else ready.front(count_max)
            paced_count = jobs.paced.count
            if not (jobs.limit_keys.count and self.gate.rates.hold_back(jobs, offsets, self.wake)):
                return offsets, attempts
            budget -= _PACING_WEIGHT * (jobs.paced.count - paced_count) + len(offsets)
        return [], []

    def _front_in_key_order(self, index: int, count_max: int) -> tuple[list[int], list[int]]:
        """The offsets and the used attempts of the next ready jobs of a partition, of which there must be some.

        Jobs are left out until the keys before them have been read, and ready jobs that turn out to be behind another
        job with their key are blocked.
        """
        _, ready = self.state.partitions[index].most_urgent()
        offsets, attempts = ready.front(count_max)
        if self.chains.orders is not None and self.chains.block_followers(index, sorted(offsets)):
            checked, _ = ready.front(count_max + JOBS_PER_STEP)
            self.chains.block_followers(index, sorted(checked))
            offsets, attempts = ready.front(count_max)
            _keep_while(set(checked).__contains__, offsets, attempts)
        if self.settings.is_ordered:
            _keep_while(self.chains.known_end(index).__gt__, offsets, attempts)
        return offsets, attempts

    def lock_jobs(self, index: int, request: TakeRequest, credit: int, count_max: int) -> Lock | None:
        """Lock up to `count_max` of a partition's next jobs for a request that lacks `credit` jobs, or return None.

        A suspect is locked only alone, for a request that has no other job yet. If this returns None after blocking or
        pacing jobs, another call may find more. The lock cannot expire before `deliver` is called.
        """
        offsets, attempts = self.next_jobs(index, count_max)
        if any(attempts):
            for number, tried in enumerate(attempts):
                if tried and self.is_suspect(index, offsets[number], tried):
                    count = number or int(credit == request.count_max)
                    del offsets[count:], attempts[count:]
                    break
        if not offsets:
            return None
        started = dict.fromkeys(sorted(offsets), 1)
        if any(attempts):
            started = {offset: tried + 1 for offset, tried in sorted(zip(offsets, attempts, strict=True))}
        lock = self._new_lock(index, request, request.id, credit, started)
        self._undelivered[lock] = self._deadlines_of(lock)
        self.apply(Locked(self.state.number, lock))
        return lock

    def lock_batch(self, index: int, request: TakeRequest, batching: Batching) -> Lock | None:
        """Lock jobs for one slot of a handler that takes batches: a batch, or a single job that cannot be in one.

        Returns None if no job can start, or the batch has to wait for longer.
        """
        jobs = self.state.partitions[index]
        if not jobs.ready.count or self._batch_wait_s(index, request, batching):
            return None
        blocked_count = jobs.blocked.count
        if not (ready := dict(zip(*self.next_jobs(index, batching.size, is_batch=True), strict=True))):
            return None
        if jobs.blocked.count > blocked_count:  # some have only seemed to be ready
            self.batches.filling.forget_count(index)
            if self._batch_wait_s(index, request, batching):
                return None

        count = min(batching.size, self.eligible_count(jobs, is_batch=True))
        batch = self.batches.choose(index, ready, count)
        if batch.attempts:
            lock = self.lock_chosen(index, request, batch.attempts, batch.after, is_batch=True)
            self.batches.failures.note_started(lock)
            is_full = len(lock.attempts) >= self.full_batch_count(index, request, batching)
            self.batches.filling.note_locked(index, is_full=is_full)
        elif (single := self.lock_jobs(index, replace(request, count_max=1), 1, 1)) is not None:
            lock = single
        else:
            return None
        if self._rate is not None:
            self._rate.note_batch(len(lock.attempts), self._clock.monotonic())
        return lock

    def note_batch_read(self, lock: Lock, locked_count: int, messages: Selection) -> None:
        """Note the messages of a batch. Of its `locked_count` jobs, those that did not fit have been given back."""
        self.batches.filling.note_locked(lock.partition, is_full=messages.is_full)
        if messages.found:
            self.batches.filling.note_delivered(lock.partition, len(messages.found), messages.size)
        if self._rate is not None:
            self._rate.refund_batched(locked_count - len(lock.attempts))

    def lock_chosen(
        self, index: int, request: TakeRequest, attempts: dict[int, int], after: dict[int, int], *, is_batch: bool
    ) -> Lock:
        """Lock the jobs that prefetch.py or batches.py has chosen. If this lock expires, its jobs keep their attempts.

        `attempts` has the number of each job's attempt, by ascending offset. `after` says which job has to succeed
        before another job with the same key may start.
        """
        lock = self._new_lock(index, request, request.id, request.count_max, attempts)
        lock.keeps_attempts = True
        lock.is_batch = is_batch
        lock.after = after
        self._undelivered[lock] = self._deadlines_of(lock)
        self.apply(Locked(self.state.number, lock))
        self.followers.add(lock)
        return lock

    def _deadlines_of(self, lock: Lock) -> dict[int, int]:
        """By offset, the deadlines of the jobs in a new lock that can still expire. Call it before applying the lock.

        The queue's state cannot be asked later, since `_expire_jobs` moves the deadlines of running jobs.
        """
        jobs = self.state.partitions[lock.partition]
        if not jobs.deadlines.count:
            return {}
        deadlines = jobs.deadlines.get_many(sorted(lock.attempts)).entries()
        return {offset: deadline_ms for offset, deadline_ms, _ in deadlines if jobs.is_unstarted(offset)}

    def is_too_late(self, lock: Lock) -> bool:
        """Whether a job of an undelivered lock has expired while the lock was being stored, or its messages read."""
        if not (deadlines := self._undelivered.get(lock)):
            return False
        before_ms = self._clock.now_ms() - _DELIVERY_GRACE_MS
        return any(deadline_ms < before_ms and offset in lock.attempts for offset, deadline_ms in deadlines.items())

    def withdraw(self, lock: Lock) -> None:
        """Take back the jobs of an undelivered lock, and drop those that have expired. Call `deliver` afterwards."""
        if not lock.attempts:
            return
        now_ms = self._clock.now_ms()
        deadlines = self._undelivered[lock]
        expired = [offset for offset in lock.attempts if deadlines.get(offset, NEVER) <= now_ms]

        self.gate.rates.refund(self.state.partitions[lock.partition], lock.attempts)
        self.outcomes.give_back(lock, list(lock.attempts))
        self._expire_jobs(lock.partition, expired)

    def deliver(self, lock: Lock) -> None:
        """Let a lock's time count from now, as its jobs are being sent to the worker.

        The time for reading the messages and storing the lock does not count, so a slow disk cannot use a lock up.
        """
        self._undelivered.pop(lock, None)
        self._start_lock(lock)

    def _new_lock(self, index: int, request: TakeRequest, id: int, credit: int, attempts: dict[int, int]) -> Lock:
        """Create a lock with a new token for these jobs, and count them against the rate limits.

        `id` is the request's present id, and `credit` is how many jobs the request still lacks. The caller applies the
        change `Locked`.
        """
        if self._rate is not None:
            self._rate.spend(len(attempts))
        if (jobs := self.state.partitions[index]).limit_keys.count and self.gate.numbers.may_have_rates(jobs):
            self.gate.rates.spend(jobs, attempts)
            self.gate.note_started(self, index, list(attempts))
        self._token += 1
        duration_ms = request.lock_ms or self.settings.lock_ms
        lock = Lock(index, self._token, request.worker, request.is_kafka, self._clock.now_ms(), duration_ms, attempts)
        lock.request_id = id
        lock.user = request.user
        lock.release = request.profile.release
        lock.keeps_keyed = self.settings.is_ordered and self.state.topic in request.profile.unskipping
        for topic, handler in request.profile.handlers:
            is_new = topic == self.state.topic and handler != self.state.summary.handler
            if is_new and not is_task_queue(self.state.group, topic):
                self.update_summary(SummaryUpdate(handler=handler))
        if request.workers:
            taken_count = request.count_max - credit
            lock.workers = dict(zip(attempts, request.workers[taken_count:], strict=False))
        self._start_lock(lock)
        return lock

    def update_summary(self, update: SummaryUpdate) -> None:
        """Change the summary of the queue's attempts."""
        self.apply(ResultsMoved.updating(self.state.number, update))

    def _start_lock(self, lock: Lock) -> None:
        """Set the time at which a lock expires, and move the queue's timer if no other lock expires earlier."""
        lock.expires_s = self._lock_clock.monotonic() + lock.duration_ms / 1000
        if lock.expires_s < self._expiry_s:
            self._expiry_s = lock.expires_s
            self._set_timer(lock.duration_ms / 1000)

    def set_aside(self, index: int, offsets: list[int]) -> None:
        """Stop handing out these ready jobs, whose messages cannot be read. They do not hold up their keys."""
        self.state.partitions[index].set_aside(offsets)
        self.chains.leave(index, offsets)

    def set_some_aside(self, index: int, offsets: Range) -> bool:
        """Set the first ready jobs of a range aside, unless dead letters stand in. Returns whether there were any."""
        jobs = self.state.partitions[index]
        some = sorted(jobs.ready.offsets_in(*offsets, JOBS_PER_STEP) + jobs.blocked.offsets_in(*offsets, JOBS_PER_STEP))
        for revived in jobs.revived.values():
            some = [offset for offset in some if revived.get(offset) is None]
        self.set_aside(index, some)
        return bool(some)

    def take_back(self, index: int, offsets: Range) -> None:
        """Make the jobs of a range ready again that were set aside."""
        if back := self.state.partitions[index].take_back(offsets):
            self.chains.rejoin(index, back)
            self.wake()

    # -- jobs that some workers cannot run -----------------------------------------------------------------------------

    def has_worker_for(self, task: str) -> bool:
        """Whether a worker that still takes jobs can run a task."""
        demands = itertools.chain(self.registered, self.waiting_workers())
        return any(demand.request.profile.can_run(task) for demand in demands)

    def is_parked_for_nobody(self, id: JobId) -> bool:
        """Whether a job is parked, and no connected worker can run it."""
        if not self.parking.is_in_use or (key := self.parking.find(id)) is None:
            return False
        demands = itertools.chain(self.registered, self.waiters)
        return not any(self.parking.can_run(demand.request.profile, id.partition, key) for demand in demands)

    def park_locked(self, lock: Lock, unfit: JobsByKey) -> bool:
        """Undo a lock from `lock_jobs`, and park those of its jobs that its worker cannot run. Returns as `park`."""
        self.refund_starts(len(lock.attempts))
        self.gate.rates.refund(self.state.partitions[lock.partition], lock.attempts)
        self.outcomes.give_back(lock, list(lock.attempts))
        return self.park(lock.partition, unfit)

    def refund_starts(self, count: int) -> None:
        """Let so many jobs that were handed out, but have not started, not count towards the queue's rate limit."""
        if self._rate is not None:
            self._rate.refund(count)

    def park(self, index: int, unfit: JobsByKey) -> bool:
        """Park those of these jobs that are ready. Returns whether any has given up its place behind its key."""
        workers = [demand.request.profile for demand in itertools.chain(self.registered, self.waiters)]
        return self.parking.park(index, unfit, workers)

    def unpark_for(self, request: TakeRequest, count: int) -> None:
        """Make those parked jobs ready that may be among the next `count` of a worker."""
        partitions = request.topics[self.state.topic]
        count = min(count, self.capacity())
        for index, jobs in self.state.partitions.items():
            if count > 0 and (partitions is None or index in partitions):
                for key in self.parking.keys_for(request.profile, index):
                    self.parking.unpark(index, key, min(count, self._capacity_of(jobs)))

    def _demand_for_parked(self) -> Demand | None:
        """The first waiting worker that can start a parked job."""
        sources = [index for index, jobs in self.state.partitions.items() if jobs.parked and self._capacity_of(jobs)]
        for demand in self.waiters:
            partitions = demand.request.topics[self.state.topic]
            for index in sources:
                if (partitions is None or index in partitions) and self.parking.keys_for(demand.request.profile, index):
                    return demand
        return None

    # -- keys in order -------------------------------------------------------------------------------------------------

    @property
    def lacks_keys(self) -> bool:
        """Whether some jobs cannot be handed out before their keys, or earlier ones, have been read."""
        return self.settings.is_ordered and not self.chains.is_complete

    def needs_keys(self, partitions: Collection[int] | None) -> bool:
        """Whether keys have to be read before any job of these partitions can be handed out."""
        if not self.lacks_keys:
            return False
        if self.state.has_priorities or self.state.has_turns:  # the next job may be anywhere
            return True
        for index, jobs in self.state.occupied.items():
            is_wanted = partitions is None or index in partitions
            if is_wanted and jobs.ready.first_offset() < self.chains.known_end(index) and self._capacity_of(jobs):
                return False
        return True

    def _forget_order(self) -> None:
        """Drop the chains of keys. If the group needs them, they are rebuilt before the next job is handed out."""
        self.chains.forget()
        self._note_due(0)
        self.wake()

    # -- running jobs --------------------------------------------------------------------------------------------------

    def check_room_for(self, results: Collection[bytes]) -> None:
        """Check that the queue has memory for these results until they are moved. Raises: Throttled.

        A single result may take the queue past its limit, but several may not.
        """
        size = sum(map(len, results)) if len(results) > 1 else 0
        if self.state.unmoved_size + size > UNMOVED_SIZE_MAX:
            problem = self.problems.get("results", "results arrive faster than a quota or the disk allows")
            raise Throttled(f"the queue cannot accept another result yet: {problem}", _RESULT_RETRY_MS)

    def return_unanswered(self, request_ids: Sequence[range]) -> None:
        """Give back the jobs of these requests, whose answers never reached the worker."""
        for lock in self.state.locks():
            if lock.request_id and any(lock.request_id in some for some in request_ids):
                self.outcomes.give_back(lock, list(lock.attempts))

    def extend(self, lock: Lock, offsets: list[int], duration_ms: int) -> None:
        """Renew the lock of these jobs, so that it expires `duration_ms` from now.

        The lock's other jobs keep their time. A change is stored only if the lock is split or gets another duration.
        """
        if len(offsets) < len(lock.attempts) or duration_ms != lock.duration_ms:
            attempts = {offset: lock.attempts[offset] for offset in offsets}
            workers = {offset: lock.workers[offset] for offset in offsets if offset in lock.workers}
            after = {offset: lock.after[offset] for offset in offsets if offset in lock.after}
            lock = replace(lock, duration_ms=duration_ms, attempts=attempts, workers=workers, after=after)
            self.apply(Locked(self.state.number, lock))
        self._start_lock(lock)

    # -- periodic work -------------------------------------------------------------------------------------------------

    def forget_old_endings(self) -> None:
        """Forget the failed attempts, the progress and the cancellations that nobody will ask about any more."""
        endings = self.state.endings
        now_ms = self._clock.now_ms()
        while endings and next(iter(endings.values())).time_ms < now_ms - JOB_ENDINGS_KEPT_MS:
            endings.popitem(last=False)
        self.progress.keep_only(self.state.is_running)
        self.cancelled.forget_old(now_ms)

    def wake_job_waiters(self) -> None:
        """Wake the requests that wait for jobs which have ended without a change that names them, as in a purge."""
        for id in self.job_waiters.by_key:
            jobs = self.state.partitions.get(id.partition)
            if jobs is not None and jobs.has_read(id.offset) and jobs.state_of(id.offset) in {None, JobState.DEAD}:
                self.job_waiters.wake([id])
