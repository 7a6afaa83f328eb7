"""Every protocol writes changes and refusals to the audit log, but never a password."""

import asyncio
import logging
import re
from base64 import b64encode
from collections.abc import Callable
from dataclasses import replace
from datetime import timedelta
from pathlib import Path
from typing import Any, cast

import pytest
from scramp import ScramClient
from starlette.websockets import WebSocket
from tests.support.security import required_security
from tests.support.waiting import eventually
from tests.unit.protocols.http.http_session import http_stage
from tests.unit.protocols.kafka.admin_session import AdminSession, admin_session
from tests.unit.protocols.kafka.kafka_session import batch, produce_fields
from tests.unit.protocols.text_broker import add_topic
from tests.unit.protocols.text_session import connect

from logmq.config import Config
from logmq.model import Format, TopicPartition
from logmq.protocols.http.live.socket_producer import SocketProducer
from logmq.protocols.http.routes import API_ROUTES
from logmq.protocols.ingest import ClientOrigin, open_topic
from logmq.protocols.kafka.api import APIS
from logmq.protocols.kafka.sasl import Sasl
from logmq.wire.login_method import Method
from logmq.wire.principals import Principal

PASSWORD = "correct horse battery"


@pytest.fixture(autouse=True)
def audited(caplog: pytest.LogCaptureFixture) -> None:
    caplog.set_level(logging.INFO, "logmq.audit")


def lines(caplog: pytest.LogCaptureFixture) -> list[tuple[Any, ...]]:
    """The action, outcome, principal, protocol and target of each line."""
    names = ("outcome", "principal", "protocol", "target")
    return [(each.getMessage(), *(vars(each).get(name) for name in names)) for each in caplog.records]


async def test_http_requests_are_audited(tmp_path: Path, caplog: pytest.LogCaptureFixture) -> None:
    """Changes are logged with their targets, refusals with their reasons; other failures are not changes."""
    async with http_stage(tmp_path, authentication="required", superusers=("alice",)) as http:
        for name in ("alice", "bob"):
            await http.context.security.users.add(name, PASSWORD)
        alice: dict[str, Any] = {"auth": ("alice", PASSWORD)}
        bob: dict[str, Any] = {"auth": ("bob", PASSWORD)}
        await http.client.post("/topics", json={"name": "t"}, **alice)
        await http.client.post("/topics", json={"name": "t"}, **alice)
        await http.client.get("/topics", **alice)
        await http.client.delete("/topics/t", **bob)
        await http.client.delete("/topics/t", **alice)
        await http.client.post("/users", json={"user": "carol", "password": PASSWORD}, **alice)
        made = await http.client.post("/tokens", json={"user": "bob", "name": "x"}, **bob)
        await http.client.get("/topics", auth=("bob", "wrong-password"))
    assert lines(caplog) == [
        ("topic.create", "done", "User:alice", "http", "t"),
        ("topic.delete", "refused", "User:bob", "http", "t"),
        ("topic.delete", "done", "User:alice", "http", "t"),
        ("user.create", "done", "User:alice", "http", "carol"),
        ("token.create", "done", "User:bob", "http", "bob/x"),
        ("login", "refused", "User:bob", "http", None),
    ]
    shown = "".join([str(vars(record)) for record in caplog.records])
    assert not [secret for secret in (PASSWORD, "wrong-password", made.json()["token"]) if secret in shown]


async def test_kafka_requests_are_audited(tmp_path: Path, caplog: pytest.LogCaptureFixture) -> None:
    """Changes are logged item by item, without those that failed or were only validated."""
    async with admin_session(tmp_path) as client:
        topic = {"name": "t", "num_partitions": 1, "replication_factor": 1, "assignments": (), "configs": ()}
        given: dict[str, Any] = {"topics": (topic, {**topic, "name": "?"}), "timeout": timedelta(1)}
        await client.ask("create_topics", **given, validate_only=True)
        await client.ask("create_topics", **given, validate_only=False)
        entity = {"entity_type": "user", "entity_name": "alice"}
        op = {"key": "producer_byte_rate", "value": 1.0, "remove": False}
        await client.ask("alter_client_quotas", entries=({"entity": (entity,), "ops": (op,)},), validate_only=False)
    assert lines(caplog) == [
        ("topic.create", "done", "User:ANONYMOUS", "kafka", "t"),
        ("quota.alter", "done", "User:ANONYMOUS", "kafka", "alice"),
    ]


