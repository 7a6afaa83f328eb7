"""Taking and acknowledging jobs."""

import asyncio
from contextlib import suppress
from typing import Any

import pytest
from tests.unit.broker.queues.rig import (
    GROUP,
    TOPIC,
    Rig,
    SingleRig,
    on_a_cluster,
    on_both_engines,
    on_both_engines_slowly,
    on_one_broker,
)

from logmq.broker.producing.contents import Content
from logmq.broker.tables.routing import Router
from logmq.errors import (
    GroupHasMembers,
    GroupInUse,
    InternalTopic,
    InvalidJobRequest,
    JobFinished,
    JobFinishedElsewhere,
    LockLost,
    Unavailable,
    UnknownJob,
    UnknownPartition,
    UnknownTopic,
)
from logmq.model import OFFSETS_TOPIC, Format, TopicPartition
from logmq.wire.jobs import Ack, Outcome, TakeRequest


@pytest.mark.parametrize("format", Format)
@on_both_engines
async def test_each_job_goes_to_one_worker_and_stays_done(rig: Rig, format: Format) -> None:
    """Workers share the messages of a partition, and a confirmed job does not come back after a crash."""
    await rig.create(format=format)
    await rig.send(b"a", b"bb", b"", b"dddd")
    first, second = await rig.take(2), await rig.take(1, worker="other")
    assert [(job.value, job.attempt) for job in first + second] == [(b"a", 1), (b"bb", 1), (b"", 1)]
    await rig.ack(first[1], *second)
    assert await rig.counts() == (1, 0, 1, 0)
    await rig.restart(crash=True)
    await asyncio.sleep(32)
    assert [(job.value, job.attempt) for job in await rig.take(9)] == [(b"a", 2), (b"dddd", 1)]


@on_one_broker
async def test_a_long_job_holds_up_no_other(rig: Rig) -> None:
    """While one worker keeps extending the lock on the first job, another finishes the other 5,999."""
    await rig.create()
    await rig.send(*[b"%d" % number for number in range(6000)])
    (slow,), done = await rig.take(), []
    while jobs := await rig.take(700, worker="quick"):
        await rig.ack(*jobs)
        await asyncio.sleep(20)
        await rig.ack(slow, outcome=Outcome.EXTEND)
        done += [job.id.offset for job in jobs]
    assert done == list(range(1, 6000))
    assert (await rig.report()).partitions[0].start_offset == 0
    await rig.ack(slow)
    assert (await rig.report()).partitions[0].start_offset == 6000


@on_both_engines
async def test_a_lock_survives_a_restart(rig: Rig) -> None:
    """A worker that is busy while its broker restarts keeps the job; a Kafka client loses it with its session."""
    await rig.create()
    await rig.send(b"a", b"b")
    (job,), _ = await rig.take(), await rig.take(is_kafka=True)
    await rig.restart()
    assert [(one.value, one.attempt) for one in await rig.take(9)] == [(b"b", 1)]
    await rig.ack(job)


@on_both_engines
async def test_wrong_acknowledgements_change_nothing(rig: Rig) -> None:
    """After the lock expired, for a job that another worker holds, for one never handed out, and sent twice."""
    await rig.create()
    await rig.send(b"a", b"b")
    (late,) = await rig.take(lock_ms=1000)
    for offset in (1, 2, -1):
        with pytest.raises(UnknownJob, match="has not been handed out"):
            await rig.ack(late._replace(id=late.id._replace(offset=offset)))
    await asyncio.sleep(1.2)
    with pytest.raises(LockLost, match="waiting for its next attempt"):
        await rig.ack(late)
    await asyncio.sleep(1)
    (again,) = await rig.take()  # by a worker of the same name
    with pytest.raises(LockLost, match="handed out again"):
        await rig.ack(late, outcome=Outcome.REJECT)
    await rig.ack(again)
    with pytest.raises(JobFinished):
        await rig.ack(again)
    assert await rig.counts() == (1, 0, 0, 0)


