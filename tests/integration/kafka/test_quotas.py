"""Quotas with real clients: set by Kafka's own request, held in bytes a second, and told to who goes beyond them.

A machine may be busy, so only upper bounds of rates are asserted: less is always right.
"""

import json
import subprocess
import sys
import time
from collections.abc import Iterator
from pathlib import Path
from typing import Any

import pytest
from confluent_kafka import Consumer, Producer
from tests.integration.broker import BrokerProcess, environment
from tests.support.waiting import attempts

# kafka-python reads its schemas in a way that is on its way out
pytestmark = pytest.mark.filterwarnings("ignore::DeprecationWarning")

PASSWORD = "correct horse battery"
RATE = 500_000
"""Bytes a second."""
PIECE_SIZE = 100_000
"""What one request brings at most, about: it passes whole, and is paid for behind it."""
VALUE_SIZE = 10_000
COUNT = 150
"""Messages: three seconds' worth, one of which passes at once."""


@pytest.fixture(scope="module")
def broker(tmp_path_factory: pytest.TempPathFactory) -> Iterator[BrokerProcess]:
    """A broker that asks who its clients are; all may everything."""
    directory = tmp_path_factory.mktemp("quotas") / "data"
    for user in ("root", "alice", "bob"):
        command = [sys.executable, "-m", "logmq", "user", "add", user, "--superuser", "--data-dir", str(directory)]
        subprocess.run(
            [*command, "--password-file", "-"], input=PASSWORD, text=True, check=True, env=environment(), timeout=30
        )
    with BrokerProcess(directory, "--sync=never", "--authentication=required") as broker:
        yield broker


def set_quota(broker: BrokerProcess, user: str, **rates: float) -> None:
    """As `kafka-configs.sh --alter --entity-type users` does; the client has the message, and no method for it."""
    from kafka.admin import KafkaAdminClient  # noqa: PLC0415
    from kafka.protocol.admin import AlterClientQuotasRequest  # noqa: PLC0415

    admin = KafkaAdminClient(
        bootstrap_servers=f"127.0.0.1:{broker.port}",
        security_protocol="SASL_PLAINTEXT",
        sasl_mechanism="SCRAM-SHA-256",
        sasl_plain_username="root",
        sasl_plain_password=PASSWORD,
    )
    entry = AlterClientQuotasRequest.EntryData
    ops = [entry.OpData(key=key, value=value, remove=False) for key, value in rates.items()]
    entity = [entry.EntityData(entity_type="user", entity_name=user)]
    request = AlterClientQuotasRequest(entries=[entry(entity=entity, ops=ops)], validate_only=False)
    (answered,) = admin._manager.run(admin._manager.send, request).entries
    assert answered.error_code == 0, answered.error_message
    admin.close()


class Statistics:
    """What librdkafka tells of itself."""

    def __init__(self) -> None:
        self.throttled_ms = 0.0

    def take(self, text: str) -> None:
        throttles = [each["throttle"]["max"] for each in json.loads(text)["brokers"].values()]
        self.throttled_ms = max(self.throttled_ms, *throttles)


def login(broker: BrokerProcess, statistics: Statistics, **more: Any) -> dict[str, Any]:
    return {
        "bootstrap.servers": f"127.0.0.1:{broker.port}",
        "security.protocol": "SASL_PLAINTEXT",
        "sasl.mechanism": "SCRAM-SHA-256",
        "sasl.username": "alice",
        "sasl.password": PASSWORD,
        "statistics.interval.ms": 100,
        "stats_cb": statistics.take,
        "log_level": 0,
        **more,
    }


def check_rate(began: float, times: list[float]) -> None:
    """No more has passed than the rate allows, except for what may pass at once.

    The time counts from before the first request, since a client may learn late of its first message.
    """
    assert len(times) == COUNT
    seconds, size = times[-1] - began, (COUNT - 1) * VALUE_SIZE
    assert size <= RATE * (seconds + 1) + 2 * PIECE_SIZE, f"{size} bytes in {seconds:.2f} s"


def test_producer_and_consumer_keep_to_their_rates(broker: BrokerProcess, topic_name: str) -> None:
    """Each by its own quota, and each sees in its statistics that it was held up."""
    set_quota(broker, "alice", producer_byte_rate=RATE, consumer_byte_rate=RATE)
    statistics, times = Statistics(), list[float]()
    producer = Producer(login(broker, statistics, **{"batch.size": PIECE_SIZE, "max.in.flight": 1}))
    producer.list_topics(timeout=60)  # so that it has logged in
    began = time.monotonic()
    for _ in range(COUNT):
        producer.produce(topic_name, b"x" * VALUE_SIZE, on_delivery=lambda *_: times.append(time.monotonic()))
    assert producer.flush(60) == 0
    check_rate(began, times)
    assert statistics.throttled_ms > 0

    statistics, times = Statistics(), []
    sizes = {"max.partition.fetch.bytes": PIECE_SIZE}
    consumer = Consumer(login(broker, statistics, **{"group.id": topic_name, "auto.offset.reset": "earliest", **sizes}))
    consumer.list_topics(timeout=60)
    began = time.monotonic()
    consumer.subscribe([topic_name])
    for _ in attempts(60, pause_s=0):
        if len(times) == COUNT:
            break
        message = consumer.poll(1)
        if message is not None:
            assert message.error() is None
            times.append(time.monotonic())
    consumer.close()
    check_rate(began, times)
    assert statistics.throttled_ms > 0


@pytest.mark.needs("curl")
def test_curl_waits_as_long_as_it_is_told(broker: BrokerProcess, topic_name: str, tmp_path: Path) -> None:
    """429 with Retry-After, which `curl --retry` obeys; then its record is taken."""
    set_quota(broker, "bob", producer_byte_rate=PIECE_SIZE)
    body = tmp_path / "body"
    body.write_bytes(b"x" * 4 * PIECE_SIZE)
    began = time.monotonic()
    assert curl(broker, topic_name, body)[0] == "200"
    status, told_s = curl(broker, topic_name, body)
    assert (status, int(told_s) > 0) == ("429", True)
    assert curl(broker, topic_name, body, "--retry", "5")[0] == "200"
    assert time.monotonic() - began > 2.5  # the first request has left a debt of three seconds


def curl(broker: BrokerProcess, topic: str, body: Path, *more: str) -> tuple[str, str]:
    """The status of the last answer, and its Retry-After."""
    command = [
        *("curl", "--silent", "--user", f"bob:{PASSWORD}", "--output", f"{body}.answer"),
        *("--header", "Content-Type: application/octet-stream", "--data-binary", f"@{body}"),
        *("--write-out", "%{http_code} %header{retry-after}", *more),
        f"http://127.0.0.1:{broker.port}/topics/{topic}/records",
    ]
    said = subprocess.run(command, capture_output=True, text=True, check=True, timeout=60).stdout
    status, _, retry_after = said.partition(" ")
    return status, retry_after
