"""`logmq dump` on a file of the index of keys."""

import json

from click.testing import CliRunner

from logmq.broker.consuming.index.entries import entries_of
from logmq.broker.consuming.index.runs import Coverage, Run
from logmq.cli.commands.dump import dump
from logmq.records.batches import HEADER_SIZE, header_at
from logmq.records.checksum import crc32c
from logmq.records.records import BatchRecord, encode
from logmq.storage.key_storage import CompactionMark


def test_entries_are_shown_unless_they_are_damaged(tmp_path):
    """The digest is part of the stored format: BLAKE2s of "abc" as in RFC 7693."""
    batch = encode([BatchRecord(0, 0, b"abc", b"value")])
    run = Run.of(Coverage(1, 0, CompactionMark(), 0, 1, 0), b"".join(entries_of(header_at(batch, 0), batch, 7, 0)))
    path = tmp_path / str(run.name)
    path.write_bytes(b"".join(run.parts))
    assert json.loads(CliRunner().invoke(dump, [str(path), "--format", "json"]).output) == {
        "digest": "508c5e8c327c14e2e1a72ba3",
        "offset": 0,
        "batch_position": 7,
        "batch_size": len(batch),
        "record_position": 0,
        "record_size": len(batch) - HEADER_SIZE,
        "record_crc": crc32c(batch),
    }

    path.write_bytes(b"".join(run.parts)[:-1])
    assert "damaged" in str(CliRunner().invoke(dump, [str(path)]).exception)
