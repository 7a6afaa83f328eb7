"""Measure scenarios, print their tables and save their results."""

import argparse
import sys
import time
from collections.abc import Callable, Sequence
from importlib import import_module
from math import inf
from pathlib import Path
from typing import NamedTuple

from bench import chart, comparisons, machine, results
from bench.rounds import Rows, Run, repeat, summarise


class Scenario(NamedTuple):
    module: str
    rounds: int
    summary: str
    needs_idle_machine: bool = True
    """False if it counts bytes instead of measuring time."""
    duration_max_s: float = inf
    """No round begins that would end later."""


HEADLINE = ("readme", "orders", "moderate", "arguments", "job-status", "steady", "produce", "tasks")
HEADLINE_DURATION_MAX_S = 1900


SCENARIOS = {
    "readme": Scenario("readme", 7, "the four rates of the README, each in turns with its peer", duration_max_s=420),
    "steady": Scenario("steady", 3, "live traffic to 1 and 10 groups, against Redis and Dramatiq"),
    "steady-others": Scenario("steady", 3, "the same against NATS JetStream and Apache Kafka"),
    "produce": Scenario("produce", 3, "one message at a time, in bulk and pipelined, against Redis"),
    "streams": Scenario("streams", 3, "pipelined writes and reads, against Redis Streams and NATS JetStream"),
    "kafka": Scenario("kafka", 3, "Kafka clients, against Apache Kafka"),
    "catch-up": Scenario("catch_up", 3, "consumers that read from the disk beside a producer, against Apache Kafka"),
    "from-kafka": Scenario("from_kafka", 3, "`logmq migrate from-kafka`, against MirrorMaker"),
    "footprint": Scenario("footprint", 3, "start, restart and idle memory"),
    "partitions": Scenario("partitions", 1, "a commit to 1,000 partitions"),
    "waiting": Scenario("waiting", 1, "the cost of 100 idle workers, and of one message among 5,000 partitions"),
    "live": Scenario("live", 1, "subscribers over Server-Sent Events"),
    "access": Scenario("access", 7, "logins and access rules"),
    "one-call": Scenario("one_call", 5, "callers that wait for each answer, against Redis"),
    "python-api": Scenario("python_api", 3, "the Python API, against other Python clients"),
    "json-events": Scenario("python_api", 3, "a million keyed JSON events, against confluent-kafka"),
    "embedded": Scenario("embedded", 7, "a broker inside a program, against sqlite3"),
    "compression": Scenario("compression", 1, "stored size and send rate with zstd"),
    "followed-keys": Scenario("followed_keys", 1, "a producer beside 2,000 followers of keys"),
    "key-lookup": Scenario("key_lookup", 1, "lookups in a compacted topic"),
    "events": Scenario("events", 3, "conditional appends, a key's history and tables, against NATS JetStream"),
    "key-index": Scenario("key_index", 1, "restarts, histories and new keys among ten million, against NATS JetStream"),
    "key-index-cluster": Scenario("key_index", 1, "what a cluster downloads for a key's history"),
    "job-records": Scenario("job_records", 1, "lookups and searches among the records of jobs"),
    "failures": Scenario("failures", 1, "the views of tasks and a search among a million records, after a restart"),
    "registry": Scenario("registry", 3, "the schema registry with 100,000 schemas"),
    "text-workers": Scenario("queues", 3, "64 workers, against Redis, NATS JetStream and RabbitMQ"),
    "share-consumers": Scenario("queues", 1, "share consumers, against Apache Kafka"),
    "job-latency": Scenario("queues", 1, "how soon a waiting worker has a job"),
    "delayed-jobs": Scenario("queues", 1, "millions of delayed jobs"),
    "priorities": Scenario("queues", 1, "urgent jobs behind long backlogs"),
    "large-queues": Scenario("large_queues", 1, "how long very large queues make other clients wait"),
    "large-requests": Scenario("large_requests", 1, "how long the largest requests make other clients wait"),
    "work": Scenario("work", 3, "`work`, against arq, Dramatiq and RQ"),
    "work-processes": Scenario("work", 3, "`work` with processes, against Celery's prefork pool and Dramatiq"),
    "orders": Scenario("tasks", 3, "typed tasks, enqueued one at a time while the worker runs, against five libraries"),
    "moderate": Scenario("tasks", 3, "the delays and processor time of typed tasks at 100 a second"),
    "tasks": Scenario("tasks", 3, "a backlog of empty tasks, against Celery, Dramatiq, taskiq, SAQ and streaQ"),
    "arguments": Scenario("task_costs", 3, "encoding a task's argument, against Celery's serializer"),
    "job-status": Scenario("task_costs", 3, "the processor time of `job.status()`"),
    "prefetch": Scenario("prefetch", 3, "workers with and without prefetching, on slow disks, networks and clusters"),
    "router": Scenario("router", 3, "tasks with results through nginx with TLS, against a direct connection"),
    "fan-in": Scenario("tasks", 3, "one job after 10,000 others, against Celery's chord on Redis"),
    "trees": Scenario("trees", 3, "a tree of 100,000 jobs, against the same jobs without a tree and Celery's chord"),
    "tenants": Scenario("tenants", 3, "tasks with exclusive keys, and one tenant's wait behind another's backlog"),
    "many-tenants": Scenario("tenants", 1, "a million exclusive keys"),
    "neighbours": Scenario("neighbours", 1, "a healthy job's wait beside crashes, backlogs and pauses of others"),
    "schedules": Scenario("schedules", 1, "the ticks of 10,000 schedules"),
    "celery": Scenario("celery", 3, "Celery on LogMQ and on Redis"),
    "first-send": Scenario("celery", 7, "the processor time of a process's first send, against Redis"),
    "backup": Scenario("backup", 7, "producing with a continuous backup"),
    "restore": Scenario("backup", 1, "a backup and restore of 10 GB; needs 20 GB of free space"),
    "old-broker": Scenario("old_broker", 1, "a single broker after a month and a year"),
    "old-cluster": Scenario("old_cluster", 1, "a cluster after a day and a year"),
    "cluster": Scenario("cluster", 1, "one leader with etcd and SeaweedFS"),
    "cluster-sizing": Scenario("cluster_sizing", 1, "the requests and cost of large clusters, simulated"),
    "failover": Scenario("failover", 3, "how long a cluster's clients wait under each fault"),
    "bookmarks": Scenario("bookmarks", 3, "saving a bookmark, against a send and a step of DBOS"),
    "postgresql": Scenario("postgresql", 3, "a cluster on PostgreSQL, against PgQueuer and Procrastinate"),
    "postgresql-growth": Scenario("postgresql", 1, "its rate and memory with ten times the stored data"),
    "schedules-at-once": Scenario("schedules", 1, "50,000 schedules of a task with the same tick"),
    "small-container": Scenario("small_container", 1, "the peak memory of one broker on PostgreSQL"),
    "scaling": Scenario("scaling", 3, "the processor time of one broker and of four, on PostgreSQL"),
    "scaling-etcd": Scenario("scaling", 3, "the same on etcd with a bucket"),
    "transit": Scenario(
        "transit", 1, "the peak memory of a small broker with many consumers, or large jobs", needs_idle_machine=False
    ),
    "reads": Scenario(
        "transit", 1, "the bytes that a broker reads for a wide backlog, and for due jobs", needs_idle_machine=False
    ),
    "postgresql-guest": Scenario("postgresql", 1, "its idle load, size, and a long transaction; takes 15 minutes"),
}


