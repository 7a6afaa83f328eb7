"""`logmq produce --file`, and input as people save it, on a real broker."""

import json
import os
from collections.abc import Iterator
from dataclasses import dataclass
from pathlib import Path

import httpx2
import pytest
from tests.unit.cli.logmq_command import logmq

from logmq.testing import Broker


@dataclass
class Shell:
    """Runs `logmq produce` on a topic of its own."""

    address: str
    topic: str
    capture: pytest.CaptureFixture[str]

    def produce(self, *args: str, code: int = 0) -> str:
        """Returns standard error."""
        ended = logmq("produce", self.topic, "--server", self.address, *args)
        errors = self.capture.readouterr().err
        assert ended == code, errors
        return errors

    def load(self, name: str, content: str | bytes, *args: str, code: int = 0) -> str:
        """Store a file with this content; returns standard error."""
        Path(name).write_bytes(content if isinstance(content, bytes) else content.encode())
        return self.produce("--file", name, *args, code=code)

    def stored(self, field: str = "value") -> list:
        """A field of each record."""
        answer = httpx2.get(f"http://{self.address}/topics/{self.topic}/records", params={"count": 5000}, verify=False)
        return [record[field] for record in answer.json().get("records", [])]


@pytest.fixture
def shell(
    logmq_broker: Broker,
    logmq_topic: str,
    capsys: pytest.CaptureFixture[str],
    tmp_path: Path,
    monkeypatch: pytest.MonkeyPatch,
) -> Shell:
    """In an empty directory."""
    monkeypatch.chdir(tmp_path)
    return Shell(logmq_broker.address, logmq_topic, capsys)


ORDERS = 'id,customer,total\n1,Müller,12.50\n2,"García, ""Ana""",1234.5\n'
VALUES = ['{"id":1,"customer":"Müller","total":12.50}', '{"id":2,"customer":"García, \\"Ana\\"","total":1234.5}']
GERMAN = 'id;customer;total\r\n1;Müller;12,50\r\n2;"García, ""Ana""";1.234,5\r\n'


@pytest.mark.parametrize(
    "content",
    [
        pytest.param(ORDERS, id="clean"),
        pytest.param(ORDERS.replace("\n", "\r\n").encode("utf-8-sig"), id="excel-utf8"),
        pytest.param(ORDERS.replace("\n", "\r"), id="macintosh"),
        pytest.param(ORDERS.replace("\n", "\r\r\n"), id="python-on-windows"),
        pytest.param(GERMAN, id="decimal-comma"),
        pytest.param(GERMAN.replace(";", "\t"), id="tabs"),
        pytest.param(f"sep=;\n{GERMAN}", id="sep-line"),
        pytest.param(f"Orders in March,,\n,,\n{ORDERS},,\n\n", id="title"),
        pytest.param(f"# exported today\n{ORDERS}\x1a", id="comment"),
        pytest.param(ORDERS.replace("\n", ",,\n"), id="empty-columns"),
        pytest.param(ORDERS.replace("1234.5", '"1,234.5"').rstrip(), id="thousands"),
        pytest.param('id, customer, total\n1, Müller, 12.50\n2, "García, ""Ana""", 1234.5', id="typed"),
    ],
)
def test_a_table_gives_the_same_messages_however_it_was_saved(shell: Shell, content: str | bytes) -> None:
    """Each row is an object, and the key is the cell of the named column."""
    errors = shell.load("orders.csv", content, "--key-field", "id")
    assert (shell.stored(), shell.stored("key")) == (VALUES, ["1", "2"])
    assert errors.startswith("columns: id (number), customer (text), total (number)\n")


@pytest.mark.parametrize(
    ("cells", "values"),
    [
        (["10115", "01067"], ["10115", "01067"]),
        (["+4930123", "7"], ["+4930123", "7"]),
        (["1234567890123456", "7"], ["1234567890123456", "7"]),
        (["1E5", "2E3"], ["1E5", "2E3"]),
        (['"1,2"', "7"], ["1,2", "7"]),
        (["1.5E+10", "-.5", "", "NA", " 7 "], [1.5e10, -0.5, None, None, 7]),
        (["TRUE", "false", "NULL"], [True, False, None]),
        (["NA", "DE", ""], ["NA", "DE", None]),
        (["NA", "NA"], ["NA", "NA"]),
        (['"two\r\nlines"', "100%s", "=1+1"], ["two\nlines", "100%s", "=1+1"]),
    ],
)
def test_a_column_has_one_type(shell: Shell, cells: list[str], values: list[object]) -> None:
    """It is text unless every cell is a number, or every cell a boolean, that loses nothing."""
    shell.load("a.csv", "id,in %\n" + "".join(f"1,{cell}\n" for cell in cells))
    assert [json.loads(value)["in %"] for value in shell.stored()] == values


