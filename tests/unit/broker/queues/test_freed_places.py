"""A job whose key admits several jobs leaves its place to the others while it backs off after a reported failure."""

import asyncio

import pytest
from tests.unit.broker.queues.rig import GROUP, TOPIC, Rig, on_both_engines, on_one_broker
from tests.unit.broker.queues.test_gate import call, numbers, prepare, run_all

from logmq.wire.jobs import JobId, Outcome


async def fail_first_two(rig: Rig, delay_ms: int = 60_000) -> None:
    await prepare(rig)
    await rig.send(*map(call, range(10)), exclusive="x", max_per_key=2)
    await rig.ack(*await rig.take(10, wait_ms=1000), outcome=Outcome.RETRY, duration_ms=delay_ms, reason="bad row")


@on_both_engines
async def test_the_next_jobs_run_during_the_back_off(rig: Rig) -> None:
    await fail_first_two(rig)
    assert numbers(await rig.take(10, wait_ms=1000)) == [2, 3]


@on_one_broker
async def test_the_failed_job_is_shown_as_backing_off_and_not_as_waiting_for_its_key(rig: Rig) -> None:
    await fail_first_two(rig)
    first, *_ = await rig.broker.queues.jobs(GROUP, TOPIC, "delayed")
    assert (first.id, first.attempts, first.error, first.waits_for) == (JobId(0, 0), 1, "bad row", "")
    report, _ = sorted(await rig.broker.queues.reports(GROUP), key=lambda one: one.topic != TOPIC)
    assert (report.delayed, report.waiting, report.next_due_ms) == (8, 6, first.time_ms)


@pytest.mark.parametrize("restarts", [False, True])
@on_one_broker
async def test_a_due_retry_waits_for_a_place_and_goes_before_the_unstarted_jobs(rig: Rig, restarts: bool) -> None:
    await fail_first_two(rig, delay_ms=5000)
    running = await rig.take(10)
    if restarts:
        await rig.restart()
    await asyncio.sleep(6)
    assert await rig.take(10) == []

    await rig.ack(*running)
    assert [(job.id.offset, job.attempt) for job in await rig.take(10)] == [(0, 2), (1, 2)]


@on_one_broker
async def test_a_retry_without_a_back_off_keeps_its_place(rig: Rig) -> None:
    await fail_first_two(rig, delay_ms=0)
    assert numbers(await rig.take(10)) == [0, 1]


@on_one_broker
async def test_an_operator_can_end_the_back_off_or_cancel_the_job(rig: Rig) -> None:
    await fail_first_two(rig)
    running = await rig.take(10)
    assert await rig.broker.queues.retry(GROUP, TOPIC, [JobId(0, 0), JobId(0, 1)]) == 2
    assert await rig.take(10) == []
    assert await rig.broker.queues.cancel(GROUP, TOPIC, [JobId(0, 0)]) == 1
    await rig.ack(*running)
    assert numbers(await rig.take(10)) == [1, 4]


@pytest.mark.parametrize("end", ["snooze", "expired lock", "worker left"])
@on_one_broker
async def test_a_job_keeps_its_place_unless_its_worker_reports_a_failure(rig: Rig, end: str) -> None:
    await prepare(rig, queue_backoff_ms=60_000)
    await rig.send(*map(call, range(10)), exclusive="x", max_per_key=2)
    jobs = await rig.take(10, lock_ms=1000)
    if end == "snooze":
        await rig.ack(*jobs, outcome=Outcome.RETURN, duration_ms=60_000)
    elif end == "worker left":
        await rig.broker.queues.workers.release_worker(GROUP, "w", Outcome.RETRY)
    assert await rig.take(10, wait_ms=5000) == []
    await asyncio.sleep(100)
    assert numbers(await rig.take(10)) == [0, 1]


@on_one_broker
async def test_a_key_for_one_job_stays_with_its_failed_job(rig: Rig) -> None:
    await prepare(rig)
    await rig.send(*map(call, range(10)), exclusive="x")
    await rig.ack(*await rig.take(10), outcome=Outcome.RETRY, duration_ms=60_000)
    assert await rig.take(10, wait_ms=5000) == []


@on_one_broker
async def test_key_order_still_holds_the_later_jobs_of_its_message_key(rig: Rig) -> None:
    await prepare(rig, queue_key_order=True)
    await rig.send(call(0), call(1), key=b"a", exclusive="x", max_per_key=2)
    await rig.send(call(2), key=b"b", exclusive="x", max_per_key=2)
    await rig.ack(*await rig.take(), outcome=Outcome.RETRY, duration_ms=60_000)
    assert numbers(await rig.take(10, wait_ms=5000)) == [2]


@on_one_broker
async def test_jobs_that_key_order_blocks_lend_their_places_to_the_retry_before_them(rig: Rig) -> None:
    await prepare(rig, queue_key_order=True)
    await rig.send(*map(call, range(5)), key=b"a", exclusive="x", max_per_key=2)
    await rig.ack(*await rig.take(), outcome=Outcome.RETRY, duration_ms=2000)
    for number in range(5):
        jobs = await rig.take(10, wait_ms=5000)
        assert numbers(jobs) == [number]
        await rig.ack(*jobs)


@on_one_broker
async def test_a_failed_job_still_holds_up_its_message_key_after_that_has_moved_to_another_partition(rig: Rig) -> None:
    await prepare(rig, queue_key_order=True)
    await rig.send(call(0), key=b"a", exclusive="x", max_per_key=2)
    await rig.ack(*await rig.take(), outcome=Outcome.RETRY, duration_ms=60_000)
    await rig.broker.topics.alter(TOPIC, partition_count=2)
    await rig.send(call(1), key=b"a", partition=1)
    assert await rig.take(10, wait_ms=5000) == []
    await asyncio.sleep(60)
    assert await run_all(rig) == [[0], [1]]
