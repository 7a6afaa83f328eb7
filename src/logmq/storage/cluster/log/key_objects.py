"""`KeyStorage` in the object store, under `keys/`. No lane refers to these objects, and garbage.py ignores them."""

import asyncio
from collections.abc import Awaitable, Callable, Collection, Iterator, Sequence
from contextlib import contextmanager, suppress

from logmq.limits import KIB
from logmq.model import Octets, TopicPartition
from logmq.storage.cluster.formats import Extent
from logmq.storage.cluster.log.lane import LaneLog
from logmq.storage.cluster.log.pages import Pages
from logmq.storage.cluster.log.partitions import Partitions
from logmq.storage.cluster.services.services import ObjectMissing, Objects, ServiceTimeout
from logmq.storage.key_storage import BatchPlace, CompactionMark, KeyStorageFailed, PositionOf

KEYS = "keys/"

_GAP_MAX = 4 * KIB
"""Batches with no more bytes than this between them are read with one request."""


class _Request:
    """A range of an extent, and where in the extent the batches are that it is read for."""

    def __init__(self, extent: Extent, start: int) -> None:
        self.extent = extent
        self.start = start
        self.end = start
        self.positions: dict[BatchPlace, int] = {}

    def is_near(self, extent: Extent, position: int) -> bool:
        return extent == self.extent and 0 <= position - self.end <= _GAP_MAX

    def add(self, place: BatchPlace, position: int) -> None:
        self.positions[place] = position
        self.end = position + place.size


class KeyObjects:
    """Makes each request once, since the index can do without any of them."""

    def __init__(
        self, partitions: Partitions, objects: Objects, pages: Pages, settle: Callable[[int], Awaitable[None]]
    ) -> None:
        """`settle` makes the compaction of the log with an id durable."""
        self._settle = settle
        self._partitions = partitions
        self._objects = objects
        self._pages = pages

    async def names(self, prefix: str = "") -> list[str]:
        """List the index files in the object store whose names begin with `prefix`."""
        with _translating_errors():
            names = await self._objects.names(_object_of(prefix))
        return [name.removeprefix(KEYS).replace("/", "-", 1) for name in names]

    async def read(self, name: str, position: int, size: int) -> bytes:
        """Download a range of an index file. The result is shorter, or empty, if the object is cut off or missing."""
        with _translating_errors(), suppress(ObjectMissing):
            return await self._objects.get(_object_of(name), position, size)
        return b""

    async def write(self, name: str, parts: Sequence[Octets]) -> None:
        """Upload an index file, once a failover can no longer bring back records that the file knows nothing of."""
        # First, or a failover could bring back records that the file knows nothing of.
        await self._settle(int(name.partition("-")[0]))
        with _translating_errors():
            await self._objects.put(_object_of(name), *parts)

    async def delete(self, names: Collection[str]) -> None:
        """Delete the objects of these index files. Missing ones are no error."""
        with _translating_errors():
            await self._objects.delete([_object_of(name) for name in names])

    def compaction_mark(self, partition: TopicPartition) -> CompactionMark | None:
        """How far a log is compacted, according to its lane; None if it never was."""
        state = self._log(partition).compacted
        return None if state is None else CompactionMark(state.next_offset, state.expiring_from, state.round_ms)

    async def extent_offsets(self, partition: TopicPartition, start: int, end: int) -> list[int]:
        """The first offsets of the log's extents that have any of the offsets `[start, end)`."""
        offsets = []
        async for entry in self._pages.walk(self._log(partition), start):
            if entry.first_offset >= end:
                break
            offsets.append(entry.first_offset)
        return offsets

    def read_batch_nowait(self, partition: TopicPartition, place: BatchPlace, position_of: PositionOf) -> bytes | None:
        """The bytes at a place, or None if their extent or its page is not in memory. The caller must verify them."""
        log = self._log(partition)
        if log.is_paged(place.offset) or (number := log.find(place.offset)) >= len(log.extents):
            return None
        extent = log.extents[number]
        origin = position_of(extent.first_offset)
        if origin is None or (cached := self._partitions.cache.get(extent)) is None:
            return None
        position = place.position_in(origin)
        return cached.data[position : position + place.size]

    async def read_batches(
        self, partition: TopicPartition, places: Sequence[BatchPlace], position_of: PositionOf
    ) -> dict[BatchPlace, bytes]:
        """The bytes at these ascending places, as far as they can be read. The caller must verify them.

        They come from the cache, or from the object store with one request for places that are near each other.
        """
        log = self._log(partition)
        found: dict[BatchPlace, bytes] = {}
        requests: list[_Request] = []
        for place in places:
            for extent in await self._pages.extents(log, place.offset):
                origin = position_of(extent.first_offset)
                if origin is None or (position := place.position_in(origin)) + place.size > extent.size:
                    continue
                if (cached := self._partitions.cache.get(extent)) is not None:
                    found[place] = cached.data[position : position + place.size]
                    continue
                if not requests or not requests[-1].is_near(extent, position):
                    requests.append(_Request(extent, position))
                requests[-1].add(place, position)

        for batches in await asyncio.gather(*map(self._fetch, requests)):
            found |= batches
        return found

    async def _fetch(self, request: _Request) -> dict[BatchPlace, bytes]:
        extent = request.extent
        start = request.start
        try:
            data = await self._objects.get(extent.object, extent.position + start, request.end - start)
        except ObjectMissing, ServiceTimeout:
            return {}  # an ordinary read retries, or reports it
        return {place: data[at - start : at - start + place.size] for place, at in request.positions.items()}

    def _log(self, partition: TopicPartition) -> LaneLog:
        return self._partitions.log(self._partitions.find(partition))


def _object_of(name: str) -> str:
    """Each log has a folder, so that its files can be listed alone."""
    return KEYS + name.replace("-", "/", 1)


@contextmanager
def _translating_errors() -> Iterator[None]:
    try:
        yield
    except ServiceTimeout as error:
        raise KeyStorageFailed(str(error)) from error
