"""The same Kafka client against LogMQ, Apache Kafka, and two sinks that show the limits of the client and disk."""

from collections.abc import Iterator

from bench.kafka import client, consume, produce, transactions
from bench.kafka.brokers import BARE_LOOP, ApacheKafka, Sink, warm_up_s
from bench.kafka.produce_wire import KafkaProduce
from bench.peers.logmq import LogMQ
from bench.peers.peer import Peer
from bench.peers.process import ServerProcess
from bench.rounds import Rows, Run, column
from logmq.load.plan import Load

SIZES = {"100 B": 100, "1 KiB": 1024}


def kafka(run: Run) -> Rows:
    for peer in run.installed(LogMQ(), ApacheKafka(), Sink(), Sink(syncing=True)):
        run.fill_memory()
        with run.temporary() as directory, peer.start(directory) as server:
            yield from column(peer.name, dict(measure(peer, server, run.seconds(1.5), run.seconds(warm_up_s(peer)))))
            server.kill()  # a clean stop would only take time


def measure(peer: Peer, server: ServerProcess, seconds: float, warmup_s: float) -> Iterator[tuple[str, float]]:
    is_broker = not isinstance(peer, Sink)
    for label, size in SIZES.items():
        rate, cpu_s = produce.measure(server, size, seconds, warmup_s, is_broker)
        yield f"produce, {label}", rate
        yield f"produce, {label}: broker's CPU, s/GB", cpu_s
        if peer.name != BARE_LOOP:
            rate, cpu_s = consume.measure(server, size, seconds)
            yield f"consume, {label}", rate
            yield f"consume, {label}: broker's CPU, s/GB", cpu_s
    if not is_broker:
        return

    client.create(server.address, "single")
    result = server.drive(Load("produce", KafkaProduce("single", 100), 64), seconds, warmup_s)
    assert client.end_offset(server.address, "single") == result.message_count_total
    yield "64 connections, one record at a time", result.rate
    for percent in (50, 99):
        yield f"the same: p{percent}, ms", result.latency.percentile(percent) / 1e6
    yield "transactions of 100 records of 100 B", transactions.measure(server, seconds, warmup_s)
