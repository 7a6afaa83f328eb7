"""The objects for work queues that `logmq.Client` and `logmq.Broker` hand out. Their calls block."""

from collections.abc import Callable, Coroutine, Iterable, Iterator
from contextlib import suppress
from typing import Any, Self, Unpack

from logmq.api import hooks
from logmq.api.admin.queues import JobReference, QueueAdmin
from logmq.api.arguments.values import Duration, group_name, wait_seconds
from logmq.api.codec.value_codec import ValueCodec
from logmq.api.job_reports import JobInfo, JobRecord, QueueInfo, QueueSettings, SettingChanges
from logmq.api.jobs.attempt import CONCLUDED, Attempt
from logmq.api.jobs.blocking_waits import blocking_wait
from logmq.api.jobs.direct import DirectThreadWorker
from logmq.api.jobs.handles import HeldJob, WorkerHandle, codec_of, codecs_of, job_count, loop_plan
from logmq.api.jobs.worker import JobWorker
from logmq.api.jobs.worker_state import WorkPlan
from logmq.api.jobs.workers import workers_of
from logmq.api.record import T_co
from logmq.api.session.handles import JobOptions, TopicHandle
from logmq.api.session.runner import SessionThread
from logmq.client.errors import ClientClosed
from logmq.errors import LogMQError
from logmq.runtime.clock import monotonic
from logmq.runtime.turns import run_now
from logmq.wire.job_state import CANCELLED_BY_DEFAULT, RETRIED_BY_DEFAULT, CountedState, DroppedState, RetriedState
from logmq.wire.jobs import Ack, Outcome


class ThreadHandle(WorkerHandle):
    """A new worker, for use by the program's threads."""

    def __init__(self, plan: WorkPlan, runner: Callable[[], SessionThread], *, raise_errors: bool) -> None:
        self.runner = runner()
        self._client = runner  # which keeps the client open

        async def new_worker() -> JobWorker:
            return workers_of(self.runner.session).new(plan, shares_loop=False)

        super().__init__(self.runner.call(new_worker()), self.runner.call_soon, raise_errors=raise_errors)
        self.direct = DirectThreadWorker(self.worker, self.call_soon)

    def submit(self, attempt: Attempt) -> None:
        """Let the worker send a job's outcome. Raises: ClientClosed."""
        self.direct.submit(attempt)

    def acknowledge(self, attempt: Attempt) -> None:
        """Send a job's outcome on this thread if that is possible, or else `submit` it."""
        run_now(self.direct.acknowledge(attempt))

    def save(self, attempt: Attempt, ack: Ack) -> None:
        """Store a bookmark, on the caller's thread if possible, and block until it is durable.

        `work` takes no jobs on direct links, so in such a worker those links keep no locks.
        """
        if not self.worker.bookmarks.save_directly(ack, keeps_locks=self.host is None):
            self.runner.call(self.worker.bookmarks.save(ack))


