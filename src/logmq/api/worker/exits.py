"""Keeps a job's `sys.exit` from ending a worker that `survives_exits`. A click command always calls that."""

import asyncio
import signal
import traceback
from collections.abc import Coroutine
from contextvars import ContextVar
from functools import partial
from typing import Any


def is_from_signal_handler(error: BaseException) -> bool:
    """Whether the program's own handler has raised an error. That may happen within any code on the main thread."""
    codes = set()
    for number in signal.valid_signals():
        handler = signal.getsignal(number)
        function = handler.func if isinstance(handler, partial) else handler
        codes.add(getattr(function, "__code__", None))
    return any(frame.f_code in codes for frame, _ in traceback.walk_tb(error.__traceback__))


def run_despite_exits[T](
    loop: asyncio.AbstractEventLoop, main: Coroutine[Any, Any, T], calling_job: ContextVar[object]
) -> T:
    """Run a coroutine on an idle event loop, which survives SystemExit in any asyncio task that a job has started.

    `asyncio.run` would end then. Here only that task fails.
    """
    tasks_of_jobs: set[asyncio.Task[Any]] = set()

    def new_task(loop: asyncio.AbstractEventLoop, coroutine: Any, **options: Any) -> asyncio.Task[Any]:
        task = asyncio.Task(coroutine, loop=loop, **options)
        if calling_job.get(None) is not None:
            tasks_of_jobs.add(task)
            task.add_done_callback(tasks_of_jobs.discard)
        return task

    def is_from_job(error: SystemExit) -> bool:
        errors = [task.exception() for task in tasks_of_jobs if task.done() and not task.cancelled()]
        return error in errors and not is_from_signal_handler(error)

    previous_factory = loop.get_task_factory()
    loop.set_task_factory(new_task)
    try:
        working = loop.create_task(main)
        while True:
            try:
                return loop.run_until_complete(working)
            except SystemExit as error:
                if not is_from_job(error):
                    raise
    finally:
        loop.set_task_factory(previous_factory)