async def test_kafka_changes_by_partition(tmp_path: Path, caplog: pytest.LogCaptureFixture) -> None:
    """These APIs report errors only for partitions. A request that was refused in all of them has changed nothing."""
    config = Config(data_dir=tmp_path, authentication="required", superusers=("root",))
    topics = ({"name": "t", "partitions": ({"partition_index": 0, "offset": 1},), "partition_indexes": (0,)},)
    marker = {"producer_id": 7, "producer_epoch": 0, "transaction_result": False, "coordinator_epoch": 0}
    async with admin_session(tmp_path, config) as client:
        await client.make("t")
        await client.put("t", 2)
        await client.broker.commit_offsets("g", {TopicPartition("t", 0): 1})
        await client.allow("allow User:eve delete group:g")
        for user in ("eve", "root"):
            await client.as_user(user).ask("delete_records", topics=topics, timeout=timedelta(1))
            await client.as_user(user).ask("offset_delete", group_id="g", topics=topics)
            await client.as_user(user).ask("write_txn_markers", markers=({**marker, "topics": topics},))
    assert lines(caplog) == [
        ("delete_records", "refused", "User:eve", "kafka", None),
        ("offset_delete", "refused", "User:eve", "kafka", None),
        ("write_txn_markers", "refused", "User:eve", "kafka", None),
        ("records.delete", "done", "User:root", "kafka", "t"),
        ("offsets.delete", "done", "User:root", "kafka", "g"),
        ("transaction.end", "done", "User:root", "kafka", "7"),
    ]


async def test_kafka_refusals_count_once(tmp_path: Path, caplog: pytest.LogCaptureFixture) -> None:
    """Whatever the response calls the field, and in however many places a version could have it."""
    async with admin_session(tmp_path, Config(data_dir=tmp_path, authentication="required")) as client:
        eve, topics = client.as_user("eve"), ({"name": "t", "partitions": (0,)},)
        fields = {"transactional_id": "x", "producer_id": 7, "producer_epoch": 0, "topics": topics}
        await eve.ask("add_partitions_to_txn", 3, **{f"v3_and_below_{name}": value for name, value in fields.items()})
        await eve.ask("find_coordinator", 3, key="g", key_type=0)
        counted = client.broker.metrics.kafka
        assert [sum(counted[name].errors.values()) for name in ("AddPartitionsToTxn", "FindCoordinator")] == [1, 1]
    assert [line[:2] for line in lines(caplog)] == [
        ("add_partitions_to_txn", "refused"),
        ("find_coordinator", "refused"),
    ]


async def test_kafka_settings(tmp_path: Path, caplog: pytest.LogCaptureFixture) -> None:
    """A group is not taken for the topic of the same name, and the broker's settings never change."""
    changes = {2: ("x", "retention.ms", 0), 32: ("x", "consumer.session.timeout.ms", 0), 4: ("", "log.dirs", 1)}
    resources = [
        {
            "resource_type": kind,
            "resource_name": name,
            "configs": ({"name": key, "config_operation": how, "value": "50000"},),
        }
        for kind, (name, key, how) in changes.items()
    ]
    async with admin_session(tmp_path) as client:
        await client.make("x")
        await client.ask("incremental_alter_configs", resources=resources, validate_only=False)
    assert [(line[0], line[4]) for line in lines(caplog)] == [("topic.alter", "x"), ("group.alter", "x")]


async def test_overrides_of_limits(tmp_path: Path, caplog: pytest.LogCaptureFixture) -> None:
    async with http_stage(tmp_path, authentication="off") as http:
        assert (await http.client.put("/groups/shop/limits/crm", json={})).is_client_error
        await http.client.put("/groups/shop/limits/crm", json={"rate": 2})
        await http.client.delete("/groups/shop/limits/crm")
    assert [(line[0], line[4]) for line in lines(caplog) if line[1] == "done"] == [
        ("limit.override", 'shop/crm {"rate":2.0}'),
        ("limit.clear", "shop/crm"),
    ]


