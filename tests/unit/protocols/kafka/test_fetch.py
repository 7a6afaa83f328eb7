"""Fetch: its records, its waits and its errors, in every version."""

import asyncio
from typing import Any
from uuid import UUID

import pytest
from tests.support.waiting import eventually
from tests.unit.protocols.kafka.kafka_session import (
    KafkaSession,
    Stage,
    batch,
    decode_response,
    fetch_fields,
    metadata_fields,
    produce_fields,
)

from logmq.errors import Damaged, PartitionUnreadable
from logmq.model import Bounds, Format, TopicPartition
from logmq.protocols.kafka.api import APIS
from logmq.protocols.kafka.handlers.fetch import RESPONSE_SIZE_MAX
from logmq.protocols.kafka.topic_ids import topic_id
from logmq.records import frames
from logmq.records.batches import headers
from logmq.records.records import BatchRecord, decode
from logmq.storage import conversion
from logmq.storage.engine import Append

VERSIONS = range(APIS[1].min_version, APIS[1].max_version + 1)
IDS_SINCE = 13


@pytest.fixture
async def topic(staged: Stage) -> str:
    await staged.broker.topics.create("t", format=Format.BATCH, partition_count=3)
    return "t"


def named(staged: Stage, topic: str, version: int) -> Any:
    """A topic as each version names it: by name or by id."""
    return topic_id(staged.broker.topics.get(topic)) if version >= IDS_SINCE else topic


async def put(client: KafkaSession, topic: str, *data: bytes) -> None:
    response = await client.ask("produce", 9, **produce_fields(topic, *data))
    assert all(one.error_code.value == 0 for one in response.responses[0].partition_responses)


@pytest.mark.parametrize("version", VERSIONS)
async def test_kio_reads_every_version(staged: Stage, topic: str, version: int) -> None:
    """The hand-packed response has the same content in every version: stored bytes, bounds and errors by partition."""
    client = staged.session()
    first, large = batch(b"a", b"b"), batch(b"x" * 100_000)
    await put(client, topic, first, large)
    name = named(staged, topic, version)
    response = await client.ask("fetch", version, **fetch_fields(name, {0: 0, 1: 0, 2: 0, 3: 0}))
    assert getattr(response, "session_id", 0) == 0
    (answered,) = response.responses
    assert (answered.topic_id if version >= IDS_SINCE else answered.topic) == name
    zero, one, two, missing = answered.partitions
    assert [each.partition_index for each in answered.partitions] == [0, 1, 2, 3]
    assert (bytes(zero.records), bytes(one.records), bytes(two.records or b"")) == (first, large, b"")
    assert [each.high_watermark for each in (zero, one, two)] == [2, 1, 0]
    assert [each.last_stable_offset for each in (zero, one, two)] == [2, 1, 0]
    if version >= 5:
        assert zero.log_start_offset == 0
    assert missing.error_code.name == "unknown_topic_or_partition"


@pytest.mark.parametrize(("size_max", "partition_size_max", "read_count"), [(10_000, 5000, 10), (1 << 20, 500, 4)])
async def test_partitions_that_cannot_fit_are_not_read(
    staged: Stage, size_max: int, partition_size_max: int, read_count: int
) -> None:
    await staged.broker.topics.create("wide", format=Format.BATCH, partition_count=50)
    client = staged.session()
    await put(client, "wide", *[batch(b"x" * 1000)] * 50)
    metrics = staged.broker.broker.led.metrics
    before = metrics.reads

    offsets = dict.fromkeys(range(50), 0)
    await client.ask(
        "fetch", 11, **fetch_fields("wide", offsets, max_bytes=size_max, partition_max_bytes=partition_size_max)
    )

    assert metrics.reads - before == read_count


async def test_an_unknown_id_has_its_own_error(staged: Stage, topic: str) -> None:
    """An id that no topic has, or no longer has, is UNKNOWN_TOPIC_ID; a topic that is created again gets a new id."""
    client = staged.session()
    old = topic_id(staged.broker.topics.get(topic))
    assert (await client.ask("fetch", 13, **fetch_fields(old, {0: 0}))).responses[0].partitions[0].error_code.value == 0
    await staged.broker.drop_topic(topic)
    await staged.broker.topics.create(topic, format=Format.BATCH)
    for unknown in (old, UUID(int=7)):
        response = await client.ask("fetch", 13, **fetch_fields(unknown, {0: 0}))
        assert response.responses[0].topic_id == unknown
        assert response.responses[0].partitions[0].error_code.name == "unknown_topic_id"


