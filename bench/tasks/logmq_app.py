"""LogMQ with a plain function, for threads and processes."""

from contextlib import nullcontext

import logmq
from bench.tasks import work

mq = logmq.Client(work.address())
echo = mq.task(name="echo")(work.echo)
connected = nullcontext


async def enqueue(numbers: range) -> None:
    mq.enqueue_many(echo.bind(number) for number in numbers)


async def call(number: int) -> int:
    return echo.enqueue(number).result(work.PATIENCE_S)
