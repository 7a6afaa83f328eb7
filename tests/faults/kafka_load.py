"""Kafka clients that keep running while their broker is killed and restarted, and record all answers.

The clients are librdkafka's. Their own threads send, receive and reconnect, so `step` never waits; it returns whether
the client got anything. There are three kinds of producers: `exact` is idempotent, `plain` never sends anything twice,
and `again` retries without idempotence.
"""

import logging
from collections.abc import Callable, Sequence
from random import Random
from typing import Any

import confluent_kafka
from confluent_kafka import OFFSET_BEGINNING, TopicPartition
from tests.faults.history import Commit, History, Message, Partition, Reading, Resumption, message_of, payload_of
from tests.support.group_members import leave

PRODUCER_KINDS: dict[str, dict[str, Any]] = {
    "exact": {"enable.idempotence": True},
    "plain": {"message.send.max.retries": 0},
    "again": {"max.in.flight.requests.per.connection": 1},
}
_RECONNECT = {
    "reconnect.backoff.ms": 20,
    "reconnect.backoff.max.ms": 100,
    "retry.backoff.ms": 20,
    "retry.backoff.max.ms": 100,
}
_UNANSWERED_MAX = 100
_SETTLE_S = 90.0
_SILENT = logging.getLogger("silenced Kafka clients")
_SILENT.addHandler(logging.NullHandler())
_SILENT.propagate = False


def connection(servers: str) -> dict[str, Any]:
    """The settings of a client that reconnects quickly and silently."""
    return {"bootstrap.servers": servers, "logger": _SILENT, **_RECONNECT}


def poll(consumer: confluent_kafka.Consumer) -> list[confluent_kafka.Message]:
    """The records that have arrived. Errors are left out, since the client recovers from them by itself."""
    return [record for record in consumer.consume(500, timeout=0) if record.error() is None]


class Producer:
    """Sends messages to all partitions, with a limit on unanswered ones."""

    def __init__(
        self,
        server: dict[str, Any],
        history: History,
        kind: str,
        name: str,
        rng: Random,
        partitions: Sequence[Partition],
    ) -> None:
        self._history = history
        self._name = name
        self._rng = rng
        self._partitions = partitions
        self._number = self._acknowledged_count = 0
        self.unanswered = 0
        self.fatal: list[str] = []
        if kind == "again":
            history.repeating.add(name)
        settings = {"linger.ms": 1, "topic.metadata.refresh.interval.ms": 1000, **PRODUCER_KINDS[kind]}
        self.client = confluent_kafka.Producer(server | settings | {"error_cb": self._on_error})

    def _on_error(self, error: Any) -> None:
        if error.fatal():
            self.fatal.append(str(error))

    def step(self) -> bool:
        """Send some messages if few are unanswered, and record the answers that have arrived."""
        if self.unanswered < _UNANSWERED_MAX:
            for _ in range(self._rng.choice((1, 1, 5, 20))):
                self.send(self._rng.choice(self._partitions))
        before = self._acknowledged_count
        self.client.poll(0)
        return self._acknowledged_count > before

    def send(self, partition: Partition) -> None:
        """Send the next message."""
        message = Message(self._name, self._number)
        self._number += 1
        self._history.sent[message] = partition
        self.unanswered += 1
        self.client.produce(
            partition.topic, payload_of(message), partition=partition.number, on_delivery=self._noting(message)
        )

    def _noting(self, message: Message) -> Callable[[Any, Any], None]:
        def note(error: Any, delivered: Any) -> None:
            self.unanswered -= 1
            if error is None:
                self._history.acknowledged[message] = delivered.offset()
                self._acknowledged_count += 1

        return note

    def close(self) -> None:
        """Wait for all answers. Raises: AssertionError."""
        left = self.client.flush(_SETTLE_S)
        assert left == 0, f"{self._name} waits for {left} answers"
        assert self.fatal == [], f"{self._name} could not go on: {self.fatal}"


