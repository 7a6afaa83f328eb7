"""The handlers of all Kafka APIs require exactly the rights in the table."""

import asyncio
import dataclasses
from collections.abc import AsyncIterator, Iterator
from datetime import timedelta
from pathlib import Path
from typing import Any

import msgspec
import pytest
from kio.schema.errors import ErrorCode
from tests.unit.broker.groups.classic.scene import subscription
from tests.unit.protocols.kafka.admin_session import AdminSession, admin_session
from tests.unit.protocols.kafka.kafka_session import fetch_fields
from tests.unit.protocols.kafka.rule_fields import NO_FILTER, RULE
from tests.unit.protocols.kafka.share_requests import share_fields

from logmq.config import Config
from logmq.protocols.kafka.api import APIS
from logmq.protocols.kafka.framing import Frame
from logmq.protocols.kafka.handlers.conditions import append_if_frame
from logmq.protocols.kafka.handlers.keys import look_up_key_frame, watch_keys_frame
from logmq.protocols.kafka.topic_ids import topic_id
from logmq.protocols.rights import Right
from logmq.records.records import BatchRecord, encode
from logmq.security.rule_filter import EVERY_RULE
from logmq.wire.acl import ResourceType
from logmq.wire.conditions import (
    APPEND_IF,
    AppendIfRequest,
    AppendIfResponse,
    Condition,
    ConditionalAppend,
    EndsAt,
    HasValue,
)
from logmq.wire.key_messages import (
    LOOK_UP_KEY,
    WATCH_KEYS,
    KeyRequest,
    KeyResponse,
    NewWatch,
    WatchRequest,
    WatchResponse,
)

SECOND = timedelta(seconds=1)
REFUSALS = {
    ErrorCode.topic_authorization_failed,
    ErrorCode.group_authorization_failed,
    ErrorCode.cluster_authorization_failed,
    ErrorCode.transactional_id_authorization_failed,
}
NAMES = {
    ResourceType.TOPIC: "topic:orders",
    ResourceType.GROUP: "group:billing",
    ResourceType.CLUSTER: "cluster",
    ResourceType.TRANSACTIONAL_ID: "transactional_id:pay",
}
GROUP_MEMBER = {"group_id": "billing", "member_id": "m"}
TOPIC_CONFIG = {"resource_type": 2, "resource_name": "orders"}
SET = {"name": "retention.ms", "value": "1000"}
JOIN = {
    "session_timeout": 10 * SECOND,
    "rebalance_timeout": 60 * SECOND,
    "member_id": "",
    "protocol_type": "consumer",
    "protocols": ({"name": "range", "metadata": subscription("orders")},),
}
PRODUCED = {
    "name": "orders",
    "partition_data": ({"index": 0, "records": encode([BatchRecord(0, 0, None, b"v")])},),
}
COMMITTED = {"partition_index": 0, "committed_offset": 0, "committed_leader_epoch": 0, "committed_metadata": ""}
TRANSACTION = {"transactional_id": "pay", "producer_id": 0, "producer_epoch": 0}
NAMED = {"topic_names": ("orders",), "timeout": SECOND}

UPSERTION = {"name": "bob", "mechanism": 1, "iterations": 4096, "salt": b"s" * 16, "salted_password": b"p" * 32}

