"""`logmq top`: the rates between two samples, and how the screen fits a terminal."""

import io
import os
import subprocess
import sys
from pathlib import Path

import msgspec
import pytest
from rich.console import Console
from tests.unit.cli.logmq_command import logmq
from tests.unit.client.scripted_broker import ScriptedBroker

from logmq.cli.output.dashboard import (
    BrokerRates,
    GroupRates,
    Sample,
    SampleRates,
    TopicRates,
    group_rows,
    picture,
    rates,
    topic_rows,
)
from logmq.testing import Broker
from logmq.wire.http.broker import StatisticsAnswer
from logmq.wire.http.groups import GroupJobs, GroupLine
from logmq.wire.http.topics import TopicLine


def answer(kind, **fields):
    """A part of a response with these fields; the other required ones are None."""
    required = [field.name for field in msgspec.structs.fields(kind) if field.required]
    return kind(**dict.fromkeys(required) | fields)


def counters(number: int) -> StatisticsAnswer:
    return answer(
        StatisticsAnswer,
        appended_records=number,
        appended_bytes=number * 10,
        read_bytes=number * 20,
        requests={"http": number, "text": number},
        errors=0,
        disk_free_bytes=0,
        connections={"total": 3},
    )


def topic(name: str, appended: int, records: int | None) -> TopicLine:
    counted = None if records is None else appended
    return answer(
        TopicLine,
        name=name,
        size_bytes=5000,
        record_count=records,
        record_count_exact=True,
        appended_records=counted,
        appended_bytes=appended * 10,
    )


def group(lag: int) -> GroupLine:
    return answer(GroupLine, group="g", state="Stable", member_count=1, lag_records=lag, lag_records_exact=True)


def test_rates_are_differences_by_time() -> None:
    """They are 0 for new topics and after a restart of the broker. Messages of plain topics are not counted."""
    before = Sample(10.0, counters(100), {"t": topic("t", 100, 100)}, {"g": group(50)})
    topics = {"t": topic("t", 300, 10), "new": topic("new", 500, 5), "plain": topic("plain", 90, None)}
    now = Sample(12.0, counters(300), topics, {"g": group(20)})
    found = rates(before, now)
    assert found.broker == BrokerRates(100, 1000, 2000, 200, 0)
    assert found.topics == [
        TopicRates("t", 100, 1000, 10, 5000),
        TopicRates("new", 0, 0, 5, 5000),
        TopicRates("plain", None, 0, None, 5000),
    ]
    assert found.groups == [GroupRates("g", "Stable", 1, 20, -15)]
    restarted = rates(now, before._replace(at_s=14.0))
    assert restarted.broker == BrokerRates(0, 0, 0, 0, 0)
    assert rates(before._replace(broker=None), now).broker is None


MANY = SampleRates(
    BrokerRates(1_234_567, 123_456_789, 123_456_789, 12_345, 0),
    connections=1_000,
    free_bytes=10**12,
    topics=[TopicRates(f"topic-{n:03}-{'x' * n}", n, n * 100, 1000 - n, n * 10**6) for n in range(200)],
    groups=[GroupRates(f"group-{n}\x1b[2J", "Stable", n, n * 10, -n) for n in range(30)],
)


@pytest.mark.parametrize(("width", "height"), [(80, 24), (200, 60), (80, 12)])
def test_screen_fits_the_terminal(width: int, height: int) -> None:
    """It shows the first topics, the groups with the most lag, and the keys. Names are escaped."""
    written = io.StringIO()
    console = Console(file=written, width=width, height=height, color_system=None, force_terminal=True)
    console.print(picture("LogMQ at 127.0.0.1:8080", MANY, "r", height))
    lines = written.getvalue().replace("\x1b[1m", "").replace("\x1b[7m", "").replace("\x1b[0m", "").splitlines()
    assert len(lines) <= height
    assert max(map(len, lines)) <= width
    assert "in 1,234,567/s, 123.5 MB/s   out 123.5 MB/s   requests 12,345/s   errors 0/s" in lines[1]
    text = "\n".join(lines)
    assert "topic-199" in text and "group-29\\u001b[2J" in text and "q quit" in lines[-1]


