"""What surrounds the jobs of a worker: the program's `lifespan`, and the context variables of each job."""

import asyncio
import decimal
from collections.abc import AsyncIterator, Callable, Iterator
from contextlib import AbstractAsyncContextManager, AbstractContextManager, asynccontextmanager, contextmanager
from contextvars import Context, ContextVar, copy_context
from enum import Enum
from typing import Any

type Lifespan = Callable[[], AbstractContextManager[object] | AbstractAsyncContextManager[object]]
type Variables = dict[ContextVar[Any], Any]


class Kept(Enum):
    """What a job leaves to the next one on its thread."""

    NOTHING = "nothing"
    DECIMAL = "decimal"
    """`decimal` documents its settings as those of a thread, although it keeps them in a context variable."""
    EVERYTHING = "everything"


class JobContexts:
    """The contexts of the jobs that one thread runs, one after another."""

    def __init__(self, kept: Kept, variables: Variables) -> None:
        """The first job starts with the variables of the current context and with `variables`."""
        self._kept = kept
        self._base = copy_context()
        for variable, value in variables.items():
            self._base.run(variable.set, value)

    def run[T](self, job: Callable[[], T]) -> T:
        """Call a job in its context."""
        if self._kept is Kept.EVERYTHING:
            return self._base.run(job)
        context = self._base.copy()
        try:
            return context.run(job)
        finally:
            if self._kept is Kept.DECIMAL:
                self._base.run(decimal.setcontext, context.run(decimal.getcontext))


def adopt_variables(context: Context) -> None:
    """Set the variables of another context in the current one, after part of a job has run there."""
    for variable, value in context.items():
        variable.set(value)


@contextmanager
def living(lifespan: Lifespan) -> Iterator[Variables]:
    """Run a block within a blocking worker's `lifespan`. Yields the variables that this has set. Raises: TypeError."""
    before = copy_context()
    manager = lifespan()
    if not isinstance(manager, AbstractContextManager):
        raise _wrong_lifespan(manager, "@contextlib.contextmanager")
    with manager:
        yield _set_since(before)


@asynccontextmanager
async def living_async(lifespan: Lifespan) -> AsyncIterator[Variables]:
    """Run a block within an async worker's `lifespan`, which may be a blocking or an async context manager.

    Yields the context variables that the lifespan has set. Raises: TypeError.
    """
    before = copy_context()
    manager = lifespan()
    if isinstance(manager, AbstractAsyncContextManager):
        async with manager:
            yield _set_since(before)
    elif isinstance(manager, AbstractContextManager):
        with manager:
            yield _set_since(before)
    else:
        raise _wrong_lifespan(manager, "@contextlib.asynccontextmanager")


class LifespanTask:
    """Keeps a `lifespan` open between two calls. It begins and ends in one task, as task groups require."""

    def __init__(self, lifespan: Lifespan) -> None:
        self._lifespan = lifespan
        self._may_end = asyncio.Event()

    async def begin(self) -> Variables:
        """Run the set-up, and return the variables that it has set. Raises: what it raises."""
        begun: asyncio.Future[Variables] = asyncio.get_running_loop().create_future()
        self._task = asyncio.create_task(self._live(begun))
        either: list[asyncio.Future[Any]] = [begun, self._task]
        await asyncio.wait(either, return_when=asyncio.FIRST_COMPLETED)
        if not begun.done():
            await self._task
        return begun.result()

    async def end(self) -> None:
        """Run the tear-down, on the same event loop. Raises: what it raises."""
        self._may_end.set()
        await self._task

    async def _live(self, begun: asyncio.Future[Variables]) -> None:
        async with living_async(self._lifespan) as variables:
            begun.set_result(variables)
            await self._may_end.wait()


def _set_since(before: Context) -> Variables:
    return {name: value for name, value in copy_context().items() if name not in before or before[name] is not value}


def _wrong_lifespan(returned: object, decorator: str) -> TypeError:
    kind = type(returned).__name__
    return TypeError(f"lifespan must return a context manager, not {kind}; define it with {decorator}")
