"""Workers with `prefetch="auto"`, a round trip of 40 ms away from their broker."""

import asyncio
from collections import Counter
from collections.abc import Callable
from itertools import pairwise
from typing import Any

import pytest
from tests.simulation.product.simulation import Simulation, on_both_engines, on_either_engine, on_one_broker

import logmq

ROUND_TRIP_S = 0.04
SHORT_S = 0.002
SOON_S = 0.6
"""Longer than a job waits at a worker and travels back."""
LOCK_S = 3


class Shop:
    """An application whose jobs are numbers. Each takes `SHORT_S`, unless the test says otherwise."""

    def __init__(self, simulation: Simulation, **options: Any) -> None:
        simulation.network.latency_s = ROUND_TRIP_S / 2
        self.started: list[int] = []
        self.started_s: dict[int, float] = {}
        self.workers: dict[int, str] = {}
        self.attempts = Counter[int]()
        self.durations_s: dict[int, float] = {}
        self.failing: set[int] = set()
        self.killing: set[int] = set()
        self.kill_count = 0
        self._simulation = simulation
        self._options = options
        self.mq, self.task, self.other_task, self.events = self._define(None)
        self.queue = self.mq.queue("tasks", "tasks.queue.default")

    def _define(self, party: Any) -> tuple[Any, ...]:
        async def run(number: int) -> None:
            self.started.append(number)
            self.started_s[number] = self._simulation.now_s
            self.workers[number] = party.name
            self.attempts[number] = logmq.current_job().attempt
            if number in self.killing:
                self.kill_count += 1
                self._simulation.network.kill(party)
            await asyncio.sleep(self.durations_s.get(number, SHORT_S))
            if number in self.failing:
                self.failing.remove(number)
                raise RuntimeError("as planned")

        mq = self._simulation.client()
        events = mq.topic("events", type=int)
        events.handler(group="billing")(run)
        return mq, mq.task(name="run", **self._options)(run), mq.task(name="other")(run), events

    def start(self, name: str = "worker", **options: Any) -> Any:
        party = self._simulation.party(name)
        party.start(self._simulation.work(self._define(party)[0], prefetch="auto", lock_time=LOCK_S, **options))
        return party

    async def enqueue(self, *bounds: int) -> list[Any]:
        first, *rest = range(*bounds)  # the first one connects, so that the rest stay in order
        return [await self.task.enqueue(first), *await asyncio.gather(*map(self.task.enqueue, rest))]

    async def until(self, is_so: Callable[[], object]) -> None:
        async with asyncio.timeout(100):
            while not is_so():  # noqa: ASYNC110 - the time is virtual
                await asyncio.sleep(0.005)

    async def until_started(self, count: int) -> None:
        await self.until(lambda: len(self.started_s) >= count)

    def jobs_per_round_trip(self) -> float:
        times_s = self.started_s.values()
        return (len(times_s) - 1) * ROUND_TRIP_S / (max(times_s) - min(times_s))

    async def held_count(self) -> int:
        return (await self.queue.info()).running


TASKS = {"queues": ["default"]}
EVENTS = {"groups": ["billing"]}

# -- what is prefetched ------------------------------------------------------------------------------------------------


@on_both_engines
async def test_short_jobs_do_not_wait_for_the_broker(simulation: Simulation) -> None:
    shop = Shop(simulation)
    await shop.enqueue(500)
    shop.start(**TASKS, timeout=0)
    await shop.until_started(500)
    assert shop.started == list(range(500))
    assert shop.jobs_per_round_trip() > 6


@on_one_broker
async def test_long_jobs_are_not_prefetched(simulation: Simulation) -> None:
    shop = Shop(simulation)
    shop.durations_s = dict.fromkeys(range(20), 0.5)
    await shop.enqueue(20)
    shop.start(**TASKS, concurrency=2)
    await shop.until_started(1)
    assert max([await shop.held_count() for _ in range(50)]) == 2


@on_one_broker
async def test_an_unknown_task_waits_in_its_queue_for_a_slot(simulation: Simulation) -> None:
    shop = Shop(simulation)
    await shop.enqueue(100)
    unknown = await shop.other_task.enqueue(100)
    await shop.enqueue(101, 120)
    shop.durations_s[95] = 0.15
    shop.start(**TASKS)
    await shop.until_started(96)
    assert (await unknown.status()).state == "ready"
    await shop.until_started(120)
    assert shop.started.index(100) == 100


