"""The arguments of the decorator `task`, and their checks."""

import inspect
import sys
from collections.abc import Callable, Mapping, Sequence
from datetime import datetime, tzinfo
from pathlib import Path
from typing import Any, NamedTuple, NoReturn, TypedDict, cast

from logmq.api.arguments.values import Duration, duration_ms, with_job_headers
from logmq.api.task_queue.applications import queue_topic
from logmq.api.task_queue.celery_habits import advice_on_options
from logmq.api.task_queue.conditions import NO_CONDITIONS, ConditionOptions, KeyRule, LimitRule
from logmq.api.worker.rules import JobRules
from logmq.config.groups import QUEUE_SETTINGS
from logmq.limits import JOB_ATTEMPTS_MAX, JOB_DELAY_MAX_MS
from logmq.values.arguments import check_count, check_seconds, check_several, checked
from logmq.values.signatures import signature_of
from logmq.wire.http.schedules import TASK_SCHEDULE_PREFIX, check_schedule_name
from logmq.wire.http.tasks import DEFAULT_GROUP

DEFAULT_ATTEMPTS: int = QUEUE_SETTINGS["share.delivery.count.limit"].default
_OWN_OPTIONS = {
    "name", "cron", "every", "timezone",
    "unique", "exclusive", "limit", "max_per_key", "rate_per_key", "debounce", "max_debounce",
}  # fmt: skip
"""These say what a task is, so they cannot be defaults."""

type ExceptionTypes = type[Exception] | tuple[type[Exception], ...]


_NOT_PROVIDED = "the task has used an argument that no middleware or decorator has provided (logmq.PROVIDED)"


class _Provided:
    """It cannot be used as a value. Only so does it show that a task's decorators have not replaced it."""

    def __repr__(self) -> str:
        return "logmq.PROVIDED"

    def __getattr__(self, name: str) -> NoReturn:
        raise AttributeError(_NOT_PROVIDED)

    def _refuse(self, *_: object) -> NoReturn:
        raise TypeError(_NOT_PROVIDED)

    def __eq__(self, other: object) -> bool:
        if isinstance(other, str | bytes | int | float):  # tools that read signatures compare it with other markers
            self._refuse()
        return other is self

    __hash__ = object.__hash__
    __bool__ = __format__ = __str__ = _refuse


PROVIDED: Any = _Provided()
"""The default of a task's keyword-only parameter whose value comes from `Middleware` or from a decorator."""


class TaskArguments(TypedDict, total=False):
    """The keyword arguments of `task`."""

    name: str
    queue: str
    other_queues: Sequence[str]
    max_attempts: int
    retry_on: ExceptionTypes
    backoff: Duration | None
    time_limit: Duration | None
    resumable: bool
    priority: int
    cron: str | None
    every: Duration | None
    timezone: str | tzinfo | None
    keep_result: bool
    strict: bool
    dropped_fields: Sequence[str]
    unique: KeyRule
    unique_headers: Sequence[str]
    exclusive: KeyRule
    limit: LimitRule
    max_per_key: int
    rate_per_key: float | None
    debounce: Duration | None
    max_debounce: Duration | None
    expires: Duration | None


class Timing(NamedTuple):
    """When a periodic task runs."""

    cron: str | None
    every_s: float | None
    timezone: str | tzinfo | None

    @classmethod
    def parse(cls, cron: Any, every: Any, timezone: str | tzinfo | None) -> Timing:
        """The broker checks the expression and the time zone, when a worker starts. Raises: TypeError, ValueError."""
        if (cron is None) == (every is None):
            raise ValueError("give either 'cron' or 'every'")
        if cron is not None:
            return cls(checked(cron, str, "cron"), None, timezone)
        if timezone is not None:
            raise ValueError("timezone needs cron")
        return cls(None, check_seconds(every, "every"), None)


class TaskOptions(NamedTuple):
    """The checked arguments."""

    name: str
    topic: str
    rules: JobRules
    priority: int
    timing: Timing | None
    keeps_result: bool
    strict: bool | None
    """None if it is not given. The task is then strict, except with the fields of a job from release 0.14."""
    dropped_fields: frozenset[str]
    has_own_name: bool
    topics: frozenset[str]
    """The topics of `queue` and of `other_queues`."""
    retry_on: tuple[type[Exception], ...]
    provided: frozenset[str]
    """The parameters whose default is `PROVIDED`."""
    conditions: ConditionOptions
    is_remote: bool = False
    """Whether only the task's name is known here."""


def checked_defaults(given: Mapping[str, Any] | None) -> TaskArguments:
    """A copy of the argument `task_defaults` of a client. Raises: TypeError, ValueError, RequestError."""
    defaults = cast(TaskArguments, {} if given is None else dict(checked(given, Mapping, "task_defaults")))
    for option in _OWN_OPTIONS & defaults.keys():
        raise ValueError(f"task_defaults cannot have {option!r}; give that option to each task that needs it")
    task_options(lambda: None, defaults)
    return defaults


