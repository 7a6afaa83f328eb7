"""The implementations of the storage contract, prepared for one test."""

from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from dataclasses import dataclass, field
from pathlib import Path
from random import Random

import pytest
from tests.simulation.cluster.world import Faults, Link, LinkObjects, World
from tests.simulation.disk import SimulatedDisk
from tests.support.clocks import MovedClock
from tests.support.shaking import cold_page_cache, shaken

from logmq.config import Config, topic_settings
from logmq.model import Format, TopicPartition
from logmq.records import frames
from logmq.runtime.clock import Clock
from logmq.storage.cluster.formats import BROKERS, LANE_COUNT
from logmq.storage.cluster.log.takeover import take
from logmq.storage.cluster.metadata.leadership import Leadership
from logmq.storage.cluster.metadata.view import look
from logmq.storage.cluster.services.services import KVStore, Objects, Presence
from logmq.storage.cluster.store import ClusterStore
from logmq.storage.engine import Append, LogSpec, LogStore
from logmq.storage.local.files import Directory, Files
from logmq.storage.local.store import LocalStore


@dataclass
class Bench:
    """A store under test, with its clock, configuration and topics."""

    config: Config = field(default_factory=Config)
    clock: MovedClock = field(default_factory=MovedClock)
    specs: list[LogSpec] = field(default_factory=list)
    failures: list[BaseException] = field(default_factory=list)

    def spec(self, topic: str, index: int = 0, format: Format = Format.PLAIN, **overrides: int | None) -> LogSpec:
        """A new log's spec, remembered for the next opening."""
        settings = topic_settings(self.config, {name.replace("_", "."): value for name, value in overrides.items()})
        spec = LogSpec(TopicPartition(topic, index), len(self.specs) + 1, format, settings)
        self.specs.append(spec)
        return spec


def append(partition: TopicPartition, *payloads: bytes) -> Append:
    """An append of plain frames."""
    data, starts = frames.encode(payloads)
    return Append(partition, data, starts, starts, len(data))


def open_local(files: Files, bench: Bench) -> LocalStore:
    """The local engine over a file layer."""
    return LocalStore.open(files, bench.specs, bench.config, bench.clock, bench.failures.append)


class LocalBackend:
    """Local files in a real directory."""

    def __init__(self, path: Path) -> None:
        self.path = path

    @asynccontextmanager
    async def open(self, bench: Bench) -> AsyncIterator[LogStore]:
        directory = Directory(self.path)
        store = open_local(directory, bench)
        try:
            yield store
        finally:
            await store.close()
            directory.close()


class ShakenBackend(LocalBackend):
    """The same with a cold page cache, and threads that pause at random lines."""

    @asynccontextmanager
    async def open(self, bench: Bench) -> AsyncIterator[LogStore]:
        with cold_page_cache(), shaken("storage", seed=1, probability=0.005):
            async with super().open(bench) as store:
                yield store


class SimulatedBackend:
    """Local files on the simulated disk, which persists between openings."""

    def __init__(self, seed: int) -> None:
        self.disk = SimulatedDisk(Random(seed))

    @asynccontextmanager
    async def open(self, bench: Bench) -> AsyncIterator[LogStore]:
        store = open_local(self.disk, bench)
        try:
            yield store
        finally:
            await store.close()


async def lead_all(
    kv: KVStore, objects: Objects, incarnation: str, presence: Presence, bench: Bench, clock: Clock | None = None
) -> ClusterStore:
    """Open the store of an announced broker of a cluster, which takes all lanes; no living broker may lead any."""
    leadership = Leadership(kv, incarnation, presence)
    store = ClusterStore(leadership, objects, bench.specs, bench.config, clock or bench.clock, bench.failures.append)
    taken = await take(leadership, (await look(kv)).orphans())
    assert len(taken) == LANE_COUNT, "a broker that lives leads lanes"
    await store.begin(taken)
    return store


class ClusterBackend:
    """The cluster engine over services in memory, which persist between openings."""

    def __init__(self) -> None:
        self.world = World()
        self._openings = 0

    @asynccontextmanager
    async def open(self, bench: Bench) -> AsyncIterator[LogStore]:
        self._openings += 1
        incarnation = f"broker-{self._openings}"
        link = Link(self.world, Random(self._openings), Faults(delay_max_s=0.0))
        presence = await link.announce(BROKERS + incarnation, b"", ttl_s=3600)
        store = await lead_all(link, LinkObjects(link), incarnation, presence, bench)
        try:
            yield store
        finally:
            await store.close()
            await presence.withdraw()


Backend = LocalBackend | SimulatedBackend | ClusterBackend


def make_backend(kind: str, path: Path) -> Backend:
    """The implementation of this name, empty."""
    if kind == "cluster":
        return ClusterBackend()
    if kind == "shaken":
        return ShakenBackend(path / "data")
    return LocalBackend(path / "data") if kind == "local" else SimulatedBackend(seed=1)


SHAKEN = pytest.param("shaken", marks=pytest.mark.slow)
BACKENDS = ("local", "simulated", "cluster", SHAKEN)
