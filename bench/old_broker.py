"""What a single broker costs after a month and after a year: `python -m bench.old_broker`.

Each age is synthesised in its own directory (tests/simulation/old_broker.py). Times are processor time. The goal is
that a message, an idle minute and a day of the backup cost at most twice as much at the last age as at the first.
"""

from __future__ import annotations

import argparse
import asyncio
import gc
import sys
import tempfile
import time
import tracemalloc
from collections.abc import Awaitable, Callable
from dataclasses import replace
from pathlib import Path
from statistics import median

from tests.simulation.old_broker import Day, OldBroker, small_packs

from bench import machine
from bench.report import write_results
from logmq.limits import KIB, MIB

DAY = Day(segments=14, clients=2_740, jobs=200, aborts=20)
"""In a year: 5,000 segments, and a million producers and groups."""
FULL_DAYS = 10
"""The last days always have all their clients. They are more than the days for which any should be remembered."""
RESTARTS_PER_DAY = 6
RESTART_INTERVAL_DAYS = 5
ROUND_COUNT = 3
GOALS = ("one message with its backup, ms", "an idle minute, ms", "GETs of the backup in a day")
RATIO_MAX = 2.0


async def grow_old(broker: OldBroker, days: int, client_share: float) -> None:
    await broker.create_topics()
    for _ in range(days * RESTARTS_PER_DAY):  # most restarts come first, while they are cheap
        await broker.send_one()
        await broker.restart()
    quiet_day = replace(DAY, clients=round(DAY.clients * client_share))
    while broker.age_days < days:
        if broker.age_days % RESTART_INTERVAL_DAYS == 0:
            await broker.restart()
        broker.bucket.requests.clear()
        await broker.live(quiet_day if broker.age_days < days - FULL_DAYS else DAY)


async def cpu_ms(work: Callable[[], Awaitable[None]]) -> float:
    gc.disable()  # a collection would also walk the bucket, and what earlier brokers have left
    before_s = time.process_time()
    await work()
    used_s = time.process_time() - before_s
    gc.enable()
    return used_s * 1000


async def measure(broker: OldBroker) -> dict[str, float]:
    figures: dict[str, float] = {
        "segments": len(list(broker.path.glob("*.log"))),
        "packs in the backup": len(broker.bucket.under("packs/")),
        "dead letters": (await broker.report()).dead,
        **await broker.remembered(),
        "GETs of the backup in a day": broker.bucket.requests["get"],
        "a state in the backup, KiB": len(broker.bucket.objects[broker.bucket.under("states/")[-1]]) / KIB,
        "the checkpoint, KiB": (broker.path / "checkpoint").stat().st_size / KIB,
        "an idle minute, ms": median([await cpu_ms(lambda: broker.wait(60_000)) for _ in range(9)]),
        "one message with its backup, ms": median([await cpu_ms(broker.send_one) for _ in range(51)]),
    }

    starts = []
    joins = []
    for _ in range(ROUND_COUNT):
        await broker.stop()
        starts.append(await cpu_ms(broker.open))
        joins.append(await cpu_ms(broker.join_backup))
    figures["start, ms"] = median(starts)
    figures["the backup's first point, ms"] = median(joins)

    await broker.stop()
    tracemalloc.start()
    await broker.start()
    gc.collect()
    figures["memory after a start, MiB"] = tracemalloc.get_traced_memory()[0] / MIB
    tracemalloc.stop()
    return figures


async def run(path: Path, days: int, client_share: float) -> dict[str, float]:
    broker = OldBroker(path)
    await broker.start()
    try:
        await grow_old(broker, days, client_share)
        return await measure(broker)
    finally:
        await broker.stop()


def main() -> int:
    """Measure, print and save; returns 1 if a goal was missed."""
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--days", type=int, nargs="+", default=[30, 365], help="the ages to compare")
    parser.add_argument(
        "--client-share", type=float, default=0.02, help=f"share of the clients before the last {FULL_DAYS} days"
    )
    parser.add_argument("--results", type=Path, default=Path(__file__).with_name("results"), help="where to save them")
    machine.add_options(parser)
    arguments = parser.parse_args()

    ages = []
    with machine.observed(Path(tempfile.gettempdir()), allow_busy=arguments.allow_busy) as facts:
        for days in arguments.days:
            with tempfile.TemporaryDirectory() as path, small_packs():
                ages.append({"days": days, **asyncio.run(run(Path(path), days, arguments.client_share))})

    for name in ages[0]:
        print(f"{name:34}", *[f"{round(figures[name], 2):>10,}" for figures in ages])
    write_results(arguments.results, "old-broker", facts, {f"{figures['days']} days": figures for figures in ages})
    missed = [name for name in GOALS if ages[-1][name] > RATIO_MAX * ages[0][name]]
    if missed:
        print("goals missed:", "; ".join(missed))
    return 1 if missed else 0


if __name__ == "__main__":
    sys.exit(main())
