"""A limit that fills up is reported before it refuses work."""

import asyncio
from datetime import timedelta

from tests.simulation.product.log.connections import ask
from tests.simulation.product.simulation import on_both_engines, on_one_broker

from logmq import limits
from logmq.broker.transactions import coordinator


async def problems(simulation):
    await asyncio.sleep(16)
    return " ".join([one for host in simulation.hosts for one in host.broker.metrics.storage.problems.messages()])


@on_one_broker(topics_max=5)
async def test_the_problem_comes_early_is_logged_twice_and_ends(simulation, caplog):
    mq = simulation.client()
    for name in "abcd":
        assert not await problems(simulation)
        await mq.create_topic(name)
    for _ in range(2):
        assert "topics is almost reached (4 of 5); delete topics, or raise topics_max" in await problems(simulation)
    await mq.create_topic("e")
    assert "topics is reached" in await problems(simulation)
    assert sum("the limit on topics" in one for one in caplog.messages) == 2

    for name in "ab":
        await mq.delete_topic(name)
    assert not await problems(simulation)


@on_both_engines(schedules_max=1)
async def test_the_limits_of_coordinators_are_reported(simulation, monkeypatch):
    monkeypatch.setattr(coordinator, "TRANSACTIONAL_ID_COUNT_MAX", 1 if len(simulation.hosts) == 1 else 16)
    monkeypatch.setattr(limits, "QUEUE_COUNT_MAX", 1)
    monkeypatch.setattr(limits, "QUEUE_BOOKMARKS_SIZE_MAX", 1)
    await ask(simulation, "init_producer_id", 5, transactional_id="a", transaction_timeout=timedelta(minutes=1))
    topic = simulation.client().topic("t")
    await topic.send(b"job")
    await topic.schedule("daily", b"tick", every=86_400)
    async with topic.jobs("g") as jobs:
        await (job := await anext(jobs)).save_bookmark(1)
        await job.reject()

    shown = await problems(simulation)
    for name in ("transactional_ids", "queues", "schedules", "bookmark_bytes"):
        assert f"the limit on {name} is reached" in shown
