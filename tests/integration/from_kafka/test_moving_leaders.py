"""The move from three brokers of Apache Kafka, while their leaders and coordinators move."""

from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

import pytest
from confluent_kafka import ElectionType
from confluent_kafka.admin import NewTopic
from tests.integration.from_kafka.cluster import Cluster
from tests.integration.from_kafka.move import Move
from tests.oracle.kafka import KafkaCluster
from tests.support.waiting import until

from logmq.errors import MigrationRefused

pytestmark = [pytest.mark.release, pytest.mark.needs("java", "mvn"), pytest.mark.timeout(900)]

GROUPS = [f"group-{number}" for number in range(12)]


def filled(kafka: KafkaCluster) -> Cluster:
    source = Cluster(kafka.ports[0])
    source.admin.create_topics([NewTopic("orders", 6, 3)])["orders"].result()
    until(lambda: "orders" in source.topics())
    source.send("orders", [{"value": b"%d" % number, "partition": number % 6} for number in range(600)])
    for number, group in enumerate(GROUPS):
        source.commit(group, "orders", {0: number})
    return source


def check_copy(move: Move) -> None:
    move.check_copy()
    with move.copy() as copy:
        assert [copy.commits(group) for group in GROUPS] == [{("orders", 0): number} for number in range(len(GROUPS))]


def test_every_run_ends_while_brokers_restart(tmp_path: Path) -> None:
    """Each stop moves leaders and coordinators away and closes connections, and each election moves them back."""

    def are_replicas_in_sync() -> bool:
        topics = Cluster(kafka.ports[0]).admin.list_topics(timeout=60).topics
        return all(len(partition.isrs) == 3 for topic in topics.values() for partition in topic.partitions.values())

    def restart_brokers() -> None:
        for node in (1, 2, 1, 2):
            kafka.stop(node)
            kafka.start(node)
            until(are_replicas_in_sync)
            source.admin.elect_leaders(ElectionType.PREFERRED).result()

    with KafkaCluster(tmp_path, offsets_replica_count=3) as kafka, ThreadPoolExecutor(1) as thread:
        source = filled(kafka)
        move = Move(source, "orders", tmp_path / "copy")
        restarting = thread.submit(restart_brokers)
        while not restarting.done():
            source.send("orders", [{"value": b"later", "partition": index} for index in range(6)])
            assert not move.run().notes
        restarting.result()

        assert not move.run(finish=True, before_copy=lambda: kafka.stop(1)).notes
        assert move.retries
        move.source = Cluster(kafka.ports[0])
        check_copy(move)


def test_the_finish_waits_for_the_broker_that_has_unreplicated_offsets(tmp_path: Path) -> None:
    with KafkaCluster(tmp_path, offsets_replica_count=1) as kafka:
        move = Move(filled(kafka), "orders", tmp_path / "copy")
        kafka.stop(2)
        move.run()
        move.patience_s = 0
        with pytest.raises(MigrationRefused, match="hides some groups"):
            move.run(finish=True, force=True)

        kafka.start(2)
        move.patience_s = 120
        move.run(finish=True)
        move.source = Cluster(kafka.ports[0])
        check_copy(move)
