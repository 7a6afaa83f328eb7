"""`current_job`, and the calls that a running task may forget to await."""

from __future__ import annotations

import inspect
import weakref
from collections.abc import Callable, Coroutine, Generator
from contextvars import ContextVar
from functools import cached_property, update_wrapper
from types import FunctionType, MethodType
from typing import Any, TypeAlias, TypeVar, cast

from msgspec.structs import astuple

from logmq.api.admin.queues import FoundParent
from logmq.api.arguments.values import Duration
from logmq.api.jobs.asynchronous import AsyncJob
from logmq.api.jobs.blocking import Job
from logmq.runtime.loops import running_loop
from logmq.wire.jobs import Outcome

F = TypeVar("F", bound=Callable[..., Coroutine[Any, Any, Any]])

AnyJob: TypeAlias = Job[bytes] | AsyncJob[bytes]


class TaskContext:
    """One run of a task's function."""

    def __init__(self, job: AnyJob) -> None:
        self.job = job
        self.unstarted_calls: dict[object, tuple[Coroutine[Any, Any, Any], str]] = {}
        """The coroutines of `must_be_awaited` that have not begun to run, each with what to say if it never does."""
        self.parents: list[FoundParent] | None = None
        """None until the task has asked for them."""

    def forgotten_call(self) -> str | None:
        """What to say if the function has dropped a call without awaiting it. Ask once, when it has returned."""
        if not self.unstarted_calls:
            return None
        unstarted = [
            (weakref.ref(coroutine), message)
            for coroutine, message in list(self.unstarted_calls.values())
            if inspect.getcoroutinestate(coroutine) == inspect.CORO_CREATED  # not one that was cancelled
        ]
        self.unstarted_calls.clear()  # a coroutine survives this if somebody else, such as an asyncio task, has it
        return next((message for reference, message in unstarted if reference() is None), None)

    @cached_property
    def visible_job(self) -> AnyJob:
        """What `current_job` returns."""
        return CurrentJob._of(self.job) if isinstance(self.job, AsyncJob) else self.job


task_context: ContextVar[TaskContext] = ContextVar("logmq.current_job")
foreign_job: ContextVar[AnyJob] = ContextVar("logmq.foreign_job")
"""The job of a task of another framework, which has no `TaskContext`."""


def current_job() -> CurrentJob:
    """Return the job of the running task, for its `attempt`, `set_progress`, `save_bookmark` and `is_cancelled`.

    `done`, `retry`, `reject`, `snooze` and `release` take effect when they are called. An async task can also await
    them, to wait until the broker has stored the outcome. It must await `save_bookmark`, except on other threads.

    Raises `RuntimeError` outside a task that a worker runs. To call such a task in a test, use `logmq.testing.FakeJob`.
    """
    if task_context.get(None) is None and (job := foreign_job.get(None)) is not None:
        return cast(CurrentJob, job)
    return cast(CurrentJob, current_context().visible_job)  # a `Job` has the same methods, which cannot be awaited


def current_context() -> TaskContext:
    """Raises: RuntimeError."""
    if (context := task_context.get(None)) is None:
        raise RuntimeError(
            "there is no current job: this code is not part of a task that a worker runs;"
            " in a test, call it within `with logmq.testing.FakeJob():`"
        )
    return context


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

    def save_bookmark(self, value: object, *, may_stop: bool = True) -> Any:
        """Store how far the job has come, and end the run if the worker is stopping. See `Job.save_bookmark`."""
        if running_loop() is not None:
            return _save_bookmark(self, value, may_stop=may_stop)
        return self._save_now(value, may_stop)  # as within `to_thread`, where nothing can be awaited

    def _save_now(self, value: object, may_stop: bool) -> Confirmation:
        with self._saving(value, may_stop) as ack:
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

    def __await__(self) -> Generator[Any, Any, None]:
        return self._coroutine.__await__()

    def send(self, value: Any) -> Any:
        """See `Coroutine.send`."""
        return self._coroutine.send(value)

    def throw(self, *error: Any) -> Any:
        """See `Coroutine.throw`."""
        return self._coroutine.throw(*error)

    def close(self) -> None:
        """See `Coroutine.close`."""
        self._coroutine.close()


def must_be_awaited(describe: Callable[[Any], str]) -> Callable[[F], F]:
    """Decorate an async method, so that a call that is dropped without being awaited fails the running task.

    `describe` gets the method's object, and says what was not done. Outside a task, only Python warns of such a call.
    """

    def decorate(method: F) -> F:
        return cast(F, _WatchedMethod(method, describe))

    return decorate


class _WatchedMethod:
    """It has the attributes by which `inspect` recognizes a coroutine function, since frameworks ask for that."""

    def __init__(self, method: Any, describe: Callable[[Any], str]) -> None:
        update_wrapper(self, method)
        self.__code__ = method.__code__
        self.__defaults__ = method.__defaults__
        self.__kwdefaults__ = method.__kwdefaults__
        self.__annotations__ = method.__annotations__
        self._method = method
        self._describe = describe

    @property  # type: ignore[misc]
    def __class__(self) -> type:
        """The `autospec` of `unittest.mock` binds `self` only for functions."""
        return FunctionType

    def __get__(self, owner: object, _: object = None) -> object:
        return self if owner is None else MethodType(self, owner)

    def __call__(self, owner: object, /, *args: object, **kwargs: object) -> Coroutine[Any, Any, Any]:
        if (context := task_context.get(None)) is None:
            return self._method(owner, *args, **kwargs)  # type: ignore[no-any-return]

        async def call() -> Any:
            context.unstarted_calls.pop(key, None)
            return await self._method(owner, *args, **kwargs)

        key = object()
        coroutine: Any = call()
        coroutine.__qualname__ = self._method.__qualname__  # for Python's own warning
        context.unstarted_calls[key] = coroutine, self._describe(owner)
        return cast(Coroutine[Any, Any, Any], coroutine)


_UNSAVED = "the bookmark was not saved; in an async task, write `await job.save_bookmark(...)`"
_save_bookmark = must_be_awaited(lambda _: _UNSAVED)(AsyncJob[bytes].save_bookmark)
