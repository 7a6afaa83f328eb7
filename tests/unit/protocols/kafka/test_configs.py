"""Settings as Kafka's admin clients see and change them."""

from collections.abc import AsyncIterator
from datetime import timedelta
from pathlib import Path
from typing import Any

import pytest
from kio.schema.errors import ErrorCode
from tests.unit.protocols.kafka.admin_session import AdminSession, admin_session

from logmq.broker.groups.consumer.groups import ConsumerGroups
from logmq.config import TOPIC_SETTINGS, Config
from logmq.config.ignored_settings import IGNORED_SETTINGS
from logmq.limits import ADMIN_ITEMS_MAX
from logmq.protocols.kafka.configs import BROKER_CONFIGS, TOPIC_CONFIGS, describe_broker
from logmq.storage.engine import Node

TOPIC, BROKER, LOGGER, GROUP = 2, 4, 8, 32
SET, DELETE, APPEND, SUBTRACT = range(4)

KAFKA_4_TOPIC_CONFIGS = {
    "cleanup.policy",
    "compression.gzip.level",
    "compression.lz4.level",
    "compression.type",
    "compression.zstd.level",
    "delete.retention.ms",
    "errors.deadletterqueue.group.enable",
    "file.delete.delay.ms",
    "flush.messages",
    "flush.ms",
    "follower.replication.throttled.replicas",
    "index.interval.bytes",
    "leader.replication.throttled.replicas",
    "local.retention.bytes",
    "local.retention.ms",
    "max.compaction.lag.ms",
    "max.decompressed.message.bytes",
    "max.message.bytes",
    "message.timestamp.after.max.ms",
    "message.timestamp.before.max.ms",
    "message.timestamp.type",
    "min.cleanable.dirty.ratio",
    "min.compaction.lag.ms",
    "min.insync.replicas",
    "preallocate",
    "remote.copy.lag.bytes",
    "remote.copy.lag.ms",
    "remote.log.copy.disable",
    "remote.log.delete.on.disable",
    "remote.storage.enable",
    "retention.bytes",
    "retention.ms",
    "segment.bytes",
    "segment.index.bytes",
    "segment.jitter.ms",
    "segment.ms",
    "unclean.leader.election.enable",
}


@pytest.fixture
async def client(tmp_path: Path) -> AsyncIterator[AdminSession]:
    async with admin_session(tmp_path) as session:
        yield session


async def describe(client: AdminSession, kind: int, name: str, keys: Any = None, **options: bool) -> Any:
    resource = {"resource_type": kind, "resource_name": name, "configuration_keys": keys}
    options = {"include_synonyms": False, "include_documentation": False} | options
    (result,) = (await client.ask("describe_configs", resources=(resource,), **options)).results
    assert (result.resource_type, result.resource_name) == (kind, name)
    return result


async def values(client: AdminSession, name: str, *keys: str) -> list[tuple[str, int]]:
    found = (await describe(client, TOPIC, name, keys)).configs
    by_name = {config.name: (config.value, config.config_source) for config in found}
    return [by_name[key] for key in keys]


async def replace(client: AdminSession, name: str, kind: int = TOPIC, only: bool = False, **texts: str) -> ErrorCode:
    configs = [{"name": key.replace("_", "."), "value": value} for key, value in texts.items()]
    resource = {"resource_type": kind, "resource_name": name, "configs": configs}
    response = await client.ask("alter_configs", resources=(resource,), validate_only=only)
    code: ErrorCode = response.responses[0].error_code
    return code


async def change(
    client: AdminSession, *changes: tuple[str, int, str | None], name: str = "t", only: bool = False, kind: int = TOPIC
) -> ErrorCode:
    configs = [{"name": key, "config_operation": operation, "value": value} for key, operation, value in changes]
    resource = {"resource_type": kind, "resource_name": name, "configs": configs}
    response = await client.ask("incremental_alter_configs", resources=(resource,), validate_only=only)
    code: ErrorCode = response.responses[0].error_code
    return code


# -- describing --------------------------------------------------------------------------------------------------------


def test_every_setting_that_kafka_4_has_is_there() -> None:
    """Exactly these and three of ours, which are all that topics have."""
    assert set(TOPIC_CONFIGS) == KAFKA_4_TOPIC_CONFIGS | {"key.hash", "key.encoding", "purpose", "value.encoding"}
    assert {*TOPIC_SETTINGS, *IGNORED_SETTINGS} == set(TOPIC_CONFIGS)
    for config in TOPIC_CONFIGS.values():
        assert config.broker_name is None or config.broker_name in BROKER_CONFIGS, config.name