class Job(HeldJob[T_co], eq=False):
    """A message that this worker holds until it says what became of it.

    Get jobs from `Topic.work`, `Topic.jobs` or `Worker.take`.

    A job has the attributes of a `Record`, and `id`, `attempt` and `max_attempts`. Its lock renews itself.

    At the end of `with job:` it is done, unless the block has already acknowledged it. If the block raises an
    `Exception`, the job is retried with the exception as the reason, the traceback is logged, and **the program
    continues after the block**. Ctrl-C and `SystemExit` give the job back, and then propagate.

    Any thread may acknowledge a job, once. `done`, `retry`, `snooze`, `reject` and `release` return when the broker has
    stored the outcome. They raise `LockLost` if the lock has expired, and `JobFinished` if it already has an outcome.
    After `TimedOut`, the client keeps trying until it is closed. With `wait=False` they return at once: the outcome is
    sent in the background, and a failure is logged.
    """

    def done(self, *, wait: bool = True) -> None:
        """Finish the job. Once this has returned with `wait=True`, the job is never handed out again."""
        if self._decide(Outcome.DONE, wait):
            self._confirm()

    def retry(self, delay: Duration | None = None, reason: str | BaseException = "", *, wait: bool = True) -> None:
        """Report that this attempt has failed. If it was the last one, the job fails for good.

        The next attempt starts after `delay` (seconds or a `timedelta`), by default after the group's back-off.
        `reason` is shown with the job, and goes into its dead letter.
        """
        if self._decide(Outcome.RETRY, wait, delay, reason):
            self._confirm()

    def reject(self, reason: str | BaseException = "", *, wait: bool = True) -> None:
        """Fail the job at once, because it can never succeed. `reason` goes into the dead letter."""
        if self._decide(Outcome.REJECT, wait, None, reason):
            self._confirm()

    def snooze(self, delay: Duration, *, wait: bool = True) -> None:
        """Put the job back for `delay` (seconds or a `timedelta`), for example when an API has answered with 429.

        It keeps its id, and this attempt does not count. The handler should return afterwards.
        """
        if self._snooze(delay, wait):
            self._confirm()

    def release(self, *, wait: bool = True) -> None:
        """Give back a job that has not been started. It is ready again at once, and the attempt does not count."""
        if self._decide(Outcome.RETURN, wait):
            self._confirm()

    def save_bookmark(self, value: object, *, may_stop: bool = True, unrelated_transaction: bool = False) -> None:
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
        with self._saving(value, may_stop, self._has_uncommitted_work(unrelated_transaction)) as ack:
            self._handle.save(self._attempt, ack)

    def __enter__(self) -> Self:
        self._begin_block()
        return self

    def __exit__(self, _: object, error: BaseException | None, __: object) -> bool:
        if self._end_block(error):
            try:
                self._confirm()
            except LogMQError as failure:
                self._not_confirmed(failure)
        return self._suppresses(error)

    def _confirm(self) -> None:
        if self._attempt.state is not CONCLUDED or self._attempt.error is not None:
            self._handle.runner.call(self._handle.worker.confirm(self._attempt))


class Jobs[T]:
    """An iterator over jobs. Get one from `Topic.jobs`.

    Iterate over it from one thread at a time. It is closed when the iteration or its `with` block ends, or when
    it is no longer referenced, as after `break`. The jobs that it has returned can still be acknowledged after that.
    """

    def __init__(self, options: JobOptions, codec: ValueCodec, runner: Callable[[], SessionThread]) -> None:
        plan, self._wait_s = loop_plan(options, codec.topic)
        self._codec = codec
        self._handle = ThreadHandle(plan, runner, raise_errors=options.raise_errors)

    def __iter__(self) -> Iterator[Job[T]]:
        if (observer := hooks.for_messages) is None:
            return self
        return iter(hooks.observed_loop(observer, self.__next__, self._handle.group), None)

    def __next__(self) -> Job[T]:
        handle = self._handle
        while (job := handle.next_in_buffer(Job, self._codec)) is None:
            if run_now(handle.direct.refill()):
                continue
            if handle.worker.state.is_stopped or not handle.runner.call(handle.worker.refill(self._wait_s)):
                self.close()
                raise StopIteration
        return job

    def close(self) -> None:
        """Stop taking jobs, and give back those that were prefetched. The current job is not affected.

        Any thread, and a signal handler, may call this to end the loop. Calling it again does nothing.
        """
        with suppress(ClientClosed):
            self._handle.runner.call(self._handle.worker.stop())

    def __enter__(self) -> Self:
        return self

    def __exit__(self, *_: object) -> None:
        self.close()

    def __del__(self) -> None:
        with suppress(ClientClosed, AttributeError):  # the constructor may have failed
            runner = self._handle.runner
            worker = self._handle.worker
            if runner.can_wait and not worker.state.is_stopped:
                runner.call(worker.stop(is_hurried=True))  # the statement after the loop finds the jobs given back
            else:
                runner.call_soon(worker.stop_soon)


