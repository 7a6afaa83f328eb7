"""Trees stop waiting for an outbox that has had no relay while its application had workers for a day."""

import asyncio
from itertools import count

import pytest
from tests.simulation.product.simulation import Simulation, on_a_cluster, on_one_broker

from logmq.broker.outbox_absences import WorkerSamples
from logmq.wire.trees import TreeQuestion

WAITING = "the outbox old, which has no relay"
_TICKETS = count()


class Shop:
    """An application with one task, whose outbox `old` has had a relay."""

    def __init__(self, simulation: Simulation) -> None:
        self._simulation = simulation
        self.mq = simulation.client()

        @self.mq.task(name="crawl")
        async def crawl() -> None: ...

        self.crawl = crawl

    async def report(self, outbox: str = "old", **fields: object) -> None:
        assert (await self._simulation.http("PUT", f"/groups/tasks/outboxes/{outbox}", fields)).status == 200

    async def pass_seconds(self, seconds: int, *, has_workers: bool = True, relay: str | None = None) -> None:
        working = asyncio.create_task(self._simulation.work(self.mq) if has_workers else asyncio.sleep(0))
        for _ in range(seconds // 5):
            if relay is not None:
                await self.report(relay)
            await asyncio.sleep(5)
        working.cancel()
        await asyncio.wait([working])

    async def obstacle(self, *outboxes: str) -> str | None:
        host = self._simulation.hosts[0]
        question = TreeQuestion("root", next(_TICKETS), list(outboxes))
        [obstacle] = await host.party.start(host.broker.outboxes.look_for_trees("tasks", [question]))
        return obstacle

    def problems(self) -> list[str]:
        messages = [one for host in self._simulation.hosts for one in host.broker.metrics.storage.problems.messages()]
        return [message for message in messages if "--forget-outbox old" in message]


@pytest.fixture(autouse=True)
def a_minute_is_a_day(monkeypatch: pytest.MonkeyPatch) -> None:
    """Skipped time would be no time with workers."""
    monkeypatch.setattr("logmq.broker.outboxes.ABSENCE_MAX_MS", 60_000)
    monkeypatch.setattr("logmq.broker.outbox_absences.SAMPLE_INTERVAL_S", 4.0)


@on_one_broker
async def test_a_tree_ends_after_a_day_with_workers_in_total_and_a_relay_brings_the_outbox_back(simulation):
    shop = Shop(simulation)
    await shop.report()
    root = await shop.crawl.using(tree=True).enqueue()
    await simulation.stop_all_brokers(1, "kill")
    await shop.pass_seconds(70)
    await simulation.stop_all_brokers(3 * 86_400, "kill")
    await shop.pass_seconds(100, has_workers=False)
    await shop.pass_seconds(10)
    assert ((await shop.mq.tree(root).status()).waits_for, shop.problems()) == (WAITING, [])

    await shop.pass_seconds(40)
    assert (await shop.mq.tree(root).status()).state == "done"
    assert len(shop.problems()) == 1
    assert await shop.obstacle("*", "old") == WAITING, "a tree whose members have named the outbox"

    await shop.report()
    assert not shop.problems()
    await simulation.stop_all_brokers(1, "kill")
    assert await shop.obstacle("*") is not None


async def rename_the_database(simulation: Simulation) -> None:
    shop = Shop(simulation)
    await shop.report()
    await shop.crawl.enqueue()
    await shop.pass_seconds(110, relay="new")
    assert await shop.obstacle("*") == "a relay to look at the outbox new"
    assert len(shop.problems()) == 1

    await simulation.http("DELETE", "/groups/tasks/outboxes/old")
    assert not shop.problems()


@on_one_broker
async def test_the_time_counts_before_any_tree_waits(simulation):
    await rename_the_database(simulation)


@pytest.mark.slow
@on_a_cluster()
async def test_a_cluster_counts_the_time_too(simulation):
    await rename_the_database(simulation)


@on_one_broker
async def test_a_relay_that_cannot_reach_its_database_is_still_waited_for(simulation):
    shop = Shop(simulation)
    await shop.crawl.enqueue()
    for _ in range(3):
        await shop.report(error="connection refused")
        await shop.pass_seconds(60, relay="new")
    assert await shop.obstacle("*") == WAITING


def test_only_the_time_between_two_close_samples_with_workers_counts():
    samples = WorkerSamples()
    history = [(0, True), (5, True), (10, False), (15, True), (20, True), (100, True)]
    assert [samples.add(time_s, has_workers=has_workers) for time_s, has_workers in history] == [0, 5000, 0, 0, 5000, 0]
