"""What a single broker costs after a month and after a year, in processor time.

Each age is synthesised (tests/simulation/old_broker.py), with its files in memory so that this takes only minutes.
"""

import asyncio
import gc
import tempfile
import time
import tracemalloc
from collections.abc import Awaitable, Callable
from dataclasses import replace
from pathlib import Path
from statistics import median

from tests.simulation.old_broker import Day, OldBroker, small_packs

from bench.rounds import Rows, Run, column
from logmq.limits import KIB, MIB

DAY = Day(segments=14, clients=2_740, jobs=200, aborts=20)
"""In a year: 5,000 segments, and a million producers and groups."""
FULL_DAYS = 10
"""The last days always have all their clients. They are more than the days for which any should be remembered."""
CLIENT_SHARE = 0.02
"""The share of the clients that appear before those days."""
RESTARTS_PER_DAY = 6
RESTART_INTERVAL_DAYS = 5
ROUND_COUNT = 3


async def grow_old(broker: OldBroker, days: int) -> None:
    await broker.create_topics()
    for _ in range(days * RESTARTS_PER_DAY):  # most restarts come first, while they are cheap
        await broker.send_one()
        await broker.restart()
    quiet_day = replace(DAY, clients=round(DAY.clients * CLIENT_SHARE))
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
        "dead letters": (await broker.report()).failed,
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


async def at_age(path: Path, days: int) -> dict[str, float]:
    broker = OldBroker(path)
    await broker.start()
    try:
        await grow_old(broker, days)
        return await measure(broker)
    finally:
        await broker.stop()


def old_broker(run: Run) -> Rows:
    for title, days in (("a month", 30), ("a year", 365)):
        with tempfile.TemporaryDirectory(dir="/dev/shm") as path, small_packs():
            yield from column(title, asyncio.run(at_age(Path(path), run.count(days))))
