"""LogMQ with a coroutine function."""

import logmq
from bench.tasks import work

mq = logmq.AsyncClient(work.address())
echo = mq.task(name="echo")(work.async_echo)


def connected() -> logmq.AsyncClient:
    return mq


async def enqueue(numbers: range) -> None:
    await mq.enqueue_many(echo.bind(number) for number in numbers)


async def call(number: int) -> int:
    job = await echo.aenqueue(number)
    return await job.result(work.PATIENCE_S)
