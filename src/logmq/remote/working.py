"""Where `logmq work` gets its jobs: from the Python API, or by long polls if the port serves only HTTP."""

import asyncio
from collections.abc import Callable
from contextlib import suppress
from functools import partial
from math import inf
from typing import Any, NamedTuple

import msgspec

from logmq.api.arguments.settings import TIMEOUT_S
from logmq.api.async_topic import AsyncTopic
from logmq.api.jobs.attempt import CONCLUDED, Attempt, note_locked
from logmq.api.jobs.handles import JobHandle
from logmq.api.jobs.locks import RENEWALS_PER_LOCK
from logmq.api.jobs.progress import INTERVAL_S
from logmq.api.jobs.worker_state import WorkPlan
from logmq.api.record import Record
from logmq.api.waiting import Changes
from logmq.api.worker.entry import sources_on_loop
from logmq.api.worker.options import WorkOptions
from logmq.api.worker.sources.contract import Source, SourceListener
from logmq.client.address import Address
from logmq.client.connecting import CONNECT_TIMEOUT_S
from logmq.client.errors import ServerError
from logmq.client.http_link import HttpLink
from logmq.client.probe import probe
from logmq.errors import InvalidJobRequest, JobFinished, LogMQError, TopicExists, UnknownTopic, WrongJobState
from logmq.remote.ports import is_http_only
from logmq.remote.reading import from_http
from logmq.remote.retries import retried
from logmq.runtime.background import Tasks
from logmq.runtime.clock import monotonic
from logmq.runtime.liveness import Watchdog
from logmq.wire.http import workers as calls
from logmq.wire.http.call import Call
from logmq.wire.http.topics import CREATE_TOPIC, NewTopic
from logmq.wire.jobs import Ack, Outcome

_POLL_S = 1.0
"""The longest wait in one request. A stopping worker lets it end, since the broker may already have sent a job."""
_RESULT_REFUSALS = ("BAD_REQUEST", "INVALID_INPUT", "INVALID_JOB_REQUEST", "MESSAGE_TOO_LARGE")


async def choose_source(server: Address, topic: AsyncTopic[Any], options: WorkOptions) -> tuple[Source, WorkOptions]:
    """A source of jobs that works on this port, and the options as far as it supports them. Raises: ClientError."""
    if not await retried(f"take jobs from {topic.name}", TIMEOUT_S, partial(is_http_only, server)):
        return sources_on_loop(options, topic._session)[0], options
    options = options._replace(prefetch=0)
    return HttpSource(server, options.plan, TIMEOUT_S, options.idle_s), options


class _Lock(NamedTuple):
    job_id: str
    receipt: str
    renewing: asyncio.Task[None]


