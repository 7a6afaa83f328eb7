"""Whole brokers on the simulated network: one on a simulated disk, or a cluster whose services are in memory.

A host runs one process after another, as a supervisor would.
"""

import asyncio
from abc import ABC, abstractmethod
from collections.abc import Iterator
from contextlib import AsyncExitStack, contextmanager, suppress
from functools import partial
from pathlib import Path
from random import Random
from typing import Any
from unittest.mock import patch

from msgspec.structs import replace
from tests.simulation.cluster.database import Database, DatabaseLink
from tests.simulation.cluster.world import Faults, Link, LinkObjects, World
from tests.simulation.disk import SimulatedDisk
from tests.simulation.network import Network
from tests.simulation.parties import Party, current_party
from tests.support.brokers import store_on

from logmq.broker.broker import BrokerCore
from logmq.config import Config, SyncMode
from logmq.config.kinds import is_postgresql
from logmq.diagnostics.metrics import ClusterMetrics
from logmq.errors import LogMQError
from logmq.peers.introduction import Introduction
from logmq.security.security import Security
from logmq.server.engines import maintain, unless_stopped
from logmq.server.fallback import Fallback
from logmq.server.peering import make_peering
from logmq.server.reception import Reception
from logmq.storage.cluster import engine as cluster_engine
from logmq.storage.cluster.recovery.database_rollback import LastSeen
from logmq.storage.cluster.services.etcd_space import watch_space
from logmq.storage.cluster.services.postgresql.pool import KeptConnections
from logmq.storage.cluster.services.services import StoreStatus
from logmq.storage.engine import Engine
from logmq.storage.life import Life, Phase
from logmq.storage.local.engine import LocalEngine
from logmq.storage.local.loss_check import LossCheck
from logmq.storage.local.meta import SqliteMeta, finish_drops
from logmq.storage.sole_member import SoleMember
from logmq.wire.cluster_status import EtcdStatus

LINGER_MS = 5
PORT = 8080
_EVICTED_DRAIN_S = 0.25
_REJOIN_PAUSE_S = 0.5


