"""Repeating the requests to an object store that fail, and deciding when to stop."""

import asyncio
from collections.abc import Awaitable, Callable, Iterable

from logmq.errors import StartupError
from logmq.model import Octets
from logmq.runtime.pacing import Backoff
from logmq.storage.objects.contract import Objects, ScannableObjects, ServiceRefused, ServiceTimeout, TakeNames

RETRY_S = 0.1
_RETRY_MAX_S = 5.0
_ATTEMPTS_MAX = 10
"""For a command, or a start: with the pauses between them, about half a minute."""


def is_last_attempt(error: ServiceTimeout, attempt: int, attempts_max: int = _ATTEMPTS_MAX) -> bool:
    """Whether a request that somebody is waiting for should fail now."""
    return attempt >= attempts_max or isinstance(error, ServiceRefused)


class RetryingObjects:
    """`Objects` that repeat a request, with growing pauses, until it is answered."""

    def __init__(self, objects: Objects, on_failure: Callable[[ServiceTimeout, int], None]) -> None:
        """`on_failure` is called with each error and the number of the attempt. It may raise, to give up."""
        self._objects = objects
        self._on_failure = on_failure
        self.uploaded_size = self.request_count = self.failure_count = 0
        self.retrying_count = 0
        """Requests that have failed, and have no answer yet."""

    async def _ask[T](self, request: Callable[[], Awaitable[T]]) -> T:
        attempt = 0
        backoff = Backoff(RETRY_S, _RETRY_MAX_S)
        try:
            while True:
                self.request_count += 1
                try:
                    return await request()
                except ServiceTimeout as error:
                    attempt += 1
                    self.failure_count += 1
                    self.retrying_count += attempt == 1
                    self._on_failure(error, attempt)
                await asyncio.sleep(backoff.next_pause_s())
        finally:
            self.retrying_count -= attempt > 0

    async def put(self, name: str, *parts: Octets) -> None:
        """Write an object, with retries. An attempt that arrives late does no harm, as it has the same bytes."""
        await self._ask(lambda: self._objects.put(name, *parts))
        self.uploaded_size += sum(map(len, parts))

    async def get(self, name: str, start: int, size: int) -> bytes:
        """Read a range of an object, with retries."""
        return await self._ask(lambda: self._objects.get(name, start, size))

    async def names(self, prefix: str) -> list[str]:
        """List the objects that begin with `prefix`, with retries."""
        return await self._ask(lambda: self._objects.names(prefix))

    async def delete(self, names: Iterable[str]) -> None:
        """Delete objects, with retries."""
        name_list = list(names)
        await self._ask(lambda: self._objects.delete(name_list))


class RequestAbandoned(StartupError):
    """A command has stopped retrying a request. Its cause is the last failure."""


class CommandObjects(RetryingObjects):
    """The objects of a command, which retries temporary failures for a while, and refusals not at all.

    Requests then raise RequestAbandoned. That is no ServiceTimeout, which code shared with brokers would retry forever.
    """

    def __init__(self, objects: ScannableObjects, url: str) -> None:
        super().__init__(objects, self._give_up)
        self._scan = objects.scan
        self._url = url

    def _give_up(self, error: ServiceTimeout, attempt: int) -> None:
        if is_last_attempt(error, attempt):
            raise RequestAbandoned(f"{self._url}: {error}") from error

    async def scan(self, prefix: str, take: TakeNames) -> None:
        """Call `take` with pages of the names that begin with `prefix`. A retry starts again at the beginning."""
        await self._ask(lambda: self._scan(prefix, take))
