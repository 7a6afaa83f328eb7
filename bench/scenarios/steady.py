"""The highest steady rate at which the 99th percentile from send to handler stays under 20 ms."""

from __future__ import annotations

from functools import partial
from uuid import uuid4

import uvloop

from bench.kafka.brokers import ApacheKafka
from bench.peers.logmq import LogMQ
from bench.peers.nats import Nats
from bench.peers.redis import Redis
from bench.rounds import Rows, Run
from bench.steady.clients import Client, KafkaClient, LogMQClient, NatsClient, RedisClient
from bench.steady.search import highest_rate
from logmq.client.address import Address

GROUPS = {"1 group": 1, "10 groups": 10, "100 groups": 100}
_OWN_CLIENTS = {LogMQ(): LogMQClient, Redis(): RedisClient, Nats(): NatsClient}
CONSUMERS = {
    "jobs": ("jobs", _OWN_CLIENTS),
    "`subscribe`": ("subscribe", _OWN_CLIENTS),
    "Kafka consumers": ("subscribe", {LogMQ(): KafkaClient, ApacheKafka(): KafkaClient}),
}


def steady(run: Run) -> Rows:
    for title, (kind, clients) in CONSUMERS.items():
        for peer in run.installed(*clients):
            with run.temporary() as directory, peer.start(directory) as server:
                measure = partial(_measure, run, clients[peer], server.address, kind)
                if isinstance(peer, ApacheKafka):  # a new JVM is slow
                    measure(10)
                    measure(1)
                for label, group_count in GROUPS.items():
                    yield f"{title}, {label}", {peer.name: measure(group_count)}
                server.kill()  # a clean stop would only take time


def _measure(run: Run, client: type[Client], address: Address, kind: str, group_count: int) -> float:
    return uvloop.run(highest_rate(client(address, uuid4().hex), kind, group_count, run.seconds(1)))