@pytest.mark.parametrize("outcome", [Outcome.RETRY, Outcome.REJECT])
@on_both_engines
async def test_a_repeated_acknowledgement_learns_the_outcome_of_the_first(rig: Rig, outcome: Outcome) -> None:
    """It succeeds only if the first was applied, also after a crash, and has no second effect."""
    await rig.create()
    await rig.configure(queue_backoff_ms=0)
    await rig.send(b"a", b"b")
    applied, late = await rig.take(2, lock_ms=1000)
    await rig.ack(applied, outcome=outcome, duration_ms=3_600_000)
    await asyncio.sleep(2)
    await rig.ack(*await rig.take())
    await rig.restart(crash=True)
    counts = await rig.counts()
    await rig.ack(applied, outcome=outcome, duration_ms=0)
    with pytest.raises(LockLost):
        await rig.ack(applied)
    for late_outcome in (outcome, Outcome.DONE):
        with pytest.raises(JobFinishedElsewhere):
            await rig.ack(late, outcome=late_outcome)
    assert await rig.counts() == counts


@on_both_engines
async def test_the_jobs_of_an_unanswered_take_are_returned(rig: Rig) -> None:
    """Also by the next coordinator. No attempt is used up, and other requests keep their jobs."""
    await rig.create()
    await rig.send(b"a", b"b")
    await rig.take(id=7)
    await rig.take(id=8)
    await rig.restart()
    assert [(job.value, job.attempt) for job in await rig.take(9, unanswered=[0, 7])] == [(b"a", 1)]


@on_both_engines
async def test_a_take_that_arrives_after_its_worker_has_given_it_up_keeps_no_job(rig: Rig) -> None:
    await rig.create()
    assert await rig.take(id=8, unanswered=[0, 7]) == []
    await rig.send(b"a")
    assert await rig.take(id=7) == []
    assert [(job.value, job.attempt) for job in await rig.take()] == [(b"a", 1)]


@on_both_engines
async def test_a_waiting_take_that_its_worker_has_given_up_passes_its_job_on(rig: Rig) -> None:
    await rig.create()
    lost = asyncio.create_task(rig.take(id=7, wait_ms=5_000))
    await asyncio.sleep(1)
    current = asyncio.create_task(rig.take(id=8, wait_ms=5_000, unanswered=[7]))
    await asyncio.sleep(1)
    await rig.send(b"a")
    assert [(job.value, job.attempt) for job in await current] == [(b"a", 1)]
    assert await lost == []


@on_one_broker
async def test_a_long_take_that_its_worker_has_given_up_does_not_keep_the_broker_busy(rig: Rig) -> None:
    await rig.create()
    await rig.take(id=8, unanswered=[7])
    await rig.send(b"a")
    lost = asyncio.create_task(rig.take(id=7, wait_ms=3_600_000))
    await asyncio.sleep(1)
    (served,) = rig.broker.queues.coordinators.of(GROUP)
    assert served.queue.counters.taken <= 1
    assert [(job.value, job.attempt) for job in await rig.take()] == [(b"a", 1)]
    lost.cancel()


@on_a_cluster
async def test_a_forwarded_take_whose_connection_has_dropped_passes_its_job_on(
    rig: Rig, monkeypatch: pytest.MonkeyPatch
) -> None:
    """The coordinator has not noticed the drop, so the lost take still waits there, ahead of its repetition."""
    await rig.create()
    await rig.take()
    send = Router.send
    lost = []

    async def drop_silently(router: Router, node: Any, rpc: Any, request: Any) -> Any:
        if rpc.procedure.name != "queues.take":
            return await send(router, node, rpc, request)
        monkeypatch.undo()
        lost.append(asyncio.create_task(send(router, node, rpc, request)))
        await asyncio.sleep(0.1)
        raise Unavailable("the connection has ended")

    monkeypatch.setattr(Router, "send", drop_silently)
    current = asyncio.create_task(rig.take(wait_ms=1_800))
    await asyncio.sleep(1)
    await rig.send(b"a")
    assert [(job.value, job.attempt) for job in await current] == [(b"a", 1)]
    await asyncio.gather(*lost, return_exceptions=True)


