"""kill -9 at random moments under load, over and over on one growing data directory: see `campaign`."""

from pathlib import Path
from random import Random

import pytest
from tests.faults.campaign import Kill, play
from tests.faults.together import campaign, faults
from tests.faults.together.deployment import SingleBroker
from tests.faults.together.stage import Stage
from tests.faults.together.workloads.logs import Logs

PLANTED = """
from logmq.storage.producers import Producers

Producers.check = lambda self, batch: None
"""
"""A module that Python runs at its start, with which a broker never recognises a repeated batch."""


def test_kills_lose_nothing(tmp_path: Path) -> None:
    """Fifteen rounds on one directory, with clients of the text protocol."""
    play(tmp_path / "data", 20260, 15, Kill())


@pytest.mark.long
@pytest.mark.timeout(1800)
@pytest.mark.parametrize("seed", range(10))
def test_a_thousand_kills_lose_nothing(tmp_path: Path, seed: int) -> None:
    """A thousand rounds, a hundred on each of ten directories."""
    play(tmp_path / "data", seed, 100, Kill())


@pytest.mark.long
@pytest.mark.timeout(900)
@pytest.mark.parametrize("sync", ["always", "20ms", "never"])
def test_kills_lose_nothing_for_clients_that_outlive_them(tmp_path: Path, sync: str) -> None:
    """In any sync mode, nothing acknowledged is lost or moved, nothing is duplicated or out of order, and no consumer
    goes back, skips a message or gets one that is later lost."""

    def kill(stage: Stage, random: Random) -> None:
        stage.recovery_count += sync != "always"  # the broker cannot tell that the crash has lost nothing
        faults.kill(stage, random)

    campaign.play(SingleBroker(tmp_path, f"--sync={sync}"), 1, [kill] * 10, [Logs])


@pytest.mark.long
@pytest.mark.timeout(900)
def test_the_checker_detects_a_planted_bug_that_stores_batches_twice(tmp_path: Path) -> None:
    """The planted bug stores the repeated batches of idempotent producers."""
    planted = tmp_path / "planted"
    planted.mkdir()
    (planted / "sitecustomize.py").write_text(PLANTED)
    broker = SingleBroker(tmp_path, variables={"PYTHONPATH": str(planted)})
    with pytest.raises(AssertionError, match="duplicated: "):
        campaign.play(broker, 1, [faults.kill, *[faults.lose_answers] * 6], [Logs])