def test_a_cell_at_the_end_decides_the_type_of_the_first(shell: Shell, monkeypatch: pytest.MonkeyPatch) -> None:
    """The whole file is looked at before anything is stored, and the user learns which cell it was."""
    monkeypatch.setattr("logmq.cli.producing.input_file.CHUNK_SIZE", 64)
    monkeypatch.setattr("logmq.cli.producing.csv_table.CHUNK_SIZE", 2000)
    errors = shell.load("a.csv", "n,zip\r\n" + "".join(f"{n},10115\r\n" for n in range(500)) + "500,01067\r\n")
    assert shell.stored() == [f'{{"n":{n},"zip":"{"01067" if n == 500 else 10115}"}}' for n in range(501)]
    assert "column 'zip' is stored as text because line 502 has '01067'" in errors


@pytest.mark.parametrize(
    ("content", "words", "args", "value"),
    [
        ("a;b\nx;1.234\n", "line 2: '1.234' in column 'b'", ["--decimal-mark", ","], '{"a":"x","b":1234}'),
        ("a;b\nx;1,234\n", "--decimal-mark", ["--decimal-mark", ","], '{"a":"x","b":1.234}'),
        ("a;b\nx;1.100\n", "--decimal-mark", ["--text-column", "b"], '{"a":"x","b":"1.100"}'),
        ('a,b\nx,"1,659"\n', "'1,659' in column 'b'", ["--decimal-mark", ","], '{"a":"x","b":1.659}'),
        ("a;b\n24.12;1,659\n", "column 'b'", ["--text-column", "b"], '{"a":24.12,"b":"1,659"}'),
        ('a,b\n"1,2","1,659"\n', "column 'b'", ["--decimal-mark", "."], '{"a":"1,2","b":1659}'),
        ("ada@example.com\n", "does not look like a header", ["--columns", "a"], '{"a":"ada@example.com"}'),
        ("x,1\r", "line 1 has numbers", ["--columns", "a,b"], '{"a":"x","b":1}'),
        ("a,2026\nx,1\n", "--header-line 1", ["--header-line", "1"], '{"a":"x","2026":1}'),
        ("Orders\na,b\nx,1\n", "line 2 has 2 cells, but the header has 1", ["--header-line", "2"], '{"a":"x","b":1}'),
        ("a\nx|y\n", "--delimiter", ["--delimiter", r"\t"], '{"a":"x|y"}'),
        ("a\tb\r\nMü\t€\r\n".encode("utf-16"), "UTF-16", ["--encoding", "utf-16"], '{"a":"Mü","b":"€"}'),
        (b"a;b\r\nM\xfc;\x80\r\n", "line 2 is not UTF-8", ["--encoding", "cp1252"], '{"a":"Mü","b":"€"}'),
    ],
)
def test_ambiguous_tables_are_refused(
    shell: Shell, content: str | bytes, words: str, args: list[str], value: str
) -> None:
    """The error names the cause, and the option that resolves it."""
    assert words in shell.load("a.csv", content, code=1)
    shell.load("a.csv", content, *args)
    assert shell.stored() == [value]


@pytest.mark.parametrize(
    ("name", "content", "words"),
    [
        ("a.csv", 'a,b\n1,"x\ny"\n2,"z\n3,w\n', "line 4: a quoted cell is not closed"),
        ("a.csv", "a,b\n1,2\n3,4,5\n", "line 3 has 3 cells"),
        ("a.csv", "id,name,total,paid\n1,Ada,12.50,true\n2,Bob,17", "cut off: line 3 has 3 of 4 cells"),
        ("a.xlsx", "PK\x03\x04\n", "save the sheet as CSV"),
        ("a.json", '[{"a": 1}, {"a": 2}]', "jq -c '.[]'"),
        ("a.json", '[\n {"a": 1}\n]', "jq -c '.[]'"),
        ("a.json", '{\n "a": 1\n}', "jq -c . "),
        ("a.jsonl", '{"t": 1.5}\n{"t": NaN}\n', "line 2 was refused: this is not JSON: NaN"),
        ("a.jsonl", b'{"a": "M\xfcller"}\n', "--encoding cp1252"),
        ("a.jsonl", '{"offset": 0, "partition": 0, "value": "a"}\n', "use --format json to restore"),
    ],
)
def test_a_file_that_cannot_be_read_is_refused(shell: Shell, name: str, content: str | bytes, words: str) -> None:
    """Nothing of it is stored."""
    assert words in shell.load(name, content, code=1)
    assert shell.stored() == []


