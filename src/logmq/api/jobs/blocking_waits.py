"""Ends the wait of an async job that blocks its worker's event loop until another job has ended.

Such a wait works if a thread or another worker runs the other job. But while it lasts, the loop can neither cancel the
waiting job nor run the other one. So the client's own loop, where the wait runs, watches for both cases.
"""

import asyncio
from collections.abc import Callable, Coroutine, Iterator, Sequence
from contextlib import contextmanager
from contextvars import ContextVar
from functools import partial
from typing import Any, Protocol

from logmq.api.job_reports import JobInfo
from logmq.api.jobs.attempt import Attempt

_CHECK_S = 0.2

type Wait = Coroutine[Any, Any, JobInfo[bytes]]


class JobLoop(Protocol):
    """The event loop on which a worker runs its async jobs."""

    def calling_job(self) -> Attempt | None:
        """The job whose code is calling this on the loop; None on other threads."""

    def is_cancellation_due(self, attempt: Attempt) -> bool:
        """Whether the loop will cancel a job as soon as it can. For any thread."""

    def note_cancelled(self, attempt: Attempt) -> None:
        """Note that the current asyncio task is getting `CancelledError` ahead of that."""

    def has_job(self, uuid: str) -> bool:
        """Whether a job needs the loop in order to end. For any thread."""


job_loop: ContextVar[JobLoop] = ContextVar("logmq.job_loop")


class _Cancelled(Exception):
    """Carries a cancellation from the client's loop to the caller's thread."""


@contextmanager
def blocking_wait(uuids: Sequence[str] = ()) -> Iterator[Callable[[Wait], Wait]]:
    """A block in which the caller waits for a job. It yields the function in which to wrap the waiting coroutine.

    `uuids` are those of the jobs without which the wait never ends. The coroutine may add to them.

    Raises: asyncio.CancelledError; RuntimeError for a deadlock.
    """
    loop = job_loop.get(None)
    if loop is None or (attempt := loop.calling_job()) is None:
        yield lambda wait: wait
        return
    try:
        yield partial(_watched, loop, attempt, uuids)
    except _Cancelled:
        loop.note_cancelled(attempt)
        raise asyncio.CancelledError from None


async def _watched(loop: JobLoop, attempt: Attempt, uuids: Sequence[str], wait: Wait) -> JobInfo[bytes]:
    waiting = asyncio.create_task(wait)
    try:
        while True:
            await asyncio.wait([waiting], timeout=_CHECK_S)
            if waiting.done():
                return waiting.result()
            if loop.is_cancellation_due(attempt):
                raise _Cancelled
            if any(map(loop.has_job, uuids)):
                raise RuntimeError(
                    "deadlock: result() blocks the event loop that has to run the job that it waits for;"
                    " in an async task, write `job = await task.aenqueue(...)` and `await job.result()`"
                )
    finally:
        waiting.cancel()
