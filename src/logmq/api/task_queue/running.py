"""One attempt at a task or a handler: decodes the arguments, calls the function, and keeps its return value.

The worker itself deals with time limits and exceptions, by the `JobRules` of the task.
"""

from __future__ import annotations

import inspect
from collections.abc import Awaitable, Callable, Iterator, Mapping, Sequence
from contextlib import AbstractAsyncContextManager, AsyncExitStack, ExitStack, contextmanager
from functools import cached_property, partial
from typing import TYPE_CHECKING, Any, cast

from msgspec.structs import replace

from logmq.api.jobs.handles import log_rejection
from logmq.api.jobs.reasons import reason_text
from logmq.api.jobs.snoozing import Snooze, has_only, snooze_if_asked
from logmq.api.task_queue import failures
from logmq.api.task_queue.computed_keys import computed_keys, may_be_from_0_14, may_lack_keys
from logmq.api.task_queue.current import AnyJob, TaskContext, task_context
from logmq.api.task_queue.deployments import Waits, leave_event, next_delay_s, refuse
from logmq.api.task_queue.handlers import UNWANTED, EventHandler
from logmq.api.task_queue.messages import Call, decode, task_name_in
from logmq.api.task_queue.middleware import TaskCall, call_in
from logmq.api.task_queue.places import HandlerPlace, TaskPlace
from logmq.api.task_queue.returned_jobs import encode_returned
from logmq.api.task_queue.signature import TaskSignature
from logmq.api.worker.databases.django.callbacks import job_variables
from logmq.api.worker.options import WrongHandler
from logmq.api.worker.rules import JobRules
from logmq.client.errors import DecodeError
from logmq.diagnostics.log_relay import logger
from logmq.errors import MessageTooLarge
from logmq.limits import JOB_DEPLOYMENT_WAIT_S
from logmq.wire.job_refusals import WAITED, waited_s_in
from logmq.wire.job_state import missing_task
from logmq.wire.jobs import Outcome

if TYPE_CHECKING:
    from logmq.api.jobs.attempt import Attempt
    from logmq.api.record import Record
    from logmq.api.task_queue.definition import Definition, TaskDefinition
    from logmq.api.task_queue.task_client import TaskClient

_log = logger("logmq.jobs")

type LoadTasks = Callable[[], Mapping[str, TaskDefinition]]
"""Returns the tasks of the program's client in a child process. It has to survive pickling."""

_UNKNOWN_TASK = JobRules()


