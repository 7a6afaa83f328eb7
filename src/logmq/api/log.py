"""`logmq.Log`: the calls that `Client` and `Broker` share. A broker loads the rest of the API with their first use."""

from __future__ import annotations

import asyncio
from abc import ABC, abstractmethod
from collections.abc import Callable, Coroutine, Iterable, Mapping, Sequence
from functools import partial
from typing import TYPE_CHECKING, Any, Unpack, overload

from logmq.runtime.threads import shared_property

if TYPE_CHECKING:
    from datetime import tzinfo
    from uuid import UUID

    from logmq.api.admin.outboxes import OutboxAdmin
    from logmq.api.admin.tasks import ChangeArguments, FailureArguments, SearchArguments, TaskAdmin
    from logmq.api.admin.topics import Admin
    from logmq.api.arguments.job_uuids import JobOrUuid
    from logmq.api.arguments.positions import Position
    from logmq.api.arguments.values import Duration
    from logmq.api.codec.value_codec import ValueCodec
    from logmq.api.failure_reports import FailureGroup
    from logmq.api.job_reports import FoundJob, LimitOverride, QueueInfo, ScheduleInfo, TaskInfo, WorkerInfo
    from logmq.api.jobs.blocking import Queue, Worker
    from logmq.api.outbox_info import OutboxInfo
    from logmq.api.record import GroupInfo, TopicInfo
    from logmq.api.session.runner import SessionThread
    from logmq.api.session.session import ClientSession
    from logmq.api.task_queue.definition import TaskRegistry
    from logmq.api.task_queue.enqueueing import BoundTask
    from logmq.api.task_queue.jobs import AsyncTaskJob, TaskJob
    from logmq.api.task_queue.middleware import Middleware
    from logmq.api.task_queue.options import TaskArguments
    from logmq.api.task_queue.scheduled_calls import ScheduledCalls
    from logmq.api.task_queue.task import Task
    from logmq.api.task_queue.task_client import PublicClient
    from logmq.api.task_queue.trees import AsyncTree, Tree, TreeStatus
    from logmq.api.topic import Topic, Transaction
    from logmq.api.worker.options import WorkArguments
    from logmq.wire.job_state import CountedState, RetriedState
    from logmq.wire.trees import ListedTreeState


type Settings = Mapping[str, str | int | float | None]


