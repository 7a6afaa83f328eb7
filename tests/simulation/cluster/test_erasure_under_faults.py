"""The campaign of cluster faults, while every leader keeps moving its records out of shared objects."""

import pytest
from tests.simulation.cluster.campaign import live
from tests.simulation.seeds import more_at_length
from tests.unit.storage.cluster.compacting import small

from logmq.storage.cluster.maintenance import erasure

__all__ = ["small"]


@pytest.mark.parametrize("seed", more_at_length(1, 100))
@pytest.mark.slow
def test_erasure_loses_nothing(seed: int, monkeypatch: pytest.MonkeyPatch) -> None:
    """Whichever broker dies or hands lanes over during a pass, every acknowledged record stays readable."""
    monkeypatch.setattr(erasure, "INTERVALS", 1)
    live(seed)
