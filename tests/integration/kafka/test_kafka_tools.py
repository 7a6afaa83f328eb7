"""Kafka's own command line tools, of the Java distribution: topics, console producer and consumer, groups, load,
and those for several brokers."""

import json
import subprocess
from collections.abc import Callable
from pathlib import Path

import pytest
from tests.integration.broker import BrokerProcess
from tests.integration.kafka.clients import JARS

pytestmark = [pytest.mark.long, pytest.mark.needs("java-jars")]

type Tool = Callable[..., str]

TOPICS = "org.apache.kafka.tools.TopicCommand"
PRODUCER = "org.apache.kafka.tools.ConsoleProducer"
CONSUMER = "org.apache.kafka.tools.consumer.ConsoleConsumer"
FORMATTERS = "org.apache.kafka.tools.consumer"
GROUPS = "org.apache.kafka.tools.consumer.group.ConsumerGroupCommand"
LOAD = "org.apache.kafka.tools.ProducerPerformance"
OFFSETS = "org.apache.kafka.tools.GetOffsetShell"
ELECTION = "org.apache.kafka.tools.LeaderElectionCommand"
REASSIGNMENT = "org.apache.kafka.tools.reassign.ReassignPartitionsCommand"
QUORUM = "org.apache.kafka.tools.MetadataQuorumCommand"
FEATURES = "org.apache.kafka.tools.FeatureCommand"
TRANSACTIONS = "org.apache.kafka.tools.TransactionsCommand"
LOG_DIRS = "org.apache.kafka.tools.LogDirsCommand"
CLIENT_METRICS = "org.apache.kafka.tools.ClientMetricsCommand"
CONFIGS = "org.apache.kafka.tools.ConfigCommand"
SHARE_GROUPS = "org.apache.kafka.tools.consumer.group.ShareGroupCommand"
SHARE_CONSUMER = "org.apache.kafka.tools.consumer.ConsoleShareConsumer"
SHARE_LOAD = "org.apache.kafka.tools.ShareConsumerPerformance"
SHARE_VERIFIER = "org.apache.kafka.tools.VerifiableShareConsumer"


@pytest.fixture
def tool(broker: BrokerProcess) -> Tool:
    """Runs a tool against the broker; returns what it printed. Raises: AssertionError when it fails."""

    def run(name: str, *arguments: str, typed: str = "") -> str:
        server = ("--bootstrap-server", f"127.0.0.1:{broker.port}")
        command = ["java", "-XX:TieredStopAtLevel=1", "-cp", f"{JARS}/*", name]
        done = subprocess.run(
            [*command, *(() if name == LOAD else server), *arguments],
            input=typed,
            capture_output=True,
            text=True,
            timeout=50,
            check=False,
        )
        assert done.returncode == 0, f"{name} {arguments}:\n{done.stdout}{done.stderr}"
        return done.stdout

    return run


def test_topics_records_and_groups(tool: Tool, topic_name: str) -> None:
    """Create, describe, alter and delete a topic; write lines, read them in a group, look at the group and reset it."""
    tool(TOPICS, "--create", "--topic", topic_name, "--partitions", "3", "--config", "retention.ms=86400000")
    described = tool(TOPICS, "--describe", "--topic", topic_name)
    assert "PartitionCount: 3" in described
    assert "retention.ms=86400000" in described
    tool(TOPICS, "--alter", "--topic", topic_name, "--partitions", "4")
    tool(PRODUCER, "--topic", topic_name, "--property", "parse.key=true", typed="a\tone\nb\ttwo\nc\tthree\n")
    reading = ("--topic", topic_name, "--from-beginning", "--max-messages", "3", "--group", topic_name)
    assert sorted(tool(CONSUMER, *reading).split()) == ["one", "three", "two"]
    assert topic_name in tool(GROUPS, "--list").split()
    assert topic_name in tool(GROUPS, "--describe", "--group", topic_name)
    reset = ("--reset-offsets", "--to-earliest", "--execute", "--group", topic_name, "--topic", topic_name)
    tool(GROUPS, *reset)
    assert len(tool(CONSUMER, *reading).split()) == 3
    tool(GROUPS, "--delete", "--group", topic_name)
    tool(TOPICS, "--delete", "--topic", topic_name)
    assert topic_name not in tool(TOPICS, "--list").split()


