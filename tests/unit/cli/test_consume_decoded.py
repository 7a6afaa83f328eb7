"""`logmq consume --decode`, `--schema` and `--registry`."""

import json
import socket
import sys
from pathlib import Path

import msgspec
import pytest
from tests.unit.cli.logmq_command import logmq

from logmq.client import Client
from logmq.testing import Broker

Output = pytest.CaptureFixture[bytes]
ORDER = {"type": "record", "name": "Order", "fields": [{"name": "id", "type": "long"}]}


@pytest.fixture
def topic(logmq_broker: Broker, logmq_topic: str, monkeypatch: pytest.MonkeyPatch) -> str:
    """A topic whose values are MessagePack, but for one; returns its name."""
    monkeypatch.setenv("LOGMQ_SERVER", logmq_broker.address)
    assert logmq("topic", "create", f"{logmq_topic}-m", "--stored-as", "batch", "--set", "value.encoding=msgpack") == 0
    for value in (msgspec.msgpack.encode({"total": 12.5}), b"\xc1", msgspec.msgpack.encode("text")):
        logmq_broker.append(f"{logmq_topic}-m", value)
    return f"{logmq_topic}-m"


STORED = b"\x81\xa5total\xcb\x40\x29\x00\x00\x00\x00\x00\x00\n\xc1\n\xa4text\n"
DECODED = b'{"total":12.5}\n\xc1\ntext\n'


def test_the_broker_decodes(topic: str, capsysbinary: Output) -> None:
    """It uses the topic's encodings. A value that cannot be decoded is printed as stored, with the reason."""
    capsysbinary.readouterr()
    assert logmq("consume", topic) == 0
    assert capsysbinary.readouterr() == (STORED, b"")
    assert logmq("consume", topic, "--decode") == 1
    printed = capsysbinary.readouterr()
    assert printed.out == DECODED
    assert printed.err.startswith(b"offset 1 is printed as it is stored: it is not MessagePack")


def test_values_are_decoded_by_default_on_a_terminal(
    topic: str, monkeypatch: pytest.MonkeyPatch, capsysbinary: Output
) -> None:
    """--no-decode turns that off."""
    capsysbinary.readouterr()
    monkeypatch.setattr(sys.stdout, "isatty", lambda: True)
    assert logmq("consume", topic, "--count", "1") == 0
    assert capsysbinary.readouterr().out == b'{"total":12.5}\n'
    assert logmq("consume", topic, "--count", "1", "--no-decode") == 0
    assert capsysbinary.readouterr().out.startswith(b"\\x81\\xa5total")


def test_grep_matches_decoded_values(topic: str, capsysbinary: Output) -> None:
    """For example, it finds a number, which MessagePack does not store as text."""
    capsysbinary.readouterr()
    assert logmq("consume", topic, "--grep", "12.5", "--decode", "--format", "%o %v\\n") == 1
    assert capsysbinary.readouterr().out == b'0 {"total":12.5}\n'


@pytest.mark.parametrize("stored_as", ["plain", "batch"])
def test_decodes_with_a_local_schema_file(
    stored_as: str, logmq_broker: Broker, logmq_topic: str, tmp_path: Path, capsysbinary: Output
) -> None:
    """This also works for messages of the text protocol."""
    server = ("--server", logmq_broker.address)
    assert logmq("topic", "create", f"{logmq_topic}-a", "--stored-as", stored_as, *server) == 0
    logmq_broker.append(f"{logmq_topic}-a", b"\x0a")
    file = tmp_path / "my order.avsc"
    file.write_text(json.dumps(ORDER))
    capsysbinary.readouterr()
    assert logmq("consume", f"{logmq_topic}-a", "--schema", str(file), *server) == 0
    assert capsysbinary.readouterr().out == b'{"id":5}\n'


def test_decodes_with_a_schema_registry(topic: str, logmq_broker: Broker, capsysbinary: Output) -> None:
    """The command contacts it directly. If it cannot be reached, that is reported once."""
    for _ in range(2):
        logmq_broker.append(topic, b"\0\0\0\0\7\x0a")
    with socket.socket() as unused:
        unused.bind(("127.0.0.1", 0))
        address = f"http://127.0.0.1:{unused.getsockname()[1]}"
        capsysbinary.readouterr()
        assert logmq("consume", topic, "--registry", address, "--from", "3") == 1
    printed = capsysbinary.readouterr()
    assert printed.out == b"\0\0\0\0\7\x0a\n" * 2
    assert printed.err.count(f"{address} cannot be reached".encode()) == 1


@pytest.mark.parametrize(
    ("args", "reason"),
    [
        (["--schema", "none.avsc"], b"none.avsc: the file cannot be read"),
        (["--registry", "registry:8081"], b"use an address such as https://registry:8081"),
        (["--registry", "http://me:secret@localhost"], b"other users of this machine can see a password"),
        (["--schema", "order.avsc", "--no-decode"], b"cannot be used with --no-decode"),
    ],
)
def test_invalid_decoding_options_are_refused(args: list[str], reason: bytes, capsysbinary: Output) -> None:
    """No request is sent."""
    assert logmq("consume", "t", "--server", "127.0.0.1:1", *args) == 2
    assert reason in b" ".join(capsysbinary.readouterr().err.split())


def test_a_json_schema_checks_values(
    logmq_broker: Broker, logmq_topic: str, tmp_path: Path, capsysbinary: Output
) -> None:
    """It is recognised by its content. A value that does not match is printed, with the reason."""
    (tmp_path / "order.json").write_text('{"type": "object", "required": ["total"]}')
    logmq_broker.append_many(logmq_topic, [b'{"total": 1}', b"{}"])
    schema = str(tmp_path / "order.json")
    assert logmq("consume", logmq_topic, "--server", logmq_broker.address, "--schema", schema) == 1
    printed = capsysbinary.readouterr()
    assert printed.out == b'{"total": 1}\n{}\n'
    assert printed.err.count(b"\n") == 1 and b"total" in printed.err


def test_the_broker_decodes_plain_topics_too(logmq_broker: Broker, logmq_topic: str, capsysbinary: Output) -> None:
    """A group that has read everything this way has no lag."""
    topic, server = f"{logmq_topic}-p", ("--server", logmq_broker.address)
    assert logmq("topic", "create", topic, "--stored-as", "plain", "--set", "value.encoding=msgpack", *server) == 0
    logmq_broker.append(topic, msgspec.msgpack.encode({"total": 12.5}))
    capsysbinary.readouterr()
    assert logmq("consume", topic, "--decode", "--format", "json", "--group", topic, *server) == 0
    assert json.loads(capsysbinary.readouterr().out) == {"offset": 0, "partition": 0, "value": '{"total":12.5}'}
    with Client(logmq_broker.address) as client:
        assert client.committed(topic, topic) == client.describe(topic).partitions[0].high_watermark
