"""Real workers on threads, in coroutines and in child processes are killed, suspended and redeployed: see `storm`."""

from pathlib import Path

import pytest
from tests.faults.storm.campaign import play
from tests.simulation.seeds import seeds


def check_storm(directory: Path, seed: int, round_count: int) -> None:
    history = play(directory, seed, round_count)
    violations = list(history.violations())
    assert not violations, "\n".join(violations)

    lost_count = len(history.lost_attempts)
    released_count = len(history.repeated_runs())
    print(f"{len(history.results)} jobs, {lost_count} lost attempts, {released_count} released runs")
    assert min(lost_count, released_count) > 0, "the faults have met no jobs"


@pytest.mark.slow
@pytest.mark.timeout(900)
@pytest.mark.parametrize("seed", seeds(1))
def test_a_storm_loses_no_job_and_repeats_only_those_that_it_hits(tmp_path: Path, seed: int) -> None:
    """All results are right. A graceful stop exits with 0, and costs no attempt."""
    check_storm(tmp_path, seed, round_count=1)


@pytest.mark.long
@pytest.mark.timeout(1800)
@pytest.mark.parametrize("seed", seeds(4))
def test_a_long_storm(tmp_path: Path, seed: int) -> None:
    check_storm(tmp_path, seed, round_count=12)
