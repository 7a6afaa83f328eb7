"""The threads behind `asyncio.to_thread` in an asynchronous worker.

Cancelling a task does not end the call that it waits for. In asyncio's own pool, the calls of abandoned jobs would use
up all threads, and delay the program's exit. So the loop gets a pool that knows which calls are those of a job.

A pool that the program has chosen is kept. There is no public way to see a loop's pool or its settings, so this module
uses private names. If a later Python lacks them, every pool is kept, and `test_bad_jobs.py` fails.
"""

import asyncio
import gc
import os
import sys
import threading
from collections.abc import Callable
from concurrent import futures
from concurrent.futures import Future, ThreadPoolExecutor
from contextvars import ContextVar
from typing import Any

from logmq.runtime.threads import ThreadPool

_THREAD_COUNT_MAX = min(32, (os.cpu_count() or 1) + 4)
"""As in asyncio's own pool."""

calling_job: ContextVar[object] = ContextVar("logmq job")
"""Identifies the job to which the current task belongs."""


class DefaultPool(ThreadPoolExecutor):
    """Runs the calls of jobs on daemon threads, and all others as usual."""

    def __init__(self) -> None:
        super().__init__(thread_name_prefix="asyncio")
        self._job_threads = ThreadPool(_THREAD_COUNT_MAX, "asyncio-job")
        self._job_calls: dict[Future[Any], object] = {}
        """The unfinished calls for which the program has to wait, each with its job."""

    def submit[**P, T](self, function: Callable[P, T], /, *arguments: P.args, **keywords: P.kwargs) -> Future[T]:
        """Start a call. The event loop calls this in the context of the task that waits for it."""
        if (job := calling_job.get(None)) is None:
            return super().submit(function, *arguments, **keywords)
        call = self._job_threads.submit(function, *arguments, **keywords)
        self._track(call, job)
        return call

    def _track(self, call: Future[Any], job: object) -> None:
        self._job_calls[call] = job
        call.add_done_callback(lambda _: self._job_calls.pop(call, None))

    def abandon(self, job: object) -> list[Future[Any]]:
        """Wait no longer for the calls of a job, and return those calls. Later calls get new threads in their place."""
        calls = [call for call, caller in self._job_calls.copy().items() if caller is job]
        for call in calls:
            self._job_calls.pop(call, None)
        if any(call.running() for call in calls):
            self._job_threads.shutdown(wait=False)
            self._job_threads = ThreadPool(_THREAD_COUNT_MAX, "asyncio-job")
        return calls

    def shutdown(self, wait: bool = True, *, cancel_futures: bool = False) -> None:
        """Accept no more calls. The program's exit waits for all that have not been abandoned."""
        self._job_threads.shutdown(wait=False, cancel_futures=cancel_futures)
        super().shutdown(wait, cancel_futures=cancel_futures)
        calls = list(self._job_calls)
        if wait:
            futures.wait(calls)
        elif calls:
            threading.Thread(target=futures.wait, args=(calls,), daemon=False).start()


def default_pool() -> DefaultPool | None:
    """Give the running loop such a pool, and return it. None if the program has chosen a pool of its own."""
    loop = asyncio.get_running_loop()
    try:
        current, own_prefix = _pool_of(loop)
        if isinstance(current, DefaultPool):
            return current
        if current is not None and _settings(current) != _settings(ThreadPoolExecutor(thread_name_prefix=own_prefix)):
            return None
    except AttributeError:  # an unknown kind of loop or pool
        return None

    pool = DefaultPool()
    loop.set_default_executor(pool)
    return pool


def _pool_of(loop: Any) -> tuple[futures.Executor | None, str]:
    """A loop's pool, if it has one yet, and what it would call the threads of its own. Raises: AttributeError."""
    if isinstance(loop, getattr(sys.modules.get("uvloop"), "Loop", ())):  # its attributes are fields in C
        pools = (one for one in gc.get_referents(loop) if isinstance(one, futures.Executor))
        return next(pools, None), "uvloop"
    return loop._default_executor, "asyncio"


def _settings(pool: Any) -> tuple[object, ...]:
    """All that a program can choose about a pool. Raises: AttributeError."""
    initializer = pool._create_worker_context().initializer
    return type(pool), pool._max_workers, pool._thread_name_prefix, initializer
