"""Retrying or cancelling many jobs changes those that were chosen, whatever it does to their neighbours."""

import asyncio
from contextlib import asynccontextmanager

import pytest
from tests.unit.broker.queues.rig import GROUP, TOPIC, on_both_engines, on_one_broker
from tests.unit.broker.queues.test_gate import OTHER, call, numbers, prepare, run_all, uuid

from logmq.broker.producing.contents import Content
from logmq.broker.queues.operations import search
from logmq.broker.queues.tools import changing
from logmq.broker.queues.tools.selection import JobSelection
from logmq.wire.jobs import JobState, Outcome

both_ways = pytest.mark.parametrize("is_by_task", [False, True])


@pytest.fixture(autouse=True)
def tiny_steps(monkeypatch):
    for module in (changing, search):
        monkeypatch.setattr(module, "JOBS_PER_STEP", 2)


async def cancel_all(rig, is_by_task, *states, topics=(TOPIC,)):
    if is_by_task:
        wanted = JobSelection("step", [*states, "waiting"] if "delayed" in states else [*states])
        return await rig.broker.queues.search.change(GROUP, topics, wanted, is_retry=False)
    return await rig.broker.queues.cancel(GROUP, TOPIC, None, set(map(JobState, states)))


@asynccontextmanager
async def idle_workers(rig, topics=(TOPIC,)):
    """They wait during the block, and must get no job."""
    taking = asyncio.gather(*[rig.take(100, topic=topic, wait_ms=1500) for topic in topics])
    await asyncio.sleep(0.2)
    yield
    assert [number for jobs in await taking for number in numbers(jobs)] == []


@both_ways
@pytest.mark.parametrize("limit", [1, 3])
@on_both_engines
async def test_cancelling_the_ready_jobs_spares_those_that_get_their_key(rig, is_by_task, limit):
    await rig.create(partitions=2)
    await rig.broker.queues.open(GROUP, TOPIC)
    for partition in range(2):
        await rig.send(*map(call, range(25)), partition=partition, exclusive="x", max_per_key=limit)
    assert await cancel_all(rig, is_by_task, "ready") == limit
    assert await rig.counts() == (limit, 50 - 2 * limit, 0, 0)


@both_ways
@on_one_broker
async def test_cancelling_the_ready_jobs_spares_the_children_that_it_releases(rig, is_by_task):
    await prepare(rig)
    await rig.send(*map(call, range(100)))
    await rig.send(call(100), after=uuid(0), even_if_failed="true")
    assert await cancel_all(rig, is_by_task, "ready") == 100
    assert await run_all(rig) == [[100]]


@both_ways
@on_one_broker
async def test_no_job_escapes_when_the_delayed_holder_of_its_key_is_cancelled(rig, is_by_task):
    await rig.create(partitions=3)
    for number in range(30):
        await rig.send(call(number), partition=(number + 1) % 3, exclusive="x")
        await asyncio.sleep(0.002)
    await rig.ack(*await rig.take(), outcome=Outcome.RETRY, duration_ms=60_000)
    async with idle_workers(rig):
        assert await cancel_all(rig, is_by_task, "delayed") == 30
    assert await rig.counts() == (0, 0, 0, 0)


@both_ways
@on_one_broker
async def test_a_delayed_job_is_cancelled_although_it_gets_its_key_from_a_newer_one(rig, is_by_task):
    await rig.create()
    await rig.send(*map(call, range(9)), exclusive="x", delay="1s")
    await rig.send(call(9), exclusive="x")
    await rig.ack(*await rig.take(), outcome=Outcome.RETRY, duration_ms=60_000)
    await asyncio.sleep(2)
    assert await cancel_all(rig, is_by_task, "delayed") == 10


@both_ways
@on_one_broker
async def test_no_job_starts_because_the_one_before_it_in_key_order_is_cancelled(rig, is_by_task):
    await prepare(rig, queue_key_order=True)
    await rig.send(call(0), key=b"a", delay="1h")
    await rig.send(*map(call, range(1, 30)), key=b"a")
    async with idle_workers(rig):
        assert await cancel_all(rig, is_by_task, "ready", "delayed") == 30


@both_ways
@pytest.mark.parametrize("even_if_failed", ["true", "false"])
@on_both_engines
async def test_a_chain_across_partitions_and_queues_is_cancelled_and_counted_whole(rig, is_by_task, even_if_failed):
    topics = [TOPIC, OTHER] if is_by_task else [TOPIC]
    await rig.configure(queue_job_records=True)
    for topic in topics:
        await rig.create(topic, partitions=3)
        await rig.broker.queues.open(GROUP, topic)
    await rig.send(call(0), delay="1h")
    for number in range(1, 20):
        await asyncio.sleep(0.002)
        place = {"topic": topics[number % len(topics)], "partition": number % 3}
        await rig.send(call(number), **place, after=uuid(number - 1), even_if_failed=even_if_failed)
    async with idle_workers(rig, topics):
        assert await cancel_all(rig, is_by_task, "delayed", topics=topics) == 20


@both_ways
@on_one_broker
async def test_children_that_seem_older_than_their_parent_are_counted_once(rig, is_by_task):
    await rig.configure(queue_job_records=True)
    await rig.create(partitions=2)
    await rig.send(call(0), delay="1h")
    await rig.send(call(1), after=uuid(0))
    headers = (("logmq-job-after", uuid(1).encode()),)
    children = [Content(call(number), None, headers, rig.clock.now_ms() - 5000) for number in range(2, 60)]
    await rig.send(*children, partition=1)
    async with idle_workers(rig):
        assert await cancel_all(rig, is_by_task, "delayed") == 60
    assert rig.broker.queues.coordinators.of(GROUP).find(GROUP, TOPIC).queue.counters.cancelled == 60


@on_one_broker
async def test_a_job_that_fails_again_at_once_is_retried_only_once(rig):
    await rig.create()
    await rig.send(*map(call, range(400)), delay="1h")

    async def reject_one():
        await rig.ack(*await rig.take(wait_ms=5000), outcome=Outcome.REJECT)

    rejecting = asyncio.create_task(reject_one())
    await asyncio.sleep(1)
    assert await rig.broker.queues.retry(GROUP, TOPIC, None) == 400
    await rejecting
    assert await rig.counts() == (399, 0, 0, 1)
