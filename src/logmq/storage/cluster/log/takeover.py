"""How a broker becomes the leader of lanes: a transaction writes its name into their heads, then it reads the lanes.

From that transaction on no commit of the former leader can succeed, whatever its clock or lease says, as each commit
compares the heads' revisions. Everything that it committed before is in the chain that is read then. It makes no
difference who wrote the name: this broker after the former leader died, or the former leader as it handed the lane
over.
"""

import asyncio
from collections.abc import Collection, Mapping
from functools import partial

from logmq.records.checksum import crc32c
from logmq.storage.cluster.formats import (
    BROKERS,
    MOVED,
    PREFIX_SIZE,
    WAL,
    Head,
    LanesCheckpoint,
    MalformedObject,
    Section,
    decode_checkpoint,
    decode_head,
    decode_header,
    decode_snapshot,
    encode_head,
    head_key,
    header_size,
    successor,
)
from logmq.storage.cluster.log.buffers import Buffers
from logmq.storage.cluster.log.cache import ExtentCache
from logmq.storage.cluster.log.lane import Lane, LaneLog, lane_from
from logmq.storage.cluster.metadata.leadership import Leadership
from logmq.storage.cluster.services.services import (
    TRANSACTION_SIZE_MAX,
    ObjectMissing,
    Objects,
    StoredValue,
    until_answered,
)

_RETRY_S = 0.2
_FIRST_READ = 64 * 1024
_PREFETCH = 128
"""How many objects are read ahead, at most, while following a lane's commits backwards."""
_PREFETCH_PER_COMMIT = 4
"""And how many for each commit that is still to be found."""


async def take(leadership: Leadership, to_take: Mapping[int, StoredValue | None]) -> dict[int, StoredValue]:
    """Write this broker's name into heads; returns the new heads, or none if any of them has changed from `to_take`.

    If the lanes had very many leaders, only as many lanes are taken as fit into a transaction.

    Nothing is ever taken from a broker whose key exists. Raises: OutcomeUnknown: if it succeeded, the heads name this
    broker at the next poll.
    """
    found = {lane: None if stored is None else decode_head(stored.value) for lane, stored in to_take.items()}
    while len(found) + len({head.owner for head in found.values() if head is not None}) >= TRANSACTION_SIZE_MAX:
        found.popitem()
    heads = {lane: successor(head, leadership.incarnation) for lane, head in found.items()}
    expected = {head_key(lane): 0 if (stored := to_take[lane]) is None else stored.revision for lane in found}
    expected |= {BROKERS + head.owner: 0 for head in found.values() if head is not None}
    puts = {head_key(lane): encode_head(head) for lane, head in heads.items()}
    revision = await leadership.kv.commit(expected | leadership.alive, puts | {MOVED: b""})
    return {} if revision is None else {lane: StoredValue(puts[head_key(lane)], revision) for lane in found}


async def load(objects: Objects, heads: Mapping[int, Head], cache: ExtentCache | None = None) -> dict[int, Lane]:
    """Read lanes, given by their heads. Records that arrive with the headers of small commits go into `cache`.

    Raises: MalformedObject, ObjectMissing: the object store has lost or changed what was committed.
    """
    checkpoints, headers = CheckpointReader(objects), _Headers(objects)
    names = sorted({head.checkpoint for head in heads.values() if head.checkpoint is not None})
    await asyncio.gather(*(checkpoints.header(name) for name in names))
    lanes = await asyncio.gather(*(checkpoints.lane(lane, head.checkpoint) for lane, head in heads.items()))
    await asyncio.gather(*(_follow(headers, heads[lane.id], lane) for lane in lanes))
    if cache is not None:
        for lane in lanes:
            _cache_records(lane, headers.starts, cache)
            await asyncio.sleep(0)  # let other tasks run after each lane
    return {lane.id: lane for lane in lanes}


def _cache_records(lane: Lane, starts: Mapping[str, bytes], cache: ExtentCache) -> None:
    """Cache the extents within the first bytes of their objects. Loading a table would need a request for each."""
    for log in lane.logs.values():
        for extent in log.unsettled_extents():
            data = starts.get(extent.object, b"")[extent.position : extent.position + extent.size]
            if data and len(data) == extent.size and crc32c(data) == extent.crc:
                cache.put(extent, Buffers([data]))


