"""Producers and readers of one topic, in every protocol. Every reader and every group has to get every message."""

import itertools
import json
import threading
from collections.abc import Iterator
from contextlib import closing, suppress

import confluent_kafka
import httpx2
from tests.faults.history import Message, Partition, Reading, message_of, payload_of
from tests.faults.kafka_load import PRODUCER_KINDS, Member, Producer, Reader, poll
from tests.faults.together.deployment import PATIENCE_S, RETRY_STATUSES
from tests.faults.together.stage import Stage, Steps, Workload, ask
from tests.integration.line_client import LineClient
from tests.support.group_members import leave

TOPIC = "orders"
PARTITIONS = [Partition(TOPIC, number) for number in range(3)]
_WAITING_READERS = {"Python reader", "Python group", "live stream"}
"""They wait for messages by themselves, and get them in small pieces. With pauses they would fall behind."""


class Logs(Workload):
    def __init__(self, stage: Stage) -> None:
        super().__init__(stage)
        stage.deployment.create_topic(TOPIC, len(PARTITIONS))
        self._history = stage.history
        self._names = itertools.count()
        self._restored_ends: list[list[int]] = []
        # After a refusal librdkafka retries out of order whatever its settings say, unless it is idempotent.
        kinds = ["exact"] if stage.deployment.may_refuse_writes else list(PRODUCER_KINDS)
        writers = {f"{kind} producer": self._produce_with_kafka(kind) for kind in kinds} | {
            "short-lived producers": self._produce_briefly(kinds),
            "Python producer": self._produce_with_python(),
            "HTTP producer": self._produce_over_http(),
            "text producer": stage.over_text(self._produce_over_text),
        }
        for name, steps in writers.items():
            stage.run(name, steps, pause_s=0.2, is_writer=True)
        self._readers = {
            "Kafka reader": self._read_with_kafka,
            "Kafka group": self._read_in_kafka_group,
            "restarted group": self._read_in_restarted_group,
            "Python reader": self._read_with_python,
            "Python group": self._read_in_python_group,
            "live stream": self._read_live_stream,
            "text reader": self._read_over_text,
        }
        for name, read in self._readers.items():
            stage.run(name, read(name), pause_s=0 if name in _WAITING_READERS else 0.03)

    def catch_up(self) -> None:
        older = set(self._history.sent.copy())
        for partition in PARTITIONS:
            self.stage.write(partition)

        def behind() -> set[tuple[str, Partition]]:
            readings = [one for one in self._history.readings if one.polled and one.polled[-1][1] not in older]
            wanted = itertools.product(filter(self.stage.is_running, self._readers), PARTITIONS)
            return set(wanted) - {(reading.group, reading.partition) for reading in readings}

        self.stage.until(lambda: not behind(), lambda: f"new messages to reach {sorted(behind())}")

    def across_rollback(self) -> Iterator[None]:
        """Before the readers return, one partition grows past their offsets again. The others stay shorter."""
        yield
        for partition in PARTITIONS:
            self.stage.write(partition, 10)
        yield
        ends = [self.stage.end_of(partition) for partition in PARTITIONS]
        self._restored_ends.append(ends)
        readings = [one for one in self._history.readings if one.partition == PARTITIONS[0] and one.polled]
        self.stage.write(PARTITIONS[0], max(one.polled[-1][0] for one in readings) - ends[0] + 10)

    def settle(self) -> None:
        self.catch_up()

    def judge(self) -> list[str]:
        for partition in PARTITIONS:
            self.stage.note_log(partition)
        return []

    # -- producers ---------------------------------------------------------------------------------------------------

    def _new_producer(self, kind: str) -> Producer:
        name = f"{kind}-{next(self._names)}"
        return Producer(self.stage.kafka, self._history, kind, name, self.stage.random(name), PARTITIONS)

    def _produce_with_kafka(self, kind: str) -> Steps:
        with closing(self._new_producer(kind)) as producer:
            while True:
                yield producer.step()

    def _produce_briefly(self, kinds: list[str]) -> Steps:
        for kind in itertools.cycle(kinds):
            with closing(self._new_producer(kind)) as producer:
                while not producer.step():
                    yield False
                for _ in range(5):
                    yield producer.step()

    def _messages(self, protocol: str) -> Iterator[tuple[Message, int]]:
        """The messages of a new producer, with their partitions."""
        producer = f"{protocol}-{next(self._names)}"
        for number, partition in enumerate(itertools.cycle(PARTITIONS)):
            self._history.sent[Message(producer, number)] = partition
            yield Message(producer, number), partition.number

    def _produce_with_python(self) -> Steps:
        topic = self.stage.log.topic(TOPIC)
        for message, partition in self._messages("python"):
            self._history.acknowledged[message] = topic.send(payload_of(message), partition=partition).offset
            yield True

    def _produce_over_http(self) -> Steps:
        """A request without a response may be overtaken, so what follows it counts as another producer's."""
        while True:
            for message, partition in self._messages("http"):
                record = {"partition": partition, "value": payload_of(message).decode()}
                if (response := self.stage.request("POST", f"/topics/{TOPIC}/records", record)) is None:
                    break
                self._history.acknowledged[message] = response.raise_for_status().json()["offsets"][0]["offset"]
                yield True
            yield False

    def _produce_over_text(self, client: LineClient) -> Steps:
        for message, partition in self._messages("text"):
            answer = ask(client, b"PRODUCE %b/%d %b" % (TOPIC.encode(), partition, payload_of(message)))
            self._history.acknowledged[message] = int(answer.removeprefix(b"OK "))
            yield True

    # -- readers -----------------------------------------------------------------------------------------------------

    def _new_reading(self, name: str, partition: int) -> Reading:
        reading = Reading(name, PARTITIONS[partition], group=name)
        self._history.readings.append(reading)
        return reading

    def _new_readings(self, name: str) -> list[Reading]:
        return [self._new_reading(name, partition.number) for partition in PARTITIONS]

    def _read_with_kafka(self, name: str) -> Steps:
        with closing(Reader(self.stage.kafka, self._history, name, PARTITIONS)) as reader:
            while True:
                yield reader.step()

    def _read_in_kafka_group(self, name: str) -> Steps:
        """One member stays, and guests come and go. They share a thread, so that their commits have one order."""
        stage, random = self.stage, self.stage.random(name)

        def read_for_a_while(*members: Member) -> Steps:
            """Until the last of them has got records several times, so that rebalances usually come to an end."""
            left = random.randrange(5, 20)
            for _ in range(300):
                if not left or stage.is_calm.is_set():
                    return
                got = [member.step() for member in members]
                left -= got[-1]
                yield any(got)

        with closing(Member(stage.kafka, self._history, name, TOPIC, random)) as member:
            yield from read_for_a_while(member)
            while not stage.is_calm.is_set():
                guest = Member(stage.kafka, self._history, name, TOPIC, random)
                leaving = threading.Thread(target=guest.close)  # it may wait for a rebalance, which needs `member`
                try:
                    yield from read_for_a_while(member, guest)
                    guest.commit()
                finally:
                    leaving.start()
                while leaving.is_alive():
                    yield member.step()
                yield from read_for_a_while(member)
            while True:
                yield member.step()

    def _read_in_restarted_group(self, name: str) -> Steps:
        """After each restore its only member is closed, which commits its offsets, and a new one takes its place."""
        stage, readings = self.stage, {}
        settings = {"group.id": name, "auto.offset.reset": "earliest", "session.timeout.ms": 30_000}

        def begin_readings(_: object, assigned: list[confluent_kafka.TopicPartition]) -> None:
            readings.update({one.partition: self._new_reading(name, one.partition) for one in assigned})

        while True:
            restore_count = len(stage.rollbacks)
            member = confluent_kafka.Consumer(stage.kafka | settings)
            try:
                member.subscribe([TOPIC], on_assign=begin_readings)
                while len(stage.rollbacks) == restore_count:
                    records = poll(member)
                    for record in records:
                        readings[record.partition()].polled.append((record.offset(), message_of(record.value())))
                    yield bool(records)
                # Without a connection to its coordinator it would not try to commit.
                member.committed([confluent_kafka.TopicPartition(TOPIC, 0)], PATIENCE_S)
            finally:
                leave(member)

    def _read_with_python(self, name: str) -> Steps:
        readings = self._new_readings(name)
        for batch in self.stage.log.topic(TOPIC).subscribe().batches():
            readings[batch[0].partition].polled += [(record.offset, message_of(record.value)) for record in batch]
            yield True

    def _read_in_python_group(self, name: str) -> Steps:
        """It may repeat messages only after a restore: where the logs diverge, and when it joins its group again."""
        readings, rewind_counts = self._new_readings(name), [0] * len(PARTITIONS)
        for batch in self.stage.log.topic(TOPIC).subscribe(name).batches():
            partition = batch[0].partition
            polled = readings[partition].polled
            if polled and batch[0].offset <= polled[-1][0] and rewind_counts[partition] < 2 * self.stage.recovery_count:
                rewind_counts[partition] += 1
                readings[partition] = self._new_reading(name, partition)
            readings[partition].polled += [(record.offset, message_of(record.value)) for record in batch]
            yield True

    def _read_live_stream(self, name: str) -> Steps:
        """Like a browser's `EventSource`, it reconnects with the id of the last whole event."""
        readings, headers = self._new_readings(name), {}
        while True:
            url = self.stage.url(f"/topics/{TOPIC}/stream?offset=earliest")
            with (
                suppress(httpx2.TransportError),
                self.stage.http.stream("GET", url, headers=headers, timeout=2) as response,
            ):
                assert response.status_code in {200, *RETRY_STATUSES}, response.read()
                for events in _events(response):
                    for event in events:
                        if "data" in event and "event" not in event:
                            record = json.loads(event["data"])
                            message = message_of(record["value"].encode())
                            readings[record["partition"]].polled.append((record["offset"], message))
                        if "id" in event:
                            headers["Last-Event-ID"] = event["id"]
                    yield bool(events)
            yield False

    def _read_over_text(self, name: str) -> Steps:
        """Bare offsets cannot reveal a restore, so the operator lowers them to the ends of the restored logs."""
        readings, offsets = self._new_readings(name), [0] * len(PARTITIONS)

        def consume(client: LineClient) -> Steps:
            while self._restored_ends:
                offsets[:] = map(min, offsets, self._restored_ends.pop(), strict=False)
            for index in itertools.cycle(range(len(PARTITIONS))):
                line = ask(client, b"CONSUME %b/%d %d 500" % (TOPIC.encode(), index, offsets[index]))
                while line.startswith(b"MESSAGE "):
                    _, offset, _, payload = line.split(b" ", 3)
                    readings[index].polled.append((int(offset), message_of(payload)))
                    offsets[index] = int(offset) + 1
                    line = client.line()
                assert line.startswith((b"END ", b"ERR UNAVAILABLE", b"ERR NOT_LEADER")), line
                yield True

        return self.stage.over_text(consume)


def _events(response: httpx2.Response) -> Iterator[list[dict[str, str]]]:
    """The fields of the Server-Sent Events that each piece of a response completes."""
    rest = ""
    for text in response.iter_text():
        *events, rest = (rest + text).split("\n\n")
        yield [dict(line.partition(": ")[::2] for line in event.splitlines()) for event in events]
