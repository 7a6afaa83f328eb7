"""The arguments of `work`, and their checks."""

import inspect
import sys
from collections.abc import Awaitable, Callable, Iterable, Mapping, Sequence
from contextlib import AbstractContextManager, nullcontext
from dataclasses import dataclass
from functools import partial
from math import inf
from typing import Any, Literal, NamedTuple, TypedDict

from msgspec.structs import replace

from logmq.api.arguments.values import Duration, duration_ms
from logmq.api.codec.value_codec import ValueCodec
from logmq.api.jobs.attempt import Attempt
from logmq.api.jobs.handles import HeldJob, codecs_of, job_count, work_plan
from logmq.api.jobs.worker_state import WorkPlan
from logmq.api.session.handles import GRACE_PERIOD_S, StopEvent, TopicHandle
from logmq.api.worker.contexts import Kept, Lifespan
from logmq.api.worker.rules import JobRules
from logmq.limits import JOB_ATTEMPTS_MAX, JOB_BATCH_WAIT_MAX_MS, JOBS_BATCHED_MAX, JOBS_TAKEN_MAX, STUCK_TIMEOUT_S
from logmq.values.arguments import check_count, check_seconds, checked
from logmq.values.signatures import signature_of
from logmq.wire.jobs import Batching

type Label = Callable[[str], str]
"""Gives the name by which an error message refers to an argument. A command passes one that gives its flags."""


class ProcessLimits(NamedTuple):
    """When a worker process is replaced."""

    job_count_max: int | None
    memory_size_max: int | None


class WorkArguments(TypedDict, total=False):
    """The keyword arguments that `Log.work` shares with `Topic.work`."""

    concurrency: int
    prefetch: int | Literal["auto"]
    time_limit: Duration | None
    grace_period: Duration | None
    stop: StopEvent | None
    timeout: Duration | None
    lock_time: Duration | None
    name: str | None
    release: str | None
    raise_errors: bool
    processes: int | None
    max_jobs_per_process: int | None
    max_memory_per_process: int | None
    lifespan: Lifespan | None
    keep_context: bool | None
    stuck_timeout: Duration | None
    abandon_pools: bool
    batch_size: int | None
    batch_wait: Duration


class WorkOptions(NamedTuple):
    """The checked arguments. A limit that was not set is infinite."""

    plan: WorkPlan
    codecs: dict[str, ValueCodec]
    concurrency: int
    prefetch: int
    """It is 0 with `plan.auto_prefetch`."""
    time_limit_s: float
    grace_period_s: float
    stop: StopEvent | None
    idle_s: float | None
    raise_errors: bool
    lifespan: Lifespan
    kept: Kept
    stuck_timeout_s: float
    abandon_pools: bool
    count_max: int | None = None
    """The worker ends after this many jobs."""
    processes: ProcessLimits | None = None
    """Set if jobs run in child processes, of which there are `concurrency`."""
    job_noun: str = "job"
    """What the error of an interrupted job calls it."""
    survives_exits: bool = False
    """Whether a job's SystemExit only fails its attempt, as it always does in a child process."""
    jobs_await_outcomes: bool = False
    """Whether each job waits for the answer to its own outcome. An outage then only ends a worker that is idle."""
    stop_waits_for_jobs: bool = False
    """Whether `stop` waits for the running jobs without a limit. The grace period then begins only with a signal."""
    rules_of: Callable[[Attempt], JobRules] | None = None
    """Set if there are several kinds of job. The handler then returns an awaitable for those that are async."""
    fewest_attempts: int = JOB_ATTEMPTS_MAX
    """The lowest limit on attempts among those kinds."""
    companion: Callable[[], AbstractContextManager[object]] = nullcontext
    """A block around a worker with threads or processes, in its own process. Children inherit nothing from it."""
    before_last_take: Callable[[], Awaitable[None]] | None = None
    """Awaited when `timeout` is about to end the worker, which then still runs the jobs that this has sent."""
    on_ended: Callable[[Attempt, float], None] | None = None
    """Called on the event loop when an attempt has its outcome, with its duration in seconds."""
    on_interrupted: Callable[[Attempt, Exception], None] | None = None
    """Called on the event loop before a running job is made to fail with this error, as at its time limit."""
    prepare_child: Callable[[], object] | None = None
    """What each child process calls first."""
    load_program: Callable[[], object] | None = None
    """Imports the program as this process has done, for a child that needs Django before it can import the handler."""
    on_killed: Callable[[Any, Exception], None] | None = None
    """Called on the caller's thread with a job whose process has crashed or had to be killed.

    If it acknowledges the job, it also has to report the failure. Otherwise the job is retried.
    """
    clean_up_s: float = 0
    """A job on a thread is abandoned so long after its time limit, which gives its timeout handler time to run."""
    on_reconnect: Mapping[str, Callable[[], Awaitable[None]]] = {}
    """For some groups, see `WorkerTopics.on_reconnect`."""
    on_recreated: Callable[[str], Awaitable[None]] | None = None
    """Awaited with a deleted topic that is back, before its jobs are taken again."""
    other_groups: Sequence[tuple[str, Sequence[str]]] = ()
    """The groups besides that of `plan` whose jobs share the slots, each with its topics."""
    handlers: Sequence[tuple[str, str, str]] = ()
    """The group, the topic and the name of each event handler."""
    unskipping: Sequence[tuple[str, str]] = ()
    """The group and the topic of each handler that never gives up on an event with a key."""
    batching: Mapping[tuple[str, str], Batching] = {}
    """By group and topic, for the handlers that take lists."""

    @property
    def plans(self) -> list[WorkPlan]:
        """One for each group."""
        if not self.other_groups:
            return [self._with_handlers(self.plan)]
        first = self.plan._replace(lets_jobs_wait=True)
        # Only the first group can have tasks.
        profile = replace(first.profile, tasks=None, secret_parameters=frozenset(), single_attempt_tasks=frozenset())
        other = first._replace(profile=replace(profile, task_queues=None, task_limits=None))
        others = [other._replace(group=group, topics=topics) for group, topics in self.other_groups]
        return list(map(self._with_handlers, [first, *others]))

    def _with_handlers(self, plan: WorkPlan) -> WorkPlan:
        handlers = [(topic, name) for group, topic, name in self.handlers if group == plan.group]
        batching = {topic: one for (group, topic), one in self.batching.items() if group == plan.group}
        unskipping = [topic for group, topic in self.unskipping if group == plan.group]
        profile = replace(plan.profile, handlers=tuple(handlers), unskipping=tuple(unskipping))
        return plan._replace(profile=profile, batching=batching)


