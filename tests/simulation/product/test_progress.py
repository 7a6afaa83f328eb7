"""A changed bookmark is progress: what that means for attempts, time limits, suspects, health and restores."""

import asyncio
from contextlib import suppress
from contextvars import copy_context
from functools import wraps
from itertools import count, pairwise
from unittest.mock import patch

import pytest
from tests.simulation.product.log.engines import ClusterBackup, DiskBackup
from tests.simulation.product.simulation import Simulation, on_both_engines, on_either_engine, on_one_broker

import logmq
from logmq.api.jobs.locks import LockKeeper
from logmq.storage.local.loss_check import LossCheck
from logmq.wire import retries


async def work_for(simulation: Simulation, mq, seconds: float, grace_period: float = 5, **options) -> None:
    stop = asyncio.Event()
    asyncio.get_running_loop().call_later(seconds, stop.set)
    await simulation.work(mq, stop=stop, grace_period=grace_period, **options)


async def work_until_killed(simulation: Simulation, function, seconds: float, **options) -> None:
    mq, worker = simulation.client(), simulation.party(f"worker-{simulation.now_s:.0f}")
    mq.task(name="read", **options)(function)
    worker.start(simulation.work(mq, concurrency=50, lock_time=3))
    await asyncio.sleep(seconds)
    simulation.network.kill(worker, 0)
    await asyncio.sleep(4)


async def advance() -> int:
    job = logmq.current_job()
    await job.save_bookmark(job.bookmark(int, 0) + 1)
    return job.bookmark(int)


# -- with the option ---------------------------------------------------------------------------------------------------


@pytest.mark.parametrize("backoff", [None, 1])
@on_either_engine
async def test_attempts_and_backoff_count_from_the_last_progress(simulation: Simulation, backoff) -> None:
    mq, starts_s, limits = simulation.client(), [], []

    @mq.task(name="read", resumable=True, max_attempts=3, backoff=backoff)
    async def read() -> None:
        job = logmq.current_job()
        starts_s.append(simulation.now_s)
        await job.save_bookmark(min(job.attempt, 14))
        limits.append(job.max_attempts)
        raise OSError("503")

    job = await read.enqueue()
    await work_for(simulation, mq, 12)
    assert max(later - earlier for earlier, later in pairwise(starts_s)) < 1.5
    for host in simulation.hosts:
        await host.cut_power()
    await work_for(simulation, mq, 30)

    status = await job.status()
    assert (status.state, status.attempts, limits) == ("failed", 16, [*range(3, 17), 16, 16])
    assert "resumable" not in status.error


@on_one_broker
async def test_a_job_that_only_seems_to_advance_fails_in_the_end(simulation: Simulation, monkeypatch) -> None:
    monkeypatch.setattr(retries, "JOB_FORGIVEN_FAILURES_MAX", 20)
    mq = simulation.client()

    @mq.task(name="read", resumable=True, backoff=0)
    async def read() -> None:
        await advance()
        raise OSError("503")

    job = await read.enqueue()
    await work_for(simulation, mq, 5)
    assert ((await job.status()).state, (await job.status()).attempts) == ("failed", 30)

    await mq.retry_jobs("read")
    await work_for(simulation, mq, 5)
    assert (await job.status()).bookmark == 60


@pytest.mark.parametrize(("resumable", "step", "state"), [(True, 1, "done"), (True, 0, "failed"), (False, 1, "failed")])
@on_one_broker
async def test_the_time_limit_counts_from_the_last_progress(simulation: Simulation, resumable, step, state) -> None:
    mq = simulation.client()

    @mq.task(name="read", resumable=resumable, max_attempts=1)
    async def read() -> None:
        for page in range(10):
            await asyncio.sleep(3)
            await logmq.current_job().save_bookmark(page * step)

    job = await read.enqueue()
    await work_for(simulation, mq, 35, time_limit=4, lock_time=3)
    status = await job.status()
    assert (status.state, status.runs) == (state, 1)
    assert ("`resumable`" in (status.error or "")) == (not resumable)


