"""`logmq.Topic`, and the other blocking objects that send and read: buffers, subscriptions and transactions."""

from __future__ import annotations

from collections.abc import Callable, Iterable, Iterator
from contextlib import AbstractContextManager, suppress
from datetime import datetime, tzinfo
from functools import partial
from itertools import chain, repeat, starmap
from typing import TYPE_CHECKING, Any, Literal, Self, Unpack, cast, overload

from logmq.api import hooks
from logmq.api.arguments.conditions import ANY, Last, condition_of
from logmq.api.arguments.positions import Position
from logmq.api.arguments.values import Duration, Single, bytes_of, key_function, wait_seconds, with_job_headers
from logmq.api.codec.value_codec import ValueCodec, envelope_of
from logmq.api.reading.feed import NO_FILLING, Filling, ReadPlan, RecordFeed
from logmq.api.reading.group_feed import GroupFeed
from logmq.api.reading.loops import current_loops
from logmq.api.record import Receipt, Record
from logmq.api.sending import buffer
from logmq.api.session.handles import (
    GRACE_PERIOD_S,
    FeedReader,
    FollowedJob,
    Headers,
    JobOptions,
    Key,
    SendManyOptions,
    StopEvent,
    TopicHandle,
    TransactionBlock,
    check_with_receipt,
    filling_of,
    is_plain_sequence,
    one_call,
)
from logmq.api.session.runner import SessionThread
from logmq.client.errors import ClientClosed
from logmq.limits import STUCK_TIMEOUT_S
from logmq.values.arguments import check_several

if TYPE_CHECKING:
    from logmq.api.job_reports import ScheduleInfo
    from logmq.api.jobs.blocking import Job, Jobs
    from logmq.api.tables.blocking import Table


