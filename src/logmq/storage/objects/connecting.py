"""Opening the object store at an address, and testing that it works."""

from __future__ import annotations

from contextlib import suppress
from importlib.util import find_spec
from pathlib import Path
from urllib.parse import unquote, urlsplit
from uuid import uuid4

from logmq.errors import StartupError
from logmq.storage.objects.contract import ObjectMissing, Objects, ServiceTimeout
from logmq.storage.objects.directory import DirectoryObjects

_PROBE = b"LogMQ looks whether it may write here"


async def connect(url: str, *, to_read: bool = False) -> Objects:
    """Open the store at an address, and `probe` it. Raises: StartupError."""
    objects = open_objects(url)
    await probe(objects, url, to_read=to_read)
    return objects


async def probe(objects: Objects, url: str, *, to_read: bool = False) -> None:
    """Test a store by writing, reading, listing and deleting an object.

    With `to_read` nothing is written: it is only tested whether the store can be listed.

    Raises: StartupError: the store does not work as it must.
    """
    name = f"probe/{uuid4().hex}"
    try:
        if to_read:
            await objects.names("probe/")
            return
        await objects.put(name, _PROBE)
        try:
            if await objects.get(name, 0, 1000) != _PROBE or await objects.names("probe/") == []:
                raise StartupError(f"the object store at {url} did not return a test object that was just written")
        except (StartupError, ServiceTimeout):
            with suppress(ServiceTimeout):  # a broker that waits to rejoin would leave one with each attempt
                await objects.delete([name])
            raise
        await objects.delete([name])
    except (ServiceTimeout, ObjectMissing) as error:
        raise StartupError(f"the object store at {url} cannot be used: {error}") from error


def open_objects(url: str) -> Objects:
    """The store at an address, to which nothing is sent yet. Raises: StartupError."""
    if (directory := directory_of(url)) is not None:
        return DirectoryObjects(directory)
    if find_spec("obstore") is None:
        raise StartupError(f"{url} needs obstore: install LogMQ with its extra, as in pip install '.[backup]'")
    from logmq.storage.objects.remote import open_remote  # noqa: PLC0415 - a directory needs no extra

    return open_remote(url)


def directory_of(url: str) -> Path | None:
    """The directory of a `file://` address; None for any other."""
    parts = urlsplit(url)
    return Path(unquote(parts.path)) if parts.scheme == "file" else None
