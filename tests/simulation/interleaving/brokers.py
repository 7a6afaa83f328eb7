"""Real brokers without sockets: one on a simulated disk, or a cluster whose services and network are in memory."""

import asyncio
from collections.abc import Callable, Iterable
from contextlib import suppress
from pathlib import Path
from random import Random
from typing import Any

import msgspec
from kio.serial import entity_reader
from tests.simulation.cluster.machine import CONFIG, TTL_S, make_member
from tests.simulation.cluster.world import Faults, Link, LinkObjects, World
from tests.simulation.disk import SimulatedDisk
from tests.support.clocks import LoopClock
from tests.support.waiting import answer_of

from logmq.broker.broker import BrokerCore
from logmq.broker.tables.routing import Peering
from logmq.config import Config, SyncMode
from logmq.errors import LogMQError, PeerUnreachable, RequestError, Unavailable
from logmq.model import TopicPartition
from logmq.peers.link import PeerResponse, Procedure, decoder
from logmq.peers.service import PeerService
from logmq.protocols.kafka.api import APIS
from logmq.protocols.kafka.context import KafkaContext
from logmq.protocols.kafka.dispatch import answer
from logmq.protocols.kafka.encoding import encode
from logmq.protocols.kafka.framing import Frame
from logmq.protocols.kafka.schemas import request_schema, response_schema
from logmq.protocols.kafka.shared_state import SharedState
from logmq.security.security import Security
from logmq.storage.cluster.formats import BROKERS, lane_of
from logmq.storage.cluster.metadata.identity import claim
from logmq.storage.cluster.metadata.view import announcement
from logmq.storage.engine import Meta, Node
from logmq.storage.local.meta import SqliteMeta
from logmq.storage.local.store import LocalStore
from logmq.wire.failures import error_of, failure_of

_KEYS = {api.name: api.key for api in APIS.values()}
_PEER_TIMEOUT_S = 2.0


class Server:
    """A broker, and Kafka's protocol in front of it. Every request comes on a connection of its own."""

    def __init__(self, broker: BrokerCore, security: Security, config: Config, clock: LoopClock) -> None:
        self.broker = broker
        session, shared = security.session("kafka", "127.0.0.1"), SharedState()
        self._context = lambda: KafkaContext(
            broker, config, clock, "localhost", 1, broker.cluster_id, security, session, shared
        )

    @classmethod
    async def start(cls, meta: Meta, store: Any, config: Config, clock: LoopClock, **cluster: Any) -> Server:
        broker = await BrokerCore.start(meta, store, config, clock, **cluster)
        return cls(broker, await Security.open(meta, config, clock), config, clock)

    async def ask(self, api: str, version: int, fields: dict[str, Any]) -> Any:
        key = _KEYS[api]
        frame = Frame(key, version, 1, "simulation", encode(request_schema(key, version), fields), 0)
        response = await answer_of(answer(frame, self._context()))
        response = b"".join(response) if isinstance(response, list) else response
        position = 9 if version >= APIS[key].flexible_since else 8
        return entity_reader(response_schema(key, version))(response, position)[0]


class Single:
    """One broker on the local engine."""

    def __init__(self, random: Random, directory: Path) -> None:
        self._random = random
        self._directory = directory
        self.servers: list[Server] = []

    async def start(self) -> None:
        clock = LoopClock(asyncio.get_running_loop())
        self._meta = SqliteMeta(self._directory, Config(sync=SyncMode("never")), clock)
        store = LocalStore.open(SimulatedDisk(self._random), [], Config(), clock, lambda error: None)
        self.servers.append(await Server.start(self._meta, store, Config(), clock))

    def leader(self, _partition: TopicPartition) -> Server:
        return self.servers[0]

    async def disturb(self) -> None:
        """A single broker has only its clients to fear here. Power cuts have simulations of their own."""

    async def close(self) -> None:
        await self._meta.close()


class Cluster:
    """Three brokers on the cluster engine. They are replaced now and then, so that leaders and coordinators move."""

    def __init__(self, random: Random, _directory: Path) -> None:
        self._random = random
        self._world = World()
        self._members: dict[Node, _Member] = {}
        self._node_count = 0
        self.is_disturbed = False

    @property
    def servers(self) -> list[Server]:
        return [member.server for member in self._members.values() if member.server is not None]

    async def start(self) -> None:
        for _ in range(3):
            await self._add()
        await asyncio.sleep(3)

    def leader(self, partition: TopicPartition) -> Server:
        """The broker that some broker takes for the leader, as a client would learn it."""
        asked = self._random.choice(self.servers)
        member = self._members.get(asked.broker.cluster.membership.leader(partition))
        return asked if member is None or member.server is None else member.server

    async def disturb(self) -> None:
        """Stop or kill a broker, and start another."""
        self.is_disturbed = True
        await self.replace(self._random.choice(self.servers), is_killed=self._random.random() < 0.4)

    async def replace(self, server: Server, *, is_killed: bool) -> None:
        await self.remove(server, is_killed=is_killed)
        await self._add()

    async def remove(self, server: Server, *, is_killed: bool = False) -> None:
        node = server.broker.cluster.node
        if not is_killed:
            await self._members[node].leave()
        self._members.pop(node).kill()

    async def make_unreadable(self, partition: TopicPartition) -> None:
        """Kill the leader of a partition and lose the object that its successor would start from."""
        (member,) = [one for one in self._members.values() if one.store.leads(partition)]
        lane = lane_of(member.store.partitions.find(partition).log_id)
        del self._world.objects[str(member.store.leadership.heads[lane].object)]
        await self.replace(member.server, is_killed=True)

    async def _add(self) -> None:
        self._node_count += 1
        node = Node(self._node_count, f"broker-{self._node_count}", 1)
        link = Link(self._world, self._random, Faults(delay_max_s=0.002))
        member = self._members[node] = _Member(node, link, _Network(self._members.get, self._random, self))
        await member.start()

    async def close(self) -> None:
        """Nothing outlives the loop."""