async def test_a_value_has_the_source_that_it_comes_from(tmp_path: Path) -> None:
    """The topic's own value, else the broker's if it was set, else the default. No limit is -1."""
    async with admin_session(tmp_path, Config(data_dir=tmp_path, segment_size_bytes=1 << 20)) as client:
        await client.make("t", retention_ms="7d", min_insync_replicas="2")
        names = ("retention.ms", "min.insync.replicas", "segment.bytes", "retention.bytes", "flush.ms")
        assert await values(client, "t", *names) == [
            ("604800000", 1),
            ("2", 1),
            ("1048576", 4),
            ("-1", 5),
            (str(2**63 - 1), 5),
        ]


async def test_synonyms_and_documentation_come_when_asked_for(client: AdminSession) -> None:
    """Synonyms are the value and its fallbacks, nearest first, with the names that they have at each level."""
    await client.make("t", retention_ms="5")
    bare = (await describe(client, TOPIC, "t", ("retention.ms",))).configs[0]
    assert (bare.synonyms, bare.documentation) == ((), None)
    full = (
        await describe(client, TOPIC, "t", ("retention.ms",), include_synonyms=True, include_documentation=True)
    ).configs[0]
    assert [(one.name, one.value, one.source) for one in full.synonyms] == [
        ("retention.ms", "5", 1),
        ("log.retention.ms", "-1", 5),
    ]
    assert "segments" in full.documentation
    assert (full.config_type, full.read_only, full.is_sensitive) == (5, False, False)


async def test_types_are_kafkas(client: AdminSession) -> None:
    """Clients parse values by their types."""
    await client.make("t")
    types = {config.name: config.config_type for config in (await describe(client, TOPIC, "t")).configs}
    assert {types["cleanup.policy"], types["leader.replication.throttled.replicas"]} == {7}
    assert (types["preallocate"], types["min.cleanable.dirty.ratio"], types["max.message.bytes"]) == (1, 6, 3)
    assert (types["compression.type"], types["retention.bytes"]) == (2, 5)


async def test_the_brokers_settings_are_read_only(client: AdminSession) -> None:
    """Broker 0 has its effective values under Kafka's names, the default for all brokers is empty, and others are
    unknown."""
    await client.make("t")
    shown = {config.name: config for config in (await describe(client, BROKER, "0")).configs}
    assert set(shown) == set(BROKER_CONFIGS) and all(config.read_only for config in shown.values())
    assert (shown["num.partitions"].value, shown["auto.create.topics.enable"].value) == ("1", "true")
    assert shown["log.dirs"].value == str(client.context.config.data_dir)
    everyone = await describe(client, BROKER, "")
    assert (everyone.error_code, everyone.configs) == (ErrorCode.none, ())
    assert (await describe(client, BROKER, "1")).error_code is ErrorCode.invalid_request
    assert await replace(client, "0", BROKER, num_partitions="3") is ErrorCode.invalid_request
    assert await change(client, ("num.partitions", SET, "3"), name="0", kind=BROKER) is ErrorCode.invalid_request


def test_each_broker_has_an_id_of_its_own() -> None:
    """In a cluster it is the id in Metadata, so that clients can distinguish the brokers."""
    shown = describe_broker(Config(), Node(7, "localhost", 9092), ["broker.id", "node.id", "num.partitions"])
    assert {each["name"]: each["value"] for each in shown} == {
        "broker.id": "7", "node.id": "7", "num.partitions": "1"
    }  # fmt: skip


def test_the_listeners_are_where_the_client_is() -> None:
    """Once for each security protocol that it may use there."""

    def listeners(**settings: Any) -> str:
        (shown,) = describe_broker(Config(**settings), Node(0, "::1", 9092), ["advertised.listeners"])
        return str(shown["value"])

    assert listeners() == "PLAINTEXT://[::1]:9092"
    assert listeners(tls="on", authentication="required") == "SASL_PLAINTEXT://[::1]:9092,SASL_SSL://[::1]:9092"
    assert listeners(tls="require") == "SSL://[::1]:9092"


