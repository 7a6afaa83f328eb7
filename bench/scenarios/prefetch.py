"""Workers with and without prefetching, where it should help and where it could do harm.

There is one worker with eight threads. The mixes of 1 ms and 5 s jobs have two workers with one thread each.
"""

from collections.abc import Callable, Iterable
from contextlib import AbstractContextManager, closing
from functools import partial
from typing import NamedTuple

from bench.prefetch import brokers, loads
from bench.prefetch.app import App
from bench.rounds import Rows, Run
from bench.scenarios.tasks import AUTO


class Case(NamedTuple):
    start: Callable[[Run], AbstractContextManager[brokers.Addresses]]
    load: Callable[[loads.Cell], dict[str, float]]


CASES = {
    "round trip of 2 ms": Case(partial(brokers.far_away, 2), loads.backlog),
    "round trip of 40 ms": Case(partial(brokers.far_away, 40), loads.backlog),
    "cluster on PostgreSQL": Case(brokers.on_postgresql, loads.backlog),
    "cluster on etcd": Case(brokers.on_etcd, loads.backlog),
    "enqueued one at a time": Case(brokers.on_slow_disk, loads.backlog_of_single_jobs),
    "events of one key": Case(brokers.on_slow_disk, partial(loads.events, 1)),
    "events of 100 keys": Case(brokers.on_slow_disk, partial(loads.events, 100)),
    "live traffic": Case(brokers.on_slow_disk, loads.live),
    "mixed backlog": Case(brokers.on_slow_disk, loads.mixed_backlog),
    "mixed arrivals": Case(brokers.on_slow_disk, loads.mixed_arrivals),
}
COLUMNS = {"": "no prefetch", AUTO: "`auto`", "--prefetch 100": "`--prefetch 100`"}
"""The titles by the worker's flags."""


def prefetch(run: Run) -> Rows:
    for name in CASES:
        yield from measure(name, run.in_turns(list(COLUMNS)), run)


def measure(name: str, worker_flags: Iterable[str], run: Run) -> Rows:
    """Measure one case with each of these flags, on the same brokers."""
    case = CASES[name]
    with case.start(run) as addresses:
        for flags in worker_flags:
            with run.temporary() as directory, closing(App(addresses.for_producers, directory)) as app:
                figures = case.load(loads.Cell(run, app, directory, addresses.for_workers, flags))
            for figure, value in figures.items():
                yield f"{name}: {figure}", {COLUMNS.get(flags, flags): value}
