"""Decides when the jobs of one call of `work` are taken, started and given up.

It has `concurrency` slots, and its worker keeps asking for as many jobs as there are free ones. With `prefetch` it asks
for so many more, which wait for a slot. With several groups, it has a worker for each (turns.py).

A job that kills the process costs all running jobs an attempt. The broker marks those as suspects, and each suspect
then runs alone, so that only the culprit fails.
"""

from __future__ import annotations

import asyncio
from abc import ABC, abstractmethod
from collections.abc import Awaitable, Callable, Iterable
from contextlib import suppress
from contextvars import copy_context
from functools import partial
from math import inf

from logmq.api.jobs.attempt import Attempt
from logmq.api.jobs.handles import WorkerHandle, log_failure
from logmq.api.jobs.locks import may_have_lost_lock
from logmq.api.jobs.observing import job_scope
from logmq.api.jobs.reasons import printable, reason_text
from logmq.api.jobs.worker import JobWorker
from logmq.api.waiting import Changes
from logmq.api.worker.options import WorkOptions, WrongHandler
from logmq.api.worker.prefetched import PrefetchedJobs, UnconfirmedResults
from logmq.api.worker.rules import JobRules
from logmq.api.worker.runner import drop_worker_frames, releases_last_attempt, reporting
from logmq.api.worker.signals import is_due_to_signal
from logmq.api.worker.stacks import Stack, with_stack
from logmq.api.worker.turns import SURPLUS_WAIT_S, Turns
from logmq.client.errors import ClientClosed, TimedOut
from logmq.diagnostics.log_relay import logger
from logmq.limits import JOBS_TAKEN_MAX
from logmq.runtime.clock import monotonic
from logmq.wire.jobs import Outcome

_log = logger("logmq.jobs")

_STOP_CHECK_S = 0.1
"""How often an idle worker looks at `stop`, which may be any kind of event and be set by any thread."""
_ALONE_S = 30.0
"""How long a suspect may keep other jobs from starting. In its last attempt there is no limit."""
_ASKING_MAX_S = 2.0
"""How long a worker with a shorter `timeout` waits to learn whether the broker has another job, before it asks anew."""
_STUCK_MAX = 50
"""A worker takes no jobs while so many abandoned ones are still running, or twice its concurrency if that is more."""
_NO_RULES = JobRules()


class Executor(ABC):
    """Runs jobs. The dispatcher calls it on the event loop. The defaults suit jobs that cannot be stopped."""

    handles_outages = False
    """Whether each job waits for the answer to its own outcome. An outage then only ends a worker that is idle."""

    @abstractmethod
    def start(self, attempt: Attempt) -> None:
        """Start a job and its time limit. When it has ended and has an outcome, call the dispatcher's `finish`."""

    def capacity(self) -> int:
        """How many more jobs it could start now. When that grows, call the dispatcher's `advance`."""
        return JOBS_TAKEN_MAX

    def has_slots(self) -> bool:
        """Whether prefetched jobs can expect a slot. When that changes, call the dispatcher's `advance`."""
        return True

    def take_held_up_s(self, attempt: Attempt) -> float:
        """At a job's time limit: for how long other jobs have held it up since the last call. It gets as much again."""
        return 0

    def interrupt(self, attempt: Attempt, error: Exception) -> float:
        """Make a job end with `error`. Returns the seconds that it has left to do so before it is abandoned."""
        return 0

    def stack(self, attempt: Attempt) -> Stack:
        """Where a job is now."""
        return []

    def cancel(self, attempt: Attempt) -> None:  # noqa: B027
        """Ask an abandoned job to end."""

    def stop_cancelled(self, attempt: Attempt) -> None:  # noqa: B027
        """Stop a running job that a user has cancelled. By default it has to notice that itself."""

    async def stop_jobs(self) -> None:  # noqa: B027
        """Stop and finish the running jobs after the grace period. Those that are left are abandoned."""

    def announce_stop(self, running_count: int) -> None:
        """Tell the user why the first signal does not end the worker at once."""
        _log.warning("stopping: waiting for running jobs (%d); press Ctrl-C again to stop now", running_count)

    def announce_release(self, running_count: int) -> None:
        """Tell the user that the grace period has ended."""
        _log.warning("stopping: releasing the jobs that have not finished (%d)", running_count)


