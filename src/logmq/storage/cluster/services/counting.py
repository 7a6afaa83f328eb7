"""Counts the requests that an object store charges for. Deletions are free."""

from __future__ import annotations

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
        """See `Objects.put`."""
        self.counts["put"] += 1
        await self._objects.put(name, *parts)

    async def get(self, name: str, start: int, size: int) -> bytes:
        """See `Objects.get`."""
        self.counts["get"] += 1
        data = await self._objects.get(name, start, size)
        self.downloaded_size += len(data)
        return data

    async def names(self, prefix: str) -> list[str]:
        """See `Objects.names`."""
        self.counts["list"] += 1
        names = await self._objects.names(prefix)
        self.counts["list"] += len(names) // _PAGE_COUNT
        return names

    async def delete(self, names: Iterable[str]) -> None:
        """See `Objects.delete`."""
        await self._objects.delete(names)
