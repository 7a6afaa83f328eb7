"""One queue at work: its state, its settings and its parts, and the listeners that keep those parts up to date.

Every decision is made and applied without an `await` in between. `__init__.py` says what each part does.
"""

import asyncio
import itertools
from collections.abc import Awaitable, Callable, Collection, Mapping
from functools import partial
from typing import Any

from logmq.broker.queues.core.background import BackgroundWork
from logmq.broker.queues.core.batches import Batches
from logmq.broker.queues.core.capacity import Capacity
from logmq.broker.queues.core.chains import Chains
from logmq.broker.queues.core.context import QueueContext
from logmq.broker.queues.core.followers import Followers
from logmq.broker.queues.core.group import GroupTrees, QueueGate
from logmq.broker.queues.core.locks import Locks
from logmq.broker.queues.core.outcomes import Outcomes
from logmq.broker.queues.core.owner import StateOwner
from logmq.broker.queues.core.parking import Parking
from logmq.broker.queues.core.progress import QueueProgress
from logmq.broker.queues.core.refusals import Refusals
from logmq.broker.queues.core.runs import Runs
from logmq.broker.queues.core.timer import Timer, next_time_ms
from logmq.broker.queues.core.workers import Workers
from logmq.broker.queues.state.changes import (
    Buried,
    FactsSet,
    Failed,
    Finished,
    MessagesRead,
    Paused,
    Purged,
    Requeued,
    ResultsMoved,
    Sought,
    Upgraded,
)
from logmq.broker.queues.state.job_list import NEVER, pack_run, packed_offsets
from logmq.broker.queues.state.state import QueueState
from logmq.broker.queues.state.summary import SummaryUpdate
from logmq.broker.queues.storing.state_log import StateLog
from logmq.broker.waiting import KeyedWaiters
from logmq.config.groups import QueueSettings
from logmq.diagnostics.log_relay import logger
from logmq.diagnostics.problems import ProblemKind
from logmq.errors import LogMQError, UnknownTopic
from logmq.limits import JOB_ENDINGS_KEPT_MS, JOB_RESULT_SIZE_MAX, KIB
from logmq.model import TopicMetadata
from logmq.wire.job_state import ENDED_STATES
from logmq.wire.jobs import JobId

_log = logger(__name__)
_turns = itertools.count(1)
"""The source of `Queue.served_turn`."""

_LASTING_PROBLEMS = frozenset(
    {"damage", "dead letters", "lost letters", "results", "conditions", "parents", "duplicates"}
)
"""The problems that end when their cause is removed. The others report an event, and stay until a restart."""
_ACK_OVERHEAD = KIB
"""What a request with one result has besides the result."""