@pytest.mark.parametrize("id", [0, 7])
@on_a_cluster
async def test_a_forwarded_take_that_ends_after_a_silent_drop_keeps_no_job(
    rig: Rig, id: int, monkeypatch: pytest.MonkeyPatch
) -> None:
    """The cancellation never reaches the take that waits at the coordinator. The worker then uses its id again."""
    await rig.create()
    await rig.take()
    send = Router.send
    lost = []

    async def drop_silently(router: Router, node: Any, rpc: Any, request: Any) -> Any:
        if rpc.procedure.name != "queues.take":
            return await send(router, node, rpc, request)
        monkeypatch.undo()
        lost.append(asyncio.create_task(send(router, node, rpc, request)))
        return await asyncio.Future()

    monkeypatch.setattr(Router, "send", drop_silently)
    with pytest.raises(TimeoutError):
        await asyncio.wait_for(rig.take(id=id, wait_ms=1_800), 0.3)
    await asyncio.sleep(0.3)

    current = asyncio.create_task(rig.take(id=id, wait_ms=1_500))
    await asyncio.sleep(0.3)
    await rig.send(b"a")
    assert [(job.value, job.attempt) for job in await current] == [(b"a", 1)]
    assert await asyncio.gather(*lost) == [[]]
    assert await rig.take() == []


@pytest.mark.parametrize("fault", ["cancelled", "lost"])
@on_a_cluster
async def test_jobs_that_are_lost_between_brokers_do_not_wait_for_their_locks(
    rig: Rig, fault: str, monkeypatch: pytest.MonkeyPatch
) -> None:
    """The coordinator has locked the job. Its answer is lost as it leaves, or the client is gone when it arrives."""
    await rig.create()
    await rig.configure(share_record_lock_duration_ms="1h")
    await rig.send(b"a")
    await rig.broker.queues.open(GROUP, TOPIC)
    send = Router.send

    async def lose_the_jobs(router: Router, node: Any, rpc: Any, request: Any) -> Any:
        answer = await send(router, node, rpc, request)
        if rpc.procedure.name != "queues.take":
            return answer
        monkeypatch.undo()
        if fault == "cancelled":
            raise asyncio.CancelledError
        await rig.restart()
        raise Unavailable("the connection has ended")

    monkeypatch.setattr(Router, "send", lose_the_jobs)
    jobs = []
    with suppress(asyncio.CancelledError):
        jobs = await rig.take()
    assert [job.attempt for job in jobs or await rig.take(wait_ms=1000)] == [1]


@pytest.mark.parametrize("turns", range(0, 40, 13))
@on_one_broker
async def test_a_queue_is_not_deleted_under_a_take(rig: Rig, turns: int) -> None:
    """Either the deletion is refused, or the worker gets its job from a new queue."""
    await rig.create()
    await rig.broker.queues.open(GROUP, TOPIC)
    await rig.send(b"a")
    deleting = asyncio.ensure_future(rig.broker.queues.delete(GROUP))
    for _ in range(turns):
        await asyncio.sleep(0)
    jobs = await rig.take()
    with suppress(GroupHasMembers):
        await deleting
    assert await rig.values(worker="other") == []
    await rig.ack(*jobs)


@on_one_broker
async def test_an_acknowledgement_is_refused_as_a_whole(rig: Rig) -> None:
    """Without a token it counts for the jobs that its worker holds, under any lock, and for no others."""
    await rig.create()
    await rig.send(b"a", b"b", b"c")
    await rig.take(), await rig.take(), await rig.take(worker="other")
    acks = [Ack(TOPIC, 0, [0, 1, 2], Outcome.DONE), Ack(TOPIC, 0, [1, 0, 1], Outcome.DONE)]
    assert list(map(type, await rig.broker.queues.workers.acknowledge(GROUP, "w", acks))) == [LockLost, type(None)]
    assert await rig.counts() == (0, 0, 1, 0)


