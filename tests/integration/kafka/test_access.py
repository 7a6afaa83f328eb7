"""Rules of access with Kafka's real clients, over SASL: allowed, denied, by prefix, by host, invisible, taken away."""

import subprocess
import sys
from collections.abc import Callable, Iterator
from pathlib import Path
from typing import Any

import pytest
from confluent_kafka import Consumer, KafkaError, KafkaException, Producer
from confluent_kafka.admin import (
    AclBinding,
    AclBindingFilter,
    AclOperation,
    AclPermissionType,
    AdminClient,
    NewTopic,
    ResourcePatternType,
    ResourceType,
)
from tests.integration.broker import BrokerProcess, environment
from tests.integration.kafka.clients import JARS
from tests.support.waiting import attempts

PASSWORD = "correct horse battery"


@pytest.fixture(scope="module")
def secured(tmp_path_factory: pytest.TempPathFactory) -> Iterator[BrokerProcess]:
    """A broker that asks who its clients are: root may everything, alice what rules say."""
    directory = tmp_path_factory.mktemp("secured") / "data"
    for user in (["root", "--superuser"], ["alice"]):
        command = [sys.executable, "-m", "logmq", "user", "add", *user, "--data-dir", str(directory)]
        subprocess.run(
            [*command, "--password-file", "-"], input=PASSWORD, text=True, check=True, env=environment(), timeout=30
        )
    with BrokerProcess(directory, "--sync=never", "--authentication=required") as broker:
        yield broker


def login(broker: BrokerProcess, user: str, **more: Any) -> dict[str, Any]:
    """A configuration for librdkafka."""
    return {
        "bootstrap.servers": f"127.0.0.1:{broker.port}",
        "security.protocol": "SASL_PLAINTEXT",
        "sasl.mechanism": "SCRAM-SHA-256",
        "sasl.username": user,
        "sasl.password": PASSWORD,
        "log_level": 0,
        **more,
    }


@pytest.fixture(scope="module")
def root(secured: BrokerProcess) -> AdminClient:
    return AdminClient(login(secured, "root"))


def rule(
    kind: ResourceType,
    name: str,
    operation: AclOperation,
    *,
    pattern: ResourcePatternType = ResourcePatternType.LITERAL,
    permission: AclPermissionType = AclPermissionType.ALLOW,
    host: str = "*",
) -> AclBinding:
    return AclBinding(kind, name, pattern, "User:alice", host, operation, permission)


EVERY_RULE = AclBindingFilter(
    ResourceType.ANY, None, ResourcePatternType.ANY, None, None, AclOperation.ANY, AclPermissionType.ANY
)


@pytest.fixture(autouse=True)
def allow(root: AdminClient) -> Iterator[Callable[..., None]]:
    """Adds rules, which are gone when the test is over."""

    def add(*rules: AclBinding) -> None:
        for future in root.create_acls(list(rules)).values():
            future.result(10)

    yield add
    for future in root.delete_acls([EVERY_RULE]).values():
        future.result(10)


@pytest.fixture
def made(root: AdminClient, topic_name: str) -> str:
    root.create_topics([NewTopic(topic_name, 1)])[topic_name].result(10)
    return topic_name


def produced(broker: BrokerProcess, topic: str, value: bytes = b"x") -> KafkaError | None:
    """The error with which a record of alice's is answered, None for none."""
    errors: list[KafkaError | None] = []
    producer = Producer(login(broker, "alice", **{"message.timeout.ms": 10_000}))
    producer.produce(topic, value, on_delivery=lambda error, _: errors.append(error))
    producer.flush(15)
    return errors[0]


def read_by(broker: BrokerProcess, topic: str, group: str) -> Iterator[Any]:
    """What a consumer of alice's gets, messages and errors."""
    settings = {"group.id": group, "auto.offset.reset": "earliest", "enable.auto.commit": True}
    consumer = Consumer(login(broker, "alice", **settings))
    consumer.subscribe([topic])
    try:
        for _ in attempts(20, pause_s=0):
            message = consumer.poll(0.1)
            if message is not None:
                yield message
    finally:
        consumer.close()


