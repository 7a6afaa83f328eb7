"""A load by Kafka clients, and its audit: what was acknowledged is there, once, in order, unchanged."""

import threading
import time
from collections.abc import Sequence
from itertools import pairwise
from types import TracebackType
from typing import Any, Self
from uuid import uuid4
from zlib import crc32

from confluent_kafka import Consumer, KafkaError, KafkaException, Producer, TopicPartition
from confluent_kafka.admin import AdminClient, NewTopic
from tests.support.waiting import attempts

TOPIC = "load"
PARTITION_COUNT = 12
"""So that each of three brokers leads some."""
_END_S = 70
CLIENT = {
    "socket.timeout.ms": 20_000,
    "reconnect.backoff.max.ms": 500,
    "retry.backoff.ms": 50,
    "log_level": 2,
}


def payload(number: int) -> bytes:
    """What record `number` holds: no other has the same."""
    return b"%d " % number + b"%08x" % crc32(b"%d" % number) * (number % 20)


class KafkaLoad:
    """An idempotent producer and a consumer at work until the block ends. Records are numbered."""

    def __init__(self, servers: str, interval_s: float = 0.002) -> None:
        self.acknowledged: list[list[tuple[int, int]]] = [[] for _ in range(PARTITION_COUNT)]
        """Offset and number of each record, by partition, in the order of the answers."""
        self.times: list[list[float]] = [[] for _ in range(PARTITION_COUNT)]
        """When the answers came, by partition."""
        self._servers = servers
        self._interval_s = interval_s
        self._over = threading.Event()
        self._read_over = threading.Event()
        self._seen: list[list[tuple[int, bytes]]] = [[] for _ in range(PARTITION_COUNT)]
        self._errors: list[str] = []
        self._producing = threading.Thread(target=self._produce, daemon=True)
        self._consuming = threading.Thread(target=self._consume, daemon=True)

    @property
    def count(self) -> int:
        """How many were acknowledged."""
        return sum(map(len, self.times))

    def await_more(self, count: int, timeout_s: float = 40) -> None:
        """Wait until so many more are acknowledged, which are spread evenly: every partition has to get on."""
        each = -(-count // PARTITION_COUNT)
        wanted = [len(times) + each for times in self.times]
        for _ in attempts(timeout_s, failure=lambda: f"a partition stands still: {list(map(len, self.times))}"):
            if all(len(times) >= least for times, least in zip(self.times, wanted, strict=True)):
                return
            assert not self._errors, self._errors

    def longest_pause_since(self, moment: float) -> float:
        """The longest time without an answer in any partition, in seconds, of those that ended after `moment`."""
        pairs = [pair for times in self.times for pair in pairwise(list(times))]
        return max((after - before for before, after in pairs if after > moment), default=0.0)

    def audit(self) -> None:
        """Compare what is stored, and what the consumer saw meanwhile, with what was acknowledged."""
        assert not self._errors, self._errors
        assert self.count > 0
        for partition, acknowledged in enumerate(self.acknowledged):
            stored = _stored(self._servers, partition)
            wanted = [(offset, payload(number)) for offset, number in acknowledged]
            assert [offset for offset, _ in wanted] == list(range(len(wanted))), f"offsets of partition {partition}"
            numbers = [number for _, number in acknowledged]
            assert numbers == sorted(set(numbers)), f"partition {partition} is out of order"
            assert stored == wanted, f"partition {partition} holds {_difference(stored, wanted)}"
            seen = self._seen[partition]
            assert seen == wanted[: len(seen)], f"a reader of partition {partition} saw {_difference(seen, wanted)}"

    def __enter__(self) -> Self:
        self._create_topic()
        self._producing.start()
        self._consuming.start()
        return self

    def __exit__(self, kind: type[BaseException] | None, error: BaseException | None, at: TracebackType | None) -> None:
        self._over.set()
        self._producing.join(_END_S)
        self._read_over.set()
        self._consuming.join(_END_S)  # a consumer whose brokers are gone may close for ever

    def _create_topic(self) -> None:
        admin = AdminClient({"bootstrap.servers": self._servers, **CLIENT})
        errors = []
        for _ in attempts(30, pause_s=0.2, failure=lambda: errors[-1]):
            future = admin.create_topics([NewTopic(TOPIC, PARTITION_COUNT)], request_timeout=10)[TOPIC]
            try:
                future.result()
                return
            except KafkaException as error:
                if error.args[0].name() == "TOPIC_ALREADY_EXISTS":
                    return
                errors.append(error)

    def _produce(self) -> None:
        settings = {"enable.idempotence": True, "linger.ms": 2, "message.timeout.ms": 120_000}
        producer = Producer({"bootstrap.servers": self._servers, **CLIENT, **settings})
        number = 0

        def told(error: object, message: Any) -> None:
            if error is not None:
                self._errors.append(str(error))
                return
            self.acknowledged[message.partition()].append((message.offset(), int(message.key())))
            self.times[message.partition()].append(time.monotonic())

        while not self._over.is_set():
            try:
                producer.produce(
                    TOPIC, payload(number), b"%d" % number, partition=number % PARTITION_COUNT, on_delivery=told
                )
                number += 1
            except BufferError:
                pass
            time.sleep(self._interval_s)  # a poll with this timeout would end as soon as an answer arrives
            producer.poll(0)
        left = producer.flush(60)
        if left:
            self._errors.append(f"{left} records were not answered in a minute")

    def _consume(self) -> None:
        settings = {"group.id": uuid4().hex, "enable.auto.commit": False, "auto.offset.reset": "error"}
        consumer = Consumer({"bootstrap.servers": self._servers, **CLIENT, **settings})
        consumer.assign([TopicPartition(TOPIC, number, 0) for number in range(PARTITION_COUNT)])
        while not self._read_over.is_set():
            for one in consumer.consume(1000, 0.1):
                if one.error() is None:
                    self._seen[one.partition()].append((one.offset(), one.value()))
        consumer.close()


def _stored(servers: str, partition: int) -> list[tuple[int, bytes]]:
    """All of a partition, by a client that knows nothing."""
    consumer = Consumer({"bootstrap.servers": servers, **CLIENT, "group.id": uuid4().hex})
    place = TopicPartition(TOPIC, partition, 0)
    try:
        end = _end(consumer, place)
        consumer.assign([place])
        found: list[tuple[int, bytes]] = []
        for _ in attempts(40, pause_s=0, failure=lambda: f"partition {partition} was read to {len(found)} of {end}"):
            found.extend((one.offset(), one.value()) for one in consumer.consume(1000, 0.2) if one.error() is None)
            if end == 0 or (found and found[-1][0] >= end - 1):
                break
        return found
    finally:
        consumer.close()


def _end(consumer: Consumer, place: TopicPartition) -> int:
    """The partition's end. The client does not ask again by itself if the leader is changing or has just changed."""
    leader_changes = {KafkaError.NOT_LEADER_FOR_PARTITION, KafkaError._UNKNOWN_PARTITION}
    for _ in attempts(40, failure="the partition has no leader"):
        try:
            return int(consumer.get_watermark_offsets(place, timeout=20)[1])
        except KafkaException as error:
            if error.args[0].code() not in leader_changes:
                raise


def _difference(found: Sequence[tuple[int, bytes]], wanted: Sequence[tuple[int, bytes]]) -> str:
    for one, other in zip(found, wanted, strict=False):
        if one != other:
            return f"{one!r} where {other!r} was acknowledged"
    return f"{len(found)} records, {len(wanted)} were acknowledged"
