"""A client that copies a topic in transactions, while it and its broker are killed over and over.

Each transaction has messages and the offsets to which they were read. So the copy must have every message once and in
order, and nothing of transactions that were aborted, whoever ended them: those have messages in wrong partitions.
"""

from pathlib import Path
from random import Random

import confluent_kafka
from confluent_kafka import TopicPartition
from confluent_kafka.admin import AdminClient, NewTopic
from tests.faults.campaign import free_port
from tests.faults.history import History, Partition
from tests.faults.history_checker import check
from tests.faults.kafka_load import Producer, Reader, connection
from tests.integration.broker import BrokerProcess
from tests.integration.kafka.clients import Client
from tests.integration.kafka.driver import Driver
from tests.support.waiting import until

SOURCES = [Partition("source", number) for number in range(3)]
COPIES = [Partition("copy", number) for number in range(3)]
_PATIENCE_S = 60.0
"""A client that was killed may have to wait until its group has given it up."""


class Copying:
    """A broker, a producer that fills the source, the client that copies it, and a reader of committed copies."""

    def __init__(self, data_dir: Path, client: Client, seed: int) -> None:
        """Start all of them."""
        self._data_dir = data_dir
        self._client = client
        self._rng = Random(seed)
        self._port = free_port(Random())
        self._server = connection(f"127.0.0.1:{self._port}")
        self._broker = self._start_broker()
        administrator = AdminClient(self._server)
        topics = [NewTopic("source", len(SOURCES)), NewTopic("copy", len(COPIES))]
        for future in administrator.create_topics(topics).values():
            future.result()
        self.history = History(copies=dict(zip(COPIES, SOURCES, strict=True)))
        self._producer = Producer(self._server, self.history, "exact", "exact", self._rng, SOURCES)
        self._reader = Reader(self._server, self.history, "reader", COPIES)
        self._copier = self._start_copier()

    def _start_broker(self) -> BrokerProcess:
        return BrokerProcess(self._data_dir, f"--port={self._port}")

    def _start_copier(self) -> Driver:
        copier = self._client.start(self._port)
        copier.begin_copying("source", "copy")
        return copier

    def _restart_copier(self) -> None:
        self._copier.kill()
        self._copier = self._start_copier()

    def _restart_copier_if_it_gave_up(self) -> None:
        """As a service manager does it: kafkajs ends when it does not reach its broker for a moment."""
        if self._copier.has_answered():
            self._restart_copier()

    @property
    def copied_count(self) -> int:
        """How many copies the reader has got."""
        return sum(len(reading.polled) for reading in self._reader.readings.values())

    def run(self, kill_count: int) -> None:
        """Kill the client and the broker in turns, each at work, then check everything. Raises: AssertionError."""
        try:
            for number in range(kill_count):
                self._await_copies(self._rng.randrange(20, 300))
                if number % 2:
                    self._broker.kill()
                    self._broker = self._start_broker()
                else:
                    self._restart_copier()
            self._settle()
        finally:
            self._copier.kill()
        self._broker.stop()
        assert [str(anomaly) for anomaly in check(self.history)] == []

    def _await_copies(self, more: int) -> None:
        wanted = self.copied_count + more

        def work() -> bool:
            self._restart_copier_if_it_gave_up()
            self._producer.step()
            self._reader.step()
            return self.copied_count >= wanted

        until(work, _PATIENCE_S)

    def _settle(self) -> None:
        """Wait until all is copied, and read everything again up to a last message in each partition."""
        self._producer.close()
        source = Reader(self._server, History(), "last", SOURCES)
        ends = source.ends()
        group = confluent_kafka.Consumer(self._server | {"group.id": "copiers"})
        wanted = [TopicPartition(*partition) for partition in SOURCES]

        def has_copied() -> bool:
            self._restart_copier_if_it_gave_up()
            return [one.offset for one in group.committed(wanted, _PATIENCE_S)] == list(ends.values())

        until(has_copied, _PATIENCE_S)
        last = Producer(self._server, self.history, "exact", "last", self._rng, COPIES)
        for partition in COPIES:
            last.send(partition)
        last.close()
        copy = Reader(self._server, History(), "last", COPIES)
        copy_ends = copy.ends()

        def has_read() -> bool:
            for reader in (source, copy, self._reader):
                reader.step()
            return source.has_read(ends) and copy.has_read(copy_ends) and self._reader.has_read(copy_ends)

        until(has_read, _PATIENCE_S)
        readings = {**source.readings, **copy.readings}
        self.history.logs = {partition: reading.polled for partition, reading in readings.items()}