class TaskRunner:
    """Runs the tasks and handlers that the jobs of one worker call. It can be pickled for a child process."""

    def __init__(
        self,
        tasks: Mapping[str, TaskDefinition],
        handlers: Sequence[EventHandler],
        instance: int,
        load_tasks: LoadTasks | None = None,
    ) -> None:
        self._load_tasks = load_tasks
        self._instance = instance
        self._tasks = tasks
        self._task_names = list(tasks)
        self._handlers = {(handler.group, handler.topic): handler for handler in handlers}
        self._missing_handlers: dict[tuple[str, str], HandlerPlace] = {}
        """The worker's handlers that a spawned child has not found, by group and topic."""
        self._waits = Waits()
        self._unchecked_set_up = {part for one in (*tasks.values(), *handlers) for part in _set_up_of(one.client)}
        """What the client had when the worker was planned, until this process is known to have it too."""
        self.awaited: set[Attempt] = set()
        """The jobs of async tasks that are running within middleware."""

    def __getstate__(self) -> dict[str, Any]:
        """Return the state for a spawned child, with the place of each function instead of its task or handler.

        The child imports them from those places. If it can load the whole client, it takes the tasks from there.
        """
        state = vars(self).copy()
        state["_handler_places"] = [HandlerPlace.of(handler) for handler in state.pop("_handlers").values()]
        tasks = state.pop("_tasks")
        if self._load_tasks is None:
            state["_places"] = [TaskPlace.of(task) for task in tasks.values()]
        return state

    def __setstate__(self, state: dict[str, Any]) -> None:
        """In a spawned child, import the tasks and the handlers. A deployment may have removed some of them."""
        places = state.pop("_places", None)
        handler_places = state.pop("_handler_places")
        vars(self).update(state)
        if places is not None:
            imported = [place.imported_task() for place in places]
            self._tasks = {task.name: task for task in imported if task is not None}

        self._handlers = {}
        for place in handler_places:
            if (handler := place.imported_handler()) is None:
                self._missing_handlers[place.group, place.topic] = place
            else:
                self._handlers[place.group, place.topic] = handler

    @cached_property
    def _tasks(self) -> Mapping[str, TaskDefinition]:
        """Only for a child that loads the client. A factory must not be called before that child has set itself up."""
        assert self._load_tasks is not None
        loaded = self._load_tasks()
        return {name: loaded[name] for name in self._task_names if name in loaded}

    def _handler_of(self, attempt: Attempt) -> EventHandler | None:
        """The declared handler for the group and the topic of an attempt; None if the job calls a task."""
        return self._handlers.get((attempt.group, attempt.topic))

    def rules_of(self, attempt: Attempt) -> JobRules:
        """The time limit, retry policy and other rules of a job's task or handler; the defaults for an unknown task."""
        if (handler := self._handler_of(attempt)) is not None:
            return handler.rules_for(attempt)
        if (attempt.group, attempt.topic) in self._missing_handlers:
            return _UNKNOWN_TASK
        task = self._tasks.get(task_name_in(attempt.record.value) or "")
        return _UNKNOWN_TASK if task is None else task.options.rules

    def call_of(self, attempt: Attempt) -> tuple[Definition, TaskCall] | None:
        """Decode a job into its task or handler and the call's arguments; None if this worker could not run the job."""
        task: Definition
        try:
            if (handler := self._handler_of(attempt)) is not None:
                task = handler
                args, kwargs = [handler.argument_for(attempt)], dict[str, Any]()
                if args[0] is UNWANTED:
                    return None
            else:
                stored = decode(attempt.record.value)
                task = known = self._tasks[stored.task]
                args, kwargs = known.signature.arguments_of(stored, partial(may_be_from_0_14, attempt, stored))
        except ValueError, KeyError, TypeError:
            return None
        return task, _task_call(attempt.record, task, args, kwargs)

    def run(self, job: AnyJob) -> Awaitable[None] | None:
        """Decode a job's arguments, and call the job's task or handler.

        For an async function, this returns what the worker has to await, and otherwise None. A message that is not a
        call is rejected. If this worker lacks the task, or the arguments do not fit, the job is left to other workers.
        """
        if (handler := self._handler_of(job._attempt)) is not None:
            return self._handle_event(job, handler)
        if self._missing_handlers and (missing := self._missing_handlers.get((job._attempt.group, job.topic))):
            reason = f"this worker has no handler '{missing.module}.{missing.name}'"
            leave_event(job, reason, self._waits.waited_s(job.topic, job.id))
            return None
        try:
            call = decode(job.value)
        except ValueError as error:
            _reject(job, f"it is not a call of a task: {error}")
            return None

        task = self._tasks.get(call.task)
        if task is None:
            self._leave_to_other_workers(job, missing_task(call.task), covers_shape=True)
            return None
        if self._unchecked_set_up:
            self._check_set_up(task.client)
        try:
            args, kwargs = task.signature.arguments_of(call, partial(may_be_from_0_14, job._attempt, call))
        except TypeError as error:
            self._leave_to_other_workers(job, str(error), covers_shape=not task.signature.takes_shape_of(call))
            return _nothing() if task.options.rules.is_async else None
        if job.raw_headers and job.raw_headers[-1][0] == WAITED:  # the task may pass its headers on
            job.raw_headers = job.raw_headers[:-1]
        if task.conditions.has_keys and may_lack_keys(job._attempt, call):
            return self._call_after_gate(job, task, call, args, kwargs)
        return self._call(job, task, args, kwargs)

    def _call_after_gate(
        self, job: AnyJob, task: TaskDefinition, stored: Call, args: list[Any], kwargs: dict[str, Any]
    ) -> Awaitable[None] | None:
        """Give a job back with the keys that its caller could not compute. If it lacks none, call its task."""
        attempt = job._attempt
        call = _task_call(job, task, args, kwargs)
        try:
            keys = computed_keys(attempt, task.conditions, call, stored)
        except Exception as error:  # the user's function for a key may raise anything
            _reject(job, f"cannot compute its key: {reason_text(error)}")
            return _report_unstarted(job, task, call)

        if keys is None:
            return self._call(job, task, args, kwargs)
        attempt.claim_outcome(replace(attempt.ack_for(Outcome.RETURN), keys=keys))
        return _nothing() if task.options.rules.is_async else None

    def _handle_event(self, job: AnyJob, handler: EventHandler) -> Awaitable[None] | None:
        """Decode a job's event, and call a declared handler with it. For an async handler, return what to await.

        The handler is not called for an event that it does not want. An event that cannot be decoded fails without a
        retry, unless the handler never gives up on it: then this raises the `DecodeError`.
        """
        if self._unchecked_set_up:
            self._check_set_up(handler.client)
        try:
            event = handler.argument_for(job._attempt)
        except DecodeError as error:
            if handler.never_gives_up_on(job._attempt):
                raise
            _fail_for_good(job, error)
            event = UNWANTED
        if event is UNWANTED:
            return _nothing() if handler.options.rules.is_async else None
        return self._call(job, handler, [event], {})

    def _call(self, job: AnyJob, task: Definition, args: list[Any], kwargs: dict[str, Any]) -> Awaitable[None] | None:
        """Call a task's function with decoded arguments, inside any middleware, and keep its result.

        For an async task, this returns what the worker has to await instead.
        """
        attempt = job._attempt
        if attempt.has_crashed and attempt.is_spent:
            log_rejection(attempt, attempt.reject_spent())
            return _report_unstarted(job, task, _task_call(job, task, args, kwargs))

        is_async = task.options.rules.is_async
        if task.client.registry.middleware or task.options.provided:
            call_in_middleware = self._await_in_middleware if is_async else self._call_in_middleware
            call = _task_call(job, task, args, kwargs)
            return call_in_middleware(job, task, call)
        if is_async:
            return _await_task(job, task, args, kwargs)
        with _in_context(job, task) as context:
            _finish(context, task, task.function(*args, **kwargs))
        return None

    def _check_set_up(self, client: TaskClient) -> None:
        """Check that the client in this process has the middleware and configuration that it had in the parent.

        A child process that is not forked has only what its imports and its `lifespan` set up. Raises: WrongHandler.
        """
        if missing := self._unchecked_set_up - _set_up_of(client):
            raise WrongHandler(
                f"the client in this worker process lacks {' and '.join(sorted(missing))}; set the client up"
                " when its module is imported, in a lifespan, or in a factory that `logmq worker` calls"
            )
        self._unchecked_set_up = set()

    def _call_in_middleware(self, job: AnyJob, task: Definition, call: TaskCall) -> None:
        """Call a blocking task inside the `running` block of each middleware, and keep the task's result.

        If the job has failed for good, the failure is then reported to the middleware.
        """
        raised = None
        try:
            with _in_context(job, task) as context, ExitStack() as stack:
                for middleware in task.client.registry.middleware:
                    if (block := middleware.running(call)) is not None:
                        stack.enter_context(block)
                _finish(context, task, call._run())
        except BaseException as error:
            raised = error
            raise
        finally:
            is_abandoned = job._attempt.given_up_because  # nothing waits for this thread, so `LostAttempts` reports
            if not is_abandoned and (failure := failures.final_failure(job, raised)) is not None:
                failures.report(task, call, failure)

    async def _await_in_middleware(self, job: AnyJob, task: Definition, call: TaskCall) -> None:
        """Await an async task inside the `arunning` block of each middleware, and keep the task's result.

        If the job has failed for good, the failure is then reported to the middleware.
        """
        raised = None
        self.awaited.add(job._attempt)
        try:
            with _in_context(job, task) as context:
                async with AsyncExitStack() as stack:
                    for middleware in task.client.registry.middleware:
                        if isinstance(block := middleware.arunning(call), AbstractAsyncContextManager):
                            await stack.enter_async_context(block)
                        elif block is not None:
                            stack.enter_context(block)
                    _finish(context, task, await call._run())
        except BaseException as error:
            raised = error
            raise
        finally:
            failure = failures.final_failure(job, raised)
            self.awaited.remove(job._attempt)
            if failure is not None and not isinstance(raised, GeneratorExit):  # the event loop has gone
                await failures.report_async(task, call, failure)

    def _leave_to_other_workers(self, job: AnyJob, reason: str, *, covers_shape: bool) -> None:
        """Snooze a job that this worker's code cannot run, so that a worker with other code can take it.

        The job is rejected once it has waited for `JOB_DEPLOYMENT_WAIT_S`. `covers_shape` tells the broker that this
        worker cannot run other calls of the same shape either (wire/job_refusals.py).
        """
        waited_s = max(self._waits.waited_s(job.topic, job.id), waited_s_in(job.raw_headers))
        if (delay_s := next_delay_s(job, reason, waited_s, JOB_DEPLOYMENT_WAIT_S)) is None:
            self._waits.forget(job.topic, job.id)
            _reject(job, reason)
        else:
            refuse(job, reason, delay_s, self._instance, covers_shape=covers_shape)


