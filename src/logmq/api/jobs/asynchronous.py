"""The objects for work queues that `logmq.AsyncClient` hands out: the calls of blocking.py for asyncio."""

import asyncio
from collections.abc import AsyncIterator, Callable, Iterable
from contextlib import suppress
from functools import partial
from typing import Any, Self, Unpack

from logmq.api import hooks
from logmq.api.admin.queues import JobReference, QueueAdmin
from logmq.api.arguments.values import Duration, group_name, wait_seconds
from logmq.api.codec.value_codec import ValueCodec
from logmq.api.job_reports import JobInfo, JobRecord, QueueInfo, QueueSettings, SettingChanges
from logmq.api.jobs.attempt import CONCLUDED, Attempt
from logmq.api.jobs.bookmarks import as_saving_task
from logmq.api.jobs.direct import DirectTaskWorker
from logmq.api.jobs.handles import HeldJob, WorkerHandle, codec_of, codecs_of, job_count, loop_plan
from logmq.api.jobs.worker_state import WorkPlan
from logmq.api.jobs.workers import workers_of
from logmq.api.record import T_co
from logmq.api.session.handles import JobOptions, TopicHandle
from logmq.api.session.session import ClientSession
from logmq.client.errors import ClientClosed
from logmq.errors import LogMQError
from logmq.runtime.loops import running_loop
from logmq.wire.job_state import CANCELLED_BY_DEFAULT, RETRIED_BY_DEFAULT, CountedState, DroppedState, RetriedState
from logmq.wire.jobs import Outcome


class TaskHandle(WorkerHandle):
    """A new worker, for use by the program's tasks."""

    def __init__(self, plan: WorkPlan, session: Callable[[], ClientSession], *, raise_errors: bool) -> None:
        self._client = session  # which keeps the client open
        self._loop = asyncio.get_running_loop()
        call_soon = partial(_call_soon, self._loop)
        super().__init__(workers_of(session()).new(plan, shares_loop=True), call_soon, raise_errors=raise_errors)
        self.direct = DirectTaskWorker(self.worker, call_soon)

    def submit(self, attempt: Attempt) -> None:
        """Let the worker send a job's outcome. Only finalizers call this from outside the loop."""
        if running_loop() is self._loop:
            self._client()
            self.worker.submit(attempt)
        else:
            self.call_soon(partial(self.worker.submit, attempt))

    def acknowledge(self, attempt: Attempt) -> None:
        """Check that the client is open. `confirm` sends the outcome."""
        if running_loop() is self._loop:
            self._client()
        else:
            self.submit(attempt)

    async def confirm(self, attempt: Attempt) -> None:
        """Send a job's outcome, and wait for the answer. Raises: as `JobWorker.confirm`."""
        if running_loop() is self._loop:
            await self.direct.acknowledge(attempt)
        if attempt.state is not CONCLUDED or attempt.error is not None:
            await self.worker.confirm(attempt)


def _call_soon(loop: asyncio.AbstractEventLoop, work: Callable[[], object]) -> None:
    try:
        loop.call_soon_threadsafe(work)
    except RuntimeError:
        raise ClientClosed from None


