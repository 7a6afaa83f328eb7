"""A lookup by key in a compacted topic, and in one with ten times as many keys.

librdkafka fills four partitions of a real broker with values of 100 bytes. Half of the lookups are for random keys of
the topic, half for keys that it does not have. The figures are the broker's processor time and memory.
"""

from contextlib import closing
from http.client import HTTPConnection
from random import Random

from confluent_kafka import Producer

from bench.peers.logmq import LogMQServer
from bench.rounds import Rows, Run
from logmq.limits import MIB


def fill(port: int, count: int) -> None:
    """Write one record for each key, in batches of the same size for any count."""
    producer = Producer({"bootstrap.servers": f"127.0.0.1:{port}", "linger.ms": 100, "batch.num.messages": 1_000})
    for number in range(count):
        producer.produce("table", key=b"key-%d" % number, value=b"%100d" % number)
        if number % 50_000 == 49_999:
            producer.flush(60)
    assert producer.flush(60) == 0


def look_up(link: HTTPConnection, number: int, count: int) -> None:
    link.request("GET", f"/topics/table/keys/key-{number}")
    answer = link.getresponse()
    body = answer.read()
    assert (b'%100d"' % number in body) if number < count else answer.status == 404, body


def measure(run: Run, count: int) -> dict[str, float]:
    lookup_count = run.count(2000, 10)
    with run.temporary() as directory, LogMQServer(directory) as broker, broker.client() as client:
        client.create("table", 4, settings={"format": "batch", "cleanup.policy": "compact"})
        fill(broker.address.port, count)
        with closing(HTTPConnection("127.0.0.1", broker.address.port, timeout=600)) as link:
            link.request("GET", "/healthz")
            link.getresponse().read()
            memory, began_s = broker.memory_bytes(), broker.cpu_s()
            look_up(link, count, count)
            indexed_s, rng = broker.cpu_s(), Random(1)
            for _ in range(lookup_count):
                look_up(link, rng.randrange(2 * count), count)
            lookup_s = (broker.cpu_s() - indexed_s) / lookup_count
            grown = broker.memory_bytes() - memory
    return {"a lookup, ms": 1000 * lookup_s, "the first one, s": indexed_s - began_s, "memory, MiB": grown / MIB}


def key_lookup(run: Run) -> Rows:
    for count in (100_000, 1_000_000):
        yield f"{count:,} keys", measure(run, run.count(count, 100))
