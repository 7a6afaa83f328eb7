"""The model finds each planted bug in its scenario, and nothing without the bug."""

import pytest
from tests.simulation.product.jobs.planted_bugs import PLANTED_BUGS, PlantedBug
from tests.simulation.seeds import at_length


@pytest.mark.parametrize("seed", [pytest.param(0, marks=pytest.mark.release), *at_length(range(1, 10))])
@pytest.mark.parametrize("bug", PLANTED_BUGS, ids=lambda bug: bug.name)
def test_the_model_finds_a_planted_bug(bug: PlantedBug, seed: int, monkeypatch: pytest.MonkeyPatch) -> None:
    """The other seeds show that the scenario does not rely on a lucky timing."""
    healthy = bug.scenario.run(seed)
    assert not healthy.violations, healthy.report(healthy.violations[0])

    bug.plant(monkeypatch)
    outcome = bug.scenario.run(seed)
    assert bug.rule in {violation.rule for violation in outcome.violations}, outcome.history.whole_story()