class AsyncJob(HeldJob[T_co], eq=False):
    """A message that this worker holds until it says what became of it.

    Get jobs from `AsyncTopic.work`, `AsyncTopic.jobs` or `AsyncWorker.take`.

    A job has the attributes of a `Record`, and `id`, `attempt` and `max_attempts`. Its lock renews itself.

    At the end of `async with job:` it is done, unless the block has already acknowledged it. If the block raises an
    `Exception`, the job is retried with the exception as the reason, the traceback is logged, and **the program
    continues after the block**. Ctrl-C, `SystemExit` and cancellation give the job back, and then propagate. After
    Ctrl-C the attempt does not count.

    Any task may acknowledge a job, once. `done`, `retry`, `snooze`, `reject` and `release` return when the broker has
    stored the outcome. They raise `LockLost` if the lock has expired, and `JobFinished` if it already has an outcome.
    After `TimedOut`, the client keeps trying until it is closed. With `wait=False` they return at once: the outcome is
    sent in the background, and a failure is logged.
    """

    async def done(self, *, wait: bool = True) -> None:
        """Finish the job. Once this has returned with `wait=True`, the job is never handed out again."""
        if self._decide(Outcome.DONE, wait):
            await self._confirm()

    async def retry(
        self, delay: Duration | None = None, reason: str | BaseException = "", *, wait: bool = True
    ) -> None:
        """Report that this attempt has failed. If it was the last one, the job fails for good.

        The next attempt starts after `delay` (seconds or a `timedelta`), by default after the group's back-off.
        `reason` is shown with the job, and goes into its dead letter.
        """
        if self._decide(Outcome.RETRY, wait, delay, reason):
            await self._confirm()

    async def reject(self, reason: str | BaseException = "", *, wait: bool = True) -> None:
        """Fail the job at once, because it can never succeed. `reason` goes into the dead letter."""
        if self._decide(Outcome.REJECT, wait, None, reason):
            await self._confirm()

    async def snooze(self, delay: Duration, *, wait: bool = True) -> None:
        """Put the job back for `delay` (seconds or a `timedelta`), for example when an API has answered with 429.

        It keeps its id, and this attempt does not count. The handler should return afterwards.
        """
        if self._snooze(delay, wait):
            await self._confirm()

    async def release(self, *, wait: bool = True) -> None:
        """Give back a job that has not been started. It is ready again at once, and the attempt does not count."""
        if self._decide(Outcome.RETURN, wait):
            await self._confirm()

    async def save_bookmark(self, value: object, *, may_stop: bool = True, unrelated_transaction: bool = False) -> None:
        """Store how far the job has come, so that its next run can go on from there with `bookmark`.

        The value is anything that JSON can hold in 4 KiB, and is durable when this returns. It is not atomic with your
        database, so commit the work first. Under `work`, this raises `RuntimeError` within Django's `atomic`, if a
        session of SQLAlchemy has unflushed changes, or if a transaction of SQLAlchemy or psycopg may have written. If
        that transaction has none of the job's work, pass `unrelated_transaction=True`.

        If `work` runs the job and is stopping, this then raises a `BaseException` that gives the job back without using
        an attempt. A resumable job that was cancelled ends in the same way. `may_stop=False` prevents both.

        Raises `LockLost` if the job may be running elsewhere or the broker was restored during this run, `TypeError`,
        `MessageTooLarge` and `TimedOut`.
        """
        host = self._guarding_host(unrelated_transaction)
        with as_saving_task(self._attempt):
            has_uncommitted_work = host is not None and await host.has_uncommitted_work_async()
            with self._saving(value, may_stop, has_uncommitted_work) as ack:
                await self._handle.save_async(self._attempt, ack)

    async def __aenter__(self) -> Self:
        self._begin_block()
        return self

    async def __aexit__(self, _: object, error: BaseException | None, __: object) -> bool:
        if self._end_block(error):
            try:
                await self._confirm()
            except LogMQError as failure:
                self._not_confirmed(failure)
        return self._suppresses(error)

    async def _confirm(self) -> None:
        await self._handle.confirm(self._attempt)


class AsyncJobs[T]:
    """An async iterator over jobs. Get one from `AsyncTopic.jobs`.

    Iterate over it from one task at a time. It is closed when the iteration or its `async with` block ends, or when
    it is no longer referenced, as after `break`. The jobs that it has returned can still be acknowledged after that.
    """

    def __init__(self, options: JobOptions, codec: ValueCodec, session: Callable[[], ClientSession]) -> None:
        plan, self._wait_s = loop_plan(options, codec.topic)
        self._codec = codec
        self._handle = TaskHandle(plan, session, raise_errors=options.raise_errors)

    def __aiter__(self) -> AsyncIterator[AsyncJob[T]]:
        if (observer := hooks.for_messages) is None:
            return self
        loop: AsyncIterator[AsyncJob[T]] = hooks.observed_loop(observer, self, self._handle.group)
        return loop

    async def __anext__(self) -> AsyncJob[T]:
        handle = self._handle
        while (job := handle.next_in_buffer(AsyncJob, self._codec)) is None:
            if await handle.direct.refill():
                continue
            if handle.worker.state.is_stopped or not await handle.worker.refill(self._wait_s):
                await self.close()
                raise StopAsyncIteration
        return job

    async def close(self) -> None:
        """Stop taking jobs, and give back those that were prefetched. The current job is not affected.

        Any task may call this to end the loop. Calling it again does nothing.
        """
        await self._handle.worker.stop()

    async def __aenter__(self) -> Self:
        return self

    async def __aexit__(self, *_: object) -> None:
        await self.close()

    def __del__(self) -> None:
        with suppress(ClientClosed, AttributeError):  # the constructor may have failed
            self._handle.call_soon(self._handle.worker.stop_soon)


