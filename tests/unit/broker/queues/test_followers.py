"""A key keeps its order while a worker with `prefetch="auto"` holds several of its jobs."""

import asyncio

import pytest
from tests.unit.broker.queues.rig import GROUP, TOPIC, Job, Rig, SingleRig, on_both_engines, on_one_broker

from logmq.broker.queues.state.changes import Finished, Requeued
from logmq.errors import LockLost, Throttled
from logmq.model import TopicPartition
from logmq.protocols.jobs import give_back, returns_of
from logmq.storage.local.names import log_name
from logmq.wire.jobs import Ack, Outcome, Prefetch, TakeRequest, WorkerProfile

LOCK_S = 60
with_reloads = pytest.mark.parametrize("source", ["memory", "log", "snapshot"])


async def prefetch(rig: Rig, count: int = 10, free_slots: int = 0) -> list[Job]:
    """All takes belong to one worker's stream."""
    await asyncio.sleep(0.01)
    id = rig.clock.now_ms()
    offer = Prefetch(count, frozenset([TOPIC]), slots=1, depth=10, wait_ms=3000, first_id=1, last_id=id)
    return await rig.take(free_slots, prefetch=offer, id=id, lock_ms=1000 * LOCK_S, profile=WorkerProfile(slots=1))


async def hold_four(rig: Rig, **settings: str) -> list[Job]:
    """Of a key's six jobs, 0 gets a slot, 1 and 2 are prefetched together, and 3 later."""
    await rig.create()
    await rig.configure(queue_key_order="true", queue_backoff_ms="0", **settings)
    await rig.send(*6 * [b"event"], key=b"a")
    jobs = await prefetch(rig, 2, free_slots=1) + await prefetch(rig, 1)
    assert offsets(jobs) == [0, 1, 2, 3]
    return jobs


def offsets(jobs: list[Job]) -> list[int]:
    return [job.id.offset for job in jobs]


async def reload(rig: Rig, source: str) -> None:
    if source == "snapshot":
        log = rig.broker.queues.workers.coordinators.of(GROUP).log
        log.rewrite()
        await log.flush()
    if source != "memory":
        await rig.restart()


async def end(rig: Rig, job: Job, outcome: Outcome | None) -> None:
    """Without an outcome, its lock expires."""
    if outcome is None:
        await rig.ack(job, outcome=Outcome.EXTEND, duration_ms=1000)
        await asyncio.sleep(3)
    else:
        await rig.ack(job, outcome=outcome)


async def finish(rig: Rig) -> list[Job]:
    """The jobs that another worker gets, which must come one at a time."""
    finished = []
    while jobs := await rig.take(10, worker="other"):
        assert len(jobs) == 1
        await rig.ack(*jobs)
        finished += jobs
    return finished


@with_reloads
@on_one_broker
async def test_a_follower_cannot_end_first(rig: Rig, source: str) -> None:
    jobs = await hold_four(rig)
    await rig.ack(jobs[2], outcome=Outcome.EXTEND)  # which gives it a lock of its own
    await reload(rig, source)
    for job in jobs[1:]:
        for outcome in (Outcome.DONE, Outcome.REJECT):
            with pytest.raises(Throttled):
                await rig.ack(job, outcome=outcome)

    await rig.ack(*jobs[:3])
    assert await finish(rig) == []
    await rig.ack(jobs[3])
    assert offsets(await finish(rig)) == [4, 5]


@with_reloads
@pytest.mark.parametrize("outcome", [Outcome.RETRY, Outcome.RETURN, None], ids=["retry", "return", "expiry"])
@on_one_broker
async def test_followers_go_back_with_their_job(rig: Rig, source: str, outcome: Outcome | None) -> None:
    first, *followers = await hold_four(rig)
    await reload(rig, source)
    await end(rig, first, outcome)
    for job in followers:
        with pytest.raises(LockLost):
            await rig.ack(job)

    jobs = await finish(rig)
    assert offsets(jobs) == [0, 1, 2, 3, 4, 5]
    assert [job.attempt for job in jobs] == [1 if outcome is Outcome.RETURN else 2, 1, 1, 1, 1, 1]


