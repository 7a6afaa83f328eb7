"""`logmq topic`: the requests that it sends, and its output as a table and as JSON."""

import io
import json
import re

import pytest
from tests.unit.cli.logmq_command import logmq
from tests.unit.client.scripted_broker import ScriptedBroker


def test_list_prints_a_table(broker: ScriptedBroker, capsys: pytest.CaptureFixture[str]) -> None:
    """Each topic is one line, and numbers are aligned to the right."""
    broker.topics = {b"orders": [], b"a-much-longer-name": []}
    assert logmq("topic", "list") == 0
    assert capsys.readouterr().out.splitlines() == [
        "TOPIC               PARTITIONS  FORMAT",
        "a-much-longer-name           1  plain",
        "orders                       1  plain",
    ]


def test_list_prints_json(broker: ScriptedBroker, capsys: pytest.CaptureFixture[str]) -> None:
    """`--format json` prints one array, also when it is empty."""
    assert logmq("topic", "list", "--format", "json") == 0
    assert json.loads(capsys.readouterr().out) == []
    broker.topics = {b"orders": []}
    assert logmq("topic", "list", "--format", "json") == 0
    assert json.loads(capsys.readouterr().out) == [{"name": "orders", "partitions": 1, "format": "plain"}]


def test_empty_list_is_explained(broker: ScriptedBroker, capsys: pytest.CaptureFixture[str]) -> None:
    """Standard output stays empty, and standard error says how topics are created."""
    assert logmq("topic", "list") == 0
    captured = capsys.readouterr()
    assert captured.out == ""
    assert "there are no topics yet" in captured.err


def test_internal_topics_are_listed_only_with_all(broker: ScriptedBroker, capsys: pytest.CaptureFixture[str]) -> None:
    """Other names that begin with `__` are ordinary topics."""
    broker.topics = {b"__consumer_offsets": [], b"__mine": []}
    assert logmq("topic", "list") == 0
    listed = capsys.readouterr().out
    assert "__mine" in listed and "__consumer_offsets" not in listed
    assert logmq("topic", "list", "--all") == 0
    assert "__consumer_offsets" in capsys.readouterr().out


def test_create_sends_partitions_and_settings(broker: ScriptedBroker, capsys: pytest.CaptureFixture[str]) -> None:
    """Options become the arguments of CREATE; what is not given is left to the broker."""
    assert logmq("topic", "create", "t", "-p", "3", "--set", "retention.ms=7d", "-s", "segment.bytes=1MiB") == 0
    assert logmq("topic", "create", "u") == 0
    assert logmq("topic", "create", "b", "--stored-as", "batch") == 0
    created = [line for line in broker.lines if line.startswith(b"CREATE")]
    assert created == [b"CREATE t 3 retention.ms=7d segment.bytes=1MiB", b"CREATE u", b"CREATE b format=batch"]
    captured = capsys.readouterr()
    assert captured.out == ""
    assert re.findall("created topic (.*)", captured.err) == ["t", "u", "b"]


def test_create_says_that_the_first_message_decides_the_format(
    broker: ScriptedBroker, capsys: pytest.CaptureFixture[str]
) -> None:
    assert logmq("topic", "create", "b", "--stored-as", "plain") == 0
    assert capsys.readouterr().err == "created topic b\n"
    assert logmq("topic", "create", "t") == 0
    assert "refuses keys, headers and delays" in capsys.readouterr().err


def test_alter_sets_and_resets(broker: ScriptedBroker) -> None:
    """`--reset` takes a setting back to the broker's value."""
    assert logmq("topic", "alter", "t", "--partitions", "4", "--set", "a=1", "--reset", "retention.ms") == 0
    assert broker.lines == [b"PING", b"ALTER t partitions=4 a=1 retention.ms=default"]


