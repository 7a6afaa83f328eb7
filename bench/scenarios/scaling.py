"""What more brokers gain: the processor time of one, against that of the busiest of four, for the same work.

A cluster is as fast as its busiest broker, so this needs no more cores than one broker does.
"""

import asyncio
import os
from collections.abc import Callable, Iterator
from contextlib import AsyncExitStack, ExitStack, closing, contextmanager
from functools import partial
from typing import NamedTuple

import uvloop
from confluent_kafka import TopicPartition
from tests.integration.cluster.placement import has_settled
from tests.integration.cluster.processes import Etcd, Seaweed
from tests.support.waiting import until

import logmq
from bench.kafka import client as kafka
from bench.peers.logmq import LogMQServer
from bench.peers.process import process_cpu_s
from bench.postgresql.servers import addresses, new_database
from bench.rounds import Rows, Run

_PARTITION_COUNT = 48
_QUEUE_COUNT = 16
_MESSAGE = os.urandom(200)


class Services(NamedTuple):
    flags: list[str]
    cpu_s: Callable[[], float]


class Usage(NamedTuple):
    brokers_s: list[float]
    services_s: float
    commit_count: float


class Meter:
    """A load calls `begin` after its warm-up, and returns `end`."""

    def __init__(self, brokers: list[LogMQServer], services: Services) -> None:
        self.brokers = brokers
        self._services = services

    def begin(self) -> None:
        self._commit_count = self._commits()
        self._services_s = self._services.cpu_s()
        self._brokers_s = [broker.cpu_s() for broker in self.brokers]

    def end(self) -> Usage:
        brokers_s = [broker.cpu_s() - before for broker, before in zip(self.brokers, self._brokers_s, strict=True)]
        return Usage(brokers_s, self._services.cpu_s() - self._services_s, self._commits() - self._commit_count)

    def _commits(self) -> float:
        return sum(broker.metric("logmq_commits_total") for broker in self.brokers)


@contextmanager
def on_postgresql(run: Run) -> Iterator[Services]:
    seen: dict[int, float] = {}  # a connection may end during the load

    def cpu_s() -> float:
        seen.update(database.cpu_s())
        return sum(seen.values())

    with new_database(run) as database:
        yield Services(["--cluster", database.url], cpu_s)


@contextmanager
def on_etcd(run: Run) -> Iterator[Services]:
    with run.temporary() as path, Etcd(path / "etcd") as etcd, Seaweed(path / "s3", 2_000) as seaweed:
        seaweed.await_ready()
        os.environ.update(seaweed.variables)
        flags = ["--cluster", f"etcd://{etcd.address}/scaling", "--objects", "s3://test/scaling"]
        yield Services(flags, lambda: process_cpu_s(etcd.pid) + process_cpu_s(seaweed.pid))


@contextmanager
def cluster_of(run: Run, services: Services, count: int) -> Iterator[Meter]:
    with run.temporary() as directory, ExitStack() as stack:
        brokers = [stack.enter_context(LogMQServer(directory, services.flags)) for _ in range(count)]
        until(lambda: has_settled(brokers[0].get("/cluster"), len(brokers)), 120, pause_s=0.5)
        yield Meter(brokers, services)


def log(run: Run, meter: Meter) -> Usage:
    """A producer keeps up to 20,000 messages ahead of a consumer."""
    address = meter.brokers[0].address
    kafka.create(address, "t", _PARTITION_COUNT)
    producer = kafka.producer(address, 5)

    def pass_messages(count: int) -> None:
        sent = received = 0
        while received < count:
            stop = min(count, sent + 1000, received + 20_000)
            for number in range(sent, stop):
                producer.produce("t", _MESSAGE, partition=number % _PARTITION_COUNT)
            producer.poll(0)
            received += len(consumer.consume(2000, 0.005))
            sent = stop

    with closing(kafka.consumer(address)) as consumer:
        consumer.assign([TopicPartition("t", index, 0) for index in range(_PARTITION_COUNT)])
        pass_messages(1000)
        meter.begin()
        pass_messages(run.count(500_000))
        return meter.end()


def tasks(application_count: int, run: Run, meter: Meter) -> Usage:
    """Sixteen queues, each with a worker of 50 slots and a backlog of empty jobs."""

    async def pass_jobs(mq: logmq.AsyncClient, task: logmq.AsyncTask, done: asyncio.Semaphore, count: int) -> None:
        await mq.enqueue_many(task.bind() for _ in range(count))
        for _ in range(count):
            await done.acquire()

    async def open_queue(number: int, stack: AsyncExitStack) -> Callable:
        application = f"shop-{chr(ord('a') + number % application_count)}"
        mq = await stack.enter_async_context(logmq.AsyncClient(addresses(meter.brokers), application=application))
        done = asyncio.Semaphore(0)
        stop = asyncio.Event()

        @mq.task(name="empty", queue=f"queue{number}")
        async def empty() -> None:
            done.release()

        stack.push_async_callback(asyncio.wait, [asyncio.create_task(mq.work(concurrency=50, stop=stop))])
        stack.callback(stop.set)
        return partial(pass_jobs, mq, empty, done)

    async def main() -> Usage:
        async with AsyncExitStack() as stack:
            queues = [await open_queue(number, stack) for number in range(_QUEUE_COUNT)]
            await asyncio.gather(*[queue(10) for queue in queues])
            await asyncio.sleep(run.seconds(2))  # the topics for their records are being created
            meter.begin()
            await asyncio.gather(*[queue(run.count(3000)) for queue in queues])
            return meter.end()

    return uvloop.run(main())


LOADS = {
    "500,000 messages on 48 partitions": log,
    "48,000 jobs of sixteen applications": partial(tasks, _QUEUE_COUNT),
    "48,000 jobs of one application": partial(tasks, 1),
}


def scaling(run: Run) -> Rows:
    return _compare(run, on_postgresql)


def scaling_etcd(run: Run) -> Rows:
    return _compare(run, on_etcd)


def _compare(run: Run, open_services: Callable) -> Rows:
    for title, load in LOADS.items():
        usages = []
        for count in (1, 4):
            with open_services(run) as services, cluster_of(run, services, count) as meter:
                usages.append(load(run, meter))
        one, four = usages
        yield (
            title,
            {
                "one broker, s": sum(one.brokers_s),
                "all four, s": sum(four.brokers_s),
                "gain": sum(one.brokers_s) / max(four.brokers_s),
                "storage for one, s": one.services_s,
                "storage for four, s": four.services_s,
                "commits of one": one.commit_count,
                "commits of four": four.commit_count,
            },
        )
