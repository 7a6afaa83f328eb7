"""Jobs whose arguments the code of some workers does not take. All these workers have the same name."""

import asyncio
from dataclasses import dataclass
from typing import Literal

import pytest
from tests.simulation.product.simulation import Simulation, on_either_engine, on_one_broker

import logmq
from logmq.broker.queues.core import acknowledgements, refusals

TOPIC = "tasks.queue.default"
COUNT = 60
NEW_NAME = {"copy": True}
NEW_VALUE = {"by": "sms"}
either_change = pytest.mark.parametrize("change", [NEW_NAME, NEW_VALUE], ids=["name", "value"])


class Deployment:
    """Two versions of one task."""

    def __init__(self, simulation: Simulation) -> None:
        self._simulation = simulation
        self.old = simulation.client()
        self.new = simulation.client()
        self.queue = self.new.queue("tasks", TOPIC)
        self.started: list[int] = []

        @self.old.task(name="send")
        async def old(number: int, by: Literal["mail"] = "mail") -> None:
            self.started.append(number)

        @self.new.task(name="send")
        async def new(number: int, by: Literal["mail", "sms"] = "mail", copy: bool = False) -> None:
            self.started.append(number)

        self.send = new

    async def backlog(self, change):
        return await self.new.enqueue_many([self.send.bind(number, **change) for number in range(COUNT)])

    def start(self, mq, **options) -> asyncio.Task[None]:
        return asyncio.create_task(self._simulation.work(mq, name="worker", **options))

    async def report(self):
        return (await self._simulation.http("GET", f"/groups/tasks/queues/{TOPIC}")).json


@pytest.mark.parametrize(("change", "taken_max"), [(NEW_NAME, 15), (NEW_VALUE, COUNT + 25)], ids=["name", "value"])
@on_one_broker
async def test_a_backlog_is_parked_until_a_worker_can_run_it(simulation: Simulation, change, taken_max) -> None:
    app = Deployment(simulation)
    jobs = await app.backlog(change)
    await app.send.enqueue(-1, by="mail")
    old = app.start(app.old)
    await asyncio.sleep(20.5)
    report = await app.report()
    assert app.started == [-1]
    assert report["counters"]["taken"] <= taken_max
    assert report["put_off"] == COUNT
    status = await jobs[-1].status()
    assert next(iter(change)) in status.problem
    assert status.wait_reason == f"it is ready, but {status.problem}"

    app.start(app.new)
    await jobs[-1].result(timeout=1)
    old.cancel()
    await asyncio.sleep(15)  # the first ones are snoozed
    assert sorted(app.started) == list(range(-1, COUNT))
    assert (await app.report())["put_off"] == 0


@either_change
@on_one_broker
async def test_parked_jobs_wait_for_as_long_as_snoozed_ones(simulation: Simulation, change) -> None:
    """A later job, and one that is retried, wait for the whole hour. The last snooze may add to it."""
    app = Deployment(simulation)
    jobs = await app.backlog(change)
    app.start(app.old)
    await simulation.pass_minutes(57)
    assert (await app.queue.info()).failed == 0

    await app.send.enqueue(-1, **change)
    await simulation.pass_minutes(39)
    assert (await app.queue.info()).failed == COUNT

    await app.queue.retry(jobs[-1].id)
    await simulation.pass_minutes(57)
    assert (await jobs[-1].status()).state != "failed"
    await simulation.pass_minutes(75)
    assert (await app.queue.info()).failed == COUNT + 1


@on_one_broker
async def test_the_time_without_workers_does_not_count(simulation: Simulation) -> None:
    app = Deployment(simulation)
    await app.backlog(NEW_NAME)
    await app.start(app.old, timeout=0)
    await asyncio.sleep(30)
    simulation.skip(5400)
    await app.start(app.old, timeout=0)
    assert (await app.queue.info()).failed == 0


@on_one_broker
async def test_a_value_that_no_worker_takes_does_not_hold_up_the_others(simulation: Simulation) -> None:
    app = Deployment(simulation)
    await simulation.client().remote_task("send").enqueue(-1, by="pigeon")
    await app.backlog(NEW_VALUE)
    app.start(app.old)
    await asyncio.sleep(3)
    app.start(app.new)
    await asyncio.sleep(10)
    assert sorted(app.started) == list(range(COUNT))


@on_one_broker
async def test_a_value_that_fits_later_gets_its_turn_behind_many_that_never_do(simulation: Simulation) -> None:
    """Its task does not see the header with which the broker says how long it has waited."""
    mq, known = simulation.client(), set()

    @dataclass
    class Customer:
        number: int

        def __post_init__(self):
            if self.number not in known:
                raise ValueError("unknown customer")

    async def greet(customer):
        return list(logmq.current_job().headers)

    greet.__annotations__["customer"] = Customer
    mq.task(name="greet")(greet)
    remote = simulation.client().remote_task("greet")
    jobs = [await remote.enqueue({"number": number}) for number in range(150)]
    working = asyncio.create_task(simulation.work(mq))
    await asyncio.sleep(4)
    known.add(149)
    assert await jobs[-1].result(timeout=62) == []
    working.cancel()


@on_one_broker
async def test_a_refused_job_goes_to_the_new_worker_when_its_snooze_ends(simulation: Simulation) -> None:
    app = Deployment(simulation)
    job = await app.send.enqueue(1, **NEW_VALUE)
    app.start(app.old)
    await asyncio.sleep(30)
    taken_count = (await app.report())["counters"]["taken"]
    app.start(app.new)
    await job.result(timeout=16)
    assert (await app.report())["counters"]["taken"] == taken_count + 1


@on_either_engine
async def test_a_backlog_is_parked_again_after_a_restart(simulation: Simulation) -> None:
    app = Deployment(simulation)
    jobs = await app.backlog(NEW_NAME)
    app.start(app.old)
    await asyncio.sleep(2)
    for host in simulation.hosts:
        await host.restart()
    await (await app.send.enqueue(-1)).result(timeout=15)
    assert (await app.report())["counters"]["taken"] < 15

    app.start(app.new, prefetch=COUNT)
    await jobs[-1].result(timeout=5)


@pytest.mark.parametrize(
    "patch",
    [(acknowledgements, "refusal_in", lambda _: None), (refusals, "REFUSALS_MAX", 0)],
    ids=["older broker", "too many refusals"],
)
@on_one_broker
async def test_jobs_are_snoozed_if_their_refusals_are_ignored(simulation: Simulation, monkeypatch, patch) -> None:
    monkeypatch.setattr(*patch)
    app = Deployment(simulation)
    await app.backlog(NEW_NAME)
    await app.start(app.old, timeout=0)
    assert (await app.queue.info()).delayed == COUNT
