"""The id of a single broker is a setting."""

from contextlib import AsyncExitStack
from pathlib import Path

import pytest
from confluent_kafka import Producer
from tests.integration.broker import BrokerProcess

from logmq.config import Config
from logmq.errors import StartupError
from logmq.storage.cluster.engine import ClusterEngine


def test_the_id_may_change_between_starts(tmp_path: Path) -> None:
    """Clients see it as the controller and as the leader of every partition, also of those that exist already."""
    for flags, node_id in [((), 0), (("--node-id=1",), 1)]:
        with BrokerProcess(tmp_path, *flags) as broker:
            producer = Producer({"bootstrap.servers": f"127.0.0.1:{broker.port}"})
            producer.produce("t", b"one")
            assert producer.flush(30) == 0
            seen = producer.list_topics(timeout=30)
            assert (list(seen.brokers), seen.controller_id) == ([node_id], node_id)
            assert seen.topics["t"].partitions[0].leader == node_id


async def test_a_cluster_refuses_the_setting(tmp_path: Path) -> None:
    """It assigns the ids itself, and says so before it connects to anything."""
    config = Config(cluster="etcd://127.0.0.1:0/c", objects=tmp_path.as_uri(), node_id=1)
    with pytest.raises(StartupError, match="node_id is 1, but a cluster assigns"):
        await ClusterEngine.open(config, ("127.0.0.1", 0), AsyncExitStack(), pytest.fail)