@pytest.mark.parametrize("offset", [-1, 3, 1 << 40, (1 << 63) - 1])
async def test_out_of_range(staged: Stage, topic: str, offset: int) -> None:
    """An offset before the log start or beyond the end is OFFSET_OUT_OF_RANGE at once, whatever the time limit."""
    client = staged.session()
    await put(client, topic, batch(b"a", b"b"))
    response = await client.ask("fetch", 11, **fetch_fields(topic, {0: offset}, wait_ms=3_600_000))
    assert response.responses[0].partitions[0].error_code.name == "offset_out_of_range"


async def test_an_offset_beyond_an_uncertain_end_is_not_out_of_range(staged: Stage, topic: str) -> None:
    """An object with later records may be missing, so the consumer must retry rather than reset its position."""

    def read(partition: TopicPartition, offset: int, size_max: int) -> None:
        raise PartitionUnreadable(str(partition))

    staged.broker.read_nowait = read  # type: ignore[attr-defined]
    response = await staged.session().ask("fetch", 11, **fetch_fields(topic, {0: 3}))
    assert response.responses[0].partitions[0].error_code.name == "not_leader_or_follower"


async def test_leader_epochs_are_compared(staged: Stage, topic: str) -> None:
    """A client with a newer leader epoch than the broker's gets an error (KIP-320)."""
    response = await staged.session().ask("fetch", 11, **fetch_fields(topic, {0: 0}, epoch=5))
    assert response.responses[0].partitions[0].error_code.name == "unknown_leader_epoch"
    response = await staged.session().ask("fetch", 11, **fetch_fields(topic, {0: 0}, epoch=0))
    assert response.responses[0].partitions[0].error_code.name == "none"


@pytest.mark.parametrize("session_id", [0, -1, 9])
async def test_only_full_requests_are_answered(staged: Stage, topic: str, session_id: int) -> None:
    """Epochs -1 and 0 mean a full request whatever the session id (kafka-go sends -1); no session is continued."""
    client = staged.session()
    await put(client, topic, batch(b"a"))
    for epoch in (-1, 0):
        fields = fetch_fields(topic, {0: 0}, session_id=session_id, session_epoch=epoch)
        response = await client.ask("fetch", 11, **fields)
        assert (response.error_code.name, response.session_id > 0) == ("none", epoch == 0)
        assert bytes(response.responses[0].partitions[0].records) == batch(b"a")
    for epoch in (-2, 1, 4):
        fields = fetch_fields(topic, {0: 0}, session_id=session_id, session_epoch=epoch)
        response = await client.ask("fetch", 11, **fields)
        assert (response.error_code.name, response.responses) == ("fetch_session_id_not_found", ())


async def test_min_bytes_are_waited_for(staged: Stage, topic: str) -> None:
    """A response waits for min_bytes over all partitions, but no longer than max_wait."""
    reader, writer = staged.session(), staged.session()
    data = batch(b"x" * 100)
    sent = reader.send("fetch", 11, **fetch_fields(topic, {0: 0, 1: 0}, wait_ms=3_600_000, min_bytes=2 * len(data)))
    await eventually(lambda: staged.broker.waits == 1)  # one for both partitions
    await put(writer, topic, data)
    await eventually(lambda: staged.broker.waits == 1)
    assert reader.order() == []
    await put(writer, topic, data, data)
    await eventually(lambda: reader.order() == [sent])
    began = asyncio.get_running_loop().time()
    response = await writer.ask("fetch", 11, **fetch_fields(topic, {0: 0}, wait_ms=30, min_bytes=1 << 20))
    assert 0.02 < asyncio.get_running_loop().time() - began < 5
    assert len(response.responses[0].partitions[0].records) == 2 * len(data)
    assert staged.broker.waits == 0


