"""Produce: stored batches, and refused ones with Kafka's codes, in every version."""

import struct
from datetime import UTC, datetime, timedelta
from typing import Any
from uuid import UUID, uuid5

import pytest
from crc32c import crc32c
from hypothesis import given
from hypothesis import strategies as st
from kio.index import load_request_schema
from kio.serial import entity_reader
from msgspec.structs import astuple, replace
from tests.support.batches import with_producer
from tests.support.waiting import eventually, turns
from tests.unit.protocols.kafka.kafka_session import NOW_MS, Stage, batch, encode_request, fetch_fields, produce_fields

from logmq.config import DAY, HOUR
from logmq.model import Format, TopicPartition
from logmq.protocols.kafka.api import APIS
from logmq.protocols.kafka.framing import Frames, parse
from logmq.protocols.kafka.produce_request import read_produce
from logmq.protocols.kafka.topic_ids import NO_ID, topic_id
from logmq.records import batches
from logmq.records.batches import Compression
from logmq.records.compression import compress
from logmq.records.records import BatchRecord, batch_of, decode, encode

VERSIONS = range(APIS[0].min_version, APIS[0].max_version + 1)
IDS_SINCE = 13


def id_of(name: str) -> UUID:
    """Some id."""
    return uuid5(NO_ID, name)


@pytest.fixture
async def topic(staged: Stage) -> str:
    await staged.broker.topics.create("t", format=Format.BATCH, partition_count=3)
    return "t"


def patched(data: bytes, position: int, replacement: bytes, *, sealed: bool = True) -> bytes:
    """A batch with some bytes replaced, and with a valid checksum if `sealed`."""
    changed = bytearray(data)
    changed[position : position + len(replacement)] = replacement
    if sealed:
        struct.pack_into(">I", changed, 17, crc32c(bytes(changed[21:])))
    return bytes(changed)


@pytest.mark.parametrize("version", VERSIONS)
async def test_kio_reads_every_version(staged: Stage, topic: str, version: int) -> None:
    """The hand-packed response has the same content in every version: offsets, codes, and reasons where possible."""
    client = staged.session()
    name: Any = topic_id(staged.broker.topics.get(topic)) if version >= IDS_SINCE else topic
    sent = produce_fields(name, batch(b"a", b"b"), batch(b"c"), b"", batch(b"d"))
    response = await client.ask("produce", version, **sent)
    (answered,) = response.responses
    assert (answered.topic_id if version >= IDS_SINCE else answered.name) == name
    first, second, third, fourth = answered.partition_responses
    assert [each.index for each in answered.partition_responses] == [0, 1, 2, 3]
    assert (first.error_code.value, first.base_offset, second.base_offset) == (0, 0, 0)
    assert third.error_code.name == "invalid_record"
    assert fourth.error_code.name == "unknown_topic_or_partition"
    assert response.throttle_time == timedelta(0)
    if version >= 8:
        assert first.error_message is None
        assert "partitions 0 to 2" in fourth.error_message
    again = (await client.ask("produce", version, **sent)).responses[0].partition_responses[0]
    assert again.base_offset == 2


async def test_an_unknown_id_has_its_own_error(staged: Stage) -> None:
    """No topic is created for it."""
    response = await staged.session().ask("produce", 13, **produce_fields(UUID(int=7), batch(b"a")))
    assert response.responses[0].topic_id == UUID(int=7)
    assert response.responses[0].partition_responses[0].error_code.name == "unknown_topic_id"
    assert [topic.name for topic in staged.broker.topics] == ["__consumer_offsets"]


@pytest.mark.parametrize("version", VERSIONS)
@given(
    names=st.lists(st.text(max_size=300), max_size=4),
    records=st.lists(st.none() | st.binary(max_size=300), max_size=4),
    acks=st.integers(-(2**15), 2**15 - 1),
    transactional_id=st.none() | st.text(max_size=20),
)
def test_requests_are_read_as_kio_reads_them(
    version: int, names: list[str], records: list[bytes | None], acks: int, transactional_id: str | None
) -> None:
    """The hand-written decoder agrees with kio's."""
    partitions = [{"index": index, "records": data} for index, data in enumerate(records)]
    fields: dict[str, Any] = {
        "transactional_id": transactional_id,
        "acks": acks,
        "timeout": timedelta(milliseconds=1234),
        "topic_data": [{"name": name, "topic_id": id_of(name), "partition_data": partitions} for name in names],
    }
    frame = parse(encode_request("produce", version, fields))
    ours = read_produce(frame)
    reader: Any = entity_reader(load_request_schema(0, version))
    kios, _ = reader(frame.data, frame.position)
    assert (ours.acks, ours.timeout_ms, ours.transactional_id) == (kios.acks, 1234, kios.transactional_id)
    assert [
        (topic.name, topic.topic_id, [astuple(each)[:2] for each in topic.partitions]) for topic in ours.topics
    ] == [
        (
            getattr(each, "name", ""),
            (each.topic_id or NO_ID).bytes if version >= IDS_SINCE else b"",
            [(one.index, one.records or b"") for one in each.partition_data],
        )
        for each in kios.topic_data
    ]