@on_both_engines
async def test_one_request_can_stand_for_several_workers(rig: Rig) -> None:
    """Each holds its own job under its own name, and cannot acknowledge another's without the token."""
    await rig.create(partitions=2)
    await rig.send(b"a", b"b")
    await rig.send(b"c", partition=1)
    jobs = await rig.take(4, workers=["w0", "w1", "w2", "w3"])
    await rig.restart()
    running = await rig.broker.queues.jobs(GROUP, TOPIC, "running")
    holders = {one.id: one.worker for one in running}
    assert [holders[job.id] for job in jobs] == ["w0", "w1", "w2"]
    acks = [Ack(TOPIC, 0, [offset], Outcome.DONE) for offset in (0, 1)]
    errors = await rig.broker.queues.workers.acknowledge(GROUP, holders[0, 0], acks)
    assert list(map(type, errors)) == [type(None), LockLost]


@on_one_broker
async def test_only_the_job_that_kills_its_workers_dies(rig: Rig) -> None:
    """Workers die holding 500 jobs. These come back, are soon handed out singly, and all but one get done."""
    await rig.create()
    await rig.configure(share_delivery_count_limit=4)
    await rig.send(*[b"poison" if number == 250 else b"fine" for number in range(500)])
    sizes = []
    while jobs := await rig.take(500, wait_ms=60_000):
        sizes.append(len(jobs))
        if all(job.value == b"fine" for job in jobs):
            await rig.ack(*jobs)
        else:
            await asyncio.sleep(40)
    assert sizes == [500, 500] + [1] * 501
    assert [letter.value for letter in await rig.read()] == [b"poison"]
    assert (await rig.report()).counters.done == 499


@on_one_broker
async def test_attempts_back_off(rig: Rig) -> None:
    """The wait doubles up to its maximum, less up to a quarter, unless the worker names a delay."""
    await rig.create()
    await rig.configure(queue_backoff_ms="10s", queue_backoff_max_ms="50s")
    await rig.send(b"a")
    (job,), shares = await rig.take(), set()
    for delay_ms, longest_s in [(None, 10), (None, 20), (3000, 3), (None, 50), (None, 50)]:
        await rig.ack(job, outcome=Outcome.RETRY, duration_ms=delay_ms)
        began_s = rig.clock.monotonic()
        (job,) = await rig.take(wait_ms=100_000)
        shares.add(share := round((rig.clock.monotonic() - began_s) / longest_s, 2))
        assert (0.99 if delay_ms else 0.75) <= share <= 1.01
    assert job.attempt == 6
    assert len(shares) > 3


@on_both_engines
async def test_a_long_poll_gets_what_becomes_ready(rig: Rig) -> None:
    """New jobs and released ones wake a waiting worker, and none goes to a worker that has stopped waiting."""
    await rig.create(partitions=2)
    if isinstance(rig, SingleRig):  # the simulated network does not pass a cancellation on
        gone = asyncio.ensure_future(rig.take(wait_ms=60_000, worker="gone"))
        await asyncio.sleep(1)
        gone.cancel()
    polls = [asyncio.ensure_future(rig.take(wait_ms=1800)) for _ in range(2)]
    await asyncio.sleep(0.6)
    await rig.send(b"a", partition=1)
    (first,), (second,) = await asyncio.wait(polls, return_when=asyncio.FIRST_COMPLETED)
    await rig.ack(*first.result(), outcome=Outcome.RETURN)
    assert [(job.value, job.attempt) for job in await second] == [(b"a", 1)]


