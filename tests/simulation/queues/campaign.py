"""The clients of a queue against a single broker that loses power, or a cluster that loses brokers."""

import asyncio
from collections.abc import Callable, Iterator
from contextlib import contextmanager, nullcontext, suppress
from pathlib import Path
from random import Random
from unittest.mock import patch

from tests.faults.job_history import JobHistory
from tests.simulation.disk import PowerCut, SimulatedDisk
from tests.simulation.interleaving import scheduler
from tests.simulation.interleaving.brokers import Cluster
from tests.simulation.queues.clients import GROUP, TOPIC, Clients, SteppingClock
from tests.simulation.queues.graph_clients import GraphClients
from tests.support.brokers import store_on

from logmq.broker.broker import BrokerCore
from logmq.broker.queues.bundles import copier
from logmq.broker.queues.intake import chunks, lookahead, priority_search
from logmq.broker.queues.messages import scanning, stretches
from logmq.broker.queues.state import job_list, zones
from logmq.broker.queues.storing import state_log
from logmq.config import Config, SyncMode
from logmq.errors import LogMQError
from logmq.limits import QUEUE_RETRY_S
from logmq.model import QUEUES_TOPIC, TopicPartition
from logmq.runtime.sources import RANDOM
from logmq.storage.engine import LogStore, specs_of
from logmq.storage.local.meta import SqliteMeta, finish_drops
from logmq.storage.local.recovery.found_topics import find_topics
from logmq.storage.local.store import LocalStore
from logmq.testing.faults import Faults, with_faults

LOSSES = ("flipped bit", "missing file", "empty log", "missing entry", "logs alone")
"""The ways in which the stored state of a queue is harmed."""

_CONFIG = Config(retention_check_interval_ms=1000, checkpoint_interval_ms=3000)
_LIFE_COUNT = 6


@contextmanager
def _small_limits(random: Random, has_backlog: bool) -> Iterator[None]:
    """So that snapshots are frequent and take several appends, lists have several blocks, and bundles are small."""
    RANDOM.seed(random.random())
    with (
        patch.multiple(state_log, QUEUE_LOG_SIZE_MIN=random.choice([2000, 20_000]), _APPEND_SIZE=200),
        patch.multiple(job_list, _BLOCK_COUNT=2, _PACKED_BLOCKS=2),
        patch.multiple(copier, BUNDLE_COUNT_MAX=3),
        patch("logmq.broker.queues.bundles.topic.BUNDLE_RETENTION_MIN_MS", 1000),
        _short_read_ahead(random) if has_backlog else nullcontext(),
    ):
        yield


@contextmanager
def _short_read_ahead(random: Random) -> Iterator[None]:
    """So that most jobs stay on disk, and urgent ones are read out of turn."""
    catch_up_s = random.choice([0, 3, 3])
    with (
        patch.multiple(chunks, QUEUE_READ_AHEAD_COUNT=1, _READ_AHEAD_MIN=1, READ_SIZE=1),
        patch.multiple(priority_search, QUEUE_CATCH_UP_S=catch_up_s),
        patch.multiple(stretches, READ_SIZE=random.choice([1, 1000])),
        patch.multiple(lookahead, _GAPS_MAX=random.choice([2, 50])),
        patch.multiple(scanning, _STEP_COUNT=random.choice([2, 500])),
        patch.multiple(zones, _COUNT_MAX=random.choice([5, 1000])),
    ):
        yield


async def _maintain(stores: Callable[[], list[LogStore]]) -> None:
    while True:
        await asyncio.sleep(1)
        for store in stores():
            with suppress(LogMQError):
                await store.maintain()


