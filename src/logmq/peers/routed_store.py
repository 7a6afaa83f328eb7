"""A `RecordStore` over a whole cluster: uses this broker's store where it leads, and asks other leaders otherwise.

So callers need not know where a partition is. `bounds` and `statistics` cannot wait: for a partition that is led
elsewhere they return the last known values. Every answer of a leader updates these, and `refresh_bounds` asks for them.
"""

import asyncio
from collections.abc import Coroutine, Iterable, Mapping, Sequence
from contextlib import suppress
from functools import partial
from typing import Any

from logmq.config import Config
from logmq.errors import LogMQError, NotLeader, PartitionUnreadable, PeerUnreachable, Unavailable
from logmq.limits import COLD_READS_AT_ONCE, PREFETCH_TIME_MAX_S, ROUTE_RETRY_S, ROUTE_TIME_MAX_S
from logmq.model import Bounds, TopicPartition
from logmq.peers.calls import (
    FIND_TIMESTAMP,
    LOOK,
    PRODUCERS,
    READ,
    TRIM,
    BoundsRequest,
    Known,
    ProducersRequest,
    ReadRequest,
    TimestampRequest,
    TrimRequest,
)
from logmq.peers.peers import PeerClient
from logmq.peers.remote_waits import RemoteWaits
from logmq.peers.routed_appends import RoutedAppends
from logmq.peers.routes import Routes
from logmq.storage.engine import (
    Aborted,
    ActiveProducer,
    Append,
    Appending,
    Chunk,
    LogStore,
    Membership,
    Node,
    PlannedRead,
)
from logmq.storage.statistics import LogStatistics