def test_share_groups(tool: Tool, topic_name: str) -> None:
    """Set a group up, consume with each of the three share consumers, and look at the group, reset it and delete it."""
    group, topic = ("--group", topic_name), ("--topic", topic_name)
    tool(PRODUCER, *topic, typed="one\ntwo\nthree\n")
    tool(CONFIGS, "--alter", *group, "--add-config", "share.auto.offset.reset=earliest,queue.backoff.ms=10")
    assert "queue.backoff.ms=10 " in tool(CONFIGS, "--describe", *group)
    assert tool(SHARE_CONSUMER, *topic, *group, "--max-messages", "3").split()[-3:] == ["one", "two", "three"]

    assert topic_name in tool(SHARE_GROUPS, "--list").split()
    assert tool(SHARE_GROUPS, "--describe", *group).split()[-4:] == [topic_name, "0", "3", "0"]
    assert tool(SHARE_GROUPS, "--describe", "--state", *group).split()[-2:] == ["Empty", "0"]
    tool(SHARE_GROUPS, "--reset-offsets", "--to-earliest", "--execute", *group, *topic)
    assert tool(SHARE_GROUPS, "--describe", *group).split()[-4:] == [topic_name, "0", "0", "3"]

    events = map(json.loads, tool(SHARE_VERIFIER, *topic, "--group-id", topic_name, "--max-messages", "3").splitlines())
    assert sum(one["count"] for one in events if one["name"] == "offsets_acknowledged" and one["success"]) == 3
    tool(SHARE_GROUPS, "--delete-offsets", *group, *topic)
    assert ", 3, " in tool(SHARE_LOAD, *topic, *group, "--num-records", "3")
    assert "successful" in tool(SHARE_GROUPS, "--delete", *group)
    assert topic_name not in tool(SHARE_GROUPS, "--list").split()


def test_the_offsets_topic(tool: Tool, broker: BrokerProcess, topic_name: str) -> None:
    """Kafka's formatters read committed offsets and deleted groups from `__consumer_offsets`."""
    tool(PRODUCER, "--topic", topic_name, typed="one\n")
    tool(CONSUMER, "--topic", topic_name, "--from-beginning", "--max-messages", "1", "--group", topic_name)
    tool(GROUPS, "--delete", "--group", topic_name)
    reading = ("--topic", "__consumer_offsets", "--from-beginning", "--timeout-ms", "15000", "--formatter")
    key = f'{{"type":1,"data":{{"group":"{topic_name}","topic":"{topic_name}","partition":0}}}}'
    offsets = tool(CONSUMER, *reading, f"{FORMATTERS}.OffsetsMessageFormatter")
    assert f'{{"key":{key},"value":{{"version":3,"data":{{"offset":1,' in offsets
    assert f'{{"key":{key},"value":null}}' in offsets
    groups = tool(CONSUMER, *reading, f"{FORMATTERS}.GroupMetadataMessageFormatter")
    assert f'{{"key":{{"type":2,"data":{{"group":"{topic_name}"}}}},"value":null}}' in groups


def test_a_load_of_a_hundred_thousand(tool: Tool, broker: BrokerProcess, topic_name: str) -> None:
    """kafka-producer-perf-test's messages all arrive, by the offsets that kafka-get-offsets shows."""
    properties = ("--producer-props", f"bootstrap.servers=127.0.0.1:{broker.port}", "acks=all", "compression.type=lz4")
    size = ("--num-records", "100000", "--record-size", "100", "--throughput", "-1")
    assert "100000 records sent" in tool(LOAD, "--topic", topic_name, *size, *properties)
    assert f"{topic_name}:0:100000" in tool(OFFSETS, "--topic", topic_name)


def test_transactions_are_listed_by_a_pattern(tool: Tool, broker: BrokerProcess, topic_name: str) -> None:
    """kafka-transactions finds a transactional id by a regular expression; kafka-log-dirs shows its partition."""
    properties = ("--producer-props", f"bootstrap.servers=127.0.0.1:{broker.port}")
    size = ("--num-records", "10", "--record-size", "100", "--throughput", "-1")
    tool(LOAD, "--topic", topic_name, "--transactional-id", "billing:1", *size, *properties)
    assert "billing:1" in tool(TRANSACTIONS, "list", "--transactional-id-pattern", "billing.*")
    assert "billing:1" not in tool(TRANSACTIONS, "list", "--transactional-id-pattern", "billing")
    assert f'"partition":"{topic_name}-0"' in tool(LOG_DIRS, "--describe")


def test_tools_for_several_brokers(tool: Tool, topic_name: str, tmp_path: Path) -> None:
    """Elections, reassignments and the quorum have an answer on a single broker."""
    tool(TOPICS, "--create", "--topic", topic_name)
    placed = {"topic": topic_name, "partition": 0, "replicas": [0]}
    plan = tmp_path / "plan.json"
    plan.write_text(json.dumps({"version": 1, "partitions": [placed]}))
    tool(ELECTION, "--election-type", "preferred", "--all-topic-partitions")
    assert "Successfully started" in tool(REASSIGNMENT, "--execute", "--reassignment-json-file", str(plan))
    assert "is completed" in tool(REASSIGNMENT, "--verify", "--reassignment-json-file", str(plan))
    assert "No partition reassignments found" in tool(REASSIGNMENT, "--list")
    assert "LeaderId:               0" in tool(QUORUM, "describe", "--status")
    features = tool(FEATURES, "describe")
    assert "FinalizedVersionLevel: 1" in features
    assert "FinalizedVersionLevel: 4.4-IV2" in features
    tool(CLIENT_METRICS, "--list")
