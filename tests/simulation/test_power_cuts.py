"""The crash campaign: power cuts and kills at any change of the disk, again and again."""

from functools import cache

import pytest
from tests.simulation import campaign
from tests.simulation.campaign import Tally
from tests.simulation.seeds import before_release, fresh, seeds

_BLOCK = 50
run = cache(campaign.run)
"""A seed always has the same result, and two tests look at it."""


@pytest.mark.parametrize("seed", [*seeds(15, 63), *before_release(range(15, 20)), *fresh(5)])
def test_synced_records_survive_power_cuts_and_kills(seed: int) -> None:
    """G1 and G2: after recovery, the logs are byte for byte in a state that they were once in.

    That state is no older than the last sync, or after a kill the last write, and has every record that was read.
    """
    run(seed)


@pytest.mark.parametrize("seed", [*seeds(8), *before_release(range(8, 20)), *fresh(5)])
def test_a_payload_is_never_mistaken_for_a_journal_record(seed: int) -> None:
    """G2: the payloads are valid journal records except for the salt."""
    campaign.run(seed, hostile=True)


@pytest.mark.parametrize("seed", [*seeds(2), *before_release(range(2, 4)), *fresh(5)])
def test_a_power_cut_at_each_disk_operation_loses_nothing(seed: int) -> None:
    """The workload has commits, new segments and a whole checkpoint."""
    assert campaign.sweep(seed) > 50


def test_the_campaign_covers_every_case_of_recovery() -> None:
    """The short run has over 100 cuts and kills, and reaches spans, undone commits and interrupted recoveries."""
    total = Tally()
    for seed in range(15):
        total.add(run(seed))
    print(total)
    assert total.cuts + total.kills > 100
    for place in (
        "commits replayed",
        "commits undone",
        "files cut",
        "segments begun",
        "segments deleted",
        "checkpoints",
        "spans",
        "other journal files",
        "recoveries cut off",
    ):
        assert total.reached[place] > 0, place


@pytest.mark.long
@pytest.mark.timeout(600)
@pytest.mark.parametrize("block", range(36))
def test_ten_thousand_power_cuts_lose_nothing(block: int) -> None:
    """There are also kills between them."""
    for seed in range(block * _BLOCK, (block + 1) * _BLOCK):
        campaign.run(seed)
