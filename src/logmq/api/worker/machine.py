"""All decisions of a worker: how many jobs to ask for, when each starts, when it is given up, and how to stop.

It does no I/O and reads no clock. Its driver reports each event with an `on_` method, and carries out the `commands`
that result. It then calls `advance`, until that adds no more commands.

A job starts when it arrives, or waits in line if it was taken in advance. It has a slot until its handler ends:

    delivered --> waiting --> running --time limit--> interrupted --does not end--> abandoned
                     |           |                         |                            |
                  Release      Finish                    Finish                      Abandon

An abandoned job that has a key keeps its lock, and so its key, until its handler ends. Its `Finish` comes only then.

A job in its last attempt would fail if the worker died, so it is released instead of waiting for a slot.

A batch counts as one job. The broker forms it, and splits it after a failure.

A job is *blocked* while its lock is in doubt, or while it would run beside one that has lost its lock (claims.py).
In its last attempt, a job is also blocked while a suspect may be about to kill the worker.

The worker as a whole goes through four phases. Stopping does not by itself cost a job an attempt:

    WORKING
       | a signal, the program's `stop` event, an error, or nothing left to do
    DRAINING      takes no jobs, and releases those that have not started; the running ones go on
       | all jobs have ended and their outcomes are stored; or the grace period ends; or a second signal
    INTERRUPTING  asks the remaining jobs to end; the slot releases a job that ends because of this
       | they have ended, or their time for cleaning up has
    STOPPED       abandons and releases what is left; the driver sends the last outcomes and disconnects

To *release* a job is to give it back to the broker, which hands it out again at once and does not count the attempt.
Locks are renewed, and time limits apply, in all phases. The *credit* is the number of jobs that the broker may send,
and the *supply* is the standing request for them. commands.py explains each command, and `jobs/attempt.py` a job.
"""

from collections import deque
from collections.abc import Callable, Iterable, Sequence
from enum import Enum, auto
from itertools import islice
from math import inf
from typing import Protocol

from msgspec import Struct

from logmq.api.jobs.attempt import RUNNING, SUBMITTED, WAITING, Attempt
from logmq.api.jobs.worker import RENEWAL_CHECK_S
from logmq.api.worker.claims import Claims
from logmq.api.worker.commands import (
    JOB_CANCELLED,
    WORKER_STOPS,
    Abandon,
    Command,
    Fail,
    Finish,
    Interrupt,
    Interruption,
    Release,
    ReportReleasing,
    ReportStuck,
    ReportWaiting,
    SendTimeLimits,
    Start,
    StopTaking,
    TakeOnce,
)
from logmq.api.worker.deadlines import Deadlines
from logmq.api.worker.line import UnconfirmedResults, WaitingLine
from logmq.api.worker.options import WorkOptions
from logmq.api.worker.prefetch import AutoPrefetch, FixedPrefetch
from logmq.api.worker.rules import JobRules
from logmq.limits import JOBS_TAKEN_MAX
from logmq.wire.jobs import Prefetch

QUICK_JOB_S = 0.001
"""The outcomes of jobs that take less than this wait for each other, to share a request and its sync."""
_ALONE_S = 30.0
"""How long a suspect may keep other jobs from starting. In its last attempt there is no limit."""
_ASKING_MAX_S = 2.0
"""How long a worker with a shorter `timeout` waits to learn whether the broker has another job, before it asks anew."""
_STUCK_MAX = 50
"""A worker takes no jobs while so many abandoned ones are still running, or twice its concurrency if that is more."""
_REFRESH_S = 20.0
"""Well within the time that `jobs/locks.py` gives a job to start."""
_SURPLUS_WAIT_S = 0.25
"""How long a job may wait for a slot, although the worker did not ask for it in advance."""
_HEAD_START_S = 0.05
"""How long a free slot is offered only to a starved group, whose job went back for lack of one."""
_NO_RULES = JobRules()
_STUCK_ADVICE = "restart it, and use worker processes for jobs that have to be killed"


class Phase(Enum):
    """How far a worker is on its way from working to having stopped. The module's docstring draws the transitions."""

    WORKING = auto()
    DRAINING = auto()
    INTERRUPTING = auto()
    STOPPED = auto()


_WORKING = Phase.WORKING  # a global is quicker to read than an enum's member


class SlotStatus(Protocol):
    """What the machine knows about the slots."""

    clean_up_s: float
    """How long a job may take to end after its time limit, before it is abandoned."""
    release_s: float
    """How long a job may outlast the grace period. Threads and coroutines get 0, processes a moment, commands inf."""

    def free_count(self, unused_count: int) -> int:
        """How many of the slots without a job could start one now."""

    def are_available(self) -> bool:
        """Whether waiting jobs can expect a slot."""

    def runs_in_parallel(self, attempt: Attempt) -> bool:
        """Whether a job has a thread or a process of its own."""

    def take_held_up_s(self, attempt: Attempt) -> float:
        """Return for how long other jobs have held a job up since the last call. Its time limit is extended by that."""


