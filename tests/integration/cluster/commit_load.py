"""A consumer group that commits, and looks whether what it committed stays."""

import threading
import time
from types import TracebackType
from typing import Self

from confluent_kafka import Consumer, KafkaException, TopicPartition
from tests.integration.cluster.kafka_load import CLIENT


class CommitLoad:
    """Commits 1, 2, 3, ... for a partition until the block ends; an acknowledged one is never followed by a lower."""

    def __init__(self, servers: str, topic: str, pause_s: float = 0) -> None:
        self.acknowledged = 0
        """The last that was."""
        self.errors: list[str] = []
        self._servers = servers
        self._pause_s = pause_s
        self._place = TopicPartition(topic, 0)
        self._over = threading.Event()
        self._thread = threading.Thread(target=self._run, daemon=True)

    def _run(self) -> None:
        settings = {"group.id": "commits", "enable.auto.commit": False}
        consumer = Consumer({"bootstrap.servers": self._servers, **CLIENT, **settings})
        sent = 0
        while not self._over.wait(self._pause_s):
            try:
                found = consumer.committed([self._place], timeout=10)[0].offset
                if max(0, found) < self.acknowledged:  # -1001: none at all
                    self.errors.append(f"{found} is committed, {self.acknowledged} was acknowledged")
                sent += 1
                consumer.commit(offsets=[TopicPartition(self._place.topic, 0, sent)], asynchronous=False)
                self.acknowledged = sent
            except KafkaException:  # the leader is away: whether it was stored is unknown
                time.sleep(0.1)
        consumer.close()

    def __enter__(self) -> Self:
        self._thread.start()
        return self

    def __exit__(self, kind: type[BaseException] | None, error: BaseException | None, at: TracebackType | None) -> None:
        self._over.set()
        self._thread.join(70)
