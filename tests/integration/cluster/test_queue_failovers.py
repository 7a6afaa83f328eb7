"""G10 in a real cluster whose brokers are killed, paused and stopped."""

from pathlib import Path

import pytest
from tests.faults.together.campaign import play
from tests.faults.together.deployment import Cluster
from tests.faults.together.faults import freeze_until_replaced, kill_until_replaced, stop
from tests.faults.together.workloads.queues import Queues
from tests.integration.cluster.processes import Etcd


@pytest.mark.long
@pytest.mark.timeout(600)
def test_no_job_is_lost_and_no_confirmed_one_is_repeated(etcd: Etcd, tmp_path: Path) -> None:
    """Each time the victim is the broker that has the queue. A paused one wakes up after it has been replaced."""
    play(Cluster(tmp_path, etcd), 1, [kill_until_replaced, freeze_until_replaced, stop], [Queues])
