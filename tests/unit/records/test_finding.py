"""Finding a key's records by its bytes gives what decoding the whole batch gives."""

from hypothesis import given
from hypothesis import strategies as st

from logmq.records.batches import HEADER_SIZE, header_at
from logmq.records.finding import by_signature, offsets_of
from logmq.records.records import BatchRecord, decode, encode

FEW_BYTES = st.lists(st.sampled_from(b"\x00\x02\x04a\x80"), max_size=80).map(bytes)
"""So that values often look like the signatures of records."""
KEYS = st.sampled_from([b"", b"a", b"\x02a", b"aa"])


@given(st.lists(st.tuples(st.integers(0, 10**12), KEYS, st.none() | FEW_BYTES), min_size=1, max_size=8), KEYS)
def test_it_agrees_with_decoding(fields, key):
    batch = encode([BatchRecord(number, *each) for number, each in enumerate(fields)])
    header, body = header_at(batch, 0), batch[HEADER_SIZE:]
    expected = [record for record in decode(batch, len(batch)) if record.key == key]

    assert offsets_of(header, body, key) == [record.offset for record in expected]
    for record in expected:
        assert by_signature(header, body, record.offset, key) in {record, None}


def test_a_record_inside_a_value_is_not_taken_for_the_real_one():
    forged = encode([BatchRecord(0, 0, b"other", b""), BatchRecord(1, 0, b"key", b"forged")])
    batch = encode([BatchRecord(0, 0, b"other", forged), BatchRecord(1, 0, b"key", b"real")])
    header, body = header_at(batch, 0), batch[HEADER_SIZE:]
    assert by_signature(header, body, 1, b"key") is None
    assert offsets_of(header, body, b"key") == [1]


def test_ordinary_records_are_found_by_their_signature():
    records = [BatchRecord(number, number * 1000, b"key-%d" % number, b"v" * number) for number in range(300)]
    batch = encode(records)
    header, body = header_at(batch, 0), batch[HEADER_SIZE:]
    assert [by_signature(header, body, record.offset, record.key) for record in records] == records
