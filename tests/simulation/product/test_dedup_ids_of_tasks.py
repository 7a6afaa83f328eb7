"""A deduplication id is compared among the jobs of one task, whoever has sent them."""

import pytest
from tests.simulation.product.simulation import Simulation, on_either_engine, on_one_broker

from logmq.storage.sole_member import SoleMember

QUEUE = "tasks.queue.default"


class Shop:
    """An application with two tasks, which note their runs."""

    def __init__(self, simulation: Simulation) -> None:
        self.runs: list[str] = []
        self.mq = simulation.client()
        self._simulation = simulation

        @self.mq.task(name="pay")
        async def pay() -> None:
            self.runs.append("pay")

        @self.mq.task(name="ship")
        async def ship() -> None:
            self.runs.append("ship")

        self.tasks = pay, ship

    async def enqueue_both(self, dedup_id: str, **options) -> None:
        for task in self.tasks:
            await task.using(dedup_id=dedup_id, **options).enqueue()

    async def work(self) -> list[str]:
        self.runs.clear()
        await self._simulation.work(self.mq, timeout=1)
        return sorted(self.runs)


@on_either_engine
async def test_each_task_runs_once_for_an_id(simulation: Simulation) -> None:
    shop = Shop(simulation)
    await shop.enqueue_both("event")
    await shop.enqueue_both("event")
    assert await shop.work() == ["pay", "ship"]

    await simulation.stop_all_brokers(1)
    await shop.mq.remote_task("pay").using(dedup_id="event").enqueue()
    await shop.mq.topic(QUEUE).send(b'{"task": "ship"}', dedup_id="event")
    assert await shop.work() == []


@on_one_broker
async def test_each_task_runs_once_for_an_id_in_each_tree(simulation: Simulation) -> None:
    shop = Shop(simulation)

    @shop.mq.task(name="root")
    async def root() -> None:
        await shop.enqueue_both("page")
        await shop.enqueue_both("page")

    for _ in range(2):
        await root.using(tree=True).enqueue()
    assert await shop.work() == ["pay", "pay", "ship", "ship"]


@on_one_broker
async def test_an_id_of_the_previous_protocol_matches_every_task_until_it_expires(simulation, monkeypatch) -> None:
    shop = Shop(simulation)
    with monkeypatch.context() as upgrade:
        upgrade.setattr(SoleMember, "has_previous_protocol", True)
        await shop.enqueue_both("event")
        assert await shop.work() == ["pay"]

    await simulation.stop_all_brokers(1)
    await shop.enqueue_both("event")
    assert await shop.work() == []

    simulation.skip(300)
    await shop.enqueue_both("event")
    assert await shop.work() == ["pay", "ship"]


@pytest.mark.parametrize("second", [b"other text", b'{"task": "pay"}'])
@on_one_broker
async def test_the_id_of_a_message_without_a_task_matches_any_message(simulation: Simulation, second: bytes) -> None:
    mq = simulation.client()
    for value in (b"text", second):
        await mq.topic("hooks").send(value, dedup_id="event")
    queue = mq.queue("workers", "hooks")
    await queue.create()
    assert (await queue.info()).ready == 1