@pytest.mark.parametrize(
    ("options", "settings"),
    [
        ({"unique": True}, {}),
        ({"expires": 5}, {}),
        ({}, {"rate_limit": 1000}),
        ({}, {"max_in_progress": 100}),
        ({}, {"max_attempts": 1}),
    ],
    ids=str,
)
@on_one_broker
async def test_no_limit_is_weakened(simulation: Simulation, options, settings) -> None:
    shop = Shop(simulation, **options)
    await shop.enqueue(20)
    await shop.queue.configure(**settings)
    shop.start(**TASKS)
    await shop.until_started(20)
    assert shop.jobs_per_round_trip() < 1


# -- what goes back, and what goes first -------------------------------------------------------------------------------


@on_one_broker
async def test_no_job_is_stuck_behind_a_slow_one(simulation: Simulation) -> None:
    shop = Shop(simulation)
    shop.durations_s[100] = 60
    await shop.enqueue(200)
    shop.start(**TASKS)
    await shop.until_started(101)
    assert await shop.held_count() > 10
    await asyncio.sleep(SOON_S)
    assert await shop.held_count() == 1

    shop.start("idle", **TASKS)
    await shop.until_started(200)
    assert simulation.now_s < 10
    assert set(shop.attempts.values()) == {1}


@on_one_broker
async def test_pauses_and_priorities_take_effect_within_a_few_round_trips(simulation: Simulation) -> None:
    shop = Shop(simulation)
    await shop.enqueue(1000)
    shop.start(**TASKS)
    await shop.until_started(100)
    await shop.task.using(priority=9).enqueue(-1)
    await asyncio.sleep(SOON_S)
    assert -1 in shop.started

    shop.durations_s = dict.fromkeys(range(1000), 0.1)
    await shop.queue.pause()
    paused_s = simulation.now_s
    await asyncio.sleep(5)
    assert max(shop.started_s.values()) < paused_s + SOON_S


@on_either_engine
async def test_jobs_with_places_are_prefetched_and_a_small_customer_still_gets_its_turn(simulation: Simulation) -> None:
    limit = logmq.Limit("share", key=lambda call: call.arguments["number"] < 0, max_in_progress=50)
    shop = Shop(simulation, limit=limit)
    await shop.enqueue(1000)
    shop.start(**TASKS, concurrency=2)
    await shop.until_started(300)
    assert shop.started_s[299] - shop.started_s[199] < 20 * ROUND_TRIP_S  # two slots alone would take 50

    await shop.task.enqueue(-1)
    started_count = len(shop.started)
    await shop.until_started(started_count + 200)
    assert shop.started.index(-1) < started_count + 150


@on_either_engine
async def test_jobs_that_take_turns_in_another_order_than_they_were_stored_all_run(simulation: Simulation) -> None:
    limit = logmq.Limit("share", key=lambda call: call.arguments["number"] % 3, max_in_progress=20)
    shop = Shop(simulation, limit=limit)
    for first in range(0, 600, 100):
        delayed = [shop.task.using(delay=2 + (number * 7 % 40) / 200) for number in range(first, first + 100)]
        await shop.mq.enqueue_many(task.bind(number) for number, task in enumerate(delayed, first))
    await shop.enqueue(600, 1200)
    shop.start(**TASKS, concurrency=2)
    await asyncio.sleep(30)
    assert (await shop.queue.info()).problems == []
    assert sorted(shop.started) == list(range(1200))


@on_one_broker
async def test_a_backlog_starves_no_other_queue_or_group(simulation: Simulation) -> None:
    shop = Shop(simulation, other_queues=["rare"])
    await shop.enqueue(3000)
    shop.start()
    await shop.until_started(100)
    await shop.events.send(-1)
    await asyncio.sleep(SOON_S)
    assert -1 in shop.started

    await shop.other_task.using(queue="rare").enqueue(-2)
    await asyncio.sleep(SOON_S)
    assert -2 in shop.started
    assert len(shop.started) < 2000


