"""Calls of `RecordStore.append` until they have their results, the same for every engine."""

import asyncio
from collections.abc import Callable, Generator, Sequence
from typing import Any

from logmq.diagnostics.log_relay import logger
from logmq.errors import LogMQError
from logmq.runtime.background import shielded
from logmq.storage.engine import Append, Appended, AppendResult, RecordStore
from logmq.storage.waiters import set_outcome

_log = logger(__name__)


class AppendCall:
    """One call of `RecordStore.append`; `results` is complete once its commit is written."""

    __slots__ = ("appends", "atomic", "refusals", "results")

    def __init__(self, appends: Sequence[Append], atomic: bool = False) -> None:
        self.appends = appends
        self.atomic = atomic
        self.results: list[AppendResult] = []
        self.refusals: Sequence[LogMQError | None] | None = None
        """For each append, the error that it gets instead of being stored, unless it repeats one that is."""


class PendingCall(AppendCall):
    """A call with a caller that waits for it: an `Appending`. Belongs to the loop's thread, except for `results`."""

    __slots__ = ("_callbacks", "_done", "size")

    def __init__(self, appends: Sequence[Append], size: int, *, atomic: bool) -> None:
        """Begin a call whose appends have `size` bytes in all, and no results yet."""
        self.appends = appends
        self.atomic = atomic
        self.results = []
        self.refusals = None
        self.size = size
        self._done = False
        self._callbacks: tuple[Callable[[Any], object], ...] = ()

    def done(self) -> bool:
        """Whether the results of the appends have arrived."""
        return self._done

    def result(self) -> list[AppendResult]:
        """One result for each append, in their order. Call this only when `done` is true."""
        assert self._done
        return self.results

    def add_done_callback(self, callback: Callable[[Any], object], /) -> None:
        """Call `callback(self)` when the results arrive, or at once if they have."""
        if self._done:
            callback(self)
        else:
            self._callbacks += (callback,)

    def complete(self, results: list[AppendResult]) -> None:
        """Store the results and run the callbacks."""
        self.results = results
        self._done = True
        for callback in self._callbacks:
            try:
                callback(self)
            except Exception:  # one caller's bug must not keep others from their results
                _log.exception("an append's callback failed")

    def __await__(self) -> Generator[Any, None, list[AppendResult]]:
        if not self._done:
            future: asyncio.Future[None] = asyncio.get_running_loop().create_future()
            self.add_done_callback(lambda _: set_outcome(future, None, None))
            yield from future
        return self.results


async def wait_for_capacity(store: RecordStore) -> None:
    """Apply backpressure: wait while the queue for the disk is full."""
    while (drained := store.backpressure()) is not None:
        await shielded(drained)


def all_stored(results: Sequence[AppendResult]) -> list[Appended]:
    """The places of appends. Raises: LogMQError: one was not stored."""
    places = []
    for result in results:
        if isinstance(result, LogMQError):
            raise result
        places.append(result)
    return places
