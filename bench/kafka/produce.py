"""How fast one client fills one partition, every batch acknowledged, and what that costs the broker."""

import time
from collections import Counter

from confluent_kafka import Producer

from bench.kafka import client
from bench.peers.process import ServerProcess
from logmq.load.text import payload

LINGER_MS = 5
_CHUNK = 1000
_FLUSH_TIMEOUT_S = 60.0
_FULL_WAIT_S = 0.001


def topic(size: int) -> str:
    """The topic of messages of this size."""
    return f"bench-{size}"


def measure(server: ServerProcess, size: int, duration_s: float, warmup_s: float, real: bool) -> tuple[float, float]:
    """Messages a second from the first one sent to the last one acknowledged; CPU seconds a gigabyte.

    Raises: RuntimeError if a message was refused, or a real broker does not have what it acknowledged.
    """
    name = topic(size)
    if real:
        client.create(server.address, name)
    refused: Counter[str] = Counter()
    producer = client.producer(
        server.address,
        LINGER_MS,
        # Success is not reported: a call of Python's for each message would be most of what is measured.
        **{"on_delivery": lambda error, _: refused.update([str(error)]), "delivery.report.only.error": True},
    )
    count = fill(producer, name, size, warmup_s)
    cpu_s, start_s = server.cpu_s(), time.monotonic()
    measured_count = fill(producer, name, size, duration_s)
    seconds = time.monotonic() - start_s
    cpu_s = server.cpu_s() - cpu_s
    count += measured_count
    if refused:
        raise RuntimeError(f"{refused.total()} of {count} messages were refused: {dict(refused)}")
    size_gb = measured_count * size / 1e9
    if real and (stored := client.end_offset(server.address, name)) != count:
        raise RuntimeError(f"{count} messages were acknowledged, {stored} are stored")
    return measured_count / seconds, cpu_s / size_gb


def fill(producer: Producer, topic: str, size: int, duration_s: float) -> int:
    """Produce for so long and await all acknowledgements; how many messages. Raises: RuntimeError if one is missing."""
    value = payload(size)
    produce = producer.produce
    end_s = time.monotonic() + duration_s
    count = 0
    while time.monotonic() < end_s:
        try:
            for _ in range(_CHUNK):
                produce(topic, value, None, 0)
                count += 1
        except BufferError:
            producer.poll(_FULL_WAIT_S)
    if left := producer.flush(_FLUSH_TIMEOUT_S):
        raise RuntimeError(f"{left} of {count} messages were not acknowledged")
    return count