class _Machine:
    """Each life of its broker has an event loop of its own, which ends when the power is cut."""

    def __init__(
        self, random: Random, directory: Path, loss: str | None, has_backlog: bool, kind: type[Clients]
    ) -> None:
        self.clock = SteppingClock()
        self.clients = kind(random, self.clock, lambda: self._broker, has_backlog)
        self.problems: list[str] = []
        self._random = random
        self._directory = directory
        self._loss = loss
        self._disk = SimulatedDisk(random)

    def run(self) -> None:
        for number in range(_LIFE_COUNT):
            scheduler.run(self._live(number), self._random, expected=PowerCut)
            self._disk = self._disk.crash()
            self.clock.start_s = self._ended_s + 0.01
            self.clients.history.crashes_s.append(self.clock.start_s)

    async def _live(self, number: int) -> None:
        meta, faults = SqliteMeta(self._directory, Config(sync=SyncMode("never")), self.clock), Faults()
        await finish_drops(meta, self._disk)
        if number == _LIFE_COUNT // 2 and self._loss is not None:
            await self._harm(meta)
            if self._loss == "logs alone":
                meta = await self._replace(meta)
        store = await self._open(meta)
        self._broker = await BrokerCore.start(meta, with_faults(store, faults), _CONFIG, self.clock)
        if not number:
            await self.clients.prepare()
        self.problems += [problem for report in await self._broker.queues.reports_here() for problem in report.problems]
        tasks = [*self.clients.start(), asyncio.ensure_future(_maintain(lambda: [store]))]
        await (self.clients.finish() if number == _LIFE_COUNT - 1 else self._disturb(faults))
        for task in tasks:
            if task.done() and not isinstance(task.exception(), PowerCut | None):
                raise task.exception()
        for task in tasks:
            task.cancel()
        await meta.close()
        self._ended_s = self.clock.monotonic()

    async def _open(self, meta: SqliteMeta) -> LocalStore:
        return await store_on(self._disk, meta, _CONFIG, self.clock)

    async def _disturb(self, faults: Faults) -> None:
        random = self._random
        was_full = False
        for _ in range(3):
            await asyncio.sleep(random.uniform(0, 1.5))
            was_full |= faults.is_full
            faults.is_full = random.random() < 0.15
            faults.delay_s = random.choice([0, 0, 0.02])
            self.clock.wrong_by_ms += random.choice([0] * 12 + [-30_000, 30_000])
        faults.is_full = False
        if was_full and isinstance(self.clients, GraphClients):  # parents' uuids may be only in memory until then
            await asyncio.sleep(3 * QUEUE_RETRY_S)
        self._disk.cut_after(random.randrange(1, 40))
        with suppress(PowerCut):
            for _ in range(500):
                await asyncio.sleep(0.01)
                self._disk.check_power()
        await asyncio.sleep(0.01)  # for what the broker would still confirm

    async def _harm(self, meta: SqliteMeta) -> None:
        store = await self._open(meta)
        if self._loss == "empty log":
            await store.drop([TopicPartition(QUEUES_TOPIC, 0)])
            await store.create([specs_of(topic)[0] for topic in await meta.topics() if topic.name == QUEUES_TOPIC])
        await store.close()
        sizes = self._disk.sizes()
        files = [name for name in sizes if name.startswith(QUEUES_TOPIC) and name.endswith(".log") and sizes[name]]
        last = max(files, key=_base, default="")
        if self._loss == "flipped bit":
            self._disk.flip(last, sizes[last] - 1 - self._random.randrange(min(100, sizes[last])), 0)
        elif self._loss == "missing file":
            self._disk.unlink(last)
        elif self._loss == "missing entry":
            await meta.change_entries("queue", {f"{GROUP} {TOPIC}": None})
        elif self._loss == "logs alone":
            for name in [name for name in sizes if not name.endswith(".log")]:
                self._disk.unlink(name)
        self.clients.history.lost_state = self._loss not in {"missing entry", "logs alone"}

    async def _replace(self, meta: SqliteMeta) -> SqliteMeta:
        """A Meta that knows only what the logs tell."""
        await meta.close()
        self._directory /= "new"
        self._directory.mkdir()
        meta = SqliteMeta(self._directory, Config(sync=SyncMode("never")), self.clock)
        await find_topics(meta, self._disk, _CONFIG, self.clock.now_ms())
        return meta


def _base(name: str) -> int:
    return int(name.removesuffix(".log").partition("+")[2] or 0)


def run_single(
    seed: int, directory: Path, loss: str | None = None, *, has_backlog: bool = False, kind: type[Clients] = Clients
) -> tuple[JobHistory, list[str]]:
    """The history, and the problems that the queue reported at its starts."""
    random = Random(seed)
    with _small_limits(random, has_backlog):
        machine = _Machine(random, directory, loss, has_backlog, kind)
        machine.run()
    return machine.clients.history, machine.problems


def run_cluster(seed: int, directory: Path, *, has_backlog: bool = False, kind: type[Clients] = Clients) -> JobHistory:
    """Brokers are stopped, or cut off and replaced while their clients go on asking them."""
    random = Random(seed)
    cluster = Cluster(random, directory)
    clients = kind(random, SteppingClock(), lambda: random.choice(cluster.servers).broker, has_backlog)

    async def main() -> None:
        await cluster.start()
        await clients.prepare()
        tasks = [
            *clients.start(),
            asyncio.ensure_future(_maintain(lambda: [one.broker.led for one in cluster.servers])),
        ]
        for _ in range(2):
            await asyncio.sleep(random.uniform(2, 5))
            coordinating = [one for one in cluster.servers if await one.broker.queues.reports_here()]
            cluster.is_disturbed = True
            victim = random.choice(coordinating * 3 + cluster.servers)
            await cluster.replace(victim, is_killed=random.random() < 0.6)
            await asyncio.sleep(7)
        cluster.is_disturbed = False
        await clients.finish()
        assert not any(task.exception() for task in tasks if task.done())

    with _small_limits(random, has_backlog):
        scheduler.run(main(), random)
    return clients.history
