"""Counts the requests that an object store charges for. Deletions are free."""

from collections.abc import Iterable

from logmq.model import Octets
from logmq.storage.cluster.services.services import Objects

_PAGE_COUNT = 1000
"""The names that one LIST request returns."""


class CountedObjects:
    """`Objects` that counts its requests, except those that the store's client repeats after an error."""

    def __init__(self, objects: Objects) -> None:
        self.counts = {"put": 0, "get": 0, "list": 0}
        self.downloaded_size = 0
        self._objects = objects

    async def put(self, name: str, *parts: Octets) -> None:
        """Count a request, and write the object."""
        self.counts["put"] += 1
        await self._objects.put(name, *parts)

    async def get(self, name: str, start: int, size: int) -> bytes:
        """Read a range of an object, and count the request and the downloaded bytes."""
        self.counts["get"] += 1
        data = await self._objects.get(name, start, size)
        self.downloaded_size += len(data)
        return data

    async def names(self, prefix: str) -> list[str]:
        """List the objects with this prefix, and count a request for each page of the listing."""
        self.counts["list"] += 1
        names = await self._objects.names(prefix)
        self.counts["list"] += len(names) // _PAGE_COUNT
        return names

    async def delete(self, names: Iterable[str]) -> None:
        """Delete objects without counting the request, which is free."""
        await self._objects.delete(names)
