"""A good client never waits for one that misbehaves, or for the timeout that ends it.

Computing takes no virtual time, so `tests/integration/serving/test_misbehaving.py` limits the broker's processor time.
"""

import asyncio
import re
import struct
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager

import pytest
from tests.simulation.product.brokers import PORT
from tests.simulation.product.simulation import Simulation, on_one_broker
from tests.simulation.product.unread import keep_responses
from tests.support.raw_requests import METADATA, OPENINGS, SLOWLY, get

ANSWER_S = 0.1
"""Enough for the simulated latencies of one request."""
SLOW_READER_S = 2

Connection = tuple[asyncio.StreamReader, asyncio.StreamWriter]


@asynccontextmanager
async def connected(simulation: Simulation) -> AsyncIterator[Connection]:
    reader, writer = await asyncio.open_connection(simulation.hosts[0].name, PORT)
    try:
        yield reader, writer
    finally:
        writer.close()


async def ask_as_text(reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
    writer.write(b"PRODUCE good message\n")
    assert (await reader.readline()).startswith(b"OK ")


async def ask_over_http(reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
    writer.write(get(b"/topics/large"))
    head = await reader.readuntil(b"\r\n\r\n")
    assert head.startswith(b"HTTP/1.1 200")
    await reader.readexactly(int(re.search(rb"(?i)content-length: (\d+)", head)[1]))


async def ask_as_kafka(reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
    writer.write(METADATA)
    (size,) = struct.unpack(">i", await reader.readexactly(4))
    assert struct.unpack_from(">i", await reader.readexactly(size)) == (7,)


@asynccontextmanager
async def bystanders(simulation: Simulation) -> AsyncIterator[None]:
    """A good client of each protocol makes one request after another, before, during and after the block."""
    await simulation.client().topic("large").send_many([b"x" * 10_000] * 20)
    is_over = False

    async def keep_asking(ask) -> None:
        async with connected(simulation) as (reader, writer):
            while not is_over:
                async with asyncio.timeout(ANSWER_S):
                    await ask(reader, writer)
                await asyncio.sleep(ANSWER_S)

    async with asyncio.TaskGroup() as group:
        for ask in (ask_as_text, ask_over_http, ask_as_kafka):
            group.create_task(keep_asking(ask))
        await asyncio.sleep(2 * ANSWER_S)
        yield
        await asyncio.sleep(2 * ANSWER_S)
        is_over = True


@pytest.mark.parametrize("opening", OPENINGS.values(), ids=OPENINGS)
@on_one_broker(slow_reader_timeout_ms=1000 * SLOW_READER_S)
async def test_clients_that_never_read(simulation: Simulation, opening: bytes) -> None:
    """They are dropped after `slow_reader_timeout_ms`."""

    async def never_read() -> None:
        async with connected(simulation) as (reader, writer):
            keep_responses(writer.transport.peer)
            began_s = simulation.now_s
            writer.write(opening * 50)
            await reader.read()
            assert SLOW_READER_S <= simulation.now_s - began_s < SLOW_READER_S + 2 * ANSWER_S

    async with bystanders(simulation):
        await asyncio.gather(*[never_read() for _ in range(20)])


@pytest.mark.parametrize("opening", OPENINGS.values(), ids=OPENINGS)
@on_one_broker
async def test_clients_that_break_off(simulation: Simulation, opening: bytes) -> None:
    """After any part of a request, or before they have read the response."""
    async with bystanders(simulation):
        for size in range(len(opening) + 1):
            async with connected(simulation) as (_, writer):
                writer.write(opening[:size])
                await asyncio.sleep(simulation.random.uniform(0, 0.02))


@on_one_broker
async def test_a_storm_of_connections(simulation: Simulation) -> None:
    """Some send a request, some send nothing, and some too little to tell their protocol."""
    openings = [b"", b"P", b"PING\n", METADATA, get(b"/healthz"), b"\x16\x03\x01"]

    async def visit(opening: bytes) -> None:
        async with connected(simulation) as (_, writer):
            writer.write(opening)
            await asyncio.sleep(simulation.random.uniform(0, 1))

    async with bystanders(simulation):
        await asyncio.gather(*map(visit, openings * 50))


@pytest.mark.parametrize(("request_", "answer"), SLOWLY.values(), ids=SLOWLY)
@on_one_broker
async def test_clients_that_send_byte_by_byte(simulation: Simulation, request_: bytes, answer: bytes) -> None:
    """Each is answered as soon as its request is whole."""

    async def dribble() -> None:
        async with connected(simulation) as (reader, writer):
            for byte in request_:
                await asyncio.sleep(0.05)
                writer.write(bytes([byte]))
            async with asyncio.timeout(ANSWER_S):
                assert await reader.readexactly(len(answer)) == answer

    async with bystanders(simulation):
        await asyncio.gather(*[dribble() for _ in range(20)])