async def test_groups_have_settings(tmp_path: Path) -> None:
    """They can be set before the group exists, are in force at its members' next heartbeat, and survive a restart."""
    name = "consumer.session.timeout.ms"
    async with admin_session(tmp_path) as client:
        usual = await describe(client, GROUP, "billing", (name,))
        assert [(one.value, one.config_source) for one in usual.configs] == [("45000", 5)]
        assert await change(client, (name, SET, "60000"), name="billing", kind=GROUP, only=True) is ErrorCode.none
        assert client.broker.groups.settings.names() == []
        assert await change(client, (name, SET, "60000"), name="billing", kind=GROUP) is ErrorCode.none
    async with admin_session(tmp_path) as client:
        own = await describe(client, GROUP, "billing", (name,))
        assert [(one.value, one.config_source) for one in own.configs] == [("60000", 8)]
        beat: dict[str, Any] = {"group_id": "billing", "member_id": "m", "member_epoch": 0, "topic_partitions": ()}
        topics: dict[str, Any] = {"subscribed_topic_names": ("t",), "rebalance_timeout": timedelta(seconds=30)}
        await client.ask("consumer_group_heartbeat", **beat, **topics)
        group = client.broker.groups.of("billing").groups_of(ConsumerGroups).groups["billing"]
        assert group is not None and group.members["m"].session_deadline_ms == client.clock.ms + 60_000
        assert await change(client, (name, DELETE, None), name="billing", kind=GROUP) is ErrorCode.none
        assert client.broker.groups.settings.names() == []


@pytest.mark.parametrize(
    ("changes", "code"),
    [
        ([("consumer.session.timeout.ms", SET, "soon")], ErrorCode.invalid_config),
        ([("consumer.session.timeout.ms", SET, None)], ErrorCode.invalid_config),
        ([("consumer.session.timeout.ms", APPEND, "1")], ErrorCode.invalid_config),
        ([("retention.ms", SET, "1")], ErrorCode.invalid_config),
    ],
)
async def test_a_group_refuses_what_it_does_not_have(
    client: AdminSession, changes: list[tuple[str, int, str | None]], code: ErrorCode
) -> None:
    """With Kafka's code."""
    assert await change(client, *changes, name="billing", kind=GROUP) is code


async def test_the_broker_has_defaults_for_share_groups(tmp_path: Path) -> None:
    """They have Kafka's names, and apply to every group that has no value of its own."""
    names = "share.delivery.count.limit", "share.record.lock.duration.ms"
    async with admin_session(tmp_path, Config(data_dir=tmp_path, share_record_lock_duration_ms=2000)) as client:
        of_broker = await describe(client, BROKER, "0", tuple([f"group.{name}" for name in names]))
        of_group = await describe(client, GROUP, "g", names)
        for found in (of_broker, of_group):
            assert {(one.value, one.config_source) for one in found.configs} == {("5", 5), ("2000", 4)}
        assert await change(client, (names[1], SET, "9000"), name="own", kind=GROUP) is ErrorCode.none
        assert [client.broker.queues.settings_of(group).lock_ms for group in ("g", "own")] == [2000, 9000]


async def test_resetting_a_setting_of_the_broker_is_no_error(client: AdminSession) -> None:
    """kafka-reassign-partitions --verify takes limits away that it may have set."""
    throttle = ("leader.replication.throttled.rate", DELETE, None)
    assert await change(client, throttle, name="0", kind=BROKER) is ErrorCode.none
    assert await change(client, throttle, name="1", kind=BROKER) is ErrorCode.invalid_request


async def test_what_has_no_settings_is_said_by_code(client: AdminSession) -> None:
    """Unknown topics, invalid names, and resource types that have no settings here."""
    assert (await describe(client, TOPIC, "t")).error_code is ErrorCode.unknown_topic_or_partition
    assert (await describe(client, TOPIC, "a b")).error_code is ErrorCode.invalid_topic_exception
    assert (await describe(client, LOGGER, "0")).error_code is ErrorCode.invalid_request
    assert await replace(client, "t") is ErrorCode.unknown_topic_or_partition
    assert await change(client, name="0", kind=LOGGER) is ErrorCode.invalid_request


# -- altering ----------------------------------------------------------------------------------------------------------


async def test_replacing_leaves_nothing_of_what_was_set(tmp_path: Path) -> None:
    """AlterConfigs sets the named settings, and all others follow the broker, also after a restart."""
    async with admin_session(tmp_path) as client:
        await client.make("t", retention_ms="5", preallocate="true")
        assert await replace(client, "t", segment_bytes="2048", only=True) is ErrorCode.none
        assert client.broker.topics.get("t").settings.retention_ms == 5
        assert await replace(client, "t", segment_bytes="2048", flush_ms="9") is ErrorCode.none
    async with admin_session(tmp_path) as client:
        assert client.broker.topics.get("t").overrides == {"segment.bytes": 2048, "flush.ms": "9"}
        assert client.broker.topics.get("t").settings.segment_size_bytes == 2048
        assert await replace(client, "t") is ErrorCode.none
        assert client.broker.topics.get("t").overrides == {}


