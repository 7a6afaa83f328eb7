"""A plain topic is converted while Kafka clients write to it and read it; then a broker is killed."""

import threading
from collections import defaultdict
from pathlib import Path

import httpx2
import pytest
from confluent_kafka import Consumer, Message, Producer
from tests.integration.cluster.asking import answers
from tests.integration.cluster.brokers import Brokers
from tests.integration.cluster.processes import Etcd
from tests.support.waiting import until
from tests.unit.cli.logmq_command import logmq

PARTITIONS = 12


@pytest.mark.long
@pytest.mark.parametrize("protocol", ["classic", "consumer"])
def test_clients_do_not_notice(etcd: Etcd, tmp_path: Path, protocol: str) -> None:
    """Every message is read once and in order. Afterwards every broker takes keys."""
    with Brokers(tmp_path, etcd.address) as brokers:
        brokers.start_some(3)
        first, second, third = brokers.ports
        assert answers(first, [f"CREATE orders {PARTITIONS}", f"CREATE unused {PARTITIONS}"])[:2] == [b"OK"] * 2
        settings = {"bootstrap.servers": brokers.servers, "log_level": 0}
        producer = Producer({**settings, "enable.idempotence": True})
        group = {"group.id": "readers", "auto.offset.reset": "earliest", "group.protocol": protocol}
        consumer = Consumer({**settings, **group})
        consumer.subscribe(["orders"])
        sent: dict[int, list[bytes]] = defaultdict(list)
        read: dict[int, list[bytes]] = defaultdict(list)
        errors, stopping = [], threading.Event()

        def delivered(error: object, _: Message) -> None:
            errors.extend([error] if error else [])

        def receive() -> int:
            for message in consumer.consume(1000, 0.01):
                if message.error() is None:
                    read[message.partition()].append(message.value())
            return sum(map(len, read.values()))

        def work() -> None:
            while not stopping.is_set():
                for index in range(PARTITIONS):
                    sent[index].append(b"%d" % len(sent[index]))
                    producer.produce("orders", sent[index][-1], partition=index, on_delivery=delivered)
                receive()

        worker = threading.Thread(target=work)
        worker.start()
        try:
            until(lambda: len(read[0]) > 50)
            assert logmq("topic", "convert", "orders", "--server", str(first)) == 0
            brokers.running[third].kill()
            count = len(sent[0])
            until(lambda: len(read[0]) > count + 50)
        finally:
            stopping.set()
            worker.join()
        assert (producer.flush(90), errors) == (0, [])
        until(lambda: receive() >= sum(map(len, sent.values())))
        consumer.close()
        assert read == sent
        for port, topic in ((second, "orders"), (second, "unused"), (first, "unused")):
            records = [{"key": f"k{number}", "value": "v"} for number in range(30)]
            url = f"http://127.0.0.1:{port}/topics/{topic}/records"
            httpx2.post(url, json={"records": records}, timeout=60).raise_for_status()
