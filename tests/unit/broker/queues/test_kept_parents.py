"""The results of parents are kept for as long as a child needs them, and all other results expire."""

import asyncio

import pytest
from tests.unit.broker.queues.rig import (
    GROUP,
    TOPIC,
    ClusterRig,
    Rig,
    SingleRig,
    on_a_cluster,
    on_both_engines_slowly,
    on_one_broker,
)

from logmq.broker.queue_topics import results_topic
from logmq.broker.queues.intake import chunks
from logmq.broker.queues.records.results import Results
from logmq.broker.queues.storing.stored_ends import stored_end_of
from logmq.errors import UnknownJob
from logmq.model import TopicPartition
from logmq.records.batches import Compression
from logmq.records.records import BatchRecord, encode
from logmq.storage.engine import Append
from logmq.wire.job_records import new_uuid
from logmq.wire.jobs import Ack, JobId, Outcome

CHILDREN = "children"
RESULTS = results_topic(GROUP, TOPIC)
RETENTION_S = 20
LONG_S = 200
"""Enough for three passes."""


@pytest.fixture(autouse=True)
def short_read_ahead(monkeypatch: pytest.MonkeyPatch) -> None:
    for name in ("QUEUE_READ_AHEAD_COUNT", "_READ_AHEAD_MIN", "READ_SIZE"):
        monkeypatch.setattr(chunks, name, 1)


async def prepare(rig: Rig) -> None:
    await rig.configure(queue_job_records=True, queue_result_retention_ms=f"{RETENTION_S}s")
    for topic in (TOPIC, CHILDREN):
        await rig.create(topic, retention_ms="1s", segment_ms="1s")
        await rig.broker.queues.open(GROUP, topic)


def call(uuid: str) -> bytes:
    return b'{"task": "step", "id": "%s"}' % uuid.encode()


async def enqueue(rig: Rig, topic: str = TOPIC, **headers: object) -> str:
    uuid = new_uuid(rig.clock.now_ms())
    await rig.send(call(uuid), topic=topic, **headers)
    return uuid


async def run(rig: Rig, result: bytes = b"0", **headers: object) -> str:
    uuid = await enqueue(rig, **headers)
    await rig.ack(*await rig.take(wait_ms=5000), json=result)
    return uuid


async def end_child(rig: Rig, outcome: Outcome) -> None:
    (job,) = await rig.take(topic=CHILDREN, wait_ms=5000)
    ack = Ack(CHILDREN, 0, [job.id.offset], outcome, job.token)
    assert await rig.broker.queues.workers.acknowledge(GROUP, "w", [ack]) == [None]


