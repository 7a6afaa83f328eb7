"""Results and cancellations across crashes, on both engines."""

import asyncio
from collections.abc import Sequence

import pytest
from tests.unit.broker.queues.rig import (
    GROUP,
    TOPIC,
    Rig,
    SingleRig,
    on_both_engines,
    on_both_engines_slowly,
    on_one_broker,
)

from logmq.broker.queues.core import capacity, progress
from logmq.errors import DiskFull, LockLost, Throttled, Unavailable
from logmq.model import QUEUES_TOPIC
from logmq.storage.engine import Append
from logmq.wire.job_state import (
    COUNTED_STATES,
)
from logmq.wire.jobs import Outcome, TakeRequest


@on_both_engines
async def test_only_the_holder_stores_a_result_which_survives_a_crash_and_expires(rig: Rig) -> None:
    await rig.create()
    await rig.configure(queue_result_retention_ms="60s")
    await rig.send(b"a")
    (first,) = await rig.take()
    await rig.ack(first, outcome=Outcome.RETURN)
    (second,) = await rig.take()
    with pytest.raises(LockLost):
        await rig.ack(first, json=b"1")
    await rig.ack(second, json=b"2")
    await rig.restart(crash=True)
    await asyncio.sleep(2)
    assert (await rig.broker.queues.job(GROUP, TOPIC, first.id)).result == b"2"
    await asyncio.sleep(60)
    assert (await rig.broker.queues.job(GROUP, TOPIC, first.id)).result is None


@on_both_engines_slowly
async def test_a_cancelled_job_is_not_retried_after_its_broker_and_worker_crash(rig: Rig) -> None:
    await rig.create()
    await rig.send(b"a")
    (job,) = await rig.take()
    await rig.broker.queues.cancel(GROUP, TOPIC, [job.id], COUNTED_STATES)
    await rig.restart(crash=True)
    await asyncio.sleep(60)
    found = await rig.broker.queues.job(GROUP, TOPIC, job.id)
    assert (found.state, found.is_cancelled) == (None, True)


@pytest.mark.parametrize("ending", [{}, {"is_interrupted": True}, {"duration_ms": 1000}])
@on_both_engines
async def test_the_run_in_which_a_job_is_cancelled_counts_once(rig: Rig, ending: dict) -> None:
    await rig.create()
    await rig.configure(queue_job_records="true")
    await rig.send(b"a")
    (job,) = await rig.take()
    await rig.broker.queues.cancel(GROUP, TOPIC, [job.id], COUNTED_STATES)
    await rig.ack(job, outcome=Outcome.RETURN, **ending)

    ended = (await rig.broker.queues.job(GROUP, TOPIC, job.id)).ended
    assert (ended.outcome, ended.attempts, ended.snoozes, ended.interruptions) == ("cancelled", 1, 0, 0)


@on_both_engines
async def test_a_reason_that_reads_like_an_expired_lock_is_no_crash(rig: Rig) -> None:
    await rig.create()
    await rig.send(b"a")
    for _ in range(2):
        (job,) = await rig.take()
        await rig.ack(job, outcome=Outcome.RETRY, duration_ms=0, reason="the lock of worker pool is busy")
    (taken,) = await rig.broker.queues.workers.take(GROUP, TakeRequest({TOPIC: None}, "w"))
    assert not taken.is_suspect


async def restart_from_snapshot(rig: Rig) -> None:
    log = rig.broker.queues.coordinators.of(GROUP).log
    log.rewrite()
    await log.flush()
    await rig.restart(crash=True)


@on_one_broker
async def test_a_snooze_reason_survives_restarts_until_the_job_starts_again(rig: Rig) -> None:
    """The error of the last attempt is kept beside it."""

    async def texts() -> tuple[str, str]:
        found = await rig.broker.queues.job(GROUP, TOPIC, job.id)
        return found.error, found.snooze_reason

    await rig.create()
    await rig.send(b"a")
    (job,) = await rig.take()
    await rig.ack(job, outcome=Outcome.RETRY, duration_ms=0, reason="failed")
    await rig.ack(*await rig.take(), outcome=Outcome.RETURN, duration_ms=60_000, reason="unknown task")
    await rig.restart(crash=True)
    assert await texts() == ("failed", "unknown task")
    await restart_from_snapshot(rig)
    assert await texts() == ("failed", "unknown task")

    await asyncio.sleep(60)
    await rig.ack(*await rig.take(), outcome=Outcome.RETURN, duration_ms=0, reason="its worker was closed")
    assert await texts() == ("failed", "")


