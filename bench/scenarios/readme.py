"""The four rows of the README's table, in one short run."""

from bench.rounds import Rows, Run
from bench.scenarios.produce import compare_sends
from bench.scenarios.tasks import compare_threads


def readme(run: Run) -> Rows:
    yield from compare_threads(run)
    yield from compare_sends(run)