NEEDS = {api.name: api.rights.required for api in APIS.values()}
REQUESTS: dict[str, dict[str, Any]] = {
    "produce": {"transactional_id": None, "acks": -1, "timeout": SECOND, "topic_data": (PRODUCED,)},
    "fetch": fetch_fields("orders", {0: 0}, wait_ms=0),
    "list_offsets": {
        "replica_id": -1,
        "isolation_level": 0,
        "timeout": SECOND,
        "topics": ({"name": "orders", "partitions": ({"partition_index": 0, "timestamp": -1},)},),
    },
    "metadata": {
        "topics": ({"name": "orders", "topic_id": None},),
        "allow_auto_topic_creation": False,
        "include_topic_authorized_operations": False,
    },
    "offset_commit": {**GROUP_MEMBER, "topics": ({"name": "orders", "partitions": (COMMITTED,)},)},
    "offset_fetch": {
        "groups": ({"group_id": "billing", "topics": ({"name": "orders", "partition_indexes": (0,)},)},),
        "require_stable": False,
    },
    "find_coordinator": {"key_type": 0, "coordinator_keys": ("billing",)},
    "join_group": {"group_id": "billing", **JOIN},
    "heartbeat": {**GROUP_MEMBER, "generation_id": 1},
    "leave_group": {"group_id": "billing", "members": ()},
    "sync_group": {**GROUP_MEMBER, "generation_id": 1, "assignments": ()},
    "describe_groups": {"groups": ("billing",), "include_authorized_operations": True},
    "list_groups": {"states_filter": (), "types_filter": ()},
    "api_versions": {"client_software_name": "x", "client_software_version": "1"},
    "create_topics": {
        "topics": (
            {"name": "orders", "num_partitions": -1, "replication_factor": -1, "assignments": (), "configs": ()},
        ),
        "timeout": SECOND,
        "validate_only": False,
    },
    "delete_topics": {"topics": ({"name": "orders", "topic_id": None},), "timeout": SECOND},
    "delete_records": {
        "topics": ({"name": "orders", "partitions": ({"partition_index": 0, "offset": 0},)},),
        "timeout": SECOND,
    },
    "add_partitions_to_txn": {
        "transactions": ({**TRANSACTION, "verify_only": False, "topics": ({"name": "orders", "partitions": (0,)},)},),
    },
    "add_offsets_to_txn": {**TRANSACTION, "group_id": "billing"},
    "end_txn": {**TRANSACTION, "committed": True},
    "write_txn_markers": {
        "markers": (
            {
                "producer_id": 0,
                "producer_epoch": 0,
                "transaction_result": False,
                "topics": ({"name": "orders", "partition_indexes": (0,)},),
                "coordinator_epoch": 0,
            },
        )
    },
    "txn_offset_commit": {
        **TRANSACTION,
        "group_id": "billing",
        "topics": ({"name": "orders", "partitions": (COMMITTED,)},),
    },
    "describe_transactions": {"transactional_ids": ("pay",)},
    "list_transactions": {"state_filters": (), "producer_id_filters": ()},
    "init_producer_id": {"transactional_id": None, "transaction_timeout": SECOND},
    "offset_for_leader_epoch": {
        "replica_id": -1,
        "topics": (
            {"topic": "orders", "partitions": ({"partition": 0, "current_leader_epoch": -1, "leader_epoch": 0},)},
        ),
    },
    "describe_user_scram_credentials": {"users": None},
    "alter_user_scram_credentials": {"deletions": (), "upsertions": (UPSERTION,)},
    "describe_acls": NO_FILTER,
    "create_acls": {"creations": (RULE,)},
    "delete_acls": {"filters": ({**NO_FILTER, "principal_filter": "User:bob"},)},
    "describe_configs": {
        "resources": ({**TOPIC_CONFIG, "configuration_keys": None},),
        "include_synonyms": False,
        "include_documentation": False,
    },
    "alter_configs": {"resources": ({**TOPIC_CONFIG, "configs": (SET,)},), "validate_only": False},
    "alter_replica_log_dirs": {
        "dirs": ({"path": "/elsewhere", "topics": ({"name": "orders", "partitions": (0,)},)},),
    },
    "describe_log_dirs": {"topics": None},
    "elect_leaders": {"election_type": 0, "topic_partitions": None, "timeout": SECOND},
    "alter_partition_reassignments": {
        "topics": ({"name": "orders", "partitions": ({"partition_index": 0, "replicas": (0,)},)},),
        "timeout": SECOND,
    },
    "list_partition_reassignments": {"topics": None, "timeout": SECOND},
    "describe_quorum": {
        "topics": ({"topic_name": "__cluster_metadata", "partitions": ({"partition_index": 0},)},),
    },
    "list_config_resources": {"resource_types": ()},
    "create_partitions": {
        "topics": ({"name": "orders", "count": 5, "assignments": None},),
        "timeout": SECOND,
        "validate_only": False,
    },
    "delete_groups": {"groups_names": ("billing",)},
    "incremental_alter_configs": {
        "resources": ({**TOPIC_CONFIG, "configs": ({**SET, "config_operation": 0},)},),
        "validate_only": False,
    },
    "offset_delete": {
        "group_id": "billing",
        "topics": ({"name": "orders", "partitions": ({"partition_index": 0},)},),
    },
    "describe_client_quotas": {"components": (), "strict": False},
    "alter_client_quotas": {
        "entries": ({"entity": ({"entity_type": "user", "entity_name": "bob"},), "ops": ()},),
        "validate_only": True,
    },
    "describe_cluster": {
        "include_cluster_authorized_operations": True,
        "endpoint_type": 1,
        "include_fenced_brokers": False,
    },
    "describe_producers": {"topics": ({"name": "orders", "partition_indexes": (0,)},)},
    "consumer_group_heartbeat": {
        "group_id": "modern",
        "member_id": "m",
        "member_epoch": 0,
        "rebalance_timeout": 60 * SECOND,
        "subscribed_topic_names": ("orders",),
        "topic_partitions": (),
    },
    "consumer_group_describe": {"group_ids": ("modern",), "include_authorized_operations": True},
    "describe_topic_partitions": {"topics": ({"name": "orders"},), "response_partition_limit": 10, "cursor": None},
    "share_group_heartbeat": {
        "group_id": "workers",
        "member_id": "m",
        "member_epoch": 0,
        "subscribed_topic_names": ("orders",),
    },
    "share_group_describe": {"group_ids": ("workers",), "include_authorized_operations": True},
    "share_fetch": {},
    "share_acknowledge": {},
    "describe_share_group_offsets": {
        "groups": ({"group_id": "workers", "topics": ({"topic_name": "orders", "partitions": (0,)},)},),
    },
    "alter_share_group_offsets": {
        "group_id": "workers",
        "topics": ({"topic_name": "orders", "partitions": ({"partition_index": 0, "start_offset": 0},)},),
    },
    "delete_share_group_offsets": {"group_id": "workers", "topics": ({"topic_name": "orders"},)},
}
"""A request of each API for something that is there."""

