"""Decides when the jobs of one call of `work` are taken, started and given up.

It has `concurrency` slots, and asks only for as many jobs as there are free ones. While outcomes are being sent, their
requests also take the next jobs. Otherwise one long poll waits for all free slots.
"""

from __future__ import annotations

import asyncio
from contextlib import suppress
from math import inf
from typing import Protocol

from logmq.api.jobs.handles import WorkerHandle, log_failure
from logmq.api.jobs.reasons import TRACEBACK_TITLE, reason_text, with_traceback
from logmq.api.jobs.worker import Hold
from logmq.api.tasks import Changes
from logmq.api.work.options import WorkOptions, WrongHandler
from logmq.client.errors import ClientClosed, TimedOut
from logmq.log_relay import logger
from logmq.wire.jobs import Outcome

_log = logger("logmq.jobs")

_STOP_CHECK_S = 0.1
"""How often an idle worker looks at `stop`, which may be any kind of event and be set by any thread."""
_OUTAGE_CHECK_S = 0.5
"""How often a worker with a `timeout` makes sure that its outcomes are answered, while it has no poll under way."""
_BUSY_POLL_S = 3600.0
"""The wait of a worker with a `timeout` while jobs are running. It is finite so that an outage raises TimedOut."""


class Executor(Protocol):
    """Calls the handler, on threads or in tasks. The dispatcher uses it on the event loop."""

    def start(self, hold: Hold) -> None:
        """Call the handler for a job. Then call the dispatcher's `decide`, and on its loop `finish`."""

    def stack(self, hold: Hold) -> list[str]:
        """The formatted frames in which the handler of this job is now."""

    def cancel(self, hold: Hold) -> None:
        """Make the handler of this job stop, if that is possible."""