class AsyncWorker:
    """Takes jobs in batches and from several topics, for programs that schedule jobs themselves.

    Get one from `mq.worker`. It renews the lock of every job that it has taken until the job is acknowledged or the
    worker is closed, which the end of its `async with` block does. Any number of tasks may share it.
    """

    def __init__(
        self,
        plan: WorkPlan,
        topics: Iterable[str | TopicHandle[Any]],
        session: Callable[[], ClientSession],
        *,
        raise_errors: bool,
    ) -> None:
        self._codecs = codecs_of(topics)
        self._handle = TaskHandle(plan, session, raise_errors=raise_errors)

    async def take(
        self,
        count: int = 1,
        *,
        timeout: Duration | None = None,  # noqa: ASYNC109 - it returns no jobs instead of raising
        topics: Iterable[str | TopicHandle[Any]] | None = None,
    ) -> list[AsyncJob[Any]]:
        """Wait for a job, and return it with others that are ready, up to `count` in all.

        The list is empty after `timeout` seconds without a job, and after `interrupt` or `close`. `topics` replaces the
        worker's topics for this call. The errors are those of `AsyncTopic.jobs`.
        """
        handle = self._handle
        codecs = self._codecs if topics is None else codecs_of(topics)
        count = job_count(count, "count", 1)
        wait_s = wait_seconds(timeout)
        while attempts := await handle.worker.take(list(codecs), count, wait_s):
            if jobs := handle.jobs(AsyncJob, attempts, codecs):
                return jobs
        return []

    def interrupt(self) -> None:
        """Make the calls of `take` that are waiting return now, or the next call if none is. Held jobs stay held."""
        with suppress(ClientClosed):
            self._handle.call_soon(self._handle.worker.interrupt)

    async def flush(self) -> None:
        """Wait until the broker has answered all acknowledgements that were made with `wait=False`."""
        await self._handle.worker.flush()

    async def close(self) -> None:
        """Send pending acknowledgements, and release the jobs that have none. Calling it again does nothing."""
        await self._handle.worker.close()

    async def __aenter__(self) -> Self:
        return self

    async def __aexit__(self, kind: type[BaseException] | None, *_: object) -> None:
        await self._handle.worker.close(is_hurried=kind in (asyncio.CancelledError, KeyboardInterrupt))


