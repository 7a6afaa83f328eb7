"""The worker of `logmq work` for a port that serves only HTTP, where the Python API's workers cannot connect."""

from __future__ import annotations

import asyncio
from contextlib import suppress
from functools import partial
from math import inf
from typing import Any

import msgspec

from logmq.api.jobs.asynchronous import AsyncJob
from logmq.api.worker.options import WorkOptions
from logmq.cli.job_attempts import JobAttempts, say
from logmq.cli.reconnecting import retried
from logmq.cli.source import from_http
from logmq.cli.standard_output import is_output_closed
from logmq.client.address import Address
from logmq.client.connection import CONNECT_TIMEOUT_S
from logmq.client.errors import ServerError, TimedOut, too_old
from logmq.client.features import keeps_results
from logmq.client.http_link import HttpLink
from logmq.errors import (
    InvalidJobRequest,
    JobFinished,
    LockLost,
    LogMQError,
    TopicExists,
    UnknownJob,
    UnknownTopic,
    WrongJobState,
)
from logmq.limits import JOBS_TAKEN_MAX
from logmq.runtime.background import Tasks
from logmq.runtime.clock import monotonic
from logmq.wire.http import workers as calls
from logmq.wire.http.call import Call
from logmq.wire.http.topics import CREATE_TOPIC, NewTopic

_POLL_S = 1.0
"""The longest wait in one request. A stopping worker lets it end, since the broker may already have sent a job."""
_RENEWALS_PER_LOCK = 3
_CANCEL_CHECK_S = 0.4
_RESULT_REFUSALS = ("BAD_REQUEST", "INVALID_INPUT", "INVALID_JOB_REQUEST", "MESSAGE_TOO_LARGE")


class HttpJob(AsyncJob[Any], eq=False, gc=True):
    """A job whose outcome is sent over HTTP."""

    receipt: str = ""
    send: Any = None
    """Makes a call for the job's queue, with a body."""
    has_outcome: bool = False
    result: bytes = b""
    was_cancelled: bool = False

    @property
    def is_cancelled(self) -> bool:
        """See `AsyncJob.is_cancelled`."""
        return self.was_cancelled

    def set_result(self, value: object) -> None:
        """See `AsyncJob.set_result`."""
        self.result = msgspec.json.encode(value)

    async def done(self, **_: Any) -> None:
        """See `AsyncJob.done`."""
        body = calls.Completion(self.receipt)
        if self.result:
            body = calls.Completion(self.receipt, result=msgspec.Raw(self.result))
        try:
            with suppress(JobFinished):  # the answer to an earlier attempt was lost
                await self._end(calls.FINISH_JOBS, body)
        except ServerError as error:
            if not (self.result and error.code in _RESULT_REFUSALS):
                raise
            await self.reject(f"the result cannot be stored: {error}")
            raise InvalidJobRequest(str(error)) from None

    async def retry(self, *_: Any, reason: Any = "", **__: Any) -> None:
        """See `AsyncJob.retry`."""
        await self._end(calls.FAIL_JOBS, calls.Retry(self.receipt, reason=reason))

    async def reject(self, reason: Any = "", **_: Any) -> None:
        """See `AsyncJob.reject`."""
        await self._end(calls.REJECT_JOBS, calls.Rejection(self.receipt, reason=reason))

    async def _end(self, call: Call[None], body: object) -> None:
        self.has_outcome = True
        await self.send(call, body)


