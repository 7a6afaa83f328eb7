"""`status()`, and `result()` by a uuid, first make a request of their own, with the same outcome as over HTTP."""

import asyncio

import pytest
from tests.integration.python import direct_calls

import logmq
from logmq.api.admin.topics import Admin
from logmq.testing import Broker

lasting_links = direct_calls.lasting_links


@pytest.fixture
def broker(monkeypatch, lasting_links):
    """However busy the machine is, neither side gives a lookup up."""
    monkeypatch.setattr("logmq.protocols.kafka.handlers.job_lookups.LOOKUP_TIME_MAX_S", 600)
    monkeypatch.setattr("logmq.api.reading.job_lookups._FALL_BACK_AFTER_S", 600)
    with Broker() as broker:
        yield broker


@pytest.fixture
def mq(broker):
    with logmq.Client(broker.address) as mq:
        yield mq


@pytest.fixture
def http_lookups(monkeypatch):
    actions, caller = [], Admin.caller

    def noted(admin, action):
        if action.startswith("find job"):
            actions.append(action)
        return caller(admin, action)

    monkeypatch.setattr(Admin, "caller", noted)
    return actions


def invert(number: int) -> float:
    return 1 / number


def all_of(status):
    return status, status.ended, status.bookmark, status.runs, status.snoozes, bool(status.wait_reason)


def test_the_status_is_the_same_as_over_http(broker, mq, http_lookups):
    task = mq.task(name="invert", max_attempts=1)(invert)
    jobs = [task.enqueue(2), task.enqueue(0)]
    mq.work(timeout=0)
    jobs += [task.enqueue(1), task.enqueue(1), task.using(delay=3600).enqueue(1)]
    jobs.append(task.using(after=jobs[2]).enqueue(1))
    jobs[3].cancel()
    with logmq.Client(broker.address) as only_http:
        same_task = only_http.task(name="invert")(invert)
        expected = [all_of(same_task.job(job.uuid).status()) for job in jobs]
    assert [status.state for status, *_ in expected] == ["done", "failed", "ready", "cancelled", "delayed", "waiting"]
    assert len(http_lookups) >= len(jobs)

    http_lookups.clear()
    assert [all_of(job.status()) for job in jobs] == expected
    assert [all_of(task.job(job.uuid).status()) for job in jobs] == expected
    assert http_lookups == []


@pytest.mark.parametrize("queue", ["default", "other"])
async def test_the_result_of_a_uuid_needs_no_http_in_any_queue(broker, mq, http_lookups, queue):
    task = mq.task(name="invert", queue=queue, max_attempts=1)(invert)
    done, failed = task.enqueue(2), task.enqueue(0)
    await asyncio.to_thread(mq.work, timeout=0)
    ready = task.enqueue(1)

    assert mq.job(done.uuid).result() == 0.5
    with pytest.raises(logmq.TaskFailed, match="ZeroDivisionError"):
        mq.job(failed.uuid).result()
    async with logmq.AsyncClient(broker.address) as amq:
        await amq.task(name="invert")(invert).enqueue(1)  # opens a connection
        assert await amq.job(done.uuid).result() == 0.5
    assert http_lookups == []

    job = mq.job(ready.uuid)
    with pytest.raises(logmq.TimedOut):
        job.result(0)
    assert job.cancel()  # in the queue that the lookup has named


async def test_only_one_awaited_lookup_at_a_time_uses_the_connection_of_the_sends(broker, http_lookups):
    async with logmq.AsyncClient(broker.address) as mq:
        job = await mq.task(invert).enqueue(1)
        statuses = await asyncio.gather(job.status(), job.status(), job.status())
    assert [status.state for status in statuses] == ["ready"] * 3
    assert len(http_lookups) == 2


def test_errors_are_raised(mq):
    task = mq.task(invert)
    of_other_task = mq.task(name="other")(invert).enqueue(1)
    for reference in (of_other_task.id, of_other_task.uuid, "0-99", "99-0"):
        with pytest.raises(logmq.UnknownJob):
            task.job(reference).status()
    with pytest.raises(logmq.UnknownJob):
        task.job(of_other_task.uuid).result()
    with pytest.raises(logmq.LogMQError, match="such as 0-17"):
        task.job("\ud800").status()


async def test_http_takes_over_after_a_lost_connection(broker, mq):
    task = mq.task(invert)
    blocking, awaited = task.enqueue(1), await task.aenqueue(1)
    broker.cut_connections()
    for _ in range(2):
        assert blocking.status().state == (await awaited.status()).state == "ready"