@on_both_engines
async def test_a_take_is_given_back_whole_although_its_followers_go_back_first(rig: Rig) -> None:
    """The job in the slot takes its follower along, which shares a lock with the job of another key."""
    await rig.create()
    await rig.configure(queue_key_order="true")
    await rig.send(b"first", b"follower", key=b"a")
    await rig.send(b"other", key=b"b")
    offer = Prefetch(2, frozenset([TOPIC]), slots=1, depth=10, wait_ms=3000, first_id=1, last_id=1)
    request = TakeRequest({TOPIC: None}, "w", 1, id=1, prefetch=offer, profile=WorkerProfile(slots=1))
    taken = await rig.broker.queues.workers.take(GROUP, request)
    assert [one.offsets for one in taken] == [[0], [1, 2]]

    await give_back(rig.broker, GROUP, returns_of(taken))
    assert [(job.value, job.attempt) for job in await rig.take(9)] == [(b"first", 1), (b"other", 1)]


@on_one_broker
async def test_followers_go_back_with_a_job_whose_delivery_was_lost(rig: Rig) -> None:
    await rig.ack(*await hold_four(rig))
    assert offsets(await rig.take(id=1) + await prefetch(rig)) == [4, 5]
    await rig.ack(*await rig.take(unanswered=[1]))
    assert offsets(await finish(rig)) == [5]


@on_both_engines
async def test_followers_outlast_a_crash_of_the_broker(rig: Rig) -> None:
    jobs = await hold_four(rig)
    await rig.restart(crash=True)
    await rig.ack(jobs[1], outcome=Outcome.RETURN)
    assert await finish(rig) == []
    await rig.ack(jobs[0])
    assert offsets(await finish(rig)) == [1, 2, 3, 4, 5]


@pytest.mark.parametrize("outcome", [Outcome.DONE, Outcome.RETRY, None], ids=["done", "retry", "expiry"])
@on_one_broker
async def test_each_stored_change_keeps_the_order(rig: Rig, outcome: Outcome | None) -> None:
    """A crash may cut the queue's log after any of them. The first jobs of the key must then be those that run."""
    jobs = await hold_four(rig)
    await rig.ack(jobs[2], outcome=Outcome.EXTEND)
    queue = rig.broker.queues.workers.coordinators.of(GROUP).find(GROUP, TOPIC).queue
    seen = []
    for kind in (Finished, Requeued):
        queue.owner.before(kind, lambda _: seen.append(sorted(queue.state.partitions[0].running)))

    if outcome is Outcome.DONE:
        await rig.ack(*jobs)
        assert seen == [[0, 1, 2, 3], [1, 2, 3], [2, 3], [3]]
    else:
        await end(rig, jobs[0], outcome)
        assert seen == [[0, 1, 2, 3], [0, 1, 2], [0, 1], [0]]


@on_one_broker
async def test_one_acknowledgement_retries_jobs_of_interleaved_locks(rig: Rig) -> None:
    jobs = await hold_four(rig)
    await rig.ack(*jobs[:3])
    await rig.ack(jobs[3], outcome=Outcome.RETURN)
    await rig.send(b"event", key=b"a")
    jobs = await prefetch(rig, free_slots=1)
    assert offsets(jobs) == [3, 4, 5, 6]
    await rig.ack(jobs[0])
    await rig.ack(jobs[2], outcome=Outcome.EXTEND)

    ack = Ack(TOPIC, 0, [4, 5, 6], Outcome.RETRY, jobs[1].token)
    assert await rig.broker.queues.workers.acknowledge(GROUP, "w", [ack]) == [None]
    assert offsets(await finish(rig)) == [4, 5, 6]


@with_reloads
@pytest.mark.parametrize("outcome", [Outcome.RETURN, None], ids=["return", "expiry"])
@on_one_broker
async def test_a_cancelled_job_in_the_middle_lets_none_overtake(rig: Rig, source: str, outcome: Outcome | None) -> None:
    jobs = await hold_four(rig)
    await rig.broker.queues.cancel(GROUP, TOPIC, [jobs[1].id], ["running"])
    await end(rig, jobs[1], outcome)
    await reload(rig, source)

    await rig.ack(jobs[0], outcome=Outcome.RETRY)
    assert offsets(await finish(rig)) == [0, 2, 3, 4, 5]