async def test_a_fetch_that_waits_for_many_bytes_reads_only_when_they_are_there(staged: Stage, topic: str) -> None:
    reader, writer = staged.session(), staged.session()
    data = batch(b"x" * 100)
    reader.send("fetch", 11, **fetch_fields(topic, {0: 0}, wait_ms=3_600_000, min_bytes=50 * len(data)))
    await eventually(lambda: staged.broker.waits == 1)
    for _ in range(50):
        await put(writer, topic, data)
    response = decode_response("fetch", 11, await reader.response())
    assert len(response.responses[0].partitions[0].records) == 50 * len(data)
    assert staged.broker.store.metrics.reads == 1


async def test_consumers_at_the_same_offset_share_one_read(staged: Stage, topic: str) -> None:
    """Each gets its own correlation id, and its next request, which differs only in the offset, the next record."""
    readers = [staged.session() for _ in range(5)]
    await readers[0].ask("fetch", 11, **fetch_fields(topic, {0: 0}))
    for offset, value in enumerate([b"first", b"second"]):
        fields = fetch_fields(topic, {0: offset}, wait_ms=3_600_000)
        sent = [reader.send("fetch", 11, **fields) for reader in readers]
        await put(staged.session(), topic, batch(value))
        for reader, correlation_id in zip(readers, sent, strict=True):
            (found,) = decode_response("fetch", 11, await reader.response()).responses[0].partitions
            assert [record.value for record in decode(found.records, 1000)] == [value]
            assert reader.order()[-1] == correlation_id
    assert staged.broker.store.metrics.reads == 2


async def test_a_wait_costs_nothing(staged: Stage, topic: str, monkeypatch: pytest.MonkeyPatch) -> None:
    """A waiting Fetch reads its partitions once, not repeatedly."""
    looks: list[TopicPartition] = []
    bounds = staged.broker.broker.records.bounds

    def look(partition: TopicPartition) -> Bounds:
        looks.append(partition)
        return bounds(partition)

    monkeypatch.setattr(staged.broker, "bounds", look)
    await staged.session().ask("fetch", 11, **fetch_fields(topic, {0: 0}, wait_ms=100))
    assert len(looks) <= 3


@pytest.mark.parametrize(("version", "error"), [(11, "unknown_topic_or_partition"), (13, "unknown_topic_id")])
async def test_a_dropped_topic_ends_the_wait(staged: Stage, topic: str, version: int, error: str) -> None:
    """A client that waits for a topic gets an error as soon as the topic is dropped, and again if it asks again."""
    reader = staged.session()
    fields = fetch_fields(named(staged, topic, version), {0: 0}, wait_ms=3_600_000)
    reader.send("fetch", version, **fields)
    await eventually(lambda: staged.broker.waits == 1)
    await staged.broker.drop_topic(topic)
    waited = decode_response("fetch", version, await reader.response())
    for response in (waited, await reader.ask("fetch", version, **fields)):
        (partition,) = response.responses[0].partitions
        assert (partition.error_code.name, partition.high_watermark, partition.records) == (error, -1, b"")


async def test_a_wait_does_not_continue_with_a_new_topic_of_the_same_name(
    staged: Stage, topic: str, monkeypatch: pytest.MonkeyPatch
) -> None:
    """A client that names a topic by its id never gets the records of its successor."""
    reader, writer = staged.session(), staged.session()
    watchers: list[Any] = []
    monkeypatch.setattr(staged.broker, "watch", lambda _, watcher: watchers.append(watcher))  # so that it hears late
    reader.send("fetch", 13, **fetch_fields(named(staged, topic, 13), {0: 0}, wait_ms=3_600_000))
    await staged.broker.drop_topic(topic)
    await staged.broker.topics.create(topic, format=Format.BATCH)
    await put(writer, topic, batch(b"new"))

    watchers[0](TopicPartition(topic, 0))
    response = decode_response("fetch", 13, await reader.response())
    (partition,) = response.responses[0].partitions
    assert (partition.error_code.name, partition.records) == ("unknown_topic_id", b"")


