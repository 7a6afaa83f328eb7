"""A compacted topic, as every kind of client and tool sees it."""

import json
from pathlib import Path
from urllib.request import urlopen

from confluent_kafka import Consumer, Producer, TopicPartition
from tests.integration.broker import BrokerProcess, logmq
from tests.support.waiting import attempts

_KEY_COUNT = 50
_COUNT = 20_000
_SETTINGS = "cleanup.policy=compact segment.bytes=64KiB min.cleanable.dirty.ratio=0.1"


def _produce(port: int) -> None:
    producer = Producer({"bootstrap.servers": f"127.0.0.1:{port}", "enable.idempotence": True, "linger.ms": 5})
    for number in range(_COUNT):
        producer.produce("t", key=f"key-{number % _KEY_COUNT}", value=f"value-{number}", partition=0)
        producer.poll(0)
    assert producer.flush(30) == 0


def _consume(port: int) -> dict[int, tuple[bytes, bytes]]:
    settings = {"group.id": "g", "enable.partition.eof": True, "fetch.wait.max.ms": 10}
    consumer = Consumer({"bootstrap.servers": f"127.0.0.1:{port}", **settings})
    consumer.assign([TopicPartition("t", 0, 0)])
    found: dict[int, tuple[bytes, bytes]] = {}
    for _ in attempts(30, pause_s=0):
        message = consumer.poll(1)
        if message is not None and message.error() is None:
            found[message.offset()] = (message.key(), message.value())
        elif message is not None:
            break  # the end
    consumer.close()
    return found


def _first_offsets_as_text(broker: BrokerProcess) -> list[int]:
    with broker.client() as client:
        client.send(b"CONSUME t 0\nCONSUME t 0 3\n")
        return [client.message()[0] for _ in range(4)]


def _last_offsets_over_http(port: int) -> list[int]:
    with urlopen(f"http://127.0.0.1:{port}/topics/t/records?offset=-300&count=300&partition=0") as answer:
        return [record["offset"] for record in json.load(answer)["records"]]


def test_all_clients_read_the_same_records_of_a_compacted_topic(tmp_path: Path) -> None:
    """librdkafka, HTTP and the text protocol skip the gaps, and `verify` and `dump` accept the files."""
    flags = ("--retention-check-interval-ms=100ms", "--checkpoint-interval-ms=1s")
    with BrokerProcess(tmp_path, *flags) as broker:
        assert broker.ask(f"CREATE t format=batch {_SETTINGS}".encode()) == [b"OK"]
        _produce(broker.port)
        broker.output.wait_for("compacted")
        for _ in attempts(failure="the first record has not been removed, or the log keeps changing"):
            found = _consume(broker.port)
            as_text = _first_offsets_as_text(broker)
            over_http = _last_offsets_over_http(broker.port)
            if min(found) > 0 and _consume(broker.port) == found:  # no further compaction has come in between
                break

        assert max(found) == _COUNT - 1
        assert len(found) < _COUNT
        assert all(value == b"value-%d" % offset for offset, (_, value) in found.items())
        assert {key for key, _ in found.values()} == {b"key-%d" % number for number in range(_KEY_COUNT)}
        assert as_text == [min(found), *sorted(found)[:3]]
        assert over_http == sorted(found)[-300:]
    code, output = logmq("verify", f"--data-dir={tmp_path}")
    assert code == 0, output
    code, output = logmq("dump", str(tmp_path / "t.log"))
    assert code == 0, output
    assert "(compacted up to offset" in output
