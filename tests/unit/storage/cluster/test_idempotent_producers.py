"""Idempotent producers may have five requests in flight, which with librdkafka hold one partition each."""

import asyncio
from collections import deque
from random import Random

from tests.contract.stores import Bench, append, lead_all
from tests.simulation.cluster.virtual_time import run
from tests.simulation.cluster.world import Faults, Link, LinkObjects, World
from tests.support.clocks import LoopClock

from logmq.config import Config
from logmq.storage.cluster.formats import BROKERS, WAL
from logmq.storage.cluster.store import ClusterStore
from logmq.storage.engine import Append, Appended, ProducerBatch

PARTITIONS = 1000
RATE = 1000
SECONDS = 5
SERVICE_S = 0.003
"""The average time of a write to either service."""


class Producer:
    """Sends what waits for the next partition in each request, as librdkafka does."""

    def __init__(self, store: ClusterStore, bench: Bench, in_flight_max: int, *, idempotent: bool) -> None:
        self._store = store
        self._partitions = [spec.partition for spec in bench.specs]
        self._idempotent = idempotent
        self._room = asyncio.Semaphore(in_flight_max)
        self._waiting = [0] * len(self._partitions)
        self._sequences = [0] * len(self._partitions)
        self._turns: deque[int] = deque()
        self._tasks: set[asyncio.Task[None]] = set()
        self.acknowledged = 0

    async def run(self) -> None:
        """Send one message after another to all partitions in turn."""
        sending = asyncio.ensure_future(self._send_all())
        for number in range(RATE * SECONDS):
            await asyncio.sleep(1 / RATE)
            partition = number % len(self._partitions)
            if not self._waiting[partition]:
                self._turns.append(partition)
            self._waiting[partition] += 1
        sending.cancel()

    async def _send_all(self) -> None:
        while True:
            await self._room.acquire()
            while not self._turns:  # noqa: ASYNC110
                await asyncio.sleep(1 / RATE)
            task = asyncio.ensure_future(self._send(self._turns.popleft()))
            self._tasks.add(task)
            task.add_done_callback(self._tasks.discard)

    async def _send(self, partition: int) -> None:
        count, self._waiting[partition] = self._waiting[partition], 0
        one = append(self._partitions[partition], *[b"x"] * count)
        if self._idempotent:
            batch = ProducerBatch(7, 0, self._sequences[partition], count)
            self._sequences[partition] += count
            one = Append(one.partition, one.data, one.starts, one.offsets, one.offset_count, None, batch)
        (result,) = await self._store.append([one])
        assert isinstance(result, Appended), result
        self.acknowledged += count
        self._room.release()


def produce(in_flight_max: int, *, idempotent: bool, linger_ms: int = 20) -> tuple[int, int]:
    """How many messages were acknowledged when the last one was sent, and how many objects that took."""

    async def carry() -> tuple[int, int]:
        world, bench = World(), Bench(Config(cluster_linger_ms=linger_ms))
        for index in range(PARTITIONS):
            bench.spec("t", index)
        link = Link(world, Random(1), Faults(delay_max_s=SERVICE_S))
        presence = await link.announce(BROKERS + "a", b"", 1e9)
        clock = LoopClock(asyncio.get_running_loop())
        store = await lead_all(link, LinkObjects(link), "a", presence, bench, clock)
        producer = Producer(store, bench, in_flight_max, idempotent=idempotent)
        await producer.run()
        return producer.acknowledged, len(world.names(WAL, late=False))

    return run(carry())


def test_a_producer_that_can_send_no_more_does_not_wait_for_others() -> None:
    """Its requests are written as soon as the last commit is done, and not after the linger."""
    acknowledged, _ = produce(5, idempotent=True)
    print(f"{acknowledged} of {RATE * SECONDS} acknowledged in time")
    assert acknowledged > 0.8 * RATE * SECONDS


def test_other_producers_keep_the_linger() -> None:
    """It bounds the number of objects, which cost money."""
    acknowledged, objects = produce(1000, idempotent=False)
    print(f"{acknowledged} of {RATE * SECONDS} acknowledged in time, with {objects} objects")
    assert acknowledged > 0.98 * RATE * SECONDS
    assert objects <= SECONDS * 1000 / Config().cluster_linger_ms + 1


def test_a_long_linger_limits_the_objects_of_idempotent_producers_too() -> None:
    _, objects = produce(5, idempotent=True, linger_ms=250)
    assert 4 * SECONDS - 1 <= objects <= 4 * SECONDS + 1
