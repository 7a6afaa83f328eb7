"""No retry runs a member of a cancelled tree, even while workers are idle."""

import asyncio

import pytest
from tests.simulation.product.simulation import Simulation, on_both_engines, on_one_broker

import logmq

TOPIC = "tasks.queue.default"
MEMBER_COUNT = 12


@on_both_engines
async def test_a_retry_refuses_or_skips_the_members_of_a_cancelled_tree(
    simulation: Simulation, caplog: pytest.LogCaptureFixture
) -> None:
    """A job outside the tree is retried each time."""
    mq = simulation.client()
    queue = mq.queue("tasks", TOPIC)
    started = []

    @mq.task(name="parse", max_attempts=1)
    async def parse(number: int) -> None:
        started.append(number)
        raise ValueError

    @mq.task(name="discover")
    async def discover() -> None:
        await mq.enqueue_many([parse.bind(number) for number in range(MEMBER_COUNT)])

    working = asyncio.create_task(simulation.work(mq, concurrency=4))
    root = await discover.using(tree=True).enqueue()
    outsider = await parse.enqueue(-1)
    assert (await mq.tree(root.uuid).wait()).failed == MEMBER_COUNT
    await mq.tree(root.uuid).cancel()
    await asyncio.sleep(2)
    started.clear()

    with pytest.raises(logmq.RequestError, match=f"tree {root.uuid} was cancelled"):
        await queue.retry(*await queue.list_jobs("failed"))
    assert await mq.retry_jobs("parse") == 1
    await asyncio.sleep(2)
    assert await queue.retry_all() == 1
    await asyncio.sleep(2)
    assert await queue.retry(outsider.uuid) == 1
    await asyncio.sleep(2)

    assert started == [-1] * 3
    assert caplog.messages.count("12 jobs were not retried, since their trees were cancelled") == 2
    status = await mq.tree(root.uuid).status()
    assert (status.state, status.failed, status.cancelled) == ("cancelled", MEMBER_COUNT, 0)
    working.cancel()


@on_one_broker
async def test_jobs_and_trees_are_changed_only_in_the_named_state(simulation: Simulation) -> None:
    mq = simulation.client()
    queue = mq.queue("tasks", TOPIC)

    @mq.task(name="parse", max_attempts=1)
    async def parse() -> None:
        raise ValueError

    working = asyncio.create_task(simulation.work(mq))
    root = (await parse.using(tree=True).enqueue()).uuid
    await mq.tree(root).wait()
    await queue.pause()
    await asyncio.sleep(2)
    with pytest.raises(logmq.WrongJobState, match="failed instead of running"):
        await mq.tree(root).cancel(if_state="running")
    with pytest.raises(logmq.WrongJobState, match="failed instead of delayed"):
        await queue.retry(root, if_state="delayed")

    assert await queue.retry(root, if_state="failed") == 1
    with pytest.raises(logmq.WrongJobState, match="ready instead of failed"):
        await queue.cancel(root, if_state="failed")
    assert await queue.cancel(root, if_state="ready") == 1
    working.cancel()