def work_options(
    topics: Iterable[str | TopicHandle[Any]],
    group: str,
    label: Label = str,
    /,
    *,
    concurrency: int = 1,
    prefetch: int | Literal["auto"] = 0,
    time_limit: Duration | None = None,
    grace_period: Duration | None = GRACE_PERIOD_S,
    stop: StopEvent | None = None,
    timeout: Duration | None = None,
    lock_time: Duration | None = None,
    name: str | None = None,
    release: str | None = None,
    raise_errors: bool = False,
    processes: int | None = None,
    max_jobs_per_process: int | None = None,
    max_memory_per_process: int | None = None,
    lifespan: Lifespan | None = None,
    keep_context: bool | None = None,
    stuck_timeout: Duration | None = STUCK_TIMEOUT_S,
    abandon_pools: bool = False,
    batch_size: int | None = None,
    batch_wait: Duration = 0,
) -> WorkOptions:
    """Check the arguments. Raises: TypeError, ValueError, RequestError."""
    if stop is not None and not callable(getattr(stop, "is_set", None)):
        raise TypeError(f"stop must be a threading.Event or an asyncio.Event, not {type(stop).__name__}")
    time_limit_s = inf if time_limit is None else check_seconds(time_limit, label("time_limit"))
    if not time_limit_s:
        raise ValueError(f"{label('time_limit')} must be more than 0 seconds, or left out for no limit")
    codecs = codecs_of(topics)
    plan = work_plan(group, name, lock_time, release)
    slot_count = _slot_count(concurrency, processes, label)
    is_auto = prefetch == "auto"
    prefetch = 0 if is_auto else _prefetch_count(prefetch, slot_count, label)
    plan = plan._replace(lets_jobs_wait=is_auto or prefetch > 0, auto_prefetch=is_auto)
    profile = replace(plan.profile, slots=slot_count)
    batching = checked_batching(batch_size, batch_wait)
    return WorkOptions(
        plan._replace(topics=list(codecs), time_limit_s=time_limit_s, profile=profile),
        codecs,
        slot_count,
        prefetch,
        time_limit_s,
        inf if grace_period is None else check_seconds(grace_period, label("grace_period")),
        stop,
        None if timeout is None else check_seconds(timeout, label("timeout")),
        checked(raise_errors, bool, "raise_errors"),
        _checked_lifespan(lifespan),
        _kept(keep_context, processes),
        inf if stuck_timeout is None else check_seconds(stuck_timeout, label("stuck_timeout")),
        checked(abandon_pools, bool, "abandon_pools"),
        processes=_process_limits(processes, max_jobs_per_process, max_memory_per_process, label),
        batching={} if batching is None else {(plan.group, topic): batching for topic in codecs},
    )


def checked_batching(size: int | None, wait: Duration) -> Batching | None:
    """Check `batch_size` and `batch_wait`. Raises: TypeError, ValueError."""
    wait_ms = duration_ms(wait, "batch_wait", 0, JOB_BATCH_WAIT_MAX_MS)
    if size is None:
        if wait_ms:
            raise ValueError("batch_wait needs batch_size")
        return None
    size = check_count(size, "batch_size", 1)
    if size > JOBS_BATCHED_MAX:
        raise ValueError(f"batch_size must be at most {JOBS_BATCHED_MAX}, not {size}")
    return Batching(size, wait_ms, may_pause=True)


def _checked_lifespan(lifespan: Lifespan | None) -> Lifespan:
    if lifespan is None:
        return nullcontext
    if not callable(lifespan) or _call_error(lifespan) is not None:
        kind = type(lifespan).__name__
        raise TypeError(
            f"lifespan must be a function without arguments that returns a context manager, not this {kind}"
        )
    return lifespan


