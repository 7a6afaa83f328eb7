"""`logmq migrate from-kafka` with a cluster as its target."""

import subprocess
import sys
from pathlib import Path
from random import Random

import pytest
from tests.integration.broker import BrokerProcess, environment, logmq
from tests.integration.cluster import migrating
from tests.integration.cluster.migrating import Place
from tests.integration.from_kafka.cluster import Cluster
from tests.support.postgresql_fixtures import run_sql
from tests.support.waiting import attempts, until

from logmq.limits import GROUP_PARTITION_COUNT

place = migrating.place


def test_records_and_groups_arrive_in_a_cluster_that_has_run_before(place: Place) -> None:
    """Between the runs, one topic grows and loses records, and another is recreated."""
    with place.clustered():
        pass
    groups = [f"group-{number}" for number in range(8)]

    with place.local() as broker:
        source = Cluster(broker.port)
        command = ["migrate", "from-kafka", f"--from={source.address}", *place.flags]
        source.create("orders", 2)
        source.send_numbers("orders", range(1000))
        source.transact("orders", [b"aborted"], commit=False)
        source.create("prices", settings={"cleanup.policy": "compact"})
        source.send("prices", [{"key": b"a", "value": b"1"}])
        code, output = logmq(*command)
        assert code == 0, output

        source.grow("orders", 3)
        source.transact("orders", [b"last"])
        source.send_numbers("orders", range(50), partition=2)
        source.delete_records("orders", 20, partition=2)
        source.delete_records("orders", 500)
        source.delete("prices")
        source.create("prices", settings={"cleanup.policy": "compact"})
        source.send("prices", [{"key": b"b", "value": None}])
        for number, group in enumerate(groups):
            source.commit(group, "orders", {0: 1000 - number})
        code, output = logmq(*command, "--finish", "--force")
        assert code == 0, output

        with place.clustered() as member:
            copy = Cluster(member.port)
            for topic in ("orders", "prices"):
                assert copy.contents(topic) == source.contents(topic)
                assert copy.settings(topic) == source.settings(topic)
            assert [copy.commits(group) for group in groups] == [source.commits(group) for group in groups]
            assert len(copy.ends("__consumer_offsets")) == GROUP_PARTITION_COUNT
            assert copy.next_value("group-0", "orders") == (1002, b"last")
            copy.transact("orders", [b"new"])
            assert copy.values("orders")[-2:] == [b"last", b"new"]


@pytest.mark.needs("postgresql")
def test_a_killed_run_into_postgresql_is_continued(
    postgresql_directory: str, postgresql_url: str, tmp_path: Path
) -> None:
    """The next run is refused until the lease of the killed one has expired."""

    def database_size() -> int:
        return run_sql(postgresql_directory, "select pg_database_size('app')")[0][0]

    rng = Random(1)
    size_before = database_size()
    with BrokerProcess(tmp_path / "source") as broker:
        source = Cluster(broker.port)
        source.create("orders", 2)
        source.send("orders", [{"value": rng.randbytes(1000), "partition": number % 2} for number in range(40_000)])
        source.commit("billing", "orders", {1: 77})
        command = ["migrate", "from-kafka", f"--from={source.address}", f"--cluster={postgresql_url}", "--finish"]

        with subprocess.Popen([sys.executable, "-m", "logmq", *command], env=environment()) as process:
            until(lambda: database_size() > size_before + 5_000_000)
            process.kill()
        for _ in attempts(pause_s=1):
            code, output = logmq(*command)
            if "lease" not in output:
                break
        assert code == 0, output

        with BrokerProcess(tmp_path / "unused", f"--cluster={postgresql_url}") as member:
            assert Cluster(member.port).contents("orders") == source.contents("orders")
            assert Cluster(member.port).next_value("billing", "orders")[0] == 77
