"""Time each feature through each interface at two sizes, and rank the rows. Saves no results."""

import argparse
import gc
import logging
import multiprocessing
import os
import re
import sys
import time
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path
from random import randrange
from tempfile import TemporaryDirectory
from typing import NamedTuple
from uuid import uuid4

from bench.peers.logmq import LogMQServer
from bench.peers.process import process_cpu_s
from bench.postgresql.servers import new_database, two_brokers
from bench.rounds import Run
from bench.sweep.features import FEATURES, OWN_PREPARATIONS
from bench.sweep.ranking import Cost, Row, compare, print_tables
from bench.sweep.site import Site

FACTOR = 10
WARM_UP_COUNT = 5
ROW_TIMEOUT_S = 120


class Servers(NamedTuple):
    addresses: list[str]
    pids: list[int]
    """Those of the brokers, and of their sessions in the database."""


@contextmanager
def single_broker(run: Run) -> Iterator[Servers]:
    with LogMQServer(run.directory) as broker:
        yield Servers([str(broker.address)], [broker.pid])


@contextmanager
def cluster(run: Run) -> Iterator[Servers]:
    with new_database(run) as database, two_brokers(run, database) as brokers:
        yield Servers([str(one.address) for one in brokers], [*[one.pid for one in brokers], *database.cpu_s()])


SET_UPS = {"single": single_broker, "cluster": cluster}


def clocks_s(servers: Servers) -> tuple[float, float, float]:
    return time.process_time(), sum(map(process_cpu_s, servers.pids)), time.monotonic()


def cost_of(row: Row, servers: Servers, count: int, seed: int) -> Cost:
    feature = FEATURES[row.feature]
    prepare = OWN_PREPARATIONS.get((row.feature, row.interface), feature.prepare)
    with Site(servers.addresses, f"sweep{uuid4().hex[:12]}", count, seed) as site:
        prepare(site)
        gc.freeze()  # or collections of the inputs would look like growth
        before = clocks_s(servers)
        done_count = feature.actions[row.interface](site)
        after = clocks_s(servers)
    if done_count != count:
        raise RuntimeError(f"{row} has dealt with {done_count} items instead of {count}")
    return Cost(count, *[1e6 * (end - start) / count for start, end in zip(before, after, strict=True)])


def costs_of(row: Row, servers: Servers, run: Run, seed: int) -> list[Cost]:
    """The costs at both sizes. This needs a process of its own, since commands and frameworks change their process."""
    with run.temporary() as directory, (directory / "output").open("wb") as output:
        os.chdir(directory)
        os.dup2(output.fileno(), sys.stdout.fileno())
        os.environ["LOGMQ_SERVER"] = ",".join(servers.addresses)
        logging.disable(logging.ERROR)  # some jobs are meant to fail

        usual_count = run.count(FEATURES[row.feature].usual_count, at_least=2)
        cost_of(row, servers, WARM_UP_COUNT, seed)
        return [cost_of(row, servers, count, seed) for count in (usual_count, FACTOR * usual_count)]


def measure(rows: list[Row], run: Run, seed: int) -> dict[Row, list[Cost]]:
    """The costs of those rows that have not failed."""
    costs = {}
    for set_up in dict.fromkeys(row.set_up for row in rows):
        with SET_UPS[set_up](run) as servers:
            for row in [row for row in rows if row.set_up == set_up]:
                with multiprocessing.get_context("fork").Pool(1) as pool:
                    try:
                        costs[row] = pool.apply_async(costs_of, (row, servers, run, seed)).get(ROW_TIMEOUT_S)
                    except Exception as error:
                        print(f"{row} has failed: {error!r}\n{error.__cause__}", file=sys.stderr)
                    else:
                        print(f"{row}: {costs[row][-1].cpu_us:.1f} µs", file=sys.stderr)
    return costs


def main(words: list[str] | None = None) -> int:
    parser = argparse.ArgumentParser(prog="python -m bench.sweep", description=__doc__)
    parser.add_argument("pattern", nargs="?", default="", help="a regular expression, such as 'single / read'")
    parser.add_argument("--scale", type=float, default=1.0, help="multiplies the sizes; 0 is the smallest")
    parser.add_argument("--seed", type=int, default=randrange(10**6), help="for the inputs; by default a new one")
    options = parser.parse_args(words)

    rows = [Row(set_up, name, one) for set_up in SET_UPS for name in FEATURES for one in FEATURES[name].actions]
    rows = [row for row in rows if re.search(options.pattern, str(row))]
    with TemporaryDirectory() as directory:
        outcomes = compare(measure(rows, Run(Path(directory), options.scale), options.seed))

    print(f"Times for one item at the larger size, with the seed {options.seed}")
    print_tables(outcomes)
    return 0 if len(outcomes) == len(rows) else 1


if __name__ == "__main__":
    sys.exit(main())