class Topic[T](TopicHandle[T]):
    """A handle for a topic whose values have the type `T`. Get one from `mq.topic(name, type)`.

    It is thread-safe.
    """

    def __init__(self, name: str, kind: object, now_ms: Callable[[], int], runner: Callable[[], SessionThread]) -> None:
        super().__init__(name, kind, now_ms)
        self._runner = runner

    def send(
        self,
        value: T | None,
        *,
        key: Key | None = None,
        headers: Headers | None = None,
        timestamp: datetime | None = None,
        partition: int | None = None,
        delay: Duration | None = None,
        due: datetime | None = None,
        dedup_id: Key | None = None,
        priority: int | None = None,
        if_last: Last = ANY,
        if_end: int | None = None,
    ) -> Receipt:
        """Store one message, and return its partition and offset once it is durable.

        - `value` must have the topic's type. `None` is a tombstone, which deletes its key in a compacted topic.
        - `key` is `str` or `bytes`. Messages with the same key go to the same partition and keep their order.
        - `headers` is a dict, or a list of `(name, value)` pairs.
        - `timestamp` defaults to the current time. A naive `datetime` is local time.
        - `partition` overrides the choice of the partition.
        - `delay` (seconds or a `timedelta`) or `due` (a `datetime`) says when queues may hand the message out as a job.
          `read` and `subscribe` see it at once.
        - `dedup_id` makes queues skip the message if a recent one had the same id.
        - `priority` is from -100 to 100, and 0 by default. Queues hand out the ready jobs with the highest one first.
        - `if_last` stores the message only if this one is still the newest of its `key`. It is a message from `get` or
          `read`, or a receipt. `None` means that the key has no message, or was deleted.
        - `if_end` stores it only if the partition still ends at this offset, the `next_offset` of its last message.

        Retries never store a message twice. Concurrent sends from several threads are batched; to send many messages
        from one thread, use `send_many` or `buffered`.

        Raises `Conflict` if `if_last` or `if_end` does not hold.

        Raises `TypeError` for an argument of the wrong type, a `RequestError` such as `MessageTooLarge` if the broker
        rejects the message, and `TimedOut` if retries do not help. After `OutcomeUnknown`, a subclass of `TimedOut`,
        the message may have been stored; after any other error it was not. If the call is interrupted before the
        message was sent, it is never sent.
        """
        headers = with_job_headers(headers, delay, due, dedup_id, priority)
        if if_last is not ANY or if_end is not None:
            with hooks.sending(hooks.SendCall(self, headers, value)) as call:
                now_ms = self._codec.now_ms()
                message = self._codec.outgoing(None, now_ms, value, key, call.headers, timestamp, partition)
                return call.returning(self._send_if([message], if_last, if_end))
        if hooks.for_messages is None:
            message = self._codec.outgoing(None, self._codec.now_ms(), value, key, headers, timestamp, partition)
            return self._runner().send(self._codec.topic, message)
        with hooks.sending(hooks.SendCall(self, headers, value)) as call:
            message = self._codec.outgoing(None, self._codec.now_ms(), value, key, call.headers, timestamp, partition)
            return call.returning(self._runner().send(self._codec.topic, message))

    @overload
    def send_many(
        self, items: Iterable[T | None], *, with_receipt: Literal[False] = False, **options: Unpack[SendManyOptions[T]]
    ) -> int: ...
    @overload
    def send_many(
        self, items: Iterable[T | None], *, with_receipt: Literal[True], **options: Unpack[SendManyOptions[T]]
    ) -> tuple[int, Receipt | None]: ...
    def send_many(
        self,
        items: Iterable[T | None],
        *,
        key: Key | Callable[[T], Key | None] | None = None,
        headers: Headers | None = None,
        partition: int | None = None,
        delay: Duration | None = None,
        due: datetime | None = None,
        priority: int | None = None,
        if_last: Last = ANY,
        if_end: int | None = None,
        with_receipt: bool = False,
    ) -> int | tuple[int, Receipt | None]:
        """Store all values of `items` in batches, and return their number once all are durable.

        `items` can be of any length, because it is consumed only as fast as the broker accepts messages. `key` is one
        key for all messages, or a function that returns the key for a value. The other arguments apply to all
        messages, and have the same meaning as in `send`. A list or a tuple is faster than another iterable, since its
        values are encoded many at a time.

        The call is not atomic. If a message is refused, it raises `SendError`, which lists the messages that were
        stored. If a value cannot be encoded, it stores the values before that value and raises the error of `send`.
        With a list or a tuple, the `key` function may by then have been called for some later values.

        With `if_last` or `if_end` it is atomic, and raises the errors of `send`. The messages then go to one partition,
        and together they must fit the topic's `max.message.bytes`. Without any message, nothing is checked.
        `with_receipt=True` then returns the number together with the receipt of the last message, or `None`.
        """
        check_several(items, "send_many")
        check_with_receipt(with_receipt, if_last, if_end)
        headers = with_job_headers(headers, delay, due, None, priority)
        key_of = key_function(key)
        if if_last is not ANY or if_end is not None:
            with hooks.sending(hooks.SendCall(self, headers)) as call:
                encode = partial(self._codec.outgoing, None, self._codec.now_ms())
                messages = [encode(value, key_of(value), call.headers, None, partition) for value in items]
                receipt = self._send_if(messages, if_last, if_end) if messages else None
                count = call.returning(len(messages))
                return (count, receipt) if with_receipt else count

        runner = self._runner()
        pending = runner.session.buffer(self._codec, runner.call_soon)
        with hooks.sending(hooks.SendCall(self, headers)) as call:
            envelope = envelope_of(call.headers, partition)
            with one_call(pending, runner.call_soon), Buffer(pending, runner, self):
                if is_plain_sequence(items):
                    start = 0
                    while start < len(items):
                        start, must_wait = pending.add_from(items, start, key, envelope)
                        if must_wait:
                            runner.call(pending.drain())
                else:
                    remaining = chain(items)  # calls `__iter__` only once, which may rewind
                    while pending.add_each(remaining, key_of, envelope):
                        runner.call(pending.drain())
            return call.returning(pending.taken_count)

    def buffered(self) -> Buffer[T]:
        """Return a `Buffer`, which sends messages in the background without waiting for each one.

        with topic.buffered() as buffer:
            buffer.send(value, key="customer-1")
        """
        runner = self._runner()
        return Buffer(runner.session.buffer(self._codec, runner.call_soon), runner, self)

    def get(self, key: Key, *, timeout: Duration | None = 0) -> Record[T] | None:
        """Return the newest message with this `key`, or `None` if there is none or it is a tombstone.

        With a `timeout` (seconds or a `timedelta`; `None` for no limit), it waits that long for the key to get a value.
        The broker sends only that message, and all waits of a client share one connection.

        A compacted topic has an index for this; other topics are scanned from their end. Raises `UnknownTopic`.
        """
        raw_key = bytes_of(key, "key")
        wait_s = wait_seconds(timeout)
        runner = self._runner()
        if wait_s == 0:
            return self._typed(runner.get(self.name, raw_key))
        return self._typed(runner.call(runner.session.key_watches.first_value(self.name, raw_key, wait_s)))

    def read(
        self,
        *,
        start: Position = "earliest",
        until: Position = "latest",
        partition: int | None = None,
        key: Key | None = None,
        key_order: bool = False,
        after: Record[T] | Receipt | None = None,
    ) -> Subscription[T]:
        """Return an iterator over the messages that the topic has now, one partition after the other.

        It begins at `start` and ends before `until`. With `partition`, it reads only that partition. A position is one
        of:

        - `"earliest"` or `"latest"`
        - an offset, if only one partition is read, or a dict of offsets by partition
        - a negative number, such as `-10` for the last ten messages of each partition
        - a `datetime`, or a `timedelta` that counts back from now

        `key_order=True` keeps each key in order if the topic has grown, by reading all partitions up to there first.

        With `key`, it returns only the messages with that key, tombstones included. The broker finds them by an index.
        A negative number then counts the key's messages, and an offset is one of the partition that has the key.
        `after` takes one of the key's messages, or its receipt, and leaves out the history up to and including it.
        If a restore has lost that message, the read raises `Conflict`.

        Raises `UnknownTopic`, `UnknownPartition`, or `OffsetOutOfRange` if `start` is not in the log.
        """
        plan = self._plan_read(start, until, partition, key_order)
        place = self._place_of(after, key, partition)
        if key is None:
            return self._open(plan, None, True)

        raw_key = bytes_of(key, "key")
        runner = self._runner()

        async def opened() -> RecordFeed:
            return await runner.session.history_feed(plan, raw_key, place).opened()

        return Subscription(runner.call(opened()), self._codec, runner, self)

    def table(self) -> Table[T]:
        """Return a read-only mapping of this compacted topic's keys to their newest values, which follows changes.

        with prices.table() as table:
            print(table["EUR"])
        """
        from logmq.api.tables.blocking import Table  # noqa: PLC0415 - most programs only send and read

        return Table(self, self._runner)

    def subscribe(
        self,
        group: str | None = None,
        *,
        start: Position = "earliest",
        timeout: Duration | None = None,
        auto_commit: bool = True,
        partition: int | None = None,
        key: Key | None = None,
        after: Record[T] | Receipt | str | None = None,
        job: FollowedJob | None = None,
    ) -> Subscription[T]:
        """Return an iterator over the topic's messages that waits for new ones at the end.

        - `group` is the name of a consumer group. Its members share the partitions, and resume from its committed
          offsets. Without a group, nothing is committed.
        - `start` is a position, as in `read`. With a group, it applies only to partitions without a committed offset.
          Partitions that were added after the group's first commit are read from their beginning.
        - `timeout` ends the iteration after this many seconds without a message. By default it never ends. A member of
          a group that has no partition waits a minute longer, in which it may take over from one that was killed.
        - `auto_commit` commits a message after the loop has asked for the next one. If the loop body raises or breaks,
          the message is delivered again. With `False`, only `Subscription.commit` and transactions commit.
        - `partition` reads a single partition. It cannot be combined with `group`.
        - `key` follows one key through all partitions, without a group: its history, and then its new messages.
          `start="latest"` skips the history, and `after` skips it up to and including a message or a receipt. If a
          restore has lost a message that was returned or skipped, the iteration raises `Conflict`.
        - `job` follows the key that is the uuid of a task's job, and ends when that job has; `job_state` then says how.
          It takes `timeout`, and as `after` a message or its `event_id`. It starts over instead of raising `Conflict`,
          and for an id that it does not recognize. It raises `UnknownJob` if the task has no such job. Once the broker
          has forgotten a job, `mq.job(uuid)` still finds its output, whichever task has sent it.

        If the topic does not exist, the iterator waits for it. Raises `OffsetOutOfRange` if `start` is not in the log.
        The iteration raises `TimedOut` if the broker is unreachable for longer than the client's `timeout`.
        """
        plan = self._plan_subscription(group, start, timeout, partition, auto_commit)
        if (follow := self._follower(plan, group, key, job, after)) is None:
            return self._open(plan, group, auto_commit)

        runner = self._runner()

        async def opened() -> RecordFeed:
            return await follow(runner.session).opened()

        return Subscription(runner.call(opened()), self._codec, runner, self)

    @overload
    def work(
        self,
        handler: Callable[[Job[T]], object],
        group: str,
        *,
        concurrency: int = 1,
        prefetch: int | Literal["auto"] = 0,
        time_limit: Duration | None = None,
        grace_period: Duration | None = GRACE_PERIOD_S,
        stop: StopEvent | None = None,
        timeout: Duration | None = None,
        lock_time: Duration | None = None,
        name: str | None = None,
        raise_errors: bool = False,
        processes: int | None = None,
        max_jobs_per_process: int | None = None,
        max_memory_per_process: int | None = None,
        lifespan: Callable[[], AbstractContextManager[object]] | None = None,
        keep_context: bool | None = None,
        stuck_timeout: Duration | None = STUCK_TIMEOUT_S,
        abandon_pools: bool = False,
        release: str | None = None,
        batch_size: None = None,
    ) -> None: ...

    @overload
    def work(
        self,
        handler: Callable[[list[Record[T]]], object],
        group: str,
        *,
        concurrency: int = 1,
        prefetch: int | Literal["auto"] = 0,
        time_limit: Duration | None = None,
        grace_period: Duration | None = GRACE_PERIOD_S,
        stop: StopEvent | None = None,
        timeout: Duration | None = None,
        lock_time: Duration | None = None,
        name: str | None = None,
        raise_errors: bool = False,
        processes: int | None = None,
        max_jobs_per_process: int | None = None,
        max_memory_per_process: int | None = None,
        lifespan: Callable[[], AbstractContextManager[object]] | None = None,
        keep_context: bool | None = None,
        stuck_timeout: Duration | None = STUCK_TIMEOUT_S,
        abandon_pools: bool = False,
        release: str | None = None,
        batch_size: int,
        batch_wait: Duration = 0,
    ) -> None: ...

    def work(
        self,
        handler: Callable[[Any], object],
        group: str,
        *,
        concurrency: int = 1,
        prefetch: int | Literal["auto"] = 0,
        time_limit: Duration | None = None,
        grace_period: Duration | None = GRACE_PERIOD_S,
        stop: StopEvent | None = None,
        timeout: Duration | None = None,
        lock_time: Duration | None = None,
        name: str | None = None,
        raise_errors: bool = False,
        processes: int | None = None,
        max_jobs_per_process: int | None = None,
        max_memory_per_process: int | None = None,
        lifespan: Callable[[], AbstractContextManager[object]] | None = None,
        keep_context: bool | None = None,
        stuck_timeout: Duration | None = STUCK_TIMEOUT_S,
        abandon_pools: bool = False,
        release: str | None = None,
        batch_size: int | None = None,
        batch_wait: Duration = 0,
    ) -> None:
        """Call `handler` for each job that `group` takes from this topic, until the worker is stopped.

            emails.work(deliver, group="mailers", concurrency=50, time_limit=60)

        A job is done when `handler` returns, unless it has acknowledged the job itself. If it raises an exception, the
        job is retried and the traceback is logged. `logmq.Snooze` puts the job off instead, and uses no attempt.

        - `concurrency` is the number of jobs that run at once, on threads. By default, the worker holds no others.
        - `processes` runs them in so many child processes instead, one job at a time in each. A child is replaced if it
          crashes, after `max_jobs_per_process` jobs, or if it uses over `max_memory_per_process` bytes of its own.
        - `prefetch="auto"` takes short jobs in advance, so that they need not wait for the broker. A number takes so
          many jobs of any length: other workers cannot have these, and each loses an attempt if this one is killed.
        - `time_limit` retries a job that has run for this many seconds. In a child it gets an exception, and is killed
          if it goes on. A thread cannot be stopped: it runs on beside a new one, and its outcome is ignored.
        - `batch_size` calls `handler` with a list of up to so many `Record`s, at most 1,000, which counts as one job in
          the other options. If it fails, its halves are run again until the bad message is alone, so `handler` must be
          atomic or idempotent. `batch_wait` is how long a free slot waits for a full batch, at most 60 seconds.
        - `grace_period` is how long running jobs may take to finish once the worker stops. They are then released
          without using up an attempt. `None` waits for them.
        - `stop` is an event of `threading` or `asyncio` that stops the worker.
        - `timeout` stops it after this many seconds without a running job, even if a pause or a rate limit holds jobs
          back. By default it never stops.
        - `lock_time` and `name` are the same as for `jobs`.
        - `release` names the version of your code, for the records of jobs. The default is `LOGMQ_RELEASE`.
        - `raise_errors` makes the first failed job stop the worker, and raises its exception.
        - `lifespan` returns a context manager within which the jobs run: once for the worker, or once in each child.
        - `keep_context` chooses whether a job leaves its context variables to the next one on its thread. By default,
          a thread keeps only the settings of `decimal`.
        - `stuck_timeout` is how long a worker waits for a stuck job that keeps its key, or for one of too many stuck
          jobs to end. `None` waits for ever.
        - `abandon_pools` lets the program exit without waiting for any pool of `concurrent.futures`, if a job had to be
          given up.

        On the main thread, SIGTERM and Ctrl-C stop the worker too, unless the program has its own handlers for them. A
        second signal ends the grace period. The call then returns normally.

        Raises `TypeError` if `handler` is a coroutine function, takes no job, or cannot be passed to a child. Once the
        running jobs have finished, it raises the errors of `jobs`, and `RuntimeError` if too many threads stay stuck or
        children cannot start. `SystemExit` from a handler on a thread retries its job, and is raised too.
        """
        from logmq.api.worker.entry import work  # noqa: PLC0415
        from logmq.api.worker.options import work_options  # noqa: PLC0415 - most programs only send and read

        options = work_options(
            [self],
            group,
            concurrency=concurrency,
            prefetch=prefetch,
            time_limit=time_limit,
            grace_period=grace_period,
            stop=stop,
            timeout=timeout,
            lock_time=lock_time,
            name=name,
            raise_errors=raise_errors,
            processes=processes,
            max_jobs_per_process=max_jobs_per_process,
            max_memory_per_process=max_memory_per_process,
            lifespan=lifespan,
            keep_context=keep_context,
            stuck_timeout=stuck_timeout,
            abandon_pools=abandon_pools,
            release=release,
            batch_size=batch_size,
            batch_wait=batch_wait,
        )
        work(handler, options, self._runner)

    def jobs(
        self,
        group: str,
        *,
        timeout: Duration | None = None,
        prefetch: int = 0,
        lock_time: Duration | None = None,
        name: str | None = None,
        raise_errors: bool = False,
    ) -> Jobs[T]:
        """Return an iterator over the topic's messages as jobs, which the workers of `group` share.

            for job in emails.jobs(group="mailers"):
                with job:
                    deliver(job.value)

        - `timeout` ends the iteration after this many seconds without a job. By default it never ends.
        - `prefetch` takes up to this many jobs at once, in the request that acknowledges the last one. This is faster
          for short jobs, but other workers cannot have them while they wait their turn.
        - `lock_time` is how soon the jobs of this worker are handed out again if it dies. The default is the group's.
        - `name` is shown beside the worker's jobs. The default is the host's name and the process id.
        - `raise_errors` lets an exception in `with job:` propagate after the job was retried, instead of logging it.

        The topic and the queue are created if they do not exist. A message whose value does not have the topic's type
        is logged, and its job fails. A job that the program drops without acknowledging it is retried.

        The iteration raises `GroupInUse` if the group reads logs, and `UnknownTopic` if the topic is deleted. It raises
        `TimedOut` if the broker is unreachable for longer than the client's `timeout`, except that a worker without a
        `timeout` of its own that has once reached the broker waits for it to come back.
        """
        from logmq.api.jobs.blocking import Jobs  # noqa: PLC0415 - most programs only send and read

        options = JobOptions(group, timeout, prefetch, lock_time, name, raise_errors)
        return Jobs(options, self._codec, self._runner)

    def schedule(
        self,
        name: str,
        value: T | None,
        *,
        cron: str | None = None,
        every: Duration | None = None,
        timezone: str | tzinfo | None = None,
        key: Key | None = None,
        headers: Headers | None = None,
        priority: int | None = None,
    ) -> ScheduleInfo:
        """Make the broker send a message to this topic at regular times, and return the schedule once it is durable.

            reports.schedule("nightly", {"kind": "sales"}, cron="0 3 * * *", timezone="Europe/Berlin")

        - `name` identifies the schedule within the topic. An existing schedule with that name is replaced. Its next
          tick stays as it is unless the timing changes, so every process of an application can call this at start-up.
        - `cron` is an expression with five fields, or a shorthand such as `@daily`. Its `timezone` is an IANA name, a
          `ZoneInfo` or `datetime.UTC`, which is the default.
        - `every` (seconds or a `timedelta`) is an interval instead. The first tick comes one interval from now.
        - `value`, `key`, `headers` and `priority` are the same as for `send`.

        Each tick appends one message, with the headers `logmq-schedule` (the name) and `logmq-schedule-time` (the
        scheduled time in milliseconds since 1970). After downtime, one message is sent for all missed ticks.

        Raises `InvalidSchedule` for an invalid name, expression, time zone or interval, `TypeError` for an argument of
        the wrong type, and another `RequestError` such as `MessageTooLarge` if the broker rejects the message.
        """
        headers = with_job_headers(headers, None, None, None, priority)
        runner = self._runner()
        return runner.call(self._schedule_admin(runner.session).set(name, value, cron, every, timezone, key, headers))

    def schedules(self) -> list[ScheduleInfo]:
        """Return the schedules of this topic, sorted by name. A topic that does not exist has none."""
        runner = self._runner()
        return runner.call(self._schedule_admin(runner.session).all())

    def run_schedule(self, name: str) -> Receipt:
        """Send a schedule's message now, which does not move its next tick. Raises `UnknownSchedule`."""
        runner = self._runner()
        return runner.call(self._schedule_admin(runner.session).run(name))

    def delete_schedule(self, name: str) -> None:
        """Delete a schedule. The messages that it has sent stay.

        Raises `UnknownSchedule` if it does not exist, and `RequestError` while a connected worker declares it.
        """
        runner = self._runner()
        runner.call(self._schedule_admin(runner.session).delete(name))

    def _send_if(self, messages: list[Single], if_last: Last, if_end: int | None) -> Receipt:
        condition = condition_of(self.name, messages, if_last, if_end)
        runner = self._runner()
        return runner.call(runner.session.send_if(self.name, messages, condition))

    def _open(self, plan: ReadPlan, group: str | None, auto_commit: bool) -> Subscription[T]:
        runner = self._runner()

        async def opened() -> RecordFeed:
            return await runner.session.feed(plan, group, auto_commit=auto_commit).opened()

        return Subscription(runner.call(opened()), self._codec, runner, self)


