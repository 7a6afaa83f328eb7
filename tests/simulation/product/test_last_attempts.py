"""A job whose last attempt has lost its worker fails, and no job waits at a worker in its last attempt."""

import asyncio
from typing import Any

import pytest
from tests.simulation.parties import Party, current_party
from tests.simulation.product.simulation import Simulation, on_either_engine, on_one_broker
from tests.simulation.product.slots import block_on

import logmq

SLOTS = pytest.mark.parametrize("slots", [{}, {"processes": 1}], ids=["thread", "process"])


class Shop(logmq.Middleware):
    """An application with one task, which takes as many seconds as its argument says."""

    def __init__(self, simulation: Simulation, **options: Any) -> None:
        self.runs: list[tuple[int, str]] = []
        self.failures: list[str] = []
        self.errors_left = 0
        self._simulation = simulation
        self._options = options
        self.mq, self.charge = self._process()

    def _process(self) -> tuple[logmq.AsyncClient, Any]:
        mq = self._simulation.client()
        mq.middleware = [self]

        @mq.task(name="charge", **self._options)
        def charge(number: int, seconds: float) -> None:
            self.runs.append((number, current_party().name))
            if self.errors_left:
                self.errors_left -= 1
                raise ConnectionError
            block_on(asyncio.sleep(seconds))

        return mq, charge

    def failed(self, call: logmq.TaskCall, error: BaseException) -> None:
        self.failures.append(str(error))

    def start_worker(self, name: str, **arguments: Any) -> Party:
        party = self._simulation.party(name)
        party.start(self._simulation.work(self._process()[0], **arguments))
        return party

    async def replace(self, worker: Party, **arguments: Any) -> Party:
        """Kill a worker, start another, and wait until the locks have expired."""
        self._simulation.network.kill(worker)
        successor = self.start_worker(f"after {worker.name}", **arguments)
        await asyncio.sleep(40)
        return successor


@SLOTS
@on_either_engine
async def test_a_job_with_one_attempt_fails_with_its_worker(simulation: Simulation, slots: dict) -> None:
    shop = Shop(simulation, max_attempts=1)
    job = await shop.charge.enqueue(1, 10)
    worker = shop.start_worker("first", **slots)
    await asyncio.sleep(5)
    await shop.replace(worker, **slots)

    status = await job.status()
    assert (status.state, status.attempts, len(shop.runs)) == ("failed", 1, 1)
    assert "its worker was lost" in status.error
    assert shop.failures == [status.error]

    await job.retry()
    await job.result(timeout=20)
    assert len(shop.runs) == 2


@on_one_broker
async def test_lost_workers_use_up_the_attempts_of_a_task(simulation: Simulation) -> None:
    shop = Shop(simulation, max_attempts=3)
    job = await shop.charge.enqueue(1, 1000)
    worker = shop.start_worker("first")
    await asyncio.sleep(5)
    for _ in range(3):
        worker = await shop.replace(worker)
    status = await job.status()
    assert (status.state, status.attempts, len(shop.runs)) == ("failed", 3, 3)


@on_one_broker
async def test_a_job_that_is_past_a_lowered_limit_runs_once_more(simulation: Simulation) -> None:
    old, new = Shop(simulation, backoff=100), Shop(simulation, max_attempts=1)
    old.errors_left = 1
    job = await old.charge.enqueue(1, 0)
    worker = old.start_worker("old")
    await asyncio.sleep(5)
    simulation.network.kill(worker)
    new.start_worker("new")
    await job.result(timeout=200)


