"""What becomes of a topic that is requested with settings that LogMQ lacks, as MirrorMaker does."""

import pytest
from confluent_kafka import KafkaException
from confluent_kafka.admin import AlterConfigOpType, ConfigEntry, ConfigResource
from tests.integration.broker import BrokerProcess, logmq
from tests.integration.from_kafka.cluster import Cluster

from logmq import Client, LogMQError


def test_foreign_settings_are_ignored(broker: BrokerProcess, topic_name: str) -> None:
    cluster = Cluster(broker.port)
    cluster.create(topic_name, 4, {"cleanup.policy": "compact", "message.downconversion.enable": "false"})
    entry = ConfigEntry("confluent.tier.enable", "true", incremental_operation=AlterConfigOpType.SET)
    resource = ConfigResource("topic", topic_name, incremental_configs=[entry])
    cluster.admin.incremental_alter_configs([resource])[resource].result()

    assert (len(cluster.ends(topic_name)), cluster.settings(topic_name)["cleanup.policy"]) == (4, "compact")
    code, output = logmq("topic", "alter", topic_name, "--set=write.caching=true", f"--server={cluster.address}")
    assert (code, "write.caching is ignored" in output) == (0, True), output


def test_a_refused_topic_is_created_automatically_as_it_was_requested(broker: BrokerProcess, topic_name: str) -> None:
    cluster = Cluster(broker.port)
    with pytest.raises(KafkaException, match="colour"):
        cluster.create(topic_name, 4, {"cleanup.policy": "compact", "retention.bytes": "-1", "colour": "red"})
    producer = cluster.producer(**{"allow.auto.create.topics": True})
    producer.produce(topic_name, b"value", b"key", partition=3)
    assert producer.flush(60) == 0

    assert (cluster.ends(topic_name), cluster.settings(topic_name)["cleanup.policy"]) == ([0, 0, 0, 1], "compact")


def test_a_topic_whose_policy_was_refused_is_not_created_with_another(broker: BrokerProcess, topic: bytes) -> None:
    """That lasts until somebody creates the topic."""
    cluster, name = Cluster(broker.port), topic.decode()
    with pytest.raises(KafkaException, match="compakt"):
        cluster.create(name, 4, {"cleanup.policy": "compakt"})
    (refusal,) = broker.ask(b"PRODUCE %b x" % topic)
    assert b"compakt" in refusal
    assert b"an earlier request" in refusal
    assert b"create the topic" in refusal
    with Client(cluster.address) as mq, pytest.raises(LogMQError, match=r"earlier request.*create the topic"):
        mq.topic(name).send(b"x")

    cluster.create(name, 2)
    cluster.delete(name)
    assert broker.ask(b"PRODUCE %b x" % topic) == [b"OK 0"]
