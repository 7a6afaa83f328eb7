"""Celery on Redis."""

from contextlib import nullcontext
from typing import Any

from celery import Celery

from bench.tasks import orders, work

app = Celery("bench", broker=f"redis://{work.address()}", backend=f"redis://{work.address()}")
echo = app.task(name="echo")(work.echo)
connected = nullcontext


async def enqueue(numbers: range) -> None:
    for number in numbers:
        echo.delay(number)


async def call(number: int) -> int:
    return echo.delay(number).get(work.PATIENCE_S)


bill = app.task(name="bill")(orders.bill_json)


async def place(order: orders.Order) -> Any:
    return bill.delay(order.model_dump_json())


async def invoice_of(job: Any) -> orders.Invoice:
    return orders.Invoice.model_validate_json(job.get(work.PATIENCE_S))
