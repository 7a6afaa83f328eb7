"""G2: after any history of a topic, every reader returns what the model has; and proof that this finds faults."""

from __future__ import annotations

import pytest
from tests.simulation.product.log.campaign import run_seed
from tests.simulation.product.log.planted_bugs import PLANTED_BUGS

_COMMAND = "python -m tests.simulation.product.log"
_QUICK_SEEDS = [3, 5, 11, 15]
_CI_COUNT = 16
_LONG_COUNT = 2_000


def _marks_of(seed: int) -> list[pytest.MarkDecorator]:
    if seed in _QUICK_SEEDS:
        return []
    return [pytest.mark.slow if seed < _CI_COUNT else pytest.mark.long]


@pytest.mark.parametrize("seed", [pytest.param(seed, marks=_marks_of(seed)) for seed in range(_LONG_COUNT)])
def test_readers_return_what_the_model_has(seed: int) -> None:
    outcome = run_seed(seed)
    if outcome.violations:
        pytest.fail(f"{outcome.report()}\nTo run it again: {_COMMAND} {seed}", pytrace=False)


@pytest.mark.parametrize("name", PLANTED_BUGS)
@pytest.mark.slow
def test_a_history_exposes_a_planted_bug(name: str, monkeypatch: pytest.MonkeyPatch) -> None:
    bug = PLANTED_BUGS[name]
    bug.plant(monkeypatch)
    is_found = any(bug.shows_in(run_seed(seed)) for seed in bug.seeds)
    assert is_found, f"find another seed: {_COMMAND} 0 --count 500 --find {name}"
