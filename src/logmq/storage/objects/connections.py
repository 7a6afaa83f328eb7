"""The connections to an object store, which are replaced when they have died silently (runtime/liveness.py).

The client hides its sockets. So every verdict is a guess, and the only way to new connections is a new client.
"""

import asyncio
from collections.abc import Awaitable, Callable
from contextlib import suppress
from contextvars import ContextVar
from math import inf

import obstore
from obstore.exceptions import BaseError
from obstore.store import ObjectStore

from logmq.runtime.clock import monotonic
from logmq.runtime.liveness import Wait, Watchdog
from logmq.storage.objects.contract import CLUSTER_MARK
from logmq.storage.objects.errors import is_unanswered

_current_wait: ContextVar[Wait] = ContextVar("logmq wait for objects")


class _SilentError(Exception):
    """A request has no answer, although the store answers on a new connection."""


def note_progress() -> None:
    """Within `Connections.run`: a part of the answer has arrived."""
    if (wait := _current_wait.get(None)) is not None:
        wait.since_s = monotonic()


class Connections:
    """The current clients of one store. It is used by one event loop at a time."""

    def __init__(self, open_store: Callable[..., ObjectStore]) -> None:
        """`open_store` returns a new client, and takes its options. Raises: what that raises."""
        self._open_store = open_store
        self._watchdogs: dict[asyncio.AbstractEventLoop, Watchdog] = {}
        self._open()

    def _open(self) -> None:
        self.store = self.without_bulk_delete = self._open_store()
        with suppress(BaseError, ValueError):  # only the client for S3 has this option
            self.without_bulk_delete = self._open_store(disable_bulk_delete=True)
        self._others: dict[tuple[tuple[str, object], ...], ObjectStore] = {}

    def with_options(self, **options: object) -> ObjectStore:
        """A further client, which is opened at its first use. Raises: as `open_store`."""
        key = tuple(options.items())
        if key not in self._others:
            self._others[key] = self._open_store(**options)
        return self._others[key]

    async def run[T](self, operation: Callable[[], Awaitable[T]], upload_s: float = 0.0) -> T:
        """Run an operation, and once more if its connection seems dead. A long one thus ends despite wrong guesses.

        `upload_s` is how long its upload may take, which shows no progress.
        """
        with suppress(_SilentError):
            async with self._watchdog().watching(None, inf, _SilentError, hold_s=upload_s) as wait:
                _current_wait.set(wait)
                return await operation()
        return await operation()

    def _watchdog(self) -> Watchdog:
        loop = asyncio.get_running_loop()
        if loop not in self._watchdogs:
            self._watchdogs = {loop: Watchdog(self._probe, lambda _: self._open())}
        return self._watchdogs[loop]

    async def _probe(self, _: None) -> None:
        store = await asyncio.to_thread(self._open_store)  # it reads the system's certificates
        try:
            await obstore.get_range_async(store, CLUSTER_MARK, start=0, length=1)
        except (BaseError, OSError) as error:
            if is_unanswered(error):
                raise
