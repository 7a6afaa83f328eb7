"""When the jobs of tasks start and expire, by the broker's clock, to within the latency of the network."""

import asyncio
from datetime import UTC, datetime, timedelta

import pytest
from tests.simulation.parties import current_party
from tests.simulation.product.simulation import Simulation, on_either_engine, on_one_broker

import logmq

DAY_S = 86_400
ANSWER_S = 0.25
"""Enough for the simulated latencies of a few requests."""


class Application:
    def __init__(self, simulation: Simulation, **options) -> None:
        self.mq = simulation.client()
        self.ran: list[str] = []
        self.starts_s: list[float] = []

        @self.mq.task(name="index", **options)
        async def index(shelf: str) -> int:
            self.ran.append(shelf)
            self.starts_s.append(simulation.now_s)
            return len(self.ran)

        self.index = index


async def states(*jobs) -> list[str]:
    return [(await job.status()).state for job in jobs]


@on_one_broker
async def test_a_burst_becomes_one_later_run(simulation: Simulation) -> None:
    """It starts when the first call is due, also if a restart comes between the calls."""
    app = Application(simulation, unique=True)
    index = app.index.using(delay=30)
    began_s = simulation.now_s
    jobs = [await index.enqueue("a") for _ in range(5)]
    await simulation.work(app.mq, timeout=0)
    assert (app.ran, await states(jobs[-1])) == ([], ["delayed"])
    assert (await app.mq.queue("tasks", "tasks.queue.default").info()).next_due is not None

    await simulation.hosts[0].restart(down_s=5)
    await index.enqueue("a")
    await simulation.work(app.mq, timeout=60)
    assert app.ran == ["a"]
    assert 30 <= app.starts_s[0] - began_s < 30 + ANSWER_S


@on_one_broker
async def test_a_merged_call_does_not_expire_with_the_earlier_one(simulation: Simulation) -> None:
    app = Application(simulation, unique=True)
    jobs = [await app.index.using(expires=10).enqueue(shelf) for shelf in "ab"]
    await app.index.enqueue("a")
    merged = await app.index.using(expires=30).enqueue("b")
    expiry_s = simulation.now_s + 30
    assert (await merged.status()).uuid == jobs[1].uuid

    await simulation.hosts[0].restart()
    await asyncio.sleep(expiry_s - ANSWER_S - simulation.now_s)
    assert await states(*jobs) == ["ready", "ready"]

    await asyncio.sleep(ANSWER_S)
    await simulation.work(app.mq, timeout=0)
    assert (app.ran, await states(jobs[1])) == (["a"], ["expired"])


@on_one_broker
async def test_a_job_that_has_started_in_time_keeps_its_retries(simulation: Simulation) -> None:
    mq, starts_s = simulation.client(), []

    @mq.task(expires=60, backoff=120)
    async def flaky() -> int:
        starts_s.append(simulation.now_s)
        if logmq.current_job().attempt == 1:
            raise OSError
        return 1

    job = await flaky.enqueue()
    await simulation.work(mq, timeout=121)
    assert await job.result(0) == 1
    assert 0.75 * 120 <= starts_s[1] - starts_s[0] < 120 + ANSWER_S


@on_one_broker
async def test_a_job_from_a_producer_whose_clock_is_behind_gets_its_whole_time(simulation: Simulation) -> None:
    current_party().wrong_by_s = -120
    app = Application(simulation, expires=100)
    expiry_s = simulation.now_s + 100
    jobs = [await app.index.enqueue("a"), *await app.mq.enqueue_many([app.index.bind("b")])]
    await simulation.hosts[0].restart()
    await asyncio.sleep(expiry_s - ANSWER_S - simulation.now_s)
    assert await states(*jobs) == ["ready", "ready"]

    await asyncio.sleep(2 * ANSWER_S)
    await simulation.work(app.mq, timeout=0)
    assert await states(*jobs) == ["expired", "expired"]


@pytest.mark.parametrize(("late_s", "runs"), [(500, True), (700, False), (19 * 3600, False)])
@pytest.mark.parametrize("unique", [False, True])
@on_one_broker
async def test_a_late_tick_expires_by_its_own_time(simulation: Simulation, unique: bool, late_s: int, runs: bool):
    app = Application(simulation, expires=600, unique=unique)
    await app.mq.schedule("daily", app.index.bind("a"), every=DAY_S)

    restart = asyncio.create_task(simulation.hosts[0].restart(down_s=10))
    await asyncio.sleep(5)
    simulation.skip(DAY_S + late_s)
    await restart
    await simulation.work(app.mq, timeout=5)

    assert app.ran == (["a"] if runs else [])
    assert len(await app.mq.search_jobs(task="index", state="done" if runs else "expired")) == 1


@pytest.mark.parametrize("expires_s", [8.2, 60])
@pytest.mark.parametrize("is_worker_busy", [False, True], ids=["idle worker", "after another job"])
@on_either_engine
async def test_a_job_whose_lock_waits_for_stalled_storage_still_expires(
    simulation: Simulation, is_worker_busy: bool, expires_s: float
) -> None:
    """The lock of an exclusive job is stored before the job is sent, perhaps with the worker's last outcome."""
    mq, ran = simulation.client(), []

    @mq.task(exclusive=True)
    async def step(name: str, duration_s: float = 0) -> None:
        ran.append(name)
        await asyncio.sleep(duration_s)

    worker = asyncio.create_task(simulation.work(mq, concurrency=1, timeout=40))
    await (await step.enqueue("first")).result(30)
    await step.enqueue("previous", 8 if is_worker_busy else 0)
    delay_s = 0 if is_worker_busy else 7
    late = await step.using(delay=delay_s, expires=expires_s - delay_s).enqueue("late")
    await step.using(delay=delay_s).enqueue("next")

    await asyncio.sleep(5)
    await simulation.stall_storage(4.6)  # which ends before the worker sends its next heartbeat
    await worker

    if expires_s < 60:
        assert (ran, await states(late)) == (["first", "previous", "next"], ["expired"])
    else:
        assert ran == ["first", "previous", "late", "next"]


@on_either_engine
async def test_a_backlog_of_jobs_that_are_about_to_expire_keeps_a_worker_busy(simulation: Simulation) -> None:
    """The oldest job that is left always expires during the usual commit of its lock."""
    app = Application(simulation, exclusive=True)
    first_expiry = datetime.fromtimestamp(app.mq._time_source()() / 1000 + 5, UTC)
    expiries = [first_expiry + timedelta(milliseconds=20 * number) for number in range(300)]
    await app.mq.enqueue_many([app.index.using(expires=time).bind(str(time)) for time in expiries])

    await asyncio.sleep(5)
    simulation.slow_down_storage(0.1)
    await simulation.work(app.mq, concurrency=1, timeout=5)
    assert len(app.ran) >= 5