class Host(ABC):
    """A machine with a broker. `start` returns when that listens; the other methods return when its successor does."""

    def __init__(self, name: str, network: Network, config: Config, random: Random, skew_s: float) -> None:
        """The clock of each process is wrong by up to `skew_s`."""
        self.name = name
        self.broker: BrokerCore | None = None
        self.party: Party
        self.downtimes: list[tuple[float, float]] = []
        """The periods in which it did not listen, for whatever reason."""
        self._network = network
        self._config = replace(config, advertise=config.advertise or (name, PORT))
        self._random = random
        self._skew_s = skew_s
        self._loop = asyncio.get_running_loop()
        self._is_listening = asyncio.Event()
        self.life = Life()
        self._fallback: Fallback | None = None
        self._down_since_s = 0.0
        self._down_s = 0.0
        """For how long the host stays down after its process has ended."""

    async def start(self) -> None:
        self._supervisor = asyncio.ensure_future(self._supervise())
        await self.wait_until_listening()

    async def wait_until_listening(self) -> None:
        listening = asyncio.ensure_future(self._is_listening.wait())
        await asyncio.wait([listening, self._supervisor], return_when=asyncio.FIRST_COMPLETED)
        if self._supervisor.done():
            self._supervisor.result()

    async def restart(self, down_s: float = 0) -> None:
        """Stop the broker gracefully, as SIGTERM does."""
        await self.wait_until_listening()
        self._down_s = down_s
        self.life.enter(Phase.LEAVING)
        self._stop()
        await self.wait_until_listening()

    async def kill(self, down_s: float = 0) -> None:
        await self.wait_until_listening()
        self._die(down_s, silence_s=0)
        await self.wait_until_listening()

    async def cut_power(self, down_s: float = 1) -> None:
        await self.wait_until_listening()
        self._die(down_s, silence_s=down_s)
        await self.wait_until_listening()

    def replace_process(self, **settings: Any) -> None:
        """Kill the process in whatever phase, and start one with these settings. It does not wait."""
        self._config = replace(self._config, **settings)
        if not self._death.done():
            self._die(down_s=1, silence_s=0)

    async def freeze(self, seconds: float) -> None:
        """Suspend the broker for a time, as SIGSTOP does."""
        await self.wait_until_listening()
        party = self.party
        party.freeze()
        await asyncio.sleep(seconds)
        party.thaw()

    def _stop(self) -> None:
        self._note_down()
        self._stopping.set()

    def _die(self, down_s: float, silence_s: float) -> None:
        self._note_down()
        self._down_s = down_s
        self._network.kill(self.party, silence_s)
        self._death.set_result(None)

    def _note_down(self) -> None:
        if self._is_listening.is_set():
            self._is_listening.clear()
            self._down_since_s = self._loop.time()

    async def _supervise(self) -> None:
        while True:
            wrong_by_s = self._random.uniform(0, self._skew_s)
            self.party = Party(self.name, wrong_by_s=wrong_by_s, uptime_s=self._random.uniform(0, 1000))
            self._stopping = asyncio.Event()
            self._death = self._loop.create_future()
            self._is_evicted = False

            process = self.party.start(self._serve())
            await asyncio.wait([process, self._death], return_when=asyncio.FIRST_COMPLETED)
            if not self._death.done():
                process.result()
                self._network.kill(self.party)

            self.broker = None
            await self._after_exit()
            await asyncio.sleep(self._down_s)
            self._down_s = 1
            self._renew_life()

    def _renew_life(self) -> None:
        """A real broker rejoins in the same process."""
        if self.life.will_rejoin and not self._death.done():
            self.life.on_change = lambda: None
            self.life.enter(Phase.WAITING)
            self.life.enter(Phase.JOINING)
        else:
            self.life = Life()

    async def _serve(self) -> None:
        """The life of `server.Server`, without its sockets and signals."""
        config, clock = self._config, self.party
        async with AsyncExitStack() as stack:
            if (engine := await self._open_engine(stack)) is None:
                return
            try:
                connections = await self._start_broker(engine, stack, config, clock)
            except LogMQError:
                if config.cluster is None:
                    raise
                return  # a service has failed, and the next process tries again
            maintenance = asyncio.create_task(maintain(engine.store))
            self._network.listen(self.party, lambda address: connections.new(None, address))
            if self._fallback is not None:
                self._fallback.admit = connections.new
            self.life.enter(Phase.SERVING)
            if not self._stopping.is_set():
                self._is_listening.set()
                self.downtimes.append((self._down_since_s, self._loop.time()))

            await self._stopping.wait()
            if not self._is_evicted:
                await engine.leave()
            self._network.stop_listening(self.party)
            if self.life.will_rejoin:
                self._open_fallback()
            maintenance.cancel()
            drain_s = _EVICTED_DRAIN_S if self._is_evicted else config.drain_timeout_ms / 1000
            await connections.drain(drain_s, engine.give_up)

    def _open_fallback(self) -> None:
        self._network.listen(self.party, partial(self._fallback.new, None))

    async def _start_broker(self, engine: Engine, stack: AsyncExitStack, config: Config, clock: Party) -> Any:
        peering = security = None
        if config.cluster is not None:
            peering = make_peering(engine.membership, None, engine.store.metrics.problems, stack)
        broker = self.broker = await BrokerCore.start(
            engine.meta,
            engine.store,
            config,
            clock,
            membership=engine.membership,
            peering=peering,
            users=lambda: security,
            life=self.life,
        )
        stack.push_async_callback(broker.stop)
        security = await Security.open(engine.meta, config, clock)
        stack.callback(security.close)
        await broker.start_schedules()
        return Reception.open([], engine, broker, security, config, clock, stack, None).connections

    @abstractmethod
    async def _open_engine(self, stack: AsyncExitStack) -> Engine | None:
        """None if the process has to try again."""

    async def _after_exit(self) -> None:  # noqa: B027
        """Prepare what the next process finds."""


