"""A topic is created in the seconds that a restore loses, and another one afterwards. Nobody may confuse the two."""

from collections.abc import Iterator
from contextlib import suppress

from confluent_kafka import TopicCollection
from confluent_kafka.admin import AdminClient
from tests.faults.history import Partition, Reading, message_of
from tests.faults.together.deployment import PATIENCE_S
from tests.faults.together.stage import Stage, Steps, Workload

import logmq


class NewTopics(Workload):
    def __init__(self, stage: Stage) -> None:
        super().__init__(stage)
        self._names_by_id: dict[str, list[str]] = {}
        self._survivors: list[Partition] = []

    def across_rollback(self) -> Iterator[None]:
        stage = self.stage
        lost, new = (Partition(f"{name}-{len(stage.rollbacks)}", 0) for name in ("invoices", "salaries"))
        yield
        stage.deployment.create_topic(lost.topic, 1)
        self._note_id(lost.topic)
        reading = Reading(f"subscriber of {lost.topic}", lost)
        stage.history.readings.append(reading)
        stage.run(reading.consumer, self._subscribe(reading))
        stage.write(lost)
        stage.until(lambda: reading.polled, f"the {reading.consumer}")
        yield
        stage.deployment.create_topic(new.topic, 1)
        stage.write(new, 5)
        self._survivors.append(new)
        yield
        self._note_id(new.topic)

    def judge(self) -> list[str]:
        for partition in self._survivors:
            self.stage.note_log(partition)
        return [f"topic id reused: {names}" for names in self._names_by_id.values() if len(names) > 1]

    def _note_id(self, topic: str) -> None:
        admin = AdminClient(self.stage.kafka)
        description = admin.describe_topics(TopicCollection([topic]), request_timeout=PATIENCE_S)[topic].result()
        self._names_by_id.setdefault(str(description.topic_id), []).append(topic)

    def _subscribe(self, reading: Reading) -> Steps:
        """It expects no more messages, so it counts as having made progress whenever it has waited for some."""
        with suppress(logmq.UnknownTopic), self.stage.log.topic(reading.partition.topic).subscribe(timeout=0.1) as idle:
            while True:
                with suppress(logmq.TimedOut):
                    reading.polled += [(record.offset, message_of(record.value)) for record in idle]
                yield True