BY_NAME = {"txn_offset_commit": 5, "produce": 12, "fetch": 12, "offset_commit": 9, "offset_fetch": 9}
"""The last versions that name topics; later ones have their ids."""


@pytest.fixture
async def client(tmp_path: Path) -> AsyncIterator[AdminSession]:
    config = Config(data_dir=tmp_path, authentication="required", superusers=("root",))
    async with admin_session(tmp_path, config) as session:
        yield session


async def answered(client: AdminSession, name: str) -> Any:
    """Send a request in the last version that names topics; returns the response."""
    fields = REQUESTS[name]
    if name in {"share_fetch", "share_acknowledge"}:
        id = topic_id(client.broker.topics.get("orders"))
        opened = await client.ask("share_fetch", **share_fields("workers", "m", 0, id))
        return (
            opened if name == "share_fetch" else await client.ask(name, **share_fields("workers", "m", 1, id, ["0a"]))
        )
    return await client.ask(name, BY_NAME.get(name), **fields)


def codes_in(message: Any) -> Iterator[ErrorCode]:
    """All error codes in a response."""
    for each in dataclasses.fields(message):
        value = getattr(message, each.name)
        if isinstance(value, ErrorCode):
            yield value
        elif each.name == "topic_config_error_code":
            yield ErrorCode(value)
        elif isinstance(value, tuple):
            for nested in value:
                if dataclasses.is_dataclass(nested):
                    yield from codes_in(nested)


def rule_for(right: Right, name: str) -> str:
    group = "group:modern" if name.startswith("consumer_group") else NAMES[ResourceType.GROUP]
    group = "group:workers" if "share" in name else group
    resource = group if right.type is ResourceType.GROUP else NAMES[right.type]
    return f"allow alice {right.operation.name} {resource}"