@pytest.mark.parametrize("acks", [-1, 1])
async def test_acks_1_and_all_wait_for_the_commit(staged: Stage, topic: str, acks: int) -> None:
    """With either of them, there is no acknowledgement before the commit."""
    client = staged.session()
    staged.broker.held = True
    sent = client.send("produce", 7, **produce_fields(topic, batch(b"x"), acks=acks))
    await turns()
    assert client.order() == []
    await staged.broker.commit()
    await eventually(lambda: client.order() == [sent])


@pytest.mark.parametrize("acks", [2, -2, 32767])
async def test_other_acks_are_refused(staged: Stage, topic: str, acks: int) -> None:
    """With acks other than 0, 1 and -1, nothing is stored."""
    response = await staged.session().ask("produce", 9, **produce_fields(topic, batch(b"x"), acks=acks))
    (answered,) = response.responses[0].partition_responses
    assert answered.error_code.name == "invalid_required_acks"
    assert staged.broker.bounds(TopicPartition(topic, 0)).high_watermark == 0


GOOD = batch(b"one", b"two")
OLD = struct.pack(">qiIbb", 0, 30, 0, 0, 0) + b"\xff" * 50
BAD_BATCHES = {
    "bad crc": (patched(GOOD, 70, b"\xff", sealed=False), "corrupt_message"),
    "cut off": (GOOD[:-1], "corrupt_message"),
    "cut in its header": (GOOD[:40], "corrupt_message"),
    "length beyond the frame": (patched(GOOD, 8, struct.pack(">i", 1 << 30)), "corrupt_message"),
    "negative length": (patched(GOOD, 8, struct.pack(">i", -5)), "corrupt_message"),
    "wrong count": (patched(GOOD, 57, struct.pack(">i", 3)), "invalid_record"),
    "more records than bytes": (
        patched(patched(GOOD, 57, struct.pack(">i", 1 << 20)), 23, struct.pack(">i", (1 << 20) - 1)),
        "invalid_record",
    ),
    "no records": (patched(patched(GOOD, 57, struct.pack(">i", 0)), 23, struct.pack(">i", -1)), "invalid_record"),
    "wrong last offset": (patched(GOOD, 23, struct.pack(">i", 7)), "invalid_record"),
    "magic 0": (OLD, "unsupported_for_message_format"),
    "magic 1": (patched(OLD, 16, b"\x01", sealed=False), "unsupported_for_message_format"),
    "magic 3": (patched(GOOD, 16, b"\x03", sealed=False), "unsupported_for_message_format"),
    "unknown compression": (patched(GOOD, 21, struct.pack(">h", 7)), "invalid_record"),
    "control": (patched(GOOD, 21, struct.pack(">h", batches.CONTROL)), "invalid_record"),
    "transactional": (patched(GOOD, 21, struct.pack(">h", batches.TRANSACTIONAL)), "invalid_record"),
    "no epoch": (with_producer(GOOD, 7, -1, 0), "invalid_record"),
    "two of one producer": (with_producer(GOOD, 7, 0, 0) * 2, "invalid_record"),
    "good, then garbage": (GOOD + b"garbage", "corrupt_message"),
    "nothing": (b"", "invalid_record"),
    "too large": (batch(b"x" * (1 << 20)), "message_too_large"),
}


@pytest.mark.parametrize("name", BAD_BATCHES)
async def test_bad_batches_are_refused(staged: Stage, topic: str, name: str) -> None:
    """An invalid batch stores nothing; other partitions in the request are stored, and the connection stays open."""
    data, code = BAD_BATCHES[name]
    client = staged.session()
    response = await client.ask("produce", 9, **produce_fields(topic, data, GOOD))
    bad, good = response.responses[0].partition_responses
    assert bad.error_code.name == code
    assert bad.error_message
    assert (bad.base_offset, good.base_offset) == (-1, 0)
    assert staged.broker.bounds(TopicPartition(topic, 0)).high_watermark == 0
    assert not client.lost


