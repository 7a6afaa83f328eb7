"""Any broker that speaks Kafka's protocol, as tests fill it and compare it with its copy."""

from collections.abc import Iterable, Iterator, Mapping
from contextlib import closing, contextmanager
from typing import NamedTuple

from confluent_kafka import (
    OFFSET_BEGINNING,
    Consumer,
    ConsumerGroupTopicPartitions,
    KafkaError,
    KafkaException,
    Producer,
    TopicPartition,
)
from confluent_kafka.admin import AdminClient, ConfigResource, NewPartitions, NewTopic, OffsetSpec
from tests.support.waiting import attempts, until

_COORDINATOR_NOT_READY = {
    KafkaError.NOT_COORDINATOR,
    KafkaError.COORDINATOR_NOT_AVAILABLE,
    KafkaError.COORDINATOR_LOAD_IN_PROGRESS,
}
"""The errors of a new Kafka, which creates its topic of offsets for the first group."""


class Contents(NamedTuple):
    """All that a consumer can learn of a partition."""

    start: int
    end: int
    records: list[tuple]


class Cluster:
    def __init__(self, port: int, login: Mapping[str, str] | None = None) -> None:
        self.port = port
        self.address = f"127.0.0.1:{port}"
        self._common = {"bootstrap.servers": self.address, "log_level": 0, "allow.auto.create.topics": False}
        self._common |= login or {}
        self.admin = AdminClient(self._common)

    # -- changing ------------------------------------------------------------------------------------------------------

    def create(self, topic: str, partition_count: int = 1, settings: Mapping[str, str] | None = None) -> None:
        self.admin.create_topics([NewTopic(topic, partition_count, 1, config=dict(settings or {}))])[topic].result()
        self._await_leaders(topic, partition_count)

    def grow(self, topic: str, partition_count: int) -> None:
        self.admin.create_partitions([NewPartitions(topic, partition_count)])[topic].result()
        self._await_leaders(topic, partition_count)

    def _await_leaders(self, topic: str, partition_count: int) -> None:
        for _ in attempts():
            try:
                if len(self._offsets(topic, OffsetSpec.latest())) == partition_count:
                    return
            except KafkaException, KeyError, ValueError:
                pass

    def delete(self, topic: str) -> None:
        self.admin.delete_topics([topic])[topic].result()
        until(lambda: topic not in self.topics())

    def delete_records(self, topic: str, offset: int, partition: int = 0) -> None:
        (future,) = self.admin.delete_records([TopicPartition(topic, partition, offset)]).values()
        future.result()

    def producer(self, **settings: object) -> Producer:
        return Producer({**self._common, "enable.idempotence": True, "message.max.bytes": 10_000_000, **settings})

    def send(self, topic: str, records: Iterable[Mapping[str, object]]) -> None:
        """Each record is given by the arguments of `produce`; by default it goes to partition 0."""
        producer = self.producer()
        errors = []
        for record in records:
            producer.produce(topic, on_delivery=lambda error, _: errors.append(error), **{"partition": 0, **record})
        assert producer.flush(60) == 0
        assert not any(errors), errors

    def send_numbers(self, topic: str, numbers: Iterable[int], partition: int = 0) -> None:
        self.send(topic, [{"value": b"%d" % number, "partition": partition} for number in numbers])

    @contextmanager
    def transaction(self, topic: str, values: Iterable[bytes], *, commit: bool = True) -> Iterator[None]:
        """The values are in partition 0 when the block begins. The transaction has ended there when this returns."""
        producer = self.producer(**{"transactional.id": f"writer-{topic}"})
        producer.init_transactions(60)
        producer.begin_transaction()
        for value in values:
            producer.produce(topic, value, partition=0)
        assert producer.flush(60) == 0
        yield
        end = self.ends(topic)[0]
        (producer.commit_transaction if commit else producer.abort_transaction)(60)
        until(lambda: self.ends(topic)[0] > end)

    def transact(self, topic: str, values: Iterable[bytes], *, commit: bool = True) -> None:
        with self.transaction(topic, values, commit=commit):
            pass

    def consumer(self, group: str, **settings: object) -> closing[Consumer]:
        own = {"group.id": group, "enable.auto.commit": False, "auto.offset.reset": "error", "fetch.wait.max.ms": 10}
        return closing(Consumer({**self._common, **own, **settings}))

    def commit(self, group: str, topic: str, offsets: Mapping[int, int]) -> None:
        with self.consumer(group) as consumer:
            committed = [TopicPartition(topic, index, offset, leader_epoch=3) for index, offset in offsets.items()]
            for _ in attempts(failure="the group has no coordinator"):
                try:
                    consumer.commit(offsets=committed, asynchronous=False)
                except KafkaException as error:
                    if error.args[0].code() not in _COORDINATOR_NOT_READY:
                        raise
                else:
                    return

    # -- looking -------------------------------------------------------------------------------------------------------

    def topics(self) -> set[str]:
        return {name for name in self.admin.list_topics(timeout=60).topics if not name.startswith("__")}

    def _offsets(self, topic: str, spec: OffsetSpec) -> list[int]:
        indexes = sorted(self.admin.list_topics(timeout=60).topics[topic].partitions)
        futures = self.admin.list_offsets({TopicPartition(topic, index): spec for index in indexes})
        return [futures[TopicPartition(topic, index)].result().offset for index in indexes]

    def ends(self, topic: str) -> list[int]:
        return self._offsets(topic, OffsetSpec.latest())

    def contents(self, topic: str) -> list[Contents]:
        """Each partition, as a consumer of committed records sees it."""
        starts, ends = self._offsets(topic, OffsetSpec.earliest()), self.ends(topic)
        found = [Contents(start, end, []) for start, end in zip(starts, ends, strict=True)]
        unfinished = set(range(len(found)))
        with self.consumer("comparing", **{"enable.partition.eof": True, "check.crcs": True}) as consumer:
            consumer.assign([TopicPartition(topic, index, OFFSET_BEGINNING) for index in unfinished])
            for _ in attempts(pause_s=0):
                for message in consumer.consume(10_000, 0.02):
                    if message.error() is None:
                        record = message.offset(), message.timestamp(), message.key(), message.value()
                        found[message.partition()].records.append((*record, message.headers()))
                    else:
                        assert message.error().code() == KafkaError._PARTITION_EOF, message.error()
                        unfinished.discard(message.partition())
                if not unfinished:
                    return found

    def values(self, topic: str) -> list[bytes | None]:
        """The values of partition 0."""
        return [value for _, _, _, value, _ in self.contents(topic)[0].records]

    def commits(self, group: str) -> dict[tuple[str, int], int]:
        answer = self.admin.list_consumer_group_offsets([ConsumerGroupTopicPartitions(group)])[group].result()
        return {(one.topic, one.partition): one.offset for one in answer.topic_partitions}

    def settings(self, topic: str) -> dict[str, str]:
        (future,) = self.admin.describe_configs([ConfigResource("topic", topic)]).values()
        return {name: entry.value for name, entry in future.result().items()}

    def next_value(self, group: str, topic: str) -> tuple[int, bytes]:
        """The offset and value of the first record that a new member of the group gets."""
        with self.consumer(group, **{"auto.offset.reset": "latest"}) as consumer:
            consumer.subscribe([topic])
            for _ in attempts(pause_s=0):
                if (message := consumer.poll(0.1)) is not None:
                    assert message.error() is None, message.error()
                    return message.offset(), message.value()
