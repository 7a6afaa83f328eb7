"""Keys are looked up and placed through a broker that leads only some partitions of the table."""

from pathlib import Path

import pytest
from tests.integration.cluster.brokers import Brokers
from tests.integration.cluster.processes import Etcd
from tests.integration.kafka.key_table import FLAGS, check_table

import logmq
from logmq.api.reading.key_watches import KeyWait


@pytest.mark.long
def test_in_a_cluster(etcd: Etcd, tmp_path: Path) -> None:
    """Lookups return the last committed value through mixed hashes, transactions and compaction."""
    with Brokers(tmp_path, etcd.address, flags=FLAGS) as brokers:
        check_table(brokers.start_some(2)[0].port)


@pytest.mark.slow
def test_a_wait_gets_its_keys_from_all_leaders_and_outlasts_its_broker(etcd: Etcd, tmp_path: Path) -> None:
    keys = [b"%d" % number for number in range(20)]

    def values_become(value: bytes | None) -> None:
        left = set(keys)
        while left:
            for key, record in log._runner().call(wait.next(60)) or pytest.fail(f"no news of {left}"):
                assert (record and record.value) == value
                left.remove(key)

    with Brokers(tmp_path, etcd.address) as brokers:
        first, second = brokers.start_some(2)
        with logmq.Client(f"127.0.0.1:{first.port},127.0.0.1:{second.port}") as log:
            log.create_topic("table", 20, {"cleanup.policy": "compact"})
            assert len(set(brokers.leaders("table").values())) == 2
            wait = KeyWait(log._runner().session.key_watches, "table", keys)
            values_become(None)

            for value in (b"from two leaders", b"after the failover"):
                for key in keys:
                    log.topic("table").send(value, key=key)
                values_become(value)
                if first.is_running:
                    first.stop()
