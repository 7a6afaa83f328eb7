"""`logmq produce`: messages from the command line and from standard input."""

import os
import subprocess
import sys
from collections.abc import Callable, Iterator
from contextlib import ExitStack
from pathlib import Path

import pytest
from tests.unit.cli.logmq_command import logmq
from tests.unit.client.scripted_broker import ScriptedBroker

Feed = Callable[[bytes], None]


@pytest.fixture
def feed(monkeypatch: pytest.MonkeyPatch, tmp_path: Path) -> Iterator[Feed]:
    """Puts a file in the place of standard input."""
    with ExitStack() as opened:

        def feed(content: bytes) -> None:
            (tmp_path / "input").write_bytes(content)
            monkeypatch.setattr("sys.stdin", opened.enter_context((tmp_path / "input").open("rb")))

        yield feed


def test_a_message_on_the_command_line_prints_its_offset(
    broker: ScriptedBroker, capsys: pytest.CaptureFixture[str]
) -> None:
    """The offset is data: it goes to standard output, alone."""
    assert logmq("produce", "t", "hello world") == 0
    assert logmq("produce", "t", "two\nlines") == 0
    captured = capsys.readouterr()
    assert (captured.out, captured.err) == ("0\n15\n", "")
    assert broker.topics == {b"t": [b"hello world", b"two\nlines"]}


def test_non_utf8_argument_is_stored_unchanged(broker: ScriptedBroker) -> None:
    assert logmq("produce", "t", os.fsdecode(b"\xff\xfe")) == 0
    assert broker.topics == {b"t": [b"\xff\xfe"]}


def test_partition_follows_the_topic_after_a_slash(broker: ScriptedBroker) -> None:
    """`orders/2` is partition 2 of orders, as in the text protocol."""
    assert logmq("produce", "t/2", "x") == 0
    assert broker.lines == [b"PING", b"SEND t/2 length=1"]


def test_each_line_of_standard_input_is_a_message(
    broker: ScriptedBroker, feed: Feed, capsys: pytest.CaptureFixture[str]
) -> None:
    """Spaces and empty lines stay as they are, the summary goes to standard error."""
    feed(b"one\n\n  two \nthree")
    assert logmq("produce", "t") == 0
    assert broker.topics == {b"t": [b"one", b"", b"  two ", b"three"]}
    captured = capsys.readouterr()
    assert (captured.out, captured.err) == ("", "4 messages stored in t/0, offsets 0 to 21\n")


@pytest.mark.parametrize("encoding", ["utf-8", "utf-8-sig"])
def test_windows_text_is_normalized(
    broker: ScriptedBroker, feed: Feed, capsys: pytest.CaptureFixture[str], encoding: str
) -> None:
    """CRLF and a byte-order mark are removed."""
    feed("one\r\ntwo\r\n\r\nGarcía".encode(encoding))
    assert logmq("produce", "t") == 0
    assert broker.topics == {b"t": [b"one", b"two", b"", "García".encode()]}
    assert capsys.readouterr().err == "4 messages stored in t/0, offsets 0 to 18\n"


def test_bytes_stay_bytes_on_request(broker: ScriptedBroker, feed: Feed) -> None:
    """`--encoding bytes` removes nothing but the newline."""
    feed(b"\xef\xbb\xbfone\r\n\xff\n")
    assert logmq("produce", "t", "--encoding", "bytes") == 0
    assert broker.topics == {b"t": [b"\xef\xbb\xbfone\r", b"\xff"]}


@pytest.mark.parametrize("encoding", ["cp1252", "utf-16", "utf-16-le"])
def test_another_encoding_is_refused_until_it_is_named(
    broker: ScriptedBroker, feed: Feed, capsys: pytest.CaptureFixture[str], encoding: str
) -> None:
    """The lines would be stored as garbage. The error names the usual causes, and says what to do."""
    feed("Müller\r\ntwo\r\n".encode(encoding))
    assert logmq("produce", "t") == 1
    assert broker.topics == {}
    assert "line 1 is not UTF-8 (Windows often saves UTF-16 or cp1252); name its encoding" in capsys.readouterr().err

    feed("Müller\r\ntwo\r\n".encode(encoding))
    assert logmq("produce", "t", "--encoding", encoding) == 0
    assert broker.topics == {b"t": ["Müller".encode(), b"two"]}


