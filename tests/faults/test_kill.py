"""kill -9 at random moments under load, over and over on one growing data directory: see `campaign`."""

from __future__ import annotations

from pathlib import Path

import pytest
from tests.faults.campaign import AnomaliesFound, Campaign, Kill, play
from tests.faults.history_checker import Kind

PLANTED = """
from logmq.storage.producers import Producers

Producers.check = lambda self, batch: None
"""
"""A module that Python runs at its start, with which a broker never recognises a repeated batch."""


@pytest.mark.timeout(240)
def test_kills_lose_nothing(tmp_path: Path) -> None:
    """Fifteen rounds on one directory, with clients of the text protocol."""
    play(tmp_path / "data", 20260, 15, Kill())


@pytest.mark.timeout(240)
def test_kills_under_kafka_clients_lose_nothing(tmp_path: Path) -> None:
    """In six rounds with Kafka clients that live through them, nothing acknowledged is lost or moved, nothing is
    duplicated or out of order, and no consumer goes back, skips a message or gets one that is later lost."""
    play(tmp_path / "data", 20261, 6, Kill(), kafka=True)


@pytest.mark.long
@pytest.mark.timeout(1800)
@pytest.mark.parametrize("seed", range(10))
def test_a_thousand_kills_lose_nothing(tmp_path: Path, seed: int) -> None:
    """A thousand rounds, a hundred on each of ten directories, with clients of both protocols."""
    play(tmp_path / "data", seed, 100, Kill(), kafka=True)


@pytest.mark.long
@pytest.mark.timeout(900)
def test_a_broker_that_stores_batches_twice_is_found(tmp_path: Path) -> None:
    """If a broker stores a repeated batch of an idempotent producer, a history shows it. That takes a kill between
    a commit and its answer, which fifteen rounds may lack."""
    planted = tmp_path / "planted"
    planted.mkdir()
    (planted / "sitecustomize.py").write_text(PLANTED)
    with pytest.raises(AnomaliesFound) as found:
        for seed in range(5, 10):
            Campaign(tmp_path / str(seed), seed, Kill(), kafka=True, variables={"PYTHONPATH": str(planted)}).run(15)
    assert Kind.DUPLICATED in found.value.kinds