class Reader:
    """Reads all partitions from their start, without a group."""

    def __init__(self, server: dict[str, Any], history: History, name: str, partitions: Sequence[Partition]) -> None:
        settings = {"group.id": "unused", "enable.auto.commit": False, "fetch.wait.max.ms": 50}
        self.client = confluent_kafka.Consumer(server | settings)
        self.client.assign([TopicPartition(*partition, OFFSET_BEGINNING) for partition in partitions])
        self.readings = {partition: Reading(name, partition, group=name) for partition in partitions}
        history.readings += self.readings.values()

    def step(self) -> bool:
        """Take what has come."""
        records = poll(self.client)
        for got in records:
            partition = Partition(got.topic(), got.partition())
            self.readings[partition].polled.append((got.offset(), message_of(got.value())))
        return bool(records)

    def ends(self) -> dict[Partition, int]:
        """The current ends of its partitions, none of which has lost its start."""
        ends = {}
        for partition in self.readings:
            low, high = self.client.get_watermark_offsets(TopicPartition(*partition), timeout=_SETTLE_S)
            assert low == 0
            ends[partition] = high
        return ends

    def has_read(self, ends: dict[Partition, int]) -> bool:
        """Whether it has reached these ends."""
        last = {partition: reading.polled[-1][0] for partition, reading in self.readings.items() if reading.polled}
        return all(last.get(partition, -1) >= end - 1 for partition, end in ends.items())

    def close(self) -> None:
        """Leave."""
        self.client.close()


class Member:
    """A member of a group that reads its partitions and commits its offsets."""

    def __init__(self, server: dict[str, Any], history: History, group: str, topic: str, rng: Random) -> None:
        self._history = history
        self._group = group
        self._rng = rng
        self._readings: dict[Partition, Reading] = {}
        self._uncommitted: dict[Partition, int] = {}
        self._is_committing = False
        settings = {
            "group.id": group,
            "enable.auto.commit": False,
            "auto.offset.reset": "earliest",
            "fetch.wait.max.ms": 50,
            "session.timeout.ms": 6000,
            "max.poll.interval.ms": 15_000,  # a member that hangs in `close` holds up a rebalance for this long
            "heartbeat.interval.ms": 200,
            "partition.assignment.strategy": "cooperative-sticky",
            "on_commit": self._on_commit,
        }
        self.client = confluent_kafka.Consumer(server | settings)
        self.client.subscribe([topic], on_assign=self._on_assign, on_revoke=self._on_revoke)

    def _on_assign(self, _: Any, given: list[Any]) -> None:
        for each in given:
            partition = Partition(each.topic, each.partition)
            self._readings[partition] = Reading(self._group, partition, group=self._group)
            self._history.readings.append(self._readings[partition])

    def _on_revoke(self, _: Any, taken: list[Any]) -> None:
        for each in taken:
            self._uncommitted.pop(Partition(each.topic, each.partition), None)

    def _on_commit(self, error: Any, committed: list[Any]) -> None:
        self._is_committing = False
        for each in committed:
            if error is None and each.error is None and each.offset >= 0:
                self._note(Commit(self._group, Partition(each.topic, each.partition), each.offset, acknowledged=True))

    def _note(self, event: Commit | Resumption) -> None:
        self._history.group_events.append(event)

    def step(self) -> bool:
        """Record what has arrived, and commit now and then."""
        records = poll(self.client)
        for got in records:
            self._take(Partition(got.topic(), got.partition()), got.offset(), message_of(got.value()))
        if self._rng.random() < 0.1:
            self.commit()
        return bool(records)

    def commit(self) -> None:
        """Commit what it has read, without waiting for the answer. This does nothing while a commit is in flight.

        After a broken connection, librdkafka repeats an older commit behind a newer one, which would look like a loss.
        """
        if self._uncommitted and not self._is_committing:
            self._is_committing = True
            offsets, self._uncommitted = self._uncommitted, {}
            for partition, offset in offsets.items():
                self._note(Commit(self._group, partition, offset, acknowledged=False))
            self.client.commit(offsets=[TopicPartition(*place, offset) for place, offset in offsets.items()])

    def _take(self, partition: Partition, offset: int, message: Message) -> None:
        reading = self._readings[partition]
        if not reading.polled:
            self._note(Resumption(self._group, partition, offset))
        reading.polled.append((offset, message))
        self._uncommitted[partition] = offset + 1

    def close(self) -> None:
        """Leave the group."""
        leave(self.client)
