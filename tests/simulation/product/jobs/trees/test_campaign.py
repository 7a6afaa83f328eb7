"""Generated trees on the whole product, judged by the model, which also has to find each planted bug."""

import pytest
from tests.simulation.product.jobs.planted_bugs import PlantedBug
from tests.simulation.product.jobs.program import Step
from tests.simulation.product.jobs.trees.campaign import run_seed
from tests.simulation.product.jobs.trees.planted_bugs import PLANTED_BUGS, SHORT_READ_AHEAD, Scenario
from tests.simulation.product.jobs.trees.program import TREE_SEEDS, Node
from tests.simulation.seeds import at_length, before_release, fresh

_COMMAND = "python -m tests.simulation.product.jobs"
_CI_COUNT = 6
"""These have every mixture of outboxes and restores, and one cluster."""
_RELEASE_COUNT = 25
_FRESH_COUNT = 40
_LONG_COUNT = 2_000


@pytest.mark.parametrize(
    "number",
    [
        1,
        *(pytest.param(number, marks=pytest.mark.slow) for number in (0, *range(2, _CI_COUNT))),
        *before_release(range(_CI_COUNT, _RELEASE_COUNT)),
        *fresh(_FRESH_COUNT),
        *at_length(range(_RELEASE_COUNT, _LONG_COUNT)),
    ],
)
def test_trees_follow_the_model(number: int) -> None:
    outcome = run_seed(seed := TREE_SEEDS[number])
    if outcome.violations:
        pytest.fail(f"{outcome.report(outcome.violations[0])}\nTo run it again: {_COMMAND} {seed}", pytrace=False)


@pytest.mark.parametrize("seed", [pytest.param(0, marks=pytest.mark.release), *at_length(range(1, 10))])
@pytest.mark.parametrize("bug", PLANTED_BUGS, ids=lambda bug: bug.name)
def test_the_model_finds_a_planted_bug(bug: PlantedBug, seed: int, monkeypatch: pytest.MonkeyPatch) -> None:
    """The other seeds show that the scenario does not rely on a lucky timing."""
    healthy = bug.scenario.run(seed)
    assert not healthy.violations, healthy.report(healthy.violations[0])

    bug.plant(monkeypatch)
    outcome = bug.scenario.run(seed)
    assert bug.rule in {violation.rule for violation in outcome.violations}, outcome.history.whole_story()


@pytest.mark.slow
@pytest.mark.parametrize("seed", range(4))
def test_the_first_root_counts_as_cancelled_if_it_is_purged_unread(seed: int) -> None:
    """With some seeds, the last step outlasts the root, and has to fail with the tree."""
    long_backlog = SHORT_READ_AHEAD | {"logmq.broker.queues.tools.changing.JOBS_CANCELLED_WITH_RECORDS_MAX": 1}
    scenario = Scenario([Node("green")], operator=[Step(1, "purge")] * 8, backlog_count=6, patches=long_backlog)
    outcome = scenario.run(seed)
    assert not outcome.violations, outcome.report(outcome.violations[0])
