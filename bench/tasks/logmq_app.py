"""LogMQ with a plain function, for threads and processes."""

from contextlib import nullcontext
from typing import Any

import logmq
from bench.tasks import orders, work

mq = logmq.Client(work.address())
echo = mq.task(name="echo")(work.echo)
connected = nullcontext


async def enqueue(numbers: range) -> None:
    mq.enqueue_many(echo.bind(number) for number in numbers)


async def call(number: int) -> int:
    return echo.enqueue(number).result(work.PATIENCE_S)


bill = mq.task(name="bill")(orders.bill)


async def place(order: orders.Order) -> Any:
    return bill.enqueue(order)


async def invoice_of(job: Any) -> orders.Invoice:
    return job.result(work.PATIENCE_S)