@pytest.mark.parametrize("command", ["create", "alter"])
def test_a_setting_without_effect_is_named(
    command: str, broker: ScriptedBroker, capsys: pytest.CaptureFixture[str]
) -> None:
    """The broker accepts Kafka's settings that it ignores, and would say nothing."""
    assert logmq("topic", command, "t", "--set", "flush.ms=1000", "--set", "retention.ms=7d") == 0
    assert capsys.readouterr().err.splitlines()[1] == "flush.ms has no effect: it is only stored for Kafka clients"


@pytest.mark.parametrize("command", ["create", "alter", "describe"])
@pytest.mark.parametrize("format", [b"plain", b"batch"])
def test_a_codec_on_a_plain_topic_is_reported(command, format, broker, capsys):
    broker.answers[b"DESCRIBE t"] = (
        b"TOPIC t 1 %b\nSETTING compression.type zstd topic\nPARTITION 0 0 7 7 1\nEND 1\n" % format
    )
    options = [] if command == "describe" else ["--set", "compression.type=zstd"]
    assert logmq("topic", command, "t", *options) == 0
    assert ("compression.type has no effect" in capsys.readouterr().err) == (format == b"plain")


def test_describe_without_the_right_to_see_settings(broker: ScriptedBroker, capsys: pytest.CaptureFixture[str]) -> None:
    """The missing right is named, instead of a table without rows."""
    broker.answers[b"DESCRIBE t"] = b"TOPIC t 1 plain\nPARTITION 0 0 7 7 1\nEND 1\n"
    assert logmq("topic", "describe", "t") == 0
    captured = capsys.readouterr()
    assert "SETTING" not in captured.out
    assert "describe_configs" in captured.err


def test_describe_shows_settings_and_partitions(broker: ScriptedBroker, capsys: pytest.CaptureFixture[str]) -> None:
    """Values are shown with their units, and each partition with its first and last offsets."""
    broker.topics = {b"t": [b"abc"]}
    assert logmq("topic", "describe", "t") == 0
    assert capsys.readouterr().out.splitlines() == [
        "topic t, format plain",
        "",
        "SETTING        VALUE  FROM",
        "retention.ms   none   default",
        "segment.bytes  1KiB   topic",
        "",
        "PARTITION  LOG START OFFSET  HIGH WATERMARK  SIZE  SEGMENTS",
        "        0                 0               7     7         1",
    ]


def test_describe_prints_json(broker: ScriptedBroker, capsys: pytest.CaptureFixture[str]) -> None:
    """Settings are plain numbers, and null if there is no limit."""
    broker.topics = {b"t": [b"abc"]}
    assert logmq("topic", "describe", "t", "--format", "json") == 0
    assert json.loads(capsys.readouterr().out) == {
        "name": "t",
        "format": "plain",
        "settings": {
            "retention.ms": {"value": None, "from": "default"},
            "segment.bytes": {"value": 1024, "from": "topic"},
        },
        "partitions": [
            {"partition": 0, "log_start_offset": 0, "high_watermark": 7, "size_bytes": 7, "segment_count": 1}
        ],
    }


class Terminal(io.StringIO):
    """Standard input with a person in front of it."""

    def isatty(self) -> bool:
        return True


def test_delete_asks_first(
    broker: ScriptedBroker, monkeypatch: pytest.MonkeyPatch, capsys: pytest.CaptureFixture[str]
) -> None:
    """On a terminal the person is asked; anything but yes deletes nothing and is exit code 1."""
    monkeypatch.setattr("sys.stdin", Terminal("n\n"))
    assert logmq("topic", "delete", "t") == 1
    assert broker.lines == []
    monkeypatch.setattr("sys.stdin", Terminal("y\n"))
    assert logmq("topic", "delete", "t") == 0
    assert broker.lines == [b"PING", b"DROP t"]
    assert "Permanently delete topic t with all its messages?" in capsys.readouterr().err


def test_delete_needs_yes_without_a_terminal(broker: ScriptedBroker, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("sys.stdin", io.StringIO("y\n"))
    assert logmq("topic", "delete", "t") == 2
    assert broker.lines == []
    assert logmq("topic", "delete", "t", "--yes") == 0
    assert broker.lines == [b"PING", b"DROP t"]
