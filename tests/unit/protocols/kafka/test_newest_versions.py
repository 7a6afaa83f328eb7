"""What the newest versions of the APIs add. The expected answers are those of Apache Kafka 4.4.0."""

from collections.abc import AsyncIterator
from datetime import timedelta
from pathlib import Path
from uuid import UUID

import pytest
from tests.unit.protocols.kafka.admin_session import AdminSession, admin_session

from logmq.protocols.kafka.api import APIS
from logmq.protocols.kafka.topic_ids import topic_id

JAVA = {"client_software_name": "apache-kafka-java", "client_software_version": "4.4.0"}
MINUTE = timedelta(minutes=1)
NO_FILTERS = {"state_filters": (), "producer_id_filters": ()}


@pytest.fixture
async def client(tmp_path: Path) -> AsyncIterator[AdminSession]:
    async with admin_session(tmp_path) as session:
        await session.make("t")
        yield session


async def test_a_client_that_expects_another_broker_is_told_to_bootstrap_again(client: AdminSession) -> None:
    """It names both the cluster and the broker, or neither (KIP-1242)."""
    ours = client.context.cluster_id
    for cluster_id, node_id, error in [
        (None, -1, "none"),
        (ours, 0, "none"),
        (ours, 7, "rebootstrap_required"),
        ("other", 0, "rebootstrap_required"),
        (ours, -1, "invalid_request"),
        (None, 0, "invalid_request"),
    ]:
        response = await client.ask("api_versions", 5, cluster_id=cluster_id, node_id=node_id, **JAVA)
        assert (response.error_code.name, len(response.api_keys)) == (error, len(APIS) if error == "none" else 0)


async def test_old_clients_get_no_supported_feature_of_level_0(client: AdminSession) -> None:
    """Java clients that send version 3 fail on one. The finalized features are the same for all."""
    old, new = [await client.ask("api_versions", version, **JAVA) for version in (3, 4)]
    assert [(one.name, one.min_version, one.max_version) for one in old.supported_features] == [
        ("metadata.version", 7, 33)
    ]
    assert [one.min_version for one in new.supported_features] == [0, 7, 0, 0]
    assert [one.max_version_level for one in old.finalized_features] == [1, 33, 2, 2]


async def test_transactions_are_listed_by_a_pattern(client: AdminSession) -> None:
    """The whole id must match, and ids may have any characters (KIP-1152)."""
    everything = ["other", "pay é", "pay:1"]
    for id in everything:
        await client.ask("init_producer_id", transactional_id=id, transaction_timeout=MINUTE)
    for pattern, expected in [
        (None, everything),
        ("", everything),
        ("pay", []),
        ("pay.*", ["pay é", "pay:1"]),
        ("pay[^:].", ["pay é"]),
        (r"\D+", ["other", "pay é"]),
    ]:
        listed = await client.ask("list_transactions", 2, transactional_id_pattern=pattern, **NO_FILTERS)
        assert listed.error_code.name == "none"
        assert sorted(one.transactional_id for one in listed.transaction_states) == expected, pattern


@pytest.mark.parametrize("pattern", ["(", "([^a]?){1000}", "(a?){1000}a*"])
@pytest.mark.slow
async def test_a_wrong_or_expensive_pattern_is_refused(client: AdminSession, pattern: str) -> None:
    """Neither the time nor the memory for matching grows without bound, and no partial list is returned."""
    for id in [*("a" * size for size in range(200, 206)), "".join(map(chr, range(0x4E00, 0x4EFA)))]:
        await client.ask("init_producer_id", transactional_id=id, transaction_timeout=MINUTE)
    listed = await client.ask("list_transactions", 2, transactional_id_pattern=pattern, **NO_FILTERS)
    assert (listed.error_code.name, listed.transaction_states) == ("invalid_regular_expression", ())


async def test_offsets_of_a_transaction_name_their_topics_by_id(client: AdminSession) -> None:
    """An unknown id is an error of its own partitions only (KIP-1319)."""
    started = await client.ask("init_producer_id", transactional_id="pay", transaction_timeout=MINUTE)
    producer = {"transactional_id": "pay", "producer_id": started.producer_id, "producer_epoch": started.producer_epoch}
    ids = [topic_id(client.broker.topics.get("t")), UUID(int=77)]
    partitions = [{"partition_index": 0, "committed_offset": 5, "committed_metadata": ""}]
    topics = [{"topic_id": id, "partitions": partitions} for id in ids]
    response = await client.ask("txn_offset_commit", 6, group_id="g", topics=topics, **producer)
    outcomes = [(topic.topic_id, topic.partitions[0].error_code.name) for topic in response.topics]
    assert outcomes == [(ids[0], "none"), (ids[1], "unknown_topic_id")]
    await client.ask("end_txn", committed=True, **producer)
    fetched = await client.ask("offset_fetch", 7, group_id="g", topics=[{"name": "t", "partition_indexes": [0]}])
    assert fetched.topics[0].partitions[0].committed_offset == 5


async def test_partitions_are_added_or_verified_for_several_transactions(client: AdminSession) -> None:
    """Verifying adds nothing, and each transaction has its own outcome (KIP-890)."""
    await client.make("two", 2)
    started = await client.ask("init_producer_id", transactional_id="pay", transaction_timeout=MINUTE)
    producer = {"producer_id": started.producer_id, "producer_epoch": started.producer_epoch}
    steps = [("pay", True, [0]), ("pay", True, [0]), ("other", False, [0]), ("pay", False, [0]), ("pay", True, [0, 1])]
    transactions = [
        {"transactional_id": id, "verify_only": verify, "topics": [{"name": "two", "partitions": indexes}], **producer}
        for id, verify, indexes in steps
    ]
    response = await client.ask("add_partitions_to_txn", 5, transactions=transactions)
    assert [
        [one.partition_error_code.name for one in result.topic_results[0].results_by_partition]
        for result in response.results_by_transaction
    ] == [
        ["transaction_abortable"],
        ["transaction_abortable"],
        ["invalid_producer_id_mapping"],
        ["none"],
        ["none", "transaction_abortable"],
    ]


async def test_the_first_version_of_join_group_has_no_rebalance_timeout(client: AdminSession) -> None:
    """Such a member joins like any other."""
    protocols = [{"name": "range", "metadata": b""}]
    fields = {"session_timeout": MINUTE, "member_id": "", "protocol_type": "consumer", "protocols": protocols}
    joined = await client.ask("join_group", 0, group_id="g", **fields)
    assert (joined.error_code.name, joined.generation_id, joined.leader) == ("none", 1, joined.member_id)