class Queue:
    """The jobs of one group in one topic. Not thread-safe."""

    # With more than 30 attributes, Python would give each instance a dictionary of 1.6 kB.
    __slots__ = (
        "_background",
        "_checked_topic",
        "_name",
        "apply",
        "awaits_topic",
        "batches",
        "cancelled",
        "capacity",
        "chains",
        "closed",
        "context",
        "counters",
        "followers",
        "gate",
        "job_waiters",
        "locks",
        "log",
        "outcomes",
        "owner",
        "parking",
        "problems",
        "progress",
        "records",
        "result_size_max",
        "runs",
        "served_turn",
        "settings",
        "state",
        "timer",
        "trees",
        "unread_ends",
        "wake",
        "workers",
    )

    def __init__(
        self, state: QueueState, log: StateLog, context: QueueContext, *, gate: QueueGate, trees: GroupTrees
    ) -> None:
        """Start to serve a queue whose state has been created or loaded."""
        self.state = state
        self.log = log
        """The state log, only for waiting until changes are stored. They are made with `apply`."""
        self.owner = StateOwner(log)
        self.apply = self.owner.apply
        self.context = context
        self.gate = gate
        self.trees = trees
        self.settings = context.settings_of(state.group, state.topic)
        self.result_size_max = _result_size_max(context)

        self.closed: LogMQError | None = None
        """The error that `close` was given; None while the queue is open."""
        self.problems: dict[str, str] = {}
        """The latest problem of each kind."""
        self.awaits_topic = False
        """Whether its topic was missing when it was loaded, without having been deleted."""
        self.unread_ends: Mapping[int, int] = {}
        """Where partitions with unread messages ended at the load. A crash may have undone runs of those jobs."""
        self.served_turn = 0
        """A counter's value when the queue last handed out jobs. Among a worker's queues, the lowest goes first."""
        self.job_waiters: KeyedWaiters[JobId, None] = KeyedWaiters()
        """The requests that wait until a job is finished or has failed."""
        self._name = f"the queue of group {state.group} on topic {state.topic}"
        self._background: list[BackgroundWork] = []
        """What `close` has to cancel."""
        self._checked_topic: TopicMetadata | None = None
        """The metadata that `topic` last saw. A topic that changes gets a new object."""

        # The parts, each after those that it needs.
        self.chains = Chains(state, gate.note_blocked)
        self.outcomes = Outcomes(state, self.owner, context.clock, lambda: self.settings, self.chains, gate.numbers)
        self.counters = self.outcomes.counters
        self.records = self.outcomes.records
        self.cancelled = self.outcomes.cancelled
        self.runs = Runs(state, self.owner, context)
        self.followers = Followers(state, self.outcomes)
        self.batches = Batches(state, self.owner, self.chains, context.clock)
        self.parking = Parking(
            state, self.owner, self.chains, self.outcomes, Refusals(context.clock), partial(gate.reexamine, self)
        )
        self.progress = QueueProgress(context.progress_budget)
        self.timer = Timer(self)
        self.locks = Locks(self)
        self.capacity = Capacity(self)
        self.workers = Workers(self)
        self.wake = self.workers.wake
        self._resume()

    def _resume(self) -> None:
        """Start the queue's listeners, locks and timer."""
        # Put the rate, the overrides of limits, and the stored pauses of keys into force.
        self.capacity.adopt_rate()
        self.gate.adopt_overrides(self.settings.limit_overrides)
        for key in self.state.key_pauses:
            self.gate.rates.adopt_pause(self.state, key)

        self._listen()
        if self.state.upgraded_ms is None:  # a release before 0.15 has stored the queue
            self.apply(Upgraded(self.state.number, self.context.clock.now_ms()))
        if self.settings.is_ordered or self.settings.never_skips:  # other queues give up on their jobs
            self.outcomes.deadly.find_loaded()
        self.locks.resume()
        self.timer.run_within(0.0)  # jobs may have become due while the queue was not loaded

    def close(self, error: LogMQError) -> None:
        """Stop the queue's background work, drop its jobs from memory, and wake all who wait for it.

        Calls that are in progress fail with `error`. The state log must be closed, or be told next that the queue is
        deleted.
        """
        self.owner.note_activity()  # if the queue is asleep, this brings its workers back, so that they are woken below
        self.closed = error
        for work in self._background:
            work.cancel()

        self.chains.forget()
        self.parking.refusals.forget_jobs()
        _drop_jobs(self.state)
        self.gate.restart()  # the group's gate is rebuilt without this queue's jobs
        self.progress.clear()

        self.job_waiters.wake(self.job_waiters.by_key)
        self.timer.stop()
        for demand in list(self.workers.waiting):
            demand.wake()

    def topic(self) -> TopicMetadata:
        """The queue's topic. If its metadata has changed, the chains adopt its new boundaries.

        Raises: UnknownTopic, also if another topic has its name now; the error of `close`.
        """
        if self.closed is not None:
            raise self.closed.with_traceback(None)
        topic = self.context.logs.topics.get(self.state.topic)
        if topic is not self._checked_topic:
            if topic.id != self.state.topic_id:
                raise UnknownTopic(topic.name)
            self._checked_topic = topic
            # A boundary is where the partitions ended when keys moved between them. While the topic is being changed
            # (`pause_id`), the latest boundary may be missing.
            self.chains.follow(self.context.logs.epochs.boundaries_of(topic), is_paused=bool(topic.key_layout.pause_id))
        return topic

    @property
    def is_asleep(self) -> bool:
        """Whether the queue has no job to hand out, and the streams of its workers no longer wait at it."""
        return self.owner.on_activity is not None

    @property
    def is_served(self) -> bool:
        """Whether the queue's ready jobs can expect to start: it has a worker, and is not paused."""
        return self.workers.have_asked_lately and not self.state.is_paused

    @property
    def may_hold(self) -> bool:
        """Whether the queue may keep results and dead letters for longer than their retention."""
        is_limited = self.context.registry.is_limited(self.state.group, self.state.topic)
        return self.settings.holds_retention and not is_limited

    def ready_count(self, partitions: Collection[int] | None) -> int:
        """How many jobs are ready in these partitions, or in all."""
        count = 0
        for index, jobs in self.state.occupied.items():
            if partitions is None or index in partitions:
                count += jobs.ready.count
        return count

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

    def background_work(self, activity: str, work: Callable[[], Awaitable[None]]) -> BackgroundWork:
        """Create a piece of background work, which the caller starts, and which is cancelled when the queue closes."""
        background = BackgroundWork(activity, work, self.context.logs.store.metrics.problems, self._name)
        self._background.append(background)
        return background

    # -- changing it ---------------------------------------------------------------------------------------------------

    def advance(self) -> None:
        """Adopt changed settings, expire locks, and make due jobs ready. To be called before each operation."""
        settings = self.context.settings_of(self.state.group, self.state.topic)
        if settings is not self.settings:  # the cache returns the same object until something changes
            self._adopt(settings)
        if self.context.lock_clock.monotonic() >= self.locks.next_expiry_s:
            self.locks.end_expired()
        timer = self.timer
        # A timer that is behind moves the due jobs itself, a step in each turn.
        if timer.due_ms != NEVER and not timer.is_behind and timer.has_due_jobs:
            timer.move_due_jobs()
        if self.gate.rates.lines:  # some jobs wait for the rates of their keys, or for the end of pauses
            self.gate.rates.advance()

    def _adopt(self, settings: QueueSettings) -> None:
        """Switch to the group's present settings, and wake workers, since a limit may have been raised."""
        if settings != self.settings:  # a new object may have the same values, and then wakes no sleeping queue
            self.owner.note_activity()
        self.settings = settings
        self.capacity.adopt_rate()
        self.gate.adopt_overrides(settings.limit_overrides)
        if not settings.is_ordered:
            self._forget_order()
        self.wake()

    def set_paused(self, is_paused: bool) -> None:
        """Stop handing out jobs, or start again."""
        if is_paused != self.state.is_paused:
            self.apply(Paused(self.state.number, is_paused))
            self.gate.review_limits()  # the places of limits go only to queues that are served
            self.wake()

    def set_deadline(self, id: JobId, deadline_ms: int) -> None:
        """Move the time at which a job expires to a later one, which may be NEVER."""
        self.apply(FactsSet(self.state.number, id.partition, {"deadlines": pack_run([id.offset], deadline_ms)}))

    def update_summary(self, update: SummaryUpdate) -> None:
        """Change the summary of the queue's attempts."""
        self.apply(ResultsMoved.updating(self.state.number, update))

    def note_served(self) -> None:
        """Note that this queue has handed out jobs, so that the other queues of its workers go first."""
        self.served_turn = next(_turns)

    def forget_old_endings(self) -> None:
        """Forget the failed attempts, the progress and the cancellations that nobody will ask about any more."""
        endings = self.state.endings
        now_ms = self.context.clock.now_ms()
        while endings:
            oldest = next(iter(endings.values()))
            if oldest.time_ms >= now_ms - JOB_ENDINGS_KEPT_MS:
                break
            endings.popitem(last=False)  # removes the oldest

        self.progress.keep_only(self.state.is_running)
        self.cancelled.forget_old(now_ms)

    def offer_deadly_jobs(self) -> None:
        """Let a release that has newly connected try the jobs that keep killing their workers."""
        deadly = self.outcomes.deadly
        if deadly.jobs:
            deadly.offer_to({profile.release for profile in self.workers.connected()})
            self.wake()

    def wake_job_waiters(self) -> None:
        """Wake the requests that wait for jobs which have ended without a change that names them, as in a purge."""
        for id in self.job_waiters.by_key:
            jobs = self.state.partitions.get(id.partition)
            if jobs is not None and jobs.has_read(id.offset) and jobs.state_of(id.offset) in ENDED_STATES:
                self.job_waiters.wake([id])

    # -- keys in order -------------------------------------------------------------------------------------------------

    @property
    def lacks_keys(self) -> bool:
        """Whether some jobs cannot be handed out before their keys, or earlier ones, have been read."""
        return self.settings.is_ordered and not self.chains.is_complete

    def needs_keys(self, partitions: Collection[int] | None) -> bool:
        """Whether keys have to be read before any job of these partitions can be handed out."""
        if not self.lacks_keys:
            return False
        if self.state.has_priorities or self.state.has_turns:  # with priorities or limits, any offset may be next
            return True
        for index, jobs in self.state.occupied.items():
            is_wanted = partitions is None or index in partitions
            # A job before `known_end` can start without further keys.
            has_startable_job = is_wanted and jobs.ready.first_offset() < self.chains.known_end(index)
            if has_startable_job and self.capacity.of_partition(jobs):
                return False
        return True

    def _forget_order(self) -> None:
        """Drop the chains of keys. If the group needs them, they are rebuilt before the next job is handed out."""
        self.chains.forget()
        self.timer.note_due(0)  # run the timer now, which unblocks the jobs if key order has been turned off
        self.wake()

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
        """After a purge or a seek, forget the chains and the refusals, since any of their jobs may be gone."""
        self._forget_order()
        self.parking.refusals.forget_jobs()

    def _note_read(self, change: MessagesRead) -> None:
        """Block newly read jobs that wait for their keys, and watch the due times and deadlines of new jobs."""
        if change.ready and self.chains.orders is not None:
            self.chains.block_followers(change.partition, packed_offsets(change.ready))
        # After the topic has grown, jobs are blocked until all earlier messages are read. Rebuilding the chains then
        # releases those jobs.
        if self.chains.orders is not None and self.chains.has_reached_boundary:
            self._forget_order()
        if change.delayed or change.deadlines:
            self._note_times(change)

    def _note_times(self, change: MessagesRead | Requeued) -> None:
        """Set the timer for the earliest due time or deadline in the partition that a change concerns."""
        self.timer.note_due(next_time_ms(self.state.partitions[change.partition]))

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
        if not failed:
            return
        offsets = [offset for offset in packed_offsets(change.jobs) if offset in failed]
        if offsets:
            self.chains.rejoin(change.partition, offsets)

    def _rejoin_revived(self, change: Buried) -> None:
        """Have jobs that were sent back from the dead letters put back into the order of their keys."""
        if change.is_revived:
            self.chains.rejoin(change.partition, packed_offsets(change.jobs))


