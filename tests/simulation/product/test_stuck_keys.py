"""A thread that goes on after its time limit keeps its key."""

import asyncio
from typing import Any

import pytest
from tests.simulation.product.simulation import Simulation, on_either_engine, on_one_broker
from tests.simulation.product.slots import block_on

import logmq


class Account:
    """Each deposit reads the balance, takes its time, and writes the sum."""

    def __init__(self) -> None:
        self.balance = 0

    def deposit(self, amount: int, seconds: float) -> None:
        balance = self.balance
        block_on(asyncio.sleep(seconds))
        self.balance = balance + amount

    def task_of(self, mq: logmq.AsyncClient) -> Any:
        @mq.task(name="deposit", exclusive="account", time_limit=5, max_attempts=1)
        def deposit(amount: int, seconds: float) -> None:
            self.deposit(amount, seconds)

        return deposit


@on_either_engine
async def test_the_next_job_waits_for_a_stuck_thread_and_the_queue_says_so(simulation: Simulation) -> None:
    account, mq = Account(), simulation.client()
    deposit, queue = account.task_of(mq), mq.queue("tasks", "tasks.queue.default")
    stuck, following = await deposit.enqueue(10, 100), await deposit.enqueue(500, 0)
    for name in ("first", "second"):
        account.task_of(client := simulation.client())
        simulation.party(name).start(simulation.work(client))

    await asyncio.sleep(70)  # more than two lock times
    (problem,) = (await queue.info()).problems
    assert f"job {stuck.id} has exceeded its time limit, and keeps its key" in problem

    await following.result(timeout=40)
    assert account.balance == 510
    assert "exceeded the time limit" in (await stuck.status()).error
    assert not (await queue.info()).problems


@on_one_broker
async def test_a_stuck_thread_keeps_its_place_in_a_limit(simulation: Simulation) -> None:
    account, mq = Account(), simulation.client()
    deposit = account.task_of(mq).using(exclusive=False, limit=logmq.Limit("bank", max_in_progress=1))
    await deposit.enqueue(10, 100)
    following = await deposit.enqueue(500, 0)
    for name in ("first", "second"):
        account.task_of(client := simulation.client())
        simulation.party(name).start(simulation.work(client))

    await following.result(timeout=200)
    assert account.balance == 510


@pytest.mark.parametrize("batch_size", [None, 2])
@on_one_broker
async def test_the_next_event_of_a_key_waits_for_a_stuck_handler(simulation: Simulation, batch_size) -> None:
    mq, steps = simulation.client(), []
    topic = mq.topic("deposits", int)

    @topic.handler("bank", time_limit=5, batch_size=batch_size)
    def handle(given) -> None:
        steps.append("start")
        block_on(asyncio.sleep(100 if len(steps) == 1 else 0))
        steps.append("end")

    await topic.send_many([10, 500, 7], key="account")
    await simulation.work(mq, concurrency=4, timeout=20)
    assert len(steps) > 4
    assert steps == ["start", "end"] * (len(steps) // 2)


@on_one_broker
async def test_a_worker_that_keeps_a_key_for_stuck_timeout_drains_and_exits(simulation: Simulation) -> None:
    account, mq = Account(), simulation.client()
    deposit = account.task_of(mq)
    stuck, following = await deposit.enqueue(10, 86_400), await deposit.enqueue(500, 0)
    with pytest.raises(RuntimeError, match=f"{stuck.uuid}.* keeps its key"):
        await simulation.work(mq, stuck_timeout=60, grace_period=10)
    assert 75 < simulation.now_s < 77

    await simulation.work(mq, timeout=0)
    assert [(await job.status()).state for job in (stuck, following)] == ["failed", "done"]


@on_one_broker
async def test_the_key_of_a_stuck_thread_is_free_once_its_worker_is_gone(simulation: Simulation) -> None:
    account, mq, worker = Account(), simulation.client(), simulation.party("worker")
    deposit = account.task_of(mq)
    stuck, following = await deposit.enqueue(10, 86_400), await deposit.enqueue(500, 0)
    account.task_of(client := simulation.client())
    worker.start(simulation.work(client))
    await asyncio.sleep(50)

    simulation.network.kill(worker)
    await simulation.work(mq, timeout=40)
    assert [(await job.status()).state for job in (stuck, following)] == ["failed", "done"]