async def _follow(headers: _Headers, head: Head, lane: Lane) -> None:
    """Apply the commits since a lane's checkpoint."""
    chain: list[tuple[Section, str, int]] = []
    name, number = head.object, head.commit_number
    while number > lane.commit_number:
        if name is None:
            raise MalformedObject(f"no object is named for commit {number} of lane {lane.id}")
        sections, body = await headers.get(name, number - lane.commit_number)
        section = next((one for one in sections if one.lane == lane.id), None)
        if section is None or section.commit_number != number:
            raise MalformedObject(f"{name} does not hold commit {number} of lane {lane.id}")
        chain.append((section, name, body))
        name, number = section.previous, number - 1
    for section, name, body in reversed(chain):
        lane.apply(section, name, body)


class CheckpointReader:
    """Reads lanes from checkpoints, and the header of each checkpoint only once."""

    def __init__(self, objects: Objects) -> None:
        self._objects = objects
        self._headers: dict[str, tuple[LanesCheckpoint, int]] = {}

    async def header(self, name: str) -> LanesCheckpoint:
        """The header of a checkpoint. Raises: MalformedObject, ObjectMissing."""
        if name not in self._headers:
            self._headers[name] = decode_checkpoint(await _start(self._objects, name))
        return self._headers[name][0]

    async def lane(self, lane: int, name: str | None) -> Lane:
        """A lane from its checkpoint; empty if it has none. Raises: as `header`."""
        if name is None:
            return Lane(lane)
        header = await self.header(name)
        found = next((one for one in header.lanes if one.lane == lane), None)
        if found is None:
            raise MalformedObject(f"{name} does not hold lane {lane}")
        position = self._headers[name][1] + found.position
        data = await until_answered(partial(self._objects.get, name, position, found.size), _RETRY_S)
        return lane_from(decode_snapshot(data, found.crc))

    async def logs(self, name: str, lanes: Collection[int]) -> dict[int, LaneLog]:
        """The logs of some lanes that a checkpoint holds, by id, with one request. Raises: as `header`."""
        header = await self.header(name)
        size = sum([one.size for one in header.lanes])
        body = await until_answered(partial(self._objects.get, name, self._headers[name][1], size), _RETRY_S)
        logs: dict[int, LaneLog] = {}
        for one in header.lanes:
            if one.lane in lanes:
                snapshot = decode_snapshot(body[one.position : one.position + one.size], one.crc)
                logs |= lane_from(snapshot).logs
                await asyncio.sleep(0)  # let other tasks run after each lane
        return logs


class _Headers:
    """Reads headers of objects. It prefetches those with lower numbers, as most chains lead to them."""

    def __init__(self, objects: Objects) -> None:
        self.starts: dict[str, bytes] = {}
        """The first bytes of each object that was read."""
        self._objects = objects
        self._tasks: dict[tuple[str, int], asyncio.Task[tuple[list[Section], int]]] = {}

    async def get(self, name: str, commits_left: int) -> tuple[list[Section], int]:
        """The sections of an object, and where its body begins. The chain goes on for `commits_left`, this included."""
        path, _, digits = name.rpartition("/")
        number = int(digits)
        ahead = min(_PREFETCH, _PREFETCH_PER_COMMIT * (commits_left - 1), number)
        if (path, number) not in self._tasks or (path, number - ahead // 2) not in self._tasks:
            for earlier in range(number, number - ahead - 1, -1):
                self._start(path, earlier)
        return await self._tasks[path, number]

    def _start(self, path: str, number: int) -> None:
        if (path, number) not in self._tasks:
            task = asyncio.ensure_future(self._read(f"{path}/{number:012d}"))
            task.add_done_callback(lambda task: task.cancelled() or task.exception())  # the object may not exist
            self._tasks[path, number] = task

    async def _read(self, name: str) -> tuple[list[Section], int]:
        start = self.starts[name] = await _start(self._objects, name)
        return decode_header(start)


async def sections_of(objects: Objects, name: str) -> tuple[list[Section], int]:
    """The sections of an object, and where its body begins. Raises: MalformedObject, ObjectMissing."""
    assert name.startswith(WAL), name
    return decode_header(await _start(objects, name))


async def _start(objects: Objects, name: str) -> bytes:
    """The first bytes of an object, including its whole header."""
    start = await until_answered(partial(objects.get, name, 0, _FIRST_READ), _RETRY_S)
    size = PREFIX_SIZE + header_size(start)
    if size > len(start):
        start += await until_answered(partial(objects.get, name, len(start), size - len(start)), _RETRY_S)
    return start


__all__ = ["CheckpointReader", "MalformedObject", "ObjectMissing", "load", "sections_of", "take"]
