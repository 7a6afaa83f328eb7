"""The model's checks find bugs that are put into the product on purpose."""

import pytest
from tests.simulation.product.log.campaign import run_scenario
from tests.simulation.product.log.planted_bugs import PLANTED_BUGS


@pytest.mark.release
@pytest.mark.parametrize("name", PLANTED_BUGS)
def test_a_scenario_fails_only_with_its_bug(name: str, monkeypatch: pytest.MonkeyPatch) -> None:
    bug = PLANTED_BUGS[name]
    outcome = run_scenario(bug.steps, bug.limits)
    assert not outcome.violations, outcome.report()

    bug.plant(monkeypatch)
    outcome = run_scenario(bug.steps, bug.limits)
    assert bug.shows_in(outcome), outcome.report()
