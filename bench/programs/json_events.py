"""Sends or reads keyed JSON events with one client. Arguments: the client, the action, an address, a topic, a count.

The events are dicts of about 130 bytes, with 10,000 different keys. confluent-kafka has no JSON of its own, so it runs
with the standard library's and with msgspec's, which LogMQ uses. Only LogMQ checks that a value can be read back.
"""

import json
import sys
from collections.abc import Callable, Iterator
from functools import partial
from itertools import cycle, islice
from uuid import uuid4

import msgspec

import logmq
from bench.programs.python_clients import Timer, measure_here

EVENTS = [
    {
        "customer": f"customer-{number}",
        "type": ("viewed", "added_to_cart", "ordered")[number % 3],
        "product": f"sku-{number * 7919 % 100_000}",
        "quantity": 1,
        "price": number / 100,
        "time_ms": 1_798_761_600_000 + number,
    }
    for number in range(10_000)
]


def events(count: int) -> Iterator[dict]:
    return islice(cycle(EVENTS), count)


def send_logmq(address: str, topic: str, count: int, timer: Timer) -> None:
    with logmq.Client(address) as mq:
        handle = mq.topic(topic, dict)
        handle.send(EVENTS[0], key="first")
        timer.start()
        handle.send_many(events(count), key=lambda event: event["customer"])
        timer.stop()


def read_logmq(address: str, topic: str, count: int, timer: Timer) -> None:
    with logmq.Client(address) as mq:
        messages = iter(mq.topic(topic, dict).subscribe(uuid4().hex))
        next(messages)
        timer.start()
        assert sum(message.value["quantity"] for message in islice(messages, count)) == count
        timer.stop()


def send_confluent(encode: Callable, address: str, topic: str, count: int, timer: Timer) -> None:
    from confluent_kafka import Producer  # noqa: PLC0415

    producer = Producer({"bootstrap.servers": address, "enable.idempotence": True, "linger.ms": 5})
    producer.produce(topic, encode(EVENTS[0]), "first")
    producer.flush()
    timer.start()
    for event in events(count):
        while True:
            try:
                producer.produce(topic, encode(event), event["customer"])
                break
            except BufferError:
                producer.poll(0.001)
    producer.flush()
    timer.stop()


def read_confluent(decode: Callable, address: str, topic: str, count: int, timer: Timer) -> None:
    from confluent_kafka import Consumer  # noqa: PLC0415

    options = {"group.id": uuid4().hex, "auto.offset.reset": "earliest", "fetch.queue.backoff.ms": 10}
    consumer = Consumer({"bootstrap.servers": address, **options})  # the default back-off would idle for a second
    consumer.subscribe([topic])
    consumer.poll(60)
    timer.start()
    while count:
        count -= sum(decode(message.value())["quantity"] for message in consumer.consume(min(count, 1000), 60))
    timer.stop()
    consumer.close()


CLIENTS = {
    "LogMQ": {"send": send_logmq, "read": read_logmq},
    "confluent-kafka, json": {"send": partial(send_confluent, json.dumps), "read": partial(read_confluent, json.loads)},
    "confluent-kafka, msgspec": {
        "send": partial(send_confluent, msgspec.json.encode),
        "read": partial(read_confluent, msgspec.json.decode),
    },
}

if __name__ == "__main__":
    client, action, address, topic, count = sys.argv[1:]
    measure_here(CLIENTS[client][action], address, topic, int(count))
