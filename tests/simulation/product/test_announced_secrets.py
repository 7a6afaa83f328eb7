"""Every broker masks the secret parameters that a worker has once announced."""

import asyncio

from pydantic import SecretStr
from tests.simulation.product.simulation import on_both_engines, on_one_broker


@on_both_engines
async def test_an_announcement_outlasts_its_worker_and_a_crash_and_covers_other_queues(simulation):
    mq = simulation.client()

    @mq.task(name="connect")
    async def connect(user: str, password: SecretStr) -> None: ...

    working = asyncio.create_task(simulation.work(mq))
    await asyncio.sleep(2)
    working.cancel()
    await asyncio.wait([working])
    await simulation.stop_all_brokers(1, "cut_power")

    job = await mq.remote_task("connect").using(queue="other").enqueue("ada", "hunter2")
    await asyncio.sleep(2)
    for _ in range(6):  # each request goes to any broker
        for target in ("/jobs?group=tasks", f"/groups/tasks/jobs/{job.uuid}"):
            shown = str((await simulation.http("GET", target)).json)
            assert "ada" in shown and "hunter2" not in shown


@on_one_broker
async def test_what_a_task_with_secrets_does_not_declare_is_masked(simulation):
    mq = simulation.client()

    @mq.task(name="connect")
    async def connect(user: str, *, password: SecretStr) -> None: ...

    @mq.task(name="greet")
    async def greet(user: str) -> None: ...

    working = asyncio.create_task(simulation.work(mq))
    await asyncio.sleep(2)
    working.cancel()
    await asyncio.wait([working])

    await mq.remote_task("connect").enqueue(user="ada", pasword="hunter2")
    await mq.remote_task("connect").enqueue("bob", "hunter2")
    await mq.remote_task("greet").enqueue(usr="eve")
    await asyncio.sleep(2)
    shown = str((await simulation.http("GET", "/jobs?group=tasks")).json)
    assert [word in shown for word in ("ada", "bob", "eve", "pasword", "hunter2")] == [True, True, True, True, False]
