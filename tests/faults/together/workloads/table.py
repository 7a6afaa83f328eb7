"""A compacted topic whose few keys are overwritten and deleted. Lookups and a follower must agree with the writer."""

import itertools
import time
from contextlib import closing
from typing import NamedTuple

import confluent_kafka
from tests.faults.history import Partition
from tests.faults.kafka_load import poll
from tests.faults.together.stage import Stage, Steps, Workload

TOPIC = "prices"
PARTITIONS = [Partition(TOPIC, number) for number in range(2)]
KEYS = [f"key-{number}" for number in range(12)]
_SETTINGS = {"cleanup.policy": "compact", "segment.bytes": "4KiB", "min.cleanable.dirty.ratio": "0.1"}
_FOLLOWER = "table follower"


class Write(NamedTuple):
    value: str | None
    asked_s: float
    answered_s: float


class Table(Workload):
    def __init__(self, stage: Stage) -> None:
        super().__init__(stage)
        stage.deployment.create_topic(TOPIC, len(PARTITIONS), _SETTINGS)
        self._latest: dict[str, Write] = {}
        self._followed: dict[str, str | None] = {}
        stage.run("table writer", self._write(), is_writer=True)
        stage.run(_FOLLOWER, self._follow())

    def settle(self) -> None:
        def differences() -> set[tuple[str, str | None]]:
            return self._expected().items() - self._followed.copy().items()

        stage = self.stage
        stage.until(lambda: not differences() or not stage.is_running(_FOLLOWER), lambda: f"{differences()} to be read")

    def judge(self) -> list[str]:
        stored = {one["key"]: one["value"] for partition in PARTITIONS for one in self.stage.records(partition)}
        return [
            f"wrong value: {key} is {stored.get(key)!r}, but {value!r} was written last"
            for key, value in self._expected().items()
            if stored.get(key) != value
        ]

    def _expected(self) -> dict[str, str | None]:
        """The values of the keys whose last write no restore can have undone."""
        writes = self._latest.items()
        return {key: one.value for key, one in writes if not self.stage.may_be_lost(one.asked_s, one.answered_s)}

    def _write(self) -> Steps:
        """After each write it looks up some key."""
        topic, random = self.stage.log.topic(TOPIC, type=str), self.stage.random(TOPIC)
        for number in itertools.count():
            key, value = random.choice(KEYS), None if random.random() < 0.2 else f"{number:0200}"
            asked_s = time.monotonic()
            topic.send(value, key=key)
            self._latest[key] = Write(value, asked_s, time.monotonic())
            key = random.choice(KEYS)
            record = topic.get(key)
            found = record and record.value
            assert found == self._expected().get(key, found), f"{key} is {found!r}, not {self._latest[key]}"
            yield True

    def _follow(self) -> Steps:
        settings = {"group.id": "unused", "enable.auto.commit": False, "fetch.wait.max.ms": 100}
        with closing(confluent_kafka.Consumer(self.stage.kafka | settings)) as consumer:
            start = confluent_kafka.OFFSET_BEGINNING
            consumer.assign([confluent_kafka.TopicPartition(*partition, start) for partition in PARTITIONS])
            while True:
                records = poll(consumer)
                self._followed |= {one.key().decode(): one.value() and one.value().decode() for one in records}
                yield bool(records)
