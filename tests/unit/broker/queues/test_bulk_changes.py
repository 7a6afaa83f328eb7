"""Retrying or cancelling many jobs changes those that were chosen, whatever it does to their neighbours."""

import asyncio
from contextlib import asynccontextmanager

import pytest
from tests.unit.broker.queues.rig import GROUP, TOPIC, on_both_engines, on_one_broker, record_calls
from tests.unit.broker.queues.test_gate import OTHER, call, numbers, prepare, run_all, uuid

from logmq.broker.producing.contents import Content
from logmq.broker.queues.lookup.by_uuid import UuidLookup
from logmq.broker.queues.operations import bulk_changes
from logmq.broker.queues.tools import changing, prefilter, search_logs, search_unfinished
from logmq.broker.queues.tools.selection import JobSelection
from logmq.errors import UnknownJob
from logmq.wire.jobs import JobId, Outcome

both_ways = pytest.mark.parametrize("is_by_task", [False, True])


@pytest.fixture(autouse=True)
def tiny_steps(monkeypatch):
    for module in (changing, bulk_changes):
        monkeypatch.setattr(module, "JOBS_PER_STEP", 2)


async def cancel_all(rig, is_by_task, *states, topics=(TOPIC,)):
    states = [*states, "waiting"] if "delayed" in states else [*states]
    if is_by_task:
        wanted = JobSelection("step", states)
        return await rig.broker.queues.bulk_changes.change(GROUP, topics, wanted, is_retry=False)
    return await rig.broker.queues.cancel(GROUP, TOPIC, None, states)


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


@on_both_engines
async def test_many_uuids_take_one_lookup(rig, monkeypatch):
    await prepare(rig)
    await rig.send(*map(call, range(50)))
    lookups = record_calls(monkeypatch, UuidLookup, "locate")
    wanted = [*range(49, 0, -1), 7]
    found = await rig.broker.queues.locate_all(GROUP, TOPIC, list(map(uuid, wanted)))
    assert (found, len(lookups)) == ([JobId(0, number) for number in wanted], 1)
    with pytest.raises(UnknownJob, match=uuid(50)):
        await rig.broker.queues.locate_all(GROUP, TOPIC, [uuid(1), uuid(50)])


@on_one_broker
async def test_a_change_neither_describes_its_matches_nor_scans_for_what_is_common(rig, monkeypatch):
    monkeypatch.setattr(bulk_changes, "JOBS_PER_STEP", 500)
    await prepare(rig)
    await rig.send(*[b'{"task": "step", "kwargs": {"tenant": 7}}'] * 1000)
    described = record_calls(monkeypatch, search_unfinished, "arguments_of")
    scanned = record_calls(monkeypatch, prefilter.Prefilter, "candidates")
    wanted = JobSelection(None, ["ready"], argument="tenant=7")
    assert await rig.broker.queues.bulk_changes.change(GROUP, [TOPIC], wanted, is_retry=False) == 1000
    assert (described, scanned) == ([], [])


@on_both_engines
async def test_cancelling_after_a_dry_run_reads_no_job_again(rig, monkeypatch):
    await rig.create()
    await rig.broker.queues.open(GROUP, TOPIC)
    await rig.send(*map(call, range(9)))
    wanted = JobSelection(None, ["ready"])
    seen = await rig.broker.queues.bulk_changes.preview(GROUP, [TOPIC], wanted, ["failed"])
    await rig.send(call(9))
    await rig.take()

    searched = record_calls(monkeypatch, search_logs.SearchedLog, "search_block")
    assert await rig.broker.queues.bulk_changes.change(GROUP, [TOPIC], wanted, seen.preview, is_retry=False) == 8
    assert (searched, await rig.counts()) == ([], (1, 0, 1, 0))


@on_both_engines
async def test_the_matches_of_a_dry_run_do_not_stand_for_the_jobs_of_a_new_topic(rig):
    await prepare(rig)
    await rig.send(*map(call, range(3)))
    wanted = JobSelection("step", ["ready"])
    seen = await rig.broker.queues.bulk_changes.preview(GROUP, [TOPIC], wanted)

    await rig.broker.drop_topic(TOPIC)
    await asyncio.sleep(2)
    await rig.create()
    await rig.broker.queues.open(GROUP, TOPIC)
    await rig.send(*[b'{"task": "other"}'] * 3)
    assert await rig.broker.queues.bulk_changes.change(GROUP, [TOPIC], wanted, seen.preview, is_retry=False) == 0
