"""The client's bulk encodings give the same results as the broker's functions for one record or key."""

import tracemalloc
from itertools import product

import pytest
from hypothesis import example, given
from hypothesis import strategies as st

from logmq.api.arguments.settings import seeds_of
from logmq.api.codec.value_codec import ValueCodec
from logmq.api.kafka.batches import ClientProducer, RecordOrigin, decode_batches, encode_batch
from logmq.api.kafka.key_hashes import partitions_of
from logmq.api.record import time_of
from logmq.errors import Damaged, UnreadableBatch
from logmq.records.records import BatchRecord, batch_of, decode, encode
from logmq.wire.partitioner import PARTITIONERS

SOURCE = RecordOrigin("orders", 0, 0)
FIELDS = st.none() | st.binary(max_size=8) | st.sampled_from([63, 64, 8191, 8192, 20_000]).map(bytes)
HEADERS = st.lists(st.tuples(st.text(max_size=3), FIELDS), max_size=2).map(tuple)
RECORDS = st.lists(st.tuples(FIELDS, FIELDS, HEADERS, st.integers(0, 100) | st.integers(0, 2**50)), min_size=1)
REPEATED_TIMES = [(None, b"", (), time) for time in (9, 9, 10, 10, 73, 137, 10, 8, 8, 9)]
"""Deltas of one byte return after those of two. The deltas 64 and 128 have the same first byte."""


@given(st.lists(st.binary(max_size=41)), st.integers(1, 10_000), st.sampled_from(list(PARTITIONERS)))
def test_keys_hashed_together_have_their_own_partitions(some: list[bytes], count: int, key_hash) -> None:
    keys = [bytes((byte + shift) % 256 for byte in key) for shift in (0, 1, 2, 127, 128, 255) for key in some] + some[
        :1
    ]
    assert list(partitions_of(keys, count, key_hash)) == [PARTITIONERS[key_hash](key, count) for key in keys]


@given(
    st.lists(st.tuples(st.integers(0, 300), st.integers(0, 300), st.sampled_from([1, 10_000])), max_size=5),
    st.integers(1, 10_000),
)
def test_remembered_keys_have_their_own_partitions(calls, count: int) -> None:
    """The keys of the calls overlap, and long keys fill the cache."""
    for first, key_count, size in calls:
        keys = [(b"%d" % number).ljust(size) for number in range(first, first + key_count)] * 2
        for layout in (count, count + 1):
            assert list(partitions_of(keys, layout, "crc32")) == [PARTITIONERS["crc32"](key, layout) for key in keys]


@pytest.mark.parametrize(("layout_count", "call_count"), [(1, 100), (10, 15)])
def test_remembered_keys_take_little_memory(layout_count: int, call_count: int) -> None:
    tracemalloc.start()
    try:
        for count, call in product(range(2, 2 + layout_count), range(call_count)):
            partitions_of([b"%d-%d" % (call, number) for number in range(1000)], count, "crc32")
        size, _ = tracemalloc.get_traced_memory()
    finally:
        tracemalloc.stop()
    assert size < 4_000_000


@pytest.mark.parametrize("count", [2, 63, 64, 65, 8192, 8193, 20_000])
def test_the_records_of_a_batch_have_consecutive_offsets(count: int) -> None:
    body = ValueCodec("orders", bytes, lambda: 0).outgoing(None, 0, b"value", None, None, None, None).body
    batch = encode_batch([body] * count, [0] * count, ClientProducer(1, 0), 0, transactional=False)
    assert [one.offset for one in decode(batch, 2**30)] == list(range(count))


@given(RECORDS)
@example(REPEATED_TIMES)
def test_the_broker_decodes_what_the_client_encodes(records) -> None:
    codec = ValueCodec("orders", bytes, lambda: 0)
    bodies = [codec.outgoing(None, 0, value, key, headers, None, None).body for key, value, headers, _ in records]
    batch = encode_batch(bodies, [time for *_, time in records], ClientProducer(1, 0), 0, transactional=False)
    assert [(one.key, one.value, one.headers, one.timestamp_ms) for one in decode(batch, 2**30)] == records


@given(RECORDS, st.sampled_from([1, 63, 64, 8191, 8192]))
@example(REPEATED_TIMES, 1)
def test_the_client_decodes_what_the_broker_encodes(records, gap: int) -> None:
    stored = [
        BatchRecord(5 + gap * n, time, key, value, headers) for n, (key, value, headers, time) in enumerate(records)
    ]
    ((found, end),) = decode_batches(encode(stored), (), SOURCE)
    assert [
        BatchRecord(one.offset, one.timestamp_ms, one.raw_key, one.value, one.raw_headers) for one in found
    ] == stored
    assert end == stored[-1].offset + 1


def test_a_bad_batch_is_an_error_that_says_where_to_continue() -> None:
    """Whether it was changed on its way, or its producer has put something else than records into it."""
    good = encode([BatchRecord(7, 0, None, b"value")])
    with pytest.raises(Damaged, match="next readable offset is 8"):
        list(decode_batches(good[:-3] + b"ue\x01", (), SOURCE))
    place = {"base_offset": 7, "last_offset_delta": 0, "record_count": 1, "base_timestamp_ms": 0, "max_timestamp_ms": 0}
    huge_key = good[61:65] + b"\xfe" + b"\xff" * 8 + b"\x7f"
    for body in (b"\xff" * 9, good[61:-2], good[61:] + b"\x00", huge_key):
        with pytest.raises(UnreadableBatch, match="next readable offset is 8"):
            list(decode_batches(batch_of(body=body, **place), (), SOURCE))


@pytest.mark.parametrize(
    ("server", "places"),
    [
        ("a:1, b:2", ["a:1", "b:2"]),
        (["a:1", "[::1]:2"], ["a:1", "[::1]:2"]),
        ("logmqs://me:a,b@a:1,b:2?verify=no", ["logmqs://a:1", "logmqs://b:2"]),
        ("logmqs://a:1,logmqs://b:2", ["logmqs://a:1", "logmqs://b:2"]),
    ],
)
def test_several_addresses(server, places) -> None:
    seeds = seeds_of(server, None, None)
    assert list(map(str, seeds)) == places
    assert len({(seed.login, seed.tls) for seed in seeds}) == 1


def test_addresses_with_and_without_tls_are_not_mixed() -> None:
    """Otherwise a failover would send the password in the clear."""
    with pytest.raises(ValueError, match="same TLS"):
        seeds_of(["logmqs://a:1", "b:2"], None, None)


def test_every_timestamp_has_a_date() -> None:
    """A Kafka producer can store any 64-bit number."""
    assert (time_of(-(2**63)).year, time_of(2**63 - 1).year) == (1, 9999)
