"""Runs seeds of the campaign, and prints each violation with its story.

python -m tests.simulation.product.jobs 6                  one seed, with its known faults too
python -m tests.simulation.product.jobs 0 --count 500      until the first violation that is not a known fault
python -m tests.simulation.product.jobs 0 --count 500 --plant NAME    the same with a planted bug
python -m tests.simulation.product.jobs 1000000 --count 500    seeds with trees
"""

import argparse
import gc
import sys

from tests.simulation.product.jobs.campaign import run_seed
from tests.simulation.product.jobs.known_faults import known_fault_of
from tests.simulation.product.jobs.planted_bugs import PLANTED_BUGS, Patch
from tests.simulation.product.jobs.trees import campaign as trees
from tests.simulation.product.jobs.trees.planted_bugs import PLANTED_BUGS as TREE_BUGS
from tests.simulation.product.jobs.trees.program import TREE_SEEDS


def main() -> int:
    plants = {bug.name: bug for bug in (*PLANTED_BUGS, *TREE_BUGS)}
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("seed", type=int)
    parser.add_argument("--count", type=int, default=1)
    parser.add_argument("--plant", choices=plants, metavar="NAME")
    arguments = parser.parse_args()

    seeds = range(arguments.seed, arguments.seed + arguments.count)
    shows_all = arguments.count == 1
    if arguments.plant:
        plants[arguments.plant].plant(Patch())

    for seed in seeds:
        outcome = trees.run_seed(seed) if seed in TREE_SEEDS else run_seed(seed)
        reports = {}
        for violation in outcome.violations:
            fault = None if seed in TREE_SEEDS else known_fault_of(violation, outcome.history)
            if shows_all or fault is None:
                heading = "" if fault is None else f"Known fault: {fault.name}\n"
                reports.setdefault((violation.rule, heading), heading + outcome.report(violation))
        if reports:
            print(*reports.values(), sep="\n\n")
            return 1
        print(f"Seed {seed}: {len(outcome.history.jobs)} jobs, nothing found", file=sys.stderr)
        del outcome
        gc.collect()
        if seed == arguments.seed:
            gc.freeze()  # the imported modules, which each collection would search again
    return 0


if __name__ == "__main__":
    sys.exit(main())