class Dispatcher:
    """Runs on the event loop of its worker. Not thread-safe, except where a method says otherwise."""

    def __init__(self, handle: WorkerHandle, options: WorkOptions, executor: Executor) -> None:
        self.error: BaseException | None = None
        """What `work` has to raise."""
        self._handle = handle
        self._worker = handle.worker
        self._options = options
        self._executor = executor
        self._running: dict[Hold, asyncio.TimerHandle | None] = {}
        """The jobs that have a slot, each with the timer of its time limit."""
        self._abandoned: set[Hold] = set()
        """The jobs that were given up, but whose handlers have not returned."""
        self._polled_count = 0
        """The slots that are reserved for the pending long poll."""
        self._is_poll_untimed = False
        """Whether that poll has to start again with the `timeout` once the last job has ended."""
        self._was_stop_set = False
        self._interrupt_count = 0
        self._may_poll = Changes()
        self._may_end = Changes()

    @property
    def call_count(self) -> int:
        """How many calls of the handler are under way."""
        return len(self._running) + len(self._abandoned)

    async def run(self) -> None:
        """Work until there is a reason to stop, and let the running jobs finish. Cancelling releases them at once."""
        self._worker.capacity, self._worker.on_change = self._free_count, self._advance
        polling = asyncio.create_task(self._poll())
        try:
            while not (polling.done() or self._is_stopping()):
                await self._may_end.wait(_STOP_CHECK_S)
            self._worker.stop_soon()
            await self._drain()
        finally:
            self._worker.stop_soon()
            for hold in list(self._running):
                self._abandon(hold, Outcome.RETURN, "", "its worker has stopped")
            try:
                await self._worker.close(is_hurried=True)
            finally:
                polling.cancel()

    def interrupt(self) -> None:
        """Stop gracefully, or at once if this is the second call. For any thread, and for signal handlers."""
        self._interrupt_count += 1
        with suppress(ClientClosed):
            self._handle.call_soon(self._may_end.notify)

    # -- taking ------------------------------------------------------------------------------------------------------

    def _is_stopping(self) -> bool:
        if (stop := self._options.stop) is not None and stop.is_set():
            self._was_stop_set = True
        return self._was_stop_set or self._interrupt_count > 0 or self.error is not None or self._worker.is_stopped

    def _free_count(self) -> int:
        """Abandoned calls give up their slots, but only `concurrency` of them, so that they cannot pile up."""
        concurrency = self._options.concurrency
        free_count = min(concurrency - len(self._running), 2 * concurrency - self.call_count) - self._polled_count
        return 0 if self._is_stopping() else free_count

    def _is_poll_due(self) -> bool:
        return not self._polled_count and self._worker.is_idle and self._free_count() > 0

    async def _poll(self) -> None:
        """Wait for jobs whenever slots are free and no acknowledgement will fill them. Returns after `timeout`."""
        worker, idle_s = self._worker, self._options.idle_s
        try:
            while True:
                await self._wait_until_poll_is_due()
                is_timed = idle_s is not None and not self._running
                self._is_poll_untimed = idle_s is not None and not is_timed
                self._polled_count = max(1, self._free_count())  # another thread may have set `stop` just now
                wait_s = _BUSY_POLL_S if self._is_poll_untimed else idle_s
                holds = await worker.take(worker.plan.topics, self._polled_count, wait_s)
                self._polled_count, self._is_poll_untimed = 0, False
                if is_timed and not holds:
                    return
                worker.stock.extend(holds)
                self._advance()
        except Exception as error:
            self._is_poll_untimed = False
            self._fail(error)
        finally:
            self._may_end.notify()

    async def _wait_until_poll_is_due(self) -> None:
        """Raises: TimedOut, if the worker has a `timeout` and its outcomes do not reach the broker."""
        if self._options.idle_s is None:
            await self._may_poll.until(self._is_poll_due)
        while not self._is_poll_due():
            await self._may_poll.wait(_OUTAGE_CHECK_S)
            await self._worker.flush()

    def _advance(self) -> None:
        """Start the jobs that have arrived, and wake the task that can go on."""
        if self._is_stopping():  # `stop_soon` gives the stock back
            self._may_end.notify()
            return
        while (hold := self._worker.next_in_stock()) is not None:
            self._start(hold)
        if self._is_poll_due():
            self._may_poll.notify()
        elif self._is_poll_untimed and not self._running:
            self._is_poll_untimed = False
            self._worker.interrupt()

    # -- running -----------------------------------------------------------------------------------------------------

    def _start(self, hold: Hold) -> None:
        limit_s = self._options.time_limit_s
        timer = None if limit_s == inf else asyncio.get_running_loop().call_later(limit_s, self._time_out, hold)
        self._running[hold] = timer
        self._executor.start(hold)

    def decide(self, hold: Hold, error: BaseException | None) -> None:
        """Set the outcome of a job whose handler has returned or raised, unless it has one. For any thread."""
        if error is not None and error.__traceback__ is not None:
            error.__traceback__ = error.__traceback__.tb_next  # without the executor's frame
        if hold.given_up_because:
            if not isinstance(error, asyncio.CancelledError):
                why = hold.given_up_because
                _log.warning("%s ended after %s, so its outcome is ignored", hold, why, exc_info=error)
        elif error is None:
            hold.decide(Outcome.DONE)
        elif isinstance(error, WrongHandler | KeyboardInterrupt):
            hold.decide(Outcome.RETURN)
            self._fail(error)
        else:
            hold.decide(Outcome.RETRY, None, reason_text(error))
            is_ordinary = isinstance(error, Exception | asyncio.CancelledError)
            if (is_ordinary and not self._options.raise_errors) or not self._fail(error):
                log_failure(hold, error)

    def finish(self, hold: Hold) -> None:
        """Send the outcome of a job whose handler has ended, and free its slot."""
        if hold in self._running:
            self._free_slot(hold)
            self._worker.submit(hold)
        self._abandoned.discard(hold)
        self._advance()

    def _fail(self, error: BaseException) -> bool:
        """Stop gracefully, and then raise `error`. False if there is an earlier one."""
        if self.error is None:
            self.error = error
        return self.error is error

    def _free_slot(self, hold: Hold) -> None:
        if (timer := self._running.pop(hold)) is not None:
            timer.cancel()

    def _time_out(self, hold: Hold) -> None:
        why = f"exceeded the time limit of {self._options.time_limit_s:g} s"
        reason = with_traceback(f"TimeoutError: the job {why}", [TRACEBACK_TITLE, *self._executor.stack(hold)])
        self._abandon(hold, Outcome.RETRY, reason, f"it had {why}")
        if hold.given_up_because:
            _log.error("%s failed in attempt %d of %d\n%s", hold, hold.attempt, hold.attempts_max, reason)
            if self._options.raise_errors:
                self._fail(TimeoutError(f"{hold} {why}"))
        if len(self._abandoned) == 2 * self._options.concurrency:
            _log.error("%d jobs are stuck past their time limit; no job starts until one ends", len(self._abandoned))
        self._advance()

    def _abandon(self, hold: Hold, outcome: Outcome, reason: str, why: str) -> None:
        """Give a job its outcome without waiting for its handler."""
        self._free_slot(hold)
        self._abandoned.add(hold)
        self._worker.submit(hold.give_up(outcome, None, reason, why))
        self._executor.cancel(hold)

    # -- stopping ----------------------------------------------------------------------------------------------------

    async def _drain(self) -> None:
        """Wait for the running jobs and for the broker's answers, until the grace period ends."""
        now_s = asyncio.get_running_loop().time
        deadline_s = now_s() + self._options.grace_period_s
        if self._running and self._interrupt_count == 1:
            _log.warning("stopping: waiting for running jobs (%d); press Ctrl-C again to stop now", len(self._running))
        while self._is_busy() and self._interrupt_count < 2 and now_s() < deadline_s:
            await self._may_end.wait(min(deadline_s - now_s(), _STOP_CHECK_S))
        if self._is_busy() and self._running:
            _log.warning("stopping: releasing the jobs that have not finished (%d)", len(self._running))

    def _is_busy(self) -> bool:
        """A job that was given up because the client was closed is not worth waiting for."""
        expects_answers = self._worker.has_pending and not isinstance(self.error, TimedOut)
        return expects_answers or any(not hold.given_up_because for hold in self._running)