class Buffer[T]:
    """Sends messages in batches in the background. Get one from `Topic.buffered`.

    The end of its `with` block calls `flush`. After a `SendError` it accepts no more messages. It is thread-safe.
    """

    def __init__(self, pending: buffer.SendBuffer, runner: SessionThread, topic: Topic[T]) -> None:
        self._pending = pending
        self._runner = runner
        self._topic = topic  # which keeps its client open

    def send(
        self,
        value: T | None,
        *,
        key: Key | None = None,
        headers: Headers | None = None,
        timestamp: datetime | None = None,
        partition: int | None = None,
        delay: Duration | None = None,
        due: datetime | None = None,
        dedup_id: Key | None = None,
        priority: int | None = None,
    ) -> None:
        """Add a message, which is sent within a few milliseconds. The arguments are the same as for `Topic.send`.

        Blocks only while the buffer is full (backpressure). The message is not durable until `flush` returns.

        Raises `TypeError` for an argument of the wrong type, and `SendError` if an earlier message has failed.
        """
        if delay is not None or due is not None or dedup_id is not None or priority is not None:  # saves a call
            headers = with_job_headers(headers, delay, due, dedup_id, priority)
        if hooks.for_messages is None:
            must_wait = self._pending.add(value, key, headers, timestamp, partition)
            if must_wait:
                self._runner.call(self._pending.drain())
            return
        with hooks.sending(hooks.SendCall(self._topic, headers, value, is_deferred=True)) as call:
            must_wait = self._pending.add(value, key, call.headers, timestamp, partition)
            if must_wait:
                self._runner.call(self._pending.drain())

    def flush(self) -> None:
        """Wait until all messages that were added are durable.

        Raises `SendError`, which lists the messages that were stored, if any of them failed.
        """
        self._runner.call(self._pending.flush())

    def __enter__(self) -> Self:
        return self

    def __exit__(self, kind: type[BaseException] | None, *_: object) -> None:
        try:
            if kind is not KeyboardInterrupt and (kind is None or self._pending.error is None):
                self.flush()
        finally:
            with suppress(ClientClosed):
                self._runner.call_soon(self._pending.abandon)