@on_one_broker
async def test_a_job_keeps_its_lock_if_each_step_freezes_its_worker(simulation: Simulation) -> None:
    """As when they hold the GIL. No renewal gets through during a save."""
    mq, own, worker = simulation.client(), simulation.client(), simulation.party("worker")
    outside = copy_context()

    @own.task(name="read", resumable=True, time_limit=8)
    async def read() -> int:
        while await advance() < 6:
            asyncio.get_running_loop().call_later(6, worker.thaw, context=outside)
            worker.freeze()
            await asyncio.sleep(0)
        return logmq.current_job().attempt

    job = await mq.remote_task("read").enqueue()
    with patch.object(LockKeeper, "keep"):
        await worker.start(work_for(simulation, own, 40, lock_time=3))
    assert await job.result(timeout=0) == 1


@pytest.mark.parametrize("resumable", [False, True])
@on_one_broker
async def test_progress_makes_up_for_dead_workers(simulation: Simulation, resumable) -> None:
    async def read() -> None:
        if await advance() < 4:
            await asyncio.sleep(99)

    mq = simulation.client()
    job = await mq.remote_task("read").enqueue()
    await mq.queue("tasks", "tasks.queue.default").configure(max_attempts=2)
    for _ in range(4):
        await work_until_killed(simulation, read, 3, resumable=resumable)
    status = await job.status()
    assert status.state == "done" if resumable else "`resumable`" in status.error


@pytest.mark.parametrize("resumable", [False, True])
@on_one_broker
async def test_a_bookmark_that_is_too_large_fails_the_job_at_once(simulation: Simulation, resumable) -> None:
    mq = simulation.client()

    @mq.task(name="draft", resumable=resumable, backoff=0)
    async def draft() -> None:
        await logmq.current_job().save_bookmark("word " * 900)

    job = await draft.enqueue()
    await work_for(simulation, mq, 3)
    assert ((await job.status()).state, (await job.status()).attempts) == ("failed", 1)


@on_one_broker
async def test_a_handler_can_be_resumable(simulation: Simulation) -> None:
    mq, handled = simulation.client(), []
    topic = mq.topic("documents", int)

    @topic.handler(group="readers", resumable=True, backoff=0)
    async def read(page_count: int) -> None:
        if await advance() < page_count:
            raise OSError("503")
        handled.append(page_count)

    await topic.send(25)
    await work_for(simulation, mq, 5)
    assert handled == [25]


@on_one_broker
async def test_a_worker_on_http_can_be_resumable(simulation: Simulation) -> None:
    mq, path = simulation.client(), "/groups/readers/queues/pages"
    await mq.topic("pages").send(b"")
    for page in range(12):
        (job,) = (await simulation.http("POST", f"{path}/take", {})).json["jobs"]
        save = {"receipt": job["receipt"], "bookmark": page, "resumable": True}
        await simulation.http("POST", f"{path}/bookmark", save)
        await simulation.http("POST", f"{path}/retry", {"receipt": job["receipt"], "delay_ms": 0})
    assert (job["attempt"], job["attempts_max"]) == (12, 20)


# -- for every job that saves ------------------------------------------------------------------------------------------


@on_one_broker
async def test_only_repeated_crashes_make_an_advancing_job_a_suspect(simulation: Simulation, caplog) -> None:
    attempts = []

    async def read() -> None:
        attempts.append(logmq.current_job().attempt)
        if await advance() == 1:
            raise OSError("503")
        await asyncio.sleep(99)

    mq = simulation.client()
    await mq.enqueue_many([mq.remote_task("read").bind()] * 20)
    for _ in range(2):
        await work_until_killed(simulation, read, 5)
    assert (attempts.count(3), caplog.text.count("runs alone")) == (20, 0)

    await work_until_killed(simulation, read, 8)
    assert (attempts.count(4), caplog.text.count("runs alone")) == (1, 1)