@pytest.mark.parametrize("by_task", [False, True])
@on_one_broker
async def test_cancelling_the_ready_jobs_includes_those_that_come_back(simulation: Simulation, by_task) -> None:
    shop = Shop(simulation)
    shop.durations_s[100] = 5
    await shop.enqueue(300)
    shop.start(**TASKS)
    await shop.until_started(101)
    count = await (shop.mq.cancel_jobs("run") if by_task else shop.queue.cancel_all("ready"))
    await asyncio.sleep(10)
    assert (count, len(shop.started)) == (199, 101)


@on_one_broker
async def test_large_messages_do_not_clog_a_slow_link(simulation: Simulation) -> None:
    shop = Shop(simulation)
    await shop.events.send_many(range(100))
    for number in range(100, 110):
        await shop.events.send(number, key=str(number) * 100_000)
    simulation.network.limit_rate(shop.start(**EVENTS), 500_000)
    await shop.until_started(101)
    await shop.mq.queue("billing", shop.events).pause()
    await asyncio.sleep(10)
    assert len(shop.started) <= 102


# -- crashes -----------------------------------------------------------------------------------------------------------


@on_one_broker
async def test_only_the_job_that_kills_workers_loses_attempts(simulation: Simulation) -> None:
    """The broker restarts before each lock expires, and again afterwards."""
    shop = Shop(simulation)
    shop.killing = {60}
    jobs = await shop.enqueue(100)
    await shop.queue.configure(max_attempts=2)
    for count in range(3):
        shop.start(f"worker-{count}", **TASKS)
        await shop.until(lambda count=count: shop.kill_count > count)
        await simulation.hosts[0].restart()
        await shop.held_count()
        await asyncio.sleep(3 * LOCK_S)
        await simulation.hosts[0].restart()

    shop.start(**TASKS)
    await shop.until_started(100)
    assert ((await jobs[60].status()).state, shop.kill_count) == ("failed", 3)
    assert [number for number, attempt in shop.attempts.items() if attempt > 1] == [60]


# -- keys --------------------------------------------------------------------------------------------------------------


@on_either_engine
async def test_the_events_of_a_key_run_one_at_a_time_and_stop_at_a_failure(simulation: Simulation) -> None:
    shop = Shop(simulation)
    shop.failing = {400}
    await shop.events.send(0, key="ada", priority=1)  # which matters only until it is done
    await shop.events.send_many(range(1, 500), key="ada")
    for name in "ab":
        shop.start(name, **EVENTS, concurrency=4)
    await shop.until_started(400)
    assert shop.jobs_per_round_trip() > 4
    await shop.until_started(500)
    assert shop.started == [*range(401), *range(400, 500)]
    assert min(later - earlier for earlier, later in pairwise(shop.started_s.values())) > 0.99 * SHORT_S


@pytest.mark.parametrize("fault", ["kill", "freeze", "power cut"])
@on_one_broker
async def test_a_key_may_go_back_after_a_fault_but_skips_nothing(simulation: Simulation, fault) -> None:
    shop = Shop(simulation)
    await shop.events.send_many(range(300), key="ada")
    worker = shop.start(**EVENTS, concurrency=4, time_limit=1)
    await shop.until_started(150)
    shop.start("spare", **EVENTS, concurrency=4)
    if fault == "kill":
        simulation.network.kill(worker)
    elif fault == "freeze":
        worker.freeze()
    else:
        await simulation.hosts[0].cut_power()
    await shop.until_started(300)
    if fault == "freeze":
        worker.thaw()
    await asyncio.sleep(3 * LOCK_S)
    assert all(later <= earlier + 1 for earlier, later in pairwise(shop.started))
    assert shop.started[-1] == 299


@on_one_broker
async def test_an_idle_worker_gets_some_of_the_keys(simulation: Simulation) -> None:
    shop = Shop(simulation)
    await asyncio.gather(*[shop.events.send(number, key=str(number % 2)) for number in range(1500)])
    shop.start(**EVENTS)
    await shop.until_started(100)
    shop.start("late", **EVENTS)
    await shop.until_started(1500)
    assert Counter(shop.workers.values())["late"] > 300
