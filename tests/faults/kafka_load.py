"""Kafka clients that keep running while their broker is killed and restarted, and record all answers.

The clients are librdkafka's. One thread drives them all, so that the history has one order; their own threads send,
receive and reconnect. There are three kinds of producers: `exact` is idempotent, `plain` never sends anything twice,
and `again` retries without idempotence.
"""

from __future__ import annotations

import logging
from collections.abc import Callable, Sequence
from random import Random
from threading import Event, Thread
from time import monotonic, sleep
from typing import Any, Protocol

import confluent_kafka
from confluent_kafka import OFFSET_BEGINNING, TopicPartition
from confluent_kafka.admin import AdminClient, NewTopic
from tests.faults.history import Commit, History, Message, Partition, Reading, Resumption, message_of, payload_of
from tests.group_members import leave

TOPICS = {"one": 1, "three": 3}
"""Topics and their partition counts."""
PARTITIONS = [Partition(topic, index) for topic, count in TOPICS.items() for index in range(count)]
PRODUCER_KINDS: dict[str, dict[str, Any]] = {
    "exact": {"enable.idempotence": True},
    "plain": {"message.send.max.retries": 0},
    "again": {"max.in.flight.requests.per.connection": 1},
}
_RECONNECT = {"reconnect.backoff.ms": 20, "reconnect.backoff.max.ms": 100, "retry.backoff.ms": 20}
_UNANSWERED_MAX = 100
_SETTLE_S = 40.0
_SILENT = logging.getLogger("silenced Kafka clients")
_SILENT.addHandler(logging.NullHandler())
_SILENT.propagate = False


def _settings(port: int, more: dict[str, Any]) -> dict[str, Any]:
    return {"bootstrap.servers": f"127.0.0.1:{port}", "logger": _SILENT, **_RECONNECT, **more}


class Client(Protocol):
    """One client of the load."""

    def step(self) -> None:
        """Do some work without waiting."""
        ...

    def close(self) -> None:
        """Leave."""
        ...


class Producer:
    """Sends messages to all partitions, with a limit on unanswered ones."""

    def __init__(
        self,
        port: int,
        history: History,
        kind: str,
        name: str,
        rng: Random,
        partitions: Sequence[Partition] = PARTITIONS,
    ) -> None:
        self._history = history
        self._name = name
        self._rng = rng
        self._partitions = partitions
        self._number = 0
        self.unanswered = 0
        self.fatal: list[str] = []
        if kind == "again":
            history.repeating.add(name)
        settings = {"linger.ms": 1, "topic.metadata.refresh.interval.ms": 1000, **PRODUCER_KINDS[kind]}
        self.client = confluent_kafka.Producer(_settings(port, {**settings, "error_cb": self._on_error}))

    def _on_error(self, error: Any) -> None:
        if error.fatal():
            self.fatal.append(str(error))

    def step(self) -> None:
        """Send some messages if few are unanswered, and record the answers that have arrived."""
        if self.unanswered < _UNANSWERED_MAX:
            for _ in range(self._rng.choice((1, 1, 5, 20))):
                self.send(self._rng.choice(self._partitions))
        self.client.poll(0)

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

        return note

    def close(self) -> None:
        """Wait for all answers. Raises: AssertionError."""
        left = self.client.flush(_SETTLE_S)
        assert left == 0, f"{self._name} waits for {left} answers"
        assert self.fatal == [], f"{self._name} could not go on: {self.fatal}"


class Reader:
    """Reads all partitions from their start, without a group."""

    def __init__(self, port: int, history: History, name: str, partitions: Sequence[Partition] = PARTITIONS) -> None:
        settings = {"group.id": "unused", "enable.auto.commit": False, "fetch.wait.max.ms": 50}
        self.client = confluent_kafka.Consumer(_settings(port, settings))
        self.client.assign([TopicPartition(*partition, OFFSET_BEGINNING) for partition in partitions])
        self.readings = {partition: Reading(name, partition) for partition in partitions}
        history.readings += self.readings.values()

    def step(self) -> None:
        """Take what has come."""
        for got in self.client.consume(500, timeout=0):
            if got.error() is None:
                partition = Partition(got.topic(), got.partition())
                self.readings[partition].polled.append((got.offset(), message_of(got.value())))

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

    def __init__(self, port: int, history: History, name: str, rng: Random) -> None:
        self._history = history
        self._name = name
        self._rng = rng
        self._readings: dict[Partition, Reading] = {}
        self._uncommitted: dict[Partition, int] = {}
        settings = {
            "group.id": "group",
            "enable.auto.commit": False,
            "auto.offset.reset": "earliest",
            "fetch.wait.max.ms": 50,
            "session.timeout.ms": 6000,
            "heartbeat.interval.ms": 200,
            "partition.assignment.strategy": "cooperative-sticky",
            "on_commit": self._on_commit,
        }
        self.client = confluent_kafka.Consumer(_settings(port, settings))
        self.client.subscribe(list(TOPICS), on_assign=self._on_assign, on_revoke=self._on_revoke)

    def _on_assign(self, _: Any, given: list[Any]) -> None:
        for each in given:
            partition = Partition(each.topic, each.partition)
            self._readings[partition] = Reading(self._name, partition)
            self._history.readings.append(self._readings[partition])

    def _on_revoke(self, _: Any, taken: list[Any]) -> None:
        for each in taken:
            self._uncommitted.pop(Partition(each.topic, each.partition), None)

    def _on_commit(self, error: Any, committed: list[Any]) -> None:
        for each in committed:
            if error is None and each.error is None and each.offset >= 0:
                self._note(Commit("group", Partition(each.topic, each.partition), each.offset, acknowledged=True))

    def _note(self, event: Commit | Resumption) -> None:
        self._history.group_events.append(event)

    def step(self) -> None:
        """Record what has arrived, and commit now and then."""
        for got in self.client.consume(500, timeout=0):
            if got.error() is None:
                self._take(Partition(got.topic(), got.partition()), got.offset(), message_of(got.value()))
        if self._uncommitted and self._rng.random() < 0.1:
            offsets, self._uncommitted = self._uncommitted, {}
            for partition, offset in offsets.items():
                self._note(Commit("group", partition, offset, acknowledged=False))
            self.client.commit(offsets=[TopicPartition(*place, offset) for place, offset in offsets.items()])

    def _take(self, partition: Partition, offset: int, message: Message) -> None:
        reading = self._readings[partition]
        if not reading.polled:
            self._note(Resumption("group", partition, offset))
        reading.polled.append((offset, message))
        self._uncommitted[partition] = offset + 1

    def close(self) -> None:
        """Leave the group."""
        leave(self.client)


