"""The object store of a backup: connecting to it, and repeating the requests that fail."""

from __future__ import annotations

import asyncio
from collections.abc import Awaitable, Callable, Iterable
from contextlib import suppress
from typing import TypeVar

from logmq.model import Octets
from logmq.pacing import Backoff
from logmq.storage.local.backup.format import HISTORY, PACKS, RECENT, STATES, StoreUnusable
from logmq.storage.objects.connecting import directory_of, open_objects, probe
from logmq.storage.objects.contract import Objects, ServiceTimeout
from logmq.storage.objects.directory import DirectoryObjects, remove_unfinished
from logmq.storage.objects.errors import is_refusal

T = TypeVar("T")

RETRY_S = 0.1
_RETRY_MAX_S = 5.0
_ATTEMPTS_MAX = 10
"""For a command, or a start: with the pauses between them, about half a minute."""


def open_to_write(url: str, *, is_known: bool = False) -> Objects:
    """The store of a backup, to which nothing is sent yet. Raises: StartupError.

    A directory is private, as it will have the keys of passwords. One that `is_known` is never created again.
    """
    if (directory := directory_of(url)) is None:
        return open_objects(url)
    return DirectoryObjects(directory, is_private=True, is_marked=is_known)


async def prepare_to_write(objects: Objects, url: str) -> None:
    """Test a store, and remove what a crash has left in a directory. Raises: StartupError."""
    await probe(objects, url)
    if (directory := directory_of(url)) is not None:
        with suppress(OSError):  # the next start tries again
            for kind in (STATES, RECENT, HISTORY, PACKS):
                await asyncio.to_thread(remove_unfinished, directory / kind)


def giving_up(objects: Objects) -> Objects:
    """The same objects, with a few retries. After those, requests raise StoreUnusable."""

    def on_failure(error: ServiceTimeout, attempt: int) -> None:
        if attempt >= _ATTEMPTS_MAX or is_refusal(error):
            raise StoreUnusable(f"the object store cannot be used: {error}") from error

    return RetryingObjects(objects, on_failure)


class RetryingObjects:
    """`Objects` that repeat a request, with growing pauses, until it is answered."""

    def __init__(self, objects: Objects, on_failure: Callable[[ServiceTimeout, int], None]) -> None:
        """`on_failure` is called with each error and the number of the attempt. It may raise, to give up."""
        self._objects = objects
        self._on_failure = on_failure
        self.uploaded_size = self.request_count = self.failure_count = 0
        self.retrying_count = 0
        """Requests that have failed, and have no answer yet."""

    async def _ask(self, request: Callable[[], Awaitable[T]]) -> T:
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
        """See `Objects.put`. An attempt that arrives late does no harm, as it has the same bytes."""
        await self._ask(lambda: self._objects.put(name, *parts))
        self.uploaded_size += sum(map(len, parts))

    async def get(self, name: str, start: int, size: int) -> bytes:
        """See `Objects.get`."""
        return await self._ask(lambda: self._objects.get(name, start, size))

    async def names(self, prefix: str) -> list[str]:
        """See `Objects.names`."""
        return await self._ask(lambda: self._objects.names(prefix))

    async def delete(self, names: Iterable[str]) -> None:
        """See `Objects.delete`."""
        name_list = list(names)
        await self._ask(lambda: self._objects.delete(name_list))
