"""`Middleware`: the application's own code around the enqueueing and the running of all its tasks.

    enqueue:  check the arguments -> enqueueing( send, or add to the outbox )
    worker:   Sentry's scope( span( decode the arguments -> running( the function ) -> failed ) )

enqueueing.py, running.py and failures.py call it. Sentry and tracing use the hooks beneath it, in api/hooks.py.
"""

from __future__ import annotations

import inspect
from collections.abc import Iterable, Mapping, Sequence
from contextlib import AbstractAsyncContextManager, AbstractContextManager
from typing import TYPE_CHECKING, Any, Protocol

from logmq.api.task_queue.applications import queue_of
from logmq.api.task_queue.messages import RESERVED_HEADER_PREFIX
from logmq.values.arguments import checked
from logmq.wire.job_records import identity_in

if TYPE_CHECKING:
    from logmq.api.record import Record

_REMEDIES = {
    "queue": "choose the queue with task.using(queue=...)",
    "arguments": "pass the value in call.headers, or with call.provide",
}


class Parameters(Protocol):
    """The parameters of a task or a handler."""

    provided: frozenset[str]
    """The names of those whose default is `PROVIDED`."""

    def by_name(self, args: Sequence[object], kwargs: Mapping[str, object]) -> Mapping[str, Any]:
        """The arguments of a call, including defaults."""


class CalledTask(Protocol):
    """What a call needs of its task."""

    @property
    def name(self) -> str:
        """The name by which workers find the task."""

    @property
    def signature(self) -> Parameters:
        """The parameters of the function that is called."""

    def call(self, args: Sequence[object], kwargs: Mapping[str, object]) -> Any:
        """Call the function here and now."""


class TaskCall:
    """One call of a task, as `Middleware` sees it.

    - `task` is the name of the task, and `queue` that of the job's queue.
    - `uuid` is the job's. It is `None` while a schedule is being set, and for a message without an `id`.
    - `headers` are the application's own. What `Middleware.enqueueing` puts there is stored with the job.
      If middleware changes anything else, the `enqueue` or the attempt raises `TypeError`.

    For an event, `task` is the name of its handler, `queue` is its topic, and `uuid` is `None`. A batch of events
    has no `headers`.
    """

    def __init__(
        self,
        task: CalledTask,
        args: Sequence[object],
        kwargs: Mapping[str, object],
        *,
        topic: str,
        uuid: str | None,
        headers: dict[str, str],
        is_event: bool = False,
    ) -> None:
        self.task: str = task.name
        self.queue: str = topic if is_event else queue_of(topic) or topic
        self.uuid = uuid
        self.headers = headers
        self._task = task
        self._args = args
        self._kwargs = kwargs
        self._provided: dict[str, object] = {}
        self._facts = (self.task, self.queue, uuid)
        self._shown: list[tuple[Mapping[str, Any], dict[str, Any]]] = []
        """What `arguments` has returned, each with a copy."""

    @property
    def arguments(self) -> Mapping[str, Any]:
        """The arguments by the names of their parameters, including defaults."""
        arguments = self._task.signature.by_name(self._args, self._kwargs)
        self._shown.append((arguments, dict(arguments)))
        return arguments

    @property
    def needs(self) -> frozenset[str]:
        """The names of the task's parameters whose default is `logmq.PROVIDED`."""
        return self._task.signature.provided

    def provide(self, **values: object) -> None:
        """In `Middleware.running`, give the task those of these arguments that it `needs`, and ignore the others."""
        self._provided.update((name, value) for name, value in values.items() if name in self.needs)

    def __repr__(self) -> str:
        return f"TaskCall({self.task!r}, uuid={self.uuid!r})"

    def _run(self) -> Any:
        self._refuse_changes()
        return self._task.call(self._args, dict(**self._kwargs, **self._provided))

    def _refuse_changes(self) -> None:
        """Call this after the middleware. Raises: TypeError."""
        for name, value in zip(("task", "queue", "uuid"), self._facts, strict=True):
            if getattr(self, name) != value:
                raise ignored_change(self._task.name, name)
        for shown, copy in self._shown:
            if shown.keys() != copy.keys() or any(shown[name] is not value for name, value in copy.items()):
                raise ignored_change(self._task.name, "arguments")