async def test_access_rules(tmp_path: Path, caplog: pytest.LogCaptureFixture) -> None:
    """The log says which rules were changed, whatever the protocol."""
    fields: dict[str, Any] = {"permission": "allow", "principal": "User:eve", "resource_type": "topic"}
    rules = [{**fields, "operation": name, "resource_name": "t"} for name in ("read", "write")]
    config = Config(data_dir=tmp_path / "kafka", authentication="required", superusers=("root",))
    async with (
        http_stage(tmp_path / "http", authentication="off") as http,
        admin_session(tmp_path / "kafka", config) as kafka,
    ):
        for _ in range(2):
            await http.client.post("/acls", json={"rules": rules})
        await http.client.delete("/acls?operation=write")
        kafka.context.session.become(Principal("root"), Method.PASSWORD)
        rule = {"resource_type": 2, "resource_name": "t", "resource_pattern_type": 3, "principal": "User:eve"}
        await kafka.ask("create_acls", creations=({**rule, "host": "*", "operation": 3, "permission_type": 3},))
        wanted = {"resource_type_filter": 2, "resource_name_filter": "t", "pattern_type_filter": 3}
        anyone = {"principal_filter": None, "host_filter": None, "operation": 1, "permission_type": 1}
        await kafka.ask("delete_acls", filters=({**wanted, **anyone},))
    assert [line[3:] for line in lines(caplog)] == [
        ("http", "add allow User:eve read topic:t *"),
        ("http", "add allow User:eve write topic:t *"),
        ("http", "remove allow User:eve write topic:t *"),
        ("kafka", "add allow User:eve read topic:t *"),
        ("kafka", "remove allow User:eve read topic:t *"),
    ]


async def test_text_commands_are_audited(caplog: pytest.LogCaptureFixture) -> None:
    """Commands that change something are logged when they are done; commands that only read are not."""
    session = await connect()
    await session.say(b"CREATE t\nTOPICS\nALTER t partitions=2\nDROP nothing\nPRODUCE made-by-a-message x\nDROP t\n")
    assert [line[:2] + line[4:] for line in lines(caplog)] == [
        ("topic.create", "done", "t"),
        ("topic.alter", "done", "t"),
        ("topic.create", "done", "made-by-a-message"),
        ("topic.delete", "done", "t"),
    ]


async def test_deleting_your_own_user_is_audited(tmp_path: Path, caplog: pytest.LogCaptureFixture) -> None:
    """Users who delete themselves are named, although their sessions have ended before the line is written."""
    async with http_stage(tmp_path, authentication="required", superusers=("alice", "CN=admin")) as http:
        security = http.context.security
        await security.users.add("alice", PASSWORD)
        await http.client.delete("/users/alice", auth=("alice", PASSWORD))
        await security.users.add("alice", PASSWORD)
        text = await connect(security=security)
        text.connection.data_received(f"AUTH alice {PASSWORD}\nDROPUSER alice\n".encode())
        await eventually(lambda: text.transport.written.count(b"OK\n") == 2)
    config = Config(data_dir=tmp_path / "kafka", authentication="required", superusers=("alice", "CN=admin"))
    async with admin_session(tmp_path / "kafka", config) as client:
        await client.context.security.users.add("alice", PASSWORD)
        both = tuple({"name": "alice", "mechanism": mechanism} for mechanism in (1, 2))
        await client.as_user("alice").ask("alter_user_scram_credentials", deletions=both, upsertions=())
    assert lines(caplog) == [
        ("user.delete", "done", "User:alice", "http", "alice"),
        ("login", "done", "User:alice", "text", None),
        ("user.delete", "done", "User:alice", "text", "alice"),
        ("user.alter", "done", "User:alice", "kafka", "alice"),
    ]