class Dispatcher:
    """Runs on the event loop of its workers. Not thread-safe, except where a method says otherwise."""

    def __init__(self, handles: Iterable[WorkerHandle], options: WorkOptions, executor: Executor) -> None:
        """`handles` has one for each of the `options.plans`."""
        self.error: BaseException | None = None
        """What `work` has to raise."""
        self.context = copy_context()
        """That of the caller of `work`. A callback may run in the context of whichever job has caused it."""
        self._handles = list(handles)
        self._workers = [handle.worker for handle in self._handles]
        self._by_group = {worker.plan.group: worker for worker in self._workers}
        self._state = self._workers[0].state
        """It tells whether the workers have stopped, which they do together."""
        self._turns = Turns(self.advance)
        self._surplus_timer: asyncio.TimerHandle | None = None
        self._options = options
        self._executor = executor
        self._running: dict[Attempt, asyncio.TimerHandle | None] = {}
        """The jobs that have a slot, each with the timer of its time limit."""
        self._prefetched = PrefetchedJobs(options.prefetch)
        self._results = UnconfirmedResults()
        self._is_advance_due = False
        self._rules: dict[Attempt, JobRules] = {}
        """Their rules, if the worker has several kinds of job."""
        self._started_s: dict[Attempt, float] = {}
        self._interrupted: set[Attempt] = set()
        """The running jobs that have been told to end."""
        self._abandoned: set[Attempt] = set()
        """The jobs that were given up, but whose handlers have not returned."""
        self._stuck_timer: asyncio.TimerHandle | None = None
        self._suspect: Attempt | None = None
        """The job that runs alone, or waits until it can."""
        self._suspect_timer: asyncio.TimerHandle | None = None
        self._idle_since_s: float | None = None
        """Since when it has had free slots and no job; only if it has a `timeout`."""
        self._idle_timer: asyncio.TimerHandle | None = None
        self._was_asking = False
        """Whether that timer was set while the broker had yet to say if it has more jobs."""
        self._is_supplied = False
        """Whether the worker keeps asking for jobs, which it does until it seems to be idle."""
        self._started_count = 0
        self._was_stop_set = False
        self.was_signalled = False
        """Whether a signal has told the worker to stop."""
        self._interrupt_count = 0
        self._may_end = Changes()

    @property
    def call_count(self) -> int:
        """How many calls of the handler are under way."""
        return len(self._running) + len(self._abandoned)

    @property
    def is_aborted(self) -> bool:
        """Whether a second signal has ended the grace period."""
        return self._interrupt_count > 1

    async def run(self) -> None:
        """Work until there is a reason to stop, and let the running jobs finish. Cancelling releases them at once."""
        for worker in self._workers:
            worker.on_change = self.advance
            worker.on_cancelled = self._on_cancelled
            worker.on_reconnect = self._options.on_reconnect.get(worker.plan.group)
        polling = asyncio.create_task(self._poll())
        try:
            while not (polling.done() or self.is_stopping()):
                await self._may_end.wait(None if self._options.stop is None else _STOP_CHECK_S)
            self._stop_workers()
            await self._drain()
        finally:
            self._stop_workers()
            self._end_stuck_timer()
            for attempt in list(self._running):
                self._abandon(attempt, Outcome.RETURN, "", "its worker has stopped")
            try:
                await self._with_each(lambda worker: worker.close(is_hurried=not self._executor.handles_outages))
            finally:
                polling.cancel()

    def _stop_workers(self) -> None:
        for worker in self._workers:
            worker.stop_soon()

    def _with_each(self, call: Callable[[JobWorker], Awaitable[None]]) -> Awaitable[object]:
        """Make a call for all workers side by side."""
        calls = list(map(call, self._workers))
        return calls[0] if len(calls) == 1 else asyncio.gather(*calls)

    def _submit(self, attempt: Attempt) -> None:
        self._by_group[attempt.group].submit(attempt)

    def interrupt(self, *, is_passed_on: bool = False) -> None:
        """Stop gracefully, or at once after the second direct signal. For any thread, and for signal handlers."""
        self.was_signalled = True
        if not is_passed_on:
            self._interrupt_count += 1
        with suppress(ClientClosed):
            self._handles[0].call_soon(self._may_end.notify)

    # -- taking ------------------------------------------------------------------------------------------------------

    def is_stopping(self) -> bool:
        """Whether the worker has a reason to stop, and so starts no more jobs."""
        stop = self._options.stop
        if stop is not None and stop.is_set():
            self._was_stop_set = True  # the program may clear the event again
        if self._started_count == self._options.count_max and not self._running:
            return True
        return self._was_stop_set or self.was_signalled or self.error is not None or self._state.is_stopped

    def _free_slot_count(self) -> int:
        return min(self._options.concurrency - len(self._running), self._executor.capacity())

    def _free_count(self) -> int:
        """How many more jobs to ask for."""
        if self.is_stopping() or self._suspect is not None or self._is_stuck():
            return 0
        options = self._options
        count = self._free_slot_count()
        if options.prefetch and self._executor.has_slots():
            count += self._prefetched.wanted_count
        if options.count_max is not None:
            count = min(count, options.count_max - self._started_count)
        return max(0, count - len(self._prefetched.attempts))

    def _free_count_of(self, group: str) -> int:
        """How many more jobs one of several groups may ask for."""
        count = self._free_count()
        if count and self._turns.passed_over and not self._turns.may_ask(group):
            return 0
        return count

    def _supply(self, worker: JobWorker) -> Awaitable[None]:
        is_endless = self._options.idle_s is None or self._executor.handles_outages
        capacity = partial(self._free_count_of, worker.plan.group) if self._options.other_groups else self._free_count
        return worker.supply(capacity, is_endless=is_endless)

    @property
    def _has_jobs(self) -> bool:
        return bool(self._running or self._prefetched.attempts)

    async def _poll(self) -> None:
        """Keep the free slots filled. Returns after `timeout`, once the broker has confirmed that no job is ready."""
        try:
            if not self._options.plan.topics:
                await self._wait_without_queues()
                return
            while not self._state.is_stopped:
                self._is_supplied = True
                self._watch_idleness()
                await self._with_each(self._supply)
                self._is_supplied = False
                if await self._is_drained():
                    return
        except Exception as error:
            self.fail(error)
        finally:
            self._is_supplied = False
            if self._idle_timer is not None:
                self._idle_timer.cancel()
            self._may_end.notify()

    async def _wait_without_queues(self) -> None:
        """Such a worker is there for its `companion`, which relays an outbox."""
        with suppress(TimeoutError):
            await asyncio.wait_for(asyncio.Event().wait(), self._options.idle_s)
        if self._options.before_last_take is not None:
            await self._options.before_last_take()

    async def _is_drained(self) -> bool:
        """Ask for jobs once, when all outcomes have arrived: a retry may have made one ready. Raises: TimedOut."""
        if self._options.before_last_take is not None and not self._has_jobs and self._free_count():
            await self._options.before_last_take()
        if self._has_jobs or not self._free_count():
            return False
        await self._with_each(JobWorker.flush)
        for worker in self._workers:
            attempts = await worker.take(worker.plan.topics, max(1, self._free_count()), 0)
            worker.state.add_to_buffer(attempts)
            self.advance()
            if attempts:
                return False
        return True

    def _watch_idleness(self) -> None:
        """Interrupt the supply when no job has run for `timeout`. The timer is not restarted for each job."""
        if (idle_s := self._options.idle_s) is None or self._has_jobs or not self._is_supplied:
            return
        if not self._free_count():
            self._idle_since_s = None
            return
        if self._idle_since_s is None:
            self._idle_since_s = monotonic()

        # The next job comes with the answer to the last outcome. Ending the stream before that would cost a commit.
        is_asking = self._started_count > 0 and any(worker.is_asking for worker in self._workers)
        if self._idle_timer is not None and is_asking == self._was_asking:
            return
        if self._idle_timer is not None:
            self._idle_timer.cancel()
        self._was_asking = is_asking
        wait_s = max(idle_s, _ASKING_MAX_S) if is_asking else idle_s
        left_s = max(self._idle_since_s + wait_s - monotonic(), *[worker.delivery_lag_s for worker in self._workers])
        self._idle_timer = asyncio.get_running_loop().call_later(left_s, self._check_idleness, wait_s)

    def _check_idleness(self, idle_s: float) -> None:
        self._idle_timer = None
        if self._is_supplied and self._idle_since_s is not None and monotonic() >= self._idle_since_s + idle_s:
            self._is_supplied = False
            for worker in self._workers:
                worker.interrupt()
        else:
            self._watch_idleness()

    def advance(self) -> None:
        """Start the jobs that have arrived, and wake the task that can go on."""
        if self.is_stopping():  # `stop_soon` gives the buffer back
            self._end_isolation()
            self._return_prefetched()
            self._may_end.notify()
            return
        for worker in self._workers:
            state = worker.state
            while state.buffer and (attempt := state.next_in_buffer()) is not None:
                self._accept(attempt)
        if self._prefetched.attempts:
            self._start_prefetched()
        if self._suspect is not None and not (self._running or self._expects_answers()):
            self._start_suspect(self._suspect)

        for worker in self._workers:
            worker.capacity_changed()
        self._watch_idleness()

    def _accept(self, attempt: Attempt) -> None:
        if self._suspect is not None or may_have_lost_lock(attempt):  # it was on its way, or has lain unread
            self._submit(attempt.decide(Outcome.RETURN))
        elif attempt.is_suspect:
            self._isolate(attempt)
        elif attempt.is_waiting:
            self._prefetched.add(attempt)
        else:
            self._start(attempt)

    def _expects_answers(self) -> bool:
        return any(worker.expects_jobs or worker.state.pending for worker in self._workers)

    # -- prefetched jobs ---------------------------------------------------------------------------------------------

    def _start_prefetched(self) -> None:
        """Fill the free slots. If none will be free for a long time, other workers get the jobs."""
        if self._is_stuck() or not self._executor.has_slots():
            self._return_prefetched()
            return
        if self._results.are_too_large():
            return

        attempts: list[Attempt] = []
        free_count = self._free_slot_count()
        while self._prefetched.attempts and len(attempts) < free_count:
            attempt = self._prefetched.pop()
            if attempt.is_cancelled or may_have_lost_lock(attempt):
                self._submit(attempt.decide(Outcome.RETURN))
            else:
                attempts.append(attempt)

        self._note_started(attempts)
        for attempt in attempts:
            self._start(attempt)
        if self._options.other_groups:
            self._watch_surplus(has_moved=bool(attempts))

    def _note_started(self, attempts: list[Attempt]) -> None:
        for group, worker in self._by_group.items():
            if own := [attempt for attempt in attempts if attempt.group == group]:
                worker.note_started(own)
                self._turns.note_served(group)

    def _watch_surplus(self, *, has_moved: bool) -> None:
        """Jobs keep waiting for as long as their line moves."""
        if has_moved and self._surplus_timer is not None:
            self._surplus_timer.cancel()
            self._surplus_timer = None
        if self._surplus_timer is None and len(self._prefetched.attempts) > self._options.prefetch:
            self._surplus_timer = asyncio.get_running_loop().call_later(SURPLUS_WAIT_S, self._return_surplus)

    def _return_surplus(self) -> None:
        self._surplus_timer = None
        for attempt in self._prefetched.surplus:
            self._prefetched.discard(attempt)
            self._turns.passed_over[attempt.group] = None
            self._submit(attempt.decide(Outcome.RETURN))

    def _return_prefetched(self) -> None:
        while self._prefetched.attempts:
            self._submit(self._prefetched.pop().decide(Outcome.RETURN))

    def _advance_soon(self) -> None:
        """The outcomes of this turn are sent first, since the next job may freeze or kill the process."""
        if not self._is_advance_due:
            self._is_advance_due = True
            asyncio.get_running_loop().call_soon(self._advance_now)

    def _advance_now(self) -> None:
        self._is_advance_due = False
        self.advance()

    # -- suspects ----------------------------------------------------------------------------------------------------

    def _isolate(self, attempt: Attempt) -> None:
        """Take no more jobs. This one starts when the broker has confirmed the outcomes of all others."""
        self._suspect = attempt
        self._return_prefetched()
        if attempt.number < attempt.attempts_max:
            self._suspect_timer = asyncio.get_running_loop().call_later(_ALONE_S, self._admit_others, attempt)

    def _start_suspect(self, attempt: Attempt) -> None:
        if not (attempt.is_cancelled or may_have_lost_lock(attempt)):
            if attempt.is_waiting:
                self._note_started([attempt])
            self._start(attempt)
        else:  # it was cancelled while it waited, or another worker may have it
            self._end_isolation()

    def _admit_others(self, suspect: Attempt) -> None:
        if suspect not in self._running:
            self._start_suspect(suspect)
        self._end_isolation()
        self.advance()

    def _end_isolation(self) -> None:
        """Take jobs again. A suspect that has not started is given back."""
        if self._suspect is not None and self._suspect not in self._running:
            self._submit(self._suspect.decide(Outcome.RETURN))
        self._suspect = None
        if self._suspect_timer is not None:
            self._suspect_timer.cancel()

    # -- running -----------------------------------------------------------------------------------------------------

    def _start(self, attempt: Attempt) -> None:
        self._started_count += 1
        self._idle_since_s = None
        self._running[attempt] = None
        if self._options.on_ended is not None:
            self._started_s[attempt] = monotonic()
        if self._options.rules_of is not None:
            rules = self._rules[attempt] = self._options.rules_of(attempt)
            attempt.follow(rules.retry_policy)
            attempt.handler = rules.handler
        self._executor.start(attempt)

    def rules_of(self, attempt: Attempt) -> JobRules:
        """The rules of a running job."""
        return self._rules.get(attempt, _NO_RULES)

    def _time_limit_s(self, attempt: Attempt) -> float:
        return self.rules_of(attempt).time_limit_s or self._options.time_limit_s

    def start_time_limit(self, attempt: Attempt) -> None:
        """Count a job's time from now. The executor chooses the moment, so that its preparations need not count."""
        if (limit_s := self._time_limit_s(attempt)) != inf and attempt not in self._interrupted:
            self._set_timer(attempt, limit_s, self._time_out)

    def suspend_time_limit(self, attempt: Attempt) -> None:
        """Let a job run without a limit, until `start_time_limit` is called again."""
        if attempt not in self._interrupted:
            self._set_timer(attempt, inf, self._time_out)

    def _set_timer(self, attempt: Attempt, delay_s: float, on_expiry: Callable[[Attempt], None]) -> None:
        attempt.deadline_s = monotonic() + delay_s
        if (timer := self._running.get(attempt)) is not None:
            timer.cancel()
        if delay_s != inf and attempt in self._running:
            loop = asyncio.get_running_loop()
            self._running[attempt] = loop.call_later(delay_s, on_expiry, attempt, context=self.context.copy())

    def decide(self, attempt: Attempt, error: BaseException | None) -> None:
        """Set the outcome of a job whose handler has returned or raised, unless it has one. For any thread."""
        if error is not None:
            drop_worker_frames(error)
        if attempt.given_up_because:
            if not isinstance(error, asyncio.CancelledError):
                self._log_late_end(attempt, error)
        elif error is None:
            attempt.decide(Outcome.DONE)
        elif attempt.is_cancelled and isinstance(error, asyncio.CancelledError):
            attempt.decide(Outcome.RETURN)  # which finishes a cancelled job
        elif isinstance(error, WrongHandler | KeyboardInterrupt):
            attempt.decide(Outcome.RETURN)
            self.fail(error)
        else:
            self._decide_failure(attempt, error)

    def _log_late_end(self, attempt: Attempt, error: BaseException | None) -> None:
        shown = None if error is None else printable(error)
        with reporting():
            _log.warning(
                "%s ended after %s, so its outcome is ignored", attempt, attempt.given_up_because, exc_info=shown
            )

    def _decide_failure(self, attempt: Attempt, error: BaseException) -> None:
        shown = printable(error)
        is_released = releases_last_attempt(attempt, shown, self.is_due_to_signal)
        attempt.decide(Outcome.RETRY, None, reason_text(shown))

        is_ordinary = isinstance(error, Exception | asyncio.CancelledError)
        stops_worker = self._options.raise_errors or not is_ordinary
        will_be_raised = stops_worker and self.fail(error)
        if not (will_be_raised or is_released):
            with reporting():
                log_failure(attempt, shown)

    def is_due_to_signal(self, error: BaseException) -> bool:
        """Whether a job has failed because all processes of its worker were told to stop. For any thread."""
        return is_due_to_signal(error, lambda: self.was_signalled)

    def finish(self, attempt: Attempt) -> None:
        """Send the outcome of a job whose handler has ended, and free its slot."""
        if attempt in self._running:
            self._free_slot(attempt)
            self._submit(attempt)
            if self._options.prefetch:
                self._results.add(attempt)
        elif attempt in self._abandoned:
            self._abandoned.remove(attempt)
            self._end_stuck_timer()
            self._start_stuck_timer()
        if self._prefetched.attempts:
            self._advance_soon()
        elif self._running:  # all else that `advance` does waits for the last job
            for worker in self._workers:
                worker.capacity_changed()
        else:
            self.advance()

    def fail(self, error: BaseException) -> bool:
        """Stop gracefully, and then raise `error`. False if there is an earlier one."""
        if self.error is None:
            self.error = error
            with suppress(ClientClosed):
                self._handles[0].call_soon(self._may_end.notify)
        return self.error is error

    def _free_slot(self, attempt: Attempt) -> None:
        if attempt is self._suspect:
            self._end_isolation()
        if self._prefetched.attempts and monotonic() > (attempt.deadline_s or inf):
            self._return_prefetched()  # the job may have frozen the worker for so long that their locks have expired
        self._rules.pop(attempt, None)
        self._interrupted.discard(attempt)
        if (on_ended := self._options.on_ended) is not None:
            on_ended(attempt, monotonic() - self._started_s.pop(attempt))
        if (timer := self._running.pop(attempt)) is not None:
            timer.cancel()

    # -- interrupting ------------------------------------------------------------------------------------------------

    def _on_cancelled(self, attempt: Attempt) -> None:
        if attempt in self._running and attempt not in self._interrupted and attempt.ack is None:
            _log.info("%s was cancelled, and is asked to stop", attempt)
            self._executor.stop_cancelled(attempt)
        elif attempt.is_waiting and self._prefetched.discard(attempt):
            self._submit(attempt.decide(Outcome.RETURN))  # which finishes a cancelled job

    def _time_out(self, attempt: Attempt) -> None:
        if (held_up_s := self._executor.take_held_up_s(attempt)) > 0:
            self._set_timer(attempt, held_up_s, self._time_out)
            return
        why = f"exceeded the time limit of {self._time_limit_s(attempt):g} s"
        self.interrupt_job(attempt, TimeoutError, why)

    def interrupt_job(self, attempt: Attempt, kind: type[Exception], why: str) -> None:
        """Make a running job fail with an error of this kind. It is abandoned if it goes on."""
        if attempt not in self._running or attempt in self._interrupted:
            return
        self._interrupted.add(attempt)
        abandon = partial(self._abandon_interrupted, kind=kind, why=why)
        error = kind(f"the {self._options.job_noun} {why}")
        if self._options.on_interrupted is not None:
            self._options.on_interrupted(attempt, error)
        if left_s := self._executor.interrupt(attempt, error):
            self._set_timer(attempt, left_s, abandon)
        else:
            abandon(attempt)

    def _abandon_interrupted(self, attempt: Attempt, kind: type[Exception], why: str) -> None:
        error = with_stack(kind(f"the job {why}"), self._executor.stack(attempt))
        self._abandon(attempt, Outcome.RETRY, reason_text(error), f"it had {why}")
        if attempt.given_up_because:
            with job_scope(attempt), reporting():
                log_failure(attempt, error)
            if self._options.raise_errors:
                self.fail(kind(f"{attempt} {why}"))
        if self._is_stuck() and self._stuck_timer is None:
            _log.error("%d jobs are stuck past their time limit; taking no more until one ends", len(self._abandoned))
            self._start_stuck_timer()
        self.advance()

    def _is_stuck(self) -> bool:
        return len(self._abandoned) >= max(_STUCK_MAX, 2 * self._options.concurrency)

    def _start_stuck_timer(self) -> None:
        if self._is_stuck() and not self._state.is_stopped:
            problem = f"{len(self._abandoned)} jobs are stuck past their time limit, so the worker has stopped"
            error = RuntimeError(f"{problem}; restart it, and use worker processes for jobs that have to be killed")
            self._stuck_timer = asyncio.get_running_loop().call_later(self._options.stuck_timeout_s, self.fail, error)

    def _end_stuck_timer(self) -> None:
        if self._stuck_timer is not None:
            self._stuck_timer.cancel()
            self._stuck_timer = None

    def _abandon(self, attempt: Attempt, outcome: Outcome, reason: str, why: str) -> None:
        """Give a job its outcome without waiting for its handler."""
        attempt.give_up(outcome, None, reason, why)
        self._free_slot(attempt)
        self._abandoned.add(attempt)
        self._submit(attempt)
        self._executor.cancel(attempt)

    # -- stopping ----------------------------------------------------------------------------------------------------

    async def _drain(self) -> None:
        """Wait for the running jobs and for the broker's answers, until the grace period ends."""
        now_s = asyncio.get_running_loop().time
        while self._options.is_stop_patient and self._running and self._is_only_told_to_stop():
            await self._may_end.wait(_STOP_CHECK_S)
        deadline_s = now_s() + self._options.grace_period_s
        if self._running and self.was_signalled and not self.is_aborted:
            self._executor.announce_stop(len(self._running))
        while self._is_busy() and not self.is_aborted and now_s() < deadline_s:
            await self._may_end.wait(min(deadline_s - now_s(), _STOP_CHECK_S))

        if self._is_busy() and self._running:
            self._executor.announce_release(len(self._running))
        await self._executor.stop_jobs()

    def _is_only_told_to_stop(self) -> bool:
        return self._was_stop_set and self._is_busy() and not self.was_signalled and self.error is None

    def _is_busy(self) -> bool:
        """A job that was given up because the client was closed is not worth waiting for."""
        if any(not attempt.given_up_because for attempt in self._running):
            return True
        expects_answers = not (self._executor.handles_outages or isinstance(self.error, TimedOut))
        return expects_answers and any(worker.state.pending for worker in self._workers)
