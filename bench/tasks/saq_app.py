"""SAQ on Redis, with uvloop."""

import asyncio
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from typing import Any

import uvloop
from saq import Queue

from bench.tasks import orders, work

_POLL_S = 0.001
"""How often a caller asks for its result. The default is 0.5."""


async def echo(context: object, *, number: int) -> int:
    return work.echo(number)


async def bill(context: object, *, order: str) -> str:
    return orders.bill_json(order)


asyncio.set_event_loop_policy(uvloop.EventLoopPolicy())
queue = Queue.from_url(f"redis://{work.address()}")
settings = {"queue": queue, "functions": [echo, bill], "concurrency": 50}


@asynccontextmanager
async def connected() -> AsyncIterator[None]:
    await queue.connect()
    yield
    await queue.disconnect()


async def enqueue(numbers: range) -> None:
    await asyncio.gather(*(queue.enqueue("echo", number=number) for number in numbers))


async def call(number: int) -> int:
    return await queue.apply("echo", work.PATIENCE_S, _POLL_S, number=number)


async def place(order: orders.Order) -> Any:
    return await queue.enqueue("bill", order=order.model_dump_json())


async def invoice_of(job: Any) -> orders.Invoice:
    while not job.completed:
        await asyncio.sleep(_POLL_S)
        await job.refresh()
    return orders.Invoice.model_validate_json(job.result)