class HttpSource(JobHandle):
    """A `Source` for one topic, which is also the handle of its jobs. It outlasts outages. Not thread-safe."""

    raise_errors = False
    is_asking = False
    delivery_lag_s = 0.0

    def __init__(self, server: Address, plan: WorkPlan, timeout_s: float, idle_s: float | None) -> None:
        """`timeout_s` is how long it tries to acknowledge a job. Polls are short enough to keep `idle_s`."""
        self.group = plan.group
        self.handle: JobHandle = self
        self.call_soon: Callable[[Callable[[], object]], object] = asyncio.get_running_loop().call_soon_threadsafe
        self.expects_jobs = False
        self._server = server
        self._plan = plan
        self._timeout_s = timeout_s
        self._poll_s = _POLL_S if idle_s is None else min(max(idle_s, _POLL_S) / 10, _POLL_S)
        self._queue = {"group": plan.group, "topic": plan.topics[0]}
        self._credit = 0
        self._is_supplying = False
        self._is_stopped = False
        self._has_taken_before = False
        self._asked_s = monotonic()
        """When the latest request for jobs was sent."""
        self._locks: dict[Attempt, _Lock] = {}
        self._sending = Tasks()
        self._changes = Changes()
        self._watchdog = Watchdog(probe)

    def _new_link(self) -> HttpLink:
        link = HttpLink(self._server, CONNECT_TIMEOUT_S, self._watchdog)
        link.answer_timeout_s = self._poll_s + max(self._timeout_s, CONNECT_TIMEOUT_S)
        return link

    def attach(self, listener: SourceListener) -> None:
        """Report to this listener."""
        self._listener = listener
        self._watching = asyncio.create_task(self._watch_for_cancellations())

    # -- taking ------------------------------------------------------------------------------------------------------

    def set_credit(self, count: int) -> None:
        """The next poll asks for so many jobs."""
        self._credit = count
        self._changes.notify()

    async def supply(self, *, outlasts_outages: bool) -> None:
        """Make long polls, until `end_supply` or `stop`. Raises: LogMQError."""
        self._is_supplying = True
        async with self._new_link() as link:
            while self._is_supplying and not self._is_stopped:
                if self._credit:
                    await self._deliver(link, self._poll_s)
                else:
                    await self._changes.wait()

    def end_supply(self) -> None:
        """Make no further poll."""
        self._is_supplying = False
        self._changes.notify()

    async def take_once(self) -> bool:
        """Deliver jobs that are ready now. Returns whether there were any."""
        async with self._new_link() as link:
            return await self._deliver(link, 0)

    async def _deliver(self, link: HttpLink, wait_s: float) -> bool:
        self.expects_jobs = True
        try:
            jobs = await retried(f"take jobs from {self._queue['topic']}", inf, partial(self._take, link, wait_s))
        finally:
            self.expects_jobs = False
            self._changes.notify()
        self._has_taken_before = True
        self._listener.on_delivered(list(map(self._accept, jobs)))
        return bool(jobs)

    async def _take(self, link: HttpLink, wait_s: float) -> list[calls.TakenJob]:
        if not self._credit:  # the worker was stopped during an outage
            return []
        plan = self._plan
        self._asked_s = monotonic()
        wait_ms = round(wait_s * 1000)
        query = calls.TakeQuery(count=self._credit, timeout_ms=wait_ms, lock_ms=plan.lock_ms, worker=plan.name)
        try:
            return (await link.call(calls.TAKE_JOBS(query, **self._queue), hold_s=wait_s)).jobs
        except UnknownTopic:
            if self._has_taken_before:
                raise
        with suppress(TopicExists):  # a worker may start before the first job is sent
            await link.call(CREATE_TOPIC(NewTopic(self._queue["topic"])))
        return (await link.call(calls.TAKE_JOBS(query, **self._queue), hold_s=wait_s)).jobs

    # -- held jobs ---------------------------------------------------------------------------------------------------

    def _accept(self, taken: calls.TakenJob) -> Attempt:
        read = from_http(self._queue["topic"], taken.record)
        attempt = Attempt(
            read.topic,
            read.partition,
            token=0,  # the receipt takes its place
            lock_ms=taken.lock_ms,
            number=taken.attempt,
            attempts_max=taken.attempts_max,
            is_plain=False,
            record=Record(read.topic, read.partition, read.offset, read.value, read.raw_key, read.raw_headers),
            group=self.group,
        )
        note_locked([attempt], self._asked_s)
        self._locks[attempt] = _Lock(taken.id, taken.receipt, asyncio.create_task(self._renew(attempt, taken)))
        return attempt

    async def _renew(self, attempt: Attempt, taken: calls.TakenJob) -> None:
        action = f"renew the lock of job {taken.id}"
        try:
            while True:
                await asyncio.sleep(taken.lock_ms / 1000 / RENEWALS_PER_LOCK)
                asked_s = monotonic()
                await self._call(action, inf, calls.EXTEND_LOCKS, calls.Extension(taken.receipt))
                note_locked([attempt], asked_s)
        except LogMQError as error:
            attempt.lose_lock(error)

    def send_time_limits(self, attempts: list[Attempt]) -> None:
        """The broker needs none, since it renews no locks for a worker that uses HTTP."""

    async def _watch_for_cancellations(self) -> None:
        async with self._new_link() as link:
            while True:
                await asyncio.sleep(INTERVAL_S)
                for attempt, lock in list(self._locks.items()):
                    if attempt.ack is None and not attempt.is_cancelled and await self._was_cancelled(link, lock):
                        attempt.is_cancelled = True
                        self._listener.on_cancelled(attempt)

    async def _was_cancelled(self, link: HttpLink, lock: _Lock) -> bool:
        try:
            await link.call(calls.REPORT_PROGRESS(calls.Progress(lock.receipt), **self._queue), hold_s=0)
        except WrongJobState:
            return True
        except LogMQError:
            pass  # the renewal of its lock reports the problem
        return False

    # -- outcomes ----------------------------------------------------------------------------------------------------

    @property
    def has_pending_outcomes(self) -> bool:
        """Whether the broker has yet to answer an outcome."""
        return bool(self._sending)

    def submit(self, attempt: Attempt) -> None:
        """Send a job's outcome in the background, unless that has been done."""
        if attempt.submit():
            self._sending.start(self._conclude(attempt))

    acknowledge = submit

    async def confirm(self, attempt: Attempt) -> None:
        """Wait for the answer to a job's outcome. Raises: its refusal; TimedOut."""
        await self._changes.until(lambda: attempt.state is CONCLUDED)
        if attempt.error is not None:
            raise attempt.error

    async def flush(self) -> None:
        """Wait for the answers to all outcomes."""
        await self._sending.wait()

    async def _conclude(self, attempt: Attempt) -> None:
        assert attempt.ack is not None
        refusal = None
        try:
            await self._send(attempt.ack, self._locks[attempt])
        except LogMQError as error:
            refusal = error
        self._locks.pop(attempt).renewing.cancel()
        attempt.conclude(refusal)
        self._changes.notify()

    async def _send(self, ack: Ack, lock: _Lock) -> None:
        receipt = lock.receipt
        acknowledge = partial(self._call, f"acknowledge job {lock.job_id}", self._timeout_s)
        if ack.outcome is Outcome.RETURN:  # if this fails, the lock expires
            release = calls.Release(receipt, interrupted=ack.is_interrupted)
            await self._call(f"give job {lock.job_id} back", 0, calls.RELEASE_JOBS, release)
        elif ack.outcome is Outcome.RETRY:
            await acknowledge(calls.FAIL_JOBS, calls.Retry(receipt, reason=ack.reason))
        elif ack.outcome is Outcome.REJECT:
            await acknowledge(calls.REJECT_JOBS, calls.Rejection(receipt, reason=ack.reason))
        else:
            body = calls.Completion(receipt, result=msgspec.Raw(ack.json)) if ack.json else calls.Completion(receipt)
            try:
                with suppress(JobFinished):  # the answer to an earlier attempt was lost
                    await acknowledge(calls.FINISH_JOBS, body)
            except ServerError as error:
                if not (ack.json and error.code in _RESULT_REFUSALS):
                    raise
                reason = f"the result cannot be stored: {error}"
                await acknowledge(calls.REJECT_JOBS, calls.Rejection(receipt, reason=reason))
                raise InvalidJobRequest(str(error)) from None

    async def _call(self, action: str, timeout_s: float, call: Call[None], body: Any) -> None:
        async with self._new_link() as link:
            await retried(action, timeout_s, lambda: link.call(call(body, **self._queue), hold_s=0))

    # -- the end -----------------------------------------------------------------------------------------------------

    def is_stopping(self, attempt: Attempt) -> bool:
        """Whether it takes no more jobs."""
        return self._is_stopped

    def stop(self) -> None:
        """Take no more jobs."""
        self._is_stopped = True
        self._changes.notify()

    async def close(self, *, is_hurried: bool) -> None:
        """Wait for the last poll, whose jobs are given back, and for the last answers."""
        self._watching.cancel()
        await self._changes.until(lambda: not self.expects_jobs)
        await self.flush()
        await self._watchdog.close()
