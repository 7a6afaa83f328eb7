"""Answers other brokers' calls from this broker's store, only for partitions that it leads: there is no second hop."""

import asyncio
from collections.abc import Awaitable, Callable, Iterable

from logmq.errors import LogMQError, NotLeader, RequestError, UnknownPartition, UnknownTopic
from logmq.model import TopicPartition
from logmq.peers.calls import (
    APPEND,
    FIND_TIMESTAMP,
    LOOK,
    PRODUCERS,
    READ,
    TRIM,
    WAIT,
    AppendRequest,
    AppendResponse,
    BoundsRequest,
    BoundsResponse,
    Known,
    OffsetResponse,
    ProducersRequest,
    ProducersResponse,
    ReadRequest,
    ReadResponse,
    TimestampRequest,
    TrimRequest,
    WaitRequest,
)
from logmq.peers.led_appends import LedAppends
from logmq.peers.routes import unreadable
from logmq.peers.service import PeerService, Reply
from logmq.runtime.background import shielded
from logmq.storage.engine import Append, Appended, LogStore
from logmq.wire.failures import failure_of


def known(store: LogStore, partition: TopicPartition) -> Known:
    """What a leader knows of a partition. Raises: as `RecordStore.bounds`."""
    return Known(partition, store.bounds(partition), store.statistics(partition))


class StoreService:
    """Answers the calls of calls.py from a store."""

    def __init__(self, store: LogStore, service: PeerService, refresh: Callable[[], Awaitable[None]]) -> None:
        """`refresh` makes the store aware of topics that other brokers have created."""
        self._store = store
        self._refresh = refresh
        self._appends = LedAppends(store)
        service.serve(APPEND, self._append)
        service.serve(READ, self._read)
        service.serve(WAIT, self._wait)
        service.serve(LOOK, self._look)
        service.serve(FIND_TIMESTAMP, self._find_timestamp)
        service.serve(TRIM, self._trim)
        service.serve(PRODUCERS, self._producers)

    async def _check_led(self, *partitions: TopicPartition) -> None:
        """Check that this broker leads these partitions. Raises: NotLeader, UnknownTopic, UnknownPartition."""
        if all(map(self._store.leads, partitions)):
            return
        await self._know(partitions)
        for partition in partitions:
            if not self._store.leads(partition):
                self._store.bounds(partition)  # raises if there is no such partition
                raise NotLeader(str(partition))

    async def _know(self, partitions: Iterable[TopicPartition]) -> None:
        """Refresh the topics if one of these is unknown: the caller may know a new topic before this broker does."""
        for partition in partitions:
            try:
                self._store.bounds(partition)
            except UnknownTopic, UnknownPartition:
                await self._refresh()
                return
            except LogMQError:
                continue

    def _check_readable(self, partitions: Iterable[TopicPartition]) -> None:
        """Check that callers need not wait in vain for a leader. Raises: PartitionUnreadable."""
        for partition in partitions:
            if (error := unreadable(self._store, partition)) is not None:
                raise error

    def _known(self, partitions: Iterable[TopicPartition]) -> list[Known]:
        found = []
        for partition in partitions:
            try:
                found.append(known(self._store, partition))
            except LogMQError:
                continue  # dropped, or handed over, a moment ago
        return found

    async def _append(self, request: AppendRequest, body: bytes) -> Reply:
        # Shielded from cancellation: an append that has begun is finished.
        appends = _appends(request, body)
        appending = self._appends.append(request.caller, appends, atomic=request.atomic, follows=request.follows)
        results = await shielded(asyncio.ensure_future(appending))
        stored = [one if isinstance(one, Appended) else None for one in results]
        failures = {n: failure_of(one) for n, one in enumerate(results) if isinstance(one, LogMQError)}
        partitions = dict.fromkeys(part.partition for part in request.parts)
        return Reply(AppendResponse(stored, failures, self._known(partitions)))

    async def _read(self, request: ReadRequest, _: bytes) -> Reply:
        partition, offset, size_max = request.partition, request.offset, request.size_max
        await self._check_led(partition)
        chunk = self._store.read_nowait(partition, offset, size_max, uncommitted=request.uncommitted)
        if chunk is None and request.is_around:
            chunk = await self._store.read_around(partition, offset, size_max)
        elif chunk is None:
            chunk = await self._store.read(partition, offset, size_max, uncommitted=request.uncommitted)
        answer = ReadResponse(chunk.first_offset, chunk.next_offset, known(self._store, partition), chunk.format)
        return Reply(answer, (chunk.data,))

    async def _wait(self, request: WaitRequest, _: bytes) -> Reply:
        offsets = dict(request.offsets)
        await self._check_led(*offsets)
        # Everything counts: a caller has waiters of both kinds, and learns from the answer which of them to wake.
        await self._store.wait_any(offsets, request.timeout_s, uncommitted=True)
        return Reply(BoundsResponse(self._known(offsets)))

    async def _look(self, request: BoundsRequest, _: bytes) -> Reply:
        await self._know(request.partitions)
        self._check_readable(request.partitions)
        return Reply(BoundsResponse(self._known(one for one in request.partitions if self._store.leads(one))))

    async def _find_timestamp(self, request: TimestampRequest, _: bytes) -> Reply:
        await self._check_led(request.partition)
        offset = await self._store.find_timestamp(request.partition, request.timestamp_ms)
        return Reply(OffsetResponse(offset, known(self._store, request.partition)))

    async def _trim(self, request: TrimRequest, _: bytes) -> Reply:
        await self._check_led(request.partition)
        offset = await shielded(asyncio.ensure_future(self._store.trim(request.partition, request.offset)))
        return Reply(OffsetResponse(offset, known(self._store, request.partition)))

    async def _producers(self, request: ProducersRequest, _: bytes) -> Reply:
        await self._check_led(request.partition)
        return Reply(ProducersResponse(await self._store.producers(request.partition)))


def _appends(request: AppendRequest, body: bytes) -> list[Append]:
    data, position = memoryview(bytearray(body)), 0  # offsets are written into batches
    appends = []
    for part in request.parts:
        appends.append(part.append(data[position : position + part.size]))
        position += part.size
    if position != len(body):
        raise RequestError(f"the appends have {position} bytes, their body {len(body)}")
    return appends
