"""A worker starts no job whose lock may be gone, and none beside a job that has lost its lock."""

import asyncio

import pytest
from tests.simulation.product.simulation import Simulation, on_a_cluster, on_one_broker

import logmq

QUEUE = ("tasks", "tasks.queue.default")


@pytest.mark.parametrize("way", ["auto", "work", "loop", "take"])
@on_one_broker
async def test_a_job_that_arrives_after_an_outage_does_not_run_again(simulation: Simulation, way: str) -> None:
    """Its lock has expired on the way, and another worker has gone on with its key."""

    async def handle(job: logmq.AsyncJob[int]) -> None:
        runs.append(job.value)

    async def work() -> None:
        mq = simulation.client()
        topic = mq.topic("t", int)
        if way == "loop":
            async for job in topic.jobs("g"):
                async with job:
                    await handle(job)
        elif way == "take":
            async with mq.worker("g", [topic]) as worker:
                while True:
                    async with (await worker.take())[0] as job:
                        await handle(job)
        else:
            await topic.work(handle, "g", prefetch="auto" if way == "auto" else 0)

    runs: list[int] = []
    mq, first = simulation.client(), simulation.party("first")
    await mq.topic("t", int).send(0, key="k")
    await mq.queue("g", "t").configure(lock_time=3, backoff=0, key_order=True)
    first.start(work())
    await asyncio.sleep(0.5)

    simulation.network.cut_off(first, 5)
    await mq.topic("t", int).send_many([1, 2, 3], key="k")
    await asyncio.sleep(0.5)
    simulation.party("second").start(work())
    await asyncio.sleep(15)
    assert runs == [0, 1, 2, 3]


@on_one_broker
async def test_a_loop_skips_the_prefetched_jobs_that_it_has_lost_in_an_outage(simulation: Simulation) -> None:
    async def work(duration_s: float) -> None:
        async for job in simulation.client().topic("t", int).jobs("g", prefetch=3):
            runs.append(job.value)
            await asyncio.sleep(duration_s)
            await job.done(wait=False)

    runs: list[int] = []
    mq, first = simulation.client(), simulation.party("first")
    await mq.topic("t", int).send_many([1, 2, 3])
    await mq.queue("g", "t").configure(lock_time=3, backoff=0)
    first.start(work(8))
    await asyncio.sleep(0.5)

    simulation.network.cut_off(first, 10)
    simulation.party("second").start(work(0))
    await asyncio.sleep(30)
    assert runs == [1, 1, 2, 3]


@on_one_broker
async def test_a_job_that_takes_longer_to_arrive_than_its_lock_lasts_still_runs(simulation: Simulation) -> None:
    async def handle(job: logmq.AsyncJob[bytes]) -> None:
        attempts.append(job.attempt)

    attempts: list[int] = []
    mq, worker = simulation.client(), simulation.party("worker")
    await mq.topic("t").send(simulation.random.randbytes(100_000))
    simulation.network.limit_rate(worker, 10_000)
    worker.start(simulation.client().topic("t").work(handle, "g", lock_time=3))
    await asyncio.sleep(15)
    assert attempts == [1]


class Overlaps:
    """A worker with spare slots, and how many jobs were running after each start."""

    def __init__(self, simulation: Simulation, **options: object) -> None:
        self.counts: list[int] = []
        self.party = simulation.party("worker")
        self._running_count = 0
        mq = simulation.client()

        @mq.task(name="sync")
        async def sync() -> None:
            self._running_count += 1
            self.counts.append(self._running_count)
            await asyncio.sleep(20)
            self._running_count -= 1

        self.party.start(simulation.work(mq, concurrency=5, **options))


@pytest.mark.parametrize("prefetch", [0, 2, "auto"])
@on_one_broker
async def test_a_job_whose_lock_has_expired_waits_for_its_own_run(simulation: Simulation, prefetch: object) -> None:
    worker = Overlaps(simulation, lock_time=3, prefetch=prefetch)
    job = await simulation.client().remote_task("sync").enqueue()
    await asyncio.sleep(1)
    simulation.network.cut_off(worker.party, 8)
    await job.result(timeout=60)
    assert worker.counts == [1, 1]


@pytest.mark.parametrize(
    ("options", "count"), [({"exclusive": "k"}, 1), ({"exclusive": "k", "max_per_key": 2}, 2), ({"key": "k"}, 1)]
)
@on_one_broker
async def test_a_key_waits_for_the_runs_that_have_lost_their_locks(
    simulation: Simulation, options: dict, count: int
) -> None:
    """Those jobs have failed at the broker, which goes on with the next."""
    worker = Overlaps(simulation, lock_time=3)
    await asyncio.sleep(1)
    mq = simulation.client()
    await mq.queue(*QUEUE).configure(max_attempts=1, key_order=True)
    jobs = [await mq.remote_task("sync").using(**options).enqueue() for _ in range(count)]
    await asyncio.sleep(1)
    simulation.network.cut_off(worker.party, 8)
    await asyncio.sleep(12)

    await (await mq.remote_task("sync").using(**options).enqueue()).result(timeout=60)
    assert (await jobs[0].status()).state == "failed"
    assert (len(worker.counts), max(worker.counts)) == (count + 1, count)


@on_a_cluster(cluster="postgresql://database/app")
async def test_an_exclusive_job_does_not_run_beside_itself_after_a_promotion(simulation: Simulation) -> None:
    database = simulation.services.database
    worker = Overlaps(simulation)
    job = await simulation.client().remote_task("sync").using(exclusive="k", delay=3).enqueue()
    await asyncio.sleep(2)
    standby = database.snapshot()
    await asyncio.sleep(2)
    assert worker.counts == [1]

    database.go_back(standby)
    database.promote()
    await job.result(timeout=90)
    assert worker.counts == [1, 1]