@pytest.mark.parametrize(
    ("content", "values", "note"),
    [
        ('a,b\n"1,250","12,50"\n"2,500","7,90"\n', [{"a": 1.25, "b": 12.5}, {"a": 2.5, "b": 7.9}], ""),
        ("ip;price\n192.168.100.101;1,5\n", [{"ip": "192.168.100.101", "price": 1.5}], ""),
        ("a;b\n1.200.300;1,5\n", [{"a": "1.200.300", "b": 1.5}], "if that is a number, use --decimal-mark"),
        ('a,b\n"101,102,103",1.5\n', [{"a": "101,102,103", "b": 1.5}], "column 'a' is stored as text"),
        ('a\n"1,234,567"\n"2,000,000"\n', [{"a": 1_234_567}, {"a": 2_000_000}], ""),
        ("version;user_ids\n1.10;7,12\n", [{"version": "1.10", "user_ids": "7,12"}], "'version' is stored as text"),
        ("Ada\nBob\n", [{"Ada": "Bob"}], "the first row is taken as the header"),
        ("a,b\n1\n2,3", [{"a": 1, "b": None}, {"a": 2, "b": 3}], "line 2 has fewer cells"),
        ("a,b,\n1,2", [{"a": 1, "b": 2}], ""),
        ("Report,,\nCreated,2026-01-01,\na,b,c\n1,x,3\n", [{"a": 1, "b": "x", "c": 3}], "the header is in line 3"),
        ("Author,Ada,\na,b,c\n1,x,3\n", [{"a": 1, "b": "x", "c": 3}], "the header is in line 2"),
        ("a,a,a_2\n1,2,3\n", [{"a": 1, "a_2_": 2, "a_2": 3}], "column 2 is stored as 'a_2_'"),
        ('a\tb\n1\t"Big" sale\n2\t"x"\n', [{"a": 1, "b": '"Big" sale'}, {"a": 2, "b": '"x"'}], "quotes are stored"),
        ('a\tb\n1\t"Big\n2\t12"\n', [{"a": 1, "b": '"Big'}, {"a": 2, "b": '12"'}], "quotes are stored"),
        ('a\tb\n1\t"two\nlines"\n', [{"a": 1, "b": "two\nlines"}], ""),
    ],
)
def test_cells_and_rows_are_read_as_a_spreadsheet_shows_them(
    shell: Shell, content: str, values: list, note: str
) -> None:
    """If the command has to make a choice, it prints a note."""
    assert note in shell.load("a.csv", content)
    assert list(map(json.loads, shell.stored())) == values


def test_one_column_can_prove_the_decimal_mark_of_another(shell: Shell) -> None:
    """A column without a name, such as the index that pandas writes, is numbered."""
    shell.load("a.csv", ";a;b\n0;1.234;0,5\n")
    assert shell.stored() == ['{"column1":0,"a":1234,"b":0.5}']


@pytest.fixture
def pipe(monkeypatch: pytest.MonkeyPatch) -> Iterator[int]:
    """The writing end of a pipe that is standard input."""
    reading, writing = os.pipe()
    with os.fdopen(reading) as stdin:
        monkeypatch.setattr("sys.stdin", stdin)
        yield writing


def test_a_table_can_come_through_a_pipe(shell: Shell, pipe: int) -> None:
    """The result is that of a file."""
    os.write(pipe, GERMAN.encode())
    os.close(pipe)
    shell.produce("--format", "csv")
    assert shell.stored() == VALUES


@pytest.mark.parametrize("encoding", ["utf-8", "utf-8-sig"])
def test_json_lines_are_stored_as_they_are(shell: Shell, encoding: str) -> None:
    """Also those that look like a record or like bytes. Keys can be nested, numbers or null."""
    lines = ['{"by": {"id": "Mü\\"ller"}, "n": 1.0}', '{"value": 1, "by": {"id": 7.0}}', '{"by.id": null}']
    shell.load("a.jsonl", "\r\n\r\n".join(lines).encode(encoding), "--key-field", "by.id")
    shell.load("b.ndjson", '{"base64": "AP8="}\n5\n')
    assert shell.stored() == [*lines, '{"base64": "AP8="}', "5"]
    assert shell.stored("key") == ['Mü"ller', "7", None, None, None]


