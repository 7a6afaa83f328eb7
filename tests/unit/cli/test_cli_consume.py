"""`logmq consume`: what it prints, where it starts, and when it exits."""

import asyncio
import json
import subprocess
import sys
from contextlib import aclosing

import pytest
from tests.unit.cli.logmq_command import logmq
from tests.unit.client.scripted_broker import ScriptedBroker

from logmq.client.address import parse_address
from logmq.remote.group_position import GroupPosition
from logmq.remote.reading import MessageSource


@pytest.fixture(autouse=True)
def messages(broker: ScriptedBroker) -> None:
    """Three messages at 0, 7 and 14."""
    broker.topics[b"t"] = [b"one", b"two", b"\xff\n"]
    broker.ends[b"t"] = 20


def test_raw_messages_are_their_bytes_and_a_newline(capsysbinary: pytest.CaptureFixture[bytes]) -> None:
    """The whole log is printed, and nothing goes to standard error."""
    assert logmq("consume", "t") == 0
    captured = capsysbinary.readouterr()
    assert (captured.out, captured.err) == (b"one\ntwo\n\xff\n\n", b"")


def test_json_format_prints_one_object_per_line(capsysbinary: pytest.CaptureFixture[bytes]) -> None:
    """It has the offset, the partition and the value, which is base64 unless it is UTF-8."""
    assert logmq("consume", "t", "--format", "json") == 0
    assert [json.loads(line) for line in capsysbinary.readouterr().out.splitlines()] == [
        {"offset": 0, "partition": 0, "value": "one"},
        {"offset": 7, "partition": 0, "value": "two"},
        {"offset": 14, "partition": 0, "base64": "/wo="},
    ]


@pytest.mark.parametrize(
    ("args", "out"),
    [
        (["--from", "7", "--count", "1"], b"two\n"),
        (["--from", "5", "-n", "1"], b"two\n"),
        (["--from", "latest"], b""),
        (["--from", "earliest", "--count", "2"], b"one\ntwo\n"),
        (["--count", "0"], b""),
        (["--follow", "--count", "2"], b"one\ntwo\n"),
        (["-f", "--from", "7", "-n", "1"], b"two\n"),
    ],
)
def test_from_and_count_limit_the_output(
    args: list[str], out: bytes, capsysbinary: pytest.CaptureFixture[bytes]
) -> None:
    """Printing starts at or after `--from` and stops after `--count` messages, with and without --follow."""
    assert logmq("consume", "t", *args) == 0
    assert capsysbinary.readouterr().out == out


def test_messages_before_an_error_are_printed(
    broker: ScriptedBroker, capsysbinary: pytest.CaptureFixture[bytes]
) -> None:
    """A damaged record ends the output with exit code 1 after all that could be read."""
    broker.answers[b"CONSUME t earliest 1000000"] = b"MESSAGE 0 3 one\nERR DAMAGED t/0 from 7 to 14\n"
    assert logmq("consume", "t") == 1
    captured = capsysbinary.readouterr()
    assert (captured.out, captured.err) == (b"one\n", b"logmq: t/0 from 7 to 14 (DAMAGED)\n")


def test_follower_prints_each_message_at_once(broker: ScriptedBroker) -> None:
    """It does not wait for more messages."""
    with subprocess.Popen(
        [sys.executable, "-m", "logmq", "consume", "t", "--follow", "--count", "4", "--from", "7"],
        stdout=subprocess.PIPE,
    ) as process:
        assert process.stdout is not None
        assert process.stdout.readline() == b"two\n"
        assert logmq("produce", "t", "three") == 0
        assert logmq("produce", "t", "four") == 0
        assert process.stdout.read() == b"\xff\n\nthree\nfour\n"
        assert process.wait(10) == 0


def test_group_resumes_where_it_stopped(broker: ScriptedBroker, capsysbinary: pytest.CaptureFixture[bytes]) -> None:
    """Each run starts after the previous run's output. --from applies only if nothing was committed."""
    assert logmq("consume", "t", "--group", "g", "--from", "7", "--count", "1") == 0
    assert capsysbinary.readouterr().out == b"two\n"
    assert logmq("consume", "t", "--group", "g", "--from", "earliest") == 0
    assert capsysbinary.readouterr().out == b"\xff\n\n"
    assert logmq("consume", "t", "-g", "g") == 0
    assert capsysbinary.readouterr().out == b""
    assert [line for line in broker.lines if line.startswith(b"COMMIT ")] == [b"COMMIT g t 14", b"COMMIT g t 20"]


