"""Declared handlers keep the order of each key through faults, and several groups share a worker's slots fairly."""

import asyncio
from collections import defaultdict
from itertools import groupby
from pathlib import Path
from random import Random

import pytest
from tests.simulation.parties import Party
from tests.simulation.product.simulation import Simulation, on_one_broker, simulate

import logmq

KEYS = "abcd"
EVENT_COUNT = 60
GROUPS = ("billing", "shipping")


class Service:
    """Workers with a handler in each group, which note what they see."""

    def __init__(self, simulation: Simulation) -> None:
        self.seen: defaultdict[tuple[str, str], list[int]] = defaultdict(list)
        """By group and key, the events whose handlers have returned."""
        self.workers: list[Party] = []
        self._simulation = simulation

    def start_worker(self) -> None:
        party = self._simulation.party(f"worker-{len(self.workers)}")
        self.workers.append(party)
        mq = self._simulation.client()
        for group in GROUPS:
            self._declare(mq, group)
        party.start(self._simulation.work(mq, concurrency=3))

    def _declare(self, mq: logmq.AsyncClient, group: str) -> None:
        random = self._simulation.random

        @mq.topic("orders", int).handler(group, backoff=0.1)
        async def handle(event: logmq.Record[int]) -> None:
            await asyncio.sleep(random.choice([0, 0.01, 0.6]))
            if random.random() < 0.1:
                raise ConnectionError("the database is away")
            self.seen[group, event.key].append(event.value)


async def _handle_despite_faults(simulation: Simulation) -> None:
    random, service = simulation.random, Service(simulation)
    mq = simulation.client(timeout=600)
    await mq.create_topic("orders", 2)
    service.start_worker()
    service.start_worker()
    await asyncio.sleep(2)

    sent = defaultdict(list)
    for number in range(EVENT_COUNT):
        key = random.choice(KEYS)
        await mq.topic("orders", int).send(number, key=key)
        sent[key].append(number)
        await asyncio.sleep(random.choice([0, 0, 0.3]))
        if number == 20:
            simulation.network.kill(service.workers[random.randrange(2)], silence_s=0)
            service.start_worker()
        elif number == 40:
            await random.choice(simulation.hosts).kill(down_s=random.choice([0, 5]))

    for _ in range(60):
        if not any([await mq.lag(group, "orders") for group in GROUPS]):
            break
        await asyncio.sleep(2)
    without_repeats = {place: [value for value, _ in groupby(values)] for place, values in service.seen.items()}
    assert without_repeats == {(group, key): sent[key] for group in GROUPS for key in sent}


@pytest.mark.parametrize("broker_count", [1, pytest.param(3, marks=pytest.mark.slow)])
@pytest.mark.parametrize("seed", [0, *[pytest.param(seed, marks=pytest.mark.release) for seed in (1, 2)]])
def test_each_group_sees_the_events_of_each_key_in_order(seed: int, broker_count: int, tmp_path: Path) -> None:
    """An event may be repeated after a crash, but only before the next one of its key."""
    simulate(_handle_despite_faults, Random(seed), tmp_path, broker_count=broker_count)


@on_one_broker
async def test_a_failing_event_holds_up_only_its_own_key(simulation: Simulation) -> None:
    mq, handled = simulation.client(), []
    await mq.create_topic("orders", 1)
    orders = mq.topic("orders", str)

    @orders.handler("billing", max_attempts=3, backoff=1)
    async def bill(order: str) -> None:
        handled.append(order)
        if order == "a1":
            raise ValueError("no such customer")

    for order in ("a1", "a2", "b1", "b2"):
        await orders.send(order, key=order[0])
    await simulation.work(mq, timeout=5)
    assert handled == ["a1", "b1", "b2", "a1", "a1", "a2"]
    assert [job.message.value for job in await mq.queue("billing", orders).list_jobs("failed")] == ["a1"]


@on_one_broker
async def test_a_handler_waits_out_a_long_outage(simulation: Simulation) -> None:
    mq, handled = simulation.client(), asyncio.Queue()
    orders = mq.topic("orders", str)

    @orders.handler("billing")
    async def bill(order: str) -> None:
        handled.put_nowait(order)

    worker = asyncio.create_task(simulation.work(mq))
    await asyncio.sleep(1)
    await simulation.hosts[0].kill(down_s=300)
    await simulation.hosts[0].wait_until_listening()
    await orders.send("after the outage", key="a")
    assert await asyncio.wait_for(handled.get(), 10) == "after the outage"
    worker.cancel()


@pytest.mark.parametrize("duration_s", [0.05, 2])
@on_one_broker
async def test_groups_with_backlogs_take_turns_in_one_slot(simulation: Simulation, duration_s: float) -> None:
    """The events of the last group are large, so they always arrive after those of the others."""
    mq, starts, running = simulation.client(), [], set()

    def declare(group: str) -> None:
        @mq.topic(group).handler(group)
        async def handle(_: bytes) -> None:
            assert (running, logmq.current_job().attempt) == (set(), 1)
            starts.append(group)
            running.add(group)
            await asyncio.sleep(duration_s)
            running.clear()

    for group, size in [("x", 1), ("y", 1), ("z", 500_000)]:
        declare(group)
        await mq.topic(group).send_many([bytes(size)] * 8)
    await simulation.work(mq, timeout=0, raise_errors=True)
    assert sorted(starts) == sorted("xyz" * 8)
    assert min(starts[:12].count(group) for group in "xyz") >= 3, starts


@on_one_broker
async def test_an_event_does_not_wait_behind_a_long_one_while_another_worker_is_free(simulation: Simulation) -> None:
    started = []

    def start_worker() -> asyncio.Task[None]:
        mq = simulation.client()
        for group in GROUPS:

            @mq.topic("orders").handler(group)
            async def handle(_: bytes) -> None:
                started.append(logmq.current_job().attempt)
                await asyncio.Event().wait()

        return asyncio.create_task(simulation.work(mq))

    workers = [start_worker()]
    await asyncio.sleep(1)
    await simulation.client().topic("orders").send(b"for both groups", key="a")
    await asyncio.sleep(1)
    assert started == [1]
    workers.append(start_worker())
    await asyncio.sleep(1)
    assert started == [1, 1]
    for worker in workers:
        worker.cancel()


@on_one_broker
async def test_no_event_starts_before_a_lost_key_order_is_back(simulation: Simulation) -> None:
    """The worker is cut off while the broker loses the setting, as in a restore."""
    mq, operator, party = simulation.client(), simulation.client(), simulation.party("worker")
    steps = []

    @mq.topic("orders", int).handler("billing")
    async def bill(order: int) -> None:
        steps.append(order)
        await asyncio.sleep(1)
        steps.append(order)

    worker = party.start(simulation.work(mq, concurrency=3))
    await asyncio.sleep(1)
    simulation.network.cut_off(party, 100)
    await simulation.hosts[0].kill()
    await simulation.hosts[0].wait_until_listening()
    await operator.queue("billing", "orders").configure(key_order=False)
    await operator.topic("orders", int).send_many(range(3), key="a")
    await asyncio.sleep(130)
    assert steps == [0, 0, 1, 1, 2, 2]
    worker.cancel()