def _kept(keep_context: bool | None, processes: int | None) -> Kept:
    if keep_context is None:
        return Kept.DECIMAL if processes is None else Kept.NOTHING
    return Kept.EVERYTHING if checked(keep_context, bool, "keep_context") else Kept.NOTHING


def _slot_count(concurrency: int, processes: int | None, label: Label) -> int:
    concurrency = job_count(concurrency, label("concurrency"), 1)
    if processes is None:
        return concurrency
    if concurrency > 1:
        choice = f"{label('concurrency')} or {label('processes')}"
        raise ValueError(f"use either {choice}: each process runs one job at a time")
    return job_count(processes, label("processes"), 1)


def _prefetch_count(prefetch: int | str, slot_count: int, label: Label) -> int:
    if isinstance(prefetch, str):
        raise TypeError(f"{label('prefetch')} must be a whole number or 'auto', not {prefetch!r}")
    prefetch = check_count(prefetch, label("prefetch"), 0)
    if prefetch > (count_max := JOBS_TAKEN_MAX - slot_count):
        reason = f"a worker can hold {JOBS_TAKEN_MAX} jobs, including those that it runs"
        raise ValueError(f"{label('prefetch')} must be at most {count_max}, not {prefetch}: {reason}")
    return prefetch


def _process_limits(processes: int | None, jobs: int | None, memory: int | None, label: Label) -> ProcessLimits | None:
    jobs_name = label("max_jobs_per_process")
    memory_name = label("max_memory_per_process")
    if processes is None:
        if jobs is not None or memory is not None:
            raise ValueError(f"{jobs_name} and {memory_name} need {label('processes')}")
        return None
    if jobs is not None:
        jobs = check_count(jobs, jobs_name, 1)
    if memory is not None:
        memory = check_count(memory, f"{memory_name} (in bytes)", 1_000_000)
        if sys.platform == "win32":
            raise ValueError(f"{memory_name} is not available on Windows")
    return ProcessLimits(jobs, memory)


class WrongHandler(TypeError):
    """The handler is of the wrong kind. If that only shows when it is called, its job is released."""


def wrong_handler(handler: object, *, is_async_wanted: bool) -> WrongHandler:
    """The error for a handler that belongs to the other kind of client."""
    name = getattr(handler, "__qualname__", None) or repr(handler)
    if is_async_wanted:
        advice = "define it with `async def`, or use Client instead of AsyncClient"
        return WrongHandler(f"the handler {name} is not a coroutine function; {advice}")
    advice = "use `await topic.work(...)` with an AsyncClient, or define it without `async`"
    return WrongHandler(f"the handler {name} is a coroutine function; {advice}")


def check_handler(handler: Callable[..., object], *, is_async_wanted: bool) -> None:
    """Refuse a handler that would fail for every job, or that would finish jobs without running. Raises: TypeError."""
    if not callable(handler):
        raise TypeError(f"handler must be a function that takes a job, not {type(handler).__name__}")
    if (error := _call_error(handler, "job")) is not None:
        raise TypeError(f"the handler must take one argument, the job: {error}")
    function = _function_of(handler)
    if inspect.isgeneratorfunction(function) or inspect.isasyncgenfunction(function):
        raise TypeError("the handler must not be a generator: calling it would not run its code")
    is_async = inspect.iscoroutinefunction(function)
    if is_async != is_async_wanted and (is_async or not _may_return_awaitable(function)):
        raise wrong_handler(handler, is_async_wanted=is_async_wanted)


@dataclass(frozen=True, slots=True)
class _ListHandler:
    """Calls a function with the messages of a batch. It can be passed to a child process."""

    function: Callable[[Any], object]

    def __call__(self, job: HeldJob[Any]) -> object:
        return self.function(job._attempt.records)

    def __repr__(self) -> str:
        return repr(self.function)


def job_handler(handler: Callable[[Any], Any], options: WorkOptions) -> Callable[[Any], Any]:
    """The program's handler as a function that takes a job."""
    return _ListHandler(handler) if options.batching else handler


def is_coroutine_handler(handler: Callable[..., object]) -> bool:
    """Whether a handler is defined with `async def`."""
    return callable(handler) and inspect.iscoroutinefunction(_function_of(handler))


def _call_error(function: Callable[..., object], *arguments: object) -> TypeError | None:
    """Why a function cannot be called with these arguments, if it cannot."""
    try:
        signature_of(function, follow_wrapped=False).bind(*arguments)
    except ValueError:  # some built-in functions have no signature
        pass
    except TypeError as error:
        return error
    return None


def _function_of(handler: Callable[..., object]) -> Callable[..., object]:
    while isinstance(handler, partial):
        handler = handler.func
    if inspect.isroutine(handler) or inspect.iscoroutinefunction(handler):
        return handler
    return type(handler).__call__


def _may_return_awaitable(function: Callable[..., object]) -> bool:
    """Whether it is a lambda or a decorator's wrapper, which often return the coroutine of another function."""
    return getattr(function, "__name__", "") == "<lambda>" or hasattr(function, "__wrapped__")
