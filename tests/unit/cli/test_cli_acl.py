"""`logmq acl`: the requests that it sends, and its output as a table and as JSON."""

import json

import pytest
from tests.unit.cli.logmq_command import logmq
from tests.unit.client.scripted_broker import ScriptedBroker

LISTED = b"ACL allow User:alice read topic:logs.* *\nACL deny User:CN=app,O=Our%20Company all cluster 10.0.0.7\nEND 2\n"


def test_list_prints_a_table_or_json(broker: ScriptedBroker, capsys: pytest.CaptureFixture[str]) -> None:
    """Each rule is one line. An empty list is explained."""
    broker.answers[b"ACLS"] = LISTED
    assert logmq("acl", "list") == 0
    assert capsys.readouterr().out.splitlines() == [
        "PERMISSION  USER                       OPERATION  RESOURCE      HOST",
        "allow       User:alice                 read       topic:logs.*  *",
        "deny        User:CN=app,O=Our Company  all        cluster       10.0.0.7",
    ]
    assert logmq("acl", "list", "--user", "alice", "--format", "json") == 0
    assert json.loads(capsys.readouterr().out) == [
        {
            "permission": "allow",
            "principal": "User:alice",
            "operation": "read",
            "resource_type": "topic",
            "resource_name": "logs.",
            "pattern_type": "prefixed",
            "host": "*",
        }
    ]
    broker.answers[b"ACLS"] = b"END 0\n"
    assert logmq("acl", "list") == 0
    assert "only superusers have access" in capsys.readouterr().err


def test_each_operation_becomes_one_rule(broker: ScriptedBroker, capsys: pytest.CaptureFixture[str]) -> None:
    """The rules that are sent are those that were typed."""
    for line in (
        b"ACL add allow User:alice read topic:orders *",
        b"ACL add allow User:alice describe_configs topic:orders *",
        b"ACL remove deny User:* all group:app-* 10.0.0.7",
    ):
        broker.answers[line] = b"OK\n"
    assert logmq("acl", "add", "alice", "read,DescribeConfigs", "topic:orders") == 0
    assert logmq("acl", "remove", "--deny", "--host", "10.0.0.7", "User:*", "all", "group:app-*") == 0
    said = capsys.readouterr().err.splitlines()
    assert said[0] == "added allow User:alice read topic:orders *"
    assert said[-1] == "removed deny User:* all group:app-* 10.0.0.7"


@pytest.mark.parametrize(
    "words",
    [
        ("alice", "read", "topic:o*s"),
        ("al*", "read", "topic:orders"),
        ("alice", "levitate", "topic:orders"),
        ("alice", "write", "group:billing"),
        ("alice", "read", "orders"),
    ],
)
def test_invalid_rule_is_a_usage_error(
    words: tuple[str, ...], broker: ScriptedBroker, capsys: pytest.CaptureFixture[str]
) -> None:
    """The command prints the reason and sends nothing."""
    assert logmq("acl", "add", *words) == 2
    assert capsys.readouterr().err.startswith("logmq: ")