def _task_call(job: Record[bytes], task: Definition, args: list[Any], kwargs: dict[str, Any]) -> TaskCall:
    """The `TaskCall` that middleware sees when a job runs a task or a handler with these decoded arguments."""
    call = call_in(job, task, args, kwargs, is_event=isinstance(task, EventHandler))
    if isinstance(task, EventHandler) and task.batching is not None:
        call.headers = {}  # those of the first event, such as its tenant, would be taken for those of all
    return call


def _report_unstarted(job: AnyJob, task: Definition, call: TaskCall) -> Awaitable[None] | None:
    """Tell the middleware of a job that was rejected before it started. For an async task, return an awaitable."""
    failure = failures.final_failure(job, None)
    if task.options.rules.is_async:
        return _nothing() if failure is None else failures.report_async(task, call, failure)
    if failure is not None:
        failures.report(task, call, failure)
    return None


def _set_up_of(client: TaskClient) -> set[str]:
    """Describe each thing that was set up on a client after its creation: middleware, and a call of `configure`."""
    parts = {f"the middleware {type(one).__qualname__}" for one in client.registry.middleware}
    if client.registry.is_configured:
        parts.add("the call of configure")
    return parts


async def _await_task(job: AnyJob, task: Definition, args: list[Any], kwargs: dict[str, Any]) -> None:
    """Await an async task that has no middleware, with `job` as the current job, and keep the task's result."""
    with _in_context(job, task) as context:
        _finish(context, task, await task.function(*args, **kwargs))