def test_the_table_is_complete() -> None:
    """Each API that requires rights is tested here."""
    assert set(REQUESTS) >= {name for name, needed in NEEDS.items() if needed}


@pytest.mark.parametrize("name", [name for name in REQUESTS if NEEDS[name]])
async def test_an_api_needs_what_the_table_says(client: AdminSession, name: str) -> None:
    """Without any one of its rights it refuses; with exactly these it does not."""
    root, alice = client.as_user("root"), client.as_user("alice")
    await client.make("orders", 3)
    await answered(root, "offset_commit")
    if name == "consumer_group_describe":
        await answered(root, "consumer_group_heartbeat")
    if "share" in name:
        await answered(root, "share_group_heartbeat" if name == "share_group_describe" else "alter_share_group_offsets")
    if name == "create_topics":
        await answered(root, "delete_topics")
    rules = [rule_for(right, name) for right in NEEDS[name]]
    for missing in rules:
        others = [rule for rule in rules if rule != missing]
        await client.allow(*others)
        if missing != rule_for(Right(*NEEDS["create_topics"][1]), name):  # which keeps only the settings back
            assert REFUSALS & set(codes_in(await answered(alice, name))), missing
        await client.context.security.rules.remove([EVERY_RULE])
    await client.allow(*rules)
    assert not REFUSALS & set(codes_in(await answered(alice, name)))


@pytest.mark.parametrize("name", [name for name in REQUESTS if not NEEDS[name]])
async def test_the_others_refuse_nobody(client: AdminSession, name: str) -> None:
    """They answer, without anything that the client may not describe."""
    await client.make("orders")
    await answered(client.as_user("root"), "offset_commit")
    response = await answered(client.as_user("alice"), name)
    assert not REFUSALS & set(codes_in(response))
    if name == "list_groups":
        assert response.groups == ()
    if name == "describe_cluster":
        assert response.cluster_authorized_operations == 0


async def test_lists_leave_out_what_may_not_be_known(client: AdminSession) -> None:
    """Topics and groups that the client may not describe are in no list."""
    for topic in ("orders", "secret"):
        await client.make(topic)
    root, alice = client.as_user("root"), client.as_user("alice")
    for group in ("billing", "hidden"):
        fields: dict[str, Any] = {**REQUESTS["offset_commit"], "group_id": group, "member_id": ""}
        secret = ({"name": "secret", "partitions": (COMMITTED,)},)
        await root.ask("offset_commit", 9, **{**fields, "generation_id_or_member_epoch": -1, "topics": secret})
    await client.allow("allow alice write topic:ord*", "allow alice describe group:billing")
    assert [
        topic.name for topic in (await alice.ask("metadata", **{**REQUESTS["metadata"], "topics": None})).topics
    ] == ["orders"]
    described = await alice.ask("describe_topic_partitions", **{**REQUESTS["describe_topic_partitions"], "topics": ()})
    assert [topic.name for topic in described.topics] == ["orders"]
    assert [group.group_id for group in (await answered(alice, "list_groups")).groups] == ["billing"]
    every_topic: dict[str, Any] = {"groups": ({"group_id": "billing", "topics": None},), "require_stable": False}
    assert (await alice.ask("offset_fetch", 9, **every_topic)).groups[0].topics == ()
    assert len((await root.ask("offset_fetch", 9, **every_topic)).groups[0].topics) == 1
    await client.allow("allow alice describe cluster")
    assert len((await answered(alice, "list_groups")).groups) == 2


