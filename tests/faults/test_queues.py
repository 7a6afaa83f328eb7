"""G10 with a real broker under `kill -9`."""

from pathlib import Path

import pytest
from tests.faults.together.campaign import play
from tests.faults.together.deployment import SingleBroker
from tests.faults.together.faults import kill
from tests.faults.together.workloads.conditions import Conditions
from tests.faults.together.workloads.queues import Queues


@pytest.mark.long
@pytest.mark.timeout(900)
def test_no_job_is_lost_and_no_confirmed_one_is_repeated(tmp_path: Path) -> None:
    """Every rejected job is in the dead-letter topic exactly once, and the directory is sound in the end."""
    play(SingleBroker(tmp_path), 1, [kill] * 60, [Queues])


@pytest.mark.parametrize("count", [pytest.param(3, marks=pytest.mark.slow), pytest.param(60, marks=pytest.mark.long)])
@pytest.mark.timeout(900)
def test_no_job_starts_before_its_parents_or_shares_its_key(tmp_path: Path, count: int) -> None:
    """Every job ends, and none is merged into one that has started."""
    play(SingleBroker(tmp_path), 1, [kill] * count, [Conditions])
