"""Work queues: python -m bench.queues (bench/README.md)."""

from __future__ import annotations

import argparse
import json
import sys
import tempfile
from pathlib import Path
from statistics import median
from typing import Any

from bench import machine
from bench.kafka.brokers import APACHE, OWN, ApacheKafka, Broker, LogMQ
from bench.queues import priorities, sharing, waiting
from bench.queues.workers import LogMQJobs, NatsJobs, RabbitJobs, RedisJobs, jobs_per_second
from bench.report import write_results

ROOT = Path(__file__).resolve().parents[2]
CONTENDERS = {"logmq": LogMQJobs, "redis": RedisJobs, "nats": NatsJobs, "rabbitmq": RabbitJobs}
WORKER_COUNT = 64
SHARE_CONSUMER_COUNTS = (1, 4)


def single_jobs(options: argparse.Namespace) -> dict[str, Any]:
    """Jobs per second of each broker, the median of its rounds. The brokers take turns."""
    contenders = [CONTENDERS[name]() for name in options.peers]
    rates: dict[str, list[float]] = {one.name: [] for one in contenders}
    for one in contenders * options.rounds:
        with tempfile.TemporaryDirectory(dir=options.directory) as path, one.start(Path(path)) as server:
            one.fill(server)
            rates[one.name].append(jobs_per_second(one, server, WORKER_COUNT))
        print(f"{one.name}: {rates[one.name][-1]:,.0f} jobs/s", file=sys.stderr)
    own = median(rates[contenders[0].name])
    figures = {
        one.name: {"version": one.version(), "rounds": rates[one.name], "jobs_per_s": median(rates[one.name])}
        for one in contenders
    }
    return {**figures, "goal_met": all(own >= median(rounds) for rounds in rates.values())}


def share_consumers(options: argparse.Namespace) -> dict[str, Any]:
    """Batches of 100 with one and with four consumers. LogMQ syncs each acknowledgement; Kafka does not."""
    figures: dict[str, Any] = {}
    brokers: list[Broker] = [LogMQ(), ApacheKafka()]
    for broker in brokers:
        figures[broker.name] = own = dict[str, Any](version=broker.version())
        with tempfile.TemporaryDirectory(dir=options.directory) as path, broker.start(Path(path)) as server:
            sharing.fill(server.address, options.share_jobs)
            sharing.consume(server, "warm-up", 4, 3 * options.share_seconds)  # for the JVM
            for count in SHARE_CONSUMER_COUNTS:
                own[f"{count} consumers"] = sharing.consume(server, f"g{count}", count, options.share_seconds)._asdict()
            server.kill()
    ratios = {
        name: figures[OWN][name]["jobs_per_s"] / figures[APACHE][name]["jobs_per_s"]
        for name in [f"{count} consumers" for count in SHARE_CONSUMER_COUNTS]
    }
    return {**figures, "ratios": ratios, "goal_met": min(ratios.values()) > 1}


def latency(options: argparse.Namespace) -> dict[str, Any]:
    with tempfile.TemporaryDirectory(dir=options.directory) as path:
        median_ms = waiting.latencies_ms(Path(path))
    ratio = median_ms["worker"] / median_ms["follower"]
    return {"median_ms": median_ms, "ratio": ratio, "goal_met": ratio <= 1.5}


def delayed(options: argparse.Namespace) -> dict[str, Any]:
    figures: dict[str, Any] = {"goal_met": True}
    for millions in options.millions:
        with tempfile.TemporaryDirectory(dir=options.directory) as path:
            one = figures[f"{millions} million"] = waiting.delayed_jobs(Path(path), millions * 1_000_000)
        is_cheap = one["peak_memory_mb"] < 100 * millions and one["restart_s"] < 2 * millions
        figures["goal_met"] &= is_cheap and one["most_late_ms"] < 100
    return figures


def with_priorities(options: argparse.Namespace) -> dict[str, Any]:
    figures: dict[str, Any] = {}
    for name, measure in (("urgent", priorities.urgent_job), ("mixed", priorities.mixed_jobs)):
        with tempfile.TemporaryDirectory(dir=options.directory) as path:
            figures[name] = measure(Path(path), options.priority_jobs)
    mixed, millions = figures["mixed"], options.priority_jobs / 1e6
    return {**figures, "goal_met": mixed["peak_memory_mb"] < 150 * millions and mixed["longest_wait_ms"] <= 100}


PARTS = {
    "single": single_jobs,
    "share": share_consumers,
    "latency": latency,
    "delayed": delayed,
    "priorities": with_priorities,
}


def main() -> int:
    """Measure, print and write the results; 1 if a goal was missed or the machine was busy."""
    parser = argparse.ArgumentParser(prog="python -m bench.queues", description=__doc__)
    parser.add_argument("--only", nargs="+", choices=PARTS, default=list(PARTS))
    parser.add_argument("--peers", nargs="+", choices=CONTENDERS, default=list(CONTENDERS))
    parser.add_argument("--rounds", type=int, default=3)
    parser.add_argument("--millions", nargs="+", type=int, default=[1, 10], help="how many delayed jobs")
    parser.add_argument("--priority-jobs", type=int, default=1_000_000, help="how many jobs wait, for priorities")
    parser.add_argument("--share-jobs", type=int, default=2_000_000, help="how many jobs share consumers find")
    parser.add_argument("--share-seconds", type=float, default=6, help="how long they are measured at most")
    parser.add_argument("--directory", type=Path, default=ROOT / "data", help="where all brokers keep their data")
    parser.add_argument("--results", type=Path, default=ROOT / "bench" / "results")
    machine.add_options(parser)
    options = parser.parse_args()
    options.directory.mkdir(parents=True, exist_ok=True)
    machine.check_real_disk(options.directory)
    figures = {}
    with machine.observed(options.directory, allow_busy=options.allow_busy) as facts:
        for name in options.only:
            figures[name] = PARTS[name](options)
            print(name, json.dumps(figures[name], indent=2), flush=True)
    write_results(options.results, "queues", facts, figures)
    return int(machine.was_busy(facts) or not all(part["goal_met"] for part in figures.values()))


if __name__ == "__main__":
    sys.exit(main())
