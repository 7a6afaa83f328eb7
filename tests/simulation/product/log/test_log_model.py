"""G2: after any history of a topic, every reader returns what the model has."""

import pytest
from tests.simulation.product.log.campaign import run_seed
from tests.simulation.seeds import at_length, before_release, fresh

_COMMAND = "python -m tests.simulation.product.log"
_QUICK_SEEDS = [0, 3, 11, 13]
_CI_COUNT = 14
"""A third of them are about keys that move, and take little time."""
_RELEASE_COUNT = 24
_LONG_COUNT = 2_000
_CI_SEEDS = [pytest.param(seed, marks=[] if seed in _QUICK_SEEDS else pytest.mark.slow) for seed in range(_CI_COUNT)]


@pytest.mark.parametrize(
    "seed",
    [
        *_CI_SEEDS,
        *before_release(range(_CI_COUNT, _RELEASE_COUNT)),
        *fresh(_RELEASE_COUNT),
        *at_length(range(_RELEASE_COUNT, _LONG_COUNT)),
    ],
)
def test_readers_return_what_the_model_has(seed: int) -> None:
    outcome = run_seed(seed)
    if outcome.violations:
        pytest.fail(f"{outcome.report()}\nTo run it again: {_COMMAND} {seed}", pytrace=False)


@pytest.mark.slow
@pytest.mark.parametrize("seed", [0, 9], ids=["single", "cluster"])
def test_readers_return_the_same_in_tunnels(seed: int) -> None:
    outcome = run_seed(seed, in_tunnels=True)
    assert not outcome.violations, outcome.report()
