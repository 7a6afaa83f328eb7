"""No protocol lets anybody change a topic of bundles, or shows that topic to a user who may not alter the cluster."""

from collections.abc import Iterator
from contextlib import closing, contextmanager
from datetime import timedelta

import pytest
from kio.schema.errors import ErrorCode
from tests.integration import users_stage
from tests.integration.line_client import LineClient
from tests.integration.users_stage import PASSWORD, QUEUE, Stage
from tests.oracle.wire import Wire
from tests.support.waiting import until
from tests.unit.protocols.kafka.kafka_session import batch, fetch_fields, produce_fields

from logmq.broker.queue_topics import bundles_topic
from logmq.wire.acl import parse_rule

directory_with_root = users_stage.directory_with_root
stage = users_stage.stage

BUNDLES = bundles_topic("g", "t")
SECOND = timedelta(seconds=1)


@pytest.fixture(autouse=True)
def copied_job(stage: Stage) -> Iterator[None]:
    """`ada` may do everything with all topics, except read `t`. The copied job must outlast the test."""
    stage.allow("all topic:*")
    stage.admin.add_acl(parse_rule("deny User:ada read topic:t"))
    stage.log.create_topic("t", settings={"retention.ms": "1d"})
    stage.log.topic("t").send_many([b"secret", b"cancelled"])
    stage.call("POST", f"{QUEUE}/jobs/cancel", json={"ids": ["0-1"]}).raise_for_status()
    stage.broker.move_time(2 * 86_400)
    until(lambda: stage.broker.move_time(600) or not stage.values("t"))
    yield
    assert "secret" in stage.call("POST", f"{QUEUE}/take").text


@contextmanager
def kafka_client(stage: Stage, user: str) -> Iterator[Wire]:
    with closing(Wire(stage.broker.port)) as wire:
        wire.ask("sasl_handshake", 1, mechanism="PLAIN")
        assert wire.ask("sasl_authenticate", 2, auth_bytes=f"\0{user}\0{PASSWORD}".encode()).error_code == 0
        yield wire


def test_over_http(stage: Stage) -> None:
    def listed(user: str, query: str) -> dict[str, str | None]:
        return {one["name"]: one["role"] for one in stage.call("GET", f"/topics?{query}", user).json()["topics"]}

    path = f"/topics/{BUNDLES}"
    assert listed("root", "internal=true&roles=true")[BUNDLES] == "bookkeeping"
    assert BUNDLES not in listed("root", "") | listed("ada", "internal=true")
    for target in (path, f"{path}/records"):
        assert [stage.call("GET", target, user).status_code for user in ("root", "ada")] == [200, 403]

    for method, target, body in [
        ("POST", f"{path}/records", {"records": [{"value": "x"}]}),
        ("DELETE", f"{path}/records?before=0:1", None),
        ("PATCH", path, {"settings": {"retention.ms": "1s"}}),
        ("PATCH", path, {"partitions": 2}),
        ("DELETE", path, None),
        ("POST", "/topics", {"name": f"{BUNDLES}2"}),
        ("PUT", f"/groups/other/queues/{BUNDLES}", None),
    ]:
        assert stage.call(method, target, json=body).json()["code"] == "INTERNAL_TOPIC", (method, target)


def test_over_the_text_protocol(stage: Stage) -> None:
    name = BUNDLES.encode()
    with LineClient(stage.broker.port) as ada, LineClient(stage.broker.port) as root:
        for user, client in [("ada", ada), ("root", root)]:
            assert client.ask(f"AUTH {user} {PASSWORD}".encode()) == b"OK"
        for line in (b"CONSUME %b earliest", b"FOLLOW %b earliest", b"TAKE g %b"):
            assert b"NOT_AUTHORIZED" in ada.ask(line % name)
        for line in (b"PRODUCE %b x", b"DROP %b", b"TAKE g %b", b"PRODUCE %b2 x"):
            assert root.ask(line % name).startswith(b"ERR INTERNAL_TOPIC"), line


def test_over_kafka(stage: Stage) -> None:
    everything = {"topics": None, "allow_auto_topic_creation": False, "include_topic_authorized_operations": False}
    with kafka_client(stage, "ada") as ada:
        assert BUNDLES not in [one.name for one in ada.ask("metadata", 12, **everything).topics]
        fetched = ada.ask("fetch", 12, **fetch_fields(BUNDLES, {0: 0})).responses[0].partitions[0]
        assert fetched.error_code is ErrorCode.topic_authorization_failed

    with kafka_client(stage, "root") as root:
        assert [one.is_internal for one in root.ask("metadata", 12, **everything).topics if one.name == BUNDLES] == [
            True
        ]
        trimmed = [{"name": BUNDLES, "partitions": [{"partition_index": 0, "offset": -1}]}]
        setting = {"name": "retention.ms", "config_operation": 0, "value": "1000"}
        altered = [{"resource_type": 2, "resource_name": BUNDLES, "configs": [setting]}]
        grown = [{"name": BUNDLES, "count": 2, "assignments": None}]
        answers = [
            root.ask("produce", 9, **produce_fields(BUNDLES, batch(b"x"))).responses[0].partition_responses[0],
            root.ask("delete_records", 2, topics=trimmed, timeout=SECOND).topics[0].partitions[0],
            root.ask("incremental_alter_configs", 1, resources=altered, validate_only=False).responses[0],
            root.ask("create_partitions", 3, topics=grown, timeout=SECOND, validate_only=False).results[0],
            root.ask("delete_topics", 5, topic_names=[BUNDLES], timeout=SECOND).responses[0],
        ]
    assert [answer.error_code for answer in answers] == [ErrorCode.invalid_topic_exception] * 5
