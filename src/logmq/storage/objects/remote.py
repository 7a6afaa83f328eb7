"""`Objects` in any store that obstore supports (`s3://`, `gs://`, `az://`), with the usual credentials.

A request times out when it makes no progress, not because it is large and the link is slow. A download shows its
progress. The client reports none for an upload, so that gets the time that earlier uploads suggest for its size.

A status of success proves nothing. A proxy may answer any request with a maintenance page, with status 200 or 206 and
an ETag, and the client takes that for a finished write, for data, or for an empty listing. So each needs evidence:

    write      its ETag is the MD5 of the object; otherwise the object is read back
    read       it has the same `_Appearance` as an answer that was the store's; otherwise a listing must agree with it
    listing    it ends within a page of results; otherwise listings must be shown to work, see listing.py
    delete     an object that was deleted can no longer be read

No write is conditional or has several parts.
"""

from __future__ import annotations

import asyncio
import atexit
import hashlib
import os
import sys
import time
from collections.abc import AsyncGenerator, AsyncIterator, Iterable, Sequence
from contextlib import aclosing, asynccontextmanager
from datetime import timedelta
from functools import partial
from traceback import walk_stack
from typing import TYPE_CHECKING, Any, NamedTuple

import obstore
from obstore.exceptions import BaseError
from obstore.store import ObjectStore, from_url

from logmq.errors import StartupError
from logmq.limits import KIB
from logmq.model import Octets
from logmq.runtime.clock import SYSTEM_CLOCK, monotonic
from logmq.storage.objects.connections import Connections, note_progress
from logmq.storage.objects.contract import ObjectMissing, ScannableObjects, ServiceRefused, ServiceTimeout, TakeNames
from logmq.storage.objects.credentials import check, without_credentials
from logmq.storage.objects.errors import (
    NOT_FROM_STORE,
    code_of,
    deleting,
    explain,
    failure_of,
    is_missing_object,
    is_not_found,
    is_past_end,
    is_unanswered,
    may_need_checksum,
)
from logmq.storage.objects.listing import Lister
from logmq.storage.objects.renewal import RenewedCredentials, agent_of
from logmq.storage.objects.variables import check_variables

if TYPE_CHECKING:
    from obstore import GetResult, ObjectMeta, PutResult
    from obstore.store import ClientConfig, RetryConfig

_STALL_S = 30.0
"""How long a request may go without progress."""
_CHUNK_SIZE = 64 * KIB
"""The bytes of a download that count as progress."""
_FIRST_RATE, _RATE_MIN = 32 * KIB, 1 * KIB
"""The bytes per second that an upload must reach before any was measured, and on the slowest link."""
_RATE_MARGIN = 8
"""An upload may be this many times slower than the last one, as it may have to share the link."""
_MEASURED_SIZE_MIN = 64 * KIB
"""The time of a smaller upload is latency."""
_BULK_COUNT_MAX = 1000
_SINGLE_DELETES_MAX = 8
_EXIT_WAIT_S = 2.0

_NO_TIMEOUT_S = 86_400.0
"""The client's own timeout is for the whole request, and cannot be turned off."""
_RETRIES: RetryConfig = {"max_retries": 2, "retry_timeout": timedelta(seconds=_STALL_S)}
"""Only a few, as callers retry for as long as it takes."""


def open_remote(url: str) -> ScannableObjects:
    """The store at an address, to which nothing is sent yet. Raises: StartupError."""
    check(url, os.environ)
    check_variables(url, os.environ)
    options: dict[str, Any] = {}
    if url.startswith(("s3://", "s3a://")) and (fetch := agent_of(os.environ)) is not None:
        options["credential_provider"] = RenewedCredentials(fetch, SYSTEM_CLOCK)

    try:
        return RemoteObjects(Connections(partial(_open, url, **options)))
    except (BaseError, ValueError) as error:
        raise StartupError(_why_not_opened(url, error)) from error


def _why_not_opened(url: str, error: Exception) -> str:
    source, _, reason = explain(error).rpartition(" error: ")
    if source and "URL" not in source:
        return f"the environment variables for {url} are incomplete or wrong: {reason}"
    return (
        f"{url!r} is not the address of an object store: write s3://bucket/path, gs://..., az://... or"
        f" file:///directory ({reason})"
    )