@pytest.mark.parametrize("name", ["", ".", "a b", "x" * 250, "\u00e9", "__consumer_offsets"])
async def test_illegal_names_are_refused(staged: Stage, name: str) -> None:
    """No topic is created for an invalid name or an internal one."""
    response = await staged.session().ask("produce", 9, **produce_fields(name, GOOD))
    assert response.responses[0].name == name
    assert response.responses[0].partition_responses[0].error_code.name == "invalid_topic_exception"


async def test_a_first_message_makes_its_topic(staged: Stage) -> None:
    """A Produce for a missing topic creates it; two requests on one connection keep their order."""
    client = staged.session()
    ids = [client.send("produce", 9, **produce_fields("new", batch(value))) for value in (b"1", b"2", b"3")]
    await eventually(lambda: client.order() == ids)
    assert staged.broker.topics.get("new").format is Format.BATCH
    chunk = await staged.broker.read(TopicPartition("new", 0), 0, 1000)
    found = [next(iter(decode(chunk.data[start:], 100))) for start, _ in batches.headers(chunk.data)]
    assert [(each.offset, each.value) for each in found] == [(0, b"1"), (1, b"2"), (2, b"3")]


async def test_batches_are_stored_as_they_came(staged: Stage, topic: str) -> None:
    """Except for the base offset and the leader epoch, which the broker sets."""
    client = staged.session()
    data = encode([BatchRecord(0, NOW_MS, b"k", None, (("h", b"v"), ("n", None)))], Compression.ZSTD)
    for _ in range(2):
        await client.ask("produce", 9, **produce_fields(topic, data))
    chunk = await staged.broker.read(TopicPartition(topic, 0), 1, 1000)
    assert chunk.data == struct.pack(">q", 1) + data[8:]


@pytest.mark.parametrize("count", [1, 3])
@pytest.mark.parametrize("piece_size", [1 << 20, 4096, 77])
async def test_large_requests_are_stored_as_they_came(staged: Stage, topic: str, count: int, piece_size: int) -> None:
    """The number of chunks that they arrive in changes neither their batches nor other data."""
    client = staged.session()
    value = bytes(range(256)) * 40
    made = [encode([BatchRecord(number, NOW_MS, None, value) for number in range(3)]) for _ in range(count)]
    sent = encode_request("produce", 9, produce_fields(topic, b"".join(made))) * 2
    for position in range(0, len(sent), piece_size):
        client.connection.data_received(sent[position : position + piece_size])
    await eventually(lambda: len(client.order()) == 2)
    expected = [struct.pack(">q", 3 * number) + each[8:] for number, each in enumerate(made * 2)]
    chunk = await staged.broker.read(TopicPartition(topic, 0), 0, 1 << 20)
    assert chunk.data == b"".join(expected)


@pytest.mark.parametrize("version", VERSIONS)
@pytest.mark.parametrize("piece_size", [1 << 20, 4096])
def test_large_records_are_not_copied(version: int, piece_size: int) -> None:
    """They are a view of the request, which is writable if it arrived in several chunks."""
    records = bytes(100_000)
    partitions = [{"index": 0, "records": records}]
    fields = {"transactional_id": None, "acks": 1, "timeout": timedelta(0)}
    topic = {"name": "t", "topic_id": id_of("t"), "partition_data": partitions}
    sent = encode_request("produce", version, {**fields, "topic_data": [topic]})
    frames = Frames(1 << 20)
    (frame,) = [
        frame
        for position in range(0, len(sent), piece_size)
        for frame in frames.feed(sent[position : position + piece_size])
    ]
    read = read_produce(frame).topics[0].partitions[0].records
    assert isinstance(read, memoryview) and read.obj is frame.data and read == records
    assert read.readonly == (piece_size > len(sent))


async def test_log_append_time_is_the_brokers(staged: Stage) -> None:
    """With message.timestamp.type=LogAppendTime, records get the broker's time, which is also in the response."""
    await staged.broker.topics.create("t", format=Format.BATCH, overrides={"message.timestamp.type": "LogAppendTime"})
    client = staged.session()
    staged.clock.ms = NOW_MS + 5000
    response = await client.ask("produce", 9, **produce_fields("t", batch(b"x", timestamp_ms=1)))
    assert response.responses[0].partition_responses[0].log_append_time.timestamp() * 1000 == NOW_MS + 5000
    chunk = await staged.broker.read(TopicPartition("t", 0), 0, 1000)
    batches.check(chunk.data)
    assert [each.timestamp_ms for each in decode(chunk.data, 1000)] == [NOW_MS + 5000]


