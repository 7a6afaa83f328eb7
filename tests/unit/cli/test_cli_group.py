"""`logmq group`: the requests that it sends, and its output as a table and as JSON."""

import json

import pytest
from tests.unit.cli.logmq_command import logmq
from tests.unit.client.scripted_broker import ScriptedBroker

LISTED = b"GROUP Empty 0 billing\nGROUP Stable 3 a name with spaces\nEND 2\n"
DESCRIBED = b"GROUP Empty 0 billing\nOFFSET orders/2 1040 2000 960\nOFFSET payments/0 7 7 0\nEND 2\n"


def test_list_prints_a_table_or_json(broker: ScriptedBroker, capsys: pytest.CaptureFixture[str]) -> None:
    """Each group is one line, whatever its name contains. An empty list explains how groups are created."""
    broker.answers[b"GROUPS"] = LISTED
    assert logmq("group", "list") == 0
    assert capsys.readouterr().out.splitlines() == [
        "GROUP               STATE   MEMBERS",
        "billing             Empty         0",
        "a name with spaces  Stable        3",
    ]
    assert logmq("group", "list", "--format", "json") == 0
    assert json.loads(capsys.readouterr().out)[1] == {"name": "a name with spaces", "state": "Stable", "members": 3}
    broker.answers[b"GROUPS"] = b"END 0\n"
    assert logmq("group", "list") == 0
    assert "there are no groups yet" in capsys.readouterr().err


def test_a_group_is_described_with_its_lag(broker: ScriptedBroker, capsys: pytest.CaptureFixture[str]) -> None:
    """The table has a line for each partition, and the JSON has the same facts."""
    broker.answers[b"GROUP billing"] = DESCRIBED
    assert logmq("group", "describe", "billing") == 0
    assert capsys.readouterr().out.splitlines() == [
        "group billing, Empty, members: 0",
        "",
        "TOPIC     PARTITION  OFFSET  HIGH WATERMARK  LAG",
        "orders            2    1040            2000  960",
        "payments          0       7               7    0",
    ]
    assert logmq("group", "describe", "billing", "--format", "json") == 0
    described = json.loads(capsys.readouterr().out)
    assert described["offsets"][0] == {
        "topic": "orders",
        "partition": 2,
        "offset": 1040,
        "high_watermark": 2000,
        "lag": 960,
    }


def test_describe_shows_the_partitions_of_each_member(
    broker: ScriptedBroker, capsys: pytest.CaptureFixture[str]
) -> None:
    """The table abbreviates ranges of partitions, and the JSON lists each one."""
    broker.answers[b"GROUP billing"] = (
        b"GROUP Stable 2 billing\nMEMBER 10.0.0.7 app app-1 with words\n"
        b"READS orders/0\nREADS orders/1\nREADS orders/2\nREADS orders/7\nREADS payments/0\n"
        b"MEMBER 10.0.0.8 - idle\nOFFSET orders/2 1040 2000 960\nEND 1\n"
    )
    assert logmq("group", "describe", "billing") == 0
    assert capsys.readouterr().out.splitlines() == [
        "group billing, Stable, members: 2",
        "",
        "CLIENT  HOST      READS                    MEMBER",
        "app     10.0.0.7  orders/0-2,7 payments/0  app-1 with words",
        "-       10.0.0.8  -                        idle",
        "",
        "TOPIC   PARTITION  OFFSET  HIGH WATERMARK  LAG",
        "orders          2    1040            2000  960",
    ]
    assert logmq("group", "describe", "billing", "--format", "json") == 0
    readers = json.loads(capsys.readouterr().out)["readers"]
    assert [len(reader["partitions"]) for reader in readers] == [5, 0]
    assert readers[0]["partitions"][3] == {"topic": "orders", "partition": 7}
    assert (readers[0]["member_id"], readers[1]["host"]) == ("app-1 with words", "10.0.0.8")


def test_seek_accepts_a_number_earliest_or_latest(broker: ScriptedBroker, capsys: pytest.CaptureFixture[str]) -> None:
    """The two words are resolved to offsets first. Anything else is refused before a request is sent."""
    broker.topics, broker.ends = {b"orders": [b"one"]}, {b"orders": 7}
    assert logmq("group", "seek", "billing", "orders", "5") == 0
    assert logmq("group", "seek", "billing", "orders", "latest") == 0
    assert logmq("group", "seek", "billing", "orders", "earliest") == 0
    assert [line for line in broker.lines if line.startswith(b"COMMIT")] == [
        b"COMMIT billing orders 5",
        b"COMMIT billing orders 7",
        b"COMMIT billing orders 0",
    ]
    assert logmq("group", "seek", "billing", "orders", "soon") == 2
    assert logmq("group", "seek", "billing", "orders/5", "latest") == 2
    assert "has no partition 5" in capsys.readouterr().err


def test_seek_refuses_an_offset_outside_the_log(broker: ScriptedBroker, capsys: pytest.CaptureFixture[str]) -> None:
    """An offset beyond the end would silently skip future messages."""
    broker.topics, broker.ends = {b"orders": [b"one"]}, {b"orders": 7}
    assert logmq("group", "seek", "billing", "orders", "8") == 2
    assert "orders/0 has offsets from 0 to 7, not 8" in capsys.readouterr().err
    assert not broker.committed


def test_deleting_asks_first(broker: ScriptedBroker, capsys: pytest.CaptureFixture[str]) -> None:
    """Without a terminal it needs --yes."""
    assert logmq("group", "delete", "billing") == 2
    assert broker.lines == []
    assert logmq("group", "delete", "billing", "--yes") == 0
    assert broker.lines == [b"PING", b"FORGET billing"]
    assert "deleted group billing" in capsys.readouterr().err


def test_broker_errors_are_printed(broker: ScriptedBroker, capsys: pytest.CaptureFixture[str]) -> None:
    """The command prints the code and the reason, and exits with 1."""
    broker.answers[b"GROUP nobody"] = b"ERR UNKNOWN_GROUP there is no group 'nobody'\n"
    broker.answers[b"FORGET busy"] = b"ERR GROUP_HAS_MEMBERS group 'busy' has members\n"
    assert logmq("group", "describe", "nobody") == 1
    assert logmq("group", "delete", "busy", "-y") == 1
    captured = capsys.readouterr().err
    assert "there is no group 'nobody'" in captured and "has members" in captured


def test_a_group_that_looks_empty_over_text_may_have_queues(broker: ScriptedBroker, capsys) -> None:
    broker.answers[b"GROUP mailers"] = b"GROUP Empty 0 mailers\nEND 0\n"
    assert logmq("group", "describe", "mailers") == 0
    assert "shows no queues" in capsys.readouterr().err
