"""Finds the highest rate at which 99 % of the messages reach their handlers in time.

Each message is due at a fixed time, which it carries, so a producer that is held up counts as latency too. The producer
sends all messages that are due in one call. The consumers share a second process.
"""

from __future__ import annotations

import asyncio
import math
import multiprocessing
import struct
import time
from collections.abc import Awaitable, Callable
from copy import copy
from functools import partial
from multiprocessing.connection import Connection
from typing import TYPE_CHECKING, NamedTuple

import uvloop

if TYPE_CHECKING:
    from bench.steady.clients import Client

LATENCY_MAX_S = 0.02
_MESSAGE = struct.Struct("d92x")
_CALL_COUNT_MAX = 2000
_RATE_MIN = 5
_PRECISION = 1.15
_ARRIVAL_MAX_S = 120


class Latency(NamedTuple):
    median_s: float
    p99_s: float


async def highest_rate(client: Client, kind: str, group_count: int, step_s: float) -> float:
    """Messages per second, each of which goes to every group. `kind` names the client's method for a consumer."""
    ours, theirs = multiprocessing.Pipe()
    arguments = (copy(client), kind, group_count, theirs)
    consumers = multiprocessing.get_context("spawn").Process(target=_run_consumers, args=arguments)
    await client.open()
    await client.create()
    consumers.start()
    theirs.close()
    try:
        measure = partial(_measure, client, ours, step_s)
        first_rate = 2000 / group_count
        await measure(1)  # until all groups have joined
        await measure(first_rate)  # a warm-up
        return await search(measure, first_rate)
    finally:
        consumers.kill()
        consumers.join()
        await client.close()


async def search(measure: Callable[[float], Awaitable[Latency]], rate: float) -> float:
    """The highest rate that passed, or 0. It changes the rate by a factor of three, and then bisects."""
    passed = 0.0
    failed = math.inf
    while failed > passed * _PRECISION and rate >= _RATE_MIN:
        latency = await measure(rate)
        if latency.median_s < LATENCY_MAX_S <= latency.p99_s:  # one stall of the disk should not decide
            latency = await measure(rate)
        if latency.p99_s < LATENCY_MAX_S:
            passed = rate
        else:
            failed = rate

        if failed == math.inf:
            rate *= 3
        elif not passed:
            rate /= 3
        else:
            rate = math.sqrt(passed * failed)
    return passed


async def _measure(client: Client, consumers: Connection, step_s: float, rate: float) -> Latency:
    began_s = time.monotonic()
    sent_count = 0
    while (elapsed_s := time.monotonic() - began_s) < step_s:
        due = range(sent_count, min(int(elapsed_s * rate) + 1, sent_count + _CALL_COUNT_MAX))
        if due:
            await client.send([_MESSAGE.pack(began_s + number / rate) for number in due])
            sent_count = due.stop
        else:
            time.sleep(sent_count / rate - elapsed_s)  # noqa: ASYNC251 - the loop's timers are too coarse

    consumers.send(sent_count)
    if not consumers.poll(_ARRIVAL_MAX_S):
        raise TimeoutError("not every group has received every message")
    return consumers.recv()


def _run_consumers(client: Client, kind: str, group_count: int, producer: Connection) -> None:
    latencies: list[float] = []

    def handle(value: bytes) -> None:
        latencies.append(time.monotonic() - _MESSAGE.unpack(value)[0])

    async def report() -> None:
        while True:
            count = group_count * await asyncio.to_thread(producer.recv)
            while len(latencies) < count:  # noqa: ASYNC110 - some handlers run on threads
                await asyncio.sleep(0.02)
            latencies.sort()
            latency = Latency(latencies[count // 2], latencies[count * 99 // 100])
            latencies.clear()
            producer.send(latency)

    async def main() -> None:
        await client.open()
        consume = getattr(client, kind)
        await asyncio.gather(report(), *[consume(f"{client.topic}-{number}", handle) for number in range(group_count)])

    uvloop.run(main())