class Log(ABC):
    """The methods that `Client` and `Broker` share. Use it to annotate code that accepts either.

    All methods are thread-safe. Calls retry after a lost connection or a failover until the client's `timeout` has
    passed, and then raise `TimedOut`. Any call can also raise `NotAuthorized`, or `ClientClosed` after `close`.
    """

    @abstractmethod
    def _runner(self) -> SessionThread:
        """The runner of the current process. Raises: ClientClosed."""

    @abstractmethod
    def _time_source(self) -> Callable[[], int]:
        """A function that returns the time for new messages, in milliseconds since 1970."""

    @overload
    def topic(self, name: str) -> Topic[bytes]: ...
    @overload
    def topic[T](self, name: str, type: type[T]) -> Topic[T]: ...
    @overload
    def topic(self, name: str, type: object) -> Topic[Any]: ...
    def topic(self, name: str, type: object = bytes) -> Topic[Any]:
        """Return a `Topic` handle for sending to and reading from the topic `name`.

        This makes no request; the first send creates the topic. `type` is the type of the values: `bytes`, `str`
        (stored as UTF-8), or a type that is stored as JSON, such as `dict`, a dataclass, a msgspec struct or a pydantic
        model.

        Raises `InvalidTopicName`, or `TypeError` if `type` is not supported.
        """
        from logmq.api.topic import Topic  # noqa: PLC0415

        topic: Topic[Any] = Topic(name, type, self._time_source(), self._runner)
        topic._client = self
        topic._add_handler = partial(add_handler, self)
        return topic

    def transaction(self) -> Transaction:
        """Return a `Transaction`, which commits messages and consumed offsets atomically at the end of its block.

        with mq.transaction() as transaction:
            transaction.send(receipts, "order 7 is paid")
            transaction.consumed(message)
        """
        from logmq.api.topic import Transaction  # noqa: PLC0415

        return Transaction(self._runner)

    def topics(self) -> list[str]:
        """Return the names of all topics that the user may see, sorted."""
        return self._administer(lambda admin: admin.topics())

    def create_topic(
        self, name: str, partitions: int | None = None, settings: Settings | None = None, *, exist_ok: bool = False
    ) -> None:
        """Create the topic `name`.

        `partitions` is the number of partitions, by default the broker's `partition_count`. `settings` are topic
        settings such as `{"retention.ms": "7d"}`.

        Raises `TopicExists` unless `exist_ok` is true, and `InvalidSetting` for an unknown setting or a wrong value.
        """
        self._administer(lambda admin: admin.create_topic(name, partitions, settings, exist_ok=exist_ok))

    def describe_topic(self, name: str) -> TopicInfo:
        """Return the format, partitions and settings of a topic. Raises `UnknownTopic` if it does not exist."""
        return self._administer(lambda admin: admin.describe_topic(name))

    def alter_topic(self, name: str, partitions: int | None = None, settings: Settings | None = None) -> None:
        """Add partitions to a topic, or change its settings.

        `partitions` is the new total, which cannot be lower than the current one. Only the given `settings` change, and
        the value `None` resets one to the broker's default.

        Raises `UnknownTopic`, `InvalidSetting`, or another `RequestError` if the number of partitions is not allowed.
        """
        self._administer(lambda admin: admin.alter_topic(name, partitions, settings))

    def convert_topic(self, name: str) -> None:
        """Convert a plain topic to the batch format, so that it accepts keys and headers.

        Existing messages keep their offsets. A batch topic is left as it is. Raises `UnknownTopic`.
        """
        self._administer(lambda admin: admin.convert_topic(name))

    def delete_topic(self, name: str) -> None:
        """Permanently delete a topic and all its messages. Raises `UnknownTopic` if it does not exist."""
        self._administer(lambda admin: admin.delete_topic(name))

    def groups(self) -> list[str]:
        """Return the names of all consumer groups that the user may see, sorted."""
        return self._administer(lambda admin: admin.groups())

    def describe_group(self, name: str) -> GroupInfo:
        """Return a group's members, and its offset and lag in each partition. Raises `UnknownGroup`."""
        return self._administer(lambda admin: admin.describe_group(name))

    def lag(self, group: str, topic: str) -> int:
        """Return the number of messages in `topic` that `group` has not committed yet.

        For a plain topic the result is in bytes. For a queue, it counts the jobs that are ready, delayed or running.
        Raises `UnknownGroup` or `UnknownTopic`.
        """
        return self._administer(lambda admin: admin.lag(group, topic))

    def seek_group(self, group: str, topic: str, to: Position, *, partition: int | None = None) -> None:
        """Set the committed offsets of `group` in `topic`, to replay or skip messages.

        `to` is a position, in any form that `Topic.read` accepts. With `partition`, only that partition's offset
        changes.

        Raises `GroupHasMembers` if the group has active members (stop them first), `UnknownTopic` or
        `OffsetOutOfRange`.
        """
        self._administer(lambda admin: admin.seek_group(group, topic, to, partition))

    def delete_group(self, name: str) -> None:
        """Delete a consumer group and its committed offsets.

        Raises `UnknownGroup` if it does not exist, and `GroupHasMembers` if it has active members.
        """
        self._administer(lambda admin: admin.delete_group(name))

    def worker(
        self,
        group: str,
        topics: Iterable[str | Topic[Any]] = (),
        *,
        lock_time: Duration | None = None,
        name: str | None = None,
        raise_errors: bool = False,
    ) -> Worker:
        """Return a `Worker`, which takes the jobs of `group` in batches and from several topics.

        `topics` are handles, or names for values that are bytes. The other arguments are those of `Topic.jobs`, which
        is simpler if you work on one job at a time.
        """
        from logmq.api.jobs.blocking import Worker  # noqa: PLC0415
        from logmq.api.jobs.handles import work_plan  # noqa: PLC0415

        return Worker(work_plan(group, name, lock_time), topics, self._runner, raise_errors=raise_errors)

    @overload
    def queue(self, group: str, topic: str) -> Queue[bytes]: ...
    @overload
    def queue[T](self, group: str, topic: Topic[T]) -> Queue[T]: ...
    def queue(self, group: str, topic: str | Topic[Any]) -> Queue[Any]:
        """Return a `Queue` handle for counting, listing, retrying and cancelling the jobs of `group` in `topic`.

        This makes no request. `topic` is a handle, or a name for values that are bytes.
        """
        from logmq.api.jobs.blocking import Queue  # noqa: PLC0415

        return Queue(group, topic, self._runner)

    def queues(self, group: str | None = None) -> list[QueueInfo]:
        """Return the queues of `group`, or all that the user may see, sorted by group and topic."""
        from logmq.api.admin.queues import all_queues  # noqa: PLC0415

        return self._administer(lambda admin: all_queues(admin, group))

    @overload
    def task[**P, T](self, function: Callable[P, T], /) -> Task[P, T]: ...
    @overload
    def task[**P, T](self, /, **options: Unpack[TaskArguments]) -> Callable[[Callable[P, T]], Task[P, T]]: ...
    def task[**P, T](self, function: Callable[P, T] | None = None, /, **options: Unpack[TaskArguments]) -> object:
        """Make a function, with or without `async`, into a `Task` that workers run. This makes no request.

            @mq.task(max_attempts=5)
            def send_welcome(user_id: int) -> None: ...

            send_welcome.enqueue(7)

        - `name` is how workers find the task. The default is the function's module and name.
        - `queue` is `"default"` unless you name another one. A worker can be limited to some queues.
        - `other_queues` are those that you choose with `using(queue=...)`, so that workers serve them too.
        - `max_attempts` is how many attempts a job gets before it has failed; 10 by default. A lost worker uses one.
        - `retry_on` is an exception class, or a tuple of them. Any other exception fails the job at once. With `()`,
          so does the time limit.
        - `backoff` is the wait after the first failure, by default the group's. It doubles with each further one.
        - `time_limit` fails an attempt after this many seconds. The default is the worker's.
        - `resumable=True` lets attempts, back-off and the time limit count from the job's last changed bookmark.
          A save then also ends a cancelled job, and a bookmark that is too large fails the job at once.
        - `expires` drops a job that has not started so many seconds after it was due.
        - `unique` keeps at most one job waiting and one running for each key; further calls are merged into the waiting
          one. `True` makes the arguments the key. It can also be a string, or a function that takes the `TaskCall`.
        - `unique_headers` are the headers that also belong to that key, such as `["tenant"]`. Without this option, a
          unique or debounced call with headers of your own is refused, unless `unique` is a function. A name such as
          `"baggage:tenant"` stands for an entry of OpenTelemetry's baggage.
        - `exclusive` takes the values of `unique`, and runs the jobs of each key one at a time without merging them.
        - `limit` is a `Limit`: how many jobs of each customer run at once and start each second, across tasks.
        - `max_per_key` and `rate_per_key` are the short form of a limit for this task alone, keyed by `exclusive`.
        - `debounce` merges calls with equal arguments, and runs them once, so many seconds after the last call.
        - `max_debounce` is the longest such wait since the first call; ten times `debounce` by default.
        - `priority` is from -100 to 100, as in `Topic.send`.
        - `cron` with `timezone`, or `every`, runs it regularly, without arguments, as in `Topic.schedule`.
        - `keep_result=False` does not store the return value.
        - `dropped_fields` names the fields that you have removed from the classes of its arguments. A job with any
          other field that this worker's classes lack waits for a worker that has the field.
        - `strict=False` drops all such fields, and accepts arguments and results that JSON changes.

        Raises `TypeError` or `ValueError` for a wrong option, and `ValueError` if another task has this name.
        """
        from logmq.api.task_queue.task import Task  # noqa: PLC0415 - most programs only send and read

        if function is None:
            return partial(Task, self, arguments=options)
        return Task(self, function, options)

    @overload
    def remote_task(self, name: str) -> Task[..., Any]: ...
    @overload
    def remote_task[T](self, name: str, result: type[T]) -> Task[..., T]: ...
    @overload
    def remote_task(self, name: str, result: object) -> Task[..., Any]: ...
    def remote_task(self, name: str, result: object = Any) -> Task[..., Any]:
        """Return a task that is known only by its name, to enqueue it without importing its code.

            count_pages = mq.remote_task("documents.count_pages", result=int).using(queue="ocr")

        This makes no request. Only the worker can check the arguments. `result` is the type of the return value, by
        default plain JSON. The queue and the priority are the client's defaults, unless you change them with `using`.
        """
        from logmq.api.task_queue.task import Task, stand_in  # noqa: PLC0415 - most programs only send and read

        return Task(self, stand_in(name, result), {"name": name}, is_remote=True)

    def job(self, uuid: str | UUID) -> TaskJob[Any]:
        """Return the job with this uuid, whichever task of the application it calls. This makes no request.

            status = mq.job(uuid).status()

        Its result has the task's return type if this client has the task, and is plain JSON otherwise.
        Raises `UnknownJob` for a string that is not a uuid, as the job's methods do for an unknown one.
        """
        from logmq.api.task_queue import jobs, task  # noqa: PLC0415 - most programs only send and read

        return task.job_of_any_task(jobs.TaskJob, self, uuid)

    def ajob(self, uuid: str | UUID) -> AsyncTaskJob[Any]:
        """Return the job with this uuid, with methods that are awaited. This makes no request.

        It is the counterpart of `job` for async code, and works with any kind of client. Raises `UnknownJob` for a
        string that is not a uuid.
        """
        from logmq.api.task_queue import jobs, task  # noqa: PLC0415 - most programs only send and read

        return task.job_of_any_task(jobs.AsyncTaskJob, self, uuid)

    def tree(self, root: JobOrUuid) -> Tree:
        """Return the tree of a job that was enqueued with `using(tree=True)`. This makes no request.

            root = discover.using(tree=True).enqueue(folder)
            status = mq.tree(root).wait()

        `root` is that job or its uuid. Raises `UnknownJob` for a string that is not a uuid.
        """
        from logmq.api.task_queue import trees  # noqa: PLC0415 - most programs only send and read

        return trees.Tree(self, root)

    def atree(self, root: JobOrUuid) -> AsyncTree:
        """Return the tree of a root job or its uuid, with methods that are awaited. This makes no request.

        It is the counterpart of `tree` for async code. Raises `UnknownJob` for a string that is not a uuid.
        """
        from logmq.api.task_queue import trees  # noqa: PLC0415 - most programs only send and read

        return trees.AsyncTree(self, root)

    @property
    def middleware(self) -> Sequence[Middleware]:
        """The `Middleware` around all tasks of this client, the outermost first. Assign a list to replace it."""
        return self._tasks.middleware

    @middleware.setter
    def middleware(self, middleware: Sequence[Middleware]) -> None:
        from logmq.api.task_queue.middleware import checked_middleware  # noqa: PLC0415

        self._tasks.middleware = checked_middleware(middleware)

    def enqueue_many[T](self, calls: Iterable[BoundTask[TaskJob[T]]]) -> list[TaskJob[T]]:
        """Enqueue many calls in batches, and return their jobs in the same order once all are durable.

            jobs = mq.enqueue_many(read_page.bind(document_id, page) for page in range(1000))

        The calls may be of different tasks of this client, each with its own `using`. All are checked before the first
        is sent, so nothing is enqueued after a `TypeError` or a `ValueError`.

        The call is not atomic. If a job is refused or the broker cannot be reached, it may raise `SendError`, whose
        `stored` and `unknown` have the indexes of the calls that were enqueued, and of those that may have been.
        """
        from logmq.api.task_queue import enqueueing  # noqa: PLC0415 - most programs only send and read

        return enqueueing.enqueue_many(self, calls)

    def aenqueue_many[T](self, calls: Iterable[BoundTask[TaskJob[T]]]) -> Coroutine[Any, Any, list[AsyncTaskJob[T]]]:
        """Enqueue many calls from async code. Await the result for their jobs, in the same order, once all are durable.

        `calls` are made with `task.bind(...)`. The methods of the jobs are awaited too. As with `enqueue_many`, a wrong
        call raises `TypeError` or `ValueError` before anything is sent, and `SendError` says which calls were enqueued
        if only some were.
        """
        from logmq.api.task_queue import enqueueing  # noqa: PLC0415 - most programs only send and read

        return enqueueing.enqueue_many_async(self, calls)

    def enqueue_many_sync[T](self, calls: Iterable[BoundTask[TaskJob[T]]]) -> list[TaskJob[T]]:
        """Enqueue many calls in batches, and return their jobs in the same order once all are durable.

        `calls` are made with `task.bind(...)`. On this client the method equals `enqueue_many`, and exists for blocking
        code that may be given an `AsyncLog` instead. A wrong call raises `TypeError` or `ValueError` before anything is
        sent. `SendError` says which calls were enqueued if only some were.
        """
        return self.enqueue_many(calls)

    def schedule(
        self,
        name: str,
        call: BoundTask[Any],
        *,
        cron: str | None = None,
        every: Duration | None = None,
        timezone: str | tzinfo | None = None,
    ) -> ScheduleInfo:
        """Make the broker enqueue a call at regular times, and return the schedule once it is durable.

            mq.schedule(f"digest:{user.id}", send_digest.bind(user.id), cron="0 7 * * *")

        - `name` identifies the schedule within the application. An existing one is replaced, in whichever queue it is.
        - `call` comes from `bind`, and keeps the options of its task. `Middleware.enqueueing` sees it once, now.
        - `cron`, `every`, `timezone` and the errors are those of `Topic.schedule`.

        Raises `ValueError` if the call has `due`, `dedup_id`, `after`, or a time as `expires`.
        """
        calls = scheduled_calls(self, self._runner().session)
        with calls.message_of(call) as message:
            return self._runner().call(calls.set(name, message, cron, every, timezone))

    def schedules(self, prefix: str = "") -> list[ScheduleInfo]:
        """Return the application's schedules whose names begin with `prefix`, except for those that tasks declare."""
        return self._runner().call(scheduled_calls(self, self._runner().session).all(prefix))

    def delete_schedule(self, name: str) -> None:
        """Delete a schedule of the application. The jobs that it has enqueued stay. Raises `UnknownSchedule`."""
        self._runner().call(scheduled_calls(self, self._runner().session).delete(name))

    def work(
        self,
        handlers: Mapping[Any, Callable[[Any], object]] | None = None,
        group: str | None = None,
        *,
        queues: Iterable[str] | None = None,
        groups: Iterable[str] | None = None,
        **options: Unpack[WorkArguments],
    ) -> None:
        """Run the client's tasks and declared handlers, until the worker is stopped. `logmq worker` calls this.

            mq.work(concurrency=20)
            mq.work({emails: deliver, reports: build}, group="backend")

        - `queues` are the names of the tasks' queues to work on, and `groups` those of the handlers' groups. If you
          give either, the worker runs nothing else.
        - `handlers` runs the jobs of several topics instead of tasks. It maps each topic, a handle or a name, to a
          function that takes a job. `group` is then required.
        - The other options, the signals and the errors are those of `Topic.work`.

        Functions with `async` share one event loop on the calling thread, and the others run on threads. With
        `processes`, both kinds run in the children. If any has `async`, `lifespan` may be asynchronous too.
        """
        from logmq.api.task_queue import worker  # noqa: PLC0415 - most programs only send and read

        worker.run(self, worker.plan_work(self._tasks, handlers, group, queues, options, groups=groups))

    def list_tasks(self, *, queue: str | None = None, group: str | None = None) -> list[TaskInfo]:
        """Return the tasks that have had jobs, with their outcomes, rates and times.

        `queue` is the name of one queue, such as `"default"`. `group` is that of the client's application, unless you
        name another application, or the group of Django's or Celery's tasks.
        """
        return self._administer(lambda admin: task_admin(self, admin, group, queue).tasks())

    def list_failures(
        self, *, queue: str | None = None, group: str | None = None, **filters: Unpack[FailureArguments]
    ) -> list[FailureGroup]:
        """Return the failed jobs, grouped by task, type of exception and place in the code: the 100 largest groups.

        With `attempts=True` it groups all failed attempts, as `logmq task failures` does. That includes the jobs that
        are still retrying, and makes a group for each chain of causes.

        The filters `task`, `release` and `since` are those of `search_jobs`, and the others are as in `list_tasks`.
        It covers the queues whose topics you may read, and raises `NotAuthorized` if you may read none.
        """
        return self._administer(lambda admin: task_admin(self, admin, group, queue).failures(filters))

    def list_workers(self, *, queue: str | None = None, group: str | None = None) -> list[WorkerInfo]:
        """Return the workers with their queues, slots, tasks and releases. The arguments are those of `list_tasks`."""
        return self._administer(lambda admin: task_admin(self, admin, group, queue).workers())

    def list_trees(
        self, state: ListedTreeState | None = None, *, limit: int = 100, group: str | None = None
    ) -> list[TreeStatus]:
        """Return up to `limit` trees: the open ones, and then the failed, the cancelled and the done ones.

        Among each of those, the newest come first. `state` selects one of them, such as `"open"`. A tree is left out
        unless you may read all its queues. `group` is as in `list_tasks`.
        """
        from logmq.api.task_queue import trees  # noqa: PLC0415 - most programs only send and read

        found = self._administer(lambda admin: task_admin(self, admin, group, None).trees(state, limit))
        return list(map(trees.status_of, found))

    def list_outboxes(self, *, group: str | None = None) -> list[OutboxInfo]:
        """Return the outboxes with their backlogs and refused rows. `group` is as in `list_tasks`.

        The broker knows an outbox once a worker has relayed it.
        """
        return self._administer(lambda admin: outbox_admin(self, admin, group).outboxes())

    def cancel_refused(self, *ids: str, group: str | None = None) -> int:
        """Delete some of the `refused_rows` of `list_outboxes`, and return how many there were.

        A worker does that within five seconds. Raises `RequestError` if none is running.
        """
        return self._administer(lambda admin: outbox_admin(self, admin, group).cancel(ids))

    def forget_outbox(self, name: str, *, group: str | None = None) -> bool:
        """Stop expecting a relay for an outbox that is no longer used. This does not touch its table.

        Returns whether `list_outboxes` had an outbox with this name.
        """
        return self._administer(lambda admin: outbox_admin(self, admin, group).forget(name))

    def override_limit(
        self, name: str, *, max_in_progress: int | None = None, rate: float | None = None, group: str | None = None
    ) -> None:
        """Give each key of a `Limit` other numbers, at once and also for the jobs that are already waiting.

        The call replaces an earlier override, and without any number it clears the override. Where a number is left
        out, each job keeps its own. For `max_per_key` and `rate_per_key`, `name` is that of the task. No task needs to
        use the limit yet. `group` is as in `list_tasks`.

        Raises `ValueError` for a name that no `Limit` can have, unless it is that of a task.
        """
        own = self._tasks.by_name
        self._administer(lambda admin: task_admin(self, admin, group, None).override(name, max_in_progress, rate, own))

    def resume_key(self, key: str, *, group: str | None = None) -> bool:
        """End the pause that a job has given its key with `Snooze(whole_key=True)`. Returns whether there was a pause.

        `key` is the hash that `logmq task keys` and a job's `wait_reason` show. The jobs that have snoozed stay delayed
        until their time, or until you call `retry_jobs(None, "delayed", key=key)`. `group` is as in `list_tasks`.
        """
        return self._administer(lambda admin: task_admin(self, admin, group, None).resume_key(key))

    def list_limit_overrides(self, *, group: str | None = None) -> list[LimitOverride]:
        """Return the limits that `override_limit` or another tool has overridden, by name."""
        return self._administer(lambda admin: task_admin(self, admin, group, None).overrides())

    def search_jobs(
        self, words: str = "", *, queue: str | None = None, group: str | None = None, **filters: Unpack[SearchArguments]
    ) -> list[FoundJob]:
        """Return jobs in any state, including those that have ended, the newest first.

            mq.search_jobs("ada@example.com", task="shop.send_welcome", since=timedelta(days=1))

        - `words` must all occur in a job's arguments, its error or the name of its task, in any case.
        - `argument` is the name or the position of an argument with its exact value, such as `("user_id", 37)`.
        - `task` is the full name of a task, and `state` one of those of `TaskStatus`, such as `"failed"`. The state
          `"pending"` stands for ready, delayed and waiting.
        - `since` and `until` are a `datetime`, or a `timedelta` for an age. They concern the time at which a job ended,
          or else was enqueued.
        - `release` is that of the worker in which a job has ended, `failure` the `id` of one of `list_failures` or a
          list of such ids, and `schedule` the name of the schedule that has sent the job.
        - `key` is the hash of an exclusive key or of a limit's key, as `logmq task keys` shows it.
        - `tree` is the root of a tree or its uuid, and finds the members of that tree.
        - `retrying=True` finds only the unfinished jobs whose last attempt has failed, and `False` only the others.
          With `True`, `release` and `failure` are those of that attempt.
        - `limit` is the most jobs to return; 100 by default. `queue` and `group` are as in `list_tasks`.
        """
        return self._administer(lambda admin: task_admin(self, admin, group, queue).search(words, filters))

    def retry_jobs(
        self,
        task: str | None = None,
        *states: RetriedState,
        fresh: bool = False,
        out_of_order: bool = False,
        queue: str | None = None,
        group: str | None = None,
        **filters: Unpack[ChangeArguments],
    ) -> int:
        """Make the jobs of a task in these states ready, by default the `"failed"` ones. Returns their number.

        The filters `words`, `argument`, `since`, `until`, `release`, `failure`, `schedule`, `key` and `tree` are those
        of `search_jobs`. With one of them, `task` can be left out. `dry_run=True` only counts the jobs.
        Jobs resume at their bookmarks, unless `fresh` is true. A handler's event that later events of its key have
        overtaken raises `JobOvertaken`, unless `out_of_order` is true.
        """
        return self._administer(
            lambda admin: task_admin(self, admin, group, queue).change(
                "retry", task, states, filters, fresh=fresh, out_of_order=out_of_order
            )
        )

    def cancel_jobs(
        self,
        task: str | None = None,
        *states: CountedState,
        queue: str | None = None,
        group: str | None = None,
        **filters: Unpack[ChangeArguments],
    ) -> int:
        """Cancel the jobs of a task in these states, and return their number. The filters are those of `retry_jobs`.

        The default is `"ready"`, `"delayed"` and `"waiting"`, or `"failed"` with the filter `release` or `failure`.
        The other state is `"running"`. Jobs that wait in an outbox of this client are first moved to their queues.
        Raises `TimedOut` if that is not possible.

        The broker first finds the matching jobs, and then cancels them. If you interrupt the call during the search, no
        job is cancelled. If you interrupt it later, the broker still cancels all the jobs that it has found.
        """
        return self._administer(
            lambda admin: task_admin(self, admin, group, queue).change("cancel", task, states, filters)
        )

    @shared_property
    def _tasks(self) -> TaskRegistry:
        return new_registry()

    def _session(self) -> ClientSession:
        """The session of the running event loop, for `Task.aenqueue`. Raises: ClientClosed."""
        return self._runner().other_sessions.current()

    async def _catch_up_outboxes(self) -> None:
        await asyncio.to_thread(self._tasks.catch_up_outboxes, self)

    def _administer[T](self, call: Callable[[Admin], Coroutine[Any, Any, T]]) -> T:
        runner = self._runner()
        return runner.call(call(runner.session.admin))


