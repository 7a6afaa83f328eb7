"""With the users' defaults, one unfinished job does not keep what follows it on disk."""

import asyncio

from tests.simulation.product.simulation import Simulation, on_one_broker

DAY_S = 86_400


def is_on_disk(simulation: Simulation, data: bytes) -> bool:
    disk = simulation.hosts[0].disk
    return any(data in disk.content(name) for name in disk.sizes())


async def pass_days(simulation: Simulation, count: int) -> None:
    for _ in range(count):
        simulation.skip(DAY_S)
        await asyncio.sleep(3)


@on_one_broker
async def test_a_reminder_does_not_keep_the_arguments_of_later_jobs(simulation: Simulation) -> None:
    mq = simulation.client()

    @mq.task(name="mail")
    async def mail(text: str) -> int:
        return len(text)

    working = asyncio.create_task(simulation.work(mq))
    reminder = await mail.using(delay=30 * DAY_S).enqueue("reminder")
    assert await (await mail.enqueue("password")).result() == 8
    assert is_on_disk(simulation, b"password")

    await pass_days(simulation, 5)
    await simulation.pass_minutes(2)
    assert not is_on_disk(simulation, b"password")
    assert (await reminder.status()).state == "delayed"

    await simulation.stop_all_brokers(25 * DAY_S, "cut_power")
    assert await reminder.result() == 8
    await pass_days(simulation, 5)
    await simulation.pass_minutes(2)
    assert not is_on_disk(simulation, b"reminder")
    working.cancel()
