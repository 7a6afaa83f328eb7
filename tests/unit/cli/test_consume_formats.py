"""`logmq consume --format` and `--grep`, on records with everything that a record can have."""

import csv
import io
import json
import sys

import httpx2
import pytest
from tests.unit.cli.logmq_command import logmq

from logmq.api.record import Record
from logmq.cli.consuming.formats import rendering_of
from logmq.client.replies import Message
from logmq.testing import Broker

Output = pytest.CaptureFixture[bytes]


def stored(offset: int, time_ms: int | None, key: str | bytes | None, value: str | bytes | None, *headers) -> Record:
    key, value = (each.encode() if isinstance(each, str) else each for each in (key, value))
    return Record("t", 2, offset, value, key, headers, time_ms, offset + 1)


RECORDS = [
    stored(7, 1_767_225_600_123, "k", "one", ("source", b"web"), ("retry", None)),
    stored(9, None, None, None),
    stored(10, 0, b"\xfe", b"\xff%\x1b["),
]


def rendered(form: str | None, *messages: Record | Message, separator: str | None = None) -> bytes:
    return rendering_of(form, separator, "t").render(2, messages)


@pytest.mark.parametrize(
    ("pattern", "lines"),
    [
        (r"%t/%p@%o %T\n", [b"t/2@7 1767225600123", b"t/2@9 -1", b"t/2@10 0"]),
        (r"%k=%v\n", [b"k=one", b"=", b"\xfe=\xff%\x1b["]),
        (r"%s %S %V %K\n", [b"one 3 3 1", b" -1 -1 -1", b"\xff%\x1b[ 4 4 1"]),
        (r"%R\n", [b"\0\0\0\x03", b"\xff\xff\xff\xff", b"\0\0\0\x04"]),
        (r"[%h]\n", [b"[source=web,retry=NULL]", b"[]", b"[]"]),
        (r"100%%\t\\\x25é\n", ["100%\t\\%é".encode()] * 3),
    ],
)
def test_format_patterns_match_kcat(pattern: str, lines: list[bytes]) -> None:
    """Tokens mean the same as in kcat, and other text is printed unchanged."""
    assert rendered(pattern, *RECORDS) == b"".join([line + b"\n" for line in lines])


def test_format_patterns_work_on_plain_values() -> None:
    """Messages of the text protocol have no keys or timestamps."""
    message = Message(7, b"one")
    assert rendered(r"%p %o %v;", message) == b"2 7 one;"
    assert rendered("%k %K %T %h;", message) == b" -1 -1 ;"
    assert not rendering_of("%t %p %o %s", None, "t").whole
    assert rendering_of("%k", None, "t").whole


@pytest.mark.parametrize("form", ["%q", "%", "xml", ""])
def test_unknown_format_is_refused(form: str, capfdbinary: Output) -> None:
    """The error lists the formats, and no request is sent."""
    assert logmq("consume", "t", "--server", "127.0.0.1:1", "--format", form or "%") == 2
    assert b"use " in capfdbinary.readouterr().err


def test_csv_is_safe_for_spreadsheets() -> None:
    """No cell becomes a formula. Numbers stay numbers, and commas, quotes and newlines stay in their cell."""
    texts = ["=1+1", "+49 30", "-5", "-1e3", "@x", 'a,"b"\nc', "-"]
    records = [stored(n, 0, None, text) for n, text in enumerate(texts)]
    rows = list(csv.reader(io.StringIO(rendered("csv", *records).decode())))
    assert [row[4] for row in rows] == ["'=1+1", "'+49 30", "-5", "-1e3", "'@x", 'a,"b"\nc', "'-"]
    assert rendered("csv", RECORDS[0]) == b'2,7,2026-01-01 00:00:00.123,k,one,"source=web,retry=NULL"\n'
    assert rendered("csv", RECORDS[1]) == b"2,9,,,,\n"


def test_json_is_written_as_the_standard_library_writes_it() -> None:
    """Programs may depend on its spaces and escapes."""
    odd = 'é"\\\n\x00\x7f\u2028\U0001f600'
    messages = [*RECORDS, stored(1, 5, odd, odd, (odd, b"\xff")), Message(3, b"a"), Message(8, b"\xff")]
    lines = rendered("json", *messages).split(b"\n")[:-1]
    assert lines == [json.dumps(json.loads(line), ensure_ascii=False).encode() for line in lines]
    assert lines[1:3] + lines[4:] == [
        b'{"offset": 9, "partition": 2, "timestamp_ms": null, "key": null, "headers": [], "value": null}',
        b'{"offset": 10, "partition": 2, "timestamp_ms": 0, "key": {"base64": "/g=="}, "headers": [], '
        b'"base64": "/yUbWw=="}',
        b'{"offset": 3, "partition": 2, "value": "a"}',
        b'{"offset": 8, "partition": 2, "base64": "/w=="}',
    ]


@pytest.mark.parametrize(
    ("value", "fields"),
    [
        (b'{"id": 1, "total": 12.50}', ',"id": 1, "total": 12.50'),
        (b' {\r\n "a": [1,\n2]\n}\n', ',"a":[1,2]'),
        (b"{ }", ""),
        (b'{"t": NaN}', ',"t":null'),
        (b'{"_key": 1, "value_key": 2}', ',"value_key_":1,"value_key":2'),
        (b"[1,\n2]", ',"_value":[1,2]'),
        (b"21.5", ',"_value":21.5'),
        (b'{"a": 1} and more', ',"_value":"{\\"a\\": 1} and more"'),
        (b"", ',"_value":""'),
        (b'{"a": "\xff"}', ',"_base64":"eyJhIjogIv8ifQ=="'),
    ],
)
def test_jsonl_has_the_fields_of_values_as_columns(value: bytes, fields: str) -> None:
    """Each message is one line of valid JSON, whatever its value is."""
    line = rendered("jsonl", Message(7, value)).decode()
    assert line == f'{{"_partition":2,"_offset":7,"_time":null,"_key":null{fields}}}\n'


