"""Queues while the brokers of a simulated cluster start and stop."""

import asyncio

import pytest
from tests.unit.broker.queues.rig import GROUP, TOPIC, Rig, on_a_cluster, on_both_engines, on_one_broker
from tests.unit.protocols.kafka.share_requests import share_fields

from logmq.broker.broker import BrokerCore
from logmq.broker.queues.messages.reading import JobReader
from logmq.errors import Unavailable
from logmq.model import TopicPartition
from logmq.protocols.kafka.topic_ids import topic_id
from logmq.wire.jobs import Ack, Outcome, TakeRequest


def coordinator_of(rig):
    (server,) = [server for server in rig.cluster.servers if rig._coordinates(server.broker)]
    return server


@on_a_cluster
async def test_a_broker_starts_without_waiting_for_its_queues(rig, monkeypatch):
    """Loading them needs other brokers, which may be starting too and accept no connections yet."""
    await rig.create()
    await rig.send(b"a")
    await rig.broker.queues.open(GROUP, TOPIC)
    others_listen, refresh_bounds = asyncio.Event(), BrokerCore.refresh_bounds

    async def refresh_later(broker, partitions):
        await others_listen.wait()
        await refresh_bounds(broker, partitions)

    monkeypatch.setattr(BrokerCore, "refresh_bounds", refresh_later)
    for node in list(rig.cluster._members):
        await rig.cluster._members[node].leave()
        rig.cluster._members.pop(node).kill()
    async with asyncio.timeout(10):
        await rig.cluster.start()
    others_listen.set()
    assert await rig.values(wait_ms=10_000) == [b"a"]


@on_a_cluster
async def test_a_job_that_is_being_read_during_a_handover_is_not_left_locked(rig, monkeypatch):
    """Its lock is stored by then, but its worker gets no answer from the previous coordinator."""
    await rig.create()
    await rig.send(b"a")
    await rig.broker.queues.open(GROUP, TOPIC)
    handed_over, select = asyncio.Event(), JobReader.select

    async def select_slowly(reader, *arguments, **options):
        selection = await select(reader, *arguments, **options)
        await handed_over.wait()
        return selection

    monkeypatch.setattr(JobReader, "select", select_slowly)
    taking = asyncio.ensure_future(rig.take(lock_ms=3_600_000))
    await asyncio.sleep(0.5)
    leaving = rig.cluster._members[coordinator_of(rig).broker.cluster.node]
    await leaving.leave()
    handed_over.set()
    assert [(job.value, job.attempt) for job in await taking] == [(b"a", 1)]


@on_a_cluster
async def test_workers_notice_nothing_of_a_rolling_restart(rig):
    """No call fails, and every job is finished with its first attempt, although locks never expire."""
    await rig.create(partitions=2)
    queues, attempts, is_over = rig.broker.queues, [], asyncio.Event()
    await queues.open(GROUP, TOPIC)
    staying = rig.broker
    for _ in range(10):
        await rig.send(*[b"job"] * 100)

    async def work():
        while not is_over.is_set():
            for taken in await queues.workers.take(GROUP, TakeRequest({TOPIC: None}, "w", 1, 1000, 3_600_000)):
                attempts.extend(taken.attempts)
                done = Ack(TOPIC, taken.partition, taken.offsets, Outcome.DONE, taken.token)
                assert await queues.workers.acknowledge(GROUP, "w", [done]) == [None]

    workers = []
    for _ in range(4):
        workers.append(asyncio.ensure_future(work()))
        await asyncio.sleep(0.013)
    for server in [server for server in rig.cluster.servers if server.broker is not staying]:
        await rig.cluster.replace(server, is_killed=False)
        await asyncio.sleep(0.5)
    is_over.set()
    await asyncio.gather(*workers)
    assert set(attempts) == {1}
    assert (await rig.report()).running == 0


