"""With a sync interval, readers see a message only later. A position that was acknowledged still works at once."""

from __future__ import annotations

import asyncio

import pytest
from tests.simulation.product.simulation import Simulation, on_one_broker

import logmq
from logmq.config import SyncMode

with_a_long_interval = on_one_broker(sync=SyncMode.every(3_600_000))
"""Longer than any timeout, so a call that waits for the interval fails."""


async def client_with_task(simulation: Simulation) -> tuple[logmq.AsyncClient, logmq.AsyncTask]:
    mq = simulation.client()

    @mq.task(name="double")
    async def double(number: int) -> int:
        return 2 * number

    await simulation.work(mq, timeout=0)  # creates the queue
    return mq, double


async def send_three(mq: logmq.AsyncClient) -> list[logmq.Receipt]:
    await mq.create_topic("t", partitions=1)
    return [await mq.topic("t", type=str).send(value, key="k") for value in "abc"]


@with_a_long_interval
async def test_a_new_job_has_a_status_and_can_be_cancelled(simulation):
    _, double = await client_with_task(simulation)
    assert (await (await double.using(delay=60).enqueue(1)).status()).state == "delayed"

    job = await double.enqueue(2)
    await job.cancel()
    assert (await job.status()).state == "cancelled"


@with_a_long_interval
async def test_a_new_job_is_found_by_its_uuid(simulation):
    _, double = await client_with_task(simulation)
    job = await double.enqueue(1)
    assert (await double.job(job.uuid).status()).state == "ready"


@with_a_long_interval
async def test_the_result_of_a_new_job_arrives_and_stays(simulation):
    mq, double = await client_with_task(simulation)
    working = asyncio.create_task(simulation.work(mq))
    for number in range(3):
        job = await double.enqueue(number)
        assert await job.result(timeout=5) == 2 * number
        await asyncio.sleep(5)  # the result moves to the results topic
        assert await double.job(job.uuid).result(timeout=5) == 2 * number
    working.cancel()


@with_a_long_interval
async def test_a_search_finds_a_job_whose_record_has_just_moved(simulation):
    mq, double = await client_with_task(simulation)
    working = asyncio.create_task(simulation.work(mq))
    for number in range(3):
        job = await double.enqueue(number)
        await job.result(timeout=5)
        await asyncio.sleep(5)  # the record moves to the results topic
        assert job.uuid in [found.uuid for found in await mq.search_jobs()]
    working.cancel()


@with_a_long_interval
async def test_a_job_that_has_just_failed_can_be_shown_and_retried(simulation):
    mq = simulation.client()

    @mq.task(name="fail", max_attempts=1)
    async def fail() -> None:
        raise ValueError("no such address")

    working = asyncio.create_task(simulation.work(mq))
    job = await fail.enqueue()
    with pytest.raises(logmq.TaskFailed, match="no such address"):
        await job.result(timeout=5)
    working.cancel()
    await asyncio.sleep(5)

    assert "no such address" in (await job.status()).error
    await mq.queue("tasks", "tasks.queue.default").retry(job.id)
    assert (await job.status()).state == "ready"


@with_a_long_interval
async def test_a_read_begins_at_a_receipt(simulation):
    mq = simulation.client()
    receipts = await send_three(mq)
    assert [one.value async for one in mq.topic("t", type=str).read(start=receipts[1].offset)] == ["b", "c"]


@with_a_long_interval
async def test_the_history_of_a_key_continues_after_a_receipt(simulation):
    mq = simulation.client()
    receipts = await send_three(mq)
    assert [one.value async for one in mq.topic("t", type=str).read(key="k", after=receipts[1])] == ["c"]


@with_a_long_interval
async def test_a_consumer_whose_group_was_moved_to_a_receipt_starts_there(simulation):
    mq = simulation.client()
    receipts = await send_three(mq)
    offsets = [{"topic": "t", "partition": 0, "offset": receipts[2].offset}]
    await simulation.http("PUT", "/groups/g/offsets", {"offsets": offsets})

    async with mq.topic("t", type=str).subscribe("g", timeout=5) as messages:
        assert [one.value async for one in messages] == ["c"]


@pytest.mark.parametrize("target", ["/topics/t/records/2", "/topics/t/records?offset=2"])
@with_a_long_interval
async def test_http_finds_a_message_at_its_receipt(simulation, target):
    await simulation.client().create_topic("t", partitions=1)
    for number in range(3):
        await simulation.client().topic("t", type=int).send(12_340 + number)
    assert "12342" in repr(await simulation.http("GET", target))


@with_a_long_interval
async def test_a_queue_can_be_moved_to_a_receipt(simulation):
    mq = simulation.client()
    await mq.create_topic("t", partitions=1)
    await simulation.http("PUT", "/groups/g/queues/t")
    receipts = [await mq.topic("t").send(value) for value in (b"a", b"b")]

    offsets = [{"topic": "t", "partition": 0, "offset": receipts[1].offset}]
    assert (await simulation.http("PUT", "/groups/g/offsets", {"offsets": offsets})).status == 200


@with_a_long_interval
async def test_emptying_a_topic_deletes_all_acknowledged_messages(simulation):
    mq = simulation.client()
    await send_three(mq)
    await simulation.http("DELETE", "/topics/t/records")
    simulation.skip(3601)
    await asyncio.sleep(1)
    assert [one async for one in mq.topic("t").read()] == []


@with_a_long_interval
async def test_a_closed_stream_does_not_end_before_its_last_message(simulation):
    headers = {"Stream-Closed": "true"}
    await simulation.http("PUT", "/streams/s")
    await simulation.http("POST", "/streams/s", {"word": "last"}, headers)
    assert (await simulation.http("GET", "/streams/s?offset=-1")).json == [{"word": "last"}]
