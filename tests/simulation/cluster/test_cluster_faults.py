"""Whatever brokers and services do, acknowledged records are stored once, in order and unchanged."""

import pytest
from tests.simulation.cluster.campaign import SHORT_S, SHORT_SEEDS, live


def test_nothing_is_lost_doubled_or_forked() -> None:
    """This holds under crashes, freezes, drains, hand-overs, lost answers, and late and repeated calls; in the end
    every lane has one leader."""
    ledgers = [live(seed, SHORT_S) for seed in SHORT_SEEDS]
    assert sum(ledger.starts for ledger in ledgers) > 20
    assert sum(ledger.moves for ledger in ledgers) > 500
    assert sum(len(ledger.acknowledged) for ledger in ledgers) > 250


@pytest.mark.long
@pytest.mark.timeout(900)
@pytest.mark.parametrize("hundreds", range(8))
def test_eight_hundred_lives(hundreds: int) -> None:
    """The same at length."""
    for seed in range(100 * hundreds, 100 * hundreds + 100):
        live(seed)
