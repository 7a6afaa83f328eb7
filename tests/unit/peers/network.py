"""Brokers of one process: a shared log stands for the object store, so that partitions can change their leader at will.

Questions and answers are encoded and decoded as on a connection; what the network does to them is up to the test.
"""

import asyncio
from collections import Counter
from collections.abc import Callable, Iterable, Mapping, Sequence
from typing import Any, cast

import msgspec

from logmq.broker.tables.routing import Peering, Router
from logmq.config import Config
from logmq.errors import LogMQError, NotLeader, PartitionUnreadable, PeerUnreachable, Unavailable
from logmq.model import Bounds, Octets, TopicPartition
from logmq.peers.link import PeerResponse, Procedure, decoder
from logmq.peers.routed_store import RoutedStore
from logmq.peers.routes import Routes
from logmq.peers.service import PeerService
from logmq.peers.store_service import StoreService
from logmq.storage.engine import (
    ActiveProducer,
    Append,
    Appending,
    Chunk,
    Led,
    LogStore,
    Node,
)
from logmq.storage.statistics import LogStatistics
from logmq.wire.failures import EncodedError, error_of, failure_of
from logmq.wire.protocol import PROTOCOL


class Network:
    """The brokers, and the leaders of partitions. `lose` selects calls that are carried out but not answered, and
    `delay` says what a call waits for on its way."""

    def __init__(self, store: LogStore) -> None:
        self.store = store
        self.leaders: dict[TopicPartition, Node] = {}
        self.brokers: dict[Node, Broker] = {}
        self.unreachable: set[Node] = set()
        self.unreadable: set[TopicPartition] = set()
        """Those that their leader cannot read, so that it leads them by name alone."""
        self.lose: Callable[[str], bool] = lambda _: False
        self.delay: Callable[[str], asyncio.Event | None] = lambda _: None
        self.calls: Counter[str] = Counter()
        self.pending: set[asyncio.Task[Any]] = set()

    def broker(self, node_id: int) -> Broker:
        """Add a broker."""
        node = Node(node_id, "host", node_id)
        self.brokers[node] = Broker(self, node)
        return self.brokers[node]

    def move(self, partition: TopicPartition, to: Node | None, *, tell: bool = True) -> None:
        """Move a partition to another leader, or to none. Without `tell` only the two brokers involved learn of it."""
        before = self.leaders.get(partition)
        if before is not None:
            self.brokers[before].begin_or_lose(set(), {partition})
        self.leaders.pop(partition, None)
        if to is not None:
            self.leaders[partition] = to
            self.brokers[to].begin_or_lose({partition}, set())
        if tell:
            self.tell()

    def tell(self) -> None:
        """Inform all brokers of all changes."""
        for broker in self.brokers.values():
            broker.membership.hear(self.leaders)

    async def settle(self) -> None:
        """Wait until no call is in progress."""
        while self.pending:
            await asyncio.wait(self.pending)

    async def close(self) -> None:
        """Cancel the calls in progress."""
        for task in self.pending:
            task.cancel()
        await self.settle()


class Membership:
    """The membership as one broker knows it."""

    outage = None
    protocol = PROTOCOL

    def __init__(self, network: Network, node: Node) -> None:
        self._network = network
        self.node = node
        self._leaders: dict[TopicPartition, Node] = {}
        self._callbacks: list[Callable[[], None]] = []

    def hear(self, leaders: Mapping[TopicPartition, Node]) -> None:
        self._leaders = dict(leaders)
        for callback in self._callbacks:
            callback()

    def nodes(self) -> list[Node]:
        return sorted(self._network.brokers)

    def leader(self, partition: TopicPartition) -> Node | None:
        return self._leaders.get(partition)

    def on_change(self, callback: Callable[[], None]) -> None:
        self._callbacks.append(callback)

    async def secret(self) -> bytes:
        return bytes(32)


