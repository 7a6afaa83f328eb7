"""What a Celery worker reports after its acknowledgement becomes the job's record, and replaces it in the counts."""

import asyncio
import json
from uuid import UUID

import pytest
from tests.unit.broker.queues.rig import GROUP, TOPIC, Job, Rig, on_both_engines_slowly, on_one_broker

from logmq.broker.producing.contents import Content
from logmq.broker.queues.storing.stored_ends import Enqueued
from logmq.broker.queues.tools.selection import JobSelection
from logmq.model import TopicPartition
from logmq.wire.jobs import JobId, JobReceipt, JobReport, Outcome, Run, RunOutcome, RunReport

WORKER_NOW_MS = 50_000


def uuid_of(number: int) -> str:
    return str(UUID(int=number))


def task(number: int) -> Content:
    envelope = json.dumps({"headers": {"task": "mail", "id": uuid_of(number)}}).encode()
    return Content(b"[[], {}, {}]", None, (("celery", envelope),))


async def take_tasks(rig: Rig, *numbers: int) -> list[Job]:
    """Send and take Celery tasks that have the ids with these numbers."""
    await rig.create()
    await rig.configure(queue_job_records="true")
    await rig.broker.queues.open(GROUP, TOPIC)
    await rig.send(*map(task, numbers))
    return await rig.take(len(numbers))


def run_of(job: Job, outcome: RunOutcome, error: str = "") -> Run:
    """It took three seconds, and ended two seconds before the report."""
    receipt = JobReceipt(*job.id, job.token)
    return Run(TOPIC, receipt, job.attempt, outcome, WORKER_NOW_MS - 5_000, WORKER_NOW_MS - 2_000, error)


async def report(rig: Rig, *runs: Run) -> None:
    await rig.broker.queues.workers.report_runs(GROUP, RunReport("w", WORKER_NOW_MS, list(runs)))
    await asyncio.sleep(2)


async def find(rig: Rig, number: int) -> JobReport:
    topic, id = await rig.broker.queues.locate(GROUP, [TOPIC], uuid_of(number))
    return await rig.broker.queues.job(GROUP, topic, id, with_history=True)


async def searched(rig: Rig, *states: str) -> dict[str, str]:
    """The states of jobs by id. Each page has one job, so a report and its acknowledgement are on different ones."""
    jobs = []
    cursor = ""
    while cursor is not None:
        page = await rig.broker.queues.search.page(GROUP, [TOPIC], JobSelection(states=states), cursor, 1)
        jobs += page.jobs
        cursor = page.next
    found = {job.id: job.state for job in jobs}
    assert len(found) == len(jobs)
    return found


@on_both_engines_slowly
async def test_a_reported_run_replaces_the_acknowledgement(rig: Rig) -> None:
    """Each task is counted, listed and found once. One without a report stays acknowledged."""
    done, failed, retried, _ = jobs = await take_tasks(rig, 1, 2, 3, 4)
    await rig.ack(*jobs)
    await asyncio.sleep(5)
    reported_ms = rig.clock.now_ms()
    await report(rig, run_of(done, "done"), run_of(failed, "failed", "KeyError"), run_of(retried, "retried", "Retry"))

    found = [await find(rig, number) for number in (1, 2, 3, 4)]
    ends = [(job.ended.outcome, job.ended.error) for job in found]
    assert ends == [("done", None), ("failed", "KeyError"), ("retried", "Retry"), ("acknowledged", None)]
    assert all(job.history == [job.ended] for job in found)
    record = found[0].ended
    assert (record.task, record.worker, record.attempts) == ("mail", "w", 1)
    assert (record.finished_ms - record.started_ms, round((reported_ms - record.finished_ms) / 1000)) == (3_000, 2)

    assert await searched(rig) == {"0-0": "done", "0-1": "failed", "0-2": "retried", "0-3": "acknowledged"}
    assert await searched(rig, "acknowledged") == {"0-3": "acknowledged"}
    counters = (await rig.report()).tasks["mail"]
    assert counters.outcomes == {"done": 1, "failed": 1, "retried": 1, "acknowledged": 1}
    assert (counters.running_s, sum(counters.waiting_counts)) == (9, 4)
    assert counters.per_minute == 2 * counters.failures_per_minute
    assert await rig.counts() == (0, 0, 0, 0)


