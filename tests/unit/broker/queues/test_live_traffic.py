"""What a queue does for each new message, with and without a waiting worker. Time is virtual."""

import asyncio
import itertools
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager

import pytest
from tests.unit.broker.queues.rig import GROUP, TOPIC, Job, Rig, on_one_broker

from logmq.broker.producing.contents import Content, append_of
from logmq.broker.queues.core.demand import Demand
from logmq.errors import JobFinished
from logmq.limits import KIB, QUEUE_CACHE_SIZE
from logmq.model import TopicPartition
from logmq.wire.jobs import Ack, Batching, Outcome, Taken, TakeRequest, credit_used, records_of


@on_one_broker
async def test_a_queue_with_busy_workers_reads_many_commits_at_once(rig: Rig) -> None:
    await rig.create()
    await rig.send(b"first")
    await rig.take()
    metrics = rig.broker.led.metrics
    reads_before = metrics.reads

    for _ in range(40):
        await rig.send(b"more")
        await asyncio.sleep(0.001)

    assert metrics.reads - reads_before <= 4
    assert await rig.values() == [b"more"] * 40


@on_one_broker
async def test_a_worker_that_starts_to_wait_ends_the_pause(rig: Rig) -> None:
    await rig.create()
    await rig.take()
    for _ in range(3):
        await rig.send(b"early")
        await asyncio.sleep(0.001)
    await rig.values()
    waiting = asyncio.create_task(rig.values(wait_ms=1000))
    await asyncio.sleep(0.001)

    await rig.send(b"awaited")
    assert await asyncio.wait_for(waiting, 0.005) == [b"awaited"]


@on_one_broker
async def test_each_acknowledgement_of_one_lock_gets_its_own_answer(rig: Rig) -> None:
    async def finish(*offsets: int) -> list[object]:
        acks = [Ack(TOPIC, 0, [offset], Outcome.DONE, taken.token) for offset in offsets]
        return [error and type(error) for error in await rig.broker.queues.workers.acknowledge(GROUP, "", acks)]

    await rig.create()
    await rig.send(*[b"job"] * 6)
    (taken,) = await rig.broker.queues.workers.take(GROUP, TakeRequest({TOPIC: None}, "worker", 6))

    assert await finish(1, 0) == [None, None]
    assert await finish(2, 0, 3) == [None, JobFinished, None]
    assert await finish(4, 4) == [None, JobFinished]
    await rig.restart(crash=True)
    assert await finish(0, 1, 5) == [JobFinished, JobFinished, None]


@on_one_broker
async def test_each_group_gets_every_message_that_was_sent_singly(rig: Rig) -> None:
    await rig.create()
    sent = [b"%d" % number for number in range(30)]
    for value in sent:
        await rig.send(value)

    for group in ("first", "second"):
        assert await rig.values(7, group=group) == sent[:7]
        assert await rig.values(group=group) == sent[7:]


async def waiting(rig: Rig, count: int) -> asyncio.Task[list[Job]]:
    """A long poll that stands at the end of the topic."""
    poll = asyncio.create_task(rig.take(count, wait_ms=5_000))
    await asyncio.sleep(1)
    return poll


async def send_together(rig: Rig, *contents: Content) -> None:
    """One commit, with one message for each partition."""
    topic = rig.broker.topics.get(TOPIC)
    now_ms = rig.clock.now_ms()
    pairs = zip(topic.partitions(), contents, strict=True)
    await rig.broker.records.append([append_of(topic, partition, [one], now_ms) for partition, one in pairs])


@on_one_broker
async def test_a_waiting_worker_gets_all_partitions_of_a_commit(rig: Rig) -> None:
    await rig.create(partitions=3)
    poll = await waiting(rig, 10)
    await send_together(rig, Content(b"a"), Content(b"b"), Content(b"c"))
    assert sorted(job.value for job in await poll) == [b"a", b"b", b"c"]


