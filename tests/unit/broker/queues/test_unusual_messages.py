"""Whatever the broker accepts from a Kafka producer: malformed records, extreme times, and bytes that are not text."""

from contextlib import suppress
from random import Random

import pytest
from tests.unit.broker.queues.rig import GROUP, TOPIC, Rig, on_both_engines, on_one_broker

from logmq.broker.producing.batches import append_of
from logmq.broker.queues.messages import scanning
from logmq.broker.queues.messages.split import Split
from logmq.model import TopicPartition
from logmq.records.batches import LOG_APPEND_TIME, Compression, header_at
from logmq.records.compression import compress
from logmq.records.records import MalformedRecord, batch_of, decode, encode_fields
from logmq.wire.jobs import Outcome

YEAR_10000_MS = 253_402_300_800_000


def record(delta: int, value: bytes | None = b"good", *, delta_ms: int = 0, headers: tuple = ()) -> bytes:
    return encode_fields([b"k%d" % delta], [value], [headers], [delta_ms], [delta])


def batch(*records: bytes, time_ms: int = 1000, compression: Compression = Compression.NONE, end: bytes = b"") -> bytes:
    return batch_of(
        body=compress(compression, b"".join(records) + end),
        base_offset=0,
        last_offset_delta=len(records) - 1,
        record_count=len(records),
        base_timestamp_ms=time_ms,
        max_timestamp_ms=time_ms,
        attributes=int(compression),
    )


async def produce(rig: Rig, data: bytes) -> None:
    """Store a batch after the checks of Kafka's Produce."""
    topic = await rig.broker.topics.find(TOPIC)
    await rig.broker.records.append([append_of(topic, TopicPartition(TOPIC, 0), data, rig.clock.now_ms()).append])


MALFORMED = {
    "long value": record(1).replace(b"\x08good", b"\x7egood"),
    "many headers": record(1)[:-1] + b"\x7e",
    "wrong offset": record(7),
    "time overflow": record(1, delta_ms=(1 << 63) - 1),
}


@pytest.mark.parametrize(
    ("name", "count", "is_ordered"),
    [*[(name, 9, False) for name in MALFORMED], ("long value", 1, False), ("long value", 9, True)],
)
@on_one_broker
async def test_a_malformed_record_becomes_a_dead_letter(rig: Rig, name: str, count: int, is_ordered: bool) -> None:
    """It can be listed in every state, and the other records of its batch are handed out."""
    await rig.create()
    await rig.configure(queue_key_order=is_ordered)
    assert await rig.take() == []
    await produce(rig, batch(record(0), MALFORMED[name], record(2), compression=Compression(count == 1)))
    listed = await rig.broker.queues.jobs(GROUP, TOPIC, "ready")
    assert [job.id.offset for job in listed if job.record] == [0, 2]
    assert [job.id.offset for _ in range(3) for job in await rig.take(count)] == [0, 2]
    await rig.restart()
    (dead,) = await rig.broker.queues.jobs(GROUP, TOPIC, "failed")
    assert (dead.id.offset, await rig.counts()) == (1, (0, 0, 2, 1))
    assert dead.error.startswith("the message cannot be decoded: ")


@on_one_broker
async def test_a_malformed_record_does_not_hold_up_its_key(rig: Rig) -> None:
    """Its key can be read, so the later jobs of that key wait until it has been found out."""
    await rig.create()
    await rig.configure(queue_key_order=True)
    await produce(rig, batch(record(0), MALFORMED["many headers"], record(2).replace(b"k2", b"k1")))
    assert [job.id.offset for _ in range(2) for job in await rig.take(9)] == [0, 2]
    assert await rig.counts() == (0, 0, 2, 1)


@on_both_engines
async def test_records_before_one_that_is_cut_off_are_handed_out(rig: Rig) -> None:
    """Those after it cannot be found. A group without dead letters reports that it has discarded them."""
    await rig.create()
    await rig.configure(errors_deadletterqueue_topic_name="none")
    await produce(rig, batch(record(0), b"\x7e" + record(1)[1:], record(2)))
    await produce(rig, batch(record(0, b"padded"), end=b"rest"))
    jobs = await rig.take(9)
    assert [job.value for job in jobs] == [b"good", b"padded"]
    assert "starting with 0-1: the message cannot be decoded" in (await rig.report()).problems[0]


@on_one_broker
async def test_a_record_that_is_cut_off_in_its_last_header_becomes_a_dead_letter(rig: Rig) -> None:
    """All the lengths in it agree with each other, but the batch ends too early."""
    await rig.create()
    await produce(rig, batch(record(0), record(1, headers=(("name", b"value"),))[:-2]))
    assert [job.id.offset for job in await rig.take(9)] == [0]
    assert await rig.counts() == (0, 0, 1, 1)