@on_one_broker
async def test_progress_shares_a_memory_limit_which_spares_modest_queues(
    rig: Rig, monkeypatch: pytest.MonkeyPatch
) -> None:
    async def shown(group: str) -> list[bytes]:
        jobs = await rig.broker.queues.jobs(group, TOPIC, "running")
        return [job.progress for job in jobs if job.progress is not None]

    monkeypatch.setattr(progress, "JOB_PROGRESS_TOTAL_SIZE_MAX", 50_000)
    await rig.create()
    await rig.send(*[b"a"] * 100)
    modest, greedy = await rig.take(group="modest"), await rig.take(100)
    await rig.ack(*modest, outcome=Outcome.PROGRESS, json=b"1")
    await rig.ack(*greedy, outcome=Outcome.PROGRESS, json=b"1" * 4_000)
    assert 10_000 < sum(map(len, await shown(GROUP))) <= 50_000
    assert await shown("modest") == [b"1"]

    await rig.ack(*modest)
    await rig.ack(*greedy)
    await asyncio.sleep(2)
    assert rig.broker.queues._context.progress_budget.size == 0


@on_one_broker
async def test_a_result_is_not_moved_to_its_topic_before_it_is_durable(
    rig: SingleRig, monkeypatch: pytest.MonkeyPatch
) -> None:
    """After a crash the job runs again, and would otherwise show the result of an attempt that does not count."""

    def refuse_queue_state(appends: Sequence[Append]) -> DiskFull | None:
        return DiskFull("only for the state") if appends[0].partition.topic == QUEUES_TOPIC else None

    await rig.create()
    await rig.send(b"a")
    (job,) = await rig.take()
    monkeypatch.setattr(rig.faults, "refusal_of", refuse_queue_state)
    with pytest.raises(Unavailable):
        await rig.ack(job, json=b"1")
    await asyncio.sleep(10)
    await rig.restart(crash=True)

    await rig.ack(*await rig.take(wait_ms=60_000))
    assert (await rig.broker.queues.job(GROUP, TOPIC, job.id)).result is None


@on_one_broker
async def test_results_that_cannot_be_moved_stop_new_jobs_and_then_new_results(
    rig: SingleRig, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(capacity, "JOB_RESULTS_UNMOVED_SIZE", 1_000)
    monkeypatch.setattr(capacity, "UNMOVED_SIZE_MAX", 2_000)
    result = b"1".ljust(1_000)
    await rig.create()
    await rig.send(b"a", b"b", b"c", b"waits")
    first, second, third = await rig.take(3)
    rig.faults.refusals = 1_000

    await rig.ack(first, json=result)
    assert await rig.take() == []
    await rig.ack(second, json=result)
    with pytest.raises(Throttled):
        await rig.ack(third, json=result)

    rig.faults.refusals = 0
    assert await rig.values(wait_ms=10_000) == [b"waits"]
    await rig.ack(third, json=result)


@on_one_broker
async def test_a_snapshot_has_the_cancellations_and_the_results_that_were_not_moved(rig: SingleRig) -> None:
    await rig.create()
    await rig.send(b"done", b"cancelled")
    done, cancelled = await rig.take(2)
    rig.faults.refusals = 1_000
    await rig.ack(done, json=b"1")
    await rig.broker.queues.cancel(GROUP, TOPIC, [cancelled.id], COUNTED_STATES)
    await restart_from_snapshot(rig)
    assert (await rig.broker.queues.job(GROUP, TOPIC, done.id)).result == b"1"
    assert (await rig.broker.queues.job(GROUP, TOPIC, cancelled.id)).is_cancelled