@on_one_broker
async def test_a_waiting_share_consumer_gets_one_lock_for_each_partition(
    rig: Rig, monkeypatch: pytest.MonkeyPatch
) -> None:
    """Kafka's response has room for only one lock of a partition, so the jobs of another would never be delivered."""
    await rig.create()
    await rig.configure(queue_rate_limit=1000)
    request = TakeRequest({TOPIC: [0]}, "member", 500, wait_ms=5_000, is_kafka=True)
    poll = asyncio.create_task(rig.broker.queues.workers.take(GROUP, request))
    await asyncio.sleep(1)

    # Each reading of the clock takes a millisecond, so the rate allows another job as soon as one is handed out.
    monotonic, readings = rig.clock.monotonic, itertools.count()
    monkeypatch.setattr(rig.clock, "monotonic", lambda: monotonic() + next(readings) / 1000)
    await rig.send(*[b"job"] * 500)

    (taken,) = await poll
    assert await rig.counts() == (500 - len(taken.offsets), 0, len(taken.offsets), 0)
    assert [(job.id.offset, job.attempt) for job in await rig.take(wait_ms=1000)] == [(len(taken.offsets), 1)]


@pytest.mark.parametrize("due_after_readings", range(1, 8))
@on_one_broker
async def test_a_job_that_becomes_due_while_another_is_sent_from_memory(
    rig: Rig, due_after_readings: int, monkeypatch: pytest.MonkeyPatch
) -> None:
    """The due job wakes the worker that the queue has just chosen. No job may stay locked without reaching a worker."""
    await rig.create(partitions=2)
    await rig.send(b"with a deadline", delay="1h", expires="2h")
    await rig.send(b"delayed", partition=1, delay="1m")
    poll = await waiting(rig, 1)

    now_ms, readings = rig.clock.now_ms, itertools.count()
    monkeypatch.setattr(rig.clock, "now_ms", lambda: now_ms() + 60_000 * (next(readings) >= due_after_readings))
    await rig.send(b"new")

    jobs = await poll + await rig.take(wait_ms=5_000)
    assert sorted((job.value, job.attempt) for job in jobs) == [(b"delayed", 1), (b"new", 1)]


@on_one_broker
async def test_a_waiting_worker_gets_the_most_urgent_job_of_a_commit(rig: Rig) -> None:
    await rig.create(partitions=2)
    poll = await waiting(rig, 1)
    await send_together(rig, Content(b"usual"), Content(b"urgent", None, (("logmq-job-priority", b"5"),)))
    assert [job.value for job in await poll] == [b"urgent"]


@on_one_broker
async def test_jobs_that_were_handed_over_at_their_commit_are_stored_like_others(rig: Rig) -> None:
    await rig.create()
    jobs = []
    for value in (b"done", b"running"):
        poll = await waiting(rig, 1)
        await rig.send(value)
        jobs += await poll
    await rig.ack(jobs[0])
    await rig.restart(crash=True)
    assert await rig.counts() == (0, 0, 1, 0)
    await rig.ack(jobs[1])


@on_one_broker
async def test_a_poll_that_is_cancelled_as_its_job_arrives_gives_it_back(rig: Rig) -> None:
    await rig.create()
    poll = await waiting(rig, 1)
    (served,) = rig.broker.queues.coordinators.of(GROUP)
    (demand,) = served.queue.workers.waiting
    receive = demand.receive
    demand.receive = lambda taken: (receive(taken), poll.cancel())
    await rig.send(b"a")
    await asyncio.wait([poll])
    assert poll.cancelled()
    assert [(job.value, job.attempt) for job in await rig.take()] == [(b"a", 1)]


@on_one_broker
async def test_limits_apply_to_jobs_that_arrive_while_workers_wait(rig: Rig) -> None:
    await rig.create()
    await rig.configure(queue_max_in_progress=1)
    first, second = await waiting(rig, 1), await waiting(rig, 1)
    await rig.send(b"a")
    await rig.send(b"b")
    assert [[job.value for job in await poll] for poll in (first, second)] == [[b"a"], []]


class Stream(Demand):
    """A connected worker that begins without credit, and gets only the jobs that need no take."""

    def __init__(self, batching: Batching | None) -> None:
        super().__init__(TakeRequest({TOPIC: None}, "stream", 0, batching={TOPIC: batching} if batching else {}))
        self._values: list[bytes | None] = []

    def receive(self, taken: Taken) -> None:
        self._values += [record.value for record in records_of(taken.data)]
        self.set_credit(self.credit - credit_used([taken]))

    def grant(self, credit: int) -> list[bytes | None]:
        """The values of the jobs that it gets for this credit before the event loop has run anything else."""
        self._values = []
        self.set_credit(credit)
        self.set_credit(0)
        return self._values


