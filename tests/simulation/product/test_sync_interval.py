"""With a sync interval, readers see a message only later. A read that does not wait still finds all of them."""

import asyncio

import pytest
from tests.simulation.product.brokers import PORT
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


async def say(simulation: Simulation, lines: bytes) -> list[bytes]:
    """Send lines of the text protocol, and return their answers."""
    reader, writer = await asyncio.open_connection(simulation.hosts[0].name, PORT)
    writer.write(lines + b"QUIT\n")
    answers = await reader.read()
    writer.close()
    return answers.splitlines()[:-1]


def sync_count(simulation: Simulation) -> int:
    return simulation.hosts[0].broker.metrics.storage.sync_seconds.count


@pytest.mark.parametrize(
    ("line", "answers"),
    [
        (b"CONSUME t 5", [b"MESSAGE 5 1 b"]),
        (b"CONSUME t 1", [b"MESSAGE 5 1 b"]),
        (b"CONSUME t 0 9", [b"MESSAGE 0 1 a", b"MESSAGE 5 1 b", b"END 10"]),
        (b"FOLLOW t 0", [b"MESSAGE 0 1 a", b"MESSAGE 5 1 b", b"END 10"]),
        (b"CONSUME t latest", [b"EOF"]),
        (b"CONSUME t latest 9", [b"END 10"]),
    ],
)
@with_a_long_interval
async def test_a_text_read_that_does_not_wait_finds_what_was_acknowledged(simulation, line, answers):
    assert await say(simulation, b"PRODUCE t a\nCONSUME t earliest\n") == [b"OK 0", b"MESSAGE 0 1 a"]
    assert await say(simulation, b"PRODUCE t b\n%b\n" % line) == [b"OK 5", *answers]


@pytest.mark.parametrize(
    "target",
    [
        "/topics/t/records?offset={offset}",
        "/topics/t/records?offset=earliest",
        "/topics/t/records?offset=-1",
        "/topics/t/records?offset=@{now_ms}",
        "/topics/t/keys/k",
        "/topics/t/keys/k/records",
    ],
)
@with_a_long_interval
async def test_an_http_read_that_does_not_wait_finds_what_was_acknowledged(simulation, target):
    mq = simulation.client()
    await mq.create_topic("t", partitions=1)
    for number in range(3):
        await asyncio.sleep(2)
        now_ms = int(simulation.now_s * 1000) - 500
        receipt = await mq.topic("t", type=str).send(f"value {number}", key="k")
        response = await simulation.http("GET", target.format(offset=receipt.offset, now_ms=now_ms))
        assert f"value {number}" in repr(response)


@with_a_long_interval
async def test_a_stream_that_is_read_without_waiting_has_its_last_message(simulation):
    await simulation.http("PUT", "/streams/s")
    await simulation.http("POST", "/streams/s", {"word": "last"})
    assert (await simulation.http("GET", "/streams/s?offset=-1")).json == [{"word": "last"}]


@with_a_long_interval
async def test_a_take_that_does_not_wait_finds_a_job_that_was_just_sent(simulation):
    assert (await say(simulation, b"SEND t -- first\nTAKE g t\n"))[1].endswith(b" first")
    await say(simulation, b"SEND t -- second\n")
    assert "second" in repr(await simulation.http("POST", "/groups/g/queues/t/take"))


@with_a_long_interval
async def test_a_worker_that_does_not_wait_runs_a_job_that_was_just_sent(simulation):
    mq, double = await client_with_task(simulation)
    job = await double.enqueue(1)
    await simulation.work(mq, timeout=0)
    assert (await job.status()).state == "done"


@with_a_long_interval
async def test_a_consumer_that_does_not_wait_finds_what_was_acknowledged(simulation):
    mq = simulation.client()
    await mq.create_topic("t", partitions=1)
    for value in "abc":
        await mq.topic("t", type=str).send(value)
        async with mq.topic("t", type=str).subscribe("g", timeout=0) as messages:
            assert [one.value async for one in messages] == [value]


@pytest.mark.parametrize("policy", ["compact", "delete"])
@with_a_long_interval
async def test_a_key_has_the_value_that_was_just_sent(simulation, policy):
    mq = simulation.client()
    await mq.create_topic("t", partitions=3, settings={"cleanup.policy": policy})
    topic = mq.topic("t", type=int)
    for number in range(4):
        assert await topic.get(f"key {number}") is None
        for value in (1, 2):
            await topic.send(0, key="another")
            assert await topic.get("missing") is None
            await topic.send(value, key=f"key {number}")
            assert (await topic.get(f"key {number}")).value == value


@with_a_long_interval
async def test_a_key_has_the_value_of_a_transaction_that_was_just_committed(simulation):
    mq = simulation.client()
    await mq.create_topic("t", partitions=1, settings={"cleanup.policy": "compact"})
    topic = mq.topic("t", type=int)
    assert await topic.get("k") is None
    async with mq.transaction() as transaction:
        transaction.send(topic, 1, key="k")
    assert (await topic.get("k")).value == 1


@with_a_long_interval
async def test_lookups_of_other_keys_cause_no_sync(simulation):
    """Celery looks a key up before it stores each result."""
    mq = simulation.client()
    await mq.create_topic("t", partitions=1, settings={"cleanup.policy": "compact"})
    topic = mq.topic("t", type=int)
    await topic.send(7, key="old")
    assert (await topic.get("old")).value == 7
    count_before = sync_count(simulation)

    for number in range(100):
        assert await topic.get(f"key {number}") is None
        await topic.send(number, key=f"key {number}")
        assert (await topic.get("old")).value == 7

    assert sync_count(simulation) == count_before


@with_a_long_interval
async def test_reads_of_old_messages_and_readers_that_wait_cause_no_sync(simulation):
    mq = simulation.client()
    await send_three(mq)
    async with mq.topic("t", type=str).subscribe("g", timeout=3) as messages:
        assert [(await anext(messages)).value for _ in range(3)] == ["a", "b", "c"]
        await mq.topic("t", type=str).send("unsynced")
        count_before = sync_count(simulation)

        assert len(await say(simulation, b"CONSUME t 0\nCONSUME t 0 3\nCONSUME t 9\n")) == 6
        await simulation.http("GET", "/topics/t/records?offset=0&count=3")
        assert (await simulation.http("GET", "/topics/t/records?offset=3&timeout_ms=1000")).json["records"] == []
        assert await anext(messages, None) is None
        assert sync_count(simulation) == count_before


@with_a_long_interval
async def test_lookups_of_jobs_that_are_visible_cause_no_sync(simulation):
    """New messages and new results wait for the sync meanwhile."""
    mq, double = await client_with_task(simulation)
    working = asyncio.create_task(simulation.work(mq))
    done = await double.enqueue(1)
    delayed = await double.using(delay=3000).enqueue(2)
    await done.result(timeout=5)
    await asyncio.sleep(5)  # the result moves to the results topic

    async def states() -> list[str]:
        jobs = [done, delayed, double.job(done.uuid), double.job(delayed.uuid)]
        return [(await job.status()).state for job in jobs]

    assert await states() == ["done", "delayed"] * 2
    for number in range(3):
        await (await double.enqueue(number)).result(timeout=5)
        await asyncio.sleep(5)
        await double.enqueue(number)
        count_before = sync_count(simulation)
        assert await states() == ["done", "delayed"] * 2
        assert sync_count(simulation) == count_before
    working.cancel()
