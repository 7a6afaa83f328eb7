"""Real brokers in virtual time for the tests of queues: a single one that can restart, or a cluster of three."""

import asyncio
import inspect
from collections.abc import Awaitable, Callable, Mapping
from pathlib import Path
from random import Random
from typing import Any, NamedTuple

import pytest
from tests.simulation.disk import SimulatedDisk
from tests.simulation.interleaving import scheduler
from tests.simulation.interleaving.brokers import Cluster
from tests.support.brokers import store_on
from tests.support.clocks import LoopClock

from logmq.broker.broker import BrokerCore
from logmq.broker.consuming.reading import find_records
from logmq.broker.producing import contents
from logmq.broker.producing.contents import Content
from logmq.config import Config, SyncMode
from logmq.model import Format, TopicPartition
from logmq.records.records import BatchRecord
from logmq.runtime.sources import RANDOM
from logmq.storage.calls import all_stored
from logmq.storage.local.meta import SqliteMeta
from logmq.storage.local.names import META
from logmq.storage.local.recovery.found_topics import find_topics
from logmq.testing.faults import Faults, with_faults
from logmq.wire.jobs import Ack, JobId, Outcome, QueueReport, TakeRequest

GROUP, TOPIC, DEAD = "mailers", "emails", "dlq.emails.mailers"


class Job(NamedTuple):
    id: JobId
    token: int
    attempt: int
    record: BatchRecord
    group: str

    @property
    def value(self) -> bytes | None:
        return self.record.value


class Rig:
    """What the tests do with queues. `broker` is any broker."""

    broker: BrokerCore
    clock: LoopClock

    async def create(
        self, name: str = TOPIC, format: Format = Format.BATCH, partitions: int = 1, **settings: str
    ) -> None:
        overrides = {setting.replace("_", "."): value for setting, value in settings.items()}
        await self.broker.topics.create(name, format=format, partition_count=partitions, overrides=overrides)

    async def configure(self, group: str = GROUP, **settings: Any) -> None:
        changes = {name.replace("_", "."): str(value) for name, value in settings.items()}
        await self.broker.groups.settings.alter(group, changes)

    async def send(
        self, *values: bytes | Content, topic: str = TOPIC, partition: int = 0, key: bytes | None = None, **headers: Any
    ) -> int:
        """Store messages in one batch, and return the offset of the first. `delay="1s"` sets `logmq-job-delay`."""
        named = tuple([("logmq-job-" + name.replace("_", "-"), str(text).encode()) for name, text in headers.items()])
        given = [one if isinstance(one, Content) else Content(one, key, named) for one in values]
        broker = self.broker
        append = contents.append_of(
            await broker.topics.find(topic), TopicPartition(topic, partition), given, self.clock.now_ms()
        )
        return all_stored(await broker.records.append([append]))[0].first_offset

    async def take(
        self, count: int = 1, *, group: str = GROUP, topic: str = TOPIC, worker: str = "w", **options: Any
    ) -> list[Job]:
        request = TakeRequest({topic: options.pop("partitions", None)}, worker, count, **options)
        jobs = []
        for taken in await self.broker.queues.workers.take(group, request):
            assert [record.offset for record in taken.records()] == taken.offsets
            assert [record.value for record in taken.records()] == taken.values()
            for record, attempt in zip(taken.records(), taken.attempts, strict=True):
                jobs.append(Job(JobId(taken.partition, record.offset), taken.token, attempt, record, group))
        return jobs

    async def values(self, count: int = 1000, **options: Any) -> list[bytes | None]:
        return [job.value for job in await self.take(count, **options)]

    async def ack(self, *jobs: Job, outcome: Outcome = Outcome.DONE, **options: Any) -> None:
        acks = [Ack(TOPIC, job.id.partition, [job.id.offset], outcome, job.token, **options) for job in jobs]
        for error in await self.broker.queues.workers.acknowledge(jobs[0].group, "w", acks):
            if error is not None:
                raise error

    async def report(self, group: str = GROUP) -> QueueReport:
        (report,) = await self.broker.queues.reports(group)
        return report

    async def counts(self, group: str = GROUP) -> tuple[int, int, int, int]:
        """Ready, delayed, running and dead."""
        report = await self.report(group)
        return report.ready, report.delayed, report.running, report.failed

    async def read(self, topic: str = DEAD) -> list[BatchRecord]:
        broker, partition = self.broker, TopicPartition(topic, 0)
        await broker.topics.find(topic)
        await broker.refresh_bounds([partition])
        start = broker.records.bounds(partition).log_start_offset
        return (await find_records(broker, partition, start, 100_000, 1 << 30)).records

    async def restart(self, *, crash: bool = False) -> None:
        """Replace the broker that has the queues."""
        raise NotImplementedError