@pytest.mark.parametrize(
    ("job_count", "recovers", "is_broken"), [(6, True, False), (40, False, False), (6, False, True)]
)
@on_one_broker
async def test_an_advancing_job_counts_as_healthy(simulation: Simulation, job_count, recovers, is_broken) -> None:
    mq = simulation.client()

    @mq.task(name="read")
    async def read(number: int) -> None:
        job = logmq.current_job()
        await job.save_bookmark(job.attempt if recovers else 1)
        if number < 6 and (job.attempt < 3 or not recovers):
            raise OSError("503")
        await asyncio.sleep(99)

    await mq.enqueue_many([read.bind(number) for number in range(job_count)])
    working = asyncio.create_task(work_for(simulation, mq, 11, concurrency=40))
    await asyncio.sleep(10)
    (queue,) = (await simulation.http("GET", "/queues")).json["queues"]
    assert (bool(queue["failing_tasks"]), bool(queue["broken_tasks"])) == (True, is_broken)
    await working


@pytest.mark.parametrize(("backup_at", "restore_at"), [(0, 3), (2, 5), (2, 3), (2, 8)])
@on_both_engines
async def test_a_run_that_outlives_a_restore_leaves_no_hole(
    simulation: Simulation, monkeypatch, backup_at, restore_at
) -> None:
    """The backup may have no save of the run, or all of them. The run may have nothing left to save."""
    if restore_at == backup_at + 1:  # a simulated disk has no seal, so in the other cases only the lost save shows
        monkeypatch.setattr(LossCheck, "_reason_for_loss", lambda *_: "the directory was restored")
    mq = simulation.client(timeout=300)
    output, done = mq.topic("output", int), asyncio.Event()
    backup = DiskBackup(simulation) if len(simulation.hosts) == 1 else ClusterBackup(simulation)
    incidents = {
        ("saved", backup_at): backup.make,
        ("saved" if restore_at == 8 else "sent", restore_at): backup.restore,
    }

    async def reach(*point) -> None:
        if incident := incidents.pop(point, None):
            await asyncio.sleep(1)
            await incident()

    @mq.task(name="read", max_attempts=1)
    async def read() -> None:
        job = logmq.current_job()
        await reach("saved", 0)
        for page in range(job.bookmark(int, 0) + 1, 9):
            await output.send(page)
            await reach("sent", page)
            await job.save_bookmark(page)
            await reach("saved", page)

    await output.send(0)
    job = await read.enqueue()
    working = asyncio.create_task(simulation.work(mq, stop=done, lock_time=120))
    await job.result(timeout=200)
    done.set()
    await working
    assert [message.value async for message in output.subscribe(start=0, timeout=0)] == list(range(9))
    assert (await job.status()).ended.attempts == 1


@on_one_broker
async def test_a_lost_save_is_noticed_even_if_the_broker_knows_of_no_loss(simulation: Simulation, monkeypatch) -> None:
    mq = simulation.client()
    await mq.topic("pages").send(b"")
    job = await anext(mq.topic("pages").jobs("readers"))
    await job.save_bookmark(1)
    with monkeypatch.context() as losing:
        losing.setattr("logmq.broker.queues.core.runs.Runs.save", lambda *_: None)
        await job.save_bookmark(2)

    with pytest.raises(logmq.LockLost, match="resumes at its stored bookmark"):
        await job.save_bookmark(3)
    found = await mq.queue("readers", "pages").job(job.id)
    assert (found.state, found.attempts, found.bookmark) == ("ready", 0, 1)
    with suppress(logmq.LockLost):
        await job.release()


