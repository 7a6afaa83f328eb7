"""streaQ on Redis, with uvloop."""

import logging
from typing import Any

from streaq import Worker

from bench.tasks import orders, work

logging.disable(logging.INFO)  # its command has no option to stop logging each task
worker = Worker(f"redis://{work.address()}", concurrency=50, anyio_kwargs={"use_uvloop": True})
echo = worker.task(name="echo")(work.async_echo)


def connected() -> Worker:
    return worker


async def enqueue(numbers: range) -> None:
    await worker.enqueue_many([echo.enqueue(number) for number in numbers])


async def call(number: int) -> int:
    task = await echo.enqueue(number)
    result = await task.result(work.PATIENCE_S)
    return result.result


bill = worker.task(name="bill")(orders.async_bill_json)


async def place(order: orders.Order) -> Any:
    return await bill.enqueue(order.model_dump_json())


async def invoice_of(job: Any) -> orders.Invoice:
    result = await job.result(work.PATIENCE_S)
    return orders.Invoice.model_validate_json(result.result)
