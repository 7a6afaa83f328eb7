"""Conditional appends, a key's history and a table, against NATS JetStream and its key-value store.

Each broker is called through its own asyncio client, by the same code. Values have 100 bytes. In NATS, a key is a
subject. Its logs are filled without waiting for each sync, and it is then restarted with `sync_interval: always`.
"""

import asyncio
import time
from collections.abc import AsyncIterator, Callable
from contextlib import AbstractAsyncContextManager, asynccontextmanager
from functools import cache
from pathlib import Path
from random import Random
from statistics import median
from typing import Any, Protocol

import nats
import uvloop
from nats.aio.client import Client as NatsClient
from nats.js import JetStreamContext
from nats.js.api import AckPolicy, ConsumerConfig

import logmq
from bench.peers.logmq import LogMQ, LogMQServer
from bench.peers.nats import Nats, NatsServer
from bench.peers.process import ServerProcess
from bench.rounds import Rows, Run, column

VALUE = b"v" * 100
WRITER_COUNT = 100
HISTORY_COUNT = 100
"""The number of events of each key."""
TIMEOUT_S = 600
UNANSWERED_MAX = 5_000
"""While NATS is filled, only one message in so many is acknowledged."""
IDLE_SHARE = 0.05


def key_of(number: int) -> str:
    return f"key-{number:07}"


class Events(Protocol):
    """The calls that are measured. `name` is that of a topic, a stream or a bucket."""

    async def create(self, name: str, *, is_table: bool = False) -> None: ...

    async def fill(self, name: str, count: int, key_count: int) -> None:
        """Store `count` events, whose keys take turns."""

    async def append(self, name: str, key: str, last: Any) -> Any:
        """Store an event, and return its place. `last` is ignored."""

    async def append_if(self, name: str, key: str, last: Any) -> Any:
        """As `append`, if the key's newest event is at `last`, which is None for a new key."""

    async def history(self, name: str, key: str) -> list[bytes]: ...

    async def load(self, name: str) -> int:
        """Load a table into memory, and return the number of its keys."""


class LogMQEvents:
    def __init__(self, mq: logmq.AsyncClient) -> None:
        self._mq = mq
        self._topic = cache(mq.topic)

    async def create(self, name: str, *, is_table: bool = False) -> None:
        await self._mq.create_topic(name, settings={"cleanup.policy": "compact" if is_table else "delete"})

    async def fill(self, name: str, count: int, key_count: int) -> None:
        keys = (key_of(number % key_count) for number in range(count))
        await self._topic(name).send_many((VALUE for _ in range(count)), key=lambda _: next(keys))

    async def append(self, name: str, key: str, last: Any) -> Any:
        return await self._topic(name).send(VALUE, key=key)

    async def append_if(self, name: str, key: str, last: Any) -> Any:
        return await self._topic(name).send(VALUE, key=key, if_last=last)

    async def history(self, name: str, key: str) -> list[bytes]:
        return [event.value async for event in self._topic(name).read(key=key)]

    async def load(self, name: str) -> int:
        async with self._topic(name).table() as table:
            return len(table)


class NatsEvents:
    """The subjects of all streams are named as those of a bucket, so that one `fill` serves both."""

    def __init__(self, client: NatsClient) -> None:
        self._client = client
        self._streams = client.jetstream(timeout=TIMEOUT_S)

    async def create(self, name: str, *, is_table: bool = False) -> None:
        if is_table:
            await self._streams.create_key_value(bucket=name)
        else:
            await self._streams.add_stream(name=name, subjects=[subject_of(name, "*")])

    async def fill(self, name: str, count: int, key_count: int) -> None:
        for number in range(count):
            is_acknowledged = (count - 1 - number) % UNANSWERED_MAX == 0
            sender = self._streams if is_acknowledged else self._client
            await sender.publish(subject_of(name, key_of(number % key_count)), VALUE)

    async def append(self, name: str, key: str, last: Any) -> Any:
        return (await self._streams.publish(subject_of(name, key), VALUE)).seq

    async def append_if(self, name: str, key: str, last: Any) -> Any:
        headers = {"Nats-Expected-Last-Subject-Sequence": str(last or 0)}
        return (await self._streams.publish(subject_of(name, key), VALUE, headers=headers)).seq

    async def history(self, name: str, key: str) -> list[bytes]:
        config = ConsumerConfig(ack_policy=AckPolicy.NONE, mem_storage=True)
        subscription = await self._streams.subscribe(subject_of(name, key), stream=name, config=config)
        events = [await subscription.next_msg(TIMEOUT_S)]
        for _ in range(events[0].metadata.num_pending):
            events.append(await subscription.next_msg(TIMEOUT_S))
        await subscription.unsubscribe()
        return [event.data for event in events]

    async def load(self, name: str) -> int:
        bucket = await UnlimitedStreams(self._client, timeout=TIMEOUT_S).key_value(name)
        watcher = await bucket.watchall()
        table = {}
        while (entry := await watcher.updates(TIMEOUT_S)) is not None:
            table[entry.key] = entry.value
        await watcher.stop()
        return len(table)


