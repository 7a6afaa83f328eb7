"""What stays of a batch when its log is compacted."""

import pytest
from tests.support.batches import with_producer

from logmq.limits import MIB
from logmq.records import batches
from logmq.records.batches import Compression, header_at
from logmq.records.compacting import emptied, gap, keys_in, without
from logmq.records.records import BatchRecord, MalformedRecord, decode, encode

RECORDS = [
    BatchRecord(
        100 + number, 1_000 + 7 * number, b"k%d" % number, None if number == 2 else b"v" * number, (("h", b"\xff"),)
    )
    for number in range(70)
]


@pytest.mark.parametrize("compression", list(Compression))
def test_a_batch_that_loses_records_keeps_everything_else(compression: Compression) -> None:
    """It keeps its offsets, producer and compression, and the other records keep their times and headers."""
    data = with_producer(encode(RECORDS, compression), 7, 3, 42)
    left = without(data, {100, 101, 169})
    assert batches.matches_checksum(left, 0)
    before, after = header_at(data, 0), header_at(left, 0)
    assert after.record_count == 67
    changed = {"length", "crc", "record_count", "max_timestamp_ms"}
    assert all(getattr(before, name) == getattr(after, name) for name in before._fields if name not in changed)
    assert list(decode(left, MIB)) == RECORDS[2:-1]
    assert after.max_timestamp_ms == RECORDS[-2].timestamp_ms


def test_keys_in_reports_keys_and_tombstones() -> None:
    """A record without a key is not a tombstone, even if its value is null."""
    data = encode([*RECORDS[:3], BatchRecord(103, 0, None, None)])
    assert list(keys_in(data)) == [(100, b"k0", False), (101, b"k1", False), (102, b"k2", True), (103, None, False)]


def test_a_batch_with_1_mib_keys_can_be_compacted() -> None:
    key = bytes(MIB)
    data = encode([BatchRecord(0, 0, key, b"old"), BatchRecord(1, 0, key, b"new")])
    assert [found[1] for found in keys_in(data)] == [key, key]
    assert [record.value for record in decode(without(data, {0}), 4 * MIB)] == [b"new"]


def test_offsets_that_do_not_ascend_are_refused() -> None:
    """They would make compaction remove the wrong records."""
    data = encode([BatchRecord(5, 0, b"a", b""), BatchRecord(5, 0, b"b", b"")])
    with pytest.raises(MalformedRecord):
        list(keys_in(data))


def test_empty_batches_keep_producer_state_and_fill_gaps() -> None:
    """A gap of more than 2**31 offsets takes several batches."""
    header = header_at(emptied(header_at(with_producer(encode(RECORDS, Compression.ZSTD), 7, 3, 42), 0)), 0)
    assert (header.base_offset, header.next_offset, header.record_count) == (100, 170, 0)
    assert (header.producer_id, header.base_sequence, header.compression) == (7, 42, 0)
    found = [header_at(data, 0) for data in gap(5, 5 + (1 << 31) + 10)]
    assert [(one.base_offset, one.next_offset) for one in found] == [
        (5, 5 + (1 << 31)),
        (5 + (1 << 31), 15 + (1 << 31)),
    ]
    assert gap(5, 5) == []
