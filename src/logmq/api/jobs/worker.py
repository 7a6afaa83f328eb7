"""Takes jobs and sends their outcomes on the event loop: the waiting and retrying around a `WorkerState`.

Acknowledgements that arrive while a request is under way become the next request, and are repeated until the broker
has answered them. While the worker has a stream, that makes the first attempt.
"""

import asyncio
from collections.abc import Callable, Coroutine, Sequence
from contextlib import suppress
from functools import partial
from secrets import randbits
from typing import Any

from logmq.api.jobs.attempt import CONCLUDED, Attempt
from logmq.api.jobs.bookmarks import BookmarkSender
from logmq.api.jobs.topics import WorkerTopics
from logmq.api.jobs.worker_state import UNSTORABLE, WorkerState, WorkPlan
from logmq.api.kafka.cluster import ClusterClient
from logmq.api.kafka.job_links import JobLinks
from logmq.api.kafka.retry import Retry, is_transient
from logmq.api.waiting import Changes, resolve
from logmq.client.errors import ClientError, TimedOut
from logmq.diagnostics.log_relay import logger
from logmq.errors import LogMQError, NotAuthorized
from logmq.runtime.background import Tasks, shielded
from logmq.runtime.clock import monotonic
from logmq.runtime.liveness import POLL_S
from logmq.wire.job_messages import JobsRequest, JobsResponse
from logmq.wire.jobs import Ack, Outcome, RunReport, TakeRequest

_log = logger("logmq.jobs")

POLL_MIN_S = 0.05
"""Only a group's coordinator lets a worker wait. One that keeps reaching other brokers asks no more often than this."""
RENEWAL_CHECK_S = 0.05
"""How often a job that awaits a renewal is looked at. Another thread makes the renewals."""
_GOODBYE_S = 3.0
"""How long closing waits for the broker if no finished work is at stake. After that, the locks simply expire."""
_NEVER = float("inf")


class _ClientFailed(ClientError):
    """A request has ended with an unexpected exception in the client."""


_CAUSED_BY_ONE_OUTCOME = (*UNSTORABLE, NotAuthorized, _ClientFailed)
"""The errors with which a whole request can fail because of one outcome or one topic in it."""


