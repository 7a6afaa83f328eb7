"""Share consumers of confluent-kafka that take batches of 100 jobs and acknowledge them."""

import time
from concurrent.futures import ProcessPoolExecutor
from multiprocessing import get_context
from typing import NamedTuple

from confluent_kafka import ShareConsumer
from confluent_kafka.admin import AdminClient, AlterConfigOpType, ConfigEntry, ConfigResource, ResourceType

from bench.kafka import client
from bench.peers.process import ServerProcess
from logmq.client.address import Address

TOPIC = "jobs"
BATCH_COUNT = 100
VALUE = bytes(100)
_FETCHING = {"max.poll.records": BATCH_COUNT, "fetch.max.bytes": 32_768, "message.max.bytes": 32_768}
"""With the default of 50 MB for `fetch.max.bytes`, Kafka needs about twice the processor time for a backlog."""
_PATIENCE_S = 30.0
_END_S = 2.0
"""After so long without a job, the topic is finished. That time is not counted."""


class Consumed(NamedTuple):
    """What the consumers of one group achieved."""

    jobs_per_s: float
    broker_cpu_us_per_job: float


def fill(address: Address, count: int) -> None:
    """Create the topic with one partition, and store jobs in batches of the size that the consumers take."""
    client.create(address, TOPIC)
    producer = client.producer(address, 50, **{"batch.num.messages": BATCH_COUNT})
    for number in range(count):
        producer.produce(TOPIC, VALUE)
        if number % 100_000 == 0:
            producer.flush(_PATIENCE_S)
    if producer.flush(_PATIENCE_S):
        raise RuntimeError("the broker did not store all jobs")


def consume(server: ServerProcess, group: str, consumer_count: int, seconds: float) -> Consumed:
    """Let a new group work on the topic from its start, for this long or until it has finished."""
    setting = ConfigEntry("share.auto.offset.reset", "earliest", incremental_operation=AlterConfigOpType.SET)
    admin = AdminClient(client.common(server.address))
    resource = ConfigResource(ResourceType.GROUP, group, incremental_configs=[setting])
    admin.incremental_alter_configs([resource])[resource].result(_PATIENCE_S)
    before_s = server.cpu_s()
    with ProcessPoolExecutor(consumer_count, get_context("spawn")) as pool:
        runs = [pool.submit(_work, server.address, group, seconds) for _ in range(consumer_count)]
        counts, starts, ends = zip(*[run.result() for run in runs], strict=True)
    return Consumed(sum(counts) / (max(ends) - min(starts)), (server.cpu_s() - before_s) / sum(counts) * 1e6)


def _work(address: Address, group: str, seconds: float) -> tuple[int, float, float]:
    """How many jobs one consumer has done, and from when to when. Each poll acknowledges the batch before it."""
    consumer = ShareConsumer({**client.common(address), "group.id": group, **_FETCHING})
    consumer.subscribe([TOPIC])
    deadline_s = time.monotonic() + _PATIENCE_S
    while not (count := len(consumer.poll(1))):
        if time.monotonic() > deadline_s:
            raise RuntimeError("a consumer got no job")
    start_s = end_s = time.monotonic()
    while end_s < start_s + seconds and (messages := consumer.poll(_END_S)):
        if messages[0].error():
            raise RuntimeError(messages[0].error())
        count += len(messages)
        end_s = time.monotonic()
    consumer.close()
    return count, start_s, end_s
