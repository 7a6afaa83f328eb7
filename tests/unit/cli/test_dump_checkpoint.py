"""`logmq dump` on the checkpoint."""

import json
from pathlib import Path

import pytest
from tests.unit.cli.logmq_command import logmq

from logmq.storage.engine import Appended
from logmq.storage.local import checkpoint
from logmq.storage.local.checkpoint import Checkpoint, LogCheckpoint
from logmq.storage.local.names import CHECKPOINT
from logmq.storage.producers import Remembered
from logmq.storage.transactions import AbortEntry, LogTransactions, Undecided


def test_each_log_is_a_row(tmp_path: Path, capsys: pytest.CaptureFixture[str]) -> None:
    """A row shows where the log begins and ends, and how many producers and transactions it remembers."""
    producer = (9, 1, (Remembered(0, 2, Appended(0, 3, 50)),))
    known = LogTransactions({9: Undecided(0, 3)}, [AbortEntry(1, 0, 8, 2)], 1)
    made = Checkpoint(7, 60, {1: LogCheckpoint(0, 0, 3, 200, 50, (producer,), known), 2: LogCheckpoint(4, 5, 6, 7, 8)})
    path = tmp_path / CHECKPOINT
    path.write_bytes(checkpoint.encode(made))
    assert logmq("dump", str(path), "--format", "json") == 0
    columns = (
        "log_id",
        "log_start_offset",
        "base_offset",
        "end_offset",
        "end_position",
        "last_append_ms",
        "producers",
        "transactions",
    )
    assert [json.loads(line) for line in capsys.readouterr().out.splitlines()] == [
        dict(zip(columns, (1, 0, 0, 3, 200, 50, 1, "1 undecided, 1 aborted"), strict=True)),
        dict(zip(columns, (2, 4, 5, 6, 7, 8, 0, ""), strict=True)),
    ]
    assert logmq("dump", str(path)) == 0
    assert capsys.readouterr().out.split("\n")[0].split() == list(columns)