def new_registry(application: str | None = None, task_defaults: TaskArguments | None = None) -> TaskRegistry:
    """For the tasks of a client with these arguments. Raises: TypeError, ValueError, RequestError."""
    from logmq.api.task_queue.registry import Registry  # noqa: PLC0415 - most programs only send and read

    return Registry(application, task_defaults)


def add_handler(
    client: PublicClient,
    codec: ValueCodec,
    group: str,
    function: Callable[..., object],
    options: TaskArguments,
    **choices: Any,
) -> None:
    """Register a function as the handler of a group for a topic. Raises: TypeError, ValueError."""
    from logmq.api.task_queue.handlers import EventHandler  # noqa: PLC0415 - most programs only send and read
    from logmq.api.task_queue.task_client import TaskClient  # noqa: PLC0415

    EventHandler(TaskClient(client), codec, group, function, options, **choices).register()


def scheduled_calls(client: PublicClient, session: ClientSession) -> ScheduledCalls:
    """The schedules that the client's application makes at run time."""
    from logmq.api.task_queue.scheduled_calls import ScheduledCalls  # noqa: PLC0415 - most programs only send and read
    from logmq.api.task_queue.task_client import TaskClient  # noqa: PLC0415

    return ScheduledCalls(TaskClient(client), session)


def outbox_admin(client: PublicClient, admin: Admin, group: str | None) -> OutboxAdmin:
    """The calls about the outboxes of a group, which by default is the client's application."""
    from logmq.api.admin.outboxes import OutboxAdmin  # noqa: PLC0415 - few programs need it

    return OutboxAdmin(admin, client._tasks.group if group is None else group)


def task_admin(client: PublicClient, admin: Admin, group: str | None, queue: str | None) -> TaskAdmin:
    """The calls about the tasks of a group, by default that of the client's application."""
    from logmq.api.admin.tasks import TaskAdmin  # noqa: PLC0415 - most programs only send and read

    tasks = client._tasks
    group = tasks.group if group is None else group
    has_outboxes = group == tasks.group and bool(tasks.outboxes)
    return TaskAdmin(admin, group, queue, client._catch_up_outboxes if has_outboxes else None)