@pytest.mark.parametrize(
    ("overrides", "distance_ms", "code"),
    [
        ({}, HOUR, "none"),
        ({}, HOUR + 1, "invalid_timestamp"),
        ({}, -NOW_MS, "none"),
        ({"message.timestamp.after.max.ms": "1d"}, HOUR + 1, "none"),
        ({"message.timestamp.before.max.ms": "1000"}, -1001, "invalid_timestamp"),
        ({"message.timestamp.before.max.ms": "1000"}, -NOW_MS - 1, "none"),
        ({"message.timestamp.type": "LogAppendTime"}, HOUR + 1, "none"),
    ],
)
async def test_times_far_from_the_brokers_are_refused(
    staged: Stage, overrides: dict[str, str], distance_ms: int, code: str
) -> None:
    """As in Kafka 4: an hour ahead is the most by default. Records without a time, which is -1, are always taken."""
    await staged.broker.topics.create("t", format=Format.BATCH, overrides=overrides)
    records = batch(b"x", timestamp_ms=NOW_MS + distance_ms)
    response = await staged.session().ask("produce", 9, **produce_fields("t", records))
    assert response.responses[0].partition_responses[0].error_code.name == code


async def test_an_idempotent_producer_is_stored_once(staged: Stage, topic: str) -> None:
    """A repeated batch is answered with its first offset; one out of order has its own code."""
    client = staged.session()
    data = with_producer(batch(b"x"), 7, 0, 0)
    for _ in range(2):
        response = await client.ask("produce", 9, **produce_fields(topic, data))
        assert response.responses[0].partition_responses[0].base_offset == 0
    gap = with_producer(batch(b"y"), 7, 0, 9)
    response = await client.ask("produce", 9, **produce_fields(topic, gap))
    assert response.responses[0].partition_responses[0].error_code.name == "out_of_order_sequence_number"


async def test_an_idempotent_producer_is_stored_once_in_a_plain_topic(staged: Stage) -> None:
    """The same holds while the broker runs; a plain log cannot tell who wrote it, so the next one knows no producer."""
    await staged.broker.topics.create("p", format=Format.PLAIN)
    client = staged.session()
    for _ in range(2):
        response = await client.ask("produce", 9, **produce_fields("p", with_producer(batch(b"one"), 7, 0, 0)))
        assert response.responses[0].partition_responses[0].base_offset == 6
    assert staged.broker.bounds(TopicPartition("p", 0)).high_watermark == 7


PLAIN_REFUSALS = {
    "key": [BatchRecord(0, 0, b"k", b"v")],
    "null": [BatchRecord(0, 0, None, None)],
    "header": [BatchRecord(0, 0, None, b"v", (("h", b""),))],
}


@pytest.mark.parametrize("name", PLAIN_REFUSALS)
async def test_a_plain_topic_refuses_what_a_frame_cannot_hold(staged: Stage, name: str) -> None:
    """Keys, headers and null values are refused with a helpful reason."""
    await staged.broker.topics.create("p", format=Format.PLAIN)
    response = await staged.session().ask("produce", 9, **produce_fields("p", encode(PLAIN_REFUSALS[name])))
    (answered,) = response.responses[0].partition_responses
    assert answered.error_code.name == "invalid_record"
    assert "values only" in answered.error_message


@pytest.mark.parametrize("compression", list(Compression))
async def test_a_plain_topic_stores_values(staged: Stage, compression: Compression) -> None:
    """Values in any compression become frames, and a Kafka consumer reads them back."""
    await staged.broker.topics.create("p", format=Format.PLAIN)
    client = staged.session()
    data = encode(
        [BatchRecord(number, 0, None, value) for number, value in enumerate((b"hello", b"", b"w"))], compression
    )
    response = await client.ask("produce", 9, **produce_fields("p", data))
    assert response.responses[0].partition_responses[0].error_code.value == 0
    assert (await staged.broker.read(TopicPartition("p", 0), 0, 100)).data == b"\0\0\0\5hello\0\0\0\0\0\0\0\1w"
    fetched = await client.ask("fetch", 4, **fetch_fields("p", {0: 0}))
    records = bytes(fetched.responses[0].partitions[0].records)
    assert [(each.offset, each.value) for each in decode(records, 100)] == [(8, b"hello"), (12, b""), (17, b"w")]
    assert batches.header_at(records, 0).next_offset == 18


