"""Listing the objects of a remote store, without taking a proxy's web page for the answer.

The client parses any web page with status 200 as a last page without results. So a listing that ends within a page of
results is the store's, and needs no other request. One that is empty, or ends with a full page, counts only if:

    1. listings work: another one shows an object, or else the store has none of the objects that are known by name
    2. it has the same length before and after that check
    3. if it is empty, the object that was last seen in its directory can no longer be read

Behind many delete markers, a store sends one empty page after another, which the client does not show. So a listing has
no time limit, and each of its requests has one.

Nothing is written for this, so the store may be full or read-only.
"""

from __future__ import annotations

from collections.abc import AsyncGenerator, Sequence
from typing import TYPE_CHECKING

import obstore
from obstore.exceptions import BaseError

from logmq.storage.objects.connections import Connections
from logmq.storage.objects.contract import CLUSTER_MARK, FIRST_GENERATION, PROBES, ServiceTimeout
from logmq.storage.objects.errors import NOT_FROM_STORE, is_missing_object, is_not_found, is_past_end, is_unlistable

if TYPE_CHECKING:
    from obstore import ObjectMeta
    from obstore.store import ObjectStore

_PAGE_COUNT = 1000
"""A full page of a listing has this many names, or a multiple of it."""
_ROOT = ""
_REQUEST_TIMEOUT_S = 30.0


class Lister:
    """Lists a store, and remembers what it needs to check a doubtful listing."""

    def __init__(self, connections: Connections) -> None:
        self._connections = connections
        self._last_seen: dict[str, str] = {}
        """The name of the last object that was written, read or listed, by top-level directory."""
        self._last_listed = _ROOT
        """The last directory that had objects. Its first page is usually much shorter than that of the root."""

    def _client(self) -> ObjectStore:
        return self._connections.with_options(timeout_s=_REQUEST_TIMEOUT_S)

    def note(self, name: str) -> None:
        """Remember an object that the store has."""
        if not name.startswith(PROBES):  # these are deleted at once
            self._last_seen[name.partition("/")[0]] = name

    async def pages(self, directory: str) -> AsyncGenerator[Sequence[ObjectMeta]]:
        """All objects below a directory, some perhaps twice. Raises: ServiceTimeout, and the client's errors."""
        doubtful_count = None
        is_contradicted = False
        while True:
            count = 0
            async for page in obstore.list(self._client(), directory, chunk_size=_PAGE_COUNT):
                count += len(page)
                if page[-1]["size"]:  # an empty one may be a folder marker
                    self.note(page[-1]["path"])
                yield page

            if count % _PAGE_COUNT:
                self._last_listed = directory
                return
            if count == doubtful_count and not is_contradicted:
                return
            if count == doubtful_count or not await self._do_listings_work():
                raise ServiceTimeout(f"listing {directory}/: {NOT_FROM_STORE}")

            doubtful_count = count
            is_contradicted = count == 0 and await self._has_known_object(directory)

    async def _do_listings_work(self) -> bool:
        if await self._lists_an_object() or await self._is_store_empty():
            return True
        return await self._lists_an_object()  # another broker may just have written the first one

    async def _lists_an_object(self) -> bool:
        """Whether a listing shows any object. Only first pages are requested."""
        try:
            for directory in dict.fromkeys([self._last_listed, _ROOT]):
                async for _ in obstore.list(self._client(), directory, chunk_size=1):
                    return True
        except BaseError as error:
            if not is_unlistable(error):
                raise
            return True
        return False

    async def _is_store_empty(self) -> bool:
        """Whether the store has none of the objects that are known by name.

        A web server with only an index page answers 404 for each of them. So once an object has been seen, the store
        itself must say that they are missing.
        """
        needs_code = bool(self._last_seen)
        for name in dict.fromkeys([CLUSTER_MARK, FIRST_GENERATION, *self._last_seen.values()]):
            if await self._may_exist(name, needs_code=needs_code):
                return False
        return True

    async def _has_known_object(self, directory: str) -> bool:
        """Whether the object that was last seen below a directory is still there."""
        name = self._last_seen.get(directory.partition("/")[0], "")
        return name.startswith(f"{directory}/") and await self._may_exist(name, needs_code=False)

    async def _may_exist(self, name: str, *, needs_code: bool) -> bool:
        """False if a read gets status 404; with `needs_code`, only if that has the store's error code."""
        try:
            await obstore.get_range_async(self._client(), name, start=0, length=1)
        except (BaseError, OSError) as error:
            if is_not_found(error):
                return needs_code and not is_missing_object(error)
            if not is_past_end(error):
                raise
        return True