def _result_size_max(context: QueueContext) -> int:
    """The size of the largest result that a worker may send.

    It has to fit into a request, since the broker would close the connection each time a larger request arrives.
    """
    return min(JOB_RESULT_SIZE_MAX, max(1, context.config.kafka_request_size_max_bytes - _ACK_OVERHEAD))


def _drop_jobs(state: QueueState) -> None:
    """Free the memory of a closed queue's state. The queue is in reference cycles, which may last for days."""
    for jobs in state.partitions.values():
        # The group's `KeyRates` still has this queue's paced jobs in its lines. Once they are gone from `paced`, it
        # skips them, and they no longer hold up the jobs of other queues.
        jobs.paced.remove_range(0)
    _free_in_turns([*state.dedup_ids.shards.values(), *state.trees.dedup_ids.values()])

    state.trees.dedup_ids.clear()
    state.dedup_ids.shards.clear()
    state.partitions.clear()
    state.occupied.clear()
    state.endings.clear()
    state.errors.clear()
    state.unmoved_results.clear()
    state.snooze_reasons.clear()
    state.key_pauses.clear()
    state.blocks.clear()
    state.summary.intervals.clear()


def _free_in_turns(parts: list[Any]) -> None:
    """Let go of large collections, one in each turn of the loop: freeing a million objects takes 0.1 s."""
    if len(parts) > 1:  # the last one is freed with the list
        parts.pop()
        asyncio.get_running_loop().call_soon(_free_in_turns, parts)