async def test_single_settings_are_set_and_taken_away(client: AdminSession) -> None:
    """IncrementalAlterConfigs changes only the named settings, which take effect at once."""
    await client.make("t", retention_ms="5", max_message_bytes="100")
    done = await change(client, ("retention.ms", DELETE, None), ("message.timestamp.type", SET, "LogAppendTime"))
    assert done is ErrorCode.none
    settings = client.broker.topics.get("t").settings
    assert (settings.retention_ms, settings.message_size_max_bytes) == (None, 100)
    assert settings.message_timestamp_type == "LogAppendTime"
    assert await change(client, ("flush.ms", SET, "1"), only=True) is ErrorCode.none
    assert "flush.ms" not in client.broker.topics.get("t").overrides


async def test_lists_grow_and_shrink(client: AdminSession) -> None:
    """Starting from the effective value, with each word once."""
    await client.make("t")

    async def after(operation: int, value: str) -> tuple[ErrorCode, str]:
        code = await change(client, ("cleanup.policy", operation, value))
        return code, client.broker.topics.get("t").settings.cleanup_policy

    assert await after(APPEND, "compact") == (ErrorCode.none, "delete,compact")
    assert await after(APPEND, "compact") == (ErrorCode.none, "delete,compact")
    assert await after(SUBTRACT, "delete") == (ErrorCode.none, "compact")
    assert await after(SUBTRACT, "compact") == (ErrorCode.none, "")
    assert await after(APPEND, "forget") == (ErrorCode.invalid_config, "")


@pytest.mark.parametrize(
    ("changes", "code"),
    [
        ([("colour", SET, "red")], ErrorCode.invalid_config),
        ([("colour", DELETE, None)], ErrorCode.invalid_config),
        ([("retention.ms", SET, "soon")], ErrorCode.invalid_config),
        ([("retention.ms", SET, None)], ErrorCode.invalid_config),
        ([("retention.ms", APPEND, "1")], ErrorCode.invalid_config),
        ([("retention.ms", 9, "1")], ErrorCode.invalid_request),
        ([("retention.ms", SET, "1"), ("retention.ms", SET, "2")], ErrorCode.invalid_request),
        ([("segment.bytes", SET, "2048"), ("retention.ms", SET, "soon")], ErrorCode.invalid_config),
    ],
)
async def test_a_change_that_cannot_be_changes_nothing(
    client: AdminSession, changes: list[tuple[str, int, str | None]], code: ErrorCode
) -> None:
    """It is refused with Kafka's code, and no setting in the request changes."""
    await client.make("t", retention_ms="5")
    assert await change(client, *changes) is code
    assert client.broker.topics.get("t").overrides == {"retention.ms": 5}


async def test_the_brokers_own_topics_cannot_be_changed(client: AdminSession) -> None:
    """Their retention could delete committed offsets."""
    assert await change(client, ("retention.ms", SET, "1"), name="__consumer_offsets") is (
        ErrorCode.invalid_topic_exception
    )
    assert await replace(client, "__consumer_offsets", retention_ms="1") is ErrorCode.invalid_topic_exception


async def test_a_resource_given_twice_is_refused(client: AdminSession) -> None:
    """It is unclear which of the two was meant."""
    await client.make("t")
    resource = {"resource_type": TOPIC, "resource_name": "t", "configs": ({"name": "flush.ms", "value": "1"},)}
    response = await client.ask("alter_configs", resources=(resource, resource), validate_only=False)
    assert {one.error_code for one in response.responses} == {ErrorCode.invalid_request}
    assert client.broker.topics.get("t").overrides == {}


async def test_a_request_names_so_many_resources_at_most(client: AdminSession) -> None:
    """The rest are refused with an error each, so that a small request cannot cause a response of gigabytes."""
    await client.make("t")
    resource = {"resource_type": TOPIC, "resource_name": "t", "configuration_keys": ("retention.ms",)}
    response = await client.ask(
        "describe_configs",
        resources=(resource,) * (ADMIN_ITEMS_MAX + 2),
        include_synonyms=False,
        include_documentation=False,
    )
    codes = [result.error_code for result in response.results]
    assert codes == [ErrorCode.none] * ADMIN_ITEMS_MAX + [ErrorCode.invalid_request] * 2