@on_one_broker
async def test_a_cancelled_take_holds_no_jobs(rig: SingleRig) -> None:
    """A client that leaves while its jobs are being read gives them to the next one."""
    await rig.create()
    await rig.send(b"a")
    await rig.broker.queues.open(GROUP, TOPIC)
    await rig.counts()
    await rig.restart()
    rig.faults.delay_s = 1.0
    gone = asyncio.ensure_future(rig.take())
    await asyncio.sleep(0.2)
    live = asyncio.ensure_future(rig.take(wait_ms=5000))
    await asyncio.sleep(0.2)
    gone.cancel()
    assert [(job.value, job.attempt) for job in await live] == [(b"a", 1)]


@on_both_engines_slowly
async def test_the_jobs_of_a_key_run_one_at_a_time(rig: Rig) -> None:
    """A key waits for its retried job, also after a restart; other keys and jobs without one do not."""
    await rig.create()
    await rig.send(*[Content(b"%s%d" % (key, number), key) for number in range(3) for key in (b"a", b"b")])
    await rig.send(b"free", b"free")
    await rig.broker.queues.open(GROUP, TOPIC)
    await rig.counts()
    await rig.configure(queue_key_order=True)  # after the messages have been read
    a0, b0, *free = await rig.take(9)
    assert (a0.value, b0.value, len(free)) == (b"a0", b"b0", 2)
    await rig.ack(a0, outcome=Outcome.RETRY, duration_ms=20_000)
    await rig.ack(b0, outcome=Outcome.REJECT)
    await rig.ack(*free)
    await rig.restart()
    assert await rig.values(lock_ms=600_000) == [b"b1"]
    await asyncio.sleep(20)
    (a0,) = await rig.take(9)
    await rig.broker.queues.cancel(GROUP, TOPIC, [a0.id._replace(offset=2)])
    await rig.ack(a0)
    assert await rig.values() == [b"a2"]
    await rig.configure(queue_key_order=False)
    assert await rig.values() == [b"b2"]


@on_one_broker
async def test_the_limit_on_running_jobs_spans_workers_and_partitions(rig: Rig) -> None:
    """A waiting worker gets a job as soon as another has finished one."""
    await rig.create(partitions=3)
    await rig.configure(queue_max_in_progress=4)
    for partition in range(3):
        await rig.send(b"a", b"b", b"c", partition=partition)
    running = await rig.take(9)
    waiting = asyncio.ensure_future(rig.take(9, worker="other", wait_ms=5000))
    await asyncio.sleep(1)
    assert (len(running), waiting.done()) == (4, False)
    await rig.ack(running[0])
    assert len(await waiting) == 1


@pytest.mark.parametrize("format", Format)
@on_one_broker
async def test_a_response_is_limited_in_size(rig: Rig, format: Format) -> None:
    """Jobs that do not fit stay ready, with all their attempts. The first is handed out whatever its size."""
    await rig.create(format=format)
    await rig.send(*[b"x" * 1000] * 10)
    assert len(await rig.take(10, size_max=1)) == 1
    assert 3 <= len(some := await rig.take(10, size_max=4000)) <= 5
    assert [job.attempt for job in await rig.take(10)] == [1] * (9 - len(some))


@on_one_broker
async def test_one_request_takes_from_several_topics(rig: Rig) -> None:
    """The topics take turns, so that a backlog in one does not starve the other."""
    for name in ("one", "two"):
        await rig.create(name)
        await rig.send(b"a", b"b", topic=name)
    request = TakeRequest({"one": None, "two": [0]}, "w")
    assert {(await rig.broker.queues.workers.take(GROUP, request))[0].topic for _ in range(2)} == {"one", "two"}