async def test_a_topics_id_does_not_tell_its_name(client: AdminSession) -> None:
    """A client that may not describe a topic does not learn its name from its id; one that may is refused by name."""
    await client.make("secret")
    alice = client.as_user("alice")
    wanted = {"name": None, "topic_id": topic_id(client.broker.topics.get("secret"))}
    for requested in (wanted, wanted | {"name": ""}):
        (found,) = (await alice.ask("metadata", **{**REQUESTS["metadata"], "topics": (requested,)})).topics
        assert (found.error_code, found.name) == (ErrorCode.topic_authorization_failed, None)
    (refused,) = (await alice.ask("delete_topics", topics=(wanted,), timeout=SECOND)).responses
    assert (refused.error_code, refused.name) == (ErrorCode.topic_authorization_failed, None)
    await client.allow("allow alice read topic:secret")
    (refused,) = (await alice.ask("delete_topics", topics=(wanted,), timeout=SECOND)).responses
    assert (refused.error_code, refused.name) == (ErrorCode.topic_authorization_failed, "secret")


async def test_topics_are_made_by_who_may_make_them(client: AdminSession) -> None:
    """Whether the topic is requested or written to: the right to write is not enough to create it."""
    alice = client.as_user("alice")
    await client.allow("allow alice write topic:*")
    new = ({"name": "new", "topic_id": None},)
    asked: dict[str, Any] = {**REQUESTS["metadata"], "topics": new, "allow_auto_topic_creation": True}
    (found,) = (await alice.ask("metadata", **asked)).topics
    assert found.error_code is ErrorCode.topic_authorization_failed
    response = await answered(alice, "produce")
    assert next(codes_in(response)) is ErrorCode.unknown_topic_or_partition
    assert [topic.name for topic in client.broker.topics if not topic.internal] == []
    await client.allow("allow alice create topic:new")
    (found,) = (await alice.ask("metadata", **asked)).topics
    assert found.error_code is ErrorCode.none


async def test_authorized_operations_are_told(client: AdminSession) -> None:
    """As bits at Kafka's numbers, for topics, groups and the cluster (KIP-430); unknown if the client does not ask."""
    await client.make("orders")
    await answered(client.as_user("root"), "offset_commit")
    alice = client.as_user("alice")
    await client.allow("allow alice read topic:orders", "allow alice read group:billing", "allow alice all cluster")
    asked: dict[str, Any] = {**REQUESTS["metadata"], "include_topic_authorized_operations": True}
    (topic,) = (await alice.ask("metadata", **asked)).topics
    assert topic.topic_authorized_operations == 1 << 3 | 1 << 8
    (topic,) = (await answered(alice, "metadata")).topics
    assert topic.topic_authorized_operations == -(2**31)
    both = {**asked, "include_cluster_authorized_operations": True}
    assert (await alice.ask("metadata", 9, **both)).cluster_authorized_operations == 0b1111110100000
    (group,) = (await answered(alice, "describe_groups")).groups
    assert group.authorized_operations == 1 << 3 | 1 << 8
    assert (await answered(alice, "describe_cluster")).cluster_authorized_operations == 0b1111110100000


async def test_idempotent_producers_need_a_topic_to_write_to(client: AdminSession) -> None:
    """Or the right for the cluster. With a transactional id, they need the right to that (KIP-679)."""
    alice = client.as_user("alice")
    asked: dict[str, Any] = {"transactional_id": "pay", "transaction_timeout": SECOND}
    await client.allow("allow alice write topic:orders")
    assert (await answered(alice, "init_producer_id")).error_code is ErrorCode.none
    assert (await alice.ask("init_producer_id", **asked)).error_code is ErrorCode.transactional_id_authorization_failed
    await client.allow("allow alice write transactional_id:pay")
    assert (await alice.ask("init_producer_id", **asked)).error_code is ErrorCode.none


async def test_a_pattern_tells_nothing_of_hidden_topics(client: AdminSession) -> None:
    """A member that subscribes to all topics is assigned only those that it may describe."""
    for topic in ("orders", "secret"):
        await client.make(topic)
    await client.allow("allow alice read topic:orders", "allow alice read group:modern")
    fields: dict[str, Any] = {
        **REQUESTS["consumer_group_heartbeat"],
        "subscribed_topic_names": (),
        "subscribed_topic_regex": ".*",
    }
    answer = await client.as_user("alice").ask("consumer_group_heartbeat", **fields)
    ids = [topic.topic_id for topic in answer.assignment.topic_partitions]
    assert ids == [topic_id(client.broker.topics.get("orders"))]


