"""Tasks that are acknowledged one by one, as Celery's are, share the commits of a sender in a loop."""

import asyncio

import pytest
from tests.simulation.product.simulation import Simulation, on_one_broker

COUNT = 60


def remove_delays(simulation: Simulation, monkeypatch) -> None:
    monkeypatch.setattr(simulation.network, "delay_s", lambda *_: 0.0001)
    monkeypatch.setattr(asyncio.get_running_loop(), "delay_s", lambda: 0.0001)


@pytest.mark.parametrize(
    ("backlog_count", "held_count", "pause_s", "is_shared"),
    [(0, 3, 0, True), (50, 3, 0, False), (0, 1, 0, False), (0, 3, 0.02, False)],
    ids=["a busy sender", "a backlog", "the latest task", "a slow sender"],
)
@on_one_broker
async def test_an_acknowledgement_waits_only_where_that_helps(
    simulation: Simulation, monkeypatch, backlog_count, held_count, pause_s, is_shared
) -> None:
    """Each acknowledgement reaches the broker 2 ms before the next task."""
    remove_delays(simulation, monkeypatch)
    mq = simulation.client()
    topic = mq.topic("celery.queue.celery")
    await topic.send_many([b"task"] * (backlog_count + held_count))
    worker = mq.worker("celery", [topic])
    jobs = await worker.take(held_count)

    waits = []
    for _ in range(COUNT):
        await asyncio.sleep(pause_s)
        acknowledging = asyncio.create_task(jobs.pop(0).done())
        await asyncio.sleep(0.002)
        waits.append(not acknowledging.done())
        await topic.send(b"task")
        jobs += await worker.take(1)
        await acknowledging
    assert (sum(waits) > COUNT / 2) if is_shared else not any(waits[1:])  # the first one connects


@on_one_broker
async def test_short_bursts_wait_in_vain_only_once(simulation: Simulation, monkeypatch) -> None:
    remove_delays(simulation, monkeypatch)
    mq = simulation.client()
    topic = mq.topic("celery.queue.celery")
    worker = mq.worker("celery", [topic])
    waits = []
    for _ in range(10):
        await topic.send_many([b"task"] * 3)
        for job in await worker.take(3):
            began_s = simulation.now_s
            await job.done()
            waits.append(simulation.now_s - began_s > 0.004)
    assert sum(waits[1:]) == 1