def first_error(messages: Iterator[Any]) -> int:
    return int(next(message.error().code() for message in messages if message.error() is not None))


def test_nothing_is_allowed_unless_a_rule_says_so(secured: BrokerProcess, made: str) -> None:
    """Neither to write, nor to read, nor to join a group; the topic is in no list."""
    error = produced(secured, made)
    assert error is not None
    assert error.code() == KafkaError.TOPIC_AUTHORIZATION_FAILED
    assert first_error(read_by(secured, made, "g")) == KafkaError.GROUP_AUTHORIZATION_FAILED
    assert made not in AdminClient(login(secured, "alice")).list_topics(timeout=10).topics


def test_rules_allow_to_write_and_read(secured: BrokerProcess, made: str, allow: Callable[..., None]) -> None:
    """With a rule for the topic, literal to write and by prefix to read, and one for the group."""
    allow(
        rule(ResourceType.TOPIC, made, AclOperation.WRITE),
        rule(ResourceType.TOPIC, made[:-1], AclOperation.READ, pattern=ResourcePatternType.PREFIXED),
        rule(ResourceType.GROUP, "app-", AclOperation.READ, pattern=ResourcePatternType.PREFIXED),
    )
    assert produced(secured, made, b"one") is None
    values = (message.value() for message in read_by(secured, made, "app-1") if message.error() is None)
    assert next(values) == b"one"
    topics = AdminClient(login(secured, "alice")).list_topics(timeout=10).topics
    assert [name for name in topics if not name.startswith("__")] == [made]


def test_a_denial_wins_and_hosts_count(secured: BrokerProcess, made: str, allow: Callable[..., None]) -> None:
    """Of the client's own address, and of no other."""
    deny = AclPermissionType.DENY
    allow(
        rule(ResourceType.TOPIC, "*", AclOperation.ALL),
        rule(ResourceType.TOPIC, made, AclOperation.WRITE, permission=deny, host="10.0.0.7"),
    )
    assert produced(secured, made) is None
    allow(rule(ResourceType.TOPIC, made, AclOperation.WRITE, permission=deny, host="127.0.0.1"))
    error = produced(secured, made)
    assert error is not None
    assert error.code() == KafkaError.TOPIC_AUTHORIZATION_FAILED


def test_a_reader_stops_with_its_right(
    secured: BrokerProcess, made: str, root: AdminClient, allow: Callable[..., None]
) -> None:
    """A consumer in the middle of a topic hears that it may not go on, and sees nothing that comes later."""
    allow(
        rule(ResourceType.TOPIC, made, AclOperation.ALL),
        rule(ResourceType.GROUP, "app", AclOperation.READ),
    )
    assert produced(secured, made, b"before") is None
    messages = read_by(secured, made, "app")
    assert next(message.value() for message in messages if message.error() is None) == b"before"
    for future in root.delete_acls([EVERY_RULE]).values():
        assert len(future.result(10)) == 2
    allow(rule(ResourceType.TOPIC, made, AclOperation.WRITE))
    assert produced(secured, made, b"after") is None
    ended = next(message for message in messages)
    assert ended.error() is not None
    assert ended.error().code() in {KafkaError.TOPIC_AUTHORIZATION_FAILED, KafkaError.GROUP_AUTHORIZATION_FAILED}


def test_rules_are_administered_by_who_may(
    secured: BrokerProcess, root: AdminClient, allow: Callable[..., None]
) -> None:
    """Described as they were created; names with wildcards in them are refused; alice may neither see nor add any."""
    wanted = rule(ResourceType.TOPIC, "orders", AclOperation.READ)
    allow(wanted)
    assert root.describe_acls(EVERY_RULE).result(10) == [wanted]
    for wrong in ("or*ders", "orders*"):
        (future,) = root.create_acls([rule(ResourceType.TOPIC, wrong, AclOperation.READ)]).values()
        with pytest.raises(KafkaException, match="contains a star"):
            future.result(10)
    alice = AdminClient(login(secured, "alice"))
    with pytest.raises(KafkaException, match="alter cluster"):
        alice.create_acls([wanted])[wanted].result(10)
    assert alice.describe_acls(EVERY_RULE).result(10) == []  # librdkafka keeps the reason to itself