class HttpWorker:
    """Takes jobs for its free slots, and renews their locks while the commands run."""

    def __init__(self, server: Address, options: WorkOptions, attempts: JobAttempts, timeout_s: float) -> None:
        """`timeout_s` is how long it tries to acknowledge a job."""
        self.is_aborted = False
        self.error: BaseException | None = None
        self._server = server
        self._options = options
        self._attempts = attempts
        self._timeout_s = timeout_s
        self._queue = {"group": options.plan.group, "topic": options.plan.topics[0]}
        self._stopping = asyncio.Event()
        self._running = Tasks()
        self._stops: dict[asyncio.Future[None], HttpJob] = {}
        """The running jobs, by the futures that stop their commands."""
        self._busy_s = monotonic()
        """When a job last ended."""

    def is_stopping(self) -> bool:
        """Whether it takes no more jobs."""
        return self._stopping.is_set()

    def fail(self, error: BaseException) -> None:
        """Stop, and end with this error."""
        self.error = self.error or error
        self._stopping.set()

    def interrupt(self) -> None:
        """Take no more jobs. The second time, also stop the commands."""
        if self.is_stopping():
            self.is_aborted = True
            for stop in self._stops:
                _resolve(stop)
        elif self._running:
            say(f"waiting for running jobs ({len(self._running)}); press Ctrl-C again to stop them")
        self._stopping.set()

    async def require_results(self) -> None:
        """Check that the broker can store results. Raises: ClientError."""
        async with HttpLink(self._server, CONNECT_TIMEOUT_S) as link:
            if not await retried("reach the broker", self._timeout_s, lambda: keeps_results(link, **self._queue)):
                raise too_old("store a result")

    async def run(self) -> None:
        """Work until it is stopped, idle or has done enough. Afterwards, `error` is set if it has failed."""
        watching = asyncio.create_task(self._stop_cancelled_jobs())
        try:
            async with HttpLink(self._server, CONNECT_TIMEOUT_S) as link:
                await self._take_all(link)
        except LogMQError as error:
            self.fail(error)
        await self._running.wait()
        watching.cancel()

    async def _stop_cancelled_jobs(self) -> None:
        """Ask the broker about each running job in turn, until this task is cancelled."""
        async with HttpLink(self._server, CONNECT_TIMEOUT_S) as link:
            while True:
                await asyncio.sleep(_CANCEL_CHECK_S)
                for stop, job in list(self._stops.items()):
                    if not stop.done() and await self._is_cancelled(link, job):
                        job.was_cancelled = True
                        _resolve(stop)

    async def _is_cancelled(self, link: HttpLink, job: HttpJob) -> bool:
        try:
            async with asyncio.timeout(CONNECT_TIMEOUT_S):
                await link.call(calls.REPORT_PROGRESS(calls.Progress(job.receipt), **self._queue))
        except WrongJobState:
            return True
        except (LogMQError, TimeoutError):
            pass  # the broker is too old to cancel it, or the renewal of its lock reports the problem
        return False

    # -- taking ------------------------------------------------------------------------------------------------------

    async def _take_all(self, link: HttpLink) -> None:
        options = self._options
        left = inf if options.count_max is None else options.count_max
        idle_max_s = inf if options.idle_s is None else options.idle_s
        has_taken_before = False
        while left and not self.is_stopping():
            free_count = options.concurrency - len(self._running)
            if is_output_closed():
                self.fail(BrokenPipeError())
            elif not free_count:
                await asyncio.wait(self._running, timeout=_POLL_S, return_when=asyncio.FIRST_COMPLETED)
            else:
                was_idle = not self._running
                wait_s = min(_POLL_S, max(0, self._busy_s + idle_max_s - monotonic())) if was_idle else _POLL_S
                count = int(min(free_count, left, JOBS_TAKEN_MAX))
                take = partial(self._take, link, count, wait_s, creates_topic=not has_taken_before)
                jobs = await retried(f"take jobs from {self._queue['topic']}", inf, take)
                has_taken_before = True
                left -= len(jobs)
                for taken in jobs:
                    self._running.start(self._work_on(taken))
                if was_idle and not jobs and monotonic() >= self._busy_s + idle_max_s:
                    return

    async def _take(self, link: HttpLink, count: int, wait_s: float, *, creates_topic: bool) -> list[calls.TakenJob]:
        if self.is_stopping():  # during an outage
            return []
        plan = self._options.plan
        query = calls.TakeQuery(count=count, timeout_ms=round(wait_s * 1000), lock_ms=plan.lock_ms, worker=plan.name)
        try:
            return (await link.call(calls.TAKE_JOBS(query, **self._queue))).jobs
        except UnknownTopic:
            if not creates_topic:
                raise
        with suppress(TopicExists):  # a worker may start before the first job is sent
            await link.call(CREATE_TOPIC(NewTopic(self._queue["topic"])))
        return (await link.call(calls.TAKE_JOBS(query, **self._queue))).jobs

    # -- one job -----------------------------------------------------------------------------------------------------

    async def _work_on(self, taken: calls.TakenJob) -> None:
        record = from_http(self._queue["topic"], taken.record)
        job = HttpJob(
            record.topic,
            record.partition,
            record.offset,
            record.value,
            record.raw_key,
            record.raw_headers,
            attempt=taken.attempt,
            max_attempts=taken.attempts_max,
            receipt=taken.receipt,
            send=partial(self._send, f"acknowledge job {taken.id}", self._timeout_s),
        )
        try:
            if not self.is_stopping():
                await self._attempt(job, taken.lock_ms / 1000)
        except (LockLost, JobFinished, UnknownJob, TimedOut) as error:
            say(str(error))
        except Exception as error:
            self.fail(error)

        if not job.has_outcome:
            with suppress(LogMQError):  # then its lock expires
                await self._send(f"give job {job.id} back", 0, calls.RELEASE_JOBS, calls.Release(job.receipt))
        self._busy_s = monotonic()

    async def _attempt(self, job: HttpJob, lock_s: float) -> None:
        loop = asyncio.get_running_loop()
        stop: asyncio.Future[None] = loop.create_future()
        keeping = asyncio.create_task(self._keep_lock(job, lock_s))
        keeping.add_done_callback(lambda _: _resolve(stop))

        def start_time_limit() -> None:
            if self._options.time_limit_s < inf:
                timer = loop.call_later(self._options.time_limit_s, _resolve, stop)
                stop.add_done_callback(lambda _: timer.cancel())

        self._stops[stop] = job
        try:
            await self._attempts.run(
                job, self, stop, start_time_limit, lambda: keeping.result() if keeping.done() else None
            )
        finally:
            del self._stops[stop]
            keeping.cancel()  # which resolves `stop`, and so ends the time limit

    async def _keep_lock(self, job: HttpJob, lock_s: float) -> LogMQError:
        """Renew a job's lock until the broker refuses that, and return the refusal."""
        action = f"renew the lock of job {job.id}"
        while True:
            await asyncio.sleep(lock_s / _RENEWALS_PER_LOCK)
            try:
                await self._send(action, inf, calls.EXTEND_LOCKS, calls.Extension(job.receipt))
            except LogMQError as error:
                return error

    async def _send(self, action: str, timeout_s: float, call: Call[None], body: Any) -> None:
        async with HttpLink(self._server, CONNECT_TIMEOUT_S) as link:
            await retried(action, timeout_s, lambda: link.call(call(body, **self._queue)))


def _resolve(stop: asyncio.Future[None]) -> None:
    if not stop.done():
        stop.set_result(None)