class SourceStatus(Protocol):
    """What the machine knows about the connection of one group."""

    @property
    def has_pending_outcomes(self) -> bool:
        """Whether the broker has yet to answer an outcome."""

    @property
    def expects_jobs(self) -> bool:
        """Whether jobs may be on their way."""

    @property
    def is_asking(self) -> bool:
        """Whether a broker that is within reach is about to say if it has more jobs."""

    @property
    def delivery_lag_s(self) -> float:
        """How long after the broker's answer to an outcome the job that takes its place may still arrive."""


class _Run(Struct):
    """A job that has a slot."""

    started_s: float
    time_limit_s: float
    has_timed_out: bool = False


class _KeptKey(Struct):
    """An abandoned job that keeps its key."""

    since_s: float
    duration_s: float
    """How long the job has had its slot."""


class _Idleness(Struct):
    """A time with free slots and no job."""

    since_s: float
    was_asking: bool | None = None
    """Whether a source was asking when the deadline was set; None before that."""


class Machine:
    """Makes the decisions of one worker. Not thread-safe, but any thread may read `phase` and `is_aborted`."""

    def __init__(self, options: WorkOptions, slots: SlotStatus, sources: Sequence[SourceStatus]) -> None:
        self.phase = Phase.WORKING
        self.is_aborted = False
        self.commands: deque[Command] = deque()
        self.deadlines: Deadlines[Attempt | Callable[[float], None]] = Deadlines()
        """The time limit of each running job, and the methods that are due later. See `on_time`."""
        self.line = WaitingLine()
        self.prefetch = (
            AutoPrefetch(self.line, options.concurrency)
            if options.plan.auto_prefetch
            else FixedPrefetch(self.line, options.prefetch, is_paused=options.fewest_attempts == 1)
        )
        self._prefetches = options.prefetch > 0 or options.plan.auto_prefetch
        """Otherwise its jobs are spared the calls of `prefetch`."""
        self._options = options
        self._slots = slots
        self._sources = sources

        self._running: dict[Attempt, _Run] = {}
        self._claims = Claims()
        self._abandoned: set[Attempt] = set()
        """The jobs that were given up, but whose handlers have not returned."""
        self._abandoned_max = max(_STUCK_MAX, 2 * options.concurrency)
        self._kept_keys: dict[Attempt, _KeptKey] = {}
        """Those among them that keep their keys, the oldest first."""
        self._suspect: Attempt | None = None
        self._unsafe_until_s = -inf
        """When the last suspect that has started beside other jobs will be cleared."""
        self._results = UnconfirmedResults()
        self._starved: dict[str, None] = {}
        """The groups whose jobs got no slot, in the order of their turns."""
        self._served_s: dict[str, float] = {}
        self._started_count = 0
        self._was_last_job_quick = False

        self._is_supplied = False
        self._idleness: _Idleness | None = None
        self._signal_count = 0
        self._waits_for_outcomes = not options.jobs_await_outcomes
        """Whether draining includes the broker's answers. The jobs of `logmq work` wait for those themselves."""
        self._has_grace_period_begun = False

    def on_time(self, now_s: float) -> None:
        """Handle each deadline that has passed. The driver calls this when `deadlines.next_s` has been reached."""
        while (due := self.deadlines.pop_due(now_s)) is not None:
            if isinstance(due, Attempt):
                self._time_out(due, now_s)
            else:
                due(now_s)

    def advance(self, now_s: float) -> None:
        """Make the decisions that follow from the events so far, and from the status of the slots and the sources.

        That means starting the jobs that wait for a slot, stopping when the work is done, or moving on to the next
        phase of a stop.
        """
        if self.phase is not _WORKING:
            self._advance_stop(now_s)
            return

        if self.line.blocked.attempts and self._start_blocked(now_s):
            return  # the slots have to hear of these jobs before more can start
        if self.line.attempts:
            self._start_waiting(now_s)
        if self._suspect is not None and self._suspect not in self._running:
            self._advance_suspect(self._suspect, now_s)
        if self._starved and self.credit() and self._end_head_start not in self.deadlines:
            self.deadlines.set(self._end_head_start, now_s + _HEAD_START_S)

        if self._started_count == self._options.count_max and not self._running:
            self.stop_gracefully(now_s)
        elif self._options.idle_s is not None and self._is_supplied and not self._running:
            self._watch_idleness(self._options.idle_s, now_s)

    # -- stopping ----------------------------------------------------------------------------------------------------

    def on_signal(self, now_s: float, *, is_passed_on: bool = False) -> None:
        """Handle SIGTERM or Ctrl-C: stop gracefully after the first signal, and at once after the second.

        A signal that another process has passed on is not counted, since the same signal may also arrive directly.
        """
        if not is_passed_on:
            self._signal_count += 1
        if self._signal_count > 1:
            self.on_abort(now_s)
            return

        if self._running and not self._has_grace_period_begun:
            self.commands.append(ReportWaiting(len(self._running)))
        self.stop_gracefully(now_s)

    def on_abort(self, now_s: float) -> None:
        """Stop without a grace period, or end the grace period if it has begun."""
        self.is_aborted = True
        self.stop_gracefully(now_s)
        if self.phase is Phase.DRAINING:
            self._interrupt_all(now_s)

    def on_stop_event(self, now_s: float) -> None:
        """Begin to stop, because the program has set its `stop` event."""
        if self._options.stop_waits_for_jobs:  # the grace period begins after the last job, or with a signal
            self._begin_draining()
            if self._running:
                return
        self.stop_gracefully(now_s)

    def on_error(self, now_s: float, *, is_outage: bool) -> None:
        """Stop gracefully after an error. After an outage of the broker, do not wait for answers to outcomes."""
        if is_outage:
            self._waits_for_outcomes = False
        self.stop_gracefully(now_s)

    def stop_gracefully(self, now_s: float) -> None:
        """Take no more jobs, and give the running ones the grace period. Calling it again changes nothing."""
        self._begin_draining()
        if self.phase is Phase.DRAINING and not self._has_grace_period_begun:
            self._has_grace_period_begun = True
            self.deadlines.set(self._interrupt_all, now_s + self._options.grace_period_s)

    def _begin_draining(self) -> None:
        """Enter the phase DRAINING if the worker is still working: take no more jobs, and release the waiting ones."""
        if self.phase is not Phase.WORKING:
            return
        self.phase = Phase.DRAINING
        self._end_isolation()
        self._release_waiting()
        self._end_idleness()
        self.commands.append(StopTaking())

    def _advance_stop(self, now_s: float) -> None:
        """Move a stopping worker to its next phase, if nothing is left to wait for in the present phase."""
        if self.phase is Phase.DRAINING and self._is_drained():
            self._interrupt_all(now_s)
        elif self.phase is Phase.INTERRUPTING and not self._running:
            self.stop_now(now_s)

    def _is_drained(self) -> bool:
        """Whether no job runs and no outcome is unanswered.

        If the program closes its client, that gives the running jobs an outcome, and they no longer count.
        """
        if any(not attempt.given_up_because for attempt in self._running):
            return False
        if any(attempt.state < SUBMITTED for attempt in self._kept_keys):
            return False
        return not (self._waits_for_outcomes and any(source.has_pending_outcomes for source in self._sources))

    def _interrupt_all(self, now_s: float) -> None:
        """End the grace period: ask all running jobs to end, and stop once the slots' time for that has passed."""
        if self._running and not self._is_drained():
            self.commands.append(ReportReleasing(len(self._running)))
        self.phase = Phase.INTERRUPTING
        self.deadlines.cancel(self._interrupt_all)
        for attempt in self._running:
            self.commands.append(Interrupt(attempt, WORKER_STOPS))

        if self._slots.release_s:
            self.deadlines.set(self.stop_now, now_s + self._slots.release_s)
        else:
            self.stop_now(now_s)

    def stop_now(self, now_s: float) -> None:
        """Release all jobs without waiting for them. Cancelling the call of `work` leads here from any phase."""
        self._begin_draining()
        self.phase = Phase.STOPPED
        for attempt in list(self._running):
            self._abandon(attempt, now_s, failure=None)  # without a failure, it is released
        for attempt in list(self._kept_keys):
            self._free_key(attempt)
        self.deadlines = Deadlines()

    # -- taking ------------------------------------------------------------------------------------------------------

    def credit(self, group: str | None = None) -> int:
        """How many more jobs the worker can accept now: in all, or from one of its groups."""
        if self._starved and group not in (None, next(iter(self._starved))):
            return 0
        if self.phase is not _WORKING or self._suspect is not None or (self._abandoned and self.is_stuck()):
            return 0
        options = self._options
        count = self._slots.free_count(options.concurrency - len(self._running))
        if self._prefetches:
            count = self.prefetch.credit(None if self._starved else group, count, self._slots.are_available)
        if options.count_max is not None:
            count = min(count, options.count_max - self._started_count)
        if self.line.attempts:
            count -= len(self.line.requested.attempts) + len(self.line.blocked.attempts)
        return max(0, count)

    def on_delivered(self, attempt: Attempt, now_s: float) -> None:
        """Decide what to do with a job that has arrived: start it, let it wait, run it alone, or release it.

        The job may have been on its way when the credit was withdrawn, or have lain unread until its lock was in doubt.
        """
        if attempt.number >= self._options.fewest_attempts and self._options.rules_of is not None:
            self._learn_limit(attempt, self._options.rules_of(attempt))
        is_waiting_and_last = attempt.state is WAITING and attempt.is_last
        if self._prefetches:
            self.prefetch.note_delivered(attempt)
            self.prefetch.is_paused = is_waiting_and_last

        if self.phase is not _WORKING or self._suspect is not None:
            self._release(attempt)
        elif not attempt.may_start(now_s):
            self._block(attempt, now_s)
        elif attempt.is_prefetched:
            if not self.prefetch.add(attempt, now_s):
                self._release(attempt)
        elif is_waiting_and_last and not self._has_slot_for_another():
            self._return_last(attempt)
        elif attempt.is_suspect:
            self._isolate(attempt, now_s)
        elif now_s < self._unsafe_until_s and attempt.is_last:
            self._block(attempt, now_s)
        elif attempt.state is WAITING:
            self._add_waiting(attempt, now_s)
        else:
            self._start(attempt, now_s)

    def _learn_limit(self, attempt: Attempt, rules: JobRules) -> None:
        """Apply the rules of a job that may be in its task's last attempt, before deciding whether the job may wait."""
        attempt.follow(rules.retry_policy, rules.handler)
        if attempt.is_spent:
            attempt.is_suspect = False  # its code will not run

    def _has_slot_for_another(self) -> bool:
        """Whether a slot is free beyond those that the waiting jobs will get."""
        free_count = self._slots.free_count(self._options.concurrency - len(self._running))
        return free_count > len(self.line.requested.attempts)

    def _return_last(self, attempt: Attempt) -> None:
        """Release a job in its last attempt that has found no free slot. Its group gets the next one."""
        if self._options.other_groups:
            self._line_up(attempt.group)
        self._release(attempt)

    # -- running -----------------------------------------------------------------------------------------------------

    def _start(self, attempt: Attempt, now_s: float) -> None:
        """Run a job, or block it if a running job has the same id or holds one of its keys (claims.py)."""
        if self._claims.acquire(attempt):
            self._run(attempt, now_s)
        else:
            self._block(attempt, now_s)

    def _run(self, attempt: Attempt, now_s: float) -> None:
        """Count a job as running, set the deadline of its time limit, and add the command that starts it."""
        options = self._options
        rules = _NO_RULES
        if options.rules_of is not None:
            rules = options.rules_of(attempt)
            attempt.follow(rules.retry_policy, rules.handler)
            attempt.is_resumable = rules.is_resumable
        if attempt.state is WAITING:
            attempt.end_wait(now_s)

        run = self._running[attempt] = _Run(now_s, rules.time_limit_s or options.time_limit_s)
        self._started_count += 1
        if self._prefetches:
            self.prefetch.note_started(attempt, now_s)
        if self._idleness is not None:
            self._end_idleness()
        if run.time_limit_s != inf:
            self._allow_until(attempt, now_s + run.time_limit_s)
        self.commands.append(Start(attempt, rules))

    def on_ended(self, attempt: Attempt, now_s: float) -> None:
        """Free the slot of a job whose handler has ended, and add the command that sends the job's outcome.

        The outcome of an abandoned job has been sent before, unless the job has kept its key.
        """
        if attempt in self._running:
            duration_s = self._free_slot(attempt, now_s)
            self._claims.release(attempt)
            self._was_last_job_quick = duration_s < QUICK_JOB_S
            self.commands.append(Finish(attempt, duration_s))
            if self._prefetches:
                self._results.add(attempt)
                followers = self.prefetch.note_ended(attempt, duration_s, now_s, is_abandoned=False)
                self.commands.extend(map(Release, followers))
        elif attempt in self._abandoned:
            self._abandoned.remove(attempt)
            self._restart_stuck_timeout(now_s)
            if attempt in self._kept_keys:
                self._free_key(attempt)

    def _free_slot(self, attempt: Attempt, now_s: float) -> float:
        """Free a job's slot, and return how long the job has had it."""
        if attempt is self._suspect:
            self._end_isolation()
        if self.line.requested.attempts and now_s > (attempt.renewed_until_s or inf):
            self._release_waiting()  # the job may have frozen the worker for so long that their locks have expired
        run = self._running.pop(attempt)
        if run.time_limit_s != inf:
            self.deadlines.cancel(attempt)

        if self.phase is not _WORKING and not self._running:
            self.stop_gracefully(now_s)  # see `on_stop_event`
        return now_s - run.started_s

    def on_cancelled(self, attempt: Attempt) -> None:
        """Interrupt a job that a user has cancelled, or release it if it has not started."""
        run = self._running.get(attempt)
        if run is not None and not run.has_timed_out and attempt.ack is None:
            self.commands.append(Interrupt(attempt, JOB_CANCELLED))
        elif attempt in self.line.attempts:
            self._release(attempt)

    def expects_outcome(self, now_s: float) -> bool:
        """Whether the job that has started last is likely to end in a moment."""
        if not (self._was_last_job_quick and self._running):
            return False
        attempt, run = next(reversed(self._running.items()))
        has_just_started = attempt.state is RUNNING and now_s - run.started_s < QUICK_JOB_S
        return has_just_started and self._slots.runs_in_parallel(attempt)

    # -- time limits -------------------------------------------------------------------------------------------------

    def on_timed(self, attempt: Attempt, now_s: float, *, is_timed: bool) -> None:
        """Start a running job's time limit again from now, or without `is_timed` suspend the limit.

        A job suspends its limit while it waits for the broker, for example. A job that has timed out is left alone.
        """
        run = self._running.get(attempt)
        if run is not None and not run.has_timed_out:
            self._allow_until(attempt, now_s + run.time_limit_s if is_timed else inf)

    def _allow_until(self, attempt: Attempt, deadline_s: float) -> None:
        """Set the deadline of a running job, and let its lock be renewed only until then.

        The lock thus expires even if the job blocks the driver's event loop, so that the deadline is never handled.
        """
        attempt.renew_until(deadline_s)
        self.deadlines.set(attempt, deadline_s)

    def _time_out(self, attempt: Attempt, now_s: float) -> None:
        """Interrupt a job that has reached its time limit, and abandon it unless the slots allow time to clean up.

        If they do, this is called again after that time, and abandons the job then. Time for which other jobs have held
        the job up is first added to its limit.
        """
        run = self._running[attempt]
        failure = f"exceeded the time limit of {run.time_limit_s:g} s"
        if not run.has_timed_out:
            if (held_up_s := self._slots.take_held_up_s(attempt)) > 0:
                self._allow_until(attempt, now_s + held_up_s)
                return
            run.has_timed_out = True
            attempt.note_time_limit()
            error = TimeoutError(f"the {self._options.job_noun} {failure}")
            self.commands.append(Interrupt(attempt, Interruption(error)))
            if self._slots.clean_up_s:
                self._allow_until(attempt, now_s + self._slots.clean_up_s)
                return

        was_stuck = self.is_stuck()
        self._abandon(attempt, now_s, failure)
        if self.is_stuck() and not was_stuck:
            self.commands.append(ReportStuck(len(self._abandoned)))
            self._restart_stuck_timeout(now_s)

    def _abandon(self, attempt: Attempt, now_s: float, failure: str | None) -> None:
        """Free a job's slot although its handler is still running, and add the command that gives the job an outcome.

        `failure` says what the job has done wrong. With None, the job is released, and the attempt does not count.
        """
        duration_s = self._free_slot(attempt, now_s)
        self._abandoned.add(attempt)
        if failure is not None and attempt.ack is None and self._claims.has_key(attempt):
            self._keep_key(attempt, _KeptKey(now_s, duration_s))
        else:
            self._claims.release(attempt)
        self.commands.append(Abandon(attempt, duration_s, failure))
        self.commands.extend(map(Release, self.prefetch.note_ended(attempt, duration_s, now_s, is_abandoned=True)))

    def _keep_key(self, attempt: Attempt, kept: _KeptKey) -> None:
        """Go on renewing the lock of an abandoned job, so that the next job with its key does not run beside it."""
        attempt.keeps_key = True
        attempt.renew_until(inf)
        self._kept_keys[attempt] = kept
        self._watch_kept_keys()

    def _free_key(self, attempt: Attempt) -> None:
        """Add the command that sends the outcome of an abandoned job that has kept its key."""
        attempt.keeps_key = False
        self._claims.release(attempt)
        self.commands.append(Finish(attempt, self._kept_keys.pop(attempt).duration_s))
        self._watch_kept_keys()

    def _watch_kept_keys(self) -> None:
        """Set the deadline at which the worker fails because of the key that it has kept for longest."""
        oldest = next(iter(self._kept_keys.values()), None)
        self.deadlines.set(
            self._fail_for_key, inf if oldest is None else oldest.since_s + self._options.stuck_timeout_s
        )

    def _fail_for_key(self, _: float) -> None:
        """Add the command that fails the worker, since an abandoned job has kept its key for `stuck_timeout_s`."""
        problem = f"{next(iter(self._kept_keys))} is stuck past its time limit and keeps its key"
        self.commands.append(Fail(RuntimeError(f"{problem}, so the worker has stopped; {_STUCK_ADVICE}")))

    def is_stuck(self) -> bool:
        """Whether the worker takes no jobs, because too many abandoned jobs are still running."""
        return len(self._abandoned) >= self._abandoned_max

    def _restart_stuck_timeout(self, now_s: float) -> None:
        """Cancel the deadline at which a stuck worker fails, and set it anew if the worker is stuck now."""
        self.deadlines.cancel(self._fail_as_stuck)
        if self.is_stuck() and self.phase is Phase.WORKING:
            self.deadlines.set(self._fail_as_stuck, now_s + self._options.stuck_timeout_s)

    def _fail_as_stuck(self, _: float) -> None:
        """Add the command that fails the worker, which has been stuck for `stuck_timeout_s`."""
        problem = f"{self._abandoned_max} jobs are stuck past their time limit, so the worker has stopped"
        self.commands.append(Fail(RuntimeError(f"{problem}; {_STUCK_ADVICE}")))

    # -- jobs that wait for a slot -----------------------------------------------------------------------------------

    def _add_waiting(self, attempt: Attempt, now_s: float) -> None:
        """Put a job in line for a slot, and make sure that its lock keeps being renewed while it waits."""
        self.line.add(attempt, self.line.requested)
        if self._refresh_waiting not in self.deadlines:
            self.deadlines.set(self._refresh_waiting, now_s + _REFRESH_S)

    def _refresh_waiting(self, now_s: float) -> None:
        """Extend the time for which the locks of waiting jobs are renewed, and repeat that every `_REFRESH_S`.

        If the event loop is blocked, this is not called, so the locks expire and other workers get the jobs.
        """
        for attempt in self.line.requested.attempts:
            attempt.renew_until(None)
        if self.line.requested.attempts:
            self.deadlines.set(self._refresh_waiting, now_s + _REFRESH_S)

    def _start_waiting(self, now_s: float) -> None:
        """Start waiting jobs in the free slots. If no slot can be expected, release the jobs for other workers."""
        if self.is_stuck() or not self._slots.are_available():
            self._release_waiting()
            return

        starting: list[Attempt] = []
        free_count = self._slots.free_count(self._options.concurrency - len(self._running))
        if free_count and self._results.are_too_large():
            self._watch_prefetched()
            return
        if self._options.count_max is not None:
            free_count = min(free_count, self._options.count_max - self._started_count)
        while len(starting) < free_count and (first := self.line.pop(now_s)) is not None:
            attempt, is_in_time = first
            if is_in_time and attempt.may_start(now_s):
                starting.append(attempt)
            else:
                self._release(attempt)

        if starting:
            self._start_after_wait(starting, now_s)
        self._watch_prefetched()
        if self._options.other_groups or self._options.plan.auto_prefetch:
            self._watch_surplus(now_s, has_line_moved=bool(starting))

    def _start_after_wait(self, attempts: list[Attempt], now_s: float) -> None:
        """Start jobs that have waited for a slot, after telling the broker that their time limits count from now."""
        by_group: dict[str, list[Attempt]] = {}
        for attempt in attempts:
            by_group.setdefault(attempt.group, []).append(attempt)
        for group, own in by_group.items():
            self.commands.append(SendTimeLimits(group, own))  # first, since a job may freeze the worker
            self._served_s[group] = now_s
            if self._starved:
                self._end_turn(group)
        for attempt in attempts:
            self._start(attempt, now_s)

    def _release_waiting(self) -> None:
        """Give all jobs that are waiting for a slot back to the broker."""
        self._release_if_waiting(list(self.line.attempts))

    def _release_if_waiting(self, attempts: Iterable[Attempt]) -> None:
        """Release those of these jobs that are still waiting. Some may have been released with an earlier job."""
        for attempt in attempts:
            if attempt in self.line.attempts:
                self._release(attempt)

    def _release(self, attempt: Attempt) -> None:
        """Give a job that has not started back to the broker, with the prefetched jobs that follow it for its key."""
        self.line.discard(attempt)
        self.commands.append(Release(attempt))
        self.commands.extend(map(Release, self.prefetch.note_released(attempt)))

    # -- jobs that are blocked -------------------------------------------------------------------------------------
    # They keep their locks and use up credit. If they were released, another worker would run them beside the job that
    # is in their way, and a job that takes longer to arrive than its lock lasts would never start.

    def _block(self, attempt: Attempt, now_s: float) -> None:
        """Keep a job that may not start yet among the blocked jobs. A prefetched job is released instead."""
        if attempt is self._suspect:
            self._suspect = None
        if attempt.is_prefetched:  # it has to start soon, and comes back for a free slot
            self._release(attempt)
        else:
            self.line.add(attempt, self.line.blocked, is_blocked=True)
            self._refresh_blocked(now_s)

    def _refresh_blocked(self, now_s: float) -> None:
        """Keep the locks of blocked jobs renewed, and repeat that every `RENEWAL_CHECK_S`.

        Each repetition also leads to `advance`, which sees the results of the renewals.
        """
        if self.line.blocked.attempts and self._refresh_blocked not in self.deadlines:
            self.deadlines.set(self._refresh_blocked, now_s + RENEWAL_CHECK_S)
            for attempt in self.line.blocked.attempts:
                attempt.renew_until(None)

    def _start_blocked(self, now_s: float) -> bool:
        """Start, release or isolate the first blocked job whose wait is over.

        Returns True if a job was started or released.
        """
        can_expect_slot = self._slots.are_available() and not self.is_stuck()
        has_slot = self._slots.free_count(self._options.concurrency - len(self._running)) > 0
        for attempt in self.line.blocked.attempts:
            if can_expect_slot and attempt.awaits_renewal(now_s):
                continue
            if not (can_expect_slot and attempt.may_start(now_s)):
                self._release(attempt)
            elif attempt.is_suspect:
                self.line.discard(attempt)
                self._isolate(attempt, now_s)
                return False
            elif now_s < self._unsafe_until_s and attempt.is_last:
                continue
            elif has_slot and self._claims.acquire(attempt):
                self.line.discard(attempt)
                attempt.end_wait(now_s)
                self.commands.append(SendTimeLimits(attempt.group, [attempt]))
                self._run(attempt, now_s)
            else:
                continue
            return True
        return False

    # -- prefetch="auto" ---------------------------------------------------------------------------------------------

    def prefetch_offer(self, group: str, now_s: float) -> Prefetch | None:
        """The offer to prefetch jobs of a group beyond the credit; None if the worker wants no such jobs now."""
        if self.phase is not _WORKING or self._suspect is not None or self._starved:
            return None
        if self.is_stuck() or not self._slots.are_available():
            return None
        options = self._options
        count_max = JOBS_TAKEN_MAX - options.concurrency
        if options.count_max is not None:
            count_max = min(count_max, options.count_max - self._started_count - self.credit(group))
        return self.prefetch.offer(group, count_max - len(self.line.prefetched.attempts), now_s)

    def _watch_prefetched(self) -> None:
        """Release the prefetched jobs that can expect no slot, and set the deadline by which the others must start."""
        self._release_if_waiting(self.prefetch.without_slot())
        if self._release_overdue not in self.deadlines:
            self.deadlines.set(self._release_overdue, self.prefetch.next_s)

    def _release_overdue(self, now_s: float) -> None:
        """Release the prefetched jobs that have waited for too long, and set the next deadline."""
        self._release_if_waiting(self.prefetch.overdue(now_s))
        self._watch_prefetched()

    # -- several groups ----------------------------------------------------------------------------------------------
    # Each group is offered all free slots, so more jobs may arrive than can start. Those that get no slot within a
    # moment are released, and their group is offered the next free slot before the others.

    def last_served_s(self, group: str) -> float:
        """When a waiting job of this group last got a slot; minus infinity if none has."""
        return self._served_s.get(group, -inf)

    def on_missed_turn(self, group: str, now_s: float) -> None:
        """Put a group in line for the next free slot, since its credit was withdrawn while jobs were read for it.

        This does nothing if the worker has only one group, or has just given this group a slot.
        """
        was_just_served = now_s - self.last_served_s(group) < _HEAD_START_S  # turns would slow quick jobs down
        if self._options.other_groups and not was_just_served:
            self._line_up(group)

    def _watch_surplus(self, now_s: float, *, has_line_moved: bool) -> None:
        """If more jobs wait than the worker has asked for in advance, set a deadline for releasing the surplus.

        The deadline starts again whenever a waiting job gets a slot.
        """
        if has_line_moved:
            self.deadlines.cancel(self._release_surplus)
        if len(self.line.requested.attempts) > self._options.prefetch and self._release_surplus not in self.deadlines:
            wait_s = min(_SURPLUS_WAIT_S, self.prefetch.wait_max_s)
            self.deadlines.set(self._release_surplus, now_s + wait_s)

    def _release_surplus(self, _: float) -> None:
        """Release the waiting jobs beyond the worker's `prefetch` count, and put their groups in line."""
        for attempt in list(islice(self.line.requested.attempts, self._options.prefetch, None)):
            self._return_starved(attempt)

    def _return_starved(self, attempt: Attempt) -> None:
        """Release a job that has got no slot, and put its group in line for the next free slot."""
        self._line_up(attempt.group)
        self._release(attempt)

    def _line_up(self, group: str) -> None:
        """Add a group to the starved groups, which are offered free slots before the others.

        The group that was served longest ago goes first, however late its job has arrived.
        """
        if group not in self._starved:
            self._starved = dict.fromkeys(sorted([*self._starved, group], key=self.last_served_s))
            self.deadlines.cancel(self._end_head_start)  # `advance` starts it again, for the group that is first now

    def _end_head_start(self, _: float) -> None:
        """End the turn of the first starved group, whose released job another worker may have taken by now."""
        self._end_turn(next(iter(self._starved)))

    def _end_turn(self, group: str) -> None:
        """Remove a group from the starved groups, so that free slots are no longer reserved for it."""
        self._starved.pop(group, None)
        self.deadlines.cancel(self._end_head_start)

    # -- suspects ----------------------------------------------------------------------------------------------------
    # A job that kills the process costs all running jobs an attempt. The broker marks those as suspects, and each
    # suspect then runs alone, so that only the culprit fails. A suspect that has survived `_ALONE_S` is *cleared*: it
    # may go on for hours, so the next suspect does not wait for its end. The worker has then held other jobs up for
    # long enough, so the suspects that come next start beside them, unless a job is in its last attempt.

    def is_isolating(self, suspect: Attempt) -> bool:
        """Whether the worker has kept a suspect that has just arrived, in order to run it alone."""
        return suspect is self._suspect or suspect in self.line.blocked.attempts

    def _isolate(self, attempt: Attempt, now_s: float) -> None:
        """Prepare to run a suspect alone: take no more jobs, and release those that are waiting.

        Other jobs are admitted again after `_ALONE_S`, unless the suspect is in its last attempt.
        """
        self._suspect = attempt
        self._release_waiting()
        if not attempt.is_last:
            self.deadlines.set(self._admit_others, now_s + _ALONE_S)

    def _advance_suspect(self, suspect: Attempt, now_s: float) -> None:
        """Start the waiting suspect if a slot is free, and the worker is quiet or the suspect need not run alone."""
        if len(self._running) >= self._options.concurrency:
            return
        if self._may_skip_isolation(suspect, now_s):
            self._unsafe_until_s = now_s + _ALONE_S
            self._start_suspect(suspect, now_s)
            self._end_isolation()
        elif self._is_quiet(now_s):
            self._start_suspect(suspect, now_s)

    def _may_skip_isolation(self, suspect: Attempt, now_s: float) -> bool:
        """Whether another suspect has just been cleared, and a crash would fail no job for good."""
        if any(attempt.is_last for attempt in (suspect, *self._running)):
            return False
        ages_s = [now_s - run.started_s for attempt, run in self._running.items() if attempt.is_suspect]
        return any(_ALONE_S <= age_s < 2 * _ALONE_S for age_s in ages_s)

    def _is_quiet(self, now_s: float) -> bool:
        """Whether the death of the process would now cost only cleared jobs an attempt."""
        if not all(attempt.is_suspect and now_s >= run.started_s + _ALONE_S for attempt, run in self._running.items()):
            return False
        return not any(source.expects_jobs or source.has_pending_outcomes for source in self._sources)

    def _start_suspect(self, suspect: Attempt, now_s: float) -> None:
        """Start a suspect, and set the deadline at which it is cleared. If it may no longer start, release it."""
        if not suspect.may_start(now_s):
            self._end_isolation()
            return

        self.deadlines.set(self._note_cleared, now_s + _ALONE_S)
        if suspect.state is WAITING:
            self._start_after_wait([suspect], now_s)
        else:
            self._start(suspect, now_s)

    def _note_cleared(self, _: float) -> None:
        """Do nothing. The deadline for clearing a suspect only causes an `advance`, which starts the next suspect."""

    def _admit_others(self, now_s: float) -> None:
        """End a suspect's isolation after `_ALONE_S`. If the suspect still waits and a slot is free, start it first."""
        has_slot = len(self._running) < self._options.concurrency
        if self._suspect is not None and self._suspect not in self._running and has_slot:
            self._start_suspect(self._suspect, now_s)
        self._end_isolation()

    def _end_isolation(self) -> None:
        """Take jobs again. A suspect that has not started is released."""
        if self._suspect is not None and self._suspect not in self._running:
            self._release(self._suspect)
        self._suspect = None
        self.deadlines.cancel(self._admit_others)

    # -- a worker that ends when it has had no job for its `timeout` -------------------------------------------------

    @property
    def is_idle(self) -> bool:
        """Whether the worker has no running or waiting job and keeps no key, but could accept a job."""
        return not (self._running or self.line.attempts or self._kept_keys) and self.credit() > 0

    def on_supply_started(self) -> None:
        """Note that the sources are asking for jobs, so that time without a job counts as idle from now on."""
        self._is_supplied = True

    def on_taken_once(self, now_s: float, *, is_queue_empty: bool) -> None:
        """Stop the worker if its last request after an idle time has found no job, and otherwise go on working."""
        if is_queue_empty:
            self.stop_gracefully(now_s)
        else:
            self._end_idleness()

    def _watch_idleness(self, idle_s: float, now_s: float) -> None:
        """While the worker is idle, keep a deadline for its last request, `idle_s` after it became idle.

        The deadline is later while the broker may be about to send a job.
        """
        if not self.is_idle:
            self._end_idleness()
            return
        idleness = self._idleness = self._idleness or _Idleness(now_s)

        # The next job comes with the answer to the last outcome. Ending the supply before that would cost a commit.
        is_asking = self._started_count > 0 and any(source.is_asking for source in self._sources)
        if is_asking != idleness.was_asking:
            idleness.was_asking = is_asking
            wait_s = max(idle_s, _ASKING_MAX_S) if is_asking else idle_s
            lag_s = max([source.delivery_lag_s for source in self._sources])
            self.deadlines.set(self._take_once, max(idleness.since_s + wait_s, now_s + lag_s))

    def _take_once(self, _: float) -> None:
        """Add the command that ends the supply and asks the broker once more, since the worker's idle time is up."""
        self._is_supplied = False
        self.commands.append(TakeOnce())

    def _end_idleness(self) -> None:
        """Note that the worker is no longer idle, and cancel the deadline for its last request."""
        self._idleness = None
        self.deadlines.cancel(self._take_once)
