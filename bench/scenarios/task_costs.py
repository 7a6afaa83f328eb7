"""The processor time of single calls: converting an argument, and asking for a job's status."""

import asyncio
import time
from collections.abc import Callable, Mapping
from dataclasses import dataclass
from datetime import datetime
from decimal import Decimal
from functools import partial
from importlib.metadata import version
from statistics import median
from typing import Any

import msgspec
from kombu.utils import json as kombu_json
from pydantic import BaseModel, model_validator

import logmq
from bench.peers.logmq import LogMQServer
from bench.rounds import Rows, Run
from bench.tasks.orders import NOON, Invoice, Order, invoice_for, new_order

_LARGE_COUNT = 1400


@dataclass
class Price:
    sku: str
    price: Decimal
    at: datetime


class CheckedOrder(Order):
    @model_validator(mode="after")
    def has_lines(self) -> CheckedOrder:
        if not self.lines:
            raise ValueError("an order needs a line")
        return self


def arguments(run: Run) -> Rows:
    run.versions.update({name: version(name) for name in ("kombu", "msgspec", "pydantic")})
    order = new_order()
    prices = [Price(line.sku, Decimal("9.50"), NOON) for line in order.lines]
    yield "five dicts", _conversion_costs(list[dict], [line.model_dump() for line in order.lines], 50, run)
    yield "five dataclasses", _conversion_costs(list[Price], prices, 50, run)
    yield "the order", _conversion_costs(Order, order, 50, run)
    yield "the order with 87 kB", _conversion_costs(Order, new_order(_LARGE_COUNT), 1, run)
    checked = CheckedOrder(at=NOON, lines=order.lines)
    yield "the order with a `model_validator`", _conversion_costs(CheckedOrder, checked, 20, run)


def _conversion_costs(kind: Any, value: Any, call_count: int, run: Run) -> dict[str, float]:
    def take(value: Any) -> None: ...

    take.__annotations__["value"] = kind
    plain = (
        partial(value.model_dump, mode="json") if isinstance(value, BaseModel) else partial(msgspec.to_builtins, value)
    )
    with logmq.Client("127.0.0.1:1") as mq:  # it never connects
        task = mq.task(name="take")(take)
        calls = {
            "encode": partial(task.bind, value),
            "Celery's serializer": lambda: kombu_json.dumps(plain()),
            "decode": partial(task._definition.signature.arguments_of, task.bind(value)._call),
        }
        costs_us = _costs_us(calls, call_count, run.count(15))
    return {**costs_us, "ratio": costs_us["encode"] / costs_us["Celery's serializer"]}


def _costs_us(calls: Mapping[str, Callable[[], object]], call_count: int, turn_count: int) -> dict[str, float]:
    """The calls take turns, so that a change in the machine's speed affects all of them."""
    times_s: dict[str, list[float]] = {name: [] for name in calls}
    for _ in range(turn_count):
        for name, call in calls.items():
            began_s = time.thread_time()
            for _ in range(call_count):
                call()
            times_s[name].append(time.thread_time() - began_s)
    return {name: 1e6 * median(some) / call_count for name, some in times_s.items()}


def job_status(run: Run) -> Rows:
    with run.temporary() as directory, LogMQServer(directory) as server:
        yield from asyncio.run(_status_costs(server, run.count(300, 10))).items()


async def _status_costs(server: LogMQServer, call_count: int) -> dict[str, dict[str, float]]:
    async def cost_of(status: Callable[[], Any], *, is_async: bool = False) -> dict[str, float]:
        for count in (20, call_count):  # the first ones warm up
            client_s, broker_s = time.process_time(), server.cpu_s()
            for _ in range(count):
                _ = await status() if is_async else status()
        client_us = 1e6 * (time.process_time() - client_s) / call_count
        broker_us = 1e6 * (server.cpu_s() - broker_s) / call_count
        return {"client": client_us, "broker": broker_us, "both": client_us + broker_us}

    with logmq.Client(str(server.address)) as mq, logmq.Client(str(server.address)) as unconnected:
        bill = mq.task(name="bill")(invoice_for)
        done = bill.enqueue(new_order())
        await asyncio.to_thread(mq.work, timeout=0)
        assert isinstance(done.result(60), Invoice)
        async with logmq.AsyncClient(str(server.address)) as async_mq:
            ready = await async_mq.task(name="bill")(invoice_for).enqueue(new_order())
            awaited_cost = await cost_of(ready.status, is_async=True)
        over_http = unconnected.task(name="bill")(invoice_for)
        return {
            "a ready job": await cost_of(bill.job(ready.id).status),
            "a ready job, awaited": awaited_cost,
            "a ready job, over HTTP": await cost_of(over_http.job(ready.id).status),
            "a job with a result": await cost_of(done.status),
            "the same by its uuid": await cost_of(lambda: bill.job(done.uuid).status()),
            "the same over HTTP": await cost_of(lambda: over_http.job(done.uuid).status()),
        }
