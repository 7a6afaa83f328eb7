"""Dramatiq on Redis."""

from contextlib import nullcontext
from typing import Any

import dramatiq
from dramatiq.brokers.redis import RedisBroker
from dramatiq.results import Results
from dramatiq.results.backends import RedisBackend

from bench.tasks import orders, work

broker = RedisBroker(url=f"redis://{work.address()}")
broker.add_middleware(Results(backend=RedisBackend(url=f"redis://{work.address()}?socket_timeout={work.PATIENCE_S}")))
dramatiq.set_broker(broker)
echo = dramatiq.actor(work.echo, store_results=True)
connected = nullcontext


async def enqueue(numbers: range) -> None:
    for number in numbers:
        echo.send(number)


async def call(number: int) -> int:
    return echo.send(number).get_result(block=True, timeout=1000 * work.PATIENCE_S)


bill = dramatiq.actor(orders.bill_json, store_results=True)


async def place(order: orders.Order) -> Any:
    return bill.send(order.model_dump_json())


async def invoice_of(job: Any) -> orders.Invoice:
    return orders.Invoice.model_validate_json(job.get_result(block=True, timeout=1000 * work.PATIENCE_S))