class JobWorker:
    """Takes and acknowledges the jobs of one worker. Not thread-safe, except where a member says otherwise."""

    def __init__(
        self,
        cluster: ClusterClient,
        links: JobLinks,
        plan: WorkPlan,
        on_end: Callable[[JobWorker], None],
        keep_locks: Callable[[JobWorker, float], None],
        is_ctrl_c: Callable[[], bool],
    ) -> None:
        """`on_end` is called once the worker has stopped and holds nothing. `keep_locks` is `LockKeeper.keep`."""
        self.plan = plan
        self.is_ctrl_c = is_ctrl_c
        """Whether Ctrl-C is the reason why tasks are cancelled."""
        self.state = WorkerState(plan, first_take_id=randbits(62) + 1)
        self.on_change: Callable[[], None] | None = None
        """Called when the broker has answered, and when the worker stops."""
        self.on_cancelled: Callable[[Attempt], None] | None = None
        """Called when a job that the program has got is cancelled."""
        self.on_unknown_tasks: Callable[[Sequence[tuple[str, str]]], None] | None = None
        """Called if a take finds only jobs whose tasks no worker has, with the topics and names of those tasks."""
        self.renew_on_stream: Callable[[list[Ack]], Coroutine[Any, Any, JobsResponse | None]] | None = None
        """Set while it has a stream of jobs. Sends renewals there, and returns None if that fails."""
        self.topics = WorkerTopics(cluster, links)
        self.bookmarks = BookmarkSender(cluster, links, plan.group)
        self._cluster = cluster
        self.links = links
        links.held_tokens = self.state.held_tokens
        links.on_dead_link = self._renew_now
        self._on_end = on_end
        self._keep_locks = keep_locks
        self.loop = asyncio.get_running_loop()
        self._tasks = Tasks()
        self.changes = Changes()
        self._has_ended = False
        self._is_interrupted = False
        self._is_prefetching = False
        self._update_stream: Callable[[], None] | None = None
        """Set while a stream makes the first attempt at sending each outcome."""
        self._polls: set[asyncio.Future[None]] = set()
        """For each pending take, the future that ends it."""
        self._sending: asyncio.Task[None] | None = None
        self._acknowledging = cluster.retry(f"acknowledge jobs of group {plan.group}")

    @property
    def may_take(self) -> bool:
        """Whether the buffer is used up, and no earlier take is under way or unanswered. For any thread."""
        return not (self.state.buffer or self._polls or self.state.lost_takes or self._is_interrupted)

    # -- taking ------------------------------------------------------------------------------------------------------

    async def take(self, topics: Sequence[str], count: int, wait_s: float | None) -> list[Attempt]:
        """Wait for jobs, and return up to `count` of them; none after `wait_s`, `interrupt` or `stop`.

        If the call is cancelled, any jobs that arrive are given back. Raises: TimedOut, unless the wait has no limit
        and the broker has been reached before; errors that a retry cannot fix.
        """
        return await self.until_interrupted(partial(self._poll, topics, count, wait_s))

    async def until_interrupted(
        self, run: Callable[[asyncio.Future[None]], Coroutine[Any, Any, list[Attempt]]]
    ) -> list[Attempt]:
        """Run a poll in a task of its own, and return its jobs. `run` gets the future that tells the poll to end.

        If the caller is cancelled or the worker stops, the poll still ends in order, and its jobs are given back.
        """
        if self.state.is_stopped or self._is_interrupted:
            self._is_interrupted = False
            return []
        stop: asyncio.Future[None] = self.loop.create_future()
        self._polls.add(stop)
        poll = self._tasks.start(run(stop))
        try:
            attempts: list[Attempt] = await shielded(poll)
        except BaseException:
            resolve(stop)
            poll.add_done_callback(lambda _: self._end_poll(stop, _result_or_nothing(poll)))
            raise
        if self.state.is_stopped:
            self._end_poll(stop, unwanted=attempts)
            return []
        self._end_poll(stop, unwanted=[])
        return attempts

    async def refill(self, wait_s: float | None) -> bool:
        """Wait until there are jobs in `buffer`; False if there are none. Raises: as `take`."""
        await self.changes.until(lambda: not self._is_prefetching or self.state.is_stopped)
        if self.state.buffer and self.state.buffer[0].awaits_renewal(monotonic()):
            self.state.add_to_buffer(await self.until_interrupted(self._confirm_buffer))
        if not self.state.buffer:
            self.state.add_to_buffer(await self.take(self.plan.topics, self.plan.prefetch or 1, wait_s))
        return bool(self.state.buffer)

    async def _confirm_buffer(self, stop: asyncio.Future[None]) -> list[Attempt]:
        """Empty the buffer, and return those of its jobs whose locks still hold."""
        attempts = []
        with suppress(IndexError):  # other threads may be taking jobs from it
            while True:
                attempts.append(self.state.buffer.popleft())
        return await self._still_locked(attempts, stop)

    async def _still_locked(self, attempts: list[Attempt], stop: asyncio.Future[None]) -> list[Attempt]:
        """Return the jobs whose locks still hold, and give the others back.

        If a lock is in doubt, this waits for its next renewal, but not for longer than the lock's duration.
        """
        began_s = now_s = monotonic()
        for attempt in attempts:
            while attempt.awaits_renewal(now_s) and now_s < began_s + attempt.lock_ms / 1000 and not stop.done():
                await asyncio.wait([stop], timeout=RENEWAL_CHECK_S)
                now_s = monotonic()

        locked = []
        for attempt in attempts:
            if attempt.may_start(now_s):
                locked.append(attempt)
            else:
                self.submit(attempt.decide(Outcome.RETURN))
        return locked

    def interrupt(self) -> None:
        """End the pending takes. If there are none, the next one returns at once."""
        waiting = [stop for stop in self._polls if not stop.done()]
        self._is_interrupted = not waiting
        for stop in waiting:
            stop.set_result(None)

    def retry_for_takes(self, topics: Sequence[str]) -> Retry:
        """The timeouts and pauses for a series of takes."""
        return self._cluster.retry(f"take jobs from {', '.join(topics)}")

    def _end_poll(self, stop: asyncio.Future[None], unwanted: list[Attempt]) -> None:
        """Forget a poll that has ended, and give back the `unwanted` jobs that it has taken."""
        self._polls.discard(stop)
        for attempt in unwanted:
            self.submit(attempt.decide(Outcome.RETURN))
        self.advance()

    async def _poll(
        self, topics: Sequence[str], count: int, wait_s: float | None, stop: asyncio.Future[None]
    ) -> list[Attempt]:
        """Make long polls until jobs arrive, `wait_s` has passed or `stop` is done. Transient errors are retried."""
        deadline_s = _NEVER if wait_s is None else self.loop.time() + wait_s
        retry = self.retry_for_takes(topics)
        has_polled = False
        while not stop.done():
            if self.topics.deleted and not (topics := self.topics.without_deleted(topics)):
                break
            began_s = self.loop.time()
            poll_s = max(0.0, min(deadline_s - began_s, POLL_S, self.state.request_interval_s))
            is_endless = wait_s is None and self.topics.has_connected
            attempt_s = retry.attempt_s if is_endless else retry.attempt_in_time_s
            try:
                attempts = await self._take_once(self.state.new_take(topics, count, poll_s), attempt_s + poll_s, stop)
            except LogMQError as error:
                pause_s = retry_pause_s(retry, error, is_endless=wait_s is None and self.topics.has_connected)
                await asyncio.wait([stop], timeout=pause_s)
                continue

            if attempts and (locked := await self._still_locked(attempts, stop)):
                return locked
            is_queue_empty = attempts is None and self.topics.deleted.isdisjoint(topics)
            if is_queue_empty and self.loop.time() >= deadline_s:
                return []
            if is_queue_empty and has_polled and self.loop.time() < began_s + POLL_MIN_S:
                await asyncio.wait([stop], timeout=POLL_MIN_S)
            has_polled = True
            retry.restart()
        return []

    async def ask(
        self,
        outcomes: list[Attempt],
        take: TakeRequest | None,
        timeout_s: float,
        stop: asyncio.Future[None] | None = None,
    ) -> list[Attempt] | None:
        """Send one request with these outcomes and this take, without retrying, and note the answer.

        Returns the usable jobs that the request has taken, or None if the broker sent none at all.
        """
        exchange = self.state.begin(outcomes, take)
        try:
            response = await self.links.ask(exchange.request, timeout_s, stop)
        except BaseException as error:
            self.state.failed(exchange, error)
            raise
        attempts = self.state.answered(exchange, response)
        if time_limits := self.state.time_limits(attempts):
            self.links.send_time_limits(self.plan.group, time_limits)
        if response.unknown_tasks and self.on_unknown_tasks is not None:
            self.on_unknown_tasks(response.unknown_tasks)
        self._settle()
        return attempts if response.taken else None

    async def _take_once(
        self, request: TakeRequest, timeout_s: float, stop: asyncio.Future[None]
    ) -> list[Attempt] | None:
        """Create any missing topics and send one take. Returns the jobs, or None if the caller has to ask again."""
        ask = partial(self.ask, [], request, timeout_s, stop)
        return await self.topics.create_and_ask(list(request.topics), timeout_s - request.wait_ms / 1000, ask)

    # -- acknowledging -----------------------------------------------------------------------------------------------

    def submit(self, attempt: Attempt) -> None:
        """Send the outcome of a job in the background, unless that has been done."""
        self.state.submit(attempt)
        self._send_soon()

    async def confirm(self, attempt: Attempt) -> None:
        """Wait until the broker has answered the submitted outcome of a job.

        Raises: the broker's refusal; TimedOut, after which the outcome is still sent in the background.
        """
        since_s = attempt.awaited_since_s
        waited_s = 0 if since_s is None else monotonic() - since_s  # the program's own thread may have tried first
        try:
            if not await self._wait(lambda: attempt.state is CONCLUDED, self._cluster.timeout_s - waited_s):
                raise self._timed_out(attempt)
        finally:
            attempt.set_awaited(False)
        if attempt.error is not None:
            raise attempt.error

    async def flush(self) -> None:
        """Wait for the answers to everything that was submitted. Raises: TimedOut."""
        unanswered = list(self.state.pending)

        def are_answered() -> bool:
            while unanswered and unanswered[-1].state is CONCLUDED:
                unanswered.pop()
            return not unanswered

        if not await self._wait(are_answered, self._cluster.timeout_s):
            raise self._timed_out(unanswered[-1])

    def _timed_out(self, attempt: Attempt, waited_s: float | None = None) -> TimedOut:
        """The error for an outcome that the broker has not answered in time, with the last failure as its reason."""
        action = f"acknowledge {attempt}"
        retry = self._cluster.retry(action) if waited_s is None else Retry(action, waited_s)
        retry.error = self._acknowledging.error or TimedOut("the broker does not answer")
        retry.in_doubt = attempt.is_in_doubt or self._acknowledging.error is None
        return retry.timed_out()

    async def _wait(self, is_so: Callable[[], object], timeout_s: float) -> bool:
        """Keep sending outcomes until `is_so()` is true or the timeout has passed, and return whether it is true."""
        deadline_s = self.loop.time() + timeout_s
        while not is_so() and (left_s := deadline_s - self.loop.time()) > 0:
            self._send_soon()  # `asyncio.run` cancels all tasks before the client is closed
            await self.changes.wait(left_s)
        return bool(is_so())

    def leave_outcomes_to(self, update_stream: Callable[[], None]) -> None:
        """Let a stream send the outcomes: call `update_stream` whenever there are some, until `resume_sending`."""
        self._update_stream = update_stream

    def resume_sending(self) -> None:
        """Send the outcomes that a stream has left, and all further ones."""
        self._update_stream = None
        self._send_soon()
        self.advance()

    def _send_soon(self) -> None:
        """Have the pending outcomes sent: with the stream if there is one, or else by a background task."""
        if self._update_stream is not None:
            self._update_stream()
        elif self.state.pending and (self._sending is None or self._sending.done()):
            self._acknowledging.restart()
            self._sending = self._tasks.start(self._send_all())
            self._sending.add_done_callback(lambda _: self.changes.notify())

    async def _send_all(self) -> None:
        """Send the pending outcomes until none is left, and retry after transient errors.

        If one outcome may have made a whole request fail, the request's outcomes are sent again one by one.
        """
        state = self.state
        single_count = 0  # how many outcomes to send one by one, to find those that make a request fail
        while state.pending:
            batch = state.pending[:1] if single_count else state.next_outcomes()
            state.backpressure = None
            if (error := await self._try_to_send(batch)) is not None:
                if is_transient(error):
                    await self._pause_after(error)
                    continue
                if len(batch) > 1 and isinstance(error, _CAUSED_BY_ONE_OUTCOME):
                    single_count = len(batch)
                    continue
                self._give_up(batch, error)

            single_count = max(0, single_count - 1)
            state.end_round(len(batch))
            self.advance()
            if state.backpressure is None:
                self._acknowledging.restart()
            else:
                await self._pause_after(state.backpressure)

    async def _try_to_send(self, batch: list[Attempt]) -> LogMQError | None:
        """Send these outcomes once. Returns the error if the request has failed as a whole, and otherwise None."""
        try:
            await self._send(batch)
        except LogMQError as error:
            return error
        except Exception as error:
            _log.exception("cannot send the outcomes of %d jobs", len(batch))
            return _ClientFailed(f"the client has failed with {error!r}")
        return None

    async def _pause_after(self, error: LogMQError) -> None:
        """Wait before outcomes are sent again after a transient error, and keep their locks renewed meanwhile."""
        for attempt in self.state.pending:
            attempt.renew_until(None)  # these jobs have ended, so their time limits must not end the renewals
        self.changes.notify()
        await asyncio.sleep(retry_pause_s(self._acknowledging, error, is_endless=True))

    def _give_up(self, batch: list[Attempt], error: LogMQError) -> None:
        """Deal with outcomes whose request was refused. Unless a failure takes their place, their locks expire."""
        for attempt in batch:
            self.state.refused(attempt, error)
        if not any(attempt.state is CONCLUDED for attempt in batch):
            return

        self.links.close()
        self._renew_now()

    def _renew_now(self) -> None:
        """Have the locks renewed at once, since a connection was closed for which the broker may have kept them."""
        if self.state.lock_ms != _NEVER:
            self._keep_locks(self, self.state.lock_ms / 1000)

    async def _send(self, batch: list[Attempt]) -> None:
        """Send one request with these outcomes. If the worker has room for more jobs, the request also takes those."""
        take = None
        if (count := self._prefetch_count()) > 0:
            take = self.state.new_take(self.plan.topics, count)
            self._is_prefetching = True
        try:
            if attempts := await self.ask(batch, take, self._acknowledging.attempt_s):
                self.state.add_to_buffer(attempts)
        finally:
            self._is_prefetching = False

    def _prefetch_count(self) -> int:
        """How many jobs a request with outcomes should also take: the worker's `prefetch`, or else 0.

        It is 0 while the buffer has jobs, another take is under way or was lost, or the worker is stopping or retrying.
        """
        if self.state.buffer or self.state.is_stopped or self._polls or self._acknowledging.error is not None:
            return 0
        if self.state.lost_takes:  # the response to acknowledgements does not say whether its take has failed
            return 0
        return self.plan.prefetch

    async def report(self, report: RunReport) -> None:
        """Make one attempt to tell the broker how some of Celery's tasks have run. Raises: LogMQError."""
        await self.links.ask(JobsRequest(self.plan.group, [], None, report=report), self.links.attempt_s)

    # -- cancelled jobs ----------------------------------------------------------------------------------------------

    def note_cancelled(self, attempt: Attempt) -> None:
        """Tell the program that a held job, or any job of a batch, was cancelled. For any thread."""
        attempt.is_cancelled = True
        with suppress(RuntimeError):  # the loop has been closed
            self.loop.call_soon_threadsafe(self._stop_cancelled, attempt)

    def _stop_cancelled(self, attempt: Attempt) -> None:
        """Give a cancelled job back if it is still in the buffer, and otherwise pass it to `on_cancelled`."""
        try:
            self.state.buffer.remove(attempt)
        except ValueError:
            if self.on_cancelled is not None:
                self.on_cancelled(attempt)
        else:
            self.submit(attempt.decide(Outcome.RETURN))

    # -- the end -----------------------------------------------------------------------------------------------------

    def stop_soon(self) -> None:
        """Take no more jobs, and give back those that the program has not seen. The others can still get outcomes."""
        self.interrupt()
        if not self.state.is_stopped:
            self.state.stop()
            self.return_lost_takes()
        self.advance()

    def return_lost_takes(self) -> None:
        """Make one attempt to give back the jobs whose answers have not arrived. Only a take can name them."""
        topics = self.topics.without_deleted(self.plan.topics)
        if self.state.lost_takes and topics and not self._has_ended:
            stop = self.loop.create_future()
            self._polls.add(stop)
            poll = self._tasks.start(self.ask([], self.state.new_take(topics, 1), _GOODBYE_S))
            poll.add_done_callback(lambda _: self._end_poll(stop, _result_or_nothing(poll)))

    async def stop(self, *, is_hurried: bool = False) -> None:
        """Take no more jobs, and wait a limited time until the broker has answered all pending outcomes.

        A warning is logged if outcomes remain unanswered.
        """
        self.stop_soon()
        has_work = any(
            attempt.ack is not None and attempt.ack.outcome is not Outcome.RETURN for attempt in self.state.pending
        )
        timeout_s = self._cluster.timeout_s
        if is_hurried or not has_work:
            timeout_s = min(timeout_s, _GOODBYE_S)
        if not await self._wait(lambda: not self.state.pending and not self._polls, timeout_s) and self.state.pending:
            error = self._timed_out(self.state.pending[0], timeout_s)
            _log.warning("%s; jobs whose acknowledgements are lost run again", error)

    def close_soon(self) -> None:
        """Take no more jobs, and give an outcome to every job that the worker still holds, without waiting.

        If the program got its jobs from `buffer`, their attempts count as failed, except at Ctrl-C.
        """
        self.stop_soon()
        outcome = Outcome.RETRY if self.plan.topics and not self.is_ctrl_c() else Outcome.RETURN
        reason = f"worker {self.plan.name} was closed before it finished the job"
        for attempt in list(self.state.held):
            self.submit(attempt.give_up(outcome, 0, reason, "its worker was closed"))

    async def close(self, *, is_hurried: bool = False) -> None:
        """Give up all jobs, and wait a limited time for the broker's answers. Outcomes unsent by then are dropped."""
        self.close_soon()
        await self.stop(is_hurried=is_hurried)
        await self._tasks.cancel()
        if self.state.pending or self._polls:
            self.links.close()  # so that the locks expire
        for attempt in self.state.pending:
            attempt.conclude(self._timed_out(attempt))
            self.state.held.discard(attempt)
        self.state.pending.clear()
        self._polls.clear()
        self.advance()

    def _settle(self) -> None:
        """Do the work that an answer has left, renew locks sooner if necessary, and send what is pending."""
        if self.state.needs_settling:
            lock_ms = self.state.lock_ms
            self.state.settle()
            if self.state.lock_ms < lock_ms and not self._has_ended:
                self._keep_locks(self, self.state.lock_ms / 1000)
            self._send_soon()

    def advance(self) -> None:
        """Do what follows from a change of the state: send, renew, wake those who wait, or end."""
        self._settle()
        self.changes.notify()
        if self.on_change is not None:
            self.on_change()
        if self.state.is_stopped and not (self.state.held or self.state.pending or self._polls) and not self._has_ended:
            self._has_ended = True
            # These refer to the client, which must be free to close itself.
            self.on_change = self.on_cancelled = self.topics.on_reconnect = self.links.on_dead_link = None
            self._on_end(self)
            if self.state.lock_ms != _NEVER:
                self._keep_locks(self, 0)


def _result_or_nothing(poll: asyncio.Task[list[Attempt] | None]) -> list[Attempt]:
    """The jobs that a finished poll has taken; none if the poll was cancelled or has failed."""
    if poll.cancelled() or poll.exception() is not None:
        return []
    return poll.result() or []


def retry_pause_s(retry: Retry, error: LogMQError, *, is_endless: bool) -> float:
    """Note a failed attempt, and return the time until the next. Raises: `error` if it is final, TimedOut."""
    if not is_transient(error):
        raise error
    if retry.error is None or (is_endless and retry.left_s <= 0):
        retry.restart()
    pause_s = retry.failed(error)
    if retry.left_s <= 0 and not is_endless:
        raise retry.timed_out()
    return pause_s
