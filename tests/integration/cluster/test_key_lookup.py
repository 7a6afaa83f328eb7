"""Keys are looked up and placed through a broker that leads only some partitions of the table."""

from __future__ import annotations

from pathlib import Path

import pytest
from tests.integration.cluster.brokers import Brokers
from tests.integration.cluster.processes import Etcd
from tests.integration.kafka.key_table import FLAGS, check_table


@pytest.mark.long
def test_in_a_cluster(etcd: Etcd, tmp_path: Path) -> None:
    """Lookups return the last committed value through mixed hashes, transactions and compaction."""
    with Brokers(tmp_path, etcd.address, flags=FLAGS) as brokers:
        check_table(brokers.start_some(2)[0].port)