class KafkaLoad:
    """All clients, driven by a thread from the constructor to `settle`."""

    def __init__(self, port: int, seed: int) -> None:
        """Create the topics and start. The broker must be running."""
        self.history = History()
        self._port = port
        self._rng = Random(seed)
        administrator = AdminClient(_settings(port, {}))
        for future in administrator.create_topics([NewTopic(*topic) for topic in TOPICS.items()]).values():
            future.result(_SETTLE_S)
        self._producers = [self._producer(kind, 0) for kind in PRODUCER_KINDS]
        self._reader = Reader(port, self.history, "reader")
        self._member = Member(port, self.history, "member", self._rng)
        self._guest: Producer | Member | None = None
        self._guest_count = 0
        self._stopping = Event()
        self._error: BaseException | None = None
        self._thread = Thread(target=self._drive)
        self._thread.start()

    def _producer(self, kind: str, number: int) -> Producer:
        return Producer(self._port, self.history, kind, f"{kind}-{number}", self._rng)

    def _drive(self) -> None:
        try:
            while not self._stopping.is_set():
                for client in self._clients():
                    client.step()
                if self._rng.random() < 0.003:
                    self._change_guest()
                sleep(0.002)
        except BaseException as error:  # it is raised where the campaign looks
            self._error = error

    def _clients(self) -> list[Client]:
        clients: list[Client] = [*self._producers, self._reader, self._member]
        return clients if self._guest is None else [*clients, self._guest]

    def _change_guest(self) -> None:
        """Add a temporary client, a producer or a second member of the group, or let it leave."""
        if self._guest is not None:
            self._guest.close()
            self._guest = None
            return
        self._guest_count += 1
        kind = self._rng.choice([*PRODUCER_KINDS, "member"])
        if kind == "member":
            self._guest = Member(self._port, self.history, f"member-{self._guest_count}", self._rng)
        else:
            self._guest = self._producer(kind, self._guest_count)

    def await_answers(self) -> None:
        """Wait until producers have reconnected to their broker. Raises: AssertionError, any error of a client."""
        before, deadline = len(self.history.acknowledged), monotonic() + _SETTLE_S
        while len(self.history.acknowledged) < before + 20:
            self._check_alive()
            assert monotonic() < deadline, "Kafka clients do not find their broker again"
            sleep(0.002)

    def _check_alive(self) -> None:
        if self._error is not None:
            raise self._error

    def stop(self) -> None:
        """Stop the thread."""
        self._stopping.set()
        self._thread.join()

    def settle(self) -> None:
        """Stop sending while the broker runs, wait until everything is answered and read, and read the final logs.

        Raises: AssertionError, any error of a client.
        """
        self.stop()
        self._check_alive()
        for producer in [*self._producers, self._guest]:
            if isinstance(producer, Producer):
                producer.close()
        ends = self._reader.ends()
        last = Reader(self._port, History(), "last")
        self._await(lambda: self._reader.has_read(ends) and last.has_read(ends), self._reader, self._member, last)
        self.history.logs = {partition: reading.polled for partition, reading in last.readings.items()}
        for client in (self._reader, self._member, last, self._guest):
            if not isinstance(client, Producer | None):
                client.close()

    def _await(self, done: Callable[[], bool], *clients: Client) -> None:
        deadline = monotonic() + _SETTLE_S
        while not done():
            assert monotonic() < deadline, "consumers do not come to the end of their partitions"
            for client in clients:
                client.step()
            sleep(0.002)