@on_one_broker
async def test_a_job_that_was_cancelled_too_late_repeats_no_followers(rig: Rig) -> None:
    jobs = await hold_four(rig)
    await rig.broker.queues.cancel(GROUP, TOPIC, [jobs[2].id], ["running"])
    await rig.ack(*jobs)
    assert offsets(await finish(rig)) == [4, 5]


@with_reloads
@on_one_broker
async def test_jobs_that_have_lost_their_worker_are_not_prefetched_again(rig: Rig, source: str) -> None:
    await hold_four(rig)
    await asyncio.sleep(LOCK_S + 2)
    await reload(rig, source)
    for expected in ([0], [1], [2], [3, 4, 5]):
        assert await prefetch(rig) == []
        jobs = await prefetch(rig, free_slots=1)
        assert offsets(jobs) == expected
        await rig.ack(*jobs)


@with_reloads
@on_one_broker
async def test_a_failed_job_that_is_retried_waits_for_all_that_run(rig: Rig, source: str) -> None:
    failed, *_ = await hold_four(rig)
    await rig.ack(failed, outcome=Outcome.REJECT)
    running = await prefetch(rig, 2, free_slots=1)
    assert offsets(running) == [1, 2, 3]
    await rig.broker.queues.retry(GROUP, TOPIC, [failed.id], is_out_of_order=True)
    await reload(rig, source)
    for job in running:
        assert await prefetch(rig, free_slots=1) == []
        await rig.ack(job)
    assert offsets(await finish(rig)) == [0, 4, 5]


@on_one_broker
async def test_no_follower_passes_a_rejected_job_with_never_skip(rig: Rig) -> None:
    jobs = await hold_four(rig, queue_never_skip="true")
    await rig.ack(jobs[0])
    await rig.ack(jobs[1], outcome=Outcome.REJECT)
    with pytest.raises(LockLost):
        await rig.ack(jobs[2])
    assert offsets(await finish(rig)) == [1, 2, 3, 4, 5]


@with_reloads
@on_one_broker
async def test_followers_wait_for_earlier_generations_of_their_key(rig: Rig, source: str) -> None:
    """The topic grows twice. The key moves to another partition, and then back."""
    jobs = await hold_four(rig)
    for partition_count, partition in [(2, 1), (3, 0)]:
        await rig.broker.topics.alter(TOPIC, partition_count=partition_count)
        await rig.send(b"event", b"event", key=b"a", partition=partition)
    await reload(rig, source)

    for expected in ([(0, 4), (0, 5)], [(1, 0), (1, 1)], [(0, 6), (0, 7)]):
        new = await prefetch(rig, free_slots=1) + await prefetch(rig)
        assert [job.id for job in new] == expected
        await rig.ack(*jobs, *new)
        jobs = []


@on_one_broker
async def test_a_follower_whose_message_is_only_in_a_dead_letter_waits_for_its_turn(rig: SingleRig) -> None:
    await rig.create(segment_bytes="1024")
    await rig.configure(queue_key_order="true")
    for _ in range(3):
        await rig.send(bytes(2000), key=b"a")
        await rig.ack(*await rig.take(), outcome=Outcome.REJECT)
    await rig.broker.queues.retry(GROUP, TOPIC, None)
    files = await rig.files()
    del files[log_name(TopicPartition(TOPIC, 0), 1)]
    await rig.restart_on(files)

    assert await prefetch(rig) == []
    assert offsets(await finish(rig)) == [0, 1, 2]


@pytest.mark.parametrize("source", ["memory", "log"])
@on_both_engines
async def test_cancelling_the_ready_jobs_waits_for_prefetched_ones(rig: Rig, source: str) -> None:
    jobs = await hold_four(rig)
    await reload(rig, source)
    cancelling = asyncio.create_task(rig.broker.queues.cancel(GROUP, TOPIC, None, ["ready"]))
    await asyncio.sleep(1)
    await rig.ack(jobs[1], outcome=Outcome.RETURN)
    assert await cancelling == 5
    await rig.ack(jobs[0])
    assert await finish(rig) == []
