"""The object store of a backup: connecting to it, and giving up on it."""

import asyncio
from contextlib import suppress

from logmq.storage.local.backup.format import HISTORY, PACKS, RECENT, STATES, StoreUnusable
from logmq.storage.objects.connecting import directory_of, open_objects, probe
from logmq.storage.objects.contract import Objects, ServiceTimeout
from logmq.storage.objects.directory import DirectoryObjects, remove_unfinished
from logmq.storage.objects.retrying import RetryingObjects, is_last_attempt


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
    """Wrap a store so that its requests are retried a few times, and then raise StoreUnusable."""

    def on_failure(error: ServiceTimeout, attempt: int) -> None:
        if is_last_attempt(error, attempt):
            raise StoreUnusable(f"the object store cannot be used: {error}") from error

    return RetryingObjects(objects, on_failure)