@pytest.mark.parametrize(("count", "last_column"), [(18_000, ["WAITING", "18,000"]), (0, ["GROWTH/S", "-"])])
def test_jobs_that_wait_for_others_get_a_column(count: int, last_column: list[str]) -> None:
    line = answer(GroupLine, group="shop", jobs=answer(GroupJobs, ready=2, waiting=count))
    sample = Sample(0.0, counters(0), {}, {"shop": line})
    written = io.StringIO()
    Console(file=written, width=80).print(picture("LogMQ", rates(sample, sample), "r", 24))
    assert [line.split()[-1] for line in written.getvalue().splitlines()[-3:-1]] == last_column


def test_each_key_selects_a_sort_order() -> None:
    """Groups are sorted by lag, or by name."""
    firsts = {order: str(topic_rows(MANY, order)[0][0])[:9] for order in "rmsn"}
    assert firsts == {"r": "topic-199", "m": "topic-000", "s": "topic-199", "n": "topic-000"}
    assert [group_rows(MANY, order)[0][3] for order in "rn"] == [290, 0]


def test_lag_in_bytes_is_not_ranked_against_lag_in_messages() -> None:
    """Each has its own columns, and the groups that are furthest behind in either come first."""
    lags = {"a": (None, 9000), "b": (None, 8000), "c": (5, None), "d": (0, 0), "e": (7, 10)}
    groups = {
        name: answer(GroupLine, group=name, lag_records=records, lag_records_exact=name != "e", lag_bytes=size)
        for name, (records, size) in lags.items()
    }
    rows = group_rows(rates(Sample(0, None, {}, groups), Sample(1, None, {}, groups)), "r")
    assert [(row[0], str(row[3]), row[5]) for row in rows] == [
        ("e", "<=7", 10), ("a", "None", 9000), ("c", "5", None), ("b", "None", 8000), ("d", "0", 0),
    ]  # fmt: skip


def test_without_a_terminal_it_prints_once(
    logmq_broker: Broker, logmq_topic: str, monkeypatch: pytest.MonkeyPatch, capsys: pytest.CaptureFixture[str]
) -> None:
    """Plain columns, for a file or a program."""
    monkeypatch.setenv("LOGMQ_SERVER", logmq_broker.address)
    logmq_broker.append(logmq_topic, "12345")
    assert logmq("top", "--interval", "200ms") == 0
    lines = [line.split() for line in capsys.readouterr().out.splitlines()]
    assert ["TOPIC", "IN/S", "BYTES/S", "MESSAGES", "SIZE"] in lines
    assert [logmq_topic, "0", "0", "1"] in [line[:4] for line in lines]


def test_text_only_port_is_explained(broker: ScriptedBroker, capsys: pytest.CaptureFixture[str]) -> None:
    """The error says that HTTP is needed, in words that suit every command."""
    assert logmq("top", "--server", broker.address) == 1
    error = capsys.readouterr().err
    assert error.startswith("logmq: this port does not serve HTTP")
    assert "use the broker's main port" in error


@pytest.mark.skipif(sys.platform == "win32", reason="there are no pseudo terminals")
def test_keys_work_without_enter(logmq_broker: Broker, tmp_path: Path) -> None:
    """The terminal is restored when q ends the command."""
    import pty  # noqa: PLC0415 - Windows has none
    import termios  # noqa: PLC0415

    ours, theirs = pty.openpty()
    termios.tcsetwinsize(theirs, (24, 80))
    before = termios.tcgetattr(theirs)
    command = [sys.executable, "-m", "logmq", "top", "--server", logmq_broker.address]
    environment = {**os.environ, "TERM": "xterm"}
    with subprocess.Popen(command, stdin=theirs, stdout=theirs, stderr=theirs, env=environment) as process:
        seen = b""
        for awaited, key in ((b"sorted by rate", b"s"), (b"sorted by size", b"q")):
            while awaited not in seen:
                seen += os.read(ours, 4096)
            os.write(ours, key)
        assert process.wait(30) == 0
    assert termios.tcgetattr(theirs) == before
    os.close(ours)
    os.close(theirs)