def _open(url: str, timeout_s: float = _NO_TIMEOUT_S, **options: Any) -> ObjectStore:
    client: ClientConfig = {"timeout": timedelta(seconds=timeout_s), "allow_http": True}
    store: ObjectStore = from_url(without_credentials(url), client_options=client, retry_config=_RETRIES, **options)
    return store


@atexit.register
def _wait_for_client_threads() -> None:
    """Let the client's threads return from delivering their last answers.

    They release the GIL while they wake the event loop. One that takes it back during shutdown aborts the process.
    """
    deadline_s = monotonic() + _EXIT_WAIT_S
    while _is_answer_being_delivered() and monotonic() < deadline_s:
        time.sleep(0.001)


def _is_answer_being_delivered() -> bool:
    """Whether native code is in a call that wakes an event loop."""
    stacks = [[frame for frame, _ in walk_stack(top)] for top in sys._current_frames().values()]
    return any(stack[-1].f_code.co_name == "call_soon_threadsafe" for stack in stacks)


@asynccontextmanager
async def _request(action: str, timeout_s: float) -> AsyncIterator[asyncio.Timeout]:
    """Limit the time of a request, and translate its errors. Raises: ServiceTimeout."""
    try:
        async with asyncio.timeout(timeout_s) as deadline:
            yield deadline
    except TimeoutError as error:
        raise ServiceTimeout(f"{action}: the object store does not answer (no answer in time)") from error
    except (BaseError, OSError) as error:
        raise failure_of(error, f"{action}: {explain(error)}") from error
    except Exception as error:
        if type(error).__name__ != "RustPanic":  # the class cannot be imported
            raise
        raise ServiceRefused(
            f"{action}: no request can be made from the endpoint and the credentials: check them for stray characters"
        ) from error


def _note_progress(deadline: asyncio.Timeout) -> None:
    note_progress()
    if not deadline.expired():
        deadline.reschedule(asyncio.get_running_loop().time() + _STALL_S)


class _Appearance(NamedTuple):
    """What a store's answers to reads have in common, and tells them from a web server's."""

    content_type: str | None
    etag_length: int


class _Range(NamedTuple):
    """The answer to a read."""

    data: bytes
    object_size: int
    etag: str
    appearance: _Appearance


def _bare(etag: str | None) -> str:
    """An ETag without the quotes and the mark of weakness, which differ between kinds of requests."""
    return (etag or "").removeprefix("W/").strip('"').lower()


def _md5(parts: Sequence[Octets]) -> str:
    # Joined first: a thread would have to wait for the GIL after each part.
    return hashlib.md5(b"".join(parts), usedforsecurity=False).hexdigest()


async def _body_of(response: GetResult, size: int, deadline: asyncio.Timeout) -> bytes:
    if size <= _CHUNK_SIZE:  # takes less processor time than a stream
        return bytes(await response.bytes_async())

    chunks = []
    async for chunk in response.stream(_CHUNK_SIZE):
        chunks.append(chunk)
        _note_progress(deadline)
    return b"".join(chunks)