async def keep_busy(rig: Rig, seconds: int = LONG_S) -> None:
    """Store a result every ten seconds, and apply retention."""
    for _ in range(seconds // 10):
        await run(rig)
        await asyncio.sleep(9)
        await rig.maintain(1)


async def stored_results(rig: Rig) -> list[bytes]:
    return [message.value for message in await rig.read(RESULTS) if message.value]


async def assert_others_have_expired(rig: Rig) -> None:
    assert (await stored_results(rig)).count(b"0") <= 11


async def parents_results(rig: Rig, offset: int = 0) -> list[bytes | None]:
    reports = await rig.broker.queues.parents(GROUP, CHILDREN, JobId(0, offset), 0, with_results=True)
    return [parent.job and parent.job.result for parent in reports.parents]


async def fill_backlog(rig: Rig) -> None:
    """The queue reads no later message until these three jobs have been taken."""
    await rig.send(b"a", b"b", b"c", topic=CHILDREN)
    await asyncio.sleep(1)


def results_of(rig: Rig) -> Results:
    return rig.broker.queues.coordinators.of(GROUP).find(GROUP, TOPIC).results


async def append(rig: Rig, topic: str, message: BatchRecord, compression: Compression = Compression.NONE) -> None:
    data = encode([message], compression)
    await rig.broker.records.append([Append(TopicPartition(topic, 0), data, (0,), (0,), 1, message.timestamp_ms)])


@on_both_engines_slowly
async def test_a_dead_child_keeps_only_the_results_of_its_parents(rig: Rig) -> None:
    await prepare(rig)
    parents = [await run(rig, b"1"), await run(rig, b"2")]
    await enqueue(rig, CHILDREN, after=",".join(parents))
    await end_child(rig, Outcome.REJECT)
    await keep_busy(rig)
    await assert_others_have_expired(rig)

    await rig.restart(crash=True)
    await keep_busy(rig, 30)
    assert await rig.broker.queues.retry(GROUP, CHILDREN, [JobId(0, 0)]) == 1
    assert len(await rig.take(topic=CHILDREN, wait_ms=5000)) == 1
    assert await parents_results(rig) == [b"1", b"2"]


@on_one_broker
async def test_a_waiting_child_keeps_only_the_results_of_its_parents_and_only_until_it_is_done(rig: Rig) -> None:
    await prepare(rig)
    await enqueue(rig, CHILDREN, after=await run(rig, b"1"), delay=f"{LONG_S}s")
    await keep_busy(rig, LONG_S + 10)
    await assert_others_have_expired(rig)
    assert await parents_results(rig) == [b"1"]

    await end_child(rig, Outcome.DONE)
    await keep_busy(rig, 50)
    assert b"1" not in await stored_results(rig)


@on_one_broker
async def test_a_child_keeps_the_result_of_the_job_that_did_the_work_of_its_parent(rig: Rig) -> None:
    await prepare(rig)
    await enqueue(rig, dedup_id="same")
    duplicate = await enqueue(rig, dedup_id="same")
    await rig.ack(*await rig.take(2), json=b"1")
    await enqueue(rig, CHILDREN, after=duplicate)
    await keep_busy(rig)
    await assert_others_have_expired(rig)
    assert await parents_results(rig) == [b"1"]


@on_one_broker
async def test_a_child_keeps_the_result_of_a_job_whose_duplicate_is_still_unread(rig: Rig) -> None:
    await prepare(rig)
    await rig.configure(queue_deduplication_window_ms="1h")
    await enqueue(rig, CHILDREN, delay="1h")  # this job is copied aside, so retention deletes the original's message
    await enqueue(rig, CHILDREN, dedup_id="same")
    (job,) = await rig.take(topic=CHILDREN, wait_ms=5000)
    await rig.broker.queues.workers.acknowledge(GROUP, "w", [Ack(CHILDREN, 0, [1], Outcome.DONE, job.token, json=b"1")])
    await fill_backlog(rig)
    await enqueue(rig, CHILDREN, after=await enqueue(rig, CHILDREN, dedup_id="same"))
    await keep_busy(rig)

    for _ in range(3):
        await end_child(rig, Outcome.DONE)
    assert [job.id.offset for job in await rig.take(topic=CHILDREN, wait_ms=5000)] == [6]
    assert await parents_results(rig, 6) == [b"1"]


@on_both_engines_slowly
async def test_an_unread_child_keeps_only_the_results_of_its_parents(rig: Rig) -> None:
    await prepare(rig)
    await fill_backlog(rig)
    await enqueue(rig, CHILDREN, after=await run(rig, b"1"))
    await keep_busy(rig, 40)
    await rig.restart(crash=True)
    await keep_busy(rig)
    await assert_others_have_expired(rig)

    for _ in range(3):
        await end_child(rig, Outcome.DONE)
    assert [job.id.offset for job in await rig.take(topic=CHILDREN, wait_ms=5000)] == [3]
    assert await parents_results(rig, 3) == [b"1"]


@pytest.mark.slow
@on_a_cluster
async def test_a_child_is_noticed_although_its_full_queue_does_not_watch_the_other_brokers(rig: ClusterRig) -> None:
    await prepare(rig)
    await rig.create("wide", partitions=3)
    await rig.broker.queues.open(GROUP, "wide")
    (coordinator,) = [server.broker for server in rig.cluster.servers if rig._coordinates(server.broker)]
    index = next(index for index in range(3) if not coordinator.led.leads(TopicPartition("wide", index)))
    await rig.send(b"ready", topic="wide", partition=index)
    await asyncio.sleep(3)

    await rig.send(b"child", topic="wide", partition=index, after=await run(rig, b"1"))
    await keep_busy(rig, 50)
    assert b"1" in await stored_results(rig)


@on_one_broker
async def test_a_busy_queue_without_a_backlog_holds_no_results(rig: Rig) -> None:
    """Its results expire before the first pass, although it has unread messages whenever it is looked at."""
    await prepare(rig)
    await run(rig, b"1")
    for _ in range(2 * RETENTION_S):
        await enqueue(rig, CHILDREN)
        await enqueue(rig, CHILDREN)
        await rig.broker.queues.tidy()
        await end_child(rig, Outcome.DONE)
        await end_child(rig, Outcome.DONE)
        await rig.maintain(1)
    assert b"1" not in await stored_results(rig)


@on_one_broker
async def test_nothing_expires_while_the_message_of_a_child_cannot_be_read(
    rig: Rig, monkeypatch: pytest.MonkeyPatch
) -> None:
    await prepare(rig)
    await enqueue(rig, CHILDREN, after=await run(rig, b"1"))
    await end_child(rig, Outcome.REJECT)
    children = rig.broker.queues.coordinators.of(GROUP).find(GROUP, CHILDREN)

    async def unreadable(_index: int, offsets: list[int]) -> dict[int, None]:
        return dict.fromkeys(offsets)

    monkeypatch.setattr(children.dead_letters, "messages", unreadable)
    await keep_busy(rig)
    assert b"1" in await stored_results(rig)


@on_one_broker
async def test_a_child_is_noticed_in_a_compressed_batch_behind_a_backlog_that_was_searched_before(rig: Rig) -> None:
    await prepare(rig)
    await fill_backlog(rig)
    await keep_busy(rig)
    await assert_others_have_expired(rig)

    after = (("logmq-job-after", (await run(rig, b"1")).encode()),)
    await append(rig, CHILDREN, BatchRecord(0, rig.clock.now_ms(), None, b"x" * 1_000_000, after), Compression.ZSTD)
    await keep_busy(rig)
    await assert_others_have_expired(rig)
    assert b"1" in await stored_results(rig)


@on_one_broker
async def test_a_shorter_retention_does_not_delete_what_no_pass_has_copied(rig: Rig) -> None:
    await prepare(rig)
    await rig.configure(queue_result_retention_ms="100s")
    parent = await enqueue(rig)
    running = await rig.take()
    await enqueue(rig, CHILDREN, after=parent)
    await keep_busy(rig, 20)
    await rig.ack(*running, json=b"1")
    await keep_busy(rig, 100)
    await rig.configure(queue_result_retention_ms="5s")
    await keep_busy(rig, 40)
    assert await parents_results(rig) == [b"1"]


@on_one_broker
async def test_nothing_expires_while_copies_cannot_be_stored(rig: SingleRig) -> None:
    await prepare(rig)
    await enqueue(rig, CHILDREN, after=await run(rig, b"1"))
    await keep_busy(rig, 50)
    rig.faults.refusals = 1000
    await rig.maintain(100)
    assert rig.faults.refusals < 1000
    assert await parents_results(rig) == [b"1"]


@on_one_broker
async def test_a_copy_is_only_for_children_even_if_results_are_kept_longer_later(rig: Rig) -> None:
    await prepare(rig)
    parent = await run(rig, b"1")
    await enqueue(rig, CHILDREN, after=parent)
    await keep_busy(rig)
    await rig.configure(queue_result_retention_ms="1h")

    assert await parents_results(rig) == [b"1"]
    assert results_of(rig).summaries.activity.report()["step"].outcomes == {"done": 1 + LONG_S // 10}
    with pytest.raises(UnknownJob):
        await rig.broker.queues.locate(GROUP, [TOPIC], parent)


@on_one_broker
async def test_a_copy_has_the_time_the_value_and_the_headers_of_its_original(rig: Rig) -> None:
    await prepare(rig)
    await enqueue(rig, CHILDREN, after=await run(rig, b"1"))
    await asyncio.sleep(1)
    (original,) = await rig.read(RESULTS)
    await keep_busy(rig)

    *_, copy = [message for message in await rig.read(RESULTS) if message.key == original.key]
    assert copy.offset > original.offset
    assert (copy.timestamp_ms, copy.value, copy.headers[:-1]) == (original.timestamp_ms, b"1", original.headers)


@on_one_broker
async def test_a_late_copy_does_not_hide_a_newer_end(rig: Rig) -> None:
    """A broker that has been replaced may still have been storing it."""
    await prepare(rig)
    parent = await enqueue(rig)
    await rig.ack(*await rig.take(), outcome=Outcome.REJECT)
    await enqueue(rig, CHILDREN, after=parent, even_if_failed="true")
    await keep_busy(rig)
    copies = [message for message in await rig.read(RESULTS) if message.key.startswith(b"0-0@")]
    assert copies
    assert not any(map(stored_end_of, copies))

    await rig.broker.queues.retry(GROUP, TOPIC, None, ["failed"])
    await rig.ack(*await rig.take(), outcome=Outcome.REJECT, reason="again")
    await asyncio.sleep(1)
    await append(rig, RESULTS, copies[-1])
    ends = await results_of(rig).last_ends([parent], [], with_results=False)
    assert ends[parent].record.error == "again"


@pytest.mark.parametrize("has_sought", [False, True])
@on_both_engines_slowly
async def test_a_duplicate_names_the_uuid_of_an_original_whose_message_is_deleted(rig: Rig, has_sought: bool) -> None:
    await prepare(rig)
    await rig.configure(queue_deduplication_window_ms="1h", queue_result_retention_ms="1h")
    original = await run(rig, b"1", dedup_id="same")
    if has_sought:  # the original's record is then from an earlier version of the queue
        await rig.broker.queues.seek(GROUP, TOPIC, {0: 1})
    await rig.maintain(14)
    assert await rig.read(TOPIC) == []

    await enqueue(rig, dedup_id="same")
    assert await rig.take(wait_ms=500) == []
    assert (await rig.broker.queues.job(GROUP, TOPIC, JobId(0, 1))).ended.duplicate_of == original
