"""LogMQ with a coroutine function."""

from typing import Any

import logmq
from bench.tasks import orders, work

mq = logmq.AsyncClient(work.address())
echo = mq.task(name="echo")(work.async_echo)


def connected() -> logmq.AsyncClient:
    return mq


async def enqueue(numbers: range) -> None:
    await mq.enqueue_many(echo.bind(number) for number in numbers)


async def call(number: int) -> int:
    job = await echo.aenqueue(number)
    return await job.result(work.PATIENCE_S)


bill = mq.task(name="bill")(orders.async_bill)


async def place(order: orders.Order) -> Any:
    return await bill.aenqueue(order)


async def invoice_of(job: Any) -> orders.Invoice:
    return await job.result(work.PATIENCE_S)
