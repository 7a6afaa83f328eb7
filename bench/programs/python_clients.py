"""One load of one Python client. The arguments are a function of this module, an address, a topic and a count.

send        messages per second from a plain loop into a buffer, until all are acknowledged
subscribe   messages per second that a loop gets in a consumer group, from the first message to the last
tasks       messages per second of 64 tasks that each await their own send; also redis-py's XADD with appendfsync always
memory      peak memory of a process that sends and then reads 100,000 messages, and 10 million

Messages have a key and 100 bytes, and the topics four partitions. All producers are idempotent and wait for the disk.
"""

import asyncio
import json
import sys
import time
from collections.abc import Awaitable, Callable, Iterable, Iterator
from itertools import cycle, islice
from pathlib import Path
from uuid import uuid4

import logmq

VALUE = b"x" * 100
KEYS = [b"customer-%05d" % number for number in range(10_000)]
TASK_COUNT = 64
BATCH = {"linger_ms": 5, "acks": "all", "enable_idempotence": True}
BATCH_SIZE = 512 * 1024
"""The other clients get large batches too: with their default of 16 KiB they are slower."""


class Timer:
    """Wall-clock and processor time since `start`."""

    def start(self) -> None:
        self._began = (time.perf_counter(), time.process_time())

    def stop(self) -> None:
        self.wall_s, self.cpu_s = time.perf_counter() - self._began[0], time.process_time() - self._began[1]


def keys(count: int) -> Iterator[bytes]:
    return islice(cycle(KEYS), count)


# -- send: the first message, which connects, is not timed -------------------------------------------------------------


def send_logmq(address: str, topic: str, count: int, timer: Timer) -> None:
    with logmq.Client(address) as log, log.topic(topic).buffered() as buffer:
        log.topic(topic).send(VALUE, key=b"first")
        timer.start()
        for key in keys(count):
            buffer.send(VALUE, key=key)
        buffer.flush()
        timer.stop()


async def send_logmq_async(address: str, topic: str, count: int, timer: Timer) -> None:
    async with logmq.AsyncClient(address) as log, log.topic(topic).buffered() as buffer:
        await log.topic(topic).send(VALUE, key=b"first")
        timer.start()
        for key in keys(count):
            await buffer.send(VALUE, key=key)
        await buffer.flush()
        timer.stop()


def send_confluent(address: str, topic: str, count: int, timer: Timer) -> None:
    from confluent_kafka import Producer  # noqa: PLC0415

    producer = Producer({"bootstrap.servers": address, "enable.idempotence": True, "linger.ms": 5})
    producer.produce(topic, VALUE, b"first")
    producer.flush()
    timer.start()
    for key in keys(count):
        while True:
            try:
                producer.produce(topic, VALUE, key)
                break
            except BufferError:
                producer.poll(0.001)
    producer.flush()
    timer.stop()


def send_kafka_python(address: str, topic: str, count: int, timer: Timer) -> None:
    from kafka import KafkaProducer  # noqa: PLC0415

    producer = KafkaProducer(bootstrap_servers=address, batch_size=BATCH_SIZE, **BATCH)
    producer.send(topic, VALUE, b"first").get()
    timer.start()
    for key in keys(count):
        producer.send(topic, VALUE, key)
    producer.flush()
    timer.stop()
    producer.close()


async def send_aiokafka(address: str, topic: str, count: int, timer: Timer) -> None:
    from aiokafka import AIOKafkaProducer  # noqa: PLC0415

    async with AIOKafkaProducer(bootstrap_servers=address, max_batch_size=BATCH_SIZE, **BATCH) as producer:
        await producer.send_and_wait(topic, VALUE, b"first")
        timer.start()
        for key in keys(count):
            await producer.send(topic, VALUE, key)
        await producer.flush()
        timer.stop()


# -- subscribe: each loop looks at the value of every message ----------------------------------------------------------


def drain(messages: Iterable, count: int, timer: Timer) -> None:
    messages = iter(messages)
    next(messages)
    timer.start()
    assert sum(len(message.value) for message in islice(messages, count)) == count * len(VALUE)
    timer.stop()


async def drain_async(messages, count: int, timer: Timer) -> None:
    await anext(messages)
    timer.start()
    left = count * len(VALUE)
    async for message in messages:
        left -= len(message.value)
        if not left:
            break
    timer.stop()


def subscribe_logmq(address: str, topic: str, count: int, timer: Timer) -> None:
    with logmq.Client(address) as log:
        drain(log.topic(topic).subscribe(uuid4().hex), count, timer)


async def subscribe_logmq_async(address: str, topic: str, count: int, timer: Timer) -> None:
    async with logmq.AsyncClient(address) as log:
        await drain_async(log.topic(topic).subscribe(uuid4().hex), count, timer)