@on_a_cluster
async def test_jobs_come_back_when_a_share_consumer_follows_a_partition_to_its_new_leader(rig):
    """Its client discards their acknowledgements. The job that it has taken at the new leader stays locked."""
    await rig.create()
    await rig.broker.queues.open(GROUP, TOPIC)
    await rig.send(b"a", b"b")
    await asyncio.sleep(1)
    new = rig.cluster.leader(TopicPartition(TOPIC, 0))
    old = next(server for server in rig.cluster.servers if server is not new)
    id = topic_id(rig.broker.topics.get(TOPIC))
    for server in (old, new):
        await server.ask("share_fetch", 2, share_fields(GROUP, "m", 0, id, max_records=1))
    forgotten = [{"topic_id": id, "partitions": [0]}]
    await old.ask("share_fetch", 2, share_fields(GROUP, "m", 1, id, topics=(), forgotten_topics_data=forgotten))
    assert [(job.value, job.attempt) for job in await rig.take(2, wait_ms=1000)] == [(b"a", 1)]


@on_one_broker
async def test_after_a_restart_keys_are_read_only_up_to_the_first_job_that_may_start(rig: Rig) -> None:
    """The keys of running jobs come first: the last job of the backlog runs, and holds up an earlier one of its key."""
    await rig.create()
    await rig.configure(queue_key_order=True)
    await rig.send(b"dead", key=b"late")
    await rig.send(b"free", b"next", key=b"other")
    await rig.send(*[b"backlog"] * 3_000, key=b"busy")
    await rig.send(b"running", key=b"late")
    dead, free, _ = await rig.take(3)
    await rig.ack(dead, outcome=Outcome.REJECT)
    assert await rig.values() == [b"running"]
    await rig.broker.queues.retry(GROUP, TOPIC, [dead.id], is_out_of_order=True)
    await rig.ack(free)

    await rig.restart()
    assert await rig.values() == [b"next"]
    (served,) = rig.broker.queues.coordinators.of(GROUP)
    assert served.queue.lacks_keys
    assert await rig.values() == []


@pytest.mark.parametrize("has_grown", [False, True])
@on_both_engines
async def test_the_backlog_of_a_key_holds_up_no_partition_whose_keys_are_unread(rig: Rig, has_grown: bool) -> None:
    """A worker with one slot always finds a job of that key."""
    await rig.create(partitions=1 if has_grown else 2)
    await rig.configure(queue_key_order=True)
    await rig.send(*[b"backlog"] * 5_000, key=b"busy")
    await rig.broker.topics.alter(TOPIC, partition_count=2)
    await rig.send(b"rare", key=b"other", partition=1)
    await rig.broker.queues.open(GROUP, TOPIC)
    await asyncio.sleep(1)
    await rig.restart()

    assert b"rare" in [await finish_one(rig) for _ in range(3)]


async def finish_one(rig: Rig) -> bytes:
    async with asyncio.timeout(1):
        (job,) = await rig.take(wait_ms=1000)
    await asyncio.sleep(1)
    await rig.ack(job)
    return job.value


@on_one_broker
async def test_keys_that_cannot_be_read_hold_up_no_other_partition(rig: Rig, monkeypatch) -> None:
    await rig.create(partitions=3)
    await rig.configure(queue_key_order=True)
    await rig.send(*[b"backlog"] * 20, key=b"busy")
    await rig.send(b"away", key=b"one", partition=1)
    await rig.send(b"rare", key=b"two", partition=2)
    await rig.broker.queues.open(GROUP, TOPIC)
    await asyncio.sleep(1)
    await rig.restart()
    select_into = JobReader.select_into

    async def fail_slowly(reader, selection, topic, index, offsets):
        if index == 1:
            await asyncio.sleep(2)
            raise Unavailable("its leader does not answer")
        return await select_into(reader, selection, topic, index, offsets)

    with monkeypatch.context() as patch:
        patch.setattr(JobReader, "select_into", fail_slowly)
        assert {await finish_one(rig) for _ in range(5)} == {b"backlog", b"rare"}
    assert b"away" in [await finish_one(rig) for _ in range(6)]