def task_options(function: Callable[..., Any], given: TaskArguments, group: str = DEFAULT_GROUP) -> TaskOptions:
    """Check a function and the arguments of its decorator. Raises: TypeError, ValueError, RequestError."""
    if not inspect.isfunction(function):
        raise TypeError(f"a task must be a function, not {type(function).__name__}; options are given by keyword")
    if inspect.isgeneratorfunction(function) or inspect.isasyncgenfunction(function):
        raise TypeError("a task must not be a generator: calling it would not run its code")
    known = TaskArguments.__annotations__
    for option in given.keys() - known:
        advice = advice_on_options([option]) or f"; the options of a task are {', '.join(known)}"
        raise TypeError(f"unknown option {option!r}{advice}")

    name = checked(given.get("name", _default_name(function)), str, "name")
    if not name:
        raise ValueError("name must not be empty")
    priority = checked(given.get("priority", 0), int, "priority")
    with_job_headers(None, None, None, None, priority)
    topic = queue_topic(given.get("queue", "default"), group)
    other_queues = given.get("other_queues", ())
    check_several(other_queues, "other_queues")
    dropped_fields = given.get("dropped_fields", ())
    check_several(dropped_fields, "dropped_fields")
    return TaskOptions(
        name,
        topic,
        _rules(function, given),
        priority,
        _timing(function, name, given),
        checked(given.get("keep_result", True), bool, "keep_result"),
        checked(given["strict"], bool, "strict") if "strict" in given else None,
        frozenset(checked(field, str, "each of dropped_fields") for field in dropped_fields),
        "name" in given,
        frozenset([topic, *(queue_topic(queue, group) for queue in other_queues)]),
        _exception_types(given.get("retry_on", Exception)),
        _provided_parameters(function, name),
        _conditions(given),
    )


def _conditions(given: TaskArguments) -> ConditionOptions:
    if isinstance(expires := given.get("expires"), datetime):
        raise TypeError("expires must be a duration here; give a single job its time with using(expires=...)")
    return NO_CONDITIONS.changed(
        unique=given.get("unique"),
        unique_headers=given.get("unique_headers"),
        exclusive=given.get("exclusive"),
        limit=given.get("limit"),
        max_per_key=given.get("max_per_key"),
        rate_per_key=given.get("rate_per_key"),
        debounce=given.get("debounce"),
        max_debounce=given.get("max_debounce"),
        expires=expires,
    )


def _exception_types(given: ExceptionTypes) -> tuple[type[Exception], ...]:
    kinds = given if isinstance(given, tuple) else (given,)
    if not all(isinstance(kind, type) and issubclass(kind, Exception) for kind in kinds):
        raise TypeError(f"retry_on must be a subclass of Exception, or a tuple of them, not {given!r}")
    return kinds


def _provided_parameters(function: Callable[..., Any], name: str) -> frozenset[str]:
    provided = [one for one in signature_of(function).parameters.values() if one.default is PROVIDED]
    for one in provided:
        if one.kind is not one.KEYWORD_ONLY:
            raise TypeError(f"the parameter {one.name} of task {name} is provided, so it must come after a `*`")
    return frozenset(one.name for one in provided)


def _default_name(function: Callable[..., Any]) -> str:
    """A function has the same name whether its module is run as a script or imported."""
    module = function.__module__
    if module in {"__main__", "__mp_main__"}:
        main = sys.modules[module]
        if (spec := getattr(main, "__spec__", None)) is not None:
            module = spec.name
        elif (path := getattr(main, "__file__", None)) is not None:
            module = Path(path).stem
    return f"{module}.{function.__qualname__.replace('<locals>.', '')}"


def _rules(function: Callable[..., Any], given: TaskArguments) -> JobRules:
    attempts_max = check_count(given.get("max_attempts", DEFAULT_ATTEMPTS), "max_attempts", 1)
    if attempts_max > JOB_ATTEMPTS_MAX:
        raise ValueError(f"max_attempts must be at most {JOB_ATTEMPTS_MAX}, not {attempts_max}")

    backoff_ms = None
    if (backoff := given.get("backoff")) is not None:
        backoff_ms = duration_ms(backoff, "backoff", 0, JOB_DELAY_MAX_MS)

    time_limit_s = None
    if (time_limit := given.get("time_limit")) is not None:
        time_limit_s = check_seconds(time_limit, "time_limit")
        if not time_limit_s:
            raise ValueError("time_limit must be more than 0 seconds, or None for the worker's limit")

    is_async = inspect.iscoroutinefunction(function)
    is_resumable = checked(given.get("resumable", False), bool, "resumable")
    rules = JobRules(is_async, time_limit_s, attempts_max, backoff_ms, is_resumable=is_resumable)
    return rules._replace(retries_time_limit=given.get("retry_on") != ())


def _timing(function: Callable[..., Any], name: str, given: TaskArguments) -> Timing | None:
    cron = given.get("cron")
    every = given.get("every")
    timezone = given.get("timezone")
    if cron is None and every is None and timezone is None:
        return None

    timing = Timing.parse(cron, every, timezone)
    if given.get("debounce"):
        raise ValueError(f"task {name} has a schedule, so it cannot have debounce; use unique=True to skip a backlog")
    check_schedule_name(f"{TASK_SCHEDULE_PREFIX}{name}")
    try:
        signature_of(function).bind()
    except TypeError as error:
        raise TypeError(f"task {name} has a schedule, which calls it without arguments: {error}") from None
    return timing
