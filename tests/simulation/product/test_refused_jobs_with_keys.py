"""A job that a worker has refused gives up its place if its key admits several jobs, and needs a place to run."""

import asyncio
from typing import Literal

import pytest
from tests.simulation.product.simulation import Simulation, on_either_engine, on_one_broker
from tests.simulation.product.test_refused_jobs import NEW_NAME, NEW_VALUE, Deployment, either_change

from logmq.broker.queues.storing import state_log


class Import(Deployment):
    """Two versions of a task whose jobs have one key, and take `run_s` seconds."""

    def __init__(self, simulation: Simulation, max_per_key: int = 2) -> None:
        super().__init__(simulation)
        self.run_s = 0.1
        self.running = set[int]()
        self.running_max = 0

        @self.old.task(name="row")
        async def old(number: int, by: Literal["mail"] = "mail") -> None:
            await self._run(number)

        @self.new.task(name="row", exclusive="acme", max_per_key=max_per_key)
        async def new(number: int, by: Literal["mail", "sms"] = "mail", copy: bool = False) -> None:
            await self._run(number)

        self.row = new

    async def _run(self, number: int) -> None:
        self.started.append(number)
        self.running.add(number)
        self.running_max = max(self.running_max, len(self.running))
        await asyncio.sleep(self.run_s)
        self.running.discard(number)

    async def enqueue(self, numbers: range, **change):
        return await self.new.enqueue_many([self.row.bind(number, **change) for number in numbers])


@pytest.mark.parametrize("worker_count", [1, 3])
@either_change
@on_one_broker
async def test_refused_jobs_do_not_hold_up_their_key(simulation: Simulation, change, worker_count) -> None:
    app = Import(simulation)
    refused = await app.enqueue(range(6), **change)
    await app.enqueue(range(6, 30))
    for _ in range(worker_count):
        app.start(app.old, concurrency=8)
    await asyncio.sleep(10.5)
    assert sorted(app.started) == list(range(6, 30))
    assert (await app.report())["put_off"] == 6
    assert next(iter(change)) in (await refused[-1].status()).problem

    app.start(app.new, concurrency=8)
    for job in refused:
        await job.result(timeout=300)  # an old worker may snooze the job again
    assert sorted(app.started) == list(range(30))
    assert app.running_max == 2


@either_change
@on_either_engine
async def test_parked_jobs_need_places_after_a_restart(simulation: Simulation, change) -> None:
    app = Import(simulation)
    refused = await app.enqueue(range(6), **change)
    old = app.start(app.old, concurrency=8)
    await asyncio.sleep(10)
    await app.enqueue(range(6, 66))
    await asyncio.sleep(10)
    assert len(app.started) == 60
    old.cancel()
    for host in simulation.hosts:
        await host.restart()

    app.run_s = 3
    later = await app.enqueue(range(66, 70))
    app.start(app.new, concurrency=20)
    for job in (*refused, *later):
        await job.result(timeout=90)
    assert app.running_max == 2


@on_one_broker
async def test_a_snapshot_has_parked_jobs_at_the_gate(simulation: Simulation) -> None:
    app = Import(simulation)
    await app.enqueue(range(6), **NEW_VALUE)
    app.start(app.old)
    (host,) = simulation.hosts
    await asyncio.sleep(10.5)
    state = host.broker.queues.coordinators.of("tasks").find("tasks", "tasks.queue.default").queue.state
    assert any(jobs.count for jobs in state.partitions[0].parked_at_gate)

    loaded = {}
    for row in state_log.snapshot_of(state):
        state_log._replay(loaded, row)
    jobs = loaded[state.number].partitions[0]
    assert (jobs.ready.count, jobs.gated.count) == (0, 6)


@on_one_broker
async def test_parked_jobs_hold_no_places_after_the_gate_has_started_again(simulation: Simulation) -> None:
    """The gate does so when any queue of the group is purged or deleted."""
    app = Import(simulation)
    await app.enqueue(range(6), **NEW_NAME)
    app.start(app.old)
    await asyncio.sleep(20)
    (host,) = simulation.hosts
    host.broker.queues.coordinators.of("tasks").gate_of("tasks").restart()
    (job,) = await app.enqueue(range(6, 7))
    await job.result(timeout=1)


@on_one_broker
async def test_other_jobs_start_while_a_backlog_is_being_parked(simulation: Simulation) -> None:
    app = Import(simulation)
    await app.enqueue(range(300), **NEW_NAME)
    parked_counts = []

    @app.old.task
    async def count_parked() -> None:
        (broker,) = [host.broker for host in simulation.hosts]
        queue = broker.queues.coordinators.of("tasks").find("tasks", "tasks.queue.default").queue
        parked_counts.append(sum([jobs.count for _, _, jobs in queue.parking.lists()]))
        if parked_counts[-1] < 290:
            await count_parked.enqueue()

    await count_parked.enqueue()
    app.start(app.old, concurrency=8)
    await asyncio.sleep(10)
    assert any(10 < count < 290 for count in parked_counts), parked_counts


@pytest.mark.slow
@on_one_broker
async def test_refused_jobs_without_places_fail_after_an_hour(simulation: Simulation) -> None:
    app = Import(simulation)
    await app.enqueue(range(6), **NEW_VALUE)
    app.start(app.old)
    await simulation.pass_minutes(57)
    assert (await app.queue.info()).failed == 0
    await simulation.pass_minutes(39)
    assert (await app.queue.info()).failed == 6


@either_change
@on_one_broker
async def test_a_refused_job_keeps_a_key_that_admits_one_job(simulation: Simulation, change) -> None:
    app = Import(simulation, max_per_key=1)
    await app.enqueue(range(1), **change)
    *_, last = await app.enqueue(range(1, 4))
    old = app.start(app.old)
    await asyncio.sleep(20)
    assert app.started == []
    old.cancel()

    app.start(app.new)
    await last.result(timeout=20)
    assert app.started == [0, 1, 2, 3]
