"""Runs the machine on an event loop: tells it what its sources and slots report, and carries out its commands."""

import asyncio
from collections import deque
from collections.abc import Awaitable, Callable, Iterator, Sequence
from contextlib import contextmanager, suppress
from contextvars import copy_context
from functools import partial
from math import inf
from typing import assert_never

from logmq.api.jobs.attempt import INTERRUPTED_ONLY_ATTEMPT, Attempt
from logmq.api.jobs.handles import log_failure
from logmq.api.jobs.observing import job_scope
from logmq.api.jobs.reasons import reason_text
from logmq.api.waiting import Changes
from logmq.api.worker import commands, databases
from logmq.api.worker.machine import Machine, Phase
from logmq.api.worker.options import WorkOptions
from logmq.api.worker.runner import InterruptHooks, reporting
from logmq.api.worker.slots.contract import SlotOwner, Slots
from logmq.api.worker.sources.contract import Source
from logmq.api.worker.stacks import with_stack
from logmq.client.errors import ClientClosed, TimedOut
from logmq.diagnostics.log_relay import logger
from logmq.runtime.clock import SYSTEM_CLOCK
from logmq.wire.jobs import Outcome, Prefetch

_log = logger("logmq.jobs")

_STOP_CHECK_S = 0.1
"""How often an idle worker looks at `stop`, which may be any kind of event and be set by any thread."""
_TIMER_RESOLUTION_S = 0.002
"""An event loop may run a timer so much too early."""
_STOPPED = Phase.STOPPED