async def _nothing() -> None:
    pass  # the worker awaits this for an async task or handler that is not called for its job


@contextmanager
def _in_context(job: AnyJob, task: Definition) -> Iterator[TaskContext]:
    """Run a block with `job` as the current job, and note what an exception in the block means for the job.

    The job is snoozed if the exception asks for that. An exception outside the task's `retry_on` rules out a retry.
    """
    context = TaskContext(job)
    if (variables := job_variables.get(None)) is not None:
        variables[task_context] = context
    token = task_context.set(context)
    try:
        yield context
    except Exception as error:
        if snooze_if_asked(job, error):
            return
        if not has_only(error, (Snooze, *task.options.retry_on)) and failures.interruption_of(job) is None:
            job._attempt.is_hopeless = True
        job._attempt.note_raised(error)
        raise
    finally:
        task_context.reset(token)


def _finish(context: TaskContext, task: Definition, value: object) -> None:
    """Set the value that a task has returned as its job's result, if the task keeps results.

    The job fails without a retry if the task has returned a coroutine, has left a call such as `enqueue` unawaited, or
    has a result that cannot be stored. Another attempt would only repeat the task's effects. If the task has swallowed
    the exception that stops it at a bookmark, that exception is raised again.
    """
    job = context.job
    attempt = job._attempt
    if (swallowed := attempt.stop_at_bookmark) is not None:
        raise swallowed  # through the middleware, which must not commit

    if inspect.iscoroutine(value):
        value.close()
        remedy = "define it, and its decorators, with `async def`, and await what it calls"
        _fail_for_good(job, TypeError(f"task {task.name} has returned a coroutine; {remedy}"))
    elif (forgotten := context.forgotten_call()) is not None:
        _fail_for_good(job, RuntimeError(forgotten))
    elif task.options.keeps_result and attempt.ack is None:
        try:
            result = encode_returned(cast(TaskSignature, task.signature).encode_result, value)
            job.set_result(result.json)
            attempt.result_problem = result.problem or ""
        except (TypeError, MessageTooLarge) as error:
            _fail_for_good(job, error)


def _fail_for_good(job: AnyJob, error: Exception) -> None:
    """Fail a job with `error` and without a retry. If the job already has an outcome, only log the error.

    Raises: `error`, in a worker with `raise_errors`, and for an event that must not be skipped.
    """
    if job._attempt.never_fails and job._attempt.ack is None:
        raise error
    reason = f"{type(error).__name__}: {error}"
    if job._attempt.ack is None:
        _reject(job, reason)
    else:
        _log.error("%s: %s", job._attempt, reason)
    if job._handle.raise_errors:
        raise error


def _reject(job: AnyJob, reason: str) -> None:
    """Log why a job cannot succeed, and give it the outcome REJECT without waiting for the broker's answer."""
    log_rejection(job._attempt, reason)
    job._decide(Outcome.REJECT, wait=False, reason=reason)
