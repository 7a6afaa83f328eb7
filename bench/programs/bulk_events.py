"""Measures how fast a list of typed events with keys is sent and read, beside confluent-kafka on the same broker.

    python -m bench.programs.bulk_events

confluent-kafka encodes and decodes with msgspec, or with pydantic for its models, and does not check that a value reads
back equal. The two clients take turns, and each ratio is the median of the turns' ratios.
"""

import threading
import time
from collections import defaultdict
from collections.abc import Callable
from dataclasses import dataclass
from operator import attrgetter, itemgetter
from pathlib import Path
from statistics import median
from tempfile import TemporaryDirectory
from typing import Any

import confluent_kafka
import msgspec
import pydantic

import logmq
from bench.peers.logmq import LogMQServer

COUNT = 200_000
ROUND_COUNT = 5
PARTITION_COUNT = 4


class Struct(msgspec.Struct):
    id: int
    user: str
    url: str
    ms: float


@dataclass
class Dataclass:
    id: int
    user: str
    url: str
    ms: float


class Model(pydantic.BaseModel):
    id: int
    user: str
    url: str
    ms: float


def rate_of(call: Callable[[], object]) -> float:
    began_s = time.monotonic()
    call()
    return COUNT / (time.monotonic() - began_s)


def rates_of_logmq(mq: logmq.Client, name: str, kind: type, events: list[Any], key: Callable) -> dict[str, float]:
    topic = mq.topic(name, kind)
    stop = threading.Event()
    handled = []

    def subscribe() -> None:
        with topic.subscribe(f"{name}-loop") as messages:
            for number, _ in enumerate(messages, 1):
                if number == COUNT:
                    return

    def handle(jobs: list[logmq.Job]) -> None:
        handled.extend([job.value for job in jobs])
        if len(handled) == COUNT:
            stop.set()

    def load_table() -> None:
        with topic.table() as table:
            assert table

    return {
        "send_many": rate_of(lambda: topic.send_many(events, key=key)),
        "read": rate_of(lambda: sum(1 for message in topic.read() if message.value)),
        "subscribe": rate_of(subscribe),
        "batch handler": rate_of(lambda: topic.work(handle, f"{name}-jobs", batch_size=500, stop=stop)),
        "loading a table": rate_of(load_table),
    }


def rates_of_confluent(address: str, name: str, kind: type, events: list[Any], key: Callable) -> dict[str, float]:
    encode = Model.model_dump_json if kind is Model else msgspec.json.Encoder().encode
    decode = Model.model_validate_json if kind is Model else msgspec.json.Decoder(kind).decode
    common = {"bootstrap.servers": address, "log_level": 0}
    producer = confluent_kafka.Producer(common | {"enable.idempotence": True, "queue.buffering.max.messages": COUNT})
    producer.produce(name, encode(events[0]), "first")
    producer.flush()  # it has its id and its connection

    def send() -> None:
        for event in events:
            producer.produce(name, encode(event), key(event))
        assert not producer.flush(60)

    def read() -> None:
        count = 0
        while count < COUNT:
            count += len([decode(message.value()) for message in consumer.consume(1000, 0.01)])

    sending = rate_of(send)
    consumer = confluent_kafka.Consumer(common | {"group.id": "none", "queued.min.messages": 2 * COUNT})
    consumer.assign([confluent_kafka.TopicPartition(name, index, 0) for index in range(PARTITION_COUNT)])
    reading = rate_of(read)
    consumer.close()
    return {"send_many": sending, "read": reading}


def measure(mq: logmq.Client, address: str, kind: type) -> None:
    url = "https://example.com/some/page/path"
    events = [kind(id=number, user=f"user-{number % 1000}", url=url, ms=1.5) for number in range(COUNT)]
    key = itemgetter("user") if kind is dict else attrgetter("user")
    rates, ratios = defaultdict(list), defaultdict(list)
    for turn in range(ROUND_COUNT):
        ours, theirs = f"ours-{kind.__name__}-{turn}", f"theirs-{kind.__name__}-{turn}"
        for name in (ours, theirs):
            mq.create_topic(name, PARTITION_COUNT, {"cleanup.policy": "compact"})
        of_peer = rates_of_confluent(address, theirs, kind, events, key)
        for action, rate in rates_of_logmq(mq, ours, kind, events, key).items():
            rates[action].append(rate)
            if action in of_peer:
                ratios[action].append(rate / of_peer[action])
        for name in (ours, theirs):
            mq.delete_topic(name)

    for action, those in rates.items():
        ratio = f", {median(ratios[action]):.2f}x confluent-kafka" if action in ratios else ""
        print(f"{kind.__name__}, {action}: {median(those):,.0f} a second{ratio}", flush=True)


if __name__ == "__main__":
    with TemporaryDirectory() as folder, LogMQServer(Path(folder)) as broker, logmq.Client(broker.address) as client:
        for each in (Struct, dict, Dataclass, Model):
            measure(client, str(broker.address), each)
