"""How many transactions of 100 records one producer completes, one after the other."""

import time

from confluent_kafka import Producer

from bench.kafka import client
from bench.peers.process import ServerProcess

COUNT = 100
SIZE = 100
_TOPIC = "transactions"
_TIMEOUT_S = 30.0


def measure(server: ServerProcess, duration_s: float, warmup_s: float) -> float:
    """Transactions a second. Raises: KafkaException."""
    client.create(server.address, _TOPIC)
    producer = client.producer(server.address, 0, **{"transactional.id": _TOPIC})
    producer.init_transactions(_TIMEOUT_S)
    _repeat(producer, warmup_s)
    start_s = time.monotonic()
    count = _repeat(producer, duration_s)
    return count / (time.monotonic() - start_s)


def _repeat(producer: Producer, duration_s: float) -> int:
    """Commit one transaction after another for so long; returns how many."""
    payload = b"x" * SIZE
    end_s, count = time.monotonic() + duration_s, 0
    while time.monotonic() < end_s:
        producer.begin_transaction()
        for _ in range(COUNT):
            producer.produce(_TOPIC, payload, partition=0)
        producer.commit_transaction(_TIMEOUT_S)
        count += 1
    return count