def subscribe_confluent(address: str, topic: str, count: int, timer: Timer) -> None:
    from confluent_kafka import Consumer  # noqa: PLC0415

    options = {"group.id": uuid4().hex, "auto.offset.reset": "earliest", "fetch.queue.backoff.ms": 10}
    consumer = Consumer({"bootstrap.servers": address, **options})  # the default back-off would idle for a second
    consumer.subscribe([topic])
    consumer.poll(60)
    timer.start()
    left = count * len(VALUE)
    while left:
        left -= len(consumer.poll(60).value())
    timer.stop()
    consumer.close()


def subscribe_kafka_python(address: str, topic: str, count: int, timer: Timer) -> None:
    from kafka import KafkaConsumer  # noqa: PLC0415

    consumer = KafkaConsumer(topic, bootstrap_servers=address, group_id=uuid4().hex, auto_offset_reset="earliest")
    drain(consumer, count, timer)
    consumer.close()


async def subscribe_aiokafka(address: str, topic: str, count: int, timer: Timer) -> None:
    from aiokafka import AIOKafkaConsumer  # noqa: PLC0415

    options = {"group_id": uuid4().hex, "auto_offset_reset": "earliest"}
    async with AIOKafkaConsumer(topic, bootstrap_servers=address, **options) as consumer:
        await drain_async(consumer, count, timer)


# -- tasks -------------------------------------------------------------------------------------------------------------


async def in_tasks(send: Callable[[bytes], Awaitable[object]], count: int, timer: Timer) -> None:
    async def task(own: Iterable[bytes]) -> None:
        for key in own:
            await send(key)

    await asyncio.gather(*[task([key]) for key in keys(TASK_COUNT)])
    shared = keys(count)
    timer.start()
    await asyncio.gather(*[task(shared) for _ in range(TASK_COUNT)])
    timer.stop()


async def tasks_logmq(address: str, topic: str, count: int, timer: Timer) -> None:
    async with logmq.AsyncClient(address) as log:
        handle = log.topic(topic)
        await in_tasks(lambda key: handle.send(VALUE, key=key), count, timer)


async def tasks_aiokafka(address: str, topic: str, count: int, timer: Timer) -> None:
    from aiokafka import AIOKafkaProducer  # noqa: PLC0415

    async with AIOKafkaProducer(bootstrap_servers=address, enable_idempotence=True) as producer:
        await in_tasks(lambda key: producer.send_and_wait(topic, VALUE, key), count, timer)


async def tasks_redis(address: str, topic: str, count: int, timer: Timer) -> None:
    from redis.asyncio import Redis  # noqa: PLC0415

    async with Redis.from_url(f"redis://{address}") as redis:
        await in_tasks(lambda key: redis.xadd(topic, {b"key": key, b"value": VALUE}), count, timer)


def send_and_read(address: str, topic: str, count: int, timer: Timer) -> None:
    """Every key is different, so that nothing that is remembered by key can hide."""
    timer.start()
    with logmq.Client(address) as log:
        handle = log.topic(topic)
        with handle.buffered() as buffer:
            for number in range(count):
                buffer.send(VALUE, key=b"%d" % number)
        assert sum(1 for _ in handle.subscribe(uuid4().hex, timeout=0)) == count
    timer.stop()


# -- the comparison ----------------------------------------------------------------------------------------------------

CLIENTS = {
    "send": {
        "logmq.Client": (send_logmq, 1_000_000),
        "logmq.AsyncClient": (send_logmq_async, 1_000_000),
        "confluent-kafka": (send_confluent, 1_000_000),
        "aiokafka": (send_aiokafka, 200_000),
        "kafka-python": (send_kafka_python, 100_000),
    },
    "subscribe": {
        "logmq.Client": (subscribe_logmq, 1_000_000),
        "logmq.AsyncClient": (subscribe_logmq_async, 1_000_000),
        "confluent-kafka": (subscribe_confluent, 1_000_000),
        "aiokafka": (subscribe_aiokafka, 500_000),
        "kafka-python": (subscribe_kafka_python, 200_000),
    },
    "tasks": {
        "logmq.AsyncClient": (tasks_logmq, 64_000),
        "aiokafka": (tasks_aiokafka, 32_000),
        "redis-py": (tasks_redis, 16_000),
    },
}
"""For each measure, the clients with the number of messages that takes each a second or two."""


def measure_here(load: Callable, address: str, topic: str, count: int) -> None:
    """The work of a child process, which prints its figures."""
    timer = Timer()
    if (work := load(address, topic, count, timer)) is not None:
        asyncio.run(work)
    status = Path("/proc/self/status").read_text().splitlines()
    peak_mb = int(next(line for line in status if "VmHWM" in line).split()[1]) / 1024
    print(json.dumps({"rate": count / timer.wall_s, "cpu_us": timer.cpu_s / count * 1e6, "peak_mb": peak_mb}))


if __name__ == "__main__":
    measure_here(globals()[sys.argv[1]], *sys.argv[2:4], int(sys.argv[4]))
