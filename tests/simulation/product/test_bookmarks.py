"""Jobs that have run before: their bookmarks, their counts, and the rules for expiry and duplicates."""

import asyncio

import pytest
from tests.simulation.product.simulation import Simulation, on_both_engines, on_either_engine, on_one_broker

import logmq


async def deploy(simulation: Simulation, mq, after_s: float, **options) -> None:
    """Run a worker, and stop it."""
    stop = asyncio.Event()
    asyncio.get_running_loop().call_later(after_s, stop.set)
    await simulation.work(mq, stop=stop, grace_period=1, **options)


async def cut_power(simulation: Simulation) -> None:
    for host in simulation.hosts:
        await host.cut_power()


async def taken(mq):
    topic = mq.topic("pages")
    await topic.send(b"")
    return await anext(topic.jobs("readers", lock_time=3))


@on_either_engine
async def test_a_bookmark_outlasts_every_end_of_a_run_until_a_fresh_start(simulation: Simulation) -> None:
    mq, found = simulation.client(), []

    @mq.task(name="read", max_attempts=2, backoff=0.1)
    async def read() -> None:
        job = logmq.current_job()
        found.append(job.bookmark(int))
        if len(found) == 1:
            await job.save_bookmark(7)
            raise logmq.Snooze(0)
        raise ValueError("before any save")

    job = await read.enqueue()
    await deploy(simulation, mq, 3)
    await cut_power(simulation)
    status = await job.status()
    assert (status.state, status.bookmark, status.attempts, status.runs, status.snoozes) == ("failed", 7, 2, 3, 1)

    for fresh in (False, True):
        assert await mq.retry_jobs("read", fresh=fresh) == 1
        await deploy(simulation, mq, 3)
    assert found == [None, 7, 7, 7, 7, None, None]


@on_both_engines
async def test_a_save_is_durable_when_it_returns(simulation: Simulation) -> None:
    mq = simulation.client()
    job = await taken(mq)
    await asyncio.gather(*map(job.save_bookmark, range(5)))
    await cut_power(simulation)
    assert (await mq.queue("readers", "pages").job(job.id)).bookmark == 4


@on_either_engine
async def test_a_save_waits_no_longer_than_a_send(simulation: Simulation) -> None:
    """The simulated latencies vary, but a second commit or a timer would show."""
    mq, took_s = simulation.client(), []
    job = await taken(mq)
    for call in (job.save_bookmark, mq.topic("others", int).send):
        await call(0)
        began_s = simulation.now_s
        for page in range(50):
            await call(page)
        took_s.append(simulation.now_s - began_s)
    assert took_s[0] < 1.4 * took_s[1]


@on_one_broker
async def test_a_save_is_refused_once_the_lock_is_lost(simulation: Simulation) -> None:
    mq, own, worker = simulation.client(), simulation.client(), simulation.party("worker")

    async def work() -> None:
        job = await taken(own)
        await job.save_bookmark(1)
        simulation.network.cut_off(worker, 15)
        await asyncio.sleep(16)
        with pytest.raises(logmq.LockLost):
            await job.save_bookmark(2)

    await worker.start(work())
    assert (await mq.queue("readers", "pages").job("0-0")).bookmark == 1


@on_one_broker
async def test_a_refused_save_is_no_failure_of_the_task(simulation: Simulation) -> None:
    mq, own, worker, failures = simulation.client(), simulation.client(), simulation.party("worker"), []

    class Alarm(logmq.Middleware):
        def failed(self, call, error) -> None:
            failures.append(error)

    @own.task(name="read", retry_on=())
    async def read() -> None:
        if logmq.current_job().attempt == 1:
            simulation.network.cut_off(worker, 15)
            await asyncio.sleep(16)
        await logmq.current_job().save_bookmark(1)

    own.middleware = [Alarm()]
    job = await mq.remote_task("read").enqueue()
    await worker.start(deploy(simulation, own, 40, lock_time=3))
    assert ((await job.status()).state, failures) == ("done", [])


@pytest.mark.parametrize(
    ("ending", "expires", "merges"),
    [("interruption", False, False), ("bookmark", False, False), ("stop", True, False), ("snooze", True, True)],
)
@on_one_broker
async def test_a_job_that_has_started_does_not_expire_or_take_duplicates(
    simulation: Simulation, ending: str, expires: bool, merges: bool
) -> None:
    mq = simulation.client()

    @mq.task(name="index")
    async def index() -> None:
        job = logmq.current_job()
        if ending == "bookmark":
            await job.save_bookmark(1)
        await asyncio.sleep({"interruption": 99, "stop": 2.5}.get(ending, 0))
        raise logmq.Snooze(5)

    expiring, unique = await index.using(expires=6).enqueue(), index.using(unique=True)
    await unique.enqueue()
    await deploy(simulation, mq, 2, concurrency=2)
    await cut_power(simulation)
    later = await unique.enqueue()
    await asyncio.sleep(8)
    assert ((await expiring.status()).state, (await expiring.status()).runs) == ("expired" if expires else "ready", 1)
    assert ((await later.status()).uuid != later.uuid) == merges


@on_one_broker
async def test_a_job_that_was_only_prefetched_has_not_started(simulation: Simulation) -> None:
    mq = simulation.client()

    @mq.task(name="index", expires=5)
    async def index() -> None:
        await asyncio.sleep(99)

    jobs = await mq.enqueue_many([index.bind()] * 2)
    await deploy(simulation, mq, 2, concurrency=1, prefetch=1)
    await asyncio.sleep(5)
    statuses = [await job.status() for job in jobs]
    assert [(one.state, one.runs) for one in statuses] == [("ready", 1), ("expired", 0)]


@pytest.mark.parametrize("step", [0, 1])
@on_one_broker
async def test_a_task_is_named_if_its_jobs_return_without_progress(simulation: Simulation, step: int) -> None:
    mq = simulation.client()

    @mq.task(name="read")
    async def read() -> None:
        job = logmq.current_job()
        await job.save_bookmark(job.bookmark(int, 0) + step)
        raise logmq.Snooze(1)

    async def stalled() -> list:
        return (await simulation.http("GET", "/queues")).json["queues"][0]["stalled_tasks"]

    job = await read.enqueue()
    await deploy(simulation, mq, 7.7)
    assert await stalled() == ([] if step else [{"task": "read", "jobs": 1, "example": "0-0", "returns": 7}])
    assert [task.name for task in await mq.list_tasks()] == ["read"]
    await job.cancel()
    assert await stalled() == []


@on_one_broker
async def test_a_handler_resumes_after_a_deployment(simulation: Simulation) -> None:
    mq, pages = simulation.client(), []
    topic = mq.topic("documents", int)

    @topic.handler(group="readers")
    async def read(count: int) -> None:
        job = logmq.current_job()
        for page in range(job.bookmark(int, 0), count):
            pages.append(page)
            await asyncio.sleep(0.6)
            await job.save_bookmark(page + 1)

    await topic.send(10)
    for _ in range(4):
        await deploy(simulation, mq, 2)
    assert pages == list(range(10))
