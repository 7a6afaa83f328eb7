"""Queues: their throughput against other brokers, their latency, and long backlogs."""

from bench.kafka.brokers import ApacheKafka
from bench.peers.logmq import LogMQ
from bench.queues import sharing, waiting
from bench.queues.priorities import mixed_jobs, urgent_job
from bench.queues.workers import LogMQJobs, NatsJobs, RabbitJobs, RedisJobs, jobs_per_second
from bench.rounds import Rows, Run, column


def text_workers(run: Run) -> Rows:
    for peer in run.installed(LogMQJobs(), RedisJobs(), NatsJobs(), RabbitJobs()):
        peer.job_count = 1000 * run.count(peer.job_count // 1000, 2)  # queues are filled a thousand at a time
        with run.temporary() as directory, peer.start(directory) as server:
            peer.fill(server)
            yield "jobs per second", {peer.name: jobs_per_second(peer, server, 64)}


def share_consumers(run: Run) -> Rows:
    for peer in run.installed(LogMQ(), ApacheKafka()):
        with run.temporary() as directory, peer.start(directory) as server:
            sharing.fill(server.address, run.count(2_000_000, 300_000))
            sharing.consume(server, "warm-up", 4, run.seconds(18))  # for the JVM
            for title, count in (("1 consumer", 1), ("4 consumers", 4)):
                consumed = sharing.consume(server, f"g{count}", count, run.seconds(6))
                yield f"{title}: jobs per second", {peer.name: consumed.jobs_per_s}
                yield f"{title}: broker's CPU per job, µs", {peer.name: consumed.broker_cpu_us_per_job}
            server.kill()


def job_latency(run: Run) -> Rows:
    with run.temporary() as directory:
        yield "from sending to receiving, ms", waiting.latencies_ms(directory, run.count(1500))


def delayed_jobs(run: Run) -> Rows:
    for millions in (1, 10):
        with run.temporary() as directory:
            figures = waiting.delayed_jobs(directory, run.count(millions * 1_000_000, 2000))
        yield from column(f"{millions} million", figures)


def priorities(run: Run) -> Rows:
    for title, count, priority in (("500,000 at priority -10", 500_000, -10), ("10 million at 0", 10_000_000, 0)):
        with run.temporary() as directory:
            yield from column(title, urgent_job(directory, run.count(count, 4000), priority))
    with run.temporary() as directory:
        yield from column("a million, random priorities", mixed_jobs(directory, run.count(1_000_000, 4000)))
