"""For each broker, a producer and the kinds of consumers, through its usual Python client."""

import asyncio
import threading
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor
from typing import ClassVar

import confluent_kafka
import dramatiq
import nats
import redis.asyncio
from dramatiq.brokers.redis import RedisBroker
from nats.aio.msg import Msg
from nats.js.api import AckPolicy, ConsumerConfig

import logmq
from bench.kafka import client as kafka
from logmq.client.address import Address

CONCURRENCY = 50
"""The jobs that one group may run at once."""
PREFETCH = 2 * CONCURRENCY
BATCH_SIZE = 500
_SENDER_COUNT = 8
_DRAMATIQ_PREFETCH = 1000
"""By default, Dramatiq sleeps for 5 to 1,000 ms whenever it holds two messages for each thread, or finds none."""

type Handler = Callable[[bytes], None]


class Client:
    """The connections of one process. Subclasses add a method for each kind of consumer, which starts one group."""

    warm_up_factor = 0.2
    """How long the warm-up is, relative to a measurement."""

    def __init__(self, address: Address, topic: str) -> None:
        self.address = address
        self.topic = topic

    async def open(self) -> None:
        """Connect."""

    async def create(self) -> None:
        """Create the topic, with one partition."""

    async def send(self, values: list[bytes]) -> None:
        """Send messages together, and wait until all are acknowledged."""
        raise NotImplementedError

    async def close(self) -> None:
        """Disconnect."""


class LogMQClient(Client):
    work_options: ClassVar[dict[str, int]] = {}

    async def open(self) -> None:
        self._log = logmq.AsyncClient(self.address)
        self._topic = self._log.topic(self.topic)

    async def create(self) -> None:
        await self._log.create_topic(self.topic, 1)

    async def send(self, values: list[bytes]) -> None:
        await self._topic.send_many(values)

    async def close(self) -> None:
        await self._log.close()

    async def jobs(self, group: str, handle: Handler) -> None:
        async def work(job: logmq.AsyncJob[bytes]) -> None:
            handle(job.value)

        await self._topic.work(work, group, concurrency=CONCURRENCY, **self.work_options)

    async def subscribe(self, group: str, handle: Handler) -> None:
        async for record in self._topic.subscribe(group):
            handle(record.value)


class PrefetchingClient(LogMQClient):
    work_options: ClassVar[dict[str, int]] = {"prefetch": PREFETCH}


class BatchingClient(LogMQClient):
    async def jobs(self, group: str, handle: Handler) -> None:
        async def work(batch: list[logmq.Record[bytes]]) -> None:
            for message in batch:
                handle(message.value)

        await self._topic.work(work, group, concurrency=CONCURRENCY, batch_size=BATCH_SIZE)


class RedisClient(Client):
    """Its worker is a bare loop, which acknowledges whole batches, and has no timeouts, retries or concurrency."""

    async def open(self) -> None:
        self._redis = redis.asyncio.Redis.from_url(f"redis://{self.address}", max_connections=1000)

    async def send(self, values: list[bytes]) -> None:
        pipeline = self._redis.pipeline(transaction=False)
        for value in values:
            pipeline.xadd(self.topic, {b"v": value})
        await pipeline.execute()

    async def close(self) -> None:
        await self._redis.aclose()

    async def jobs(self, group: str, handle: Handler) -> None:
        await self._redis.xgroup_create(self.topic, group, "0", mkstream=True)
        while True:
            for _, entries in await self._redis.xreadgroup(group, "one", {self.topic: ">"}, CONCURRENCY, 1000):
                for _, fields in entries:
                    handle(fields[b"v"])
                await self._redis.xack(self.topic, group, *[id for id, _ in entries])

    async def subscribe(self, group: str, handle: Handler) -> None:
        """XREAD stores no position. XREADGROUP would sync for each read, which LogMQ does not do either."""
        position = b"0"
        while True:
            for _, entries in await self._redis.xread({self.topic: position}, block=1000):
                for _, fields in entries:
                    handle(fields[b"v"])
                position = entries[-1][0]


class DramatiqClient(Client):
    """A real worker on Redis, with a thread for each job. Dramatiq sends one message per call, so threads send them."""

    poll_ms = 100

    async def open(self) -> None:
        self._broker = RedisBroker(url=f"redis://{self.address}")
        self._actor = dramatiq.actor(self._run, broker=self._broker, actor_name="run")
        self._senders = ThreadPoolExecutor(_SENDER_COUNT)

    async def send(self, values: list[bytes]) -> None:
        list(self._senders.map(self._actor.send, [value.decode("latin-1") for value in values]))

    async def close(self) -> None:
        self._senders.shutdown()

    async def jobs(self, group: str, handle: Handler) -> None:
        self._handle = handle
        worker = dramatiq.Worker(self._broker, worker_threads=CONCURRENCY, worker_timeout=self.poll_ms)
        worker.queue_prefetch = _DRAMATIQ_PREFETCH
        worker.start()

    def _run(self, text: str) -> None:
        self._handle(text.encode("latin-1"))


class PollingDramatiqClient(DramatiqClient):
    """Frequent polls find a single message sooner, but take processor time from a busy worker."""

    poll_ms = 2


class NatsClient(Client):
    async def open(self) -> None:
        self._connection = await nats.connect(f"nats://{self.address}")
        self._streams = self._connection.jetstream(timeout=60)

    async def create(self) -> None:
        await self._streams.add_stream(name=self.topic, subjects=[self.topic])

    async def send(self, values: list[bytes]) -> None:
        await asyncio.gather(*[await self._streams.publish_async(self.topic, value) for value in values])

    async def close(self) -> None:
        await self._connection.close()

    async def jobs(self, group: str, handle: Handler) -> None:
        """As usual with NATS, the client does not wait for an answer to its acknowledgements."""
        await self._consume(group, handle, ConsumerConfig(max_ack_pending=CONCURRENCY))

    async def subscribe(self, group: str, handle: Handler) -> None:
        await self._consume(group, handle, ConsumerConfig(ack_policy=AckPolicy.NONE))

    async def _consume(self, group: str, handle: Handler, config: ConsumerConfig) -> None:
        async def on_message(message: Msg) -> None:
            handle(message.data)

        await self._streams.subscribe(self.topic, durable=group, cb=on_message, config=config)


class KafkaClient(Client):
    """confluent-kafka, with a thread for each consumer."""

    warm_up_factor = 10  # a new JVM is slow

    async def create(self) -> None:
        kafka.create(self.address, self.topic)
        self._producer = confluent_kafka.Producer({"bootstrap.servers": str(self.address), "enable.idempotence": True})

    async def send(self, values: list[bytes]) -> None:
        for value in values:
            self._producer.produce(self.topic, value)
        self._producer.flush()

    async def subscribe(self, group: str, handle: Handler) -> None:
        threading.Thread(target=self._poll, args=(group, handle), daemon=True).start()

    def _poll(self, group: str, handle: Handler) -> None:
        options = {"bootstrap.servers": str(self.address), "group.id": group, "auto.offset.reset": "earliest"}
        consumer = confluent_kafka.Consumer(options)
        consumer.subscribe([self.topic])
        while True:
            if (message := consumer.poll(1)) is not None and not message.error():
                handle(message.value())