def test_jsonl_has_keys_times_and_headers() -> None:
    """The key is always text or null."""
    first, tombstone, binary = map(json.loads, rendered("jsonl", *RECORDS).splitlines())
    assert first == {
        "_partition": 2,
        "_offset": 7,
        "_time": "2026-01-01T00:00:00.123Z",
        "_key": "k",
        "_headers": {"source": "web", "retry": None},
        "_value": "one",
    }
    assert (tombstone["_value"], binary["_key"]) == (None, "\\xfe")


def test_control_characters_are_escaped_on_a_terminal(monkeypatch: pytest.MonkeyPatch) -> None:
    """The raw format is the exception, and JSON stays valid."""
    record = stored(0, 0, "\x9b", "a\x1b[2J\u202e\tb\nc")
    shown = b"a\\u001b[2J\\u202e\tb\nc\n"
    assert rendered("text", record) == shown
    assert rendered(None, record) != shown
    monkeypatch.setattr(sys.stdout, "isatty", lambda: True)
    assert rendered(None, record) == shown
    assert rendered(None, record, separator=":") == b"\\u009b:" + shown
    assert rendered("%v\\n", record) == shown
    assert rendered("raw", record) == "a\x1b[2J\u202e\tb\nc\n".encode()
    line = rendered("json", record)
    assert b"\x9b" not in line
    assert json.loads(line)["value"] == record.value.decode()
    assert rendered("text", RECORDS[2]) == b"\\xff%\\u001b[\n"


@pytest.fixture
def values(logmq_broker: Broker, logmq_topic: str, monkeypatch: pytest.MonkeyPatch) -> str:
    """A topic with some values; returns its name."""
    monkeypatch.setenv("LOGMQ_SERVER", logmq_broker.address)
    for value in (b"error 1", b"fine", b"two\nERROR 2", b"\xff\x00error 3", "Größe".encode(), b"error 4"):
        logmq_broker.append(logmq_topic, value)
    return logmq_topic


@pytest.mark.parametrize(
    ("args", "found"),
    [
        (["error"], b"error 1\n\xff\x00error 3\nerror 4\n"),
        (["ERROR", "-i", "-n", "2"], b"error 1\ntwo\nERROR 2\n"),
        (["^error [0-9]$", "--count", "9"], b"error 1\nerror 4\n"),
        (["^error", "-i", "--from", "-4", "-n1"], b"two\nERROR 2\n"),
        (["^GR.SSE$|^GR..E$", "-i"], "Größe\n".encode()),
        (["nothing"], b""),
    ],
)
@pytest.mark.parametrize("form", ["raw", "%k%v\\n"])
def test_grep_behaves_like_grep(args: list[str], found: bytes, form: str, values: str, capfdbinary: Output) -> None:
    """This covers anchors, case and counts, also in binary values."""
    assert logmq("consume", values, "--format", form, "--grep", *args) == 0
    assert capfdbinary.readouterr().out == found


def test_matches_are_printed_whole(logmq_broker: Broker, logmq_topic: str, capfdbinary: Output) -> None:
    """They keep their keys, in any partition, also if they are too large for one response."""
    records = [{"key": f"k{n}", "value": ("hit" if n % 7 == 0 else "no") + "x" * 10 * (n % 1000)} for n in range(3000)]
    for start in range(0, 3000, 1000):
        body = {"records": [{**record, "partition": 0} for record in records[start : start + 1000]]}
        httpx2.post(
            f"http://{logmq_broker.address}/topics/{logmq_topic}/records", json=body, timeout=60
        ).raise_for_status()
    command = ("consume", logmq_topic, "--server", logmq_broker.address, "--grep", "^hit", "--format", "%o %k %S;")
    assert logmq(*command) == 0
    sizes = [(n, len(str(record["value"]))) for n, record in enumerate(records) if n % 7 == 0]
    assert capfdbinary.readouterr().out.decode() == "".join(f"{n} k{n} {size};" for n, size in sizes)


def test_group_commits_past_messages_that_do_not_match(values: str, capfdbinary: Output) -> None:
    """With --count, it commits only up to the last message printed."""
    assert logmq("consume", values, "--group", "g", "--grep", "ERROR", "-n", "1") == 0
    assert logmq("consume", values, "--group", "g", "--grep", "fine") == 0
    assert logmq("consume", values, "--group", "g") == 0
    assert capfdbinary.readouterr().out == b"two\nERROR 2\n"


def test_invalid_regular_expression_is_refused(capfdbinary: Output) -> None:
    """The error says where it is wrong."""
    assert logmq("consume", "t", "--grep", "a(") == 2
    assert b"at position 1" in capfdbinary.readouterr().err
    assert logmq("consume", "t", "-i") == 2


def test_a_time_beyond_the_year_9999_is_an_empty_cell() -> None:
    """A producer that sends microseconds causes one; the record is still exported."""
    assert rendered("csv", stored(7, 1_767_225_600_123_000, "k", "one")) == b"2,7,,k,one,\n"
