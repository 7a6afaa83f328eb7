"""How long a small, healthy job waits from its enqueue to its start, beside the troubles of other jobs.

The goal is at most 250 ms while a slot is free, at any size. There is one worker with 100 slots, of which no trouble
needs more than 20. The wait of a job that never starts is `inf`.
"""

from collections.abc import Callable, Iterable, Sequence
from contextlib import ExitStack
from functools import partial
from math import inf
from statistics import median
from typing import NamedTuple

from bench.neighbours import troubles
from bench.neighbours.site import Site
from bench.rounds import Rows, Run


class Trouble(NamedTuple):
    title: str
    """With a field for the size."""
    cause: Callable[[Site, int], None]
    sizes: Sequence[int]
    size_min: int = 10
    """For a trial."""
    broker_flags: Sequence[str] = ()


TROUBLES = {
    "none": Trouble("no trouble", troubles.none, [0]),
    "snoozes": Trouble(
        "hanging deliveries snooze after a lost worker: {:,}",
        partial(troubles.hanging_deliveries, snoozes=True),
        [1, 8],
        size_min=1,
    ),
    "errors": Trouble(
        "hanging deliveries fail after a lost worker: {:,}",
        partial(troubles.hanging_deliveries, snoozes=False),
        [1, 8],
        size_min=1,
    ),
    "event": Trouble("the first of {:,} events has killed ten workers", troubles.killing_event, [100, 1000]),
    "backlog": Trouble(
        "a customer enqueues {:,} jobs", partial(troubles.backlog, as_roots=False), [20_000, 200_000], size_min=1000
    ),
    "roots": Trouble(
        "a customer enqueues {:,} roots", partial(troubles.backlog, as_roots=True), [11_000, 110_000], size_min=1000
    ),
    "unread-roots": Trouble(
        "{:,} roots wait, with `memory_bytes=256MB`",
        troubles.unread_roots,
        [79_000, 790_000],
        broker_flags=["--memory-bytes", "256MB"],
    ),
    "ended-trees": Trouble("a snapshot after {:,} trees have ended", troubles.ended_trees, [2000, 20_000]),
    "keys": Trouble("{:,} keys wait beside a paused queue", troubles.waiting_keys, [5000, 50_000]),
    "chain": Trouble("a restart with a chain of {:,} trees", troubles.chain_of_trees, [400, 4000]),
    "retry": Trouble("`retry_jobs` among {:,} waiting jobs", troubles.retry_among_waiting_jobs, [15_000, 150_000]),
    "paused-key": Trouble("a paused customer has {:,} jobs", troubles.paused_key, [5000, 50_000], size_min=100),
}
SINGLE = "single broker"
POSTGRESQL = "PostgreSQL"


def neighbours(run: Run) -> Rows:
    for engine in (SINGLE, POSTGRESQL):
        yield from measure(TROUBLES, engine, run)


def measure(names: Iterable[str], engine: str, run: Run) -> Rows:
    """Measure these troubles at each of their sizes. Raises: NoTrouble."""
    for name in names:
        for size in TROUBLES[name].sizes:
            yield from measure_size(name, size, engine, run)


def measure_size(name: str, size: int, engine: str, run: Run) -> Rows:
    """Measure one row, on new brokers. Raises: NoTrouble."""
    trouble = TROUBLES[name]
    with ExitStack() as stack:
        site = Site(run, stack, trouble.broker_flags, on_postgresql=engine == POSTGRESQL)
        trouble.cause(site, run.count(size, trouble.size_min))
        figures = figures_of(site.waits_s())
        figures["peak memory, MB"] = max(broker.memory_peak_bytes() for broker in site.brokers) / 1e6
    yield trouble.title.format(size), {f"{engine}: {title}": value for title, value in figures.items()}


def figures_of(waits_s: Sequence[float]) -> dict[str, float]:
    return {
        "median, ms": 1000 * median(waits_s),
        "longest, ms": 1000 * max(waits_s),
        "never started": waits_s.count(inf),
    }
