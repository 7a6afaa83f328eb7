"""`subscribe(job=...)`, with each way to get a job, and at each age of it."""

import asyncio
from contextlib import asynccontextmanager
from uuid import UUID

import pytest
from tests.simulation.product.log.engines import ClusterBackup, DiskBackup
from tests.simulation.product.simulation import Simulation, on_both_engines, on_either_engine, on_one_broker

import logmq
from logmq.api.reading import followed_key

WHOLE = ([0, 1, 2], "done")


async def rest_of(messages) -> tuple[list[int], str | None]:
    return [message.value async for message in messages], messages.job_state


class Shop:
    def __init__(self, simulation: Simulation) -> None:
        self.simulation = simulation
        self.mq = simulation.client()
        self.output = self.mq.topic("output", int)

        @self.mq.task(name="read", max_attempts=2, other_queues=["other"])
        async def read(fails: bool = False) -> None:
            for page in range(3):
                await asyncio.sleep(1)
                await self.output.send(page, key=logmq.current_job().uuid)
            if fails:
                raise OSError("503")

        self.read = read

    async def follow(self, job, **options) -> tuple[list[int], str | None]:
        async with asyncio.timeout(60), self.output.subscribe(job=job, **options) as messages:
            return await rest_of(messages)

    async def backed_up_job(self):
        await self.output.send(0, key="other")
        job = await self.read.enqueue()
        backup = (DiskBackup if len(self.simulation.hosts) == 1 else ClusterBackup)(self.simulation)
        await backup.make()
        return job, backup

    @asynccontextmanager
    async def working(self):
        stop = asyncio.Event()
        worker = asyncio.create_task(self.simulation.work(self.mq, stop=stop, concurrency=4))
        yield
        stop.set()
        await worker


@on_either_engine
async def test_every_handle_gets_the_whole_output_at_every_age(simulation: Simulation) -> None:
    shop = Shop(simulation)
    elsewhere, job = await shop.read.using(queue="other").enqueue(), await shop.read.using(delay=2).enqueue()
    followers = []
    async with shop.working():
        for _ in range(10):
            handles = [job, shop.read.job(job.id), shop.read.ajob(UUID(job.uuid)), shop.mq.job(job.uuid.upper())]
            handles += [shop.mq.remote_task("read").job(job.uuid), shop.read.job(elsewhere.uuid)]
            followers += [asyncio.create_task(shop.follow(handle)) for handle in handles]
            await asyncio.sleep(0.9)
        assert [follower.result() for follower in followers] == [WHOLE] * 60


@pytest.mark.parametrize("has_parent", [False, True])
@pytest.mark.parametrize("option", [{"unique": True}, {"dedup_id": "click"}])
@on_one_broker
async def test_a_duplicate_has_the_output_of_its_original(simulation: Simulation, option, has_parent) -> None:
    """With a parent, a unique call is merged only while it is being followed."""
    shop = Shop(simulation)
    task = shop.read.using(after=await shop.read.enqueue() if has_parent else None, **option)
    _, duplicate = await task.enqueue(), await task.enqueue()
    early = asyncio.create_task(shop.follow(shop.read.job(duplicate.uuid)))
    await asyncio.sleep(1)
    async with shop.working():
        assert (await early, await shop.follow(duplicate)) == (WHOLE, WHOLE)
    assert [one async for one in shop.output.subscribe(key=duplicate.uuid, timeout=0)] == []


@on_one_broker
async def test_it_ends_however_the_job_does(simulation: Simulation) -> None:
    shop = Shop(simulation)
    assert await shop.follow(await shop.read.using(expires=1).enqueue()) == ([], "expired")  # without the topic

    async with shop.working():
        assert await shop.follow(await shop.read.enqueue(fails=True)) == ([0, 1, 2] * 2, "failed")
        job = await shop.read.enqueue()
        following = asyncio.create_task(shop.follow(job))
        await asyncio.sleep(1.2)
        await job.cancel()
        assert await following == ([0], "cancelled")


