"""Produce where the broker reads the records: faulty batches are refused, and large ones are checked on a thread."""

import threading

import pytest
from tests.support.waiting import eventually
from tests.unit.protocols.kafka.kafka_session import NOW_MS, Stage, batch, decode_response, produce_fields

from logmq.broker.producing import allowance, due_times
from logmq.limits import MIB
from logmq.model import Format, TopicPartition
from logmq.records.batches import HEADER_SIZE, Compression, header_at
from logmq.records.compression import compress, decompress, with_codec
from logmq.records.job_headers import DELAY, DUE
from logmq.records.records import BatchRecord, decode, encode

VERSION = 9
PARTITION = TopicPartition("t", 0)
COMPACTED = {"cleanup.policy": "compact"}
LARGE = encode([BatchRecord(number, NOW_MS, b"key", bytes(MIB)) for number in range(5)], Compression.ZSTD)


async def error_of(staged: Stage, data: bytes) -> str:
    answer = await staged.session().ask("produce", VERSION, **produce_fields("t", data))
    return answer.responses[0].partition_responses[0].error_code.name


@pytest.mark.parametrize("fault", ["cut off", "too many", "not gzip"])
@pytest.mark.parametrize(("format", "settings"), [(Format.BATCH, {}), (Format.BATCH, COMPACTED), (Format.PLAIN, {})])
async def test_a_faulty_batch_is_refused(staged: Stage, fault: str, format: Format, settings: dict[str, str]) -> None:
    await staged.broker.topics.create("t", format=format, overrides=settings)
    whole = batch(b"one", b"two", key=b"key" if settings else None)
    body = whole[HEADER_SIZE:]
    bodies = {"cut off": compress(Compression.GZIP, body[:-2]), "too many": compress(Compression.GZIP, 2 * body)}
    data = with_codec(header_at(whole, 0), Compression.GZIP, bodies.get(fault, body))
    assert await error_of(staged, data) == "invalid_record"
    assert staged.broker.records.bounds(PARTITION).high_watermark == 0


@pytest.mark.parametrize("exists", [True, False])
async def test_many_delays_are_resolved_on_a_thread(
    staged: Stage, monkeypatch: pytest.MonkeyPatch, exists: bool
) -> None:
    threads = set()

    def watched(headers: tuple, now_ms: int) -> tuple:
        threads.add(threading.current_thread())
        return accept_headers(headers, now_ms)

    accept_headers = due_times.accept_headers
    monkeypatch.setattr(due_times, "accept_headers", watched)
    if exists:
        await staged.broker.topics.create("t", format=Format.BATCH)
    records = [BatchRecord(number, NOW_MS, None, b"%d" % number, ((DELAY, b"1s"),)) for number in range(5_001)]
    assert await error_of(staged, encode(records)) == "none"

    assert threading.current_thread() not in threads
    stored = decode((await staged.broker.records.read(PARTITION, 0, MIB)).data, MIB)
    assert [(one.offset, one.value, one.headers[0][0]) for one in stored] == [
        (one.offset, one.value, DUE) for one in records
    ]


async def test_a_batch_that_is_checked_on_a_thread_keeps_its_place(staged: Stage) -> None:
    await staged.broker.topics.create("t", format=Format.BATCH, overrides=COMPACTED)
    session = staged.session()
    sent = [batch(b"small", key=b"key")] * 3 + [LARGE, batch(b"small", key=b"key")]
    for data in sent:
        session.send("produce", VERSION, **produce_fields("t", data))
    await eventually(lambda: len(session.order()) == len(sent))
    answers = [decode_response("produce", VERSION, one) for one in session.responses()]
    assert [one.responses[0].partition_responses[0].base_offset for one in answers] == [0, 1, 2, 3, 8]


async def test_a_batch_on_a_thread_does_not_reach_a_new_topic_of_the_same_name(
    staged: Stage, monkeypatch: pytest.MonkeyPatch
) -> None:
    has_begun, may_finish = threading.Event(), threading.Event()

    def slow(compression: int, data: bytes, size_max: int) -> bytes:
        if threading.current_thread() is not threading.main_thread():
            has_begun.set()
            may_finish.wait(60)
        return decompress(compression, data, size_max)

    monkeypatch.setattr(allowance, "decompress", slow)
    await staged.broker.topics.create("t", format=Format.BATCH, overrides=COMPACTED)
    session = staged.session()
    session.send("produce", VERSION, **produce_fields("t", LARGE))
    await eventually(has_begun.is_set)
    await staged.broker.drop_topic("t")
    await staged.broker.topics.create("t", format=Format.PLAIN)
    may_finish.set()

    answer = decode_response("produce", VERSION, await session.response())
    assert answer.responses[0].partition_responses[0].error_code.name != "none"
    assert staged.broker.records.bounds(PARTITION).high_watermark == 0