class AsyncQueue[T]:
    """A handle for inspecting and managing one group's jobs in one topic. Get one from `mq.queue(group, topic)`.

    Its methods raise `UnknownTopic` if the topic does not exist, and `UnknownQueue` if the group has never worked on
    it, except where they say that they create the queue.
    """

    def __init__(self, group: str, topic: str | TopicHandle[T], session: Callable[[], ClientSession]) -> None:
        self._codec = codec_of(topic)
        self._session = session
        self.group = group_name(group)
        self.topic = self._codec.topic

    def __repr__(self) -> str:
        return f"AsyncQueue({self.group!r}, {self.topic!r})"

    async def create(self) -> None:
        """Create the queue and its topic, unless they exist. A group's first worker does this too.

        From then on, retention keeps the messages that the group has not finished.
        """
        await self._admin().create()

    async def info(self) -> QueueInfo:
        """Return the number of jobs in each state, the workers, and any problems."""
        return await self._admin().info()

    async def list_jobs(self, state: CountedState, *, limit: int | None = None, search: str = "") -> list[JobInfo[T]]:
        """Return the jobs that are `"ready"`, `"delayed"`, `"waiting"`, `"running"` or `"failed"`, up to `limit`.

        They are ordered by partition and offset. Of a long backlog, only the first 100,000 ready jobs are listed.
        With `search`, only those are returned whose id, error, key, value or headers contain this text, in any case.
        """
        return [job._typed(self._codec) for job in await self._admin().list_jobs(state, limit, search)]

    async def job(self, job: JobReference) -> JobInfo[T]:
        """Return one job: its state, attempts, last error, progress and result.

        `job` is an id such as `"0-17"`, a `JobInfo`, or the `Receipt` that `send` returned. The state is `"finished"`
        if the job has ended, and no record says how. Raises `UnknownJob` if there never was such a job.
        """
        return (await self._admin().job(job))._typed(self._codec)

    async def history(self, job: JobReference) -> list[JobRecord]:
        """Return the records of a job's attempts, the oldest first. It is empty if the queue keeps no records."""
        return await self._admin().history(job)

    async def wait(self, job: JobReference, timeout: Duration | None = None) -> JobInfo[T]:  # noqa: ASYNC109
        """Wait until a job has ended, and return it as `job` does, with its result or its error.

        The broker answers as soon as the job ends. If the group's first worker has not started yet, this waits for
        that too. Raises `TimedOut` after `timeout` (seconds or a `timedelta`), which does not affect the job.
        """
        return (await self._admin().wait(job, wait_seconds(timeout)))._typed(self._codec)

    async def pause(self) -> None:
        """Stop handing out jobs until `resume` is called, also across restarts. Running jobs go on, and workers wait.

        To pause a queue before its first worker has started, call `create` first.
        """
        await self._admin().pause()

    async def resume(self) -> None:
        """Hand out jobs again. This does nothing if the queue is not paused."""
        await self._admin().resume()

    async def retry(
        self, *jobs: JobReference, fresh: bool = False, out_of_order: bool = False, if_state: RetriedState | None = None
    ) -> int:
        """Make these failed or delayed jobs ready now, for this group only, and return their number.

        Each is an id such as `"0-17"`, a uuid, a `JobInfo`, or the `Receipt` from `send`. A failed job starts again
        with its first attempt. If one job raises `UnknownJob`, `JobFinished` or `WrongJobState`, none is changed.
        Jobs resume at their bookmarks, unless `fresh` is true. An event that later events of its key have overtaken
        raises `JobOvertaken`, unless `out_of_order` is true.

        If you have listed the jobs earlier, pass the state that you saw as `if_state`. A job that has left that state
        meanwhile then raises `WrongJobState`.
        """
        return await self._admin().change_jobs("retry", jobs, fresh=fresh, out_of_order=out_of_order, if_state=if_state)

    async def retry_all(self, *states: RetriedState, fresh: bool = False, out_of_order: bool = False) -> int:
        """Make all failed jobs ready now, and return their number. `retry_all("delayed")` does so for delayed ones."""
        return await self._admin().change_all(
            "retry", states or RETRIED_BY_DEFAULT, fresh=fresh, out_of_order=out_of_order
        )

    async def cancel(self, *jobs: JobReference, running: bool = False, if_state: CountedState | None = None) -> int:
        """Drop these jobs, for this group only, and return their number.

        A running job raises `WrongJobState`, unless `running` is true. Its handler then sees `job.is_cancelled`, and
        the job ends when that attempt ends, in whichever way. It is never retried, and keeps no result.

        The arguments and errors are those of `retry`. This creates the queue if no worker has done so yet.
        """
        return await self._admin().change_jobs("cancel", jobs, running, if_state=if_state)

    async def cancel_all(self, *states: DroppedState) -> int:
        """Drop all jobs in these states, by default `"ready"`, `"delayed"` and `"waiting"`, and return their number.

        This creates the queue if no worker has done so yet.
        """
        return await self._admin().change_all("cancel", states or CANCELLED_BY_DEFAULT)

    async def settings(self) -> QueueSettings:
        """Return the group's settings, with this queue's own limits. The queue does not have to exist."""
        return await self._admin().settings()

    async def configure(self, **settings: Unpack[SettingChanges]) -> None:
        """Change the group's settings, which apply to all its queues. The queue does not have to exist.

        The names are the attributes of `QueueSettings`. Durations are seconds or a `timedelta`, and `None` restores the
        default. Raises `TypeError` for an unknown name or a wrong type, and `InvalidSetting` for a value out of range.
        """
        await self._admin().configure(settings)

    async def set_limits(self, *, rate_limit: float | None = None, max_in_progress: int | None = None) -> None:
        """Limit this queue alone, across all workers. The queue does not have to exist.

        `rate_limit` is how many jobs may start per second, and `max_in_progress` how many may run at once. Each call
        replaces both; with `None`, the group's setting applies. Raises `InvalidSetting` for a value out of range.
        """
        await self._admin().set_limits(rate_limit, max_in_progress)

    async def delete(self) -> None:
        """Delete the queue, so that the group forgets which jobs it has done. The topic and the dead letters stay.

        Raises `GroupHasMembers` while jobs are running or workers are waiting.
        """
        await self._admin().delete()

    def _admin(self) -> QueueAdmin:
        return QueueAdmin(self._session().admin, self.group, self.topic)