@pytest.mark.parametrize("encoding", ["klingon", "hex"])
def test_an_unknown_encoding_is_a_usage_error(encoding: str) -> None:
    assert logmq("produce", "t", "--encoding", encoding) == 2


def test_offsets_of_lines_are_printed_when_asked_for(
    broker: ScriptedBroker, feed: Feed, capsys: pytest.CaptureFixture[str]
) -> None:
    """`--offsets` prints one a line, `--quiet` leaves out the summary."""
    feed(b"one\ntwo\n")
    assert logmq("produce", "t", "--offsets", "--quiet") == 0
    captured = capsys.readouterr()
    assert (captured.out, captured.err) == ("0\n7\n", "")


def test_many_lines_go_through_in_order(broker: ScriptedBroker, feed: Feed, capsys: pytest.CaptureFixture[str]) -> None:
    """A file larger than one read arrives whole and in order."""
    lines = [b"%06d %b" % (i, b"x" * (i % 90)) for i in range(30_000)]
    feed(b"\n".join(lines) + b"\n")
    assert logmq("produce", "t") == 0
    assert broker.topics[b"t"] == lines
    assert capsys.readouterr().err.startswith("30,000 messages stored in t/0, offsets 0 to ")


def test_no_input_stores_nothing(broker: ScriptedBroker, feed: Feed, capsys: pytest.CaptureFixture[str]) -> None:
    """Empty standard input is not a message."""
    feed(b"")
    assert logmq("produce", "t") == 0
    assert capsys.readouterr().err == "0 messages stored in t/0\n"
    assert broker.topics == {}


def test_a_refused_line_is_named(broker: ScriptedBroker, feed: Feed, capsys: pytest.CaptureFixture[str]) -> None:
    """The command exits with 1, and prints the line number and which other lines were stored."""
    broker.answers[b"PRODUCE t bad"] = b"ERR MESSAGE_TOO_LARGE it is\n"
    feed(b"good\nbad\nalso good\nbad\n")
    assert logmq("produce", "t") == 1
    assert broker.topics == {b"t": [b"good", b"also good"]}
    assert capsys.readouterr().err.splitlines() == [
        "logmq: line 2 was refused, and 1 more after it: it is (MESSAGE_TOO_LARGE)",
        "logmq: the other lines up to 4 are stored, later ones were not sent",
    ]


def test_refused_first_line_reports_nothing_stored(
    broker: ScriptedBroker, feed: Feed, capsys: pytest.CaptureFixture[str]
) -> None:
    """The error does not mention earlier lines."""
    broker.answers[b"PRODUCE t bad"] = b"ERR MESSAGE_TOO_LARGE it is\n"
    feed(b"bad\n")
    assert logmq("produce", "t") == 1
    assert capsys.readouterr().err.splitlines() == [
        "logmq: line 1 was refused: it is (MESSAGE_TOO_LARGE)",
        "logmq: no line is stored, later ones were not sent",
    ]


def test_a_typed_line_is_stored_before_the_next_one(broker: ScriptedBroker) -> None:
    """A line that comes through a pipe is sent at once, not when the pipe ends."""
    with subprocess.Popen(
        [sys.executable, "-m", "logmq", "produce", "t", "--offsets"],
        stdin=subprocess.PIPE,
        stdout=subprocess.PIPE,
        stderr=subprocess.DEVNULL,
    ) as process:
        assert process.stdin is not None and process.stdout is not None
        for line, offset in [(b"one\n", b"0\n"), (b"two\n", b"7\n")]:
            process.stdin.write(line)
            process.stdin.flush()
            assert process.stdout.readline() == offset
        process.stdin.close()
        assert process.wait(10) == 0
