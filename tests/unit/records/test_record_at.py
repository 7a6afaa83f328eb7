"""One record of a batch, without decoding the others."""

from random import Random

import pytest

from logmq.records.batches import Compression
from logmq.records.compacting import without
from logmq.records.records import BatchRecord, decode_from, encode, record_at


@pytest.mark.parametrize("gone_count", [0, 1, 150, 299])
def test_it_finds_exactly_the_records_that_compaction_left(gone_count: int) -> None:
    """Each offset gives its own record or none, also before and after the batch."""
    records = {at: BatchRecord(at, 5 * at, b"k%d" % at, b"v" * (at % 200), (("h", None),)) for at in range(1000, 1300)}
    gone = set(Random(gone_count).sample(sorted(records), gone_count))
    data = without(encode(list(records.values()), Compression.GZIP), gone)
    for offset in range(998, 1302):
        assert record_at(data, offset, 1_000_000) == (None if offset in gone else records.get(offset))


@pytest.mark.parametrize("gone_count", [0, 1, 30, 99])
def test_decoding_from_an_offset_gives_all_later_records(gone_count: int) -> None:
    records = [BatchRecord(at, 5 * at, b"k%d" % at, b"v" * (at % 200)) for at in range(1000, 1100)]
    gone = {record.offset for record in Random(gone_count).sample(records, gone_count)}
    data = without(encode(records), gone)
    for offset in range(998, 1103):
        expected = [record for record in records if record.offset >= offset and record.offset not in gone]
        assert list(decode_from(data, offset, 1_000_000)) == expected
