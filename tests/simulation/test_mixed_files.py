"""Files that do not fit together: lost, restored from an older copy, or copied while the broker ran."""

from collections import Counter
from functools import cache

import pytest
from tests.simulation import mixed_files
from tests.simulation.seeds import fresh, seeds

_BLOCK = 100
run = cache(mixed_files.run)
"""A seed always has the same result, and two tests look at it."""


@pytest.mark.parametrize("seed", [*seeds(15), *fresh(5)])
def test_no_message_in_a_log_is_lost_whatever_happens_to_the_files_around_it(seed: int) -> None:
    """G8: after a stop, a kill or a power cut, files of any kind vanish or are older. Every acknowledged message whose
    bytes are in a log is served at its offset, now and after further starts of the same kind."""
    run(seed)


def test_the_campaign_loses_and_ages_every_kind_of_file() -> None:
    reached: Counter[str] = Counter()
    for seed in range(15):
        reached += run(seed)
    kinds = ("checkpoint", "journal", "index", "log")
    assert set(reached) == {f"{kind} {what}" for kind in kinds for what in ("vanished", "older")}


@pytest.mark.long
@pytest.mark.timeout(600)
@pytest.mark.parametrize("block", range(25))
def test_mixed_files_lose_no_message_in_ten_thousand_starts(block: int) -> None:
    for seed in range(block * _BLOCK, (block + 1) * _BLOCK):
        mixed_files.run(seed)
