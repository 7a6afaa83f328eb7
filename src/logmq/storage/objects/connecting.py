"""Opening the object store at an address, and testing that it works."""

from contextlib import suppress
from importlib.util import find_spec
from pathlib import Path
from urllib.parse import unquote, urlsplit

from logmq.diagnostics.log_relay import logger
from logmq.errors import StartupError
from logmq.runtime.sources import uuid4
from logmq.storage.objects.contract import PROBES, ObjectMissing, Objects, ScannableObjects, ServiceTimeout
from logmq.storage.objects.directory import DirectoryObjects, has_objects
from logmq.storage.objects.retrying import RetryingObjects, is_last_attempt
from logmq.version import install_advice

_log = logger(__name__)

_PROBE = b"LogMQ looks whether it may write here"
_PROBE_ATTEMPTS_MAX = 3
"""Enough for a lost answer, and few enough that a wrong address is reported at once."""


async def connect(url: str, *, to_read: bool = False) -> ScannableObjects:
    """Open the store at an address, and `probe` it. Raises: StartupError."""
    objects = open_objects(url)
    await probe(objects, url, to_read=to_read)
    return objects


async def probe(objects: Objects, url: str, *, to_read: bool = False) -> None:
    """Test a store by writing, reading, listing and deleting an object.

    With `to_read` nothing is written: it is only tested whether the store can be listed.

    Raises: StartupError: the store does not work as it must.
    """
    name = PROBES + uuid4().hex
    objects = RetryingObjects(objects, _give_up_probing)
    try:
        if to_read:
            await objects.names(PROBES)
            return
        await objects.put(name, _PROBE)
        try:
            if await objects.get(name, 0, 1000) != _PROBE or await objects.names(PROBES) == []:
                raise StartupError(f"the object store at {url} did not return a test object that was just written")
        except StartupError, ServiceTimeout:
            with suppress(ServiceTimeout):  # a broker that waits to rejoin would leave one with each attempt
                await objects.delete([name])
            raise
        await objects.delete([name])
    except (ServiceTimeout, ObjectMissing) as error:
        raise StartupError(f"the object store at {url} cannot be used: {error}{_address_advice(url)}") from error


def _address_advice(url: str) -> str:
    """What to add to an error if the server's address seems to stand in the bucket's place."""
    parts = urlsplit(url)
    has_port = parts.netloc.rpartition(":")[2].isdigit() and ":" in parts.netloc
    if parts.scheme == "http" or has_port:
        return "; for an S3 server, write s3://bucket/path, and put the server's URL in AWS_ENDPOINT"
    return ""


def _give_up_probing(error: ServiceTimeout, attempt: int) -> None:
    if is_last_attempt(error, attempt, _PROBE_ATTEMPTS_MAX):
        raise error


def open_objects(url: str) -> ScannableObjects:
    """The store at an address, to which nothing is sent yet. Raises: StartupError."""
    if (directory := directory_of(url)) is not None:
        _check_slashes(url, directory)
        return DirectoryObjects(directory)
    if find_spec("obstore") is None:
        raise StartupError(f"{url} needs obstore: {install_advice('backup')}")
    from logmq.storage.objects.remote import open_remote  # noqa: PLC0415 - a directory needs no extra

    return open_remote(url)


def _check_slashes(url: str, directory: Path) -> None:
    """In `file://mnt/backup`, `mnt` is a host. Only objects that are in `/backup` excuse that. Raises: StartupError."""
    parts = urlsplit(url)
    if parts.netloc.lower() in {"", "localhost"}:
        return

    meant = f"file:///{parts.netloc}{parts.path}"
    if not has_objects(directory):
        raise StartupError(f"{url} lacks a slash, so {parts.netloc!r} would be the name of a host: write {meant}")
    used = directory.absolute()
    _log.warning(f"{url} means {used}, not {meant}; LogMQ's objects are there, so write {used.as_uri()}")


def directory_of(url: str) -> Path | None:
    """The directory of a `file://` address; None for any other."""
    parts = urlsplit(url)
    return Path(unquote(parts.path)) if parts.scheme == "file" else None
