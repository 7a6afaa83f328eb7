"""Runs generated histories of a topic until one breaks a rule, and prints that one.

python -m tests.simulation.product.log 6                            one seed
python -m tests.simulation.product.log 0 --count 500                many seeds
python -m tests.simulation.product.log 0 --count 500 --find NAME    until it finds this planted bug
"""

import gc
import sys
from argparse import ArgumentParser, RawDescriptionHelpFormatter

import pytest
from tests.simulation.product.log.campaign import run_seed
from tests.simulation.product.log.planted_bugs import PLANTED_BUGS


def main() -> int:
    parser = ArgumentParser(description=__doc__, formatter_class=RawDescriptionHelpFormatter)
    parser.add_argument("seed", type=int)
    parser.add_argument("--count", type=int, default=1)
    parser.add_argument("--find", choices=PLANTED_BUGS, metavar="NAME")
    arguments = parser.parse_args()

    bug = PLANTED_BUGS.get(arguments.find)
    if bug is not None:
        bug.plant(pytest.MonkeyPatch())

    for seed in range(arguments.seed, arguments.seed + arguments.count):
        outcome = run_seed(seed)
        is_wanted = bool(outcome.violations) if bug is None else bug.shows_in(outcome)
        if is_wanted:
            print(f"Seed {seed}:\n{outcome.report()}")
            return 1
        print(f"Seed {seed}: {len(outcome.story)} steps, nothing found", file=sys.stderr)
        gc.collect()
    return 0


if __name__ == "__main__":
    sys.exit(main())