class SingleRig(Rig):
    def __init__(self, random: Random, directory: Path) -> None:
        self._random, self._directory = random, directory
        self.disk = SimulatedDisk(random)
        self.faults = Faults()
        self.config = Config(retention_check_interval_ms=1000)
        self.clock = LoopClock(asyncio.get_running_loop())
        self.meta = SqliteMeta(directory, Config(sync=SyncMode("never")), self.clock)

    async def start(self) -> None:
        self.store = await store_on(self.disk, self.meta, self.config, self.clock)
        self.broker = await BrokerCore.start(self.meta, with_faults(self.store, self.faults), self.config, self.clock)

    async def stop(self) -> None:
        await self.broker.stop()
        await self.store.close()

    async def restart(self, *, crash: bool = False) -> None:
        if crash:
            self.faults.is_full, self.faults = True, Faults()  # the old broker stores nothing more
            await asyncio.sleep(2 * scheduler.DELAY_MAX_S)
            await self.broker.stop()
            self.disk = self.disk.crash()
        else:
            await self.stop()
        await self.start()

    async def files(self) -> dict[str, bytes]:
        """Stop the broker, copy its files including `meta.sqlite`, and start it again."""
        await self.stop()
        await self.meta.close()
        files = {name: self.disk.content(name) for name in self.disk.sizes()}
        files |= {path.name: path.read_bytes() for path in self._directory.glob(f"{META}*")}
        await self._start_on(files)
        return files

    async def restart_on(self, files: Mapping[str, bytes]) -> None:
        """Replace the broker by one that has only these files."""
        await self.stop()
        await self.meta.close()
        await self._start_on(files)

    async def _start_on(self, files: Mapping[str, bytes]) -> None:
        await asyncio.sleep(1)
        self.disk = SimulatedDisk(self._random)
        for path in self._directory.glob(f"{META}*"):
            path.unlink()
        for name, data in files.items():
            if name.startswith(META):
                (self._directory / name).write_bytes(data)
            else:
                file = self.disk.create(name)
                file.write_at(0, [data])
                file.sync()
        self.disk.sync_names()
        self.meta = SqliteMeta(self._directory, Config(sync=SyncMode("never")), self.clock)
        await find_topics(self.meta, self.disk, self.config, self.clock.now_ms())
        await self.start()

    async def maintain(self, seconds: int = 3) -> None:
        for _ in range(seconds):
            await asyncio.sleep(1.1)
            await self.store.maintain()

    async def close(self) -> None:
        await self.meta.close()


class ClusterRig(Rig):
    def __init__(self, random: Random, directory: Path) -> None:
        self.cluster = Cluster(random, directory)
        self.clock = LoopClock(asyncio.get_running_loop())
        self.start, self.close = self.cluster.start, self.cluster.close

    @property
    def broker(self) -> BrokerCore:
        """One that does not coordinate the group, so that every call is routed."""
        return min([server.broker for server in self.cluster.servers], key=self._coordinates)

    def _coordinates(self, broker: BrokerCore) -> bool:
        coordinators = broker.queues.coordinators
        return coordinators.partition_of(GROUP).index in coordinators.all()

    async def configure(self, group: str = GROUP, **settings: Any) -> None:
        await super().configure(group, **settings)
        await asyncio.sleep(1)

    async def restart(self, *, crash: bool = False) -> None:
        (server,) = [server for server in self.cluster.servers if self._coordinates(server.broker)]
        await self.cluster.replace(server, is_killed=crash)
        await asyncio.sleep(10 if crash else 2)

    async def maintain(self, seconds: int = 3) -> None:
        for _ in range(seconds):
            await asyncio.sleep(1.1)
            for server in self.cluster.servers:
                await server.broker.led.maintain()


def record_calls(monkeypatch: pytest.MonkeyPatch, owner: Any, name: str) -> list[tuple[Any, ...]]:
    """The arguments of each call from now on."""
    calls, original = [], getattr(owner, name)
    monkeypatch.setattr(owner, name, lambda *arguments: calls.append(arguments) or original(*arguments))
    return calls


def _on(*kinds: Any) -> Callable[[Callable[..., Awaitable[None]]], Callable[..., None]]:
    def decorate(test: Callable[..., Awaitable[None]]) -> Callable[..., None]:
        def run(kind: type[SingleRig | ClusterRig], tmp_path: Path, **arguments: Any) -> None:
            async def main() -> None:
                rig = kind(Random(1), tmp_path)
                await rig.start()
                try:
                    async with asyncio.timeout(100 * 86_400):
                        await test(rig, **arguments)
                finally:
                    await rig.close()

            RANDOM.seed(1)
            scheduler.run(main(), Random(1))

        names = ["kind", "tmp_path", *list(inspect.signature(test).parameters)[1:]]
        run.__signature__ = inspect.Signature(
            [inspect.Parameter(name, inspect.Parameter.KEYWORD_ONLY) for name in names]
        )
        run.__name__, run.__doc__ = test.__name__, test.__doc__
        return pytest.mark.parametrize("kind", kinds, ids=lambda kind: kind.__name__.removesuffix("Rig").lower())(run)

    return decorate


on_one_broker = _on(SingleRig)
on_a_cluster = _on(ClusterRig)
on_both_engines = _on(SingleRig, pytest.param(ClusterRig, marks=pytest.mark.slow))
on_both_engines_slowly = _on(SingleRig, pytest.param(ClusterRig, marks=pytest.mark.release))
"""Leaves the cluster to `make test-release`. Its brokers poll while a test waits, which costs processor time."""