class RoutedStore:
    """Routes each call to the leader of its partition. The store and the connections belong to the caller."""

    def __init__(
        self, store: LogStore, membership: Membership, routes: Routes, peers: PeerClient, config: Config
    ) -> None:
        self._store = store
        self._membership = membership
        self._peers = peers
        self._routes = routes
        self._known: dict[TopicPartition, Known] = {}
        """The last known state of partitions that other brokers lead."""
        self._appends = RoutedAppends(store, self._routes, peers, self._learn, config)
        self._waits = RemoteWaits(self._routes, peers, self._learn, self._last_end)
        store.on_led(self._led)
        membership.on_change(self._changed)

    def _learn(self, known: Iterable[Known]) -> None:
        for one in known:
            self._known[one.partition] = one
            self._waits.grown(one.partition, one.bounds)

    def _last_end(self, partition: TopicPartition, uncommitted: bool = True) -> int:
        known = self._known.get(partition)
        if known is None:
            return 0
        return known.bounds.high_watermark if uncommitted else known.bounds.last_stable_offset

    def _led(self, led: set[TopicPartition], _lost: set[TopicPartition]) -> None:
        for partition in led:
            self._known.pop(partition, None)
        self._waits.moved(sorted(led))

    def _changed(self) -> None:
        self._appends.forget(dict.fromkeys(self._membership.nodes()))
        for partition in list(self._known):
            try:
                self._routes.check_known(partition)
            except LogMQError:
                del self._known[partition]
                self._waits.moved([partition])

    # -- without waiting -----------------------------------------------------------------------------------------------

    def bounds(self, partition: TopicPartition) -> Bounds:
        """A partition's start and end; the last known ones if another broker leads.

        Raises: NotLeader: none are known.
        """
        try:
            return self._store.bounds(partition)
        except NotLeader:
            return self._last_known(partition).bounds

    def statistics(self, partition: TopicPartition) -> LogStatistics:
        """A partition's size; the last known one if another broker leads. Raises: NotLeader: none is known."""
        try:
            return self._store.statistics(partition)
        except NotLeader:
            return self._last_known(partition).statistics

    def _last_known(self, partition: TopicPartition) -> Known:
        known = self._known.get(partition)
        if known is None:
            raise NotLeader(str(partition))
        return known

    async def refresh_bounds(self, partitions: Iterable[TopicPartition]) -> None:
        """Update what `bounds` and `statistics` return for these partitions, with one call to each leader.

        Raises: NotLeader: a partition had no reachable leader for a while, or will have none (PartitionUnreadable).
            Unavailable.
        """
        missing = {one for one in partitions if not self._store.leads(one)}
        loop = asyncio.get_running_loop()
        deadline = loop.time() + ROUTE_TIME_MAX_S
        while missing:
            missing -= await self._fetch_bounds(sorted(missing))
            missing = {one for one in missing if not self._store.leads(one) and self._exists(one)}
            if missing and loop.time() >= deadline:
                raise NotLeader(str(min(missing)))
            if missing:
                await self._routes.changed()

    def _exists(self, partition: TopicPartition) -> bool:
        try:
            self._routes.check_known(partition)
        except PartitionUnreadable:
            raise
        except LogMQError:
            return False
        return True

    async def _fetch_bounds(self, partitions: Iterable[TopicPartition]) -> set[TopicPartition]:
        """Ask each leader once; returns the partitions that were answered. Raises: PartitionUnreadable."""
        by_node: dict[Node, list[TopicPartition]] = {}
        for partition in partitions:
            node = self._routes.leader(partition)
            if node is not None and node != self._routes.here:
                by_node.setdefault(node, []).append(partition)
        heard = await asyncio.gather(*[self._fetch_bounds_from(node, those) for node, those in by_node.items()])
        return set().union(*heard)

    async def _fetch_bounds_from(self, node: Node, partitions: list[TopicPartition]) -> set[TopicPartition]:
        try:
            known = (await self._peers.ask(node, LOOK, BoundsRequest(partitions))).fields.known
        except PeerUnreachable, Unavailable:
            return set()
        self._learn(known)
        return {one.partition for one in known}

    # -- appending -----------------------------------------------------------------------------------------------------

    def append(self, appends: Sequence[Append], *, atomic: bool = False, at_once: bool = False) -> Appending:
        """Append to partitions, whichever brokers lead them. Appends to several leaders are separate commits.

        With `atomic` they are refused with SeveralLeaders. NotLeader and PeerUnreachable are returned only after
        `ROUTE_TIME_MAX_S` of attempts.
        """
        if self._appends.concerns(appends):
            return self._appends.append(appends, atomic=atomic)
        return self._store.append(appends, atomic=atomic, at_once=at_once)

    def has_one_leader(self, partitions: Iterable[TopicPartition]) -> bool:
        """Whether one broker leads all of these now, so that an atomic append is possible."""
        return len({self._routes.leader(partition) for partition in partitions}) <= 1

    def backpressure(self) -> asyncio.Future[None] | None:
        """None while this broker's store and the queue for other leaders have room; otherwise a future to wait for."""
        return self._store.backpressure() or self._appends.backpressure()

    # -- reading -------------------------------------------------------------------------------------------------------

    def read_nowait(
        self, partition: TopicPartition, offset: int, size_max: int, *, uncommitted: bool = False
    ) -> Chunk | None:
        """Read records if that needs no waiting. Returns None otherwise, and always if another broker leads."""
        try:
            return self._store.read_nowait(partition, offset, size_max, uncommitted=uncommitted)
        except NotLeader:
            return None

    async def read(self, partition: TopicPartition, offset: int, size_max: int, *, uncommitted: bool = False) -> Chunk:
        """Read records from `offset` on, from this broker's store or by asking the partition's leader."""
        there = partial(self._read_there, ReadRequest(partition, offset, size_max, uncommitted))
        return await self._routes.ask_leader(
            partition, lambda: self._store.read(partition, offset, size_max, uncommitted=uncommitted), there
        )

    async def read_around(self, partition: TopicPartition, offset: int, size_max: int) -> Chunk:
        """Read the records around `offset` for a reader that picks single ones, here or from the partition's leader."""
        there = partial(self._read_there, ReadRequest(partition, offset, size_max, uncommitted=True, is_around=True))
        return await self._routes.ask_leader(
            partition, lambda: self._store.read_around(partition, offset, size_max), there
        )

    async def _read_there(self, request: ReadRequest, node: Node) -> Chunk:
        answer = await self._peers.ask(node, READ, request)
        self._learn([answer.fields.known])
        return Chunk(answer.fields.first_offset, answer.fields.next_offset, answer.body, (), answer.fields.format)

    @property
    def is_remote(self) -> bool:
        """True: a read may have to ask another broker."""
        return True

    async def prefetch(self, reads: Sequence[PlannedRead], size_max: int) -> int:
        """Start to load what these reads need. Returns how many of the first reads it has dealt with.

        Other brokers are asked for one record, which fills their caches.
        """
        if all(self._store.leads(read.partition) for read in reads):
            return await self._store.prefetch(reads, size_max)

        async def touch(read: PlannedRead) -> None:
            with suppress(LogMQError):
                await self.read(read.partition, read.offset, 1, uncommitted=True)

        some = reads[:COLD_READS_AT_ONCE]
        with suppress(TimeoutError):
            async with asyncio.timeout(PREFETCH_TIME_MAX_S):
                await asyncio.gather(*map(touch, some))
        return len(some)

    async def wait_any(
        self, offsets: Mapping[TopicPartition, int], timeout_s: float | None, *, uncommitted: bool = False
    ) -> bool:
        """Wait until one of the partitions has grown beyond its offset, whichever brokers lead them.

        The wait goes on while leaders change. Returns False if `timeout_s` runs out first.
        """
        loop = asyncio.get_running_loop()
        deadline = None if timeout_s is None else loop.time() + timeout_s
        while True:
            left_s = None if deadline is None else max(0.0, deadline - loop.time())
            short_s = ROUTE_RETRY_S if left_s is None else min(left_s, ROUTE_RETRY_S)
            try:
                grown = await self._wait_once(offsets, left_s, short_s, uncommitted)
            except NotLeader:  # leaders have changed, or one of them cannot be reached
                for partition in offsets:
                    self._routes.check_known(partition)
                grown = False
                await self._routes.changed(short_s)
            if grown or left_s == 0.0:
                return grown

    async def _wait_once(
        self, offsets: Mapping[TopicPartition, int], timeout_s: float | None, short_s: float, uncommitted: bool
    ) -> bool:
        """Wait for the partitions that have leaders, but only for a short time if some have none. Raises: NotLeader."""
        led = {one: offset for one, offset in offsets.items() if self._store.leads(one)}
        if len(led) == len(offsets):
            return await self._store.wait_any(led, timeout_s, uncommitted=uncommitted)
        if any(self._last_end(one, uncommitted) > offset for one, offset in offsets.items() if one not in led):
            return True
        nowhere = {None, self._routes.here}
        others = {one: offset for one, offset in offsets.items() if self._routes.leader(one) not in nowhere}
        if len(led) + len(others) < len(offsets):
            timeout_s = short_s
            for partition in offsets:
                self._routes.check_known(partition)
        waits = [self._store.wait_any(led, timeout_s, uncommitted=uncommitted)] if led else []
        if others:
            waits.append(self._waits.wait_any(others, timeout_s, uncommitted=uncommitted))
        if not waits:
            await self._routes.changed(short_s)
        return bool(waits) and await _first(waits)

    async def find_timestamp(self, partition: TopicPartition, timestamp_ms: int) -> int:
        """Ask a partition's leader for the offset of the first record with this time or a later one."""

        async def there(node: Node) -> int:
            answer = (await self._peers.ask(node, FIND_TIMESTAMP, TimestampRequest(partition, timestamp_ms))).fields
            self._learn([answer.known])
            return answer.offset

        return await self._routes.ask_leader(
            partition, lambda: self._store.find_timestamp(partition, timestamp_ms), there
        )

    def undecided(self, partition: TopicPartition) -> Mapping[int, int]:
        """The first offset of each undecided transaction by producer id, in a partition that this broker leads."""
        return self._store.undecided(partition)

    def aborted(self, partition: TopicPartition, offset: int, end: int) -> list[Aborted]:
        """The aborted transactions with records in `[offset, end)`, in a partition that this broker leads."""
        return self._store.aborted(partition, offset, end)

    async def producers(self, partition: TopicPartition) -> list[ActiveProducer]:
        """Ask a partition's leader for the idempotent producers that the partition remembers."""

        async def there(node: Node) -> list[ActiveProducer]:
            return (await self._peers.ask(node, PRODUCERS, ProducersRequest(partition))).fields.producers

        return await self._routes.ask_leader(partition, lambda: self._store.producers(partition), there)

    async def trim(self, partition: TopicPartition, offset: int) -> int:
        """Let a partition's leader delete the records before `offset`. Returns the new log start offset."""

        async def there(node: Node) -> int:
            answer = (await self._peers.ask(node, TRIM, TrimRequest(partition, offset))).fields
            self._learn([answer.known])
            return answer.offset

        return await self._routes.ask_leader(partition, lambda: self._store.trim(partition, offset), there)


async def _first(waits: Iterable[Coroutine[Any, Any, bool]]) -> bool:
    """The result of the wait that ends first; the others are cancelled. Raises: what that wait raised."""
    tasks = [asyncio.ensure_future(wait) for wait in waits]
    try:
        done, _ = await asyncio.wait(tasks, return_when=asyncio.FIRST_COMPLETED)
        return any(task.exception() is None and task.result() for task in done) or any(task.result() for task in done)
    finally:
        for task in tasks:
            task.cancel()
        for task in tasks:
            with suppress(asyncio.CancelledError, LogMQError):
                await task
