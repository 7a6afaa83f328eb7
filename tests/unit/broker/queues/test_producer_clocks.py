"""Durations count on the broker's clock, whatever the producer's clock says."""

import asyncio

import pytest
from tests.unit.broker.queues.rig import TOPIC, Rig, on_both_engines_slowly, on_one_broker

from logmq.broker.consuming.records import size_of
from logmq.broker.producing import batches
from logmq.broker.producing.contents import Content
from logmq.broker.queues.intake import chunks
from logmq.model import TopicPartition
from logmq.records.batches import Compression
from logmq.records.job_headers import DEDUP_ID, DELAY, EXPIRES, Headers
from logmq.records.records import BatchRecord, encode
from logmq.storage.calls import all_stored

with_wrong_clocks = pytest.mark.parametrize("skew_ms", [-600_000, 600_000])
JOBS = {
    b"late": ((EXPIRES, b"20s"),),
    b"in time": ((EXPIRES, b"90s"),),
    b"delayed": ((EXPIRES, b"40s"), (DELAY, b"45s")),
    b"not due": ((DELAY, b"90s"),),
}


async def send_batch(
    rig: Rig, key: bytes, headers: Headers, skew_ms: int, value: bytes = b"", codec: Compression = Compression.ZSTD
) -> None:
    now_ms = rig.clock.now_ms()
    data = encode([BatchRecord(0, now_ms + skew_ms, key, value, headers)], codec)
    has_queues = TOPIC in rig.broker.queue_registry.topics()
    encoded = batches.append_of(
        await rig.broker.topics.find(TOPIC), TopicPartition(TOPIC, 0), data, now_ms, has_queues=has_queues
    )
    all_stored(await rig.broker.records.append([encoded.append]))


async def taken_keys(rig: Rig) -> set[bytes | None]:
    return {job.record.key for job in await rig.take(9)}


@with_wrong_clocks
@on_both_engines_slowly
async def test_delays_and_expiry_count_from_the_arrival(rig: Rig, skew_ms: int) -> None:
    """Even if the queue first sees the jobs much later, after a restart or a failover."""
    await rig.create()
    for key, headers in JOBS.items():
        await send_batch(rig, key, headers, skew_ms)
    await rig.take(group="other")
    await rig.restart(crash=True)
    await asyncio.sleep(50)
    assert await taken_keys(rig) == {b"in time", b"delayed"}


@with_wrong_clocks
@on_both_engines_slowly
async def test_the_deduplication_window_holds_between_producers_with_different_clocks(rig: Rig, skew_ms: int) -> None:
    """In a queue that has no backlog, also after a restart or a failover."""
    await rig.create()
    await rig.take()
    await asyncio.sleep(2)
    await send_batch(rig, b"first", ((DEDUP_ID, b"a"),), 0)
    await send_batch(rig, b"second", ((DEDUP_ID, b"a"),), skew_ms)
    await asyncio.sleep(2)
    await rig.restart()
    assert await rig.counts() == (1, 0, 0, 0)
    await asyncio.sleep(2)
    await send_batch(rig, b"third", ((DEDUP_ID, b"a"),), skew_ms)
    assert await taken_keys(rig) == {b"first"}


@with_wrong_clocks
@on_one_broker
async def test_the_same_holds_in_a_batch_that_expands_too_much_to_be_checked(rig: Rig, skew_ms: int) -> None:
    """Its durations are stored as they are, and the queue knows when it has arrived."""
    await rig.create()
    await rig.take()
    await asyncio.sleep(2)
    for key, headers in JOBS.items():
        await send_batch(rig, key, headers, skew_ms, bytes(100_000))
    await asyncio.sleep(50)
    assert await taken_keys(rig) == {b"in time", b"delayed"}