async def test_max_bytes_bound_a_response(staged: Stage, topic: str) -> None:
    """A response has at most max_bytes, and each partition its own limit, except for the response's first batch."""
    client = staged.session()
    one = batch(b"x" * 20_000)  # more than an index entry covers
    for _ in range(5):
        await put(client, topic, one, one, one)

    async def sizes(**limits: int) -> list[int]:
        response = await client.ask("fetch", 11, **fetch_fields(topic, {0: 0, 1: 0, 2: 0}, **limits))
        return [len(each.records or b"") for each in response.responses[0].partitions]

    assert await sizes() == [5 * len(one)] * 3
    assert await sizes(max_bytes=1) == [len(one), 0, 0]
    assert await sizes(max_bytes=0) == [len(one), 0, 0]
    assert await sizes(max_bytes=2 * len(one) - 1) == [len(one), 0, 0]
    assert await sizes(max_bytes=2 * len(one), partition_max_bytes=len(one)) == [len(one), len(one), 0]
    assert await sizes(partition_max_bytes=1) == [len(one), 0, 0]


@pytest.mark.parametrize("limit", ["max_bytes", "partition_max_bytes"])
async def test_only_the_first_batch_may_exceed_a_limit(staged: Stage, topic: str, limit: str) -> None:
    """Small batches are cut to the limit as well, and a large one is not sent behind a small one (KIP-74)."""
    client = staged.session()
    sent = [batch(bytes(size)) for size in (10, 50_000, *[50] * 100)]
    for data in sent:
        await put(client, topic, data)

    async def fetched(offset: int, size_max: int) -> list[int]:
        response = await client.ask("fetch", 11, **fetch_fields(topic, {0: offset}, **{limit: size_max}))
        return [header.base_offset for _, header in headers(response.responses[0].partitions[0].records)]

    small = len(sent[2])
    assert await fetched(0, 4000) == [0]
    assert await fetched(1, 4000) == [1]
    assert await fetched(1, len(sent[1]) + small) == [1, 2]
    assert await fetched(2, 2000) == list(range(2, 2 + 2000 // small))
    assert await fetched(50, small - 1) == [50]


async def test_a_response_is_bounded_whatever_is_asked_for(staged: Stage, topic: str) -> None:
    """The broker's own bound limits max_bytes, and a Fetch does not wait for a larger min_bytes."""
    client = staged.session()
    for _ in range(12):
        await put(client, topic, batch(b"x" * 1_000_000), batch(b"x" * 1_000_000))
    fields = fetch_fields(
        topic,
        {0: 0, 1: 0},
        wait_ms=3_600_000,
        min_bytes=(1 << 31) - 1,
        max_bytes=(1 << 31) - 1,
        partition_max_bytes=(1 << 31) - 1,
    )
    response = await client.ask("fetch", 11, **fields)
    size = sum(len(each.records) for each in response.responses[0].partitions)
    assert RESPONSE_SIZE_MAX - 1_100_000 <= size <= RESPONSE_SIZE_MAX + 1_100_000


async def test_readers_of_decided_records_stop_at_the_last_stable_offset(
    staged: Stage, topic: str, monkeypatch: pytest.MonkeyPatch
) -> None:
    """With read_committed, records from the last stable offset on are not sent; otherwise all are."""
    client = staged.session()
    for value in (b"a", b"b", b"c"):
        await put(client, topic, batch(value))
    monkeypatch.setattr(staged.broker, "bounds", lambda partition: Bounds(0, 3, 2, 0))

    async def values(offset: int, isolation_level: int) -> list[bytes | None]:
        fields = fetch_fields(topic, {0: offset}, isolation_level=isolation_level)
        (partition,) = (await client.ask("fetch", 11, **fields)).responses[0].partitions
        assert (partition.high_watermark, partition.last_stable_offset) == (3, 2)
        data, found = bytes(partition.records or b""), []
        while data:
            found += [record.value for record in decode(data, 1000)]
            data = data[12 + int.from_bytes(data[8:12], "big") :]
        return found

    assert await values(0, 0) == [b"a", b"b", b"c"]
    assert await values(0, 1) == [b"a", b"b"]
    assert await values(2, 1) == []


async def test_damage_is_an_error_of_its_partition(staged: Stage, topic: str, monkeypatch: pytest.MonkeyPatch) -> None:
    """Damaged records are an error that consumers report; other partitions are served."""
    client = staged.session()
    await put(client, topic, batch(b"a"), batch(b"b"))
    read = staged.broker.broker.records.read_nowait

    def rotten(partition: TopicPartition, offset: int, size_max: int, *, uncommitted: bool) -> Any:
        if partition.index == 0:
            raise Damaged(str(partition), 0, 1)
        return read(partition, offset, size_max, uncommitted=uncommitted)

    monkeypatch.setattr(staged.broker, "read_nowait", rotten)
    response = await client.ask("fetch", 11, **fetch_fields(topic, {0: 0, 1: 0}))
    bad, good = response.responses[0].partitions
    assert bad.error_code.name == "corrupt_message"
    assert bytes(good.records) == batch(b"b")


async def put_plain(staged: Stage, *payloads: bytes) -> None:
    data, starts = frames.encode(payloads)
    await staged.broker.append([Append(TopicPartition("p", 0), data, starts, starts, len(data))])


async def records_from(client: KafkaSession, offset: int, **more: int) -> list[BatchRecord]:
    """The records of topic `p` that one Fetch brings."""
    response = await client.ask("fetch", 11, **fetch_fields("p", {0: offset}, **more))
    (partition,) = response.responses[0].partitions
    assert partition.error_code.value == 0
    data = bytes(partition.records or b"")
    return [one for at, header in headers(data) for one in decode(data[at : at + header.size], 1 << 20)]


async def test_any_offset_in_a_frame_leads_to_its_record(staged: Stage) -> None:
    """A record of a plain topic has the offset of its last byte, so the offset after it is the next one, or the end."""
    await staged.broker.topics.create("p", format=Format.PLAIN)
    await put_plain(staged, b"hello", b"", b"w" * 300)
    client = staged.session()
    for offset in range(317):
        found = [record.offset for record in await records_from(client, offset)]
        assert found == [last for last in (8, 12, 316) if last >= offset]
    response = await client.ask("fetch", 11, **fetch_fields("p", {0: 317}))
    assert response.responses[0].partitions[0].high_watermark == 317
    assert not response.responses[0].partitions[0].records


@pytest.fixture
def as_before_0_11(monkeypatch: pytest.MonkeyPatch) -> None:
    """Convert to batches without the mark, whose records Kafka clients know by their first bytes."""
    monkeypatch.setattr(conversion, "CONVERTED", (-1, -1, -1))


@pytest.mark.parametrize("start", [0, 1, 9])
async def test_a_conversion_changes_no_range_of_offsets(staged: Stage, start: int) -> None:
    """So adjoining ranges have each record once, wherever they are split."""
    await staged.broker.topics.create("p", format=Format.PLAIN)
    await put_plain(staged, b"hello", b"", b"w" * 20)
    client = staged.session()
    records = [one for one in await records_from(client, 0) if not start or one.value != b"hello"]
    await staged.broker.topics.conversions.convert("p")
    await staged.broker.trim(TopicPartition("p", 0), start)
    for offset in range(start, 37):
        found = [one for one in await records_from(client, offset) if one.offset >= offset]
        assert found == [one for one in records if one.offset >= offset]


@pytest.mark.usefixtures("as_before_0_11")
async def test_offsets_from_before_a_conversion_lead_to_their_records(staged: Stage) -> None:
    """Unless those have been deleted."""
    await staged.broker.topics.create("p", format=Format.PLAIN)
    await put_plain(staged, b"hello", b"", b"w" * 300)
    client = staged.session()
    first, second, third = await records_from(client, 0)
    await staged.broker.topics.conversions.convert("p")
    for record in (first, second, third):
        assert await records_from(client, record.offset) == [record]

    await staged.broker.trim(TopicPartition("p", 0), 1)
    assert first not in await records_from(client, first.offset)


@pytest.mark.usefixtures("as_before_0_11")
async def test_a_converted_record_is_not_repeated_for_a_client_that_reads_on(staged: Stage) -> None:
    """After the last one, the client gets an empty batch that takes it to the end in one step."""
    await staged.broker.topics.create("p", format=Format.PLAIN)
    await put_plain(staged, b"", b"hello")
    await staged.broker.topics.conversions.convert("p")
    client = staged.session()
    assert [one.offset for one in await records_from(client, 1)] == [0, 4]

    response = await client.ask("fetch", 11, **fetch_fields("p", {0: 5}))
    ((_, header),) = headers(bytes(response.responses[0].partitions[0].records))
    assert (header.base_offset, header.next_offset, header.record_count) == (12, 13, 0)

    await put(client, "p", batch(b"new"))
    assert [one.offset for one in await records_from(client, 5)] == [13]


async def test_the_middle_of_a_long_frame(staged: Stage) -> None:
    """It is found however far its start is; if that was deleted, the next record is meant."""
    await staged.broker.topics.create("p", format=Format.PLAIN)
    await put_plain(staged, b"a", b"b" * 900_000, b"c")
    client = staged.session()
    assert [len(one.value or b"") for one in await records_from(client, 900_000)] == [900_000, 1]
    await staged.broker.trim(TopicPartition("p", 0), 10)
    assert [one.value for one in await records_from(client, 900_000)] == [b"c"]


async def test_records_of_a_plain_topic_have_the_times_of_their_commits(staged: Stage) -> None:
    """Not that of the Fetch."""
    await staged.broker.topics.create("p", format=Format.PLAIN)
    times = []
    for _ in range(3):
        staged.clock.ms += 60_000
        times.append(staged.clock.ms)
        await put_plain(staged, b"x" * 20_000)
    staged.clock.ms += 60_000
    assert [one.timestamp_ms for one in await records_from(staged.session(), 0)] == times
    assert await staged.broker.find_timestamp(TopicPartition("p", 0), times[0] + 1) == (20_004, times[1])


@pytest.mark.parametrize("size_max", [1, 100, 200, 1000, 5000, 20_000])
@pytest.mark.slow
async def test_limits_hold_for_plain_topics(staged: Stage, size_max: int) -> None:
    """Only the first record may be larger than the limit, and reading on brings every record once."""
    await staged.broker.topics.create("p", format=Format.PLAIN)
    payloads = [bytes(size) for size in (10, 6000, 50, 0, 0, 0, *range(300))]
    await put_plain(staged, *payloads)
    client, offset, found = staged.session(), 0, []
    while offset < staged.broker.bounds(TopicPartition("p", 0)).high_watermark:
        response = await client.ask("fetch", 11, **fetch_fields("p", {0: offset}, partition_max_bytes=size_max))
        records = await records_from(client, offset, partition_max_bytes=size_max)
        assert len(records) == 1 or len(response.responses[0].partitions[0].records) <= size_max
        found += [record.value for record in records]
        offset = records[-1].offset + 1
    assert found == payloads


async def test_a_thousand_partitions(staged: Stage) -> None:
    """A Fetch of 1,000 empty partitions waits for all, wakes for any, and leaves nothing behind."""
    await staged.broker.topics.create("wide", format=Format.BATCH, partition_count=1000)
    reader, writer = staged.session(), staged.session()
    offsets = dict.fromkeys(range(1000), 0)
    sent = reader.send(
        "fetch", 13, **fetch_fields(topic_id(staged.broker.topics.get("wide")), offsets, wait_ms=3_600_000)
    )
    await eventually(lambda: staged.broker.waits == 1)
    assert len(asyncio.all_tasks()) < 20
    fields = produce_fields("wide", batch(b"x"))
    fields["topic_data"][0]["partition_data"][0]["index"] = 777
    await writer.ask("produce", 9, **fields)
    await eventually(lambda: reader.order() == [sent])
    assert staged.broker.waits == 0
    assert len((await writer.ask("metadata", 12, **metadata_fields("wide"))).topics[0].partitions) == 1000


@pytest.mark.parametrize(("version", "codec"), [(4, 0), (9, 0), (10, 4)])
async def test_versions_before_zstd_get_uncompressed_batches(staged: Stage, version: int, codec: int) -> None:
    await staged.broker.topics.create("t", format=Format.BATCH, overrides={"compression.type": "zstd"})
    client = staged.session()
    await put(client, "t", batch(b"x" * 1000))
    response = await client.ask("fetch", version, **fetch_fields("t", {0: 0}))
    data = response.responses[0].partitions[0].records
    assert [header.compression for _, header in headers(data)] == [codec]
    assert [record.value for record in decode(data, 2000)] == [b"x" * 1000]