@on_one_broker
async def test_topics_take_turns_whatever_other_groups_and_empty_queues_do(rig: Rig) -> None:
    names = [f"t{number:02}" for number in range(12)]
    for name in names:
        await rig.create(name)
    for name in names[:2]:
        await rig.send(*[b"a"] * 20, topic=name)
    taken = []
    for _ in range(10):
        taken += await rig.broker.queues.workers.take(GROUP, TakeRequest(dict.fromkeys(names), "w"))
        await rig.take(group="other", topic=names[0])
    assert [one.topic for one in taken] == names[:2] * 5


@on_one_broker
async def test_kafka_clients_get_kafka_s_defaults(rig: Rig) -> None:
    """They start at the end and retry at once, five times. Unlike in Kafka, they keep dead letters."""
    await rig.create()
    await rig.send(b"old")
    assert await rig.values(is_kafka=True) == []
    await rig.send(b"a", b"b")
    for attempt in range(1, 6):
        (job,) = await rig.take(is_kafka=True)
        assert (job.value, job.attempt) == (b"a", attempt)
        await rig.ack(job, outcome=Outcome.RETRY)
    assert await rig.counts() == (1, 0, 0, 1)
    await rig.ack(*await rig.take(), outcome=Outcome.REJECT)
    assert [letter.value for letter in await rig.read()] == [b"a", b"b"]


@on_one_broker
async def test_a_queue_can_start_at_a_time(rig: Rig) -> None:
    """`by_duration` counts back from the moment when the queue is created."""
    await rig.create()
    await rig.configure(share_auto_offset_reset="by_duration:PT1M")
    await rig.send(b"old")
    await asyncio.sleep(90)
    await rig.send(b"new")
    assert await rig.values() == [b"new"]


@on_both_engines_slowly
async def test_offsets_can_be_set_while_nobody_works(rig: Rig) -> None:
    """Earlier messages count as done, and later ones as new."""
    await rig.create()
    await rig.send(b"a", b"b", b"c", dedup_id="same")
    await rig.send(b"d")
    jobs = await rig.take(9)
    for change in (rig.broker.queues.seek(GROUP, TOPIC, {0: 1}), rig.broker.queues.delete(GROUP)):
        with pytest.raises(GroupHasMembers):
            await change
    await rig.ack(*jobs)
    await rig.broker.queues.seek(GROUP, TOPIC, {0: 1})
    await rig.restart(crash=True)
    assert [job.value for job in await rig.broker.queues.jobs(GROUP, TOPIC, "ready") for job in [job.record]] == [
        b"b",
        b"d",
    ]
    assert (await rig.report()).problems == []
    await rig.broker.queues.delete(GROUP)
    await rig.restart(crash=True)
    assert await rig.broker.queues.reports(GROUP) == []


@on_one_broker
async def test_wrong_requests_create_no_queue(rig: Rig) -> None:
    """Each is refused with an error that names its cause."""
    await rig.create()
    await rig.broker.commit_offsets("readers", {TopicPartition(TOPIC, 0): 0})
    for error, options in [
        (UnknownTopic, {"topic": "missing"}),
        (InternalTopic, {"topic": OFFSETS_TOPIC}),
        (GroupInUse, {"group": "readers"}),
        (InvalidJobRequest, {"count": 0}),
        (InvalidJobRequest, {"lock_ms": 0}),
        (InvalidJobRequest, {"wait_ms": -1}),
        (InvalidJobRequest, {"worker": "a\nb"}),
    ]:
        with pytest.raises(error):
            await rig.take(**options)
    assert list(rig.broker.queue_registry) == []
    with pytest.raises(UnknownPartition):
        await rig.take(partitions=[1])


@on_one_broker
async def test_setting_one_offset_of_a_new_queue_skips_no_other_partition(rig: Rig) -> None:
    """Unless a Kafka client does it, the others start at the earliest message."""
    await rig.create(partitions=2)
    await rig.send(b"a", b"b")
    await rig.send(b"c", partition=1)
    await rig.broker.queues.seek(GROUP, TOPIC, {0: 1})
    assert sorted(await rig.values()) == [b"b", b"c"]
