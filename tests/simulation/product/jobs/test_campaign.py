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

from logmq.api.kafka.link import release_after_fork

_COMMAND = "python -m tests.simulation.product.jobs"
_QUICK_COUNT = 4
_CI_COUNT = 200
_LONG_COUNT = 10_000
_SEEDS_PER_LONG_TEST = 20


def unexplained(outcome: Outcome) -> list[Violation]:
    return [violation for violation in outcome.violations if known_fault_of(violation, outcome.history) is None]


def check(seed: int) -> None:
    outcome = run_seed(seed)
    for violation in unexplained(outcome):
        pytest.fail(f"{outcome.report(violation)}\nTo run it again: {_COMMAND} {seed}", pytrace=False)


@pytest.mark.parametrize(
    "seed",
    [*range(_QUICK_COUNT), *(pytest.param(seed, marks=pytest.mark.slow) for seed in range(_QUICK_COUNT, _CI_COUNT))],
)
def test_the_product_follows_the_model(seed: int) -> None:
    check(seed)


@pytest.mark.parametrize("first_seed", range(_CI_COUNT, _LONG_COUNT, _SEEDS_PER_LONG_TEST))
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
    seed = next(bug.find_in([bug.seed, *range(_CI_COUNT)]), None)
    assert seed is not None, f"find another seed: {_COMMAND} {_CI_COUNT} --count 2000 --find {bug.name}"
    if seed >= _CI_COUNT:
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
