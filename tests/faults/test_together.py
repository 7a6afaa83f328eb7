"""Everything at once, with clients that outlive every fault: see `together/campaign.py`."""

from pathlib import Path

import pytest
from tests.faults.together import faults
from tests.faults.together.campaign import play
from tests.faults.together.deployment import BrokerOnSmallDisk, Cluster, SingleBroker
from tests.integration.cluster.processes import Etcd
from tests.needs import ROOT

pytestmark = pytest.mark.timeout(1800)


@pytest.mark.alone
def test_a_single_broker_survives_each_kind_of_fault(tmp_path: Path) -> None:
    """No client is told anything that contradicts what is stored, and all of them carry on after each fault."""
    play(SingleBroker(tmp_path), 1, faults.IN_THE_SHORT_RUN)


@pytest.mark.long
def test_a_single_broker_survives_repeated_faults(tmp_path: Path) -> None:
    """Every fault occurs twice, so that faults also meet the state that others have left behind."""
    play(SingleBroker(tmp_path), 2, faults.ON_A_SINGLE_BROKER * 2)


@pytest.mark.long
def test_a_single_broker_survives_faults_with_shaken_threads(tmp_path: Path) -> None:
    """Every read takes a work thread, and the threads of the storage engine pause at random lines."""
    variables = {"PYTHONPATH": f"{ROOT / 'tests/platforms/shaken'}:{ROOT}"}
    play(SingleBroker(tmp_path, variables=variables), 6, faults.IN_THE_SHORT_RUN)


@pytest.mark.long
@pytest.mark.needs("tmpfs")
def test_a_single_broker_survives_faults_on_a_full_disk(tmp_path: Path) -> None:
    """The faults are kills, stops and a disk that fills up."""
    play(BrokerOnSmallDisk(tmp_path), 3, faults.ON_A_SMALL_DISK * 3)


@pytest.mark.long
@pytest.mark.needs("etcd")
def test_a_cluster_survives_each_kind_of_fault(tmp_path: Path) -> None:
    """The cluster has three brokers, whose leaders move."""
    with Etcd(tmp_path / "etcd") as etcd:
        play(Cluster(tmp_path, etcd), 4, faults.ON_A_CLUSTER)


@pytest.mark.long
@pytest.mark.needs("etcd")
def test_a_cluster_survives_the_loss_of_etcd_and_a_restore(tmp_path: Path) -> None:
    """G13: only the restore of a backup loses anything, and it fools no client."""
    with Etcd(tmp_path / "etcd") as etcd:
        play(Cluster(tmp_path, etcd), 5, faults.CLUSTER_RECOVERIES)
