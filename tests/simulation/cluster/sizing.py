"""The load that a broker of a large cluster puts on its services, counted in virtual time.

The engine is the real one. The broker is alone, with all its partitions in the lanes that it would lead, so that its
commits move as many heads as in the cluster; the load of a cluster is that of one broker times their number."""

import asyncio
from collections import Counter
from collections.abc import Callable, Iterable, Mapping, Sequence
from contextlib import suppress
from dataclasses import dataclass, field
from random import Random

from tests.contract.stores import Bench, lead_all
from tests.simulation.cluster.world import World
from tests.support.clocks import LoopClock

from logmq.config import Config, topic_settings
from logmq.diagnostics.problems import Problems
from logmq.model import Format, Octets, TopicPartition
from logmq.records.records import BatchRecord, encode
from logmq.storage.cluster.formats import BROKERS, COUNTERS, LANE_COUNT
from logmq.storage.cluster.metadata.identity import claim
from logmq.storage.cluster.metadata.view import announcement
from logmq.storage.cluster.services.services import StoredValue
from logmq.storage.cluster.store import ClusterStore
from logmq.storage.engine import Append, Appended, LogSpec, Node


@dataclass
class Latencies:
    """The latency of the services in seconds: S3 in the same region, etcd over three zones."""

    put_s: float = 0.060
    put_s_per_mib: float = 0.015
    get_s: float = 0.030
    transaction_s: float = 0.006


@dataclass
class Services:
    """`KVStore` and `Objects` that are slow, never fail, and count calls."""

    world: World = field(default_factory=World)
    latencies: Latencies = field(default_factory=Latencies)
    calls: Counter[str] = field(default_factory=Counter)
    put_bytes: int = 0
    revision: int = 0
    problems: Problems = field(default_factory=Problems)

    async def _call[T](self, kind: str, seconds: float, act: Callable[[], T]) -> T:
        self.calls[kind] += 1
        await asyncio.sleep(seconds)
        return act()

    async def get(self, key: str, *span: int) -> StoredValue | bytes | None:
        """Read a key, or with a range an object."""
        if span:
            return await self._call("get", self.latencies.get_s, lambda: self.world.get(key, *span))
        return await self._call("read", self.latencies.transaction_s, lambda: self.world.values.get(key))

    async def under(self, prefix: str) -> dict[str, StoredValue]:
        def look() -> dict[str, StoredValue]:
            return {key: one for key, one in self.world.values.items() if key.startswith(prefix)}

        return await self._call("read", self.latencies.transaction_s, look)

    async def commit(
        self, expected: Mapping[str, int], puts: Mapping[str, bytes], deletes: Iterable[str] = ()
    ) -> int | None:
        return await self._call(
            "transaction", self.latencies.transaction_s, lambda: self.world.commit(expected, puts, deletes)
        )

    async def put(self, name: str, *parts: Octets) -> None:
        data = b"".join(parts)
        kind = f"put {name.partition('/')[0]}"
        self.put_bytes += len(data)
        seconds = self.latencies.put_s + self.latencies.put_s_per_mib * len(data) / 2**20
        await self._call(kind, seconds, lambda: self.world.put(name, data))

    async def names(self, prefix: str) -> list[str]:
        return await self._call("list", self.latencies.get_s, lambda: self.world.names(prefix, late=False))

    async def delete(self, names: Iterable[str]) -> None:
        gone = list(names)
        await self._call("delete", self.latencies.get_s, lambda: self.world.delete(gone))

    @property
    def puts(self) -> int:
        """The number of objects written, of all kinds."""
        return sum(count for kind, count in self.calls.items() if kind.startswith("put "))


@dataclass(frozen=True)
class Load:
    """The load on a broker."""

    partitions: int
    bytes_per_s: float
    batch_size: int = 64 * 1024
    lanes: int = LANE_COUNT
    """The number of lanes that hold the partitions."""
    seconds: float = 60.0


@dataclass
class Broker:
    """A broker that leads all lanes, with its own services."""

    services: Services
    store: ClusterStore
    specs: Sequence[LogSpec]
    ack_s: list[float] = field(default_factory=list)

    @classmethod
    async def start(cls, services: Services, load: Load, config: Config, incarnation: str = "a") -> Broker:
        """Open it, with what earlier brokers left in the same services."""
        announced = announcement(Node(1, incarnation, 1), "1")
        services.world.commit({}, {BROKERS + incarnation: announced, COUNTERS: b'{"cluster_id": "c"}'}, ())
        services.revision = services.world.revision
        await claim(services, services)  # type: ignore[arg-type]
        settings = topic_settings(config, {})
        specs = [
            LogSpec(TopicPartition("t", index), _log_id(index, load.lanes), Format.BATCH, settings)
            for index in range(load.partitions)
        ]
        bench = Bench(config, specs=specs)
        clock = LoopClock(asyncio.get_running_loop())
        store = await lead_all(services, services, incarnation, services, bench, clock)  # type: ignore[arg-type]
        return cls(services, store, specs)

    async def carry(self, load: Load, seed: int = 1) -> None:
        """Send batches at an even rate to random partitions; returns when the last one is acknowledged."""
        random, loop = Random(seed), asyncio.get_running_loop()
        data = encode([BatchRecord(0, 0, None, random.randbytes(load.batch_size))])
        maintaining = asyncio.ensure_future(self._maintain())
        pause_s, began = load.batch_size / load.bytes_per_s, loop.time()
        under_way: set[asyncio.Task[None]] = set()
        for number in range(int(load.seconds / pause_s)):
            await asyncio.sleep(max(0.0, began + number * pause_s - loop.time()))
            task = asyncio.ensure_future(self._send(random.choice(self.specs).partition, data))
            under_way.add(task)
            task.add_done_callback(under_way.discard)
        while under_way:
            await asyncio.wait(under_way)
        await asyncio.sleep(max(0.0, began + load.seconds - loop.time()))
        maintaining.cancel()
        with suppress(asyncio.CancelledError):
            await maintaining

    async def _send(self, partition: TopicPartition, data: bytes) -> None:
        began = asyncio.get_running_loop().time()
        (result,) = await self.store.append([Append(partition, data, (0,), (0,), 1, 0)])
        assert isinstance(result, Appended), result
        self.ack_s.append(asyncio.get_running_loop().time() - began)

    async def _maintain(self) -> None:
        while True:
            await asyncio.sleep(1)
            await self.store.maintain()


def _log_id(index: int, lanes: int) -> int:
    """Consecutive log ids in the first `lanes` lanes."""
    return (1 + index // lanes) * LANE_COUNT + index % lanes
