"""One flipped bit at rest, anywhere: in a log, an index, the journal or the checkpoint."""

from collections import Counter
from functools import cache

import pytest
from tests.simulation import rot
from tests.simulation.seeds import fresh, seeds

_BLOCK = 250
run = cache(rot.run)
"""A seed always has the same result, and two tests look at it."""


@pytest.mark.parametrize("seed", [*seeds(100), *fresh(5)])
def test_a_flipped_bit_is_never_served_and_nothing_is_lost_silently(seed: int) -> None:
    """G3: after a clean stop, a kill or a power cut, every record is served as it was sent, or reading its exact range
    fails. Nothing else is lost, and appends continue after the damage, never over it."""
    run(seed)


def test_the_flips_cover_every_kind_of_file_and_shutdown() -> None:
    """Some of them damage records."""
    outcomes = [run(seed) for seed in range(100)]
    assert len(Counter((outcome.flip.kind, outcome.end) for outcome in outcomes)) == 12
    assert any(outcome.ranges for outcome in outcomes)


@pytest.mark.long
@pytest.mark.timeout(600)
@pytest.mark.parametrize("block", range(40))
def test_ten_thousand_flipped_bits_are_never_served(block: int) -> None:
    for seed in range(block * _BLOCK, (block + 1) * _BLOCK):
        rot.run(seed)