@asynccontextmanager
async def busy_worker(rig: Rig, batching: Batching | None = None) -> AsyncIterator[Stream]:
    """A worker without credit, at a queue that has read all of its topic and has no jobs."""
    await rig.take()
    stream = Stream(batching)
    wait = asyncio.create_task(rig.broker.queues.workers.wait_for_jobs(GROUP, stream))
    await asyncio.sleep(1)
    try:
        yield stream
    finally:
        wait.cancel()
        stream.end()


@on_one_broker
async def test_new_jobs_wait_in_memory_until_a_worker_has_credit(rig: Rig) -> None:
    await rig.create()
    async with busy_worker(rig) as worker:
        await rig.send(b"a")
        await rig.send(b"b", b"c")
        await rig.send(b"d")
        assert worker.grant(2) == [b"a", b"b"]
        await rig.send(b"e")
        assert worker.grant(10) == [b"c", b"d", b"e"]

    await asyncio.sleep(1)
    await rig.restart(crash=True)
    assert await rig.counts() == (0, 0, 5, 0)


@on_one_broker
async def test_batches_are_sent_from_memory_and_keep_their_attempts(rig: Rig) -> None:
    await rig.create()
    async with busy_worker(rig, Batching(2)) as worker:
        await rig.send(b"a", b"b", b"c", b"d", b"e")
        assert worker.grant(1) == [b"a", b"b"]
        assert worker.grant(5) == [b"c", b"d", b"e"]

        (served,) = rig.broker.queues.coordinators.of(GROUP)
        locks = [(list(lock.attempts), lock.is_batch, lock.keeps_attempts) for lock in served.queue.state.locks()]
        assert sorted(locks) == [([0, 1], True, True), ([2, 3], True, True), ([4], True, True)]


@on_one_broker
async def test_a_batch_that_may_wait_for_more_jobs_is_not_sent_from_memory(rig: Rig) -> None:
    await rig.create()
    async with busy_worker(rig, Batching(2, wait_ms=1000)) as worker:
        await rig.send(b"a")
        assert worker.grant(1) == []


@on_one_broker
async def test_partitions_take_turns_with_the_jobs_in_memory(rig: Rig) -> None:
    await rig.create(partitions=2)
    async with busy_worker(rig) as worker:
        for number in range(3):
            await send_together(rig, Content(b"a%d" % number), Content(b"b%d" % number))
        await asyncio.sleep(0.001)
        assert worker.grant(1) + worker.grant(1) + worker.grant(3) == [b"a0", b"b0", b"a1", b"a2", b"b1"]


@on_one_broker
async def test_an_urgent_job_overtakes_the_jobs_in_memory(rig: Rig) -> None:
    await rig.create()
    async with busy_worker(rig) as worker:
        await rig.send(b"first", b"second")
        await asyncio.sleep(0.1)  # they are ready jobs now
        await rig.send(Content(b"urgent", None, (("logmq-job-priority", b"5"),)))
        assert worker.grant(1) == []
        assert not worker.is_waiting
        assert await rig.values() == [b"urgent", b"first", b"second"]


@on_one_broker
async def test_a_queue_enters_new_jobs_although_its_worker_stays_busy(rig: Rig) -> None:
    await rig.create()
    async with busy_worker(rig):
        await rig.send(b"first")
        await rig.send(b"second")
        await rig.send(Content(b"urgent", None, (("logmq-job-priority", b"5"),)))
        await asyncio.sleep(0.2)
        (served,) = rig.broker.queues.coordinators.of(GROUP)
        assert served.queue.ready_count(None) == 3


@on_one_broker
async def test_jobs_in_memory_are_not_sent_once_their_messages_are_deleted(rig: Rig) -> None:
    await rig.create()
    async with busy_worker(rig) as worker:
        await rig.send(b"deleted")
        await asyncio.sleep(0.1)  # it is a ready job now
        await rig.broker.led.trim(TopicPartition(TOPIC, 0), 1)
        assert worker.grant(1) == []


@on_one_broker
async def test_jobs_beyond_the_memory_are_read_from_the_log(rig: Rig) -> None:
    await rig.create()
    sent = [b"%04d" % number * 12 * KIB for number in range(QUEUE_CACHE_SIZE // (40 * KIB))]
    async with busy_worker(rig) as worker:
        for value in sent:
            await rig.send(value)
            await asyncio.sleep(0.06)
        assert worker.grant(1) == []

    taken = []
    while some := await rig.values():
        taken += some
    assert taken == sent
