"""`current_job`, and the job that it returns to an async task."""

from collections.abc import Coroutine, Generator
from functools import cached_property
from typing import Any, cast

from msgspec.structs import astuple

from logmq.api.arguments.values import Duration
from logmq.api.jobs.asynchronous import AsyncJob
from logmq.api.task_queue.current import AnyJob, current_context, foreign_job, must_be_awaited, task_context
from logmq.runtime.loops import running_loop
from logmq.wire.jobs import Outcome


def current_job() -> CurrentJob:
    """Return the job of the running task, for its `attempt`, `set_progress`, `save_bookmark` and `is_cancelled`.

    `done`, `retry`, `reject`, `snooze` and `release` take effect when they are called. An async task can also await
    them, to wait until the broker has stored the outcome. It must await `save_bookmark`, except on other threads.

    Raises `RuntimeError` outside a task that a worker runs. To call such a task in a test, use `logmq.testing.FakeJob`.
    """
    if task_context.get(None) is None and (job := foreign_job.get(None)) is not None:
        return cast(CurrentJob, job)

    context = current_context()
    if context.visible_job is None:
        context.visible_job = CurrentJob._of(context.job) if isinstance(context.job, AsyncJob) else context.job
    return cast(CurrentJob, context.visible_job)  # a `Job` has the same methods, which cannot be awaited


class CurrentJob(AsyncJob[bytes], eq=False):
    """The job that `current_job()` returns. A call decides its outcome, so a missing `await` cannot lose that."""

    _original: Any = None

    @classmethod
    def _of(cls, job: AnyJob) -> CurrentJob:
        """Another view of the same attempt."""
        return cls(*astuple(job), _original=job)  # type: ignore[misc]

    def __del__(self) -> None:
        """The attempt ends with the original job, not with this view."""

    def done(self, *, wait: bool = True) -> Any:
        """Finish the job."""
        return Confirmation(self, self._decide(Outcome.DONE, wait))

    def retry(self, delay: Duration | None = None, reason: str | BaseException = "", *, wait: bool = True) -> Any:
        """Report that this attempt has failed. The next one starts after `delay`, by default after the back-off."""
        return Confirmation(self, self._decide(Outcome.RETRY, wait, delay, reason))

    def reject(self, reason: str | BaseException = "", *, wait: bool = True) -> Any:
        """Fail the job at once, because it can never succeed."""
        return Confirmation(self, self._decide(Outcome.REJECT, wait, None, reason))

    def snooze(self, delay: Duration, *, wait: bool = True) -> Any:
        """Put the job back for `delay`, without using an attempt."""
        return Confirmation(self, self._snooze(delay, wait))

    def release(self, *, wait: bool = True) -> Any:
        """Give back a job that has not been started."""
        return Confirmation(self, self._decide(Outcome.RETURN, wait))

    def save_bookmark(self, value: object, *, may_stop: bool = True, unrelated_transaction: bool = False) -> Any:
        """Store how far the job has come, and end the run if the worker is stopping. See `Job.save_bookmark`."""
        if running_loop() is not None:
            return _save_bookmark(self, value, may_stop=may_stop, unrelated_transaction=unrelated_transaction)
        # As within `to_thread`, where nothing can be awaited.
        return self._save_now(value, may_stop, unrelated_transaction)

    def _save_now(self, value: object, may_stop: bool, unrelated_transaction: bool) -> Confirmation:
        with self._saving(value, may_stop, self._has_uncommitted_work(unrelated_transaction)) as ack:
            self._handle.save(self._attempt, ack)
        return Confirmation(self, is_wanted=False)

    async def _confirm(self) -> None:
        await self._original._confirm()


class Confirmation(Coroutine[Any, Any, None]):
    """A coroutine that waits for the broker to store an outcome. Python does not warn if it is never awaited."""

    def __init__(self, job: CurrentJob, is_wanted: bool) -> None:
        self._job = job
        self._is_wanted = is_wanted
        job._attempt.set_awaited(False)  # until it is, a refusal is logged

    @cached_property
    def _coroutine(self) -> Coroutine[Any, Any, None]:
        return self._wait()

    async def _wait(self) -> None:
        if self._is_wanted:
            self._job._attempt.set_awaited(True)
            await self._job._confirm()

    def __await__(self) -> Generator[Any, Any]:
        return self._coroutine.__await__()

    def send(self, value: Any) -> Any:
        """Resume the wrapped coroutine with a value, as `await` and asyncio's tasks do."""
        return self._coroutine.send(value)

    def throw(self, *error: Any) -> Any:
        """Raise an exception inside the wrapped coroutine."""
        return self._coroutine.throw(*error)

    def close(self) -> None:
        """Close the wrapped coroutine."""
        self._coroutine.close()


_UNSAVED = "the bookmark was not saved; in an async task, write `await job.save_bookmark(...)`"
_save_bookmark = must_be_awaited(lambda _: _UNSAVED)(AsyncJob[bytes].save_bookmark)
