"""G2: after any history of a topic, every reader returns what the model has."""

import pytest
from tests.simulation.product.log.campaign import run_seed
from tests.simulation.seeds import at_length, before_release, fresh

_COMMAND = "python -m tests.simulation.product.log"
_CI_SEEDS = [0, 1, 4, 9, 13]
"""Seeds 4 and 9 run on a cluster. Every third seed is about keys that move."""
_RELEASE_COUNT = 24
_LONG_COUNT = 2_000


@pytest.mark.slow
@pytest.mark.parametrize(
    "seed",
    [
        *_CI_SEEDS,
        *before_release(seed for seed in range(_RELEASE_COUNT) if seed not in _CI_SEEDS),
        *fresh(_RELEASE_COUNT),
        *at_length(range(_RELEASE_COUNT, _LONG_COUNT)),
    ],
)
def test_readers_return_what_the_model_has(seed: int) -> None:
    outcome = run_seed(seed)
    if outcome.violations:
        pytest.fail(f"{outcome.report()}\nTo run it again: {_COMMAND} {seed}", pytrace=False)


@pytest.mark.slow
@pytest.mark.parametrize("seed", [0, *before_release([9])], ids=["single", "cluster"])
def test_readers_return_the_same_in_tunnels(seed: int) -> None:
    outcome = run_seed(seed, in_tunnels=True)
    assert not outcome.violations, outcome.report()