async def test_a_waiting_fetch_gives_nothing_more_once_the_right_is_gone(client: AdminSession) -> None:
    """Records that are stored after the right was revoked are not sent to a Fetch that was waiting."""
    await client.make("orders")
    alice = client.as_user("alice")
    await client.allow("allow alice read topic:orders")
    waiting = asyncio.ensure_future(alice.ask("fetch", 12, **fetch_fields("orders", {0: 0}, wait_ms=30_000)))
    await asyncio.sleep(0.01)
    await client.context.security.rules.remove([EVERY_RULE])
    await client.put("orders", 3)
    response = await asyncio.wait_for(waiting, 30)
    (partition,) = response.responses[0].partitions
    assert partition.error_code is ErrorCode.topic_authorization_failed
    assert not partition.records


async def test_a_key_lookup_needs_the_right_to_read(client: AdminSession) -> None:
    async def is_declined() -> bool:
        frame = Frame(LOOK_UP_KEY, 0, 1, "", msgspec.msgpack.encode(KeyRequest("orders", b"key")), 0)
        response = await look_up_key_frame(frame, client.as_user("alice").context)
        return msgspec.msgpack.decode(response[8:], type=KeyResponse).is_declined

    creation = REQUESTS["create_topics"]
    topic = {**creation["topics"][0], "configs": ({"name": "cleanup.policy", "value": "compact"},)}
    await client.as_user("root").ask("create_topics", **{**creation, "topics": (topic,)})
    await client.allow("allow alice DESCRIBE topic:orders")
    assert await is_declined()
    await client.allow("allow alice READ topic:orders")
    assert not await is_declined()


async def test_a_condition_on_a_key_needs_the_right_to_read(client: AdminSession) -> None:
    """Its outcome would tell a user who may only write whether the key exists."""

    async def error_of(condition: Condition) -> str | None:
        append = ConditionalAppend("orders", 0, condition, encode([BatchRecord(0, 0, b"key", b"value")]))
        frame = Frame(APPEND_IF, 0, 1, "", msgspec.msgpack.encode(AppendIfRequest([append])), 0)
        response = await append_if_frame(frame, client.as_user("alice").context)
        (outcome,) = msgspec.msgpack.decode(response[8:], type=AppendIfResponse).outcomes
        return outcome.error and outcome.error.kinds[0]

    await client.make("orders")
    assert await error_of(EndsAt(0)) == "TopicNotAuthorized"
    await client.allow("allow alice WRITE topic:orders")
    assert await error_of(HasValue(b"key", expected=False)) == "TopicNotAuthorized"
    assert await error_of(EndsAt(0)) is None
    await client.allow("allow alice READ topic:orders")
    assert await error_of(HasValue(b"key", expected=False)) == "Conflict"


async def test_watching_a_key_needs_the_right_to_read_until_its_record_is_sent(client: AdminSession) -> None:
    context = client.as_user("alice").context

    async def watch(*opened: NewWatch) -> WatchResponse:
        frame = Frame(WATCH_KEYS, 0, 1, "", msgspec.msgpack.encode(WatchRequest(list(opened), [], 30_000)), 0)
        return msgspec.msgpack.decode((await watch_keys_frame(frame, context))[8:], type=WatchResponse)

    await client.as_user("root").ask("create_topics", **REQUESTS["create_topics"])
    await client.allow("allow alice DESCRIBE topic:orders")
    assert await watch(NewWatch(1, "orders", b"key")) == WatchResponse([], [1])

    await client.allow("allow alice READ topic:orders")
    assert [news.id for news in (await watch(NewWatch(2, "orders", b"key"))).news] == [2]
    context.shared.key_watchers[context].open(3, "orders", b"key")
    await context.security.rules.remove([EVERY_RULE])
    assert await watch() == WatchResponse([], [3])
    context.shared.key_watchers[context].close_all()