class RemoteObjects:
    """A bucket, or a prefix in one."""

    def __init__(self, connections: Connections) -> None:
        self._connections = connections
        self._lister = Lister(connections)
        self._rate: float = _FIRST_RATE
        """The bytes per second below which an upload is taken to be stuck."""
        self._needs_checksums = False
        self._genuine: set[_Appearance] = set()
        """The appearances of answers that are known to have come from the store."""

    async def put(self, name: str, *parts: Octets) -> None:
        """Upload the parts as one object, allowing more time for a larger one. It is permanent once this returns."""
        size = sum(map(len, parts))
        await self._connections.run(partial(self._put, name, parts, size), size / self._rate)

    async def _put(self, name: str, parts: Sequence[Octets], size: int) -> None:
        if size <= _CHUNK_SIZE:
            etag = await self._upload(name, parts, size)
            md5 = _md5(parts)
        else:
            etag, md5 = await asyncio.gather(self._upload(name, parts, size), asyncio.to_thread(_md5, parts))

        if etag != md5 and not await self._has(name, b"".join(parts), etag):
            raise ServiceTimeout(f"writing {name}: it was confirmed, but cannot be read back: {NOT_FROM_STORE}")
        self._lister.note(name)

    async def _upload(self, name: str, parts: Sequence[Octets], size: int) -> str:
        """Returns the ETag. After a timeout the next attempt gets more time, as the link may have become slower."""
        loop = asyncio.get_running_loop()
        began_s = loop.time()
        try:
            async with _request(f"writing {name}", _STALL_S + size / self._rate):
                result = await self._send(name, parts)
        except ServiceTimeout as error:
            if isinstance(error.__cause__, TimeoutError):
                self._measure(size, loop.time() - began_s)
            raise
        self._measure(size, loop.time() - began_s)
        return _bare(result["e_tag"])

    async def _send(self, name: str, parts: Sequence[Octets]) -> PutResult:
        """Some stores refuse every checksum, so uploads get one only once the store has asked for that."""
        if not self._needs_checksums:
            try:
                return await obstore.put_async(self._connections.store, name, parts, use_multipart=False)
            except BaseError as error:
                if not may_need_checksum(error):
                    raise

        store = self._connections.with_options(checksum_algorithm="SHA256")
        result = await obstore.put_async(store, name, parts, use_multipart=False)
        self._needs_checksums = True
        return result

    def _measure(self, size: int, seconds: float) -> None:
        if size >= _MEASURED_SIZE_MIN and seconds > 0:
            self._rate = max(_RATE_MIN, size / seconds / _RATE_MARGIN)

    async def _has(self, name: str, data: bytes, etag: str) -> bool:
        """Whether the store has these bytes, whose write was answered with `etag`. Raises: ServiceTimeout."""
        async with _request(f"reading {name} back", _STALL_S) as deadline:
            try:
                found = await self._read(name, 0, _CHUNK_SIZE, deadline)
                if found.object_size != len(data):
                    return False
                # With another ETag, it may be an older object that begins alike, or the same one from a repeated write.
                if found.etag != etag and len(data) > _CHUNK_SIZE:
                    found = await self._read(name, 0, len(data), deadline)
            except (BaseError, OSError) as error:
                if is_past_end(error):
                    return not data and code_of(error) is not None
                if is_not_found(error):
                    return False
                raise
        return data.startswith(found.data)

    async def _read(self, name: str, start: int, size: int, deadline: asyncio.Timeout) -> _Range:
        """A range of an object, or of whatever answers in the store's place. Raises: the client's errors."""
        response = await obstore.get_async(self._connections.store, name, options={"range": (start, start + size)})
        meta = response.meta
        etag = _bare(meta["e_tag"])
        appearance = _Appearance(response.attributes.get("Content-Type"), len(etag))
        return _Range(await _body_of(response, size, deadline), meta["size"], etag, appearance)

    async def get(self, name: str, start: int, size: int) -> bytes:
        """Download a range of an object, which is shorter at the object's end.

        Raises: ObjectMissing, ServiceTimeout.
        """
        return await self._connections.run(partial(self._get, name, start, size))

    async def _get(self, name: str, start: int, size: int) -> bytes:
        async with _request(f"reading {name}", _STALL_S) as deadline:
            try:
                found = await self._read(name, start, size, deadline)
            except (BaseError, OSError) as error:
                if await self._is_missing(name, error, deadline):
                    raise ObjectMissing(name) from error
                if not is_past_end(error):
                    raise
                if code_of(error) is not None or await self._ends_by(name, start, deadline):
                    return b""
            else:
                if await self._is_genuine(name, found, deadline):
                    self._lister.note(name)
                    return found.data
        raise ServiceTimeout(f"reading {name}: {NOT_FROM_STORE}")

    async def _is_genuine(self, name: str, found: _Range, deadline: asyncio.Timeout) -> bool:
        """Whether the answer to a read is the store's. Usually it needs no request. Raises: as `_look_up`."""
        if found.appearance in self._genuine:
            return True

        listed = await self._look_up(name, deadline)
        if listed is None:
            if await self._is_unreadable(name):  # deleted just now
                raise ObjectMissing(name)
            return False
        if listed["size"] != found.object_size and _bare(listed["e_tag"]) != found.etag:
            return False
        self._genuine.add(found.appearance)
        return True

    async def _ends_by(self, name: str, position: int, deadline: asyncio.Timeout) -> bool:
        listed = await self._look_up(name, deadline)
        return listed is not None and listed["size"] <= position

    async def _is_missing(self, name: str, error: BaseException, deadline: asyncio.Timeout) -> bool:
        """Whether an error means that there is no such object. Raises: as `_look_up`.

        A proxy without a route answers 404 as well. Some stores send no error code either, so a listing decides then.
        """
        if is_missing_object(error):
            return True
        return is_not_found(error) and await self._look_up(name, deadline) is None

    async def _look_up(self, name: str, deadline: asyncio.Timeout) -> ObjectMeta | None:
        """What a listing says about an object. Raises: ServiceTimeout, and the client's errors."""
        async with aclosing(self._list(name.rpartition("/")[0], deadline)) as pages:
            async for page in pages:
                for listed in page:
                    if listed["path"] == name:
                        return listed
        return None

    async def names(self, prefix: str) -> list[str]:
        """The names of all objects that begin with `prefix`, each once."""
        found: list[str] = []
        await self.scan(prefix, found.extend)
        return list(dict.fromkeys(found))

    async def scan(self, prefix: str, take: TakeNames) -> None:
        """List the objects that begin with `prefix`, and call `take` with a page of names at a time."""
        await self._connections.run(partial(self._scan, prefix, take))

    async def _scan(self, prefix: str, take: TakeNames) -> None:
        async with _request(f"listing {prefix}", _STALL_S) as deadline:
            async for page in self._list(prefix.rstrip("/"), deadline):
                names = [one["path"] for one in page]
                # The client strips the slash from a folder marker, which then is not below the prefix.
                take([name for name in names if name.startswith(prefix) and "/." not in f"/{name}"])

    async def _list(self, directory: str, deadline: asyncio.Timeout) -> AsyncGenerator[Sequence[ObjectMeta]]:
        """Yield the pages of a directory's listing, whose requests have their own time limit, and pause `deadline`."""
        deadline.reschedule(None)
        try:
            async with aclosing(self._lister.pages(directory)) as pages:
                async for page in pages:
                    yield page
                    note_progress()
        finally:
            _note_progress(deadline)

    async def _is_unreadable(self, name: str) -> bool:
        """Whether reading an object fails, as it does for one that does not exist unless a web page is served instead.

        Raises: the client's error, if no whole answer has arrived.
        """
        try:
            await obstore.get_range_async(self._connections.store, name, start=0, length=1)
        except (BaseError, OSError) as error:
            if is_unanswered(error):
                raise
            return is_not_found(error) or code_of(error) is not None
        return False

    async def delete(self, names: Iterable[str]) -> None:
        """Delete objects from the store. Missing ones are no error."""
        await self._connections.run(partial(self._delete, list(names)))

    async def _delete(self, name_list: list[str]) -> None:
        async with _request(deleting(name_list), _STALL_S) as deadline:
            for start in range(0, len(name_list), _BULK_COUNT_MAX):
                some = name_list[start : start + _BULK_COUNT_MAX]
                try:
                    await obstore.delete_async(self._connections.store, some)
                except BaseError, OSError:  # the store has no bulk delete, or it ends at the first missing object
                    await self._delete_singly(some, deadline)
                else:
                    await self._check_deleted(some[-1])
                _note_progress(deadline)

    async def _delete_singly(self, names: list[str], deadline: asyncio.Timeout) -> None:
        for start in range(0, len(names), _SINGLE_DELETES_MAX):
            requests = [self._delete_one(name, deadline) for name in names[start : start + _SINGLE_DELETES_MAX]]
            for result in await asyncio.gather(*requests, return_exceptions=True):
                if result is not None:
                    raise result
            _note_progress(deadline)

    async def _delete_one(self, name: str, deadline: asyncio.Timeout) -> None:
        try:
            await obstore.delete_async(self._connections.without_bulk_delete, name)
        except (BaseError, OSError) as error:
            if not await self._is_missing(name, error, deadline):
                raise
        else:
            await self._check_deleted(name)

    async def _check_deleted(self, name: str) -> None:
        if not await self._is_unreadable(name):
            raise ServiceTimeout(f"deleting {name}: it was confirmed, but can still be read: {NOT_FROM_STORE}")
