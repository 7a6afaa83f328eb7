"""What a cluster's age costs: `python -m bench.old_cluster`.

One broker leads 64 partitions that have received 1 MB/s for a day, a month or a year. The history is synthetic, and the
object store is in memory and answers after 50 ms. docs/benchmarks.md has the figures.
"""

from __future__ import annotations

import argparse
import asyncio
import resource
import sys
from pathlib import Path

from tests.simulation.cluster.old_cluster import cold_fetch, costs

from bench import machine
from bench.report import write_results

Costs = dict[str, dict[str, float]]


def missed_goals(new: Costs, day: Costs, year: Costs) -> list[str]:
    """The goals that the year-old cluster misses."""
    goals = {
        "one message": all(value <= 2 * day["one message"][name] for name, value in year["one message"].items()),
        "memory": year["memory"]["process_peak_mb"] < 500,
        "start": year["start"]["seconds"] < new["start"]["seconds"] + 1,
        "failover": year["failover"]["seconds"] < new["failover"]["seconds"] + 1,
        "cold fetch": year["cold fetch"]["seconds"] <= 1,
    }
    return [name for name, is_met in goals.items() if not is_met]


def main() -> int:
    """Measure, print and save; returns 1 if a goal was missed."""
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--results", type=Path, default=Path(__file__).with_name("results"), help="where to save them")
    machine.add_options(parser)
    given = parser.parse_args()

    found: dict[int, Costs] = {}
    with machine.observed(given.results, allow_busy=given.allow_busy) as facts:
        for days in (0, 1, 30, 365):
            found[days] = asyncio.run(costs(days, 64))
            found[days]["memory"]["process_peak_mb"] = resource.getrusage(resource.RUSAGE_SELF).ru_maxrss // 1000
        for days in (1, 30, 365):
            found[days]["cold fetch"] = asyncio.run(cold_fetch(days, 300))

    for days, steps in found.items():
        for step, cost in steps.items():
            print(f"{days:3} days  {step:22}", *(f"{name}={value}" for name, value in sorted(cost.items())))
    write_results(given.results, "old-cluster", facts, {f"{days} days": steps for days, steps in found.items()})
    missed = missed_goals(found[0], found[1], found[365])
    if missed:
        print("goals missed:", ", ".join(missed))
    return 1 if missed else 0


if __name__ == "__main__":
    sys.exit(main())
