"""One seeded run: producers, zombies, group members and HTTP-style transactions at once, then the checks."""

import asyncio
from collections.abc import Coroutine
from itertools import count
from pathlib import Path
from random import Random
from typing import Any

from tests.simulation.interleaving import scheduler
from tests.simulation.interleaving.brokers import Cluster, Single
from tests.simulation.interleaving.clients import INPUT, OUTPUTS, Member, Producer, Scene
from tests.simulation.interleaving.history import History, Outcome

from logmq.broker.broker import BrokerCore
from logmq.errors import LogMQError, RetriableError
from logmq.model import Format, TopicPartition
from logmq.records import batches
from logmq.records.records import BatchRecord, decode, encode
from logmq.storage.engine import Append

ENGINES = {"local": Single, "cluster": Cluster}

_INPUTS = [("alone-0", 0), ("alone-1", 0), ("shared", 0), ("shared", 1)]
"""The group and the partition of each input."""
_NO_INPUT = -1
_WORK_S = {Single: 4.0, Cluster: 12.0}
_CALM_S = 15.0
"""Enough to replace a dead broker, and for every transaction to time out."""


def run_campaign(engine: str, seed: int, directory: Path) -> tuple[list[str], History]:
    """The anomalies of a run, and its history."""
    random, history, anomalies = Random(seed), History(), []

    async def main() -> None:
        brokers = ENGINES[engine](random, directory)
        await brokers.start()
        try:
            anomalies.extend(await _Campaign(Scene(brokers, random, history)).run())
        finally:
            await brokers.close()

    scheduler.run(main(), random)
    return anomalies, history


class _Campaign:
    def __init__(self, scene: Scene) -> None:
        self._scene = scene
        self._tasks: list[asyncio.Task[None]] = []
        self._numbers = count()

    @property
    def _broker(self) -> BrokerCore:
        return self._scene.random.choice(self._scene.brokers.servers).broker

    def _start(self, work: Coroutine[Any, Any, None]) -> asyncio.Task[None]:
        self._tasks.append(asyncio.ensure_future(work))
        return self._tasks[-1]

    async def run(self) -> list[str]:
        scene = self._scene
        await self._broker.topics.create(INPUT, format=Format.BATCH, partition_count=2)
        await self._broker.topics.create(OUTPUTS[0].topic, format=Format.BATCH, partition_count=len(OUTPUTS))
        await asyncio.sleep(1)
        await asyncio.gather(*[self._store_unit(must_succeed=True) for _ in range(12)])
        for number in range(2):
            self._start(self._succeed_each_other(f"alone-{number}", f"alone-{number}", None))
            member = Member(scene, "shared", f"member-{number}")
            self._start(member.run())
            self._start(self._succeed_each_other(f"shared-{number}", "shared", member))
        self._start(self._store_units())
        disturbing = self._start(self._disturb())
        await asyncio.sleep(_WORK_S[type(scene.brokers)])
        scene.is_over = True
        await disturbing
        await asyncio.sleep(_CALM_S)
        for task in self._tasks:
            if task.done():
                task.result()
        return await self._check()

    async def _succeed_each_other(self, id: str, group: str, member: Member | None) -> None:
        """Start producers with one transactional id, often while the last one still runs."""
        scene = self._scene
        while not scene.is_over:
            name, is_new = f"{id}/{next(self._numbers)}", scene.random.random() < 0.5
            producer = Producer(scene, name, id, group, member, is_new=is_new)
            running = self._start(producer.run(lambda *input: _INPUTS.index(input)))
            await asyncio.wait([running], timeout=scene.random.expovariate(1 if member is None else 0.3))

    async def _store_units(self) -> None:
        while not self._scene.is_over:
            self._start(self._store_unit(must_succeed=False))
            await asyncio.sleep(self._scene.random.uniform(0, 0.4))

    async def _store_unit(self, *, must_succeed: bool) -> None:
        """What `POST /transactions` does."""
        history = self._scene.history
        attempt = history.begin("unit", _NO_INPUT, 0)
        appends = [
            Append(partition, encode([BatchRecord(0, 0, None, attempt.new_value().encode())]), (0,), (0,), 1, 0)
            for partition in OUTPUTS
        ]
        attempt.outcome = Outcome.UNKNOWN
        try:
            await self._broker.atomic_writer.store(appends, {})
            attempt.outcome = Outcome.COMMITTED
        except LogMQError as error:
            if isinstance(error, RetriableError):  # it promises that nothing was stored
                attempt.outcome = Outcome.ABORTED
            if must_succeed:
                history.anomalies.append(f"refused without a fault: {attempt.name}: {error!r}")

    async def _disturb(self) -> None:
        await asyncio.sleep(self._scene.random.uniform(1, 4))
        while not self._scene.is_over:
            await self._scene.brokers.disturb()
            await asyncio.sleep(self._scene.random.uniform(1, 6))

    async def _check(self) -> list[str]:
        brokers, anomalies, visible, offsets = self._scene.brokers, [], [], {}
        for partition in OUTPUTS:
            records = brokers.leader(partition).broker.led
            if records.undecided(partition):
                anomalies.append(f"hanging transaction: in {partition}")
            data = (await records.read(partition, 0, 1 << 30)).data
            for position, header in batches.headers(data):
                visible += [one.value.decode() for one in decode(data[position : position + header.size], 1 << 20)]
        for number, (group, index) in enumerate(_INPUTS):
            groups = brokers.leader(self._broker.groups.partition_of(group)).broker.groups
            if groups.pending_offsets(group):
                anomalies.append(f"hanging offsets: of {group}")
            committed = groups.offsets_of(group).get(TopicPartition(INPUT, index))
            offsets[number] = 0 if committed is None else committed.offset
        return [*anomalies, *self._scene.history.check(visible, offsets)]
