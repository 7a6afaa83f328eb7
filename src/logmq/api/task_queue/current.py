"""The running task, and the calls that it may forget to await. Senders need this, so it imports nothing of workers."""

from __future__ import annotations

import inspect
import weakref
from collections.abc import Callable, Coroutine
from contextvars import ContextVar
from functools import update_wrapper
from types import FunctionType, MethodType
from typing import TYPE_CHECKING, Any, cast

if TYPE_CHECKING:
    from logmq.api.admin.queues import FoundParent
    from logmq.api.jobs.asynchronous import AsyncJob
    from logmq.api.jobs.blocking import Job


type AnyJob = Job[bytes] | AsyncJob[bytes]


class TaskContext:
    """One run of a task's function."""

    def __init__(self, job: AnyJob) -> None:
        self.job = job
        self.visible_job: AnyJob | None = None
        """What `current_job` returns; None until it is first called."""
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


task_context: ContextVar[TaskContext] = ContextVar("logmq.current_job")
foreign_job: ContextVar[AnyJob] = ContextVar("logmq.foreign_job")
"""The job of a task of another framework, which has no `TaskContext`."""


def current_context() -> TaskContext:
    """The context of the task that is running this code. Raises: RuntimeError, outside a task."""
    if (context := task_context.get(None)) is None:
        raise RuntimeError(
            "there is no current job: this code is not part of a task that a worker runs;"
            " in a test, call it within `with logmq.testing.FakeJob():`"
        )
    return context


def must_be_awaited[F: Callable[..., Coroutine[Any, Any, Any]]](describe: Callable[[Any], str]) -> Callable[[F], F]:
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