class Worker:
    """Takes jobs in batches and from several topics, for programs that schedule jobs themselves.

    Get one from `mq.worker`. It renews the lock of every job that it has taken until the job is acknowledged or the
    worker is closed, which the end of its `with` block does. It is thread-safe.
    """

    def __init__(
        self,
        plan: WorkPlan,
        topics: Iterable[str | TopicHandle[Any]],
        runner: Callable[[], SessionThread],
        *,
        raise_errors: bool,
    ) -> None:
        self._codecs = codecs_of(topics)
        self._handle = ThreadHandle(plan, runner, raise_errors=raise_errors)

    def take(
        self, count: int = 1, *, timeout: Duration | None = None, topics: Iterable[str | TopicHandle[Any]] | None = None
    ) -> list[Job[Any]]:
        """Wait for a job, and return it with others that are ready, up to `count` in all.

        The list is empty after `timeout` seconds without a job, and after `interrupt` or `close`. `topics` replaces the
        worker's topics for this call. The errors are those of `Topic.jobs`.
        """
        handle = self._handle
        codecs = self._codecs if topics is None else codecs_of(topics)
        count = job_count(count, "count", 1)
        wait_s = wait_seconds(timeout)
        while attempts := handle.runner.call(handle.worker.take(list(codecs), count, wait_s)):
            if jobs := handle.jobs(Job, attempts, codecs):
                return jobs
        return []

    def interrupt(self) -> None:
        """Make the calls of `take` that are waiting return now, or the next call if none is. Held jobs stay held."""
        with suppress(ClientClosed):
            self._handle.call_soon(self._handle.worker.interrupt)

    def flush(self) -> None:
        """Wait until the broker has answered all acknowledgements that were made with `wait=False`."""
        self._handle.runner.call(self._handle.worker.flush())

    def close(self) -> None:
        """Send pending acknowledgements, and release the jobs that have none. Calling it again does nothing."""
        with suppress(ClientClosed):
            self._handle.runner.call(self._handle.worker.close())

    def __enter__(self) -> Self:
        return self

    def __exit__(self, kind: type[BaseException] | None, *_: object) -> None:
        with suppress(ClientClosed):
            self._handle.runner.call(self._handle.worker.close(is_hurried=kind is KeyboardInterrupt))


