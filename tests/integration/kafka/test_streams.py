"""Kafka Streams counts every word exactly once, however often it and its broker are killed."""

from collections import defaultdict
from pathlib import Path
from random import Random

import pytest
from confluent_kafka import OFFSET_BEGINNING, Consumer, Producer, TopicPartition
from confluent_kafka.admin import AdminClient, NewTopic
from tests.faults.campaign import free_port
from tests.integration.broker import BrokerProcess
from tests.integration.kafka.java_program import JavaProgram
from tests.support.waiting import until

pytestmark = [pytest.mark.long, pytest.mark.timeout(400)]

WORDS = ("apple", "pear", "plum", "fig", "kiwi")
PARTITION_COUNT = 3


class Words:
    """Sends lines of words, and reads the counts of committed transactions."""

    def __init__(self, port: int, rng: Random) -> None:
        address = {"bootstrap.servers": f"127.0.0.1:{port}", "reconnect.backoff.max.ms": 100}
        topics = [NewTopic(name, PARTITION_COUNT, 1) for name in ("lines", "words")]
        administrator = AdminClient(address)
        for future in administrator.create_topics(topics).values():
            future.result()
        self._rng = rng
        self._producer = Producer({**address, "enable.idempotence": True})
        self._consumer = Consumer({**address, "group.id": "unused", "isolation.level": "read_committed"})
        self._consumer.assign([TopicPartition("words", index, OFFSET_BEGINNING) for index in range(PARTITION_COUNT)])
        self.sent: dict[str, int] = defaultdict(int)
        self.counts: dict[str, list[int]] = defaultdict(list)
        """What the application has written for each word."""

    def work(self) -> None:
        """Send some lines, and take the counts that have come."""
        for _ in range(5):
            words = self._rng.choices(WORDS, k=3)
            for word in words:
                self.sent[word] += 1
            self._producer.produce("lines", " ".join(words), partition=self._rng.randrange(PARTITION_COUNT))
        self._producer.poll(0)
        self.take()

    def take(self) -> int:
        """Take the counts that have come; returns how many there are."""
        for message in self._consumer.consume(1000, 0.05):
            if message.error() is None:
                self.counts[message.key().decode()].append(int(message.value()))
        return sum(map(len, self.counts.values()))

    def work_until_counted(self, more: int) -> None:
        """Work until the application has written so many more counts. Raises: AssertionError."""
        wanted = self.take() + more

        def is_counted() -> bool:
            self.work()
            return self.take() >= wanted

        until(is_counted, timeout_s=60)

    def finish(self) -> None:
        """Wait until every word is counted. Raises: AssertionError."""
        assert self._producer.flush(30) == 0
        until(lambda: self.take() >= sum(self.sent.values()), timeout_s=60)


@pytest.mark.parametrize("seed", range(2))
@pytest.mark.needs("streams-jars")
def test_every_word_is_counted_once(tmp_path: Path, seed: int) -> None:
    """The counts of each word are 1, 2, 3 and so on, though the application loses its state with every kill."""
    program = JavaProgram("streams", "WordCount", tmp_path)
    rng = Random(seed)
    data_dir, port = tmp_path / "data", free_port(Random())
    broker = BrokerProcess(data_dir, f"--port={port}")
    words = Words(port, rng)
    for life in range(3):
        with program.running(f"127.0.0.1:{port}", str(tmp_path / f"state-{life}")):
            for _ in range(2):
                words.work_until_counted(rng.randrange(100, 1000))
                broker.kill()
                broker = BrokerProcess(data_dir, f"--port={port}")
            words.work_until_counted(rng.randrange(100, 1000))
    with broker, program.running(f"127.0.0.1:{port}", str(tmp_path / "state")):
        words.finish()
    assert words.counts == {word: list(range(1, count + 1)) for word, count in words.sent.items()}
