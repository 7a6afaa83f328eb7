"""What tools for several brokers and directories ask of a single one."""

from collections.abc import AsyncIterator
from datetime import timedelta
from pathlib import Path
from typing import Any

import pytest
from kio.schema.errors import ErrorCode
from tests.unit.protocols.kafka.admin_session import AdminSession, admin_session

_TIME: dict[str, Any] = {"timeout": timedelta(seconds=1)}


@pytest.fixture
async def client(tmp_path: Path) -> AsyncIterator[AdminSession]:
    async with admin_session(tmp_path) as session:
        await session.make("t", 2)
        yield session


async def test_no_partition_is_being_moved(client: AdminSession) -> None:
    """Whether the client names partitions or asks for all."""
    for topics in (None, ({"name": "t", "partition_indexes": (0,)},)):
        response = await client.ask("list_partition_reassignments", topics=topics, **_TIME)
        assert (response.error_code, response.topics) == (ErrorCode.none, ())


async def test_a_partition_can_be_assigned_to_where_it_is(client: AdminSession) -> None:
    """Anything else is refused, partition by partition."""
    wanted: dict[str, Any] = {"t/0": (0,), "t/1": (1,), "t/2": (0,), "u/0": (0,)}
    topics = [
        {"name": name.partition("/")[0], "partitions": [{"partition_index": int(name[-1]), "replicas": replicas}]}
        for name, replicas in wanted.items()
    ]
    topics.append({"name": "t", "partitions": [{"partition_index": 0, "replicas": None}]})
    response = await client.ask("alter_partition_reassignments", topics=topics, **_TIME)
    assert [one.partitions[0].error_code for one in response.responses] == [
        ErrorCode.none,
        ErrorCode.invalid_replica_assignment,
        ErrorCode.unknown_topic_or_partition,
        ErrorCode.unknown_topic_or_partition,
        ErrorCode.no_reassignment_in_progress,
    ]


@pytest.mark.parametrize("version", [0, 2])
async def test_no_election_is_needed(client: AdminSession, version: int) -> None:
    """Kafka leaves such partitions out if the client asks for all."""
    everything = await client.ask("elect_leaders", version, election_type=0, topic_partitions=None, **_TIME)
    assert everything.replica_election_results == ()
    named = ({"topic": "t", "partitions": (0, 7)},)
    response = await client.ask("elect_leaders", version, election_type=0, topic_partitions=named, **_TIME)
    (topic,) = response.replica_election_results
    codes = [one.error_code for one in topic.partition_result]
    assert codes == [ErrorCode.election_not_needed, ErrorCode.unknown_topic_or_partition]


async def test_the_quorum_is_the_broker(client: AdminSession) -> None:
    """Only the partition of the metadata has one."""
    asked = [{"topic_name": name, "partitions": [{"partition_index": 0}]} for name in ("__cluster_metadata", "t")]
    response = await client.ask("describe_quorum", topics=asked)
    metadata, other = (topic.partitions[0] for topic in response.topics)
    assert (metadata.error_code, metadata.leader_id) == (ErrorCode.none, 0)
    assert [voter.replica_id for voter in metadata.current_voters] == [0]
    assert other.error_code is ErrorCode.unknown_topic_or_partition
    assert [(node.node_id, node.listeners[0].port) for node in response.nodes] == [(0, 8080)]


async def test_there_is_one_directory(client: AdminSession) -> None:
    """Partitions are there already."""
    here = str(client.context.config.data_dir.absolute())

    async def move(path: str, index: int) -> ErrorCode:
        topics = ({"name": "t", "partitions": (index,)},)
        response = await client.ask("alter_replica_log_dirs", dirs=({"path": path, "topics": topics},))
        code: ErrorCode = response.results[0].partitions[0].error_code
        return code

    assert await move(here, 0) is ErrorCode.none
    assert await move(here, 5) is ErrorCode.replica_not_available
    assert await move("/elsewhere", 0) is ErrorCode.log_dir_not_found


async def test_what_has_settings_is_listed(client: AdminSession) -> None:
    """Topics, brokers, and groups that have settings of their own."""
    await client.broker.groups.settings.alter("billing", {"consumer.session.timeout.ms": "60000"})
    everything = await client.ask("list_config_resources", resource_types=())
    found = {(one.resource_type, one.resource_name) for one in everything.config_resources}
    assert found == {(2, "__consumer_offsets"), (2, "t"), (4, "0"), (32, "billing")}
    groups = await client.ask("list_config_resources", resource_types=(32,))
    assert [one.resource_name for one in groups.config_resources] == ["billing"]
    assert (await client.ask("list_config_resources", 0)).config_resources == ()
    assert (await client.ask("list_config_resources", resource_types=(99,))).error_code is ErrorCode.unsupported_version


async def test_features_are_for_clients_that_can_read_them(client: AdminSession) -> None:
    """librdkafka before 2.1 cannot, and programs give it names of their own."""
    java = await client.ask("api_versions", client_software_name="apache-kafka-java", client_software_version="4.1.1")
    assert [(one.name, one.max_version_level) for one in java.finalized_features] == [
        ("group.version", 1),
        ("metadata.version", 33),
        ("share.version", 2),
        ("transaction.version", 2),
    ]
    old = await client.ask("api_versions", client_software_name="kcat", client_software_version="1.7.1")
    assert (old.supported_features, old.finalized_features) == ((), ())