class UnlimitedStreams(JetStreamContext):
    """A watcher takes no limits for its subscription, and with the default ones it drops keys of a large bucket."""

    async def subscribe(self, *arguments: Any, **options: Any) -> Any:
        return await super().subscribe(*arguments, **options, pending_msgs_limit=1 << 30, pending_bytes_limit=1 << 40)


def subject_of(name: str, key: str) -> str:
    return f"$KV.{name}.{key}"


@asynccontextmanager
async def logmq_events(directory: Path, *, is_filling: bool = False) -> AsyncIterator[tuple[ServerProcess, Events]]:
    with LogMQServer(directory) as server:
        async with logmq.AsyncClient(server.address, timeout=TIMEOUT_S) as mq:
            yield server, LogMQEvents(mq)


@asynccontextmanager
async def nats_events(directory: Path, *, is_filling: bool = False) -> AsyncIterator[tuple[ServerProcess, Events]]:
    with NatsServer(directory, sync_interval="2m" if is_filling else "always") as server:
        async with await nats.connect(f"nats://{server.address}") as client:
            yield server, NatsEvents(client)


type Start = Callable[..., AbstractAsyncContextManager[tuple[ServerProcess, Events]]]
STARTS: dict[str, Start] = {LogMQ.name: logmq_events, Nats.name: nats_events}


async def append_rate(server: ServerProcess, append: Callable, name: str, duration_s: float) -> tuple[float, float]:
    """Appends per second, and the broker's processor time for each. Every key has a writer that awaits each append."""
    keys = [key_of(number) for number in range(WRITER_COUNT)]
    firsts = await asyncio.gather(*[append(name, key, None) for key in keys])

    async def write(key: str, last: Any) -> int:
        count = 0
        while time.perf_counter() < began_s + duration_s:
            last = await append(name, key, last)
            count += 1
        return count

    began_s, cpu_s = time.perf_counter(), server.cpu_s()
    count = sum(await asyncio.gather(*map(write, keys, firsts, strict=False)))
    return count / (time.perf_counter() - began_s), (server.cpu_s() - cpu_s) / count


async def appends(run: Run, start: Start, directory: Path) -> dict[str, float]:
    figures = {}
    async with start(directory) as (server, events):
        for name, append in run.in_turns([("unconditional", events.append), ("conditional", events.append_if)]):
            await events.create(name)
            rate, cpu_s = await append_rate(server, append, name, run.seconds(10))
            figures[f"{name} appends per second"] = rate
            figures[f"{name} append: broker's CPU, µs"] = cpu_s * 1e6

    ratio = figures["conditional appends per second"] / figures["unconditional appends per second"]
    return figures | {"ratio of conditional to unconditional appends": ratio}


async def wait_until_idle(server: ServerProcess) -> None:
    """Wait for what a broker does in the background, such as building an index."""
    while True:
        cpu_s = server.cpu_s()
        await asyncio.sleep(1)
        if server.cpu_s() - cpu_s < IDLE_SHARE:
            return


async def histories(run: Run, start: Start, directory: Path) -> dict[str, float]:
    key_count = run.count(100_000, 10)
    async with start(directory, is_filling=True) as (_, events):
        await events.create("log")
        await events.fill("log", key_count * HISTORY_COUNT, key_count)

    rng = Random(run.round)
    async with start(directory) as (server, events):

        async def read() -> float:
            began_s = time.perf_counter()
            assert await events.history("log", key_of(rng.randrange(key_count))) == [VALUE] * HISTORY_COUNT
            return time.perf_counter() - began_s

        first_s = await read()
        since_start_s = time.monotonic() - server.started_s
        await wait_until_idle(server)
        cpu_s = server.cpu_s()
        warm_s = [await read() for _ in range(run.count(100, 5))]
        cpu_s = server.cpu_s() - cpu_s

    return {
        "100 events among ten million, ms": median(warm_s) * 1000,
        "100 events among ten million: broker's CPU, ms": cpu_s / len(warm_s) * 1000,
        "the first read after a restart, s": first_s,
        "the same with the broker's start, s": since_start_s,
    }


async def tables(run: Run, start: Start, directory: Path) -> dict[str, float]:
    key_count = run.count(1_000_000, 100)
    async with start(directory, is_filling=True) as (_, events):
        await events.create("table", is_table=True)
        await events.fill("table", key_count, key_count)

    async with start(directory) as (server, events):
        await wait_until_idle(server)
        began_s, cpu_s = time.perf_counter(), time.process_time()
        assert await events.load("table") == key_count
        return {
            "loading a million keys, s": time.perf_counter() - began_s,
            "loading a million keys: client's CPU, s": time.process_time() - cpu_s,
        }


def events(run: Run) -> Rows:
    for peer in run.installed(LogMQ(), Nats()):
        for measure in (appends, histories, tables):
            with run.temporary() as directory:
                yield from column(peer.name, uvloop.run(measure(run, STARTS[peer.name], directory)))
