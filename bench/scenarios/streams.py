"""Messages per second of LogMQ, Redis Streams and NATS JetStream, which all sync before they acknowledge."""

from bench.peers.logmq import LogMQ
from bench.peers.nats import Nats
from bench.peers.redis import Redis
from bench.rounds import Rows, Run
from logmq.load.plan import Load

SIZE = 100
DEPTH = 4096
"""Unanswered requests of one connection: enough that every broker has its next batch while it syncs."""
PRODUCERS = {
    "produce, 1 connection, pipelined": (1, DEPTH),
    "produce, 8 connections, pipelined": (8, DEPTH // 4),
}


def streams(run: Run) -> Rows:
    for title, (client_count, depth) in PRODUCERS.items():
        for peer in run.installed(LogMQ(), Redis(), Nats()):
            run.fill_memory()
            with run.temporary() as directory, peer.start(directory) as server:
                load = Load(title, server.produce(SIZE), client_count, depth)
                result = server.drive(load, run.seconds(4), run.seconds(1))
                assert server.stored_count(SIZE) == result.message_count_total, f"{peer.name} has lost messages"
            yield title, {peer.name: result.rate}
            yield f"{title}: p99, ms", {peer.name: result.latency.percentile(99) / 1e6}

    for peer in run.installed(LogMQ(), Redis()):
        run.fill_memory()
        with run.temporary() as directory, peer.start(directory) as server:
            server.drive(Load("fill", server.produce(SIZE), 1, DEPTH, budget=run.count(2_000_000, 5000)))
            result = server.drive(Load("read", server.read_many(SIZE, 1000), 1), run.seconds(4), run.seconds(1))
        yield "read, 1,000 a request", {peer.name: result.rate}
        yield "read, 1,000 a request: p99, ms", {peer.name: result.latency.percentile(99) / 1e6}
