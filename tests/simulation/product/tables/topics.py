"""A topic that is compacted within seconds, and the means to interrupt a table that loads it."""

import asyncio
from collections.abc import Awaitable, Callable, Iterable
from operator import attrgetter
from typing import Any

import pytest

import logmq
from logmq.api.tables import source

SETTINGS = {"cleanup.policy": "compact", "max.compaction.lag.ms": "1s", "delete.retention.ms": "2s"}
BROKER = {"retention_check_interval_ms": 1000}


async def create(mq: logmq.AsyncClient, partitions: int = 1, **settings: str) -> logmq.AsyncTopic[Any]:
    await mq.create_topic("prices", partitions, SETTINGS | settings)
    return mq.topic("prices", int)


async def put(topic: logmq.AsyncTopic[Any], keys: Iterable[str], value: int | None, **options: Any) -> None:
    """Send in batches of up to a hundred."""
    async with topic.buffered() as buffer:
        for number, key in enumerate(keys, 1):
            await buffer.send(value, key=key, **options)
            if number % 100 == 0:
                await buffer.flush()


def names(*numbers: int) -> list[str]:
    return [f"key-{number}" for number in range(*numbers)]


async def stored(topic: logmq.AsyncTopic[Any]) -> list[tuple[str, Any]]:
    """The keys and values of a plain read, in the order of the keys."""
    messages = sorted([message async for message in topic.read()], key=attrgetter("key"))
    return [(message.key, message.value) for message in messages]


async def until(is_so: Callable[[], Awaitable[bool]], seconds: int = 70) -> None:
    for _ in range(seconds):
        if await is_so():
            return
        await asyncio.sleep(1)
    raise AssertionError(f"not within {seconds} s")


async def until_stored(topic: logmq.AsyncTopic[Any], count: int) -> None:
    """Wait until compaction has left so many messages."""

    async def is_compacted() -> bool:
        return len(await stored(topic)) == count

    await until(is_compacted)


def after_first_fetch(monkeypatch: pytest.MonkeyPatch, interruption: Callable[[], Awaitable[None]]) -> None:
    """Let the next table get one batch, and hold it up while `interruption` runs."""
    fetch = source.Source.fetch
    waiting = [interruption]

    async def interrupted(*arguments: Any) -> Any:
        fetched = await fetch(*arguments)
        if waiting:
            await waiting.pop()()
        return fetched

    monkeypatch.setattr(source, "_FETCH_SIZE", 1)
    monkeypatch.setattr(source.Source, "fetch", interrupted)