class LedStore:
    """The shared log, as seen by a broker that leads some of its partitions."""

    def __init__(self, network: Network, node: Node) -> None:
        self._network = network
        self._node = node
        self._on_led: list[Led] = []
        self._lost = asyncio.Event()

    def __getattr__(self, name: str) -> Any:
        return getattr(self._network.store, name)

    def on_led(self, callback: Led) -> None:
        self._on_led.append(callback)

    def tell(self, led: set[TopicPartition], lost: set[TopicPartition]) -> None:
        for callback in self._on_led:
            callback(led, lost)
        if lost:
            self._lost.set()
            self._lost = asyncio.Event()

    def leads(self, partition: TopicPartition) -> bool:
        return self._names(partition) and partition not in self._network.unreadable

    def _names(self, partition: TopicPartition) -> bool:
        return self._network.leaders.get(partition) == self._node

    def _check(self, partition: TopicPartition) -> LogStore:
        self._network.store.bounds(partition)
        if not self.leads(partition):
            raise (PartitionUnreadable if self._names(partition) else NotLeader)(str(partition))
        return self._network.store

    def append(self, appends: Sequence[Append], *, atomic: bool = False, at_once: bool = False) -> Appending:
        led = [append for append in appends if self.leads(append.partition)]
        if len(led) == len(appends):
            return self._network.store.append(appends, atomic=atomic)
        refused = asyncio.get_running_loop().create_future()
        refused.set_result([NotLeader(str(append.partition)) for append in appends])
        return cast(Appending, refused)

    def bounds(self, partition: TopicPartition) -> Bounds:
        return self._check(partition).bounds(partition)

    def statistics(self, partition: TopicPartition) -> LogStatistics:
        return self._check(partition).statistics(partition)

    def read_nowait(
        self, partition: TopicPartition, offset: int, size_max: int, *, uncommitted: bool = False
    ) -> Chunk | None:
        return self._check(partition).read_nowait(partition, offset, size_max, uncommitted=uncommitted)

    async def read(self, partition: TopicPartition, offset: int, size_max: int, *, uncommitted: bool = False) -> Chunk:
        return await self._check(partition).read(partition, offset, size_max, uncommitted=uncommitted)

    async def find_timestamp(self, partition: TopicPartition, timestamp_ms: int) -> int:
        return await self._check(partition).find_timestamp(partition, timestamp_ms)

    async def producers(self, partition: TopicPartition) -> list[ActiveProducer]:
        return await self._check(partition).producers(partition)

    async def trim(self, partition: TopicPartition, offset: int) -> int:
        return await self._check(partition).trim(partition, offset)

    async def wait_any(
        self, offsets: Mapping[TopicPartition, int], timeout_s: float | None, *, uncommitted: bool = False
    ) -> bool:
        for partition in offsets:
            self._check(partition)
        waiting = asyncio.ensure_future(self._network.store.wait_any(offsets, timeout_s, uncommitted=uncommitted))
        lost = asyncio.ensure_future(self._lost.wait())
        try:
            while True:
                await asyncio.wait([waiting, lost], return_when=asyncio.FIRST_COMPLETED)
                for partition in offsets:
                    self._check(partition)
                if waiting.done():
                    return waiting.result()
                lost = asyncio.ensure_future(self._lost.wait())
        finally:
            waiting.cancel()
            lost.cancel()


class Posted:
    """A call in progress."""

    def __init__(self, call: Procedure[Any, Any], answering: asyncio.Future[tuple[bytes, bytes]]) -> None:
        self._call = call
        self._answering = answering

    async def answer(self, timeout_s: float = 30) -> PeerResponse[Any]:
        try:
            fields, body = await self._answering
        except asyncio.CancelledError:
            self._answering.cancel()
            raise
        return PeerResponse(decoder(cast(Any, self._call.response)).decode(fields), body)


class Broker:
    """One broker: its store, the services for others, and the store over all brokers."""

    def __init__(self, network: Network, node: Node) -> None:
        self.network = network
        self.node = node
        self.membership = Membership(network, node)
        self.store = LedStore(network, node)
        self.service = PeerService(cast(Any, None))
        StoreService(cast(LogStore, self.store), self.service, self.refresh)
        self.routes = Routes(cast(LogStore, self.store), self.membership)
        self.router = Router(self.membership, self.routes, Peering(self, self.service))
        config = Config(append_queue_size_bytes=1 << 20)
        self.routed = RoutedStore(cast(LogStore, self.store), self.membership, self.routes, cast(Any, self), config)

    async def refresh(self) -> None:
        """Make all topics known to this broker."""

    def begin_or_lose(self, led: set[TopicPartition], lost: set[TopicPartition]) -> None:
        self.store.tell(led, lost)

    # -- as what asks others

    async def post(self, node: Node, call: Procedure[Any, Any], question: Any, body: Iterable[Octets] = ()) -> Posted:
        if node in self.network.unreachable:
            raise PeerUnreachable(node.node_id, "it is cut off")
        self.network.calls[call.name] += 1
        kind, handler = self.network.brokers[node].service._handlers[call.name]
        fields, data = msgspec.msgpack.encode(question), b"".join(bytes(piece) for piece in body)

        delay = self.network.delay(call.name)

        async def carry() -> tuple[bytes, bytes]:
            if delay is not None:
                await delay.wait()
            try:
                reply = await handler(decoder(kind).decode(fields), data)
            except LogMQError as error:
                encoded = msgspec.msgpack.encode(failure_of(error))
                raise error_of(msgspec.msgpack.decode(encoded, type=EncodedError)) from None
            if self.network.lose(call.name):
                raise Unavailable("the connection has ended")
            return msgspec.msgpack.encode(reply.fields), b"".join(bytes(piece) for piece in reply.pieces)

        task = asyncio.ensure_future(carry())
        self.network.pending.add(task)
        task.add_done_callback(self.network.pending.discard)
        return Posted(call, task)

    async def ask(
        self, node: Node, call: Procedure[Any, Any], question: Any, body: Iterable[Octets] = ()
    ) -> PeerResponse[Any]:
        return await (await self.post(node, call, question, body)).answer()