class Queue[T]:
    """A handle for inspecting and managing one group's jobs in one topic. Get one from `mq.queue(group, topic)`.

    It is thread-safe. Its methods raise `UnknownTopic` if the topic does not exist, and `UnknownQueue` if the group has
    never worked on it, except where they say that they create the queue.
    """

    def __init__(self, group: str, topic: str | TopicHandle[T], runner: Callable[[], SessionThread]) -> None:
        self._codec = codec_of(topic)
        self._runner = runner
        self.group = group_name(group)
        self.topic = self._codec.topic

    def __repr__(self) -> str:
        return f"Queue({self.group!r}, {self.topic!r})"

    def create(self) -> None:
        """Create the queue and its topic, unless they exist. A group's first worker does this too.

        From then on, retention keeps the messages that the group has not finished.
        """
        self._call(lambda admin: admin.create())

    def info(self) -> QueueInfo:
        """Return the number of jobs in each state, the workers, and any problems."""
        return self._call(lambda admin: admin.info())

    def list_jobs(self, state: CountedState, *, limit: int | None = None, search: str = "") -> list[JobInfo[T]]:
        """Return the jobs that are `"ready"`, `"delayed"`, `"waiting"`, `"running"` or `"failed"`, up to `limit`.

        They are ordered by partition and offset. Of a long backlog, only the first 100,000 ready jobs are listed.
        With `search`, only those are returned whose id, error, key, value or headers contain this text, in any case.
        """
        return [job._typed(self._codec) for job in self._call(lambda admin: admin.list_jobs(state, limit, search))]

    def job(self, job: JobReference) -> JobInfo[T]:
        """Return one job: its state, attempts, last error, progress and result.

        `job` is an id such as `"0-17"`, a `JobInfo`, or the `Receipt` that `send` returned. The state is `"finished"`
        if the job has ended, and no record says how. Raises `UnknownJob` if there never was such a job.
        """
        return self._call(lambda admin: admin.job(job))._typed(self._codec)

    def history(self, job: JobReference) -> list[JobRecord]:
        """Return the records of a job's attempts, the oldest first. It is empty if the queue keeps no records."""
        return self._call(lambda admin: admin.history(job))

    def wait(self, job: JobReference, timeout: Duration | None = None) -> JobInfo[T]:
        """Wait until a job has ended, and return it as `job` does, with its result or its error.

        The broker answers as soon as the job ends. If the group's first worker has not started yet, this waits for
        that too. Raises `TimedOut` after `timeout` (seconds or a `timedelta`), which does not affect the job.
        """
        wait_s = wait_seconds(timeout)
        runner = self._runner()
        admin = QueueAdmin(runner.session.admin, self.group, self.topic)
        began_s = monotonic()
        if (ended := admin.wait_directly(job, wait_s, runner.session.direct_watch.wait)) is None:
            with blocking_wait() as watched:
                ended = runner.call(watched(admin.wait(job, wait_s, monotonic() - began_s)))
        return ended._typed(self._codec)

    def pause(self) -> None:
        """Stop handing out jobs until `resume` is called, also across restarts. Running jobs go on, and workers wait.

        To pause a queue before its first worker has started, call `create` first.
        """
        self._call(lambda admin: admin.pause())

    def resume(self) -> None:
        """Hand out jobs again. This does nothing if the queue is not paused."""
        self._call(lambda admin: admin.resume())

    def retry(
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
        return self._call(
            lambda admin: admin.change_jobs("retry", jobs, fresh=fresh, out_of_order=out_of_order, if_state=if_state)
        )

    def retry_all(self, *states: RetriedState, fresh: bool = False, out_of_order: bool = False) -> int:
        """Make all failed jobs ready now, and return their number. `retry_all("delayed")` does so for delayed ones."""
        return self._call(
            lambda admin: admin.change_all(
                "retry", states or RETRIED_BY_DEFAULT, fresh=fresh, out_of_order=out_of_order
            )
        )

    def cancel(self, *jobs: JobReference, running: bool = False, if_state: CountedState | None = None) -> int:
        """Drop these jobs, for this group only, and return their number.

        A running job raises `WrongJobState`, unless `running` is true. Its handler then sees `job.is_cancelled`, and
        the job ends when that attempt ends, in whichever way. It is never retried, and keeps no result.

        The arguments and errors are those of `retry`. This creates the queue if no worker has done so yet.
        """
        return self._call(lambda admin: admin.change_jobs("cancel", jobs, running, if_state=if_state))

    def cancel_all(self, *states: DroppedState) -> int:
        """Drop all jobs in these states, by default `"ready"`, `"delayed"` and `"waiting"`, and return their number.

        This creates the queue if no worker has done so yet.
        """
        return self._call(lambda admin: admin.change_all("cancel", states or CANCELLED_BY_DEFAULT))

    def settings(self) -> QueueSettings:
        """Return the group's settings, with this queue's own limits. The queue does not have to exist."""
        return self._call(lambda admin: admin.settings())

    def configure(self, **settings: Unpack[SettingChanges]) -> None:
        """Change the group's settings, which apply to all its queues. The queue does not have to exist.

        The names are the attributes of `QueueSettings`. Durations are seconds or a `timedelta`, and `None` restores the
        default. Raises `TypeError` for an unknown name or a wrong type, and `InvalidSetting` for a value out of range.
        """
        self._call(lambda admin: admin.configure(settings))

    def set_limits(self, *, rate_limit: float | None = None, max_in_progress: int | None = None) -> None:
        """Limit this queue alone, across all workers. The queue does not have to exist.

        `rate_limit` is how many jobs may start per second, and `max_in_progress` how many may run at once. Each call
        replaces both; with `None`, the group's setting applies. Raises `InvalidSetting` for a value out of range.
        """
        self._call(lambda admin: admin.set_limits(rate_limit, max_in_progress))

    def delete(self) -> None:
        """Delete the queue, so that the group forgets which jobs it has done. The topic and the dead letters stay.

        Raises `GroupHasMembers` while jobs are running or workers are waiting.
        """
        self._call(lambda admin: admin.delete())

    def _call[R](self, call: Callable[[QueueAdmin], Coroutine[Any, Any, R]]) -> R:
        runner = self._runner()
        return runner.call(call(QueueAdmin(runner.session.admin, self.group, self.topic)))
