"""Generated programs on the whole product, judged by the model; and proof that this finds faults."""

from __future__ import annotations

import os
import socket
import subprocess
import sys
from pathlib import Path

import pytest
from tests.simulation.product.jobs.campaign import Outcome, run_seed
from tests.simulation.product.jobs.known_faults import KNOWN_FAULTS, KnownFault, known_fault_of
from tests.simulation.product.jobs.model import Violation
from tests.simulation.product.jobs.planted_bugs import PLANTED_BUGS, PlantedBug
from tests.simulation.product.jobs.program import AUTO_SEEDS

from logmq.api.kafka.link import release_after_fork
from logmq.limits import JOBS_PREFETCHED_MAX

_COMMAND = "python -m tests.simulation.product.jobs"
_QUICK_COUNT = 4
_CI_COUNT = 200
_CI_AUTO_COUNT = 20
_LONG_COUNT = 10_000
_LONG_AUTO_COUNT = 2_000
_SEEDS_PER_LONG_TEST = 20


def unexplained(outcome: Outcome) -> list[Violation]:
    return [violation for violation in outcome.violations if known_fault_of(violation, outcome.history) is None]


def check(seed: int) -> Outcome:
    outcome = run_seed(seed)
    for violation in unexplained(outcome):
        pytest.fail(f"{outcome.report(violation)}\nTo run it again: {_COMMAND} {seed}", pytrace=False)
    return outcome


@pytest.mark.parametrize(
    "seed",
    [*range(_QUICK_COUNT), *(pytest.param(seed, marks=pytest.mark.slow) for seed in range(_QUICK_COUNT, _CI_COUNT))],
)
def test_the_product_follows_the_model(seed: int) -> None:
    check(seed)


@pytest.mark.parametrize("endings", [(0, 2, 4, 6, 8), (1, 3, 5, 7), (9,)], ids=["even", "odd", "cluster"])
@pytest.mark.slow
@pytest.mark.timeout(600)
def test_auto_prefetch_follows_the_model(endings: tuple[int, ...]) -> None:
    """Its programs really prefetch, also several jobs of a key, and also under tiny limits."""
    histories = [check(seed).history for seed in AUTO_SEEDS[:_CI_AUTO_COUNT] if seed % 10 in endings]
    with_tiny_limits = [history for history in histories if history.prefetched_max < JOBS_PREFETCHED_MAX]
    for some in (histories, with_tiny_limits):
        handouts = [one for history in some for of_job in history.handouts.values() for one in of_job]
        assert sum(one.is_prefetched for one in handouts) > 10 * len(some)
        assert sum(one.is_follower for one in handouts) > 5 * len(some)


@pytest.mark.parametrize(
    "first_seed",
    [
        *range(_CI_COUNT, _LONG_COUNT, _SEEDS_PER_LONG_TEST),
        *AUTO_SEEDS[_CI_AUTO_COUNT:_LONG_AUTO_COUNT:_SEEDS_PER_LONG_TEST],
    ],
)
@pytest.mark.long
@pytest.mark.timeout(1800)
def test_the_product_follows_the_model_at_length(first_seed: int) -> None:
    for seed in range(first_seed, first_seed + _SEEDS_PER_LONG_TEST):
        check(seed)


@pytest.mark.parametrize("fault", KNOWN_FAULTS, ids=lambda fault: fault.name)
@pytest.mark.slow
def test_a_known_fault_still_exists(fault: KnownFault) -> None:
    outcome = run_seed(fault.seed)
    found = [known_fault_of(violation, outcome.history) for violation in outcome.violations]
    assert fault in found, f"if it is fixed, delete it; or find a seed: {_COMMAND} 0 --count 2000 --find {fault.name}"


@pytest.mark.parametrize("bug", PLANTED_BUGS, ids=lambda bug: bug.name)
@pytest.mark.slow
@pytest.mark.timeout(600)
def test_the_campaign_finds_a_planted_bug(bug: PlantedBug) -> None:
    """Any change of timing can take a bug from its seed, so all other seeds of CI get their chance."""
    seeds = AUTO_SEEDS[:_CI_COUNT] if bug.seed in AUTO_SEEDS else range(_CI_COUNT)
    seed = next(bug.find_in([bug.seed, *seeds]), None)
    assert seed is not None, f"find another seed: {_COMMAND} {seeds.stop} --count 2000 --find {bug.name}"
    if seed >= _CI_COUNT and seed not in AUTO_SEEDS[:_CI_AUTO_COUNT]:
        check(seed)  # without the bug, as another test does for the earlier seeds


_PRINT_STORY = """
import socket, sys
socket.gethostname = lambda: "a-machine-with-a-much-longer-name.example.com"
from tests.simulation.product.jobs.campaign import run_seed
print(run_seed(int(sys.argv[1])).history.whole_story(), end="")
"""


@pytest.mark.parametrize("seed", [3, 4, 9], ids=["single", "failing jobs", "cluster"])
@pytest.mark.slow
def test_a_seed_gives_the_same_run_in_another_process(seed: int, tmp_path: Path) -> None:
    """That process has other addresses, hashes of strings, paths and host name, and has run nothing before."""
    root = tmp_path / "checkout"
    root.symlink_to(Path(__file__).parents[4])
    environment = {**os.environ, "PYTHONHASHSEED": "random", "PYTHONPATH": f"{root}:{root / 'src'}"}
    printed = subprocess.check_output(
        [sys.executable, "-c", _PRINT_STORY, str(seed)], cwd=tmp_path, env=environment, text=True
    )
    with socket.socket() as leftover:  # as from the client of an earlier test
        release_after_fork(leftover, leftover.fileno())
        assert run_seed(seed).history.whole_story() == printed