async def test_unauthorized_produce_lines_are_audited(caplog: pytest.LogCaptureFixture) -> None:
    """Each PRODUCE line without the right to write is a refusal."""
    security = required_security()
    session = await connect(security=security)
    await add_topic(session.broker, "t")
    session.connection._session.become(Principal("bob"), Method.PASSWORD)
    await session.say(b"PRODUCE t a\nPRODUCE t b\n")
    assert lines(caplog) == [("PRODUCE", "refused", "User:bob", "text", None)] * 2


async def test_a_token_in_the_place_of_a_name(tmp_path: Path, caplog: pytest.LogCaptureFixture) -> None:
    """A token is never logged; a claimed user name is. What could be either is left out."""
    async with http_stage(tmp_path, authentication="required") as http:
        security = http.context.security
        await security.users.add("alice", PASSWORD)
        token = await security.tokens.create("alice", "ci")
        await http.client.get("/topics", auth=(token, ""))
        alone = b64encode(PASSWORD.encode()).decode()
        await http.client.get("/topics", headers={"authorization": f"Basic {alone}"})
    assert lines(caplog) == [("login", "refused", "User:lmq_...", "http", None)]
    shown = "".join([str(vars(record)) for record in caplog.records])
    assert token not in shown
    assert token[5:] not in shown


async def test_kafka_logins(tmp_path: Path, caplog: pytest.LogCaptureFixture) -> None:
    """A failed login is logged with the name that the client gave, if it got that far, for PLAIN and SCRAM."""
    async with admin_session(tmp_path) as client:
        await client.context.security.users.add("alice", PASSWORD)
        await login(client, "PLAIN", lambda _: f"\0alice\0{PASSWORD}".encode())
        await login(client, "PLAIN", lambda _: b"\0bob\0wrong-password")
        await login(client, "PLAIN", lambda _: b"wrong-password")
        scram = ScramClient(["SCRAM-SHA-256"], "carol", "wrong-password")

        def final(answer: bytes) -> bytes:
            scram.set_server_first(answer.decode())
            return str(scram.get_client_final()).encode()

        await login(client, "SCRAM-SHA-256", lambda _: str(scram.get_client_first()).encode(), final)
    assert [line[1:3] for line in lines(caplog)] == [
        ("done", "User:alice"),
        ("refused", "User:bob"),
        ("refused", "User:ANONYMOUS"),
        ("refused", "User:carol"),
    ]
    shown = "".join([str(vars(record)) for record in caplog.records])
    assert not [secret for secret in (PASSWORD, "wrong-password") if secret in shown]


async def login(client: AdminSession, mechanism: str, *messages: Callable[[bytes], bytes]) -> None:
    """The messages of a login on a new connection, each made from the previous answer."""
    security = client.context.security
    context = replace(client.context, sasl=Sasl(), session=security.session("kafka", "10.0.0.7"))
    own, answered = replace(client, context=context), b""
    await own.ask("sasl_handshake", 1, mechanism=mechanism)
    for message in messages:
        answered = (await own.ask("sasl_authenticate", 2, auth_bytes=message(answered))).auth_bytes


class Socket:
    """A WebSocket whose client sends something and leaves."""

    def __init__(self, *texts: str) -> None:
        self._coming = [{"type": "websocket.receive", "text": text} for text in texts]

    async def receive(self) -> dict[str, str]:
        return self._coming.pop(0) if self._coming else {"type": "websocket.disconnect"}

    async def send_text(self, text: str) -> None:
        assert '"produced"' in text


async def test_topics_auto_created_by_http_are_audited(tmp_path: Path, caplog: pytest.LogCaptureFixture) -> None:
    """Each call that stores records logs the topic that its first record creates, and nothing later."""
    lines_type = {"content-type": "application/x-ndjson"}
    async with http_stage(tmp_path) as http:
        post, cluster = http.client.post, http.broker.broker.cluster_id
        for _ in range(2):
            await post("/topics/a/records", json={"value": "x"})
            await post("/topics/b/records", content=b'{"value": "x"}\n', headers=lines_type)
            await post("/topics/c/records", content=b"x", headers={"content-type": "text/plain"})
            kind = {"content-type": "application/vnd.kafka.json.v2+json"}
            await post("/topics/d", content=b'{"records": [{"value": 1}]}', headers=kind)
            await post(f"/v3/clusters/{cluster}/topics/e/records", json={"value": {"type": "JSON", "data": 1}})
            socket = Socket('{"type": "produce", "records": [{"value": "x"}]}')
            await SocketProducer(cast(WebSocket, socket), http.context, http.session, "f", None).listen()
    assert lines(caplog) == [("topic.create", "done", "User:ANONYMOUS", "http", name) for name in "abcdef"]


