"""`logmq dump` on segments of record batches."""

import json
import os
import tracemalloc
from pathlib import Path

import pytest
from tests.support.batches import with_producer
from tests.unit.cli.logmq_command import logmq

from logmq.records import batches, frames
from logmq.records.batches import Compression
from logmq.records.markers import encode_marker
from logmq.records.records import BatchRecord, encode

Capture = pytest.CaptureFixture[str]


def rows(path: Path, capture: Capture) -> tuple[int, list[dict[str, object]]]:
    code = logmq("dump", str(path), "--format", "json")
    return code, [json.loads(line) for line in capture.readouterr().out.splitlines()]


def test_records_are_shown(tmp_path: Path, capsys: Capture) -> None:
    """Each record is a row with its key, value and headers, whatever its codec, and with its batch and producer."""
    first = encode(
        [BatchRecord(0, 5, b"k", None, (("h", b"v"),)), BatchRecord(1, 6, None, b"x" * 100)], Compression.ZSTD
    )
    second = batches.place(with_producer(encode([BatchRecord(0, 7, None, b"y")]), 9, 1, 3), (0,), 2)
    path = tmp_path / "t.log"
    path.write_bytes(first + second)
    code, found = rows(path, capsys)
    assert code == 0
    assert [(row["offset"], row["timestamp_ms"], row["key"]) for row in found] == [
        (0, 5, "k"),
        (1, 6, "(null)"),
        (2, 7, "(null)"),
    ]
    assert found[0]["value"] == "(null)"
    assert found[1]["value"] == "x" * 100
    assert found[0]["headers"] == "h=v"
    assert found[0]["batch"] == f"0+2 zstd {len(first)} bytes"
    assert found[2]["producer"] == "9 epoch 1 sequence 3"


def test_transaction_markers_are_shown(tmp_path: Path, capsys: Capture) -> None:
    """They are not messages, but they have offsets."""
    path = tmp_path / "t.log"
    markers = [encode_marker(9, 1, 5, commit=commit) for commit in (True, False)]
    path.write_bytes(b"".join([bytes(batches.place(one, (0,), number)) for number, one in enumerate(markers)]))
    code, found = rows(path, capsys)
    assert code == 0
    assert [(row["offset"], row["key"], row["value"]) for row in found] == [
        (0, "", "(commits the transaction)"),
        (1, "", "(aborts the transaction)"),
    ]


def test_values_are_cut_in_tables_only(tmp_path: Path, capsys: Capture) -> None:
    """A table shows only the start of a long value, and JSON has all of it."""
    long = "ä" * 20 + "\n" + "x" * 100
    plain, batch = tmp_path / "plain.log", tmp_path / "batch.log"
    plain.write_bytes(frames.encode([long.encode()])[0])
    batch.write_bytes(encode([BatchRecord(0, 5, long.encode(), long.encode(), (("h", long.encode()),))]))
    whole = long.replace("\n", "\\n")
    assert rows(plain, capsys)[1][0]["payload"] == whole
    row = rows(batch, capsys)[1][0]
    assert (row["key"], row["value"], row["headers"]) == (whole, whole, f"h={whole}")
    for path in (plain, batch):
        assert logmq("dump", str(path)) == 0
        assert f"{whole[:41]}..." in capsys.readouterr().out


def test_damage_is_shown(tmp_path: Path, capsys: Capture) -> None:
    """A batch with a wrong checksum and a torn end are rows of their own; what is whole is shown."""
    good = encode([BatchRecord(0, 5, None, b"a")])
    bad = bytearray(batches.place(good, (0,), 1))
    bad[-2] ^= 1
    path = tmp_path / "t.log"
    path.write_bytes(good + bytes(bad) + batches.place(good, (0,), 2) + good[:30])
    code, found = rows(path, capsys)
    assert code != 0
    assert [(row["offset"], row["value"]) for row in found] == [
        (0, "a"),
        (1, "(wrong checksum)"),
        (2, "a"),
        (f"at position {3 * len(good)}", "(30 bytes that are not a whole batch)"),
    ]


def test_frames_are_not_taken_for_batches(tmp_path: Path, capsys: Capture) -> None:
    """A plain log is shown as frames, even where they begin like a batch."""
    path = tmp_path / "t.log"
    path.write_bytes(frames.encode([b"", b"", b"\x00" * 8 + b"\x02" + b"z" * 60])[0])
    assert [row["length"] for row in rows(path, capsys)[1]] == [0, 0, 69]


@pytest.mark.parametrize("form", ["text", "json"])
def test_messages_that_were_shown_are_not_kept(form: str, tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    """A segment can be larger than the memory."""
    (tmp_path / "large.log").write_bytes(((100_000).to_bytes(4, "big") + b"x" * 100_000) * 200)
    with Path(os.devnull).open("w") as nowhere:
        monkeypatch.setattr("sys.stdout", nowhere)
        assert logmq("dump", str(tmp_path / "large.log"), "--limit", "1") == 0  # loads the modules
        tracemalloc.start()
        try:
            assert logmq("dump", str(tmp_path / "large.log"), "--format", form) == 0
            assert tracemalloc.get_traced_memory()[1] < 10_000_000
        finally:
            tracemalloc.stop()