@on_one_broker
async def test_a_batch_that_cannot_be_decompressed_becomes_one_dead_letter(rig: Rig) -> None:
    """Its reason names all the offsets."""
    await rig.create()
    header = {"base_offset": 0, "base_timestamp_ms": 1, "max_timestamp_ms": 1, "attributes": int(Compression.GZIP)}
    body = b"not gzip" * 1000  # a small one is refused
    await produce(rig, batch_of(body=body, last_offset_delta=2, record_count=3, **header))
    assert await rig.take() == []
    (dead,) = await rig.broker.queues.jobs(GROUP, TOPIC, "failed")
    assert "from offset 0 to 3 cannot be decoded" in dead.error


@on_both_engines
async def test_extreme_times_null_values_and_binary_headers_are_jobs(rig: Rig) -> None:
    """They are listed, taken, rejected and retried. A due time is never later than clients can show."""
    await rig.create()
    binary = record(0, None, headers=(("name", b"\xff"), ("null", None))).replace(b"name", b"\xff\xfe\xc0\x80")
    await produce(rig, batch(binary, record(1, delta_ms=1 << 62), record(2, delta_ms=-(1 << 62)), time_ms=5))
    for due in (b"0001-01-01T00:00:00+23:59", b"9999-12-31T23:59:59-23:59"):
        await produce(rig, batch(record(0, headers=(("logmq-job-due", due),))))
    jobs = await rig.take(9)
    await rig.ack(*jobs, outcome=Outcome.REJECT)
    assert len(await rig.broker.queues.jobs(GROUP, TOPIC, "failed")) == 4
    await rig.broker.queues.retry(GROUP, TOPIC, None, ["failed"])
    listed = await rig.broker.queues.jobs(GROUP, TOPIC, "ready")
    assert [job.record for job in listed] == [job.record for job in jobs]
    assert (await rig.report()).next_due_ms == YEAR_10000_MS - 1


@pytest.mark.parametrize("is_ordered", [False, True])
@on_one_broker
async def test_a_large_batch_is_read_in_steps(rig: Rig, is_ordered: bool, monkeypatch: pytest.MonkeyPatch) -> None:
    """Each of its messages becomes one job."""
    monkeypatch.setattr(scanning, "_STEP_COUNT", 3)
    monkeypatch.setattr(scanning, "_RUN_COUNT", 2)
    await rig.create()
    await rig.configure(queue_key_order=is_ordered)
    assert await rig.take() == []
    await produce(rig, batch(*map(record, range(12))))
    assert await rig.counts() == (12, 0, 0, 0)
    await rig.restart()
    assert [job.id.offset for job in await rig.take(99)] == list(range(12))


def test_exactly_the_records_that_can_be_decoded_are_handed_out() -> None:
    """For random changes to a batch, compared with the decoder."""
    random, offsets = Random(1), [0, 1, 2]
    body = record(0) + record(1, None, headers=(("a", b"b"),)) + record(2, b"v" * 70, delta_ms=9999)
    for _ in range(3000):
        changed = bytearray(body)
        for _ in range(random.randint(1, 2)):
            changed[random.randrange(45)] = random.choice([0, 1, 2, 3, 0x7F, 0x80, 0xFF, random.randrange(256)])
        stored = batch(bytes(changed), b"", b"")
        part = Split(header_at(stored, 0), bytes(changed)).part(offsets, stored)
        assert sorted([*part.offsets, *part.malformed]) == offsets
        assert [one.offset for one in (decode(part.batch, 0) if part.batch else ())] == part.offsets
        with suppress(MalformedRecord):
            assert [one.offset for one in decode(stored, 0)] != offsets or not part.malformed


def test_earlier_parts_of_a_batch_never_hide_a_malformed_record() -> None:
    """A split remembers which records it has checked. Parts in any order are compared with those of a new split."""
    random = Random(1)
    for _ in range(300):
        records = [record(number) for number in range(6)]
        records[random.randrange(6)] = record(7)  # its offset is out of order
        body = b"".join(records)
        header = header_at(batch(*records), 0)
        split = Split(header, body)
        for _ in range(8):
            offsets = sorted(random.sample(range(6), random.randint(1, 3)))
            assert split.part(offsets) == Split(header, body).part(offsets)


@pytest.mark.parametrize("attributes", [0, LOG_APPEND_TIME])
def test_single_records_are_checked_like_those_of_a_part(attributes: int) -> None:
    """For random changes to a batch, both find the same records and the same faults."""
    random = Random(1)
    body = record(0) + record(1, None, headers=(("a", b"b"),)) + record(2, b"v" * 70, delta_ms=9999)
    body += record(3, delta_ms=(1 << 63) - 1)
    for _ in range(1500):
        changed = bytearray(body)
        changed[random.randrange(45)] = random.choice([0, 1, 2, 3, 0x7F, 0x80, 0xFF, random.randrange(256)])
        header = header_at(batch(bytes(changed), b"", b"", b""), 0)._replace(attributes=attributes)
        split = Split(header, bytes(changed))

        records, malformed = [], {}
        for number in range(4):
            try:
                records.append(split.record(number))
            except MalformedRecord as error:
                malformed[number] = str(error)
        part = split.part([0, 1, 2, 3])
        assert (records, malformed) == (list(decode(part.batch, 0)) if part.batch else [], part.malformed)