def ignored_change(task: str, attribute: str) -> TypeError:
    """The error for middleware that has changed what it can only read."""
    problem = f"middleware has changed call.{attribute} of task {task}, which would have no effect"
    return TypeError(f"{problem}; {_REMEDIES.get(attribute, 'only call.headers can be changed')}")


class Middleware:
    """Code around all tasks and handlers of a client. Override the methods that you need; by default they do nothing.

        class Tenants(logmq.Middleware):
            def enqueueing(self, calls):
                for call in calls:
                    call.headers["tenant"] = tenant.get()

            def running(self, call):
                tenant.set(call.headers["tenant"])

        mq.middleware = [Tenants()]

    To act afterwards too, let a method return a context manager, as with `@contextlib.contextmanager`. The first
    middleware in the list is the outermost. Its methods are called from many threads and asyncio tasks at once.
    """

    def enqueueing(self, calls: Sequence[TaskCall]) -> AbstractContextManager[object] | None:
        """Called before each `enqueue` or `enqueue_many` sends its jobs, in the caller's thread and context.

        It may change the `headers` of the calls. If it raises an exception, nothing is enqueued. A context manager that
        it returns surrounds the sending; it sees an error, but cannot suppress it.
        """

    def running(self, call: TaskCall) -> AbstractContextManager[object] | None:
        """Called before each attempt, in the task's thread and context. An exception from it counts as the task's.

        A context manager that it returns surrounds the attempt, and sees the task's exceptions, including `Snooze`. If
        it suppresses one, the job ends without a result.
        """

    def arunning(self, call: TaskCall) -> AbstractContextManager[object] | AbstractAsyncContextManager[object] | None:
        """Used instead of `running` for an async task, and calls that by default. Override it if you have to await."""
        return self.running(call)

    def failed(self, call: TaskCall, error: BaseException) -> None:
        """Called when a job has failed for good, after the blocks of `running` have ended.

        `error` is the task's exception, `TimeoutError` after its time limit, `ChildProcessError` if its process has
        crashed, or `TaskFailed` if it has rejected its job. An exception from this method is logged.
        """

    async def afailed(self, call: TaskCall, error: BaseException) -> None:
        """Used instead of `failed` for an async task, and calls that by default. Override it if you have to await."""
        self.failed(call, error)


def checked_middleware(given: Iterable[Middleware]) -> tuple[Middleware, ...]:
    """Check that the argument is a list of `Middleware` objects, and return them. Raises: TypeError."""
    if not isinstance(given, Iterable):
        raise TypeError(f"middleware must be a list, not {type(given).__name__}")
    middleware = tuple(given)
    for one in middleware:
        if isinstance(one, type):
            raise TypeError(f"middleware must be a list of objects, not of classes; write {one.__name__}()")
        _check_methods(checked(one, Middleware, "each middleware"))
    return middleware


def _check_methods(middleware: Middleware) -> None:
    """Refuse the methods whose code would never run."""
    owner = type(middleware).__name__
    for name in ("enqueueing", "running", "failed"):
        method = inspect.unwrap(getattr(middleware, name))
        if inspect.iscoroutinefunction(method) or inspect.isasyncgenfunction(method):
            raise TypeError(f"{owner}.{name} must not be async; only arunning and afailed can await")
    for name in ("enqueueing", "running", "arunning"):
        method = getattr(middleware, name)
        if inspect.isgeneratorfunction(method):
            raise TypeError(f"{owner}.{name} must return a context manager; add @contextlib.contextmanager")
        if inspect.isasyncgenfunction(method) or inspect.iscoroutinefunction(method):
            raise TypeError(f"{owner}.{name} must return a context manager; add @contextlib.asynccontextmanager")


def call_in(
    job: Record[bytes], task: CalledTask, args: Sequence[object], kwargs: Mapping[str, object], *, is_event: bool
) -> TaskCall:
    """The call that a worker has got as a job."""
    headers = {
        name: value
        for name, value in job.headers.items()
        if value is not None and not name.startswith(RESERVED_HEADER_PREFIX)
    }
    uuid = None if is_event else identity_in(job.value, job.raw_headers).uuid
    return TaskCall(task, args, kwargs, topic=job.topic, uuid=uuid, headers=headers, is_event=is_event)