async def test_a_plain_topic_reports_only_offsets_that_are_true(staged: Stage) -> None:
    """That of a single record. Clients count on from the first of several, so all of these are reported as unknown."""
    await staged.broker.topics.create("p", format=Format.PLAIN)
    client = staged.session()

    async def reported(*values: bytes) -> tuple[int, Any]:
        response = await client.ask("produce", 9, **produce_fields("p", batch(*values, timestamp_ms=0)))
        (partition,) = response.responses[0].partition_responses
        return partition.base_offset, partition.log_append_time

    now = datetime.fromtimestamp(staged.clock.ms / 1000, UTC)
    assert await reported(b"one") == (6, now)
    base, _ = await reported(b"two", b"three", b"four")
    assert [base + number for number in range(3)] == [-3, -2, -1]
    assert await reported(b"five") == (38, now)


@pytest.mark.parametrize("compression", list(Compression))
async def test_a_compacted_topic_needs_keys(staged: Stage, compression: Compression) -> None:
    """A batch in which any record lacks a key is refused; empty keys and null values are fine."""
    await staged.broker.topics.create("c", format=Format.BATCH, overrides={"cleanup.policy": "compact"})
    client = staged.session()
    records = [
        BatchRecord(0, 200, b"k", b"v" * 300),
        BatchRecord(1, 100, b"", None),
        BatchRecord(2, 100_000, b"k" * 200, b""),
    ]

    async def produce(*records: BatchRecord) -> str:
        response = await client.ask("produce", 9, **produce_fields("c", encode(records, compression)))
        return str(response.responses[0].partition_responses[0].error_code.name)

    assert await produce(*records) == "none"
    assert await produce(*records, BatchRecord(3, 100, None, b"v")) == "invalid_record"
    assert await produce(BatchRecord(0, 100, None, b"v")) == "invalid_record"


WELL, LATE = BatchRecord(0, NOW_MS, b"k", b"v"), BatchRecord(0, NOW_MS + 2 * HOUR, b"k", b"v")
KEYLESS = BatchRecord(0, NOW_MS, None, b"v")
FAULTS: dict[str, tuple[Format, dict[str, str], list[BatchRecord], list[int]]] = {
    "keys missing": (Format.BATCH, {"cleanup.policy": "compact"}, [KEYLESS, WELL, KEYLESS], [0, 2]),
    "all keys missing": (Format.BATCH, {"cleanup.policy": "compact"}, [KEYLESS, KEYLESS], []),
    "wrong times": (Format.BATCH, {}, [WELL, LATE, WELL, LATE], [1, 3]),
    "more than a value": (Format.PLAIN, {}, [KEYLESS, WELL], [1]),
}


@pytest.mark.parametrize("version", [8, 9])
@pytest.mark.parametrize("name", FAULTS)
async def test_the_records_at_fault_are_named(staged: Stage, name: str, version: int) -> None:
    """Clients fail these with the reason and can send the others again; if none is named, it holds for all."""
    kind, overrides, records, expected = FAULTS[name]
    await staged.broker.topics.create("f", format=kind, overrides=overrides)
    data = encode([replace(record, offset=number) for number, record in enumerate(records)])
    response = await staged.session().ask("produce", version, **produce_fields("f", data))
    (answered,) = response.responses[0].partition_responses
    assert answered.error_code.value != 0
    assert [each.batch_index for each in answered.record_errors] == expected
    reasons = [each.batch_index_error_message for each in answered.record_errors]
    assert reasons == [answered.error_message, None][: len(expected)]


async def test_a_bomb_for_a_plain_topic_is_refused(staged: Stage) -> None:
    """A batch that would decompress to more than the topic allows is refused before that."""
    await staged.broker.topics.create("p", format=Format.PLAIN)
    for compression in list(Compression)[1:]:
        bomb = encode([BatchRecord(0, 0, None, b"\0" * (32 << 20))], compression)
        response = await staged.session().ask("produce", 9, **produce_fields("p", bomb))
        code = response.responses[0].partition_responses[0].error_code.name
        assert code in {"invalid_record", "message_too_large"}


async def test_a_bomb_cannot_claim_its_own_size(staged: Stage) -> None:
    """The number of records in a compressed batch is whatever its sender says."""
    await staged.broker.topics.create("p", format=Format.PLAIN)
    bomb = batch_of(
        body=compress(Compression.ZSTD, bytes(32 << 20)), base_offset=0, last_offset_delta=2**31 - 2,
        record_count=2**31 - 1, base_timestamp_ms=0, max_timestamp_ms=0, attributes=Compression.ZSTD,
    )  # fmt: skip
    response = await staged.session().ask("produce", 9, **produce_fields("p", bomb))
    assert "would become larger than" in response.responses[0].partition_responses[0].error_message


