"""The answers to a client whose user has exceeded its quota are delayed."""

import asyncio

from tests.support.clocks import MovedClock
from tests.unit.protocols.text_broker import settle
from tests.unit.protocols.text_session import Session, connect

from logmq.diagnostics.metrics import ThrottleMetrics
from logmq.security.buckets import Bucket

RATE = 10_000
"""High enough for delays of some milliseconds, as a wait is checked that often."""


def limited(session: Session, **rates: int) -> MovedClock:
    """Give the session's user these rates. The clock that is returned has to be moved by hand."""
    clock = MovedClock()
    for name, rate in rates.items():
        setattr(session.connection._session.rates, name, Bucket(rate, clock, ThrottleMetrics()))
    return clock


async def heard(session: Session, size: int) -> bytes:
    """Wait for this many bytes of answers."""
    async with asyncio.timeout(30):
        while len(session.transport.written) < size:  # noqa: ASYNC110 - what it waits for is time
            await asyncio.sleep(0.001)
    return await session.hear()


async def test_a_producer_over_its_quota_is_throttled() -> None:
    """A burst is stored and answered at once; the next messages wait, and the transport is not read."""
    session = await connect()
    clock = limited(session, produce=RATE)
    line = b"PRODUCE t " + b"x" * 10_100 + b"\n"
    assert (await session.say(line)).startswith(b"OK ")
    session.connection.data_received(line)
    await asyncio.sleep(0.05)
    assert await session.hear() == b""
    session.connection.data_received(b"PING\n")
    assert not session.transport.reading
    clock.advance(1)
    assert (await heard(session, 10)).startswith(b"OK ")
    assert session.transport.reading


async def test_single_messages_count_against_the_quota() -> None:
    """Single messages are not gathered with others if their user has a quota."""
    session = await connect()
    limited(session, produce=100)
    for _ in range(20):
        session.connection.data_received(b"PRODUCE t hello\n")
        await settle()
    assert 6 <= bytes(session.transport.written).count(b"OK ") < 20
    session.transport.lose()


async def test_reading_is_limited_to_the_fetch_quota() -> None:
    """A CONSUME of many messages pauses between them."""
    session = await connect()
    for _ in range(4):
        await session.say(b"PRODUCE t " + b"x" * 90_000 + b"\n")
    clock = limited(session, fetch=300_000)
    session.connection.data_received(b"CONSUME t 0 4\n")
    await settle()
    clock.advance(0.001)
    first = len(session.transport.written)
    session.connection.data_received(b"CONSUME t 0 4\n")
    await asyncio.sleep(0.05)
    assert len(session.transport.written) < 2 * 360_000
    clock.advance(10)
    await heard(session, 2 * 360_000)
    assert first > 0


async def test_a_waiting_client_can_leave() -> None:
    """Its task ends soon after the connection is lost, not when the quota allows the next message."""
    session = await connect()
    limited(session, produce=1)
    await session.say(b"PRODUCE t hello\n")
    session.connection.data_received(b"PRODUCE t hello\n")
    await settle()
    session.transport.lose()
    async with asyncio.timeout(5):
        while session.connection._task is not None:  # noqa: ASYNC110 - it looks now and then
            await asyncio.sleep(0.01)
    assert session.lost