class Subscription[T](FeedReader[T]):
    """An iterator over messages. Get one from `Topic.read` or `Topic.subscribe`.

    Iterate over it from one thread at a time. It is closed when the iteration or its `with` block ends, or when it is
    no longer referenced, as after `break`. With `auto_commit=False` it stays in its group after the last message, so
    that you can still call `commit`.
    """

    def __init__(self, feed: RecordFeed, codec: ValueCodec, runner: SessionThread, topic: Topic[T]) -> None:
        super().__init__(feed, codec, runner.session, topic)
        self._runner = runner

    def __iter__(self) -> Iterator[Record[T]]:
        next_record = partial(self._next_nowait, self.__next__)  # saves most messages the call of `__next__`
        return cast("Iterator[Record[T]]", self._looping(next_record))

    def _looping[R](self, next_item: partial[R]) -> Iterator[R]:
        # `iter` with a sentinel would call `Record.__eq__` for each message. `chain` lets go of the loop at its end.
        return chain(starmap(self._for_loop(next_item), repeat(())))

    def __next__(self) -> Record[T]:
        while (record := self._next_nowait()) is None:
            if not self._take():
                raise StopIteration
        return record

    def batches(self, size: int = 500, *, wait: Duration = 0) -> Iterator[list[Record[T]]]:
        """Return an iterator over lists of up to `size` messages.

        A list that is not full waits for up to `wait` (seconds or a `timedelta`) for more messages. If the group moves
        its partition meanwhile, the new owner gets those messages.

        Each list is from one partition and is never empty. With `auto_commit`, a list is committed after the loop has
        asked for the next one.
        """
        return _Batches(self, filling_of(size, wait))

    def commit(self, message: Record[T] | None = None) -> None:
        """Commit the group's offsets, and return once they are durable.

        This commits all messages that the iterator has returned. With `message`, it commits only that message and the
        earlier ones in its partition.

        Raises `PartitionLost` if the group has moved the message's partition to another member, and `ValueError` if the
        subscription has no group.
        """
        self._runner.call(self._commit(message))

    def close(self) -> None:
        """Stop reading and leave the group. With `auto_commit`, the finished messages are committed first.

        Any thread, and a signal handler, may call this to end a `for` loop. If the loop is busy with a message or
        batch, the call returns at once: the loop finishes that, can still commit it, and then ends and leaves the
        group. Calling it again does nothing.
        """
        with suppress(ClientClosed):
            self._runner.call(self._close())

    def __enter__(self) -> Self:
        self._note_opener()
        return self

    def __exit__(self, *_: object) -> None:
        with suppress(ClientClosed):
            self._runner.call(self._feed.close())

    def _close_in_finalizer(self) -> None:
        if isinstance(self._feed, GroupFeed) and self._runner.can_wait:
            self.__exit__()  # the statement after the loop finds the offsets committed
        else:
            with suppress(ClientClosed):
                self._runner.call_soon(self._feed.close_soon)

    def _take(self, filling: Filling = NO_FILLING) -> bool:
        """Wait for more records; returns False at the end."""
        self._note_reader()
        cursor = self._runner.call(self._feed.take(filling))
        self._cursor = cursor or self._cursor
        return cursor is not None