@pytest.mark.parametrize("is_wrapped", [False, True])
@on_one_broker
async def test_parallel_steps_do_not_go_on_beside_the_next_run(simulation: Simulation, is_wrapped, caplog) -> None:
    mq, paid, cleaned, shared, runs = simulation.client(), [], [], [], count()

    async def keep_pool() -> None:
        await asyncio.sleep(999)

    async def wrapped(step) -> None:
        await step

    @mq.task(name="read")
    async def read() -> None:
        job, slots, run = logmq.current_job(), asyncio.Semaphore(4), next(runs)
        done = job.bookmark(list[int], [])
        shared.append(asyncio.create_task(keep_pool()))

        async def step(page: int) -> None:
            async with slots:
                try:
                    paid.append(run)
                    await asyncio.sleep(0.2 + page / 1000)
                    done.append(page)
                    await job.save_bookmark(done)
                finally:
                    cleaned.append(run)

        steps = [step(page) for page in range(120) if page not in done]
        await asyncio.gather(*(map(wrapped, steps) if is_wrapped else steps))

    job = await read.enqueue()
    await work_for(simulation, mq, 1, grace_period=25)
    assert cleaned == paid
    await work_for(simulation, mq, 15)

    assert (await job.status()).state == "done"
    assert paid == sorted(paid) and len(paid) <= 124
    assert all(task.cancel() for task in shared)
    assert "keep_pool" in caplog.text and ("<locals>.wrapped" in caplog.text) == is_wrapped


@pytest.mark.parametrize(("is_shielded", "expected"), [(False, [2]), (True, [2, 4])])
@on_one_broker
async def test_a_save_cancels_no_shielded_step(simulation: Simulation, is_shielded, expected) -> None:
    mq, finished = simulation.client(), []

    async def step(seconds: int) -> None:
        await asyncio.sleep(seconds)
        finished.append(seconds)
        await logmq.current_job().save_bookmark(finished)

    @mq.task(name="pay")
    async def pay() -> None:
        await asyncio.gather(step(2), asyncio.shield(step(4)) if is_shielded else step(4))

    job = await pay.enqueue()
    await work_for(simulation, mq, 1, grace_period=25)
    assert (await job.status()).bookmark == expected


@pytest.mark.parametrize("has_steps", [False, True])
@on_one_broker
async def test_a_stopped_job_does_not_wait_for_a_pool_if_all_tasks_are_wrapped(
    simulation: Simulation, has_steps
) -> None:
    """As by Sentry's integration for asyncio."""
    mq, shared = simulation.client(), []
    factory = asyncio.get_running_loop().get_task_factory()

    def new_task(loop, coroutine, **options):
        @wraps(coroutine)
        async def traced():
            return await coroutine

        task = factory(loop, traced(), **options)
        task.add_done_callback(lambda _: coroutine.close())
        return task

    @mq.task(name="read")
    async def read() -> None:
        shared.append(asyncio.create_task(asyncio.sleep(999)))
        await asyncio.sleep(2)
        await (asyncio.gather(advance(), advance()) if has_steps else advance())

    await read.enqueue()
    began_s = simulation.now_s
    asyncio.get_running_loop().set_task_factory(new_task)
    await work_for(simulation, mq, 1, grace_period=25)
    assert shared[0].cancel()
    assert simulation.now_s - began_s < 5


@on_one_broker
async def test_a_job_that_catches_the_error_for_a_large_bookmark_keeps_its_attempts(simulation: Simulation) -> None:
    mq = simulation.client()

    @mq.task(name="draft", resumable=True, max_attempts=3, backoff=0)
    async def draft() -> None:
        with suppress(logmq.MessageTooLarge):
            await logmq.current_job().save_bookmark("word " * 900)
        raise OSError("503")

    job = await draft.enqueue()
    await work_for(simulation, mq, 3)
    assert (await job.status()).attempts == 3


@on_one_broker
async def test_a_later_save_does_not_make_a_final_error_retriable(simulation: Simulation) -> None:
    mq = simulation.client()

    @mq.task(name="draft", resumable=True, max_attempts=3, backoff=0)
    async def draft() -> None:
        job = logmq.current_job()
        try:
            async with asyncio.TaskGroup() as steps:
                steps.create_task(job.save_bookmark("word " * 900))
        finally:
            await job.save_bookmark("")

    job = await draft.enqueue()
    await work_for(simulation, mq, 3)
    assert ((await job.status()).state, (await job.status()).attempts) == ("failed", 1)