@on_both_engines_slowly
async def test_a_run_can_be_reported_to_the_next_broker(rig: Rig) -> None:
    (job,) = await take_tasks(rig, 1)
    await rig.ack(job)
    await asyncio.sleep(2)
    await rig.restart(crash=True)
    await report(rig, run_of(job, "failed", "KeyError"))

    assert (await find(rig, 1)).ended.outcome == "failed"
    assert (await rig.report()).tasks["mail"].outcomes == {"failed": 1, "acknowledged": 0}


@on_one_broker
async def test_both_records_of_a_task_share_one_decoding(rig: Rig, monkeypatch: pytest.MonkeyPatch) -> None:
    """Only so many are remembered, so the message of the oldest task is decoded again."""
    decoded = []
    decode = Enqueued.of
    monkeypatch.setattr(Enqueued, "of", lambda message: decoded.append(message.offset) or decode(message))
    monkeypatch.setattr("logmq.broker.queues.records.job_messages._UNREPORTED_COUNT_MAX", 2)
    jobs = await take_tasks(rig, 1, 2, 3)
    await rig.ack(*jobs)
    await asyncio.sleep(2)
    await report(rig, *[run_of(job, "done") for job in jobs])

    assert decoded == [0, 1, 2, 0]
    assert [(await find(rig, number)).ended.outcome for number in (1, 2, 3)] == ["done"] * 3


@pytest.mark.parametrize("restarts", [False, True])
@on_one_broker
async def test_a_run_is_recorded_although_its_message_was_deleted_while_it_ran(rig: Rig, restarts: bool) -> None:
    (job,) = await take_tasks(rig, 1)
    await rig.ack(job)
    await rig.broker.topics.alter(TOPIC, overrides={"retention.ms": "1s", "segment.ms": "1s"})
    await rig.maintain(20)
    assert rig.broker.records.bounds(TopicPartition(TOPIC, 0)).log_start_offset == 1
    if restarts:
        await rig.restart()
    await report(rig, run_of(job, "failed", "KeyError"))

    assert (await find(rig, 1)).ended.error == "KeyError"
    assert (await rig.report()).tasks["mail"].outcomes == {"failed": 1, "acknowledged": 0}


@on_one_broker
async def test_a_retried_task_is_found_by_its_last_job(rig: Rig) -> None:
    """Its jobs may run on different workers, and the report of the first may arrive last."""
    first, second = await take_tasks(rig, 1, 1)
    await rig.ack(first, second)
    await report(rig, run_of(second, "done"), run_of(first, "retried"))

    assert (await find(rig, 1)).id == second.id


@on_one_broker
async def test_a_task_that_is_retried_in_another_queue_is_found_there(rig: Rig) -> None:
    (first,) = await take_tasks(rig, 1)
    await rig.ack(first)
    await report(rig, run_of(first, "retried"))
    await rig.create("others")
    await rig.broker.queues.open(GROUP, "others")
    assert await rig.broker.queues.locate(GROUP, [TOPIC, "others"], uuid_of(1)) == (TOPIC, first.id)

    await rig.send(task(1), topic="others")
    assert await rig.broker.queues.locate(GROUP, [TOPIC, "others"], uuid_of(1)) == ("others", JobId(0, 0))


@on_one_broker
async def test_reports_about_other_jobs_are_ignored(rig: Rig) -> None:
    """Those are jobs that are not finished, were cancelled, are not Celery's, or had a lock that nobody knows."""
    running, dead, cancelled, acknowledged = await take_tasks(rig, 1, 2, 3, 4)
    await rig.send(json.dumps({"task": "mail", "id": uuid_of(5)}).encode())
    (native,) = await rig.take()
    await rig.broker.queues.cancel(GROUP, TOPIC, [cancelled.id], ["running"])
    await rig.ack(dead, outcome=Outcome.REJECT)
    await rig.ack(cancelled, acknowledged, native)
    await asyncio.sleep(2)
    listed = await searched(rig)

    unknown = [acknowledged._replace(token=1), *[native._replace(id=JobId(*id)) for id in [(0, 9), (0, -1), (7, 0)]]]
    await report(rig, *[run_of(job, "retried") for job in (running, dead, cancelled, native, *unknown)])

    assert await searched(rig) == listed
    assert (await rig.report()).tasks["mail"].outcomes == {"failed": 1, "cancelled": 1, "acknowledged": 1, "done": 1}