class _Batches[T](Iterator[list[Record[T]]]):
    def __init__(self, subscription: Subscription[T], filling: Filling) -> None:
        self._subscription = subscription
        self._filling = filling

    def __iter__(self) -> Iterator[list[Record[T]]]:
        return self._subscription._looping(partial(self.__next__))

    def __next__(self) -> list[Record[T]]:
        size, wait_s = self._filling
        batch = self._subscription._batch_nowait(size, size if wait_s else 1)
        while not batch:
            if not self._subscription._take(self._filling):
                raise StopIteration
            batch = self._subscription._batch_nowait(size)
        return batch


class Transaction(TransactionBlock):
    """Messages and consumed offsets that are committed atomically. Get one from `mq.transaction()`.

    The transaction collects everything in memory and commits when its `with` block ends. If the block raises, nothing
    is sent. Use it from one thread at a time.

    The end of the block raises `OutcomeUnknown` if the client cannot tell whether the broker committed. After any other
    error, nothing was committed.
    """

    def __init__(self, runner: Callable[[], SessionThread]) -> None:
        self._runner = runner

    def __enter__(self) -> Self:
        self._begin(self._runner().session)
        return self

    def __exit__(self, _: object, error: BaseException | None, __: object) -> None:
        draft = self._end()
        if error is None:
            runner = self._runner()
            runner.call(runner.session.transactions.commit(draft))
        else:
            with suppress(ClientClosed):
                self._runner().call(draft.discard(current_loops()))
