"""Generated trees on the whole product, judged by the model, which also has to find each planted bug."""

from __future__ import annotations

import pytest
from tests.simulation.product.jobs.campaign import Outcome
from tests.simulation.product.jobs.planted_bugs import PlantedBug
from tests.simulation.product.jobs.trees.campaign import run_seed
from tests.simulation.product.jobs.trees.known_faults import KNOWN_FAULTS, known_fault_of
from tests.simulation.product.jobs.trees.planted_bugs import PLANTED_BUGS
from tests.simulation.product.jobs.trees.program import TREE_SEEDS
from tests.simulation.seeds import at_length, fresh

_COMMAND = "python -m tests.simulation.product.jobs"
_CI_COUNT = 25
_FRESH_COUNT = 40
_LONG_COUNT = 2_000


def check(seed: int) -> Outcome:
    outcome = run_seed(seed)
    for violation in outcome.violations:
        if known_fault_of(violation, outcome.history) is None:
            pytest.fail(f"{outcome.report(violation)}\nTo run it again: {_COMMAND} {seed}", pytrace=False)
    return outcome


@pytest.mark.parametrize(
    "number",
    [
        1,
        *(pytest.param(number, marks=pytest.mark.slow) for number in (0, *range(2, _CI_COUNT))),
        *fresh(_FRESH_COUNT),
        *at_length(range(_CI_COUNT, _LONG_COUNT)),
    ],
)
def test_trees_follow_the_model(number: int) -> None:
    check(TREE_SEEDS[number])


@pytest.mark.parametrize("seed", [pytest.param(0, marks=pytest.mark.slow), *at_length(range(1, 10))])
@pytest.mark.parametrize("bug", PLANTED_BUGS, ids=lambda bug: bug.name)
def test_the_model_finds_a_planted_bug(bug: PlantedBug, seed: int, monkeypatch: pytest.MonkeyPatch) -> None:
    """The other seeds show that the scenario does not rely on a lucky timing."""
    healthy = bug.scenario.run(seed)
    assert not healthy.violations, healthy.report(healthy.violations[0])

    bug.plant(monkeypatch)
    outcome = bug.scenario.run(seed)
    assert bug.rule in {violation.rule for violation in outcome.violations}, outcome.history.whole_story()


@pytest.mark.slow
@pytest.mark.parametrize("fault", KNOWN_FAULTS, ids=lambda fault: fault.name)
def test_a_known_fault_still_exists(fault) -> None:
    outcome = fault.scenario.run()
    found = [known_fault_of(violation, outcome.history) for violation in outcome.violations]
    assert fault in found, f"if {fault.name} is fixed, delete it"
