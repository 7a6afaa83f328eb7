"""Measures live traffic in two ways: at a fixed rate, and in a closed loop.

At a fixed rate, each message carries the time at which it was due, so a producer that is held up counts as latency too.
In the closed loop, the producer stays a fixed number of messages ahead of the handlers. All consumers share a second
process.
"""

import asyncio
import itertools
import multiprocessing
import struct
import time
from copy import copy
from ctypes import c_int64
from multiprocessing.connection import Connection
from typing import NamedTuple

import uvloop

from bench.peers.process import ServerProcess, process_cpu_s
from bench.steady.clients import Client

AHEAD_COUNT = 200
"""In the closed loop: the messages that may have been sent and not yet handled."""
_CALL_COUNT_MIN = AHEAD_COUNT // 4
_PAUSE_S = 0.0005
_MESSAGE = struct.Struct("d92s")
_FILLER = b"x" * 92
"""Text, which stays as short in Dramatiq's JSON."""
_ARRIVAL_MAX_S = 60


class Load(NamedTuple):
    kind: str
    """The client's method for a consumer."""
    group_count: int
    rate: int
    """The fixed rate, in messages per second."""


class Figures(NamedTuple):
    """All but the last are those of the fixed rate. Shares are those of one core."""

    median_s: float
    p99_s: float
    broker_share: float
    consumers_share: float
    closed_loop_per_s: float


async def measure(client: Client, server: ServerProcess, load: Load, duration_s: float) -> Figures:
    """Run each kind of traffic for so long, after a warm-up. Every message goes to every group."""
    context = multiprocessing.get_context("forkserver")
    context.set_forkserver_preload([__name__])
    ours, theirs = context.Pipe()
    handled = context.RawValue(c_int64)
    consumers = context.Process(target=_run_consumers, args=(copy(client), load, handled, theirs))

    await client.open()
    await client.create()
    consumers.start()
    theirs.close()
    try:
        producer = _Producer(client, load, handled, ours)
        await producer.send_one()  # it arrives when all groups have joined
        await producer.at_fixed_rate(duration_s * client.warm_up_factor)

        pids = (server.pid, consumers.pid)
        began_s = time.monotonic()
        used_s = [process_cpu_s(pid) for pid in pids]
        latencies_s = await producer.at_fixed_rate(duration_s)
        elapsed_s = time.monotonic() - began_s
        shares = [(process_cpu_s(pid) - before_s) / elapsed_s for pid, before_s in zip(pids, used_s, strict=True)]

        return Figures(*latencies_s, *shares, await producer.in_closed_loop(duration_s))
    finally:
        consumers.kill()
        consumers.join()
        await client.close()


class _Producer:
    """It sleeps without the event loop, whose timers are too coarse."""

    def __init__(self, client: Client, load: Load, handled: c_int64, consumers: Connection) -> None:
        self._client = client
        self._load = load
        self._handled = handled
        self._consumers = consumers

    async def send_one(self) -> None:
        await self._client.send([_MESSAGE.pack(time.monotonic(), _FILLER)])
        self._latencies_s(1)

    async def at_fixed_rate(self, duration_s: float) -> tuple[float, float]:
        """Send the messages that are due in one call. Returns the median and the 99th percentile of the latency."""
        rate = self._load.rate
        began_s = time.monotonic()
        sent_count = 0
        while (elapsed_s := time.monotonic() - began_s) < duration_s:
            due = range(sent_count, int(elapsed_s * rate) + 1)
            if due:
                await self._client.send([_MESSAGE.pack(began_s + number / rate, _FILLER) for number in due])
                sent_count = due.stop
            else:
                time.sleep(max(0.0, sent_count / rate - elapsed_s))  # noqa: ASYNC251
        return self._latencies_s(sent_count)

    async def in_closed_loop(self, duration_s: float) -> float:
        """Returns how many messages per second the groups have handled, on average."""
        first_count = self._handled.value
        began_s = time.monotonic()
        sent_count = 0
        while True:
            elapsed_s = time.monotonic() - began_s
            handled_count = (self._handled.value - first_count) // self._load.group_count
            if elapsed_s >= duration_s:
                return handled_count / elapsed_s

            count = AHEAD_COUNT - (sent_count - handled_count)
            if count >= _CALL_COUNT_MIN:
                await self._client.send([_MESSAGE.pack(time.monotonic(), _FILLER)] * count)
                sent_count += count
            else:
                time.sleep(_PAUSE_S)  # noqa: ASYNC251

    def _latencies_s(self, sent_count: int) -> tuple[float, float]:
        """Wait until every group has handled so many further messages."""
        self._consumers.send(sent_count)
        if not self._consumers.poll(_ARRIVAL_MAX_S):
            raise TimeoutError("not every group has received every message")
        return self._consumers.recv()


def _run_consumers(client: Client, load: Load, handled: c_int64, producer: Connection) -> None:
    latencies_s: list[float] = []
    counter = itertools.count(1)  # unlike `+=`, it is safe for handlers that run on threads

    def handle(value: bytes) -> None:
        latencies_s.append(time.monotonic() - _MESSAGE.unpack(value)[0])
        handled.value = next(counter)

    async def report() -> None:
        while True:
            count = load.group_count * await asyncio.to_thread(producer.recv)
            while len(latencies_s) < count:  # noqa: ASYNC110 - some handlers run on threads
                await asyncio.sleep(0.002)
            latencies_s.sort()
            percentiles_s = latencies_s[count // 2], latencies_s[count * 99 // 100]
            latencies_s.clear()
            producer.send(percentiles_s)

    async def main() -> None:
        await client.open()
        consume = getattr(client, load.kind)
        groups = [consume(f"{client.topic}-{number}", handle) for number in range(load.group_count)]
        await asyncio.gather(report(), *groups)

    uvloop.run(main())