@pytest.mark.parametrize("prefetch", [10, "auto"])
@pytest.mark.parametrize("attempts", [1, 2])
@on_one_broker
async def test_a_job_is_not_prefetched_for_its_last_attempt(simulation: Simulation, prefetch, attempts: int) -> None:
    """So a killed worker neither fails a job that has not started, nor repeats one that has."""
    shop = Shop(simulation, max_attempts=attempts, backoff=20)
    worker = shop.start_worker("first", prefetch=prefetch)
    await shop.mq.enqueue_many([shop.charge.bind(-1, 0.001)] * 50)  # which shows that the task is quick
    await asyncio.sleep(5)

    shop.errors_left = 300 * (attempts - 1)
    jobs = await shop.mq.enqueue_many([shop.charge.bind(number, 0.002) for number in range(300)])
    if attempts == 2:
        queue = shop.mq.queue("tasks", "tasks.queue.default")
        await asyncio.sleep(10)
        await queue.pause()
        await asyncio.sleep(15)
        await queue.resume()
    while len(shop.runs) < 50 + 300 * (attempts - 1) + 100:  # noqa: ASYNC110 - the time is virtual
        await asyncio.sleep(0.001)
    await shop.replace(worker, prefetch=prefetch)

    states = [(await job.status()).state for job in jobs]
    numbers = [number for number, _ in shop.runs]
    assert states.count("failed") <= 1
    assert max(map(numbers.count, range(300))) == attempts


@SLOTS
@pytest.mark.parametrize(("attempts", "state", "run_count"), [(1, "failed", 1), (2, "done", 2)])
@on_one_broker
async def test_a_deployment_fails_a_run_only_if_it_has_one_attempt(
    simulation: Simulation, slots: dict, attempts: int, state: str, run_count: int
) -> None:
    shop = Shop(simulation, max_attempts=attempts)
    job, stop = await shop.charge.enqueue(1, 10), asyncio.Event()
    shop.start_worker("old", stop=stop, grace_period=1, **slots)
    await asyncio.sleep(5)
    stop.set()
    shop.start_worker("new")
    await asyncio.sleep(30)

    assert ((await job.status()).state, len(shop.runs)) == (state, run_count)


@on_one_broker
async def test_a_job_with_one_attempt_goes_on_after_a_stop_at_its_bookmark(simulation: Simulation) -> None:
    mq, rows, stop = simulation.client(), [], asyncio.Event()

    @mq.task(name="export", max_attempts=1)
    async def export() -> None:
        for row in range(logmq.current_job().bookmark(int, 0), 10):
            await asyncio.sleep(1)
            rows.append(row)
            await logmq.current_job().save_bookmark(row + 1)

    job = await export.enqueue()
    asyncio.get_running_loop().call_later(4.5, stop.set)
    await simulation.work(mq, stop=stop)
    await simulation.work(mq, timeout=0)
    assert ((await job.status()).state, rows) == ("done", list(range(10)))


@SLOTS
@on_one_broker
async def test_with_an_empty_retry_on_only_a_lost_worker_is_retried(simulation: Simulation, slots: dict) -> None:
    shop = Shop(simulation, retry_on=(), time_limit=20)
    shop.errors_left = 1
    calls = [shop.charge.bind(1, 0), shop.charge.bind(2, 21), shop.charge.bind(3, 10)]
    jobs = await shop.mq.enqueue_many(calls)
    worker = shop.start_worker("first", **slots)
    await asyncio.sleep(28)
    await shop.replace(worker)
    await asyncio.sleep(10)

    assert [(await job.status()).state for job in jobs] == ["failed", "failed", "done"]
    assert [number for number, _ in shop.runs] == [1, 2, 3, 3]


@pytest.mark.parametrize("worker_count", [1, 2])
@on_one_broker
async def test_jobs_that_run_alone_take_turns_with_other_jobs(simulation: Simulation, worker_count: int) -> None:
    """Twenty jobs of three seconds lose two workers. A new job then waits for one of those jobs, and not for all."""
    shop = Shop(simulation)
    suspects = [await shop.charge.enqueue(number, 3) for number in range(20)]
    for name in ("first", "second"):
        worker = shop.start_worker(name, concurrency=40)
        await asyncio.sleep(2)
        simulation.network.kill(worker)
        await asyncio.sleep(40)
    for number in range(worker_count):
        shop.start_worker(f"last {number}", concurrency=40)
    await asyncio.sleep(1)
    assert len(shop.runs) == 40 + worker_count

    for number in range(20, 25):
        healthy = await shop.charge.enqueue(number, 0)
        await healthy.result(timeout=3.5)
    for job in suspects:
        await job.result(timeout=70)
    assert len(shop.runs) == 65