class Driver[S: Slots]:
    """Connects the machine of one call of `work` to its sources and slots.

    `SlotOwner` and `SourceListener` say which thread may call which method.
    """

    def __init__(self, options: WorkOptions, sources: Sequence[Source], new_slots: Callable[[SlotOwner], S]) -> None:
        """Create the worker's slots and machine. `sources` has a source for each of the `options.plans`."""
        self.error: BaseException | None = None
        """What `work` has to raise."""
        self.was_signalled = False
        self.handles = {source.group: source.handle for source in sources}
        for handle in self.handles.values():
            handle.host = self
        self.slots = new_slots(self)

        self._options = options
        self._sources = {source.group: source for source in sources}
        self._call_soon = sources[0].call_soon
        self._machine = Machine(options, self.slots, sources)
        self._context = copy_context()
        """The context of the caller of `work`. A callback may run in that of whichever job has caused it."""
        self._posted_events: deque[Callable[[float], None]] = deque()
        """The events from other threads and from signal handlers. Each takes the time."""
        self._is_busy = True
        """Whether a step is under way, or `run` has yet to be called. Events then only add to the commands."""
        self._is_step_due = False
        self._timer: asyncio.TimerHandle | None = None
        self._timer_s = inf
        self._phase_changes = Changes()

    async def run(self) -> None:
        """Work until the machine has stopped. Cancelling this releases the running jobs at once."""
        machine = self._machine
        for source in self._sources.values():
            source.attach(self)
        self._is_busy = False
        fetching = asyncio.create_task(self._fetch())
        try:
            while machine.phase is not Phase.STOPPED:
                has_only_callbacks = machine.phase is Phase.WORKING and self._options.stop is None
                await self._phase_changes.wait(None if has_only_callbacks else _STOP_CHECK_S)
                if self.is_stopping():
                    self.step()
        finally:
            machine.stop_now(SYSTEM_CLOCK.monotonic())
            self.step()
            if self._timer is not None:
                self._timer.cancel()
            try:
                await self._with_each(lambda source: source.close(is_hurried=not self._options.jobs_await_outcomes))
            finally:
                fetching.cancel()

    def _with_each(self, call: Callable[[Source], Awaitable[None]]) -> Awaitable[object]:
        """Start `call` for each source, and return an awaitable for all of those calls, which run concurrently."""
        calls = list(map(call, self._sources.values()))
        return calls[0] if len(calls) == 1 else asyncio.gather(*calls)

    async def _fetch(self) -> None:
        """Keep the sources asking for jobs until the worker stops. An error fails the worker.

        When the worker has been idle for its `timeout`, the machine ends the supply. This then asks the broker once
        more, and tells the machine whether the queues are empty.
        """
        machine = self._machine
        outlasts_outages = self._options.idle_s is None or self._options.jobs_await_outcomes
        try:
            while machine.phase is Phase.WORKING:
                machine.on_supply_started()
                self.step()
                await self._with_each(lambda source: source.supply(outlasts_outages=outlasts_outages))
                is_queue_empty = await self._take_once()
                machine.on_taken_once(SYSTEM_CLOCK.monotonic(), is_queue_empty=is_queue_empty)
            self.step()
        except Exception as error:
            self.fail(error)

    async def _take_once(self) -> bool:
        """Send all outcomes, ask the broker once more for jobs, and return whether it has none.

        The outcomes go first, since a retry may make a job ready. Returns False at once if the worker is no longer
        idle.
        """
        if self._options.before_last_take is not None and self._machine.is_idle:
            await self._options.before_last_take()
        if not self._machine.is_idle:
            return False
        await self._with_each(lambda source: source.flush())
        for group in sorted(self._sources, key=self._machine.last_served_s):
            if await self._sources[group].take_once():
                return False
        return True

    # -- for any thread ----------------------------------------------------------------------------------------------

    def on_signal(self, *, is_passed_on: bool = False) -> None:
        """Stop gracefully, or at once after the second direct signal. A signal handler may call this."""
        self.was_signalled = True
        self._post(partial(self._machine.on_signal, is_passed_on=is_passed_on))

    def abort(self) -> None:
        """Stop without a grace period."""
        self.was_signalled = True
        self._post(self._machine.on_abort)

    def fail(self, error: BaseException) -> bool:
        """Stop the worker gracefully, and have `work` raise `error`. Returns False if there is an earlier error."""
        if self.error is None:
            self.error = error
            self._post(partial(self._machine.on_error, is_outage=isinstance(error, TimedOut)))
        return self.error is error

    def _post(self, event: Callable[[float], None]) -> None:
        """Queue an event for the machine from any thread or signal handler, and schedule a step on the event loop."""
        self._posted_events.append(event)
        with suppress(ClientClosed):
            self._call_soon(self.step)

    def is_stopping(self) -> bool:
        """Whether the worker has a reason to stop, even if the machine has yet to hear of it."""
        if self._machine.phase is not Phase.WORKING or self.was_signalled or self.error is not None:
            return True
        return self._options.stop is not None and self._options.stop.is_set()

    @property
    def is_aborted(self) -> bool:
        """Whether the grace period was cut short."""
        return self._machine.is_aborted

    @contextmanager
    def untimed(self, attempt: Attempt) -> Iterator[None]:
        """A block in which a job has no time limit. The limit starts again at its end."""
        self._call_soon(partial(self.on_timed, attempt, is_timed=False))
        try:
            yield
        finally:
            self._call_soon(partial(self.on_timed, attempt, is_timed=True))

    def has_uncommitted_work(self) -> bool:
        """Whether the calling job may have uncommitted work in its own database. This may wait for a query."""
        return databases.has_uncommitted_work()

    async def has_uncommitted_work_async(self) -> bool:
        """Whether the calling job may have uncommitted work, found without blocking the event loop."""
        return await databases.has_uncommitted_work_async()

    def restart_time_limit(self, attempt: Attempt) -> None:
        """Let a job's time limit count from now.

        The event is handled before any timer, so the old limit cannot end the job, even if the job takes the GIL next.
        """
        now_s = SYSTEM_CLOCK.monotonic()
        self._post(lambda _: self._machine.on_timed(attempt, now_s, is_timed=True))

    def set_hooks(self, attempt: Attempt, hooks: InterruptHooks) -> None:
        """Give a job its hooks, and restart its time limit."""
        with self.untimed(attempt):
            self.slots.hooks[attempt] = hooks

    def raised_interruption(self) -> None:
        """Return None, since the worker interrupts jobs with exceptions only in child processes."""

    # -- events on the loop ------------------------------------------------------------------------------------------

    def on_delivered(self, attempts: list[Attempt]) -> None:
        """Tell the machine that jobs have arrived from the broker, and carry out what it decides."""
        now_s = SYSTEM_CLOCK.monotonic()
        if self._posted_events or self._options.stop is not None:
            self._notice_events(now_s)
        for attempt in attempts:
            self._machine.on_delivered(attempt, now_s)
            if attempt.is_suspect and self._machine.is_isolating(attempt):
                with reporting():
                    _log.warning("%s may have crashed its last worker, so it runs alone and other jobs wait", attempt)
        if self._machine.commands and self._machine.line.attempts:
            self._send_outcomes_first()
        else:
            self.step()

    def on_ended(self, *attempts: Attempt) -> None:
        """Tell the machine that the handlers of these jobs have ended, and carry out what it decides."""
        machine = self._machine
        now_s = SYSTEM_CLOCK.monotonic()
        for attempt in attempts:
            machine.on_ended(attempt, now_s)
        if machine.line.attempts:
            self._send_outcomes_first()
        else:
            self.step()

    def _send_outcomes_first(self) -> None:
        """Send the outcomes of this turn before a waiting job starts, since that job may freeze or kill the process."""
        self.step(advances=False)
        if not self._is_step_due:
            self._is_step_due = True
            asyncio.get_running_loop().call_soon(self._take_due_step)

    def _take_due_step(self) -> None:
        """Take the step that was put off until the outcomes were sent, which may start waiting jobs."""
        self._is_step_due = False
        self.step()

    def on_timed(self, attempt: Attempt, *, is_timed: bool) -> None:
        """Suspend a job's time limit, or with `is_timed` start it again from the beginning."""
        self._machine.on_timed(attempt, SYSTEM_CLOCK.monotonic(), is_timed=is_timed)
        self.step()

    def on_cancelled(self, attempt: Attempt) -> None:
        """Tell the machine that a user has cancelled a job, so that the job is interrupted or given back."""
        self._machine.on_cancelled(attempt)
        self.step()

    def on_closed(self) -> None:
        """Stop the worker gracefully, because its client is being closed."""
        self._machine.stop_gracefully(SYSTEM_CLOCK.monotonic())
        self.step()

    def expects_outcome(self) -> bool:
        """Whether a running job is likely to end in a moment, so that pending outcomes should wait for its outcome."""
        return self._machine.expects_outcome(SYSTEM_CLOCK.monotonic())

    def is_well_stocked(self) -> bool:
        """Whether the worker has enough prefetched jobs that outcomes can wait to share a request."""
        return self._machine.prefetch.is_well_stocked

    def prefetch_offer(self, group: str) -> Prefetch | None:
        """The offer to prefetch jobs of a group beyond the credit, for a request that is sent now, if any."""
        return self._machine.prefetch_offer(group, SYSTEM_CLOCK.monotonic())

    def problem(self) -> str:
        """In words, why the worker can run no job at all; empty if it can, or is only busy."""
        return (
            "too many of its jobs are stuck past their time limit" if self._machine.is_stuck() else self.slots.problem()
        )

    def on_missed_turn(self, group: str) -> None:
        """Tell the machine that a group's credit was withdrawn while the broker was reading jobs for that group."""
        self._post(partial(self._machine.on_missed_turn, group))

    def on_round_trip(self, duration_s: float) -> None:
        """Note how long the broker took to confirm an outcome, from which the worker decides how much to prefetch."""
        self._machine.prefetch.note_round_trip(duration_s)

    def _on_timer(self) -> None:
        """Let the machine handle any posted events and the deadlines that have passed, and carry out its commands."""
        now_s = SYSTEM_CLOCK.monotonic()
        if now_s + _TIMER_RESOLUTION_S > self._timer_s:
            now_s = max(now_s, self._timer_s)
        self._timer_s = inf
        self._notice_events(now_s)
        self._machine.on_time(now_s)
        self.step()

    # -- a step ------------------------------------------------------------------------------------------------------

    def step(self, *, advances: bool = True) -> None:
        """Carry out the machine's commands until it has no more. Then update each source's credit, and the timer.

        Without `advances`, the machine is not asked to make new decisions, such as starting a waiting job. A call
        during another step returns at once.
        """
        if self._is_busy:
            return
        machine = self._machine
        self._is_busy = True
        now_s = SYSTEM_CLOCK.monotonic()
        try:
            if self._posted_events or self._options.stop is not None:
                self._notice_events(now_s)
            while True:
                while machine.commands:
                    self._carry_out(machine.commands.popleft())
                if self._posted_events:  # a command has failed the worker
                    self._notice_events(now_s)
                    continue
                if advances:
                    machine.advance(now_s)
                if not machine.commands:
                    break
        except Exception as error:  # as when no thread can be started; the next step has the remaining commands
            self.fail(error)
        finally:
            self._is_busy = False

        for group, source in self._sources.items():
            source.set_credit(machine.credit(group))
        if machine.phase is _STOPPED:
            self._phase_changes.notify()
        elif machine.deadlines.next_s < self._timer_s:
            self._set_timer(machine.deadlines.next_s, now_s)

    def _notice_events(self, now_s: float) -> None:
        """Tell the machine of the events that have been posted, and of the program's `stop` event if that is set."""
        while self._posted_events:
            self._posted_events.popleft()(now_s)
        if (stop := self._options.stop) is not None and stop.is_set():
            self._machine.on_stop_event(now_s)

    def _set_timer(self, at_s: float, now_s: float) -> None:
        """Replace the timer by one that calls `_on_timer` at the monotonic time `at_s`."""
        if self._timer is not None:
            self._timer.cancel()
        self._timer_s = at_s
        loop = asyncio.get_running_loop()
        self._timer = loop.call_later(max(0, at_s - now_s), self._on_timer, context=self._context.copy())

    def _carry_out(self, command: commands.Command) -> None:
        """Carry out one command of the machine, with the slots or the sources."""
        match command:
            case commands.Start():
                self.slots.start(command.attempt, command.rules)
            case commands.Finish():
                self._finish(command.attempt, command.duration_s)
            case commands.SendTimeLimits():
                self._sources[command.group].send_time_limits(command.attempts)
            case commands.Release(attempt):
                self._sources[attempt.group].submit(attempt.decide(Outcome.RETURN))
            case commands.Interrupt(attempt, interruption):
                self._interrupt(attempt, interruption)
            case commands.Abandon(attempt, duration_s, failure):
                self._abandon(attempt, duration_s, failure)
            case commands.TakeOnce():
                for source in self._sources.values():
                    source.end_supply()
            case commands.StopTaking():
                self._stop_taking()
            case commands.Fail(error):
                self.fail(error)
            case _:
                with reporting():
                    self.report(command)

    def _finish(self, attempt: Attempt, duration_s: float) -> None:
        """Give the outcome of an attempt to its source, which sends it to the broker, and call `on_ended`."""
        self._sources[attempt.group].submit(attempt)
        if self._options.on_ended is not None:
            self._options.on_ended(attempt, duration_s)

    def _interrupt(self, attempt: Attempt, interruption: commands.Interruption) -> None:
        """Ask a running job's slot to end the job, because of its time limit, a cancellation or the worker's stop.

        After a time limit, the job's database queries are cancelled too, unless the job already has an outcome.
        """
        if interruption is commands.WORKER_STOPS:
            self._note_stop(attempt)
        if interruption is commands.JOB_CANCELLED:
            with reporting():
                _log.info("%s was cancelled, and is asked to stop", attempt)
        if interruption.error is not None and self._options.on_interrupted is not None:
            self._options.on_interrupted(attempt, interruption.error)
        if interruption.error is not None and attempt.ack is None:  # a job with an outcome may never run again
            databases.cancel_queries(attempt)
        self.slots.interrupt(attempt, interruption)

    def _note_stop(self, attempt: Attempt) -> None:
        """Note that the worker's stop ends a run. A job that runs only once will fail, so prepare to report that."""
        attempt.interrupted()
        if attempt.runs_once and attempt.ack is None:
            with reporting():
                _log.error("%s is interrupted, and fails since it has only one attempt", attempt)
            if self._options.on_interrupted is not None:
                self._options.on_interrupted(attempt, InterruptedError(INTERRUPTED_ONLY_ATTEMPT))

    def _abandon(self, attempt: Attempt, duration_s: float, failure: str | None) -> None:
        """Send an outcome for a job whose handler is still running, and let its slot end the handler if it can.

        With a `failure`, the attempt fails with a `TimeoutError` that shows where the job was. With None, the job is
        released, and the attempt does not count. The outcome of a job that keeps its key is not sent yet.
        """
        error = None
        if failure is None:
            attempt.interrupted().give_up(Outcome.RETURN, None, "", "its worker has stopped")
            if attempt.given_up_because:
                databases.cancel_queries(attempt)
        else:
            error = with_stack(TimeoutError(f"the job {failure}"), self.slots.stack(attempt))
            attempt.give_up(Outcome.RETRY, None, reason_text(error), f"it had {failure}")
        if not attempt.keeps_key:
            self._finish(attempt, duration_s)
        self.slots.abandon(attempt)

        if error is not None and attempt.given_up_because:
            with job_scope(attempt), reporting():
                log_failure(attempt, error)
            if self._options.raise_errors:
                self.fail(TimeoutError(f"{attempt} {failure}"))

    def _stop_taking(self) -> None:
        """Tell all sources to take no more jobs, and let `run` notice that the worker is stopping."""
        for source in self._sources.values():
            source.stop()
        self._phase_changes.notify()

    def report(self, news: commands.Report) -> None:
        """Log that the worker is waiting for jobs, is releasing them, or is stuck."""
        match news:
            case commands.ReportWaiting(count):
                _log.warning("stopping: waiting for running jobs (%d); press Ctrl-C again to stop now", count)
            case commands.ReportReleasing(count):
                _log.warning("stopping: releasing the jobs that have not finished (%d)", count)
            case commands.ReportStuck(count):
                _log.error("%d jobs are stuck past their time limit; taking no more until one ends", count)
            case _:
                assert_never(news)
