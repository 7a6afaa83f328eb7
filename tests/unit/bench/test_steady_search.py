"""The search for the highest steady rate."""

from __future__ import annotations

import pytest
from bench.steady.search import Latency, search


@pytest.mark.parametrize("limit", [0, 40, 2500, 100_000])
async def test_it_ends_just_below_the_limit(limit: int) -> None:
    async def measure(rate: float) -> Latency:
        return Latency(0.001, 0.002 if rate <= limit else 0.5)

    assert limit / 1.15 <= await search(measure, 2000) <= limit