async def test_streams_and_their_topics(tmp_path: Path, caplog: pytest.LogCaptureFixture) -> None:
    """A stream that creates its topic is logged; one that existed, was made from a topic, or is refused is not."""
    text, json = {"content-type": "text/plain"}, {"content-type": "application/json"}
    async with http_stage(tmp_path) as http:
        await http.broker.broker.topics.create("topic", format=Format.BATCH, partition_count=1)
        statuses = [
            (await http.client.put("/streams/made", headers=text)).status_code,
            (await http.client.put("/streams/made", headers=text)).status_code,
            (await http.client.put("/streams/made", headers=json)).status_code,
            (await http.client.put("/streams/topic", headers=text)).status_code,
            (await http.client.delete("/streams/nothing")).status_code,
            (await http.client.delete("/streams/made")).status_code,
        ]
    assert statuses == [201, 200, 409, 201, 404, 204]
    assert lines(caplog) == [
        ("topic.create", "done", "User:ANONYMOUS", "http", "made"),
        ("topic.delete", "done", "User:ANONYMOUS", "http", "made"),
    ]


async def test_topics_auto_created_by_kafka_are_audited(tmp_path: Path, caplog: pytest.LogCaptureFixture) -> None:
    """Metadata and Produce log the topics that they create, and no existing ones."""
    async with admin_session(tmp_path) as client:
        topics = {"topics": ({"name": "asked"},), "allow_auto_topic_creation": True}
        for _ in range(2):
            await client.ask("metadata", 4, **topics)
            await client.ask("produce", 9, **produce_fields("sent", batch(b"x")))
    assert lines(caplog) == [
        ("topic.create", "done", "User:ANONYMOUS", "kafka", "asked"),
        ("topic.create", "done", "User:ANONYMOUS", "kafka", "sent"),
    ]


async def test_only_the_creator_of_a_topic_is_audited(tmp_path: Path, caplog: pytest.LogCaptureFixture) -> None:
    """Of several clients that ask for a topic at the same time, one creates it, in every protocol."""
    async with admin_session(tmp_path) as client:
        broker, security = client.broker, client.context.security
        sessions = [security.session(protocol, "10.0.0.7") for protocol in ("text", "kafka", "http")]
        origins = [ClientOrigin(broker, client.clock, each, security) for each in sessions]
        await asyncio.gather(*[open_topic(each, "t", Format.BATCH) for each in origins])
    assert lines(caplog) == [("topic.create", "done", "User:ANONYMOUS", "text", "t")]


def test_every_change_is_audited() -> None:
    """Each call that changes something has an action, and so has each API that needs the right to alter or delete."""
    changing = {api.name for api in APIS.values() if re.search("alter|delete", api.rights.words) and not api.audited}
    assert changing == {"alter_partition_reassignments", "alter_replica_log_dirs", "elect_leaders"}  # without effect
    kinds = {each.name for each in API_ROUTES}
    reading = {kind for kind in kinds if kind.startswith("GET ")}
    producing = {each.name for each in API_ROUTES if each.quota == "produce"}
    working = {each.name for each in API_ROUTES if each.subject == "Workers"}
    audited = {each.name for each in API_ROUTES if each.action}
    producing.add("POST /topics/{topic}/partitioner")  # the step before a send
    working.add("PUT /groups/{group}/outboxes/{outbox}")  # the heartbeat of a worker's relay
    assert kinds - reading - audited <= producing | working | {"POST /login", "POST /logout"}
