"""Cancelling many jobs reports its progress, and so may take longer than the client's timeout."""

import asyncio

import pytest
from tests.simulation.product.simulation import on_both_engines, on_one_broker

import logmq
from logmq.broker.queues.operations import bulk_changes
from logmq.client.progress import progress_reports
from logmq.wire.http.tasks import CANCEL_TASK, TaskToCancel

JOB_COUNT = 200


@pytest.fixture(autouse=True)
def tiny_steps(monkeypatch):
    monkeypatch.setattr(bulk_changes, "JOBS_PER_STEP", 5)


async def backlog(simulation, **options):
    mq = simulation.client(**options)

    @mq.task(name="mail")
    async def mail(tenant: int) -> None: ...

    await mq.enqueue_many([mail.bind(7) for _ in range(JOB_COUNT)])
    return mq


@on_both_engines
async def test_a_cancellation_outlasts_the_timeout(simulation):
    mq = await backlog(simulation, timeout=5)
    simulation.slow_down_storage(0.3)
    began_s = simulation.now_s
    assert await mq.cancel_jobs(argument=("tenant", 7)) == JOB_COUNT
    assert simulation.now_s - began_s > 10


@on_both_engines
async def test_a_cancellation_that_no_longer_advances_times_out(simulation):
    mq = await backlog(simulation, timeout=5)
    simulation.slow_down_storage(0.3)
    cancelling = asyncio.create_task(mq.cancel_jobs("mail"))
    await asyncio.sleep(3)
    await simulation.stall_storage(8)
    with pytest.raises(logmq.OutcomeUnknown):
        cancelling.result()


@on_one_broker
async def test_a_search_without_matches_outlasts_the_timeout(simulation):
    mq = await backlog(simulation, timeout=5)
    simulation.keep_brokers_busy(1.2)
    began_s = simulation.now_s
    assert await mq.cancel_jobs(argument=("tenant", 8)) == 0
    assert simulation.now_s - began_s > 10


@on_one_broker
async def test_all_jobs_are_found_first_and_the_change_survives_its_client(simulation):
    mq = await backlog(simulation)
    simulation.keep_brokers_busy(0.05)
    simulation.slow_down_storage(0.1)
    reports = []
    async with mq._session().admin._cluster.http(30) as link:
        async for report in progress_reports(link, CANCEL_TASK(TaskToCancel("mail"))):
            reports.append(report)
            if report.count:
                break
        link.disconnect()

    assert any(one.is_finding and 0 < one.found < JOB_COUNT for one in reports)
    assert reports[-1].count < reports[-1].found == JOB_COUNT
    await asyncio.sleep(120)
    assert await mq.cancel_jobs("mail", dry_run=True) == 0


@on_both_engines
async def test_a_caller_that_gives_up_while_jobs_are_being_found_changes_nothing(simulation):
    mq = await backlog(simulation)
    simulation.keep_brokers_busy(0.05)
    with pytest.raises(TimeoutError):
        await asyncio.wait_for(mq.cancel_jobs("mail"), 1)
    await asyncio.sleep(120)
    assert await mq.cancel_jobs("mail", dry_run=True) == JOB_COUNT


@on_one_broker
async def test_a_broker_that_crashes_halfway_leaves_the_outcome_unknown(simulation):
    mq = await backlog(simulation)
    simulation.slow_down_storage(0.3)
    cancelling = asyncio.create_task(mq.cancel_jobs("mail"))
    await asyncio.sleep(3)
    await simulation.hosts[0].cut_power()
    with pytest.raises(logmq.OutcomeUnknown):
        await cancelling