class _DiskHost(Host):
    """The host of a single broker. Its Meta is a real file, which a power cut does not harm."""

    def __init__(self, *arguments: Any, directory: Path) -> None:
        super().__init__(*arguments)
        self.disk = SimulatedDisk(self._random, cache_miss_rate=self._random.choice([0, 0.1, 0.9]))
        self._directory = directory
        self._has_lost_power = False

    async def cut_power(self, down_s: float = 1) -> None:
        """The cut comes in the middle of one of the next writes, or after a moment if there are none."""
        await self.wait_until_listening()
        death = self._death
        self._has_lost_power = True
        self.disk.on_cut = lambda: self._die(down_s, silence_s=down_s)
        self.disk.cut_after(self._random.randint(1, 10))
        await asyncio.wait([death], timeout=0.5)
        if not death.done():
            self.disk.on_cut()
        await self.wait_until_listening()

    async def _open_engine(self, stack: AsyncExitStack) -> Engine:
        config, clock = self._config, self.party
        self.disk.path = self._directory
        meta = self._meta = SqliteMeta(self._directory, replace(config, sync=SyncMode("never")), clock)
        await finish_drops(meta, self.disk)
        store = await store_on(self.disk, meta, config, clock)
        loss_check = LossCheck(self.disk, meta, store, config)
        stack.push_async_callback(loss_check.close)
        await meta.raise_log_ids(store.log_id_max)
        await loss_check.open_epoch(clock.now_ms(), [], had_meta=bool(self.downtimes))
        store.finish_drops_of(meta)
        return LocalEngine(meta, store, SoleMember(self.name, PORT, config.node_id), ())

    async def _supervise(self) -> None:
        try:
            await super()._supervise()
        finally:
            await self._meta.close()

    async def _after_exit(self) -> None:
        await self._meta.close()
        self.disk = self.disk.crash() if self._has_lost_power else self.disk.kill()
        self._has_lost_power = False


class _ClusterHost(Host):
    def __init__(self, *arguments: Any) -> None:
        super().__init__(*arguments)
        self._last_seen = LastSeen()

    async def _after_exit(self) -> None:
        was_stopped = self._stopping.is_set() and not self._is_evicted
        if was_stopped or self._death.done():  # otherwise a real broker rejoins in the same process
            self._last_seen.connections.close()
            self._last_seen = LastSeen()
        elif self._config.is_on_postgresql and self._is_evicted:
            self._down_s = 0

    async def _open_engine(self, stack: AsyncExitStack) -> Engine | None:
        introduction = Introduction()
        self._fallback = Fallback(self.life, self._config, introduction.name)
        self._open_fallback()
        with suppress(LogMQError):
            address = self._config.advertise
            opening = cluster_engine.ClusterEngine.open(
                self._config,
                address,
                stack,
                self._on_lost,
                salvages=True,
                last_seen=self._last_seen,
                life=self.life,
                prober=introduction,
            )
            return await (unless_stopped(opening, self._stopping) if self._config.is_on_postgresql else opening)
        self.life.enter(Phase.WAITING)
        if self._config.is_on_postgresql:  # it pauses with its fallback open
            self._down_s = 0
            await asyncio.sleep(_REJOIN_PAUSE_S)

    def _on_lost(self, _error: BaseException) -> None:
        if current_party() is self.party:
            self._is_evicted = True
            self.life.enter(Phase.EVICTED)
            self._stop()


class _Etcd(Link):
    """Adds what only a whole engine asks of etcd."""

    def on_break(self, callback: object) -> None:
        pass

    async def status(self) -> EtcdStatus:
        return EtcdStatus()

    async def describe(self) -> StoreStatus:
        return StoreStatus(etcd=await self.status())

    async def monitor(self, metrics: ClusterMetrics) -> None:
        await watch_space(self.status, metrics, self.problems)

    async def close(self) -> None:
        pass


class Services:
    """The etcd or the database of a cluster, and its object store."""

    def __init__(self, random: Random) -> None:
        self.world = World()
        self.database = Database(self.world)
        self.faults = Faults(delay_max_s=0.002)
        self._random = random

    @contextmanager
    def in_use(self) -> Iterator[None]:
        """Within this block, an engine that connects to its services gets these."""

        async def connect_to_kv(url: str, kept: KeptConnections | None = None, **_: object) -> Link:
            if is_postgresql(url):
                return DatabaseLink(self.database, self._random, self.faults, url, kept)
            return _Etcd(self.world, self._random, self.faults)

        async def connect_to_store(keys: Link, url: str | None) -> LinkObjects:
            return LinkObjects(keys if url is None else Link(self.world, self._random, self.faults))

        with patch.multiple(cluster_engine, connect_kv=connect_to_kv, connect_objects=connect_to_store):
            yield


def single_broker(network: Network, config: Config, random: Random, skew_s: float, directory: Path) -> list[Host]:
    return [_DiskHost("broker", network, config, random, skew_s, directory=directory)]


def cluster(network: Network, config: Config, random: Random, skew_s: float, count: int) -> list[Host]:
    if not config.is_on_postgresql:
        config = replace(config, cluster="etcd://etcd", objects="s3://objects", cluster_linger_ms=LINGER_MS)
    return [_ClusterHost(f"broker-{number}", network, config, random, skew_s) for number in range(1, count + 1)]
