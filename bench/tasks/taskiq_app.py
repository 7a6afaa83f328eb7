"""taskiq on Redis. Its broker for lists is no faster than this one. Its worker uses uvloop if that is installed."""

import asyncio
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from typing import Any

from taskiq_redis import RedisAsyncResultBackend, RedisStreamBroker

from bench.tasks import orders, work

_POLL_S = 0.001
"""How often a caller asks for its result. The default is 0.2."""

url = f"redis://{work.address()}"
broker = RedisStreamBroker(url).with_result_backend(RedisAsyncResultBackend(url))
echo = broker.task("echo")(work.async_echo)


@asynccontextmanager
async def connected() -> AsyncIterator[None]:
    await broker.startup()
    yield
    await broker.shutdown()


async def enqueue(numbers: range) -> None:
    await asyncio.gather(*map(echo.kiq, numbers))


async def call(number: int) -> int:
    task = await echo.kiq(number)
    result = await task.wait_result(_POLL_S, work.PATIENCE_S)
    return result.return_value


bill = broker.task("bill")(orders.async_bill_json)


async def place(order: orders.Order) -> Any:
    return await bill.kiq(order.model_dump_json())


async def invoice_of(job: Any) -> orders.Invoice:
    result = await job.wait_result(_POLL_S, work.PATIENCE_S)
    return orders.Invoice.model_validate_json(result.return_value)