class _Member:
    """A broker of the cluster."""

    def __init__(self, node: Node, link: Link, network: _Network) -> None:
        self._node = node
        self._link = link
        self._network = network
        self._tasks: list[asyncio.Task[None]] = []
        self.service = PeerService(None)
        self.server: Server | None = None

    async def start(self) -> None:
        node, link, clock = self._node, self._link, LoopClock(asyncio.get_running_loop())
        self._presence = await link.announce(BROKERS + node.host, announcement(node, "1"), TTL_S)
        self._tasks.append(asyncio.ensure_future(self._renew()))
        member = self._member = make_member(link, node.host, node.node_id, self._presence, clock, lambda error: None)
        self.store = member.store
        await member.meta.take_node_id()
        await claim(link, LinkObjects(link))
        await member.open()
        self._tasks.append(asyncio.ensure_future(member.run()))
        peering = Peering(self._network, self.service)
        self.server = await Server.start(
            member.meta, member.store, CONFIG, clock, membership=member.membership, peering=peering
        )

    async def _renew(self) -> None:
        while await self._presence.renew():  # noqa: ASYNC110 - as a lease is kept
            await asyncio.sleep(1.5)

    async def leave(self) -> None:
        await self._member.leave(15)
        await self._member.store.close()
        await self._presence.withdraw()

    def kill(self) -> None:
        """What it has sent still arrives; nothing else of it has any effect."""
        self._link.freeze()
        self._network.is_cut = True
        for task in self._tasks:
            task.cancel()


class _Network:
    """A broker's connections to the others. In a disturbed cluster some calls arrive after their caller has given up,
    and some are cancelled while they run, as when a connection ends."""

    def __init__(self, find: Callable[[Node], _Member | None], random: Random, cluster: Cluster) -> None:
        self._find = find
        self._random = random
        self._cluster = cluster
        self._arrivals: dict[Node, float] = {}
        self.is_cut = False

    async def post(self, node: Node, call: Procedure[Any, Any], question: Any, body: Iterable[Any] = ()) -> _Posted:
        member, loop = self._find(node), asyncio.get_running_loop()
        if self.is_cut or member is None or member.server is None:
            raise PeerUnreachable(node.node_id, "it does not listen")
        fault = self._random.random() if self._cluster.is_disturbed else 1.0
        arrival = max(self._arrivals.get(node, 0.0), loop.time()) + self._random.uniform(0.0001, 0.002)
        self._arrivals[node] = arrival
        if fault < 0.005:
            arrival += self._random.uniform(_PEER_TIMEOUT_S, 2 * _PEER_TIMEOUT_S)
        answered: asyncio.Future[Any] = loop.create_future()

        def arrive() -> None:
            task = asyncio.ensure_future(_serve(member.service, call, question, b"".join(body), answered))
            if 0.005 <= fault < 0.02:
                loop.call_later(self._random.uniform(0.001, 0.02), task.cancel)

        loop.call_at(arrival, arrive)
        return _Posted(answered)

    async def ask(
        self, node: Node, call: Procedure[Any, Any], question: Any, body: Iterable[Any] = (), timeout_s: float = 0
    ) -> PeerResponse[Any]:
        return await (await self.post(node, call, question, body)).answer()


async def _serve(
    service: PeerService, call: Procedure[Any, Any], question: Any, body: bytes, answered: asyncio.Future[Any]
) -> None:
    try:
        if call.name not in service._handlers:
            raise RequestError(f"this broker does not know the call {call.name!r}")
        kind, handler = service._handlers[call.name]
        reply = await handler(decoder(kind).decode(msgspec.msgpack.encode(question)), body)
        fields = decoder(call.response).decode(msgspec.msgpack.encode(reply.fields))
        answered.set_result(PeerResponse(fields, b"".join(reply.pieces)))
    except LogMQError as error:
        answered.set_result(error_of(failure_of(error)))


class _Posted:
    def __init__(self, answered: asyncio.Future[Any]) -> None:
        self._answered = answered

    async def answer(self, timeout_s: float = 0) -> PeerResponse[Any]:
        outcome = Unavailable("the other broker has not answered")
        with suppress(TimeoutError):
            async with asyncio.timeout(_PEER_TIMEOUT_S):
                outcome = await asyncio.shield(self._answered)
        if isinstance(outcome, LogMQError):
            raise outcome
        return outcome