@on_one_broker
async def test_output_outlives_the_record_of_its_job(simulation: Simulation) -> None:
    shop = Shop(simulation)
    forgotten = shop.mq.job("01a3185c-504b-73c9-a60e-f079c6dbe7d7")
    for job in (forgotten, shop.read.job("0-99")):
        with pytest.raises(logmq.UnknownJob):
            await shop.follow(job)

    await shop.output.send(7, key=forgotten.uuid)
    last = await shop.output.get(forgotten.uuid)
    assert await shop.follow(forgotten) == ([7], "finished")
    assert await shop.follow(forgotten, after=last) == ([], "finished")
    for unusable in ("0-99-1", "7-0-1", "0-0-1", "0-0", "", "x", "0-0-" + "9" * 30):
        assert await shop.follow(forgotten, after=unusable) == ([7], "finished")


@on_either_engine
async def test_a_running_job_of_another_application_is_not_reported_as_finished(simulation: Simulation) -> None:
    shop = Shop(simulation)
    stranger = simulation.client(application="billing")
    job = await shop.read.enqueue()
    async with shop.working():
        await asyncio.sleep(1.7)
        for _ in range(2):  # without a queue of its own, and with one
            with pytest.raises(logmq.UnknownJob, match="another application"):
                await shop.follow(stranger.job(job.uuid))
            await stranger.remote_task("charge").enqueue()
        await job.result()
    assert await shop.follow(stranger.job(job.uuid)) == ([0, 1, 2], "finished")


@on_one_broker
async def test_the_output_of_another_task_is_not_revealed(simulation: Simulation) -> None:
    shop = Shop(simulation)
    other = await shop.mq.remote_task("payroll").enqueue()
    await shop.output.send(7, key=other.uuid)
    with pytest.raises(logmq.UnknownJob):
        await shop.follow(shop.read.job(other.uuid))

    await shop.mq.delete_topic(other._definition.topic)
    with pytest.raises(logmq.UnknownJob):
        await shop.follow(shop.read.job(other.uuid))
    assert await shop.follow(other) == ([7], "finished")


@on_both_engines
async def test_an_open_follower_gets_the_lower_offsets_after_a_restore(simulation: Simulation) -> None:
    shop = Shop(simulation)
    job, backup = await shop.backed_up_job()
    await shop.output.send_many(range(20), key="other")
    await shop.output.send(0, key=job.uuid)
    async with shop.output.subscribe(job=job) as messages:
        await anext(messages)
        await backup.restore()
        async with shop.working():
            assert await rest_of(messages) == WHOLE


@on_either_engine
async def test_a_slow_follower_notices_that_a_restore_has_undone_the_end(simulation: Simulation) -> None:
    shop = Shop(simulation)
    job, backup = await shop.backed_up_job()
    async with shop.output.subscribe(job=job) as messages:
        async with shop.working():
            await anext(messages)
            await job.result()
        await asyncio.sleep(1)
        await backup.restore()
        async with shop.working():
            assert await rest_of(messages) == ([1, 0, 1, 2], "done")  # it had read one page ahead


@on_either_engine
async def test_an_event_id_from_before_a_restore_starts_over(simulation: Simulation) -> None:
    shop = Shop(simulation)
    job, backup = await shop.backed_up_job()
    async with shop.working(), shop.output.subscribe(job=job) as messages:
        ids = [messages.event_id(message) async for message in messages]
    assert await shop.follow(job, after=ids[1]) == ([2], "done")

    await backup.restore()
    async with shop.working():
        await job.result()
    assert await shop.follow(job, after=ids[1]) == WHOLE


@on_both_engines
async def test_an_idle_follower_reads_nothing_and_outlasts_a_restart(simulation: Simulation, monkeypatch) -> None:
    shop, reads, followed_page = Shop(simulation), [], followed_key.followed_page
    monkeypatch.setattr(followed_key, "followed_page", lambda *call: reads.append(call) or followed_page(*call))
    await shop.output.send(0, key="other")
    job = await shop.read.enqueue()
    assert await shop.follow(job, timeout=1) == ([], None)

    following = asyncio.create_task(shop.follow(job))
    await asyncio.sleep(2)
    reads.clear()
    await asyncio.sleep(15)
    assert reads == []

    await simulation.hosts[0].cut_power()
    async with shop.working():
        assert await following == WHOLE