def load(name: str) -> Callable[[Run], Rows]:
    """The function of this name. It is imported only now, since scenarios need different packages."""
    module = import_module(f"bench.scenarios.{SCENARIOS[name].module}")
    return getattr(module, name.replace("-", "_"))


def parse(words: Sequence[str] | None) -> argparse.Namespace:
    parser = argparse.ArgumentParser(
        prog="python -m bench",
        description=__doc__,
        epilog="scenarios:\n" + "\n".join(f"  {name:19}{one.summary}" for name, one in SCENARIOS.items()),
        formatter_class=argparse.RawDescriptionHelpFormatter,
    )
    parser.add_argument(
        "names",
        nargs="+",
        choices=[*SCENARIOS, "headline", "tables"],
        metavar="NAME",
        help="a scenario; `headline` for the main ones; or `tables` to write the stored results into the docs",
    )
    parser.add_argument("--rounds", type=int, help="how often to measure; the default depends on the scenario")
    parser.add_argument("--scale", type=float, default=1.0, help="multiplies sizes and durations; 0 is the smallest")
    parser.add_argument("--directory", type=Path, default=results.ROOT / "data", help="where brokers keep their data")
    parser.add_argument("--allow-busy", action="store_true", help="make a trial run on a busy machine")
    parser.add_argument("--no-fill", action="store_true", help="do not fill free memory with page cache")
    parser.add_argument("--plot", action="store_true", help="also save a PNG next to the results")
    return parser.parse_args(words)


def measure(name: str, options: argparse.Namespace, end_s: float = inf) -> None:
    run = Run(options.directory.resolve(), options.scale, may_fill_memory=not options.no_fill)
    run.directory.mkdir(parents=True, exist_ok=True)
    machine.check_real_disk(run.directory)
    round_count = options.rounds or SCENARIOS[name].rounds
    needs_idle = SCENARIOS[name].needs_idle_machine
    end_s = min(end_s, time.monotonic() + SCENARIOS[name].duration_max_s)
    with machine.observed(run.directory, allow_busy=options.allow_busy or not needs_idle) as facts:
        rounds = repeat(load(name), run, round_count, end_s)
    if options.no_fill:
        facts["no_fill"] = True
    figures = summarise(rounds)
    print(results.table(figures, [name, *results.columns(figures)], figures, ranges=True))

    path = results.DIRECTORY / f"{name}.json"
    if (needs_idle and machine.was_busy(facts)) or run.scale != 1 or len(rounds) < min(round_count, 2):
        path = path.with_stem(f"trial-{name}")
    results.save(path, {"machine": facts, "versions": run.versions, "rounds": len(rounds), "figures": figures})
    print(f"saved in {path}")
    if options.plot:
        from bench.plot import draw  # noqa: PLC0415 - only this option needs matplotlib

        draw(figures, path.with_suffix(".png"))


def measure_headline(options: argparse.Namespace) -> None:
    end_s = time.monotonic() + HEADLINE_DURATION_MAX_S
    for name in HEADLINE:
        try:
            measure(name, options, end_s)
        except SystemExit as refusal:  # the machine may be idle again for the next one
            print(f"left out {name}: {refusal}", file=sys.stderr)


def write_tables() -> None:
    for page in results.PAGES:
        text = comparisons.with_current_tables(page.read_text("utf-8"))
        page.write_text(results.with_current_tables(text), "utf-8")
    chart.PATH.write_text(chart.draw(comparisons.charted()), "utf-8")


def main(words: Sequence[str] | None = None) -> None:
    options = parse(words)
    for name in options.names:
        if name == "tables":
            write_tables()
        elif name == "headline":
            measure_headline(options)
        else:
            measure(name, options)


if __name__ == "__main__":
    main()
