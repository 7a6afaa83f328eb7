"""What a broker with a small memory budget reads and holds in order to deliver records, jobs and results."""

import asyncio
import os
import random
import time
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack, closing, contextmanager
from itertools import islice

from confluent_kafka import TopicPartition

import logmq
from bench.kafka import client as kafka
from bench.peers.logmq import LogMQServer
from bench.postgresql.servers import addresses, new_database
from bench.rounds import Rows, Run
from logmq.limits import MIB

SINGLE, ON_POSTGRESQL = "single broker", "on PostgreSQL"
_MESSAGE = os.urandom(10_000)
_DOWNLOADED = "logmq_cluster_object_get_bytes_total"


def transit(run: Run) -> Rows:
    for engine in (SINGLE, ON_POSTGRESQL):
        for title, load, count in [
            ("consumers catch up on 144 MB", catch_up, 24),
            ("clients, jobs of 800 kB", large_jobs, 16),
        ]:
            for client_count in (count, 10 * count):
                with small_broker(run, engine) as broker:
                    load(run, broker, run.count(client_count))
                    yield f"{client_count} {title}", {engine: broker.memory_peak_bytes() / MIB}


def reads(run: Run) -> Rows:
    for engine, metric in [(SINGLE, "logmq_read_bytes_total"), (ON_POSTGRESQL, _DOWNLOADED)]:
        for count in (1000, 3000):
            with small_broker(run, engine) as broker:
                ratio = backlog(run, broker, run.count(count), metric)
                yield f"backlog of {count:,} partitions, read for each byte delivered", {engine: ratio}
        with small_broker(run, engine) as broker:
            yield "300 of 25,000 delayed jobs of 4 kB, kB read for each", {engine: due_jobs(run, broker, metric) / 1000}


@contextmanager
def small_broker(run: Run, engine: str) -> Iterator[LogMQServer]:
    with ExitStack() as stack:
        flags = ["--memory-bytes", "256MB"]
        if engine == ON_POSTGRESQL:
            flags += ["--cluster", stack.enter_context(new_database(run)).url, "--checkpoint-interval-ms", "5s"]
            flags += ["--cluster-lease-ms", "60s"]  # the machine may be busy
        yield stack.enter_context(LogMQServer(stack.enter_context(run.temporary()), flags))


def catch_up(run: Run, broker: LogMQServer, consumer_count: int) -> None:
    """More than 24 consumers stop early, so that together they read as much as 24 do."""
    count = _fill(run, broker, 24) * 24 // max(24, consumer_count)
    with ThreadPoolExecutor(consumer_count) as pool:
        list(pool.map(lambda _: _consume(broker, 24, count), range(consumer_count)))


def backlog(run: Run, broker: LogMQServer, partition_count: int, metric: str) -> float:
    count = _fill(run, broker, partition_count)
    time.sleep(run.seconds(10))  # a checkpoint reads too
    before = broker.metric(metric)
    _consume(broker, partition_count, count)
    return (broker.metric(metric) - before) / (count * len(_MESSAGE))


def _fill(run: Run, broker: LogMQServer, partition_count: int) -> int:
    count = run.count(14_400)
    kafka.create(broker.address, "t", partition_count)
    producer = kafka.producer(broker.address, 20, **{"queue.buffering.max.kbytes": 200_000})
    for number in range(count):
        producer.produce("t", _MESSAGE, partition=number * partition_count // count)
    producer.flush()
    return count


def _consume(broker: LogMQServer, partition_count: int, count: int) -> None:
    settings = {"queued.max.messages.kbytes": 1000, "fetch.max.bytes": 50 * MIB, "fetch.queue.backoff.ms": 100}
    with closing(kafka.consumer(broker.address, **settings)) as consumer:
        consumer.assign([TopicPartition("t", index, 0) for index in range(partition_count)])
        while count > 0:
            count -= len(consumer.consume(min(count, 100), 1))


def large_jobs(run: Run, broker: LogMQServer, client_count: int) -> None:
    """Each client enqueues four jobs at a time, and waits for their results. There is a worker for every four."""
    text = os.urandom(400_000).hex()
    stop = asyncio.Event()
    connected = asyncio.Barrier(client_count)

    async def echo(text: str) -> str:
        return text

    async def work() -> None:
        async with logmq.AsyncClient(addresses([broker]), timeout=120) as mq:
            mq.task(name="echo")(echo)
            await mq.work(concurrency=4, stop=stop)

    async def call() -> None:
        async with logmq.AsyncClient(addresses([broker]), timeout=120) as mq:
            task = mq.task(name="echo")(echo)
            await task.aenqueue("")
            await connected.wait()
            for _ in range(run.count(48 // client_count)):
                for job in [await task.aenqueue(text) for _ in range(4)]:
                    assert await job.result(timeout=300) == text

    async def main() -> None:
        workers = asyncio.gather(*[work() for _ in range(max(1, client_count // 4))])
        await asyncio.gather(*[call() for _ in range(client_count)])
        stop.set()
        await workers

    asyncio.run(main())


def due_jobs(run: Run, broker: LogMQServer, metric: str) -> float:
    """The jobs are enqueued in bulk, so hundreds share a batch. They become due one by one, in random order."""
    count = run.count(25_000, 2)
    chosen = random.Random(0).sample(range(count), run.count(300))
    start_s = time.time() + run.seconds(55)
    due_s = {number: start_s + place / 50 for place, number in enumerate(chosen)}
    with logmq.Client(addresses([broker])) as mq:
        mq.create_topic("t")
        with mq.topic("t").jobs("workers") as jobs:
            with mq.topic("t").buffered() as buffer:
                for number in range(count):
                    buffer.send(_MESSAGE[:4000], delay=max(0, due_s.get(number, start_s + 3600) - time.time()))
            assert time.time() < start_s or run.scale < 1, "too busy: the first pass over the topic would be counted"
            taken = islice(jobs, len(chosen))
            next(taken).done()
            before = broker.metric(metric)  # the queue has read all messages once by now
            for job in taken:
                job.done()
    return (broker.metric(metric) - before) / len(chosen)
