"""Kafka clients that keep running while their broker loses its newest data."""

from collections.abc import Iterator
from contextlib import closing
from pathlib import Path

import confluent_kafka
import pytest
from tests.integration.kafka.clients import CLIENTS, Client
from tests.integration.kafka.driver import ClientError, Driver
from tests.integration.kafka.message import Message
from tests.integration.restored import KEPT, LOST, NEW, RestorableBroker, restorable
from tests.support.waiting import until

import logmq


@pytest.fixture(
    scope="module",
    params=[
        pytest.param(one, id=one.name, marks=[] if one.name == "confluent-kafka" else [pytest.mark.long, *one.marks])
        for one in CLIENTS
        if "live-producer" not in one.lacks
    ],
)
def client_kind(request: pytest.FixtureRequest) -> Client:
    return request.param


@pytest.fixture
def broker(tmp_path: Path) -> Iterator[RestorableBroker]:
    with restorable(tmp_path, "--consumer-heartbeat-interval-ms=200") as broker:
        yield broker


@pytest.fixture
def driver(client_kind: Client, broker: RestorableBroker) -> Iterator[Driver]:
    with client_kind.start(broker.port) as driver:
        yield driver


def messages(values: list[bytes]) -> list[Message]:
    return [Message(value) for value in values]


def values(found: list[Message]) -> list[bytes | None]:
    return [message.value for message in found]


@pytest.mark.parametrize("protocol", ["classic", pytest.param("consumer", marks=pytest.mark.long)])
def test_a_running_member_gets_every_new_message(
    client_kind: Client, broker: RestorableBroker, driver: Driver, protocol: str
) -> None:
    """The new messages have passed the member's offset by the time it reconnects, and it still gets all of them."""
    client_kind.skip_without(*(["new-protocol"] if protocol == "consumer" else []))
    driver.produce("orders", messages(KEPT))
    driver.join("readers", "orders", protocol=protocol)
    until(lambda: len(driver.received()) == len(KEPT))
    broker.save()
    driver.produce("orders", messages(LOST))
    until(lambda: len(driver.received()) == len(KEPT + LOST))
    with broker.losing_data() as log:
        log.topic("orders").send_many(NEW)
    until(lambda: set(NEW) <= set(values(driver.received())), 60)


def test_an_idempotent_producer_carries_on(broker: RestorableBroker, driver: Driver) -> None:
    """Its sequence numbers have a gap where its lost batches were."""
    driver.produce("orders", messages(KEPT), idempotent=True)
    broker.save()
    driver.produce("orders", messages(LOST), idempotent=True)
    broker.restore()
    driver.produce("orders", messages(NEW), idempotent=True)
    assert values(driver.consume("orders", len(KEPT + NEW))) == KEPT + NEW


def test_a_transactional_producer_is_fenced_by_a_restore_but_not_by_a_restart(
    client_kind: Client, broker: RestorableBroker, driver: Driver
) -> None:
    """It may be in the middle of a transaction whose first part is lost, even if the broker knows of none."""
    client_kind.skip_without("transactions")
    driver.produce("source", messages(KEPT))
    driver.transaction("orders", messages(KEPT))
    broker.restart()
    driver.transaction("orders", messages(KEPT))
    broker.save()
    broker.restore()
    with pytest.raises(ClientError, match=r"(?i)fenced|epoch"):
        driver.transaction("orders", messages(NEW))
    with client_kind.start(broker.port) as successor:
        successor.transaction("orders", messages(NEW))


def test_a_consumer_without_a_group_notices_the_truncation(broker: RestorableBroker) -> None:
    """Only the leader epochs tell it. An ordinary restart, however, does not send it back."""
    settings = {"bootstrap.servers": broker.address, "group.id": "unused", "enable.auto.commit": False}
    with logmq.Client(broker.address) as log, closing(confluent_kafka.Consumer(settings)) as consumer:

        def receive(count: int) -> list[bytes]:
            return [message.value() for message in consumer.consume(count, 60)]

        log.topic("orders").send_many(KEPT)
        consumer.assign([confluent_kafka.TopicPartition("orders", 0, 0)])
        assert receive(len(KEPT)) == KEPT
        broker.save()
        broker.restart()
        log.topic("orders").send_many(LOST)
        assert receive(len(LOST)) == LOST
        with broker.losing_data() as hidden:
            hidden.topic("orders").send_many(NEW)
        assert receive(len(NEW)) == NEW
