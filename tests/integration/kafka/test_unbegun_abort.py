"""librdkafka aborts a transaction of which its coordinator has not heard."""

import asyncio
import threading

import pytest
from confluent_kafka import Producer

from logmq.broker.transactions.coordinator import TransactionCoordinator
from logmq.errors import CoordinatorLoading
from logmq.testing import Broker


def test_the_producer_survives_an_abort_during_a_failover(monkeypatch: pytest.MonkeyPatch) -> None:
    asked = threading.Event()

    async def add_while_loading(*_: object, **__: object) -> None:
        asked.set()
        await asyncio.sleep(0.3)  # the producer queues its abort behind this request
        raise CoordinatorLoading("pay")

    with Broker() as broker:
        producer = Producer({"bootstrap.servers": f"127.0.0.1:{broker.port}", "transactional.id": "pay"})
        producer.list_topics("t", 30)
        producer.init_transactions(30)

        def commit(value: bytes) -> None:
            producer.begin_transaction()
            producer.produce("t", value)
            producer.commit_transaction(30)

        commit(b"first")
        with monkeypatch.context() as failover:
            failover.setattr(TransactionCoordinator, "add", add_while_loading)
            producer.begin_transaction()
            producer.produce("t", b"aborted")
            assert asked.wait(30)
            producer.abort_transaction(30)
        commit(b"last")
        assert [message.value for message in broker.topic("t").read()] == [b"first", b"last"]
