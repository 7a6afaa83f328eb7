"""Eight consumers catch up from a cold page cache while a producer writes, on LogMQ and on Apache Kafka."""

from statistics import median, quantiles

from bench.kafka.brokers import ApacheKafka, warm_up_s
from bench.kafka.catch_up import MESSAGE_SIZE, measure
from bench.peers.logmq import LogMQ
from bench.rounds import Rows, Run, column

_PARTITION_SIZE = 128 << 20
_DURATION_S = 2.5


def catch_up(run: Run) -> Rows:
    message_count = run.count(_PARTITION_SIZE // MESSAGE_SIZE, 16_000)
    for peer in run.installed(LogMQ(), ApacheKafka()):
        run.fill_memory()
        with run.temporary() as directory, peer.start(directory) as server:
            figures = measure(server, directory, message_count, run.seconds(warm_up_s(peer)), run.seconds(_DURATION_S))
            server.kill()  # a clean stop would only take time

        values = {
            "all consumers, MB/s": figures.bytes_per_s / 1e6,
            "read from the disk, % of that": 100 * figures.from_disk,
            "broker's CPU, s/GB": figures.cpu_s_per_byte * 1e9,
        }
        for title, latencies_s in (("alone", figures.alone_s), ("during the catch-up", figures.beside_s)):
            values[f"producer {title}: median, ms"] = 1000 * median(latencies_s)
            values[f"producer {title}: p99, ms"] = 1000 * quantiles(latencies_s, n=100, method="inclusive")[-1]
        yield from column(peer.name, values)
