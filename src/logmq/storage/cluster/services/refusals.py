"""Makes the refusals of the object store known. The code that meets one keeps retrying, as somebody may fix it."""

import asyncio
from collections.abc import AsyncIterator, Iterable, Iterator, Sequence
from contextlib import asynccontextmanager, contextmanager
from typing import NamedTuple

from logmq.diagnostics.log_relay import logger
from logmq.diagnostics.problems import ProblemKind, Problems
from logmq.errors import StartupError
from logmq.model import Octets
from logmq.storage.cluster.services.services import OBJECT_STORE, Objects, ServiceRefused
from logmq.storage.objects.contract import StoreFull

_log = logger(__name__)

DATABASE_FULL = "full"
"""The subject of that problem, which is one and the same whichever request meets it."""
_FORGET_S = 300.0
"""A refusal that is not repeated for this long is over: the request is no longer needed, or is another broker's."""
_FORGET_FULL_S = 10.0
"""How long a full database's refusal counts. Writes that wait are repeated sooner, and a refused probe never is."""


class _Refusal(NamedTuple):
    name: str
    """The object that was refused last."""
    expiry: asyncio.TimerHandle


class WatchedObjects:
    """`Objects` that report a problem for each kind of request and of object that the store refuses."""

    def __init__(self, objects: Objects, problems: Problems, store_name: str = OBJECT_STORE) -> None:
        self._store_name = store_name
        self.problems = problems
        self._objects = objects
        self._refusals: dict[str, _Refusal] = {}
        self._interruption: asyncio.Timeout | None = None
        self._cause: ServiceRefused | None = None

    @asynccontextmanager
    async def failing_on_refusal(self) -> AsyncIterator[None]:
        """Interrupt the block when any task's read, write or listing is refused. Raises: StartupError."""
        self._cause = None
        try:
            async with asyncio.timeout(None) as self._interruption:
                yield
        except TimeoutError:
            if self._cause is None:
                raise
            raise StartupError(str(self._cause)) from self._cause
        finally:
            self._interruption = None

    async def put(self, name: str, *parts: Octets) -> None:
        """Write an object, and make it known if the store refuses that."""
        with self._watching("put", [name]):
            await self._objects.put(name, *parts)

    async def get(self, name: str, start: int, size: int) -> bytes:
        """Read a range of an object, and make it known if the store refuses that."""
        with self._watching("get", [name]):
            return await self._objects.get(name, start, size)

    async def names(self, prefix: str) -> list[str]:
        """List the objects with this prefix, and make it known if the store refuses that."""
        with self._watching("list", [prefix]):
            return await self._objects.names(prefix)

    async def delete(self, names: Iterable[str]) -> None:
        """Delete objects, and report a problem if the store denies deletions."""
        if name_list := list(names):
            with self._watching("delete", name_list, ProblemKind.DELETES_DENIED):
                await self._objects.delete(name_list)

    @contextmanager
    def _watching(
        self, request: str, names: Sequence[str], kind: ProblemKind = ProblemKind.OBJECT_STORE
    ) -> Iterator[None]:
        subject = f"{request} {names[0].partition('/')[0]}"
        try:
            yield
        except ServiceRefused as error:
            self._report(kind, subject, names[0], error)
            if kind is not ProblemKind.DELETES_DENIED:
                self._interrupt(error)
            raise
        if subject in self._refusals and self._refusals[subject].name in names:
            self._clear(kind, subject)

    def _report(self, kind: ProblemKind, subject: str, name: str, error: ServiceRefused) -> None:
        is_database_full = isinstance(error, StoreFull) and self._store_name != OBJECT_STORE
        what = f"{self._store_name} refuses a request"
        if is_database_full:
            what = f"{self._store_name} is full"
        elif kind is ProblemKind.DELETES_DENIED:
            what = f"{self._store_name} denies deletes, so it keeps growing"
        elif isinstance(error, StoreFull):
            what = f"{self._store_name} is full (logmq cluster gc --delete-topic frees space)"
        if subject in self._refusals:
            self._refusals[subject].expiry.cancel()
        else:
            _log.error(what, extra={"reason": str(error)})

        forget_s = _FORGET_FULL_S if is_database_full else _FORGET_S
        expiry = asyncio.get_running_loop().call_later(forget_s, self._clear, kind, subject)
        self._refusals[subject] = _Refusal(name, expiry)
        if is_database_full:
            self.problems.report(
                ProblemKind.DATABASE, str(error), DATABASE_FULL, lasts=lambda: subject in self._refusals
            )
        else:
            self.problems.report(kind, f"{what}: {error}", subject)

    def _clear(self, kind: ProblemKind, subject: str) -> None:
        self._refusals.pop(subject).expiry.cancel()
        self.problems.clear(kind, subject)

    def _interrupt(self, error: ServiceRefused) -> None:
        if self._interruption is not None and self._cause is None:
            self._cause = error
            self._interruption.reschedule(asyncio.get_running_loop().time())