MAX_TIMESTAMP = 35


@pytest.mark.parametrize("claimed_ms", [-1, 0])
@pytest.mark.parametrize("compression", [Compression.NONE, Compression.ZSTD])
async def test_a_missing_largest_time_comes_from_the_records(
    staged: Stage, topic: str, compression: Compression, claimed_ms: int
) -> None:
    """Sarama before 1.45.1 sends -1: the records still have their age, and are found by time."""
    records = [BatchRecord(number, NOW_MS + time_ms, b"k", b"v") for number, time_ms in enumerate((0, 500, 200))]
    data = patched(encode(records, compression), MAX_TIMESTAMP, struct.pack(">q", claimed_ms))
    await staged.session().ask("produce", 9, **produce_fields(topic, batch(b"x"), data + batch(b"x"), data))
    for index, first in ((1, 1), (2, 1)):
        partition = TopicPartition(topic, index)
        assert staged.broker.statistics(partition).last_append_ms == NOW_MS + 500
        assert await staged.broker.find_timestamp(partition, NOW_MS + 300) == (first, NOW_MS + 500)
        chunk = await staged.broker.read(partition, 0, 1000)
        assert [each.timestamp_ms for each in decode(chunk.data, 1000)] == [NOW_MS, NOW_MS + 500, NOW_MS + 200]


async def test_records_without_a_time_count_from_their_arrival(staged: Stage, topic: str) -> None:
    """Consumers see that they have none, but they are found by the time at which the broker got them."""
    data = batch(b"a", timestamp_ms=-1)
    client = staged.session()
    for _ in range(2):
        await client.ask("produce", 9, **produce_fields(topic, data))
        staged.clock.ms += 1000
    partition = TopicPartition(topic, 0)
    assert staged.broker.statistics(partition).last_append_ms == NOW_MS + 1000
    assert await staged.broker.find_timestamp(partition, NOW_MS + 1) == (1, NOW_MS + 1000)
    chunk = await staged.broker.read(partition, 0, 1000)
    assert [each.timestamp_ms for each in decode(chunk.data, 1000)] == [-1]


async def test_an_unreadable_batch_without_its_largest_time_counts_from_its_arrival(staged: Stage, topic: str) -> None:
    """A few bytes that would expand to megabytes are not worth reading."""
    bomb = encode([BatchRecord(0, 5, None, b"\0" * (32 << 20))], Compression.ZSTD)
    data = patched(bomb, MAX_TIMESTAMP, struct.pack(">q", -1))
    await staged.session().ask("produce", 9, **produce_fields(topic, data))
    assert staged.broker.statistics(TopicPartition(topic, 0)).last_append_ms == NOW_MS


async def test_records_that_are_too_old_on_arrival_are_reported(
    staged: Stage, caplog: pytest.LogCaptureFixture
) -> None:
    """As in Kafka they are acknowledged and deleted at the next look, so the log names the topic, once an hour."""
    await staged.broker.topics.create("old", format=Format.BATCH, overrides={"retention.ms": "7d"})
    client = staged.session()

    async def put(age_ms: int) -> int:
        """The number of warnings."""
        caplog.clear()
        data = produce_fields("old", batch(b"x", timestamp_ms=staged.clock.ms - age_ms))
        response = await client.ask("produce", 9, **data)
        assert response.responses[0].partition_responses[0].error_code.name == "none"
        return sum("older than retention.ms" in record.message for record in caplog.records)

    assert [await put(7 * DAY), await put(8 * DAY), await put(8 * DAY)] == [0, 1, 0]
    staged.clock.ms += HOUR
    assert await put(8 * DAY) == 1


@pytest.mark.parametrize("format", Format)
async def test_the_response_has_the_log_start_offset(staged: Stage, format: Format) -> None:
    """Also for requests that repeat the last one."""
    await staged.broker.topics.create("t", format=format)
    client, partition = staged.session(), TopicPartition("t", 0)
    for _ in range(4):
        start = await staged.broker.trim(partition, staged.broker.records.bounds(partition).high_watermark)
        response = await client.ask("produce", 7, **produce_fields("t", batch(b"a")))
        assert response.responses[0].partition_responses[0].log_start_offset == start
    assert start > 0
