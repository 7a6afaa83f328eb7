"""Keeps the parallel steps of an async job from going on beside its next run, after a save has ended this one.

`asyncio.gather` passes on the exception of one step, and leaves the others running. But not every task that a job has
started is its own: it may have been the first to use a connection pool. So a task counts as a step only if it runs the
same function as one whose save has ended the run.

    that function calls `save_bookmark` itself     its tasks are awaited, and those of a `gather` are cancelled first
    it is a wrapper, which may run anything        they are only awaited, for as long as the worker keeps the job
    any other task of the job                      is named in a warning
"""

import asyncio
from contextvars import ContextVar
from types import CodeType
from typing import Any, NamedTuple

from logmq.api.jobs.attempt import Attempt
from logmq.api.jobs.bookmarks import PARALLEL_STEPS_ADVICE
from logmq.diagnostics.log_relay import logger
from logmq.runtime.loops import running_loop

_log = logger("logmq.jobs")

_WORKER_PACKAGES = ("logmq", "asgiref")

starting_run: ContextVar[tuple[int, int]] = ContextVar("logmq run")
"""The token and the offset of the attempt that has started a task. The task may outlive it by far."""


class _Function(NamedTuple):
    """A task factory, such as Sentry's, may give all tasks the code of its wrapper, and keep only their names."""

    code: CodeType
    name: str


async def end_steps(attempt: Attempt) -> None:
    """In the job's own task, once its function has unwound: wait until its other steps have ended."""
    own = asyncio.current_task() if running_loop() is not None else None
    if own is None or own.cancelling():  # the worker has given the job up
        return

    stopped = attempt.saving_tasks or set()
    step_functions = set(map(_function_of, stopped - {own}))
    steps = []
    uncancelled = set()
    for task in asyncio.all_tasks() - {own}:
        if task.get_context().get(starting_run) != starting_run.get() or (function := _function_of(task)) is None:
            continue
        if is_step := function in step_functions:
            steps.append(task)
        if task in stopped or task.cancelling():  # it ends by itself, and may be cleaning up
            continue
        if is_step and "save_bookmark" in function.code.co_names and _is_gathered(task):
            task.cancel()
        elif _package_of(task) not in _WORKER_PACKAGES:
            uncancelled.add(function.name)

    if uncancelled:
        names = ", ".join(sorted(uncancelled))
        _log.warning("%s has stopped at a save, but its tasks go on (%s); %s", attempt, names, PARALLEL_STEPS_ADVICE)
    if steps:
        await asyncio.wait(steps)


def _function_of(task: asyncio.Task[Any]) -> _Function | None:
    coroutine = task.get_coro()
    code = getattr(coroutine, "cr_code", None)
    return None if code is None else _Function(code, getattr(coroutine, "__qualname__", code.co_qualname))


def _is_gathered(task: asyncio.Task[Any]) -> bool:
    """Any other task may be under `asyncio.shield`, or may also work for other jobs."""
    callbacks = getattr(task, "_callbacks", None) or ()  # asyncio has no public way to ask who awaits a task
    return any(getattr(callback, "__qualname__", "").startswith("gather.") for callback, _ in callbacks)


def _package_of(task: asyncio.Task[Any]) -> str:
    return "".join([frame.f_globals.get("__name__", "") for frame in task.get_stack(limit=1)]).partition(".")[0]