def test_a_group_commits_only_what_was_printed(
    broker: ScriptedBroker, capsysbinary: pytest.CaptureFixture[bytes]
) -> None:
    """Messages beyond the count are left for the next run."""
    assert logmq("consume", "t", "--group", "g", "--follow", "--count", "2") == 0
    assert [line for line in broker.lines if line.startswith(b"COMMIT ")] == [b"COMMIT g t 14"]
    assert capsysbinary.readouterr().out == b"one\ntwo\n"


def test_a_group_with_members_is_refused(broker: ScriptedBroker, capsysbinary: pytest.CaptureFixture[bytes]) -> None:
    """The broker's refusal is printed, with exit code 1. An invalid group name is not sent at all."""
    broker.answers[b"COMMIT busy t 20"] = b"ERR GROUP_HAS_MEMBERS group 'busy' has members\n"
    assert logmq("consume", "t", "--group", "busy") == 1
    assert b"has members" in capsysbinary.readouterr().err
    assert logmq("consume", "t", "--group", "two words") == 2


def test_commit_reconnects_after_an_idle_timeout(broker: ScriptedBroker) -> None:
    """If the broker has closed the connection for commits, a new one is opened."""

    async def commit_twice() -> None:
        source = await MessageSource.open(parse_address(broker.address), "t", 0, None, 10, follows=False)
        async with aclosing(GroupPosition(source, "g")) as place:
            await place.commit(0, 7)
            assert place._connection is not None
            await place._connection.close()
            await place.commit(0, 14)

    asyncio.run(commit_twice())
    assert broker.committed == {b"g t": b"14"}


# -- several partitions ------------------------------------------------------------------------------------------


@pytest.fixture
def partitions(broker: ScriptedBroker) -> None:
    """A second partition with a message at 0 and one at 5."""
    broker.topics[b"t/1"] = [b"1", b"2"]
    broker.ends[b"t/1"] = 10


@pytest.mark.usefixtures("partitions")
@pytest.mark.parametrize(
    ("args", "out"),
    [
        (["t"], b"one\ntwo\n\xff\n\n1\n2\n"),
        (["t", "--count", "4"], b"one\ntwo\n\xff\n\n1\n"),
        (["t", "--from", "latest"], b""),
        (["t/0"], b"one\ntwo\n\xff\n\n"),
        (["t/1", "--from", "5"], b"2\n"),
    ],
)
def test_all_partitions_are_read_by_default(
    args: list[str], out: bytes, capsysbinary: pytest.CaptureFixture[bytes]
) -> None:
    """They are printed one after the other, and --count applies to their total."""
    assert logmq("consume", *args) == 0
    assert capsysbinary.readouterr().out == out


@pytest.mark.usefixtures("partitions")
def test_numeric_offset_needs_a_single_partition(capsysbinary: pytest.CaptureFixture[bytes]) -> None:
    """The error shows how to name one."""
    assert logmq("consume", "t", "--from", "5") == 2
    assert b"name one, such as t/0" in capsysbinary.readouterr().err


@pytest.mark.usefixtures("partitions")
def test_all_partitions_are_followed_at_once(
    broker: ScriptedBroker, capsysbinary: pytest.CaptureFixture[bytes]
) -> None:
    """Messages of each partition in order; the group commits each partition's progress."""
    assert logmq("consume", "t", "--follow", "--count", "5", "--group", "g") == 0
    lines = capsysbinary.readouterr().out.splitlines()
    assert sorted(lines) == [b"", b"1", b"2", b"one", b"two", b"\xff"]
    assert lines.index(b"one") < lines.index(b"two")
    assert broker.committed == {b"g t": b"20", b"g t/1": b"10"}


@pytest.mark.usefixtures("partitions")
def test_an_error_of_one_followed_partition_ends_the_command(
    broker: ScriptedBroker, capsysbinary: pytest.CaptureFixture[bytes]
) -> None:
    """The other partitions do not hide it."""
    broker.answers[b"FOLLOW t/1 earliest"] = b"ERR DAMAGED t/1 from 0 to 5\n"
    assert logmq("consume", "t", "--follow") == 1
    assert capsysbinary.readouterr().err == b"logmq: t/1 from 0 to 5 (DAMAGED)\n"