@with_wrong_clocks
@on_one_broker
async def test_stored_headers_give_a_new_message_its_own_deadline(rig: Rig, skew_ms: int) -> None:
    """A copy, which has the same timestamp, keeps the original's."""
    await rig.create()
    await send_batch(rig, b"original", ((EXPIRES, b"5s"),), skew_ms)
    (job,) = await rig.take()
    stored = job.record
    assert (EXPIRES, b"5s") in stored.headers

    await asyncio.sleep(10)
    await send_batch(rig, b"copy", stored.headers, stored.timestamp_ms - rig.clock.now_ms())
    await send_batch(rig, b"new", stored.headers, skew_ms)
    await rig.send(Content(b"", b"without a timestamp", stored.headers))
    assert await taken_keys(rig) == {b"new", b"without a timestamp"}


@on_one_broker
async def test_an_imported_job_keeps_the_deadline_of_its_date(rig: Rig) -> None:
    """Outside Kafka's protocol, a record has a timestamp only if its sender has chosen one."""
    await rig.create()
    await rig.take()
    await asyncio.sleep(2)
    for key in (b"late", b"in time"):
        await rig.send(Content(b"", key, JOBS[key], timestamp_ms=rig.clock.now_ms() - 50_000))
    assert await taken_keys(rig) == {b"in time"}


@on_one_broker
async def test_a_record_at_the_size_limit_does_not_grow(rig: Rig) -> None:
    await rig.create()
    limit = (await rig.broker.topics.find(TOPIC)).settings.message_size_max_bytes
    headers = JOBS[b"late"]
    value = bytes(limit - 40)
    await send_batch(rig, b"k", headers, 0, value, Compression.NONE)
    await rig.send(Content(value, b"k", headers, timestamp_ms=rig.clock.now_ms()))
    for _ in range(2):
        (job,) = await rig.take(1)
        assert size_of(job.record) <= limit


@with_wrong_clocks
@on_one_broker
async def test_the_deduplication_window_holds_for_messages_that_are_read_much_later(rig: Rig, skew_ms: int) -> None:
    await rig.create()
    await rig.take(group="other")
    await send_batch(rig, b"first", ((DEDUP_ID, b"a"),), 0)
    await send_batch(rig, b"repeated", ((DEDUP_ID, b"a"),), skew_ms)
    await asyncio.sleep(400)
    await send_batch(rig, b"later", ((DEDUP_ID, b"a"),), skew_ms)
    await rig.restart(crash=True)
    assert await taken_keys(rig) == {b"first", b"later"}


@on_one_broker
async def test_the_deduplication_window_holds_in_a_backlog_of_several_partitions(rig: Rig) -> None:
    """The first partition is read to its end before the second, whose messages belong to earlier windows."""
    await rig.create(partitions=2)
    for key, partitions in [(b"a", [0, 1]), (b"b", [1, 1]), (b"c", [0, 1]), (b"d", [0, 1])]:
        for partition in partitions:
            await rig.send(Content(b"", key, ((DEDUP_ID, b"id"),)), partition=partition)
            await asyncio.sleep(1)
        await asyncio.sleep(400)
    assert sorted(job.record.key for job in await rig.take(9)) == [b"a", b"b", b"c", b"d"]


@on_one_broker
async def test_a_timestamp_in_the_future_does_not_end_the_window_of_a_backlog(
    rig: Rig, monkeypatch: pytest.MonkeyPatch
) -> None:
    for name in ("QUEUE_READ_AHEAD_COUNT", "_READ_AHEAD_MIN", "READ_SIZE"):
        monkeypatch.setattr(chunks, name, 1)
    await rig.create()
    await rig.take()
    await send_batch(rig, b"first", ((DEDUP_ID, b"a"),), 0)
    for _ in range(6):
        await send_batch(rig, b"other", (), 600_000, bytes(200_000), Compression.NONE)
    await send_batch(rig, b"repeated", ((DEDUP_ID, b"a"),), 0)
    await asyncio.sleep(400)

    keys = []
    while jobs := await rig.take(1):
        keys.append(jobs[0].record.key)
        await rig.ack(*jobs)
        await asyncio.sleep(2)
    assert keys == [b"first", *[b"other"] * 6]