def test_a_missing_key_field_is_named(shell: Shell) -> None:
    """The message lists the fields that there are."""
    errors = shell.load("orders.csv", ORDERS, "--key-field", "Id", code=1)
    assert "line 2 was refused: there is no field 'Id' for the key; the fields are 'id', 'customer', 'total'" in errors
    assert "no line is stored" in errors


def test_a_file_name_as_the_message_gets_a_hint(shell: Shell) -> None:
    """It is stored as it always was, unless the options make sense only for a file."""
    Path("notes").touch()
    assert "use --file orders.csv" in shell.produce("orders.csv")
    assert "use --file notes" in shell.produce("notes")
    assert shell.produce("see orders.csv") == shell.produce("x" * 5000) == ""
    assert "use --file orders.csv" in shell.produce("orders.csv", "--key-field", "id", code=2)
    assert shell.stored() == ["orders.csv", "notes", "see orders.csv", "x" * 5000]


@pytest.mark.parametrize(
    "args",
    [
        ["message"],
        ["--key", "k", "--key-field", "id"],
        ["--format", "raw", "--key-field", "id"],
        ["--format", "json", "--key-field", "id"],
        ["--format", "csv", "--key-separator", ":"],
        ["--format", "jsonl", "--delimiter", ";"],
        ["--delimiter", ";;"],
        ["--encoding", "bytes"],
        ["--columns", "a,b", "--header-line", "1"],
    ],
)
def test_options_that_contradict_each_other_are_refused(shell: Shell, args: list[str]) -> None:
    """None of them is silently ignored."""
    shell.load("orders.csv", ORDERS, *args, code=2)


def test_keyed_lines_may_use_a_tab_and_have_blank_lines(shell: Shell) -> None:
    """As in kcat, `\\t` is a tab. A line with only the separator is an empty message."""
    shell.load("a.txt", "a\tone\n\nb\ttwo\n\t\n\n", "--key-separator", r"\t")
    assert logmq("consume", shell.topic, "--server", shell.address, "--key-separator", r"\t") == 0
    assert shell.capture.readouterr().out == "a\tone\nb\ttwo\n\t\n"


def test_lines_may_end_with_a_carriage_return(shell: Shell) -> None:
    """As in an editor, also among line feeds. With `--encoding bytes`, carriage returns are content."""
    shell.load("a.txt", "a,1\rb,2\rc,3\n")
    shell.load("b.txt", "10%\r20%\n", "--encoding", "bytes")
    assert shell.stored() == ["a,1", "b,2", "c,3", "10%\r20%"]


def test_nothing_is_stored_of_a_file_whose_last_line_is_not_text(shell: Shell) -> None:
    content = (b"x" * 999 + b"\n") * 1100 + b"M\xfcller\n"
    assert "line 1,101 is not UTF-8" in shell.load("a.txt", content, code=1)
    assert shell.stored() == []


