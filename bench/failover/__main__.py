"""How long the clients of a cluster wait under faults: python -m bench.failover (bench/README.md)."""

from __future__ import annotations

import argparse
import logging
import sys
import tempfile
import time
from collections.abc import Iterator
from pathlib import Path

from tests.integration.broker import STARTED

from bench import machine
from bench.failover.clients import KINDS
from bench.failover.faults import FAULTS, STARTS, Cluster, running_cluster
from bench.report import write_results

RESULTS = Path(__file__).resolve().parents[1] / "results"
Waits = dict[str, list[float]]
"""The seconds of each round, by who waited."""


def measure(cluster: Cluster, name: str) -> dict[str, float]:
    """Cause one fault, and return the longest waits until the cluster is whole again."""
    if name in STARTS:
        seconds = STARTS[name][0](cluster)
        cluster.settle()
        return {"broker": seconds}
    began = time.monotonic()
    outage_s = FAULTS[name][0](cluster) or 0.0
    cluster.settle()
    return {who: wait_s - outage_s for who, wait_s in cluster.clients.longest_waits(began).items()}


def run_round(names: list[str], *, show_logs: bool) -> Iterator[tuple[str, dict[str, float]]]:
    """Cause these faults one after the other in a new cluster."""
    with tempfile.TemporaryDirectory() as directory, running_cluster(Path(directory)) as cluster:
        try:
            for name in names:
                yield name, {who: round(seconds, 2) for who, seconds in measure(cluster, name).items()}
        finally:
            for broker in STARTED if show_logs else ():
                print(broker.output.text, file=sys.stderr)


def table(results: dict[str, Waits]) -> str:
    """The range of each figure over the rounds, in Markdown."""
    columns = [*KINDS, "broker"]
    lines = [f"| fault | {' | '.join(columns)} | goal |", f"|---|{'--:|' * (len(columns) + 1)}"]
    for name, waits in results.items():
        cells = [f"{min(waits[who]):.1f} to {max(waits[who]):.1f}" if who in waits else "" for who in columns]
        lines.append(f"| {name} | {' | '.join(cells)} | {_goal(name) or ''} |")
    return "\n".join(lines)


def _goal(name: str) -> float | None:
    return FAULTS[name][1] if name in FAULTS else STARTS[name][1]


def main() -> None:
    """Measure, print the table, write the results, and exit with 1 if a goal was missed."""
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--rounds", type=int, default=3)
    parser.add_argument("--only", nargs="+", choices=[*FAULTS, *STARTS], default=[*FAULTS, *STARTS])
    parser.add_argument("--logs", action="store_true", help="print the brokers' logs after each round")
    machine.add_options(parser)
    options = parser.parse_args()
    logging.getLogger("logmq").setLevel(logging.ERROR)  # the clients warn of every retry
    results: dict[str, Waits] = {name: {} for name in options.only}
    with machine.observed(Path(tempfile.gettempdir()), allow_busy=options.allow_busy) as facts:
        for _ in range(options.rounds):
            for name, waits in run_round(options.only, show_logs=options.logs):
                print(name, waits, file=sys.stderr)
                for who, seconds in waits.items():
                    results[name].setdefault(who, []).append(seconds)
    print(table(results))
    write_results(RESULTS, "failover", facts, {"longest_wait_s": results})
    sys.exit(any(max(map(max, waits.values())) > (_goal(name) or float("inf")) for name, waits in results.items()))


if __name__ == "__main__":
    main()
