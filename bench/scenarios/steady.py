"""Live traffic to one group and to ten: latency and processor time at a fixed rate, and the rate of a closed loop."""

from collections.abc import Sequence
from importlib.metadata import version
from typing import NamedTuple
from uuid import uuid4

import uvloop

from bench.kafka.brokers import ApacheKafka
from bench.peers.logmq import LogMQ
from bench.peers.nats import Nats
from bench.peers.peer import Peer
from bench.peers.redis import Redis
from bench.rounds import Rows, Run, column
from bench.slow_disk import on_both_disks
from bench.steady import clients
from bench.steady.traffic import Load, measure

_GROUPS = {"1 group": (1, 1000), "10 groups": (10, 300)}
"""The number of groups, and the fixed rate."""
_DURATION_S = 1.4


class Contender(NamedTuple):
    title: str
    peer: Peer
    client: type[clients.Client]


_LOGMQ = Contender("LogMQ", LogMQ(), clients.LogMQClient)
_PREFETCHING = Contender("with `prefetch`", LogMQ(), clients.PrefetchingClient)
_BATCHING = Contender("with batches", LogMQ(), clients.BatchingClient)
_REDIS = Contender("Redis", Redis(), clients.RedisClient)
_DRAMATIQ = Contender("Dramatiq", Redis(), clients.DramatiqClient)
_POLLING_DRAMATIQ = Contender("Dramatiq, 2 ms", Redis(), clients.PollingDramatiqClient)
_NATS = Contender("NATS JetStream", Nats(), clients.NatsClient)
_KAFKA = [
    Contender("LogMQ", LogMQ(), clients.KafkaClient),
    Contender("Apache Kafka", ApacheKafka(), clients.KafkaClient),
]


def steady(run: Run) -> Rows:
    run.versions.update({name: version(name) for name in ("redis", "hiredis", "dramatiq")})
    yield from on_both_disks(_jobs, run)
    for groups in _GROUPS:
        yield from _compare(run, "`subscribe`", "subscribe", groups, [_LOGMQ, _REDIS])


def steady_others(run: Run) -> Rows:
    for groups in _GROUPS:
        yield from _compare(run, "jobs", "jobs", groups, [_LOGMQ, _NATS])
        yield from _compare(run, "`subscribe`", "subscribe", groups, [_LOGMQ, _NATS])
        yield from _compare(run, "Kafka consumers", "subscribe", groups, _KAFKA)


def _jobs(run: Run) -> Rows:
    contenders = [_LOGMQ, _PREFETCHING, _BATCHING, _REDIS]
    yield from _compare(run, "jobs", "jobs", "1 group", [*contenders, _DRAMATIQ, _POLLING_DRAMATIQ])
    yield from _compare(run, "jobs", "jobs", "10 groups", contenders)  # Dramatiq has no groups


def _compare(run: Run, title: str, kind: str, groups: str, contenders: Sequence[Contender]) -> Rows:
    load = Load(kind, *_GROUPS[groups])
    title = f"{title}, {groups}"
    for contender in run.in_turns(contenders):
        for peer in run.installed(contender.peer):
            with run.temporary() as directory, peer.start(directory) as server:
                client = contender.client(server.address, uuid4().hex)
                figures = uvloop.run(measure(client, server, load, run.seconds(_DURATION_S)))
                server.kill()  # a clean stop would only take time
            values = {
                title: figures.closed_loop_per_s,
                f"{title}: median": 1000 * figures.median_s,
                f"{title}: p99": 1000 * figures.p99_s,
                f"{title}: broker": 100 * figures.broker_share,
                f"{title}: consumers": 100 * figures.consumers_share,
            }
            yield from column(contender.title, values)