def test_a_pipe_that_stops_being_text_says_which_lines_are_stored(
    shell: Shell, pipe: int, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr("logmq.cli.producing.input_file.CHUNK_SIZE", 8)
    os.write(pipe, b"one\ntwo\nM\xfcller\n")
    os.close(pipe)
    assert "The lines before line 3 are stored" in shell.produce(code=1)
    assert shell.stored() == ["one", "two"]


def test_a_picture_is_refused_with_the_format_that_stores_it(shell: Shell) -> None:
    assert "--format whole" in shell.load("a", PICTURE, code=1)
    assert shell.stored() == []


def test_a_line_without_a_value_is_refused_but_an_exported_tombstone_is_not(shell: Shell) -> None:
    as_records = ("--format", "json")
    exported = '{"offset": 0, "key": "a", "value": null}\n{"offset": 1, "key": "b", "base64": "/w=="}\n'
    assert "warning" not in shell.load("a", exported, *as_records)

    said = shell.load("a", '{"key": "a", "value": 1}\n{"key": "b"}\n', *as_records, code=1)
    assert 'line 2 was refused: value: the record has no "value"' in said
    assert shell.stored("key") == ["a", "b"]


def test_records_as_python_and_pandas_write_them(shell: Shell) -> None:
    """A whole number may end in .0, seconds are refused, and NaN is named."""
    as_records = ("--format", "json")
    assert "warning" not in shell.load("a", '{"value": 1, "timestamp_ms": 1767225600000.0}', *as_records)
    assert "1767225600 is 1970-01-21" in shell.load(
        "a", '{"value": 1, "timestamp_ms": 1767225600}', *as_records, code=1
    )
    assert "line 2 was refused: this is not JSON: NaN" in shell.load("a", '{}\n{"value": NaN}\n', *as_records, code=1)
    assert "use --format jsonl" in shell.load("a", '{"id": 1}', *as_records, code=1)
    assert shell.stored("timestamp_ms") == [1_767_225_600_000]


# -- whole files and arrays --------------------------------------------------------------------------------------------

PICTURE = b"\x89PNG\r\n\x1a\n\0\0\0\rIHDR\xff\n\xfe\n"


def stored_bytes(shell: Shell) -> list[bytes]:
    url = f"http://{shell.address}/topics/{shell.topic}/records"
    return [httpx2.get(f"{url}/{offset}", verify=False).content for offset in range(len(shell.stored()))]


@pytest.mark.parametrize("content", [PICTURE, b"PK\x03\x04\n", b"", b" \r\n", "a\nb\n".encode("utf-16"), b"[\n{}]"])
def test_whole_file_is_one_unchanged_message(shell: Shell, content: bytes) -> None:
    assert "1 message stored" in shell.load("a.csv", content, "--format", "whole", "--dedup-id", "a")
    assert stored_bytes(shell) == [content]


def test_whole_file_is_converted_if_its_encoding_is_named(shell: Shell) -> None:
    shell.load("a.txt", b"M\xfcller\r\n", "--format", "whole", "--encoding", "cp1252")
    assert shell.stored() == ["Müller\r\n"]


def test_whole_file_above_the_message_size_limit_is_refused(shell: Shell) -> None:
    assert "the message was refused" in shell.load("a.bin", b"x" * (2**20 + 1), "--format", "whole", code=1)
    assert shell.stored() == []


@pytest.mark.parametrize("encoding", ["utf-8", "utf-8-sig"])
def test_each_element_of_an_array_is_a_message(shell: Shell, encoding: str) -> None:
    """Only the space between tokens is removed: numbers keep their digits."""
    text = '[\r\n {"a": 1.10,\n  "b": "ü x"},\n [{"c": 12345678901234567890123}], "text", null\n]\n'
    shell.load("a.json", text.encode(encoding), "--format", "array")
    assert shell.stored() == ['{"a":1.10,"b":"ü x"}', '[{"c":12345678901234567890123}]', '"text"', "null"]


def test_elements_can_have_keys(shell: Shell) -> None:
    shell.load("a.json", '[{"id": 7}, {"id": "x"}]', "--format", "array", "--key-field", "id")
    assert shell.stored("key") == ["7", "x"]


@pytest.mark.parametrize(
    ("content", "words"),
    [
        ('[{"id": 1},\n{"id"', "is not one JSON array"),
        ('[{"id": 1}]\n[{"id": 2}]', "is not one JSON array"),
        ('{"id": 1}', "use --format jsonl"),
        (b'[{"id": "M\xfcller"}]', "--encoding cp1252"),
        ('[{"id": 1}, {}]', "element 2 was refused"),
    ],
)
def test_nothing_of_a_faulty_array_is_stored(shell: Shell, content: str | bytes, words: str) -> None:
    assert words in shell.load("a.json", content, "--format", "array", "--key-field", "id", code=1)
    assert shell.stored() == []


@pytest.mark.parametrize(
    ("content", "advice"),
    [
        (b'[\n  {"a": 1}\n]\n', "--format array"),
        (b'[{"a": 1},\n {"a": 2}]\n', "--format array"),
        (b'{\n  "a": 1\n}\n', "--format whole"),
    ],
)
def test_multi_line_json_needs_a_format(shell: Shell, content: bytes, advice: str) -> None:
    assert advice in shell.load("a", content, code=1)
    shell.load("a", content, "--format", "raw")
    assert len(shell.stored()) == content.count(b"\n")


@pytest.mark.parametrize("content", ['{"a": 1}\n{"a": 2}\n', "[INFO] started,\n", "[1, 2]\n[3]\n", "a\x01b\n", "{}\n"])
def test_ordinary_lines_get_no_warning(shell: Shell, content: str) -> None:
    assert len(shell.load("a", content).splitlines()) == 1


def test_json_files_that_are_not_lines_name_their_format(shell: Shell) -> None:
    assert "--format array" in shell.load("a.json", '[\n {"a": 1}\n]', code=1)
    assert "--format whole" in shell.load("a.json", '{\n "a": 1\n}', code=1)