@pytest.mark.filterwarnings("ignore::DeprecationWarning")  # it reads its schemas in a way that is on its way out
def test_another_client_library(secured: BrokerProcess, made: str) -> None:
    """kafka-python creates, lists and deletes a rule, which holds for its producer."""
    from kafka import KafkaAdminClient, KafkaProducer  # noqa: PLC0415
    from kafka.admin import ACL, ACLFilter, ACLOperation, ACLPermissionType, ResourcePattern  # noqa: PLC0415
    from kafka.admin import ACLResourcePatternType as PatternType  # noqa: PLC0415
    from kafka.admin import ResourceType as KafkaPythonResourceType  # noqa: PLC0415
    from kafka.errors import TopicAuthorizationFailedError  # noqa: PLC0415

    known: dict[str, Any] = {
        "bootstrap_servers": f"127.0.0.1:{secured.port}",
        "security_protocol": "SASL_PLAINTEXT",
        "sasl_mechanism": "PLAIN",
        "sasl_plain_password": PASSWORD,
    }
    admin = KafkaAdminClient(**known, sasl_plain_username="root")
    producer = KafkaProducer(**known, sasl_plain_username="alice", retries=0)
    try:
        with pytest.raises(TopicAuthorizationFailedError):
            producer.send(made, b"x").get(10)
        resource = ResourcePattern(KafkaPythonResourceType.TOPIC, made, PatternType.LITERAL)
        acl = ACL("User:alice", "*", ACLOperation.WRITE, ACLPermissionType.ALLOW, resource)
        assert admin.create_acls([acl])["failed"] == []
        assert producer.send(made, b"x").get(10).offset == 0
        wanted = ACLFilter("User:alice", None, ACLOperation.ANY, ACLPermissionType.ANY, resource)
        found, _ = admin.describe_acls(wanted)
        assert found == [acl]
        ((_, removed, _),) = admin.delete_acls([wanted])
        assert len(removed) == 1
    finally:
        producer.close(timeout=1)
        admin.close()


@pytest.mark.long
@pytest.mark.needs("java-jars")
def test_kafkas_own_tool(secured: BrokerProcess, made: str, tmp_path: Path) -> None:
    """kafka-acls adds, lists and removes a rule, which holds meanwhile."""
    properties = tmp_path / "root.properties"
    module = "org.apache.kafka.common.security.scram.ScramLoginModule"
    properties.write_text(
        "security.protocol=SASL_PLAINTEXT\nsasl.mechanism=SCRAM-SHA-256\n"
        f'sasl.jaas.config={module} required username="root" password="{PASSWORD}";\n'
    )

    def tool(*arguments: str) -> str:
        command = ["java", "-XX:TieredStopAtLevel=1", "-cp", f"{JARS}/*", "org.apache.kafka.tools.AclCommand"]
        server = ("--bootstrap-server", f"127.0.0.1:{secured.port}", "--command-config", str(properties))
        done = subprocess.run(
            [*command, *server, *arguments], capture_output=True, text=True, timeout=50, check=False
        )  # fmt: skip
        assert done.returncode == 0, done.stdout + done.stderr
        return done.stdout

    named = ("--allow-principal", "User:alice", "--operation", "Write", "--topic", made)
    tool("--add", *named)
    assert "User:alice, host=*, operation=WRITE, permissionType=ALLOW" in tool("--list", "--topic", made)
    assert produced(secured, made) is None
    tool("--remove", "--force", *named)
    assert produced(secured, made) is not None
