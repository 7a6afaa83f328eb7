"""Limits on what one client may use: memory while it sends or does not read, and time."""

import asyncio
import tracemalloc

import pytest
from msgspec.structs import replace
from tests.unit.protocols.text_broker import add_topic, put, settle, start_broker
from tests.unit.protocols.text_session import CONFIG, Session, connect

from logmq.errors import Unavailable
from logmq.model import TopicPartition

T0 = TopicPartition("t", 0)
LINE = b"PRODUCE t " + b"x" * 89 + b"\n"


async def _produce_until_paused(session: Session, chunk: bytes, most: int) -> int:
    """Send chunks as long as the connection reads; returns how many."""
    for count in range(most):
        if not session.transport.reading:
            return count
        session.connection.data_received(chunk)
        await asyncio.sleep(0)
    return most


async def test_a_producer_faster_than_the_disk_is_not_read() -> None:
    """Lines that wait for the disk are bounded; reading resumes when they are committed, and nothing is lost."""
    session = await connect(config=replace(CONFIG, connection_queue_size_bytes=100_000))
    await session.say(b"CREATE t\n")
    session.broker.store.held = True
    sent = await _produce_until_paused(session, LINE * 100, 1000)
    assert 10 <= sent <= 12
    await session.broker.store.commit(5)
    await settle()
    assert session.transport.reading
    sent += await _produce_until_paused(session, LINE * 100, 1000)
    answers = b""
    while await session.broker.store.commit():
        answers += await session.hear()
    assert answers.count(b"OK ") == sent * 100
    assert session.transport.reading


async def test_nothing_is_appended_under_backpressure() -> None:
    """While the broker has no room, nothing is appended and nothing is read; afterwards both resume."""
    session = await connect()
    await session.say(b"CREATE t\n")
    session.broker.store.full = asyncio.get_running_loop().create_future()
    assert await session.say(LINE) == b""
    sent = await _produce_until_paused(session, LINE, 1000)
    assert sent <= 2 and not session.broker.store.calls
    session.broker.store.full.set_result(None)
    assert (await session.hear()).count(b"OK ") == sent + 1
    assert session.transport.reading


async def test_an_unfinished_line_while_blocked_is_bounded() -> None:
    """While requests are blocked, bytes without a newline are not read either."""
    session = await connect()
    session.broker.store.creating = asyncio.Event()
    session.connection.data_received(b"CREATE t\n")
    sent = await _produce_until_paused(session, b"x" * 65536, 1000)
    assert sent <= 1
    session.broker.store.creating.set()
    await settle()
    assert session.transport.reading


@pytest.mark.parametrize(
    ("line", "most"),
    [
        (b"CONSUME t 0\n" * 50, 200_000),
        (b"CONSUME t 0 1000000\n", 400_000),
        (b"PING\n" * 5000, 140_000),
        (b"WHAT\n" * 5000, 140_000),
        (b"FOLLOW t 0\n", 400_000),
    ],
)
async def test_a_client_that_does_not_read(line: bytes, most: int) -> None:
    """Answers stop when there is no room for more, whatever the request, and resume when the client reads."""
    session = await connect()
    await add_topic(session.broker, "t")
    await put(session.broker, T0, *[b"x" * 50_000] * 100)
    session.transport.room = 65536
    answer = await session.say(line * 100)
    for _ in range(400):
        session.connection.data_received(line) if session.transport.reading else None
        answer += await session.hear()
    assert 65536 < len(answer) < most
    session.transport.read()
    assert sum([len(await session.hear()) for _ in range(10)]) > 65536


@pytest.mark.parametrize(
    "line",
    [b"PING\n", b"WHAT\n", b"\n", b"DESCRIBE wide\n", b"CONSUME t 0\nCONSUME wide 0\n", b"PRODUCE t/9 x\nPING\n"],
)
async def test_a_busy_client_does_not_starve_others(line: bytes) -> None:
    """A chunk full of commands is answered in parts, with other clients in between; no command is skipped."""
    broker = await start_broker()
    await add_topic(broker, "t")
    await add_topic(broker, "wide", count=100)
    busy, other = Session(broker), Session(broker)
    answer = await other.say(line)
    count = min(60_000 // len(line), 1_000_000 // max(len(answer), 1))
    chunk = line * count + b"COMMITTED g t\n"
    busy.connection.data_received(chunk)
    assert len(busy.transport.written) < 400_000
    before = busy.transport.written.count(b"\n")
    assert before < 20_000
    assert await other.say(b"PING\n") == b"PONG\n"
    for _ in range(1000):
        await settle()
        if busy.transport.written.endswith(b"NONE\n"):
            break
    else:
        pytest.fail("the last line was not answered")
    assert busy.transport.written == answer * count + b"NONE\n"
    if line.strip():
        assert busy.transport.written.count(b"\n") > before
    assert busy.transport.reading


async def test_a_client_that_never_reads_is_dropped() -> None:
    """A client that leaves its answers unread for too long is dropped; one that reads occasionally is not."""
    session = await connect()
    session.transport.room = 1000
    await session.say(b"HELP\n" * 10)
    for _ in range(5):
        session.time.advance(50)
        session.transport.read()
        await session.say(b"HELP\n" * 10)
        assert session.transport.paused_writing
    session.time.advance(59)
    assert not session.transport.aborted
    session.time.advance(7)
    assert session.transport.aborted
    await settle()
    assert session.lost and session.time.timer_count == 0


async def test_last_answers_unread() -> None:
    """A client that closes its side and never reads its last answers is dropped, too."""
    session = await connect()
    session.transport.room = 10_000_000
    session.connection.data_received(b"HELP\n")
    session.connection.eof_received()
    await settle()
    assert session.transport.closed and not session.lost
    session.time.advance(66)
    assert session.transport.aborted


async def test_an_idle_connection_is_closed() -> None:
    """A client that sends nothing for ten minutes gets an error and is disconnected; an active one is not."""
    session = await connect()
    for _ in range(4):
        session.time.advance(500)
        assert await session.say(b"PING\n") == b"PONG\n"
    session.time.advance(606)
    assert (await session.hear()).startswith(b"ERR IDLE the connection was idle for 600 seconds")
    assert session.transport.closed


async def test_the_idle_timeout_can_be_disabled() -> None:
    """An idle timeout of 0 means none."""
    session = await connect(config=replace(CONFIG, idle_timeout_ms=0))
    session.time.advance(100_000)
    assert await session.say(b"PING\n") == b"PONG\n"


async def test_a_busy_connection_is_not_idle() -> None:
    """A client is not idle during a FOLLOW, or while the broker processes its requests."""
    session = await connect()
    await session.say(b"CREATE t\nFOLLOW t 0\n")
    session.time.advance(10_000)
    await put(session.broker, T0, b"one")
    assert await session.hear() == b"OK\nMESSAGE 0 3 one\n"[3:]
    session = await connect()
    await session.say(b"CREATE t\n")
    session.broker.store.held = True
    await session.say(b"PRODUCE t a\n")
    session.time.advance(10_000)
    await session.broker.store.commit()
    assert await session.hear() == b"OK 0\n"


@pytest.mark.parametrize("begun", [b"WRITE t 10\n", b"WRITE t 10\n12345", b"PRODUCE t " + b"x" * 5000])
async def test_an_unfinished_request_times_out(begun: bytes) -> None:
    """The rest of a WRITE or of a long line has 30 seconds to arrive; then the client is disconnected with an error."""
    session = await connect()
    await session.say(begun)
    session.time.advance(25)
    assert await session.hear() == b""
    session.time.advance(20)
    assert (await session.hear()).startswith(b"ERR TIMEOUT the rest of the request did not arrive within 30 seconds")
    assert session.transport.closed and all(topic.internal for topic in session.broker.topics)


async def test_a_trickling_request_times_out() -> None:
    """Sending the rest byte by byte does not extend the time; sending much does."""
    session = await connect()
    await session.say(b"WRITE t 1000000\n")
    for _ in range(40):
        session.connection.data_received(b"x")
        session.time.advance(1)
    assert session.transport.closed
    session = await connect()
    await session.say(b"WRITE t 1000000\n")
    for _ in range(40):
        session.connection.data_received(b"x" * 24_000)
        session.time.advance(1)
    assert await session.say(b"x" * 40_000 + b"\n") == b"OK 0\n"


async def test_consecutive_messages_do_not_time_out() -> None:
    """Each message has its own deadline, even if there is always an unfinished one."""
    session = await connect()
    await session.say(b"CREATE t\n")
    body = b"x" * 10_000 + b"\n"
    session.connection.data_received(b"WRITE t 10000\n")
    for _ in range(60):
        session.connection.data_received(body + b"WRITE t 10000\n")
        session.time.advance(5)
    assert (await session.hear()).count(b"OK ") == 60


async def test_slow_typing_does_not_time_out() -> None:
    """A short unfinished line has no deadline, since someone may be typing."""
    session = await connect()
    await session.say(b"PI")
    session.time.advance(300)
    assert await session.say(b"NG\n") == b"PONG\n"


async def test_waiting_for_the_broker_does_not_time_out() -> None:
    """The deadline starts again for a client that could not send the rest because the broker was not reading."""
    session = await connect()
    session.broker.store.creating = asyncio.Event()
    session.connection.data_received(b"PRODUCE t a\nWRITE t 5\nab")
    session.connection.data_received(b"c")
    await settle()
    assert not session.transport.reading
    session.time.advance(1000)
    session.broker.store.creating.set()
    assert await session.hear() == b"OK 0\n"
    assert await session.say(b"de\n") == b"OK 5\n"
    session.transport.room = 100
    await session.say(b"HELP\nWRITE t 5\nab")
    await session.say(b"c")
    assert not session.transport.reading
    session.time.advance(50)
    session.transport.read()
    session.time.advance(6)
    assert await session.say(b"de\n") == b"OK 14\n"


async def test_the_connection_survives_an_unavailable_error() -> None:
    """After an append of unknown outcome the connection goes on answering; the server decides when to stop."""
    session = await connect()
    await session.say(b"CREATE t\n")
    session.broker.store.append_error = Unavailable("the disk failed; the broker is stopping")
    assert await session.say(LINE) == b"ERR UNAVAILABLE the disk failed; the broker is stopping\n"
    assert await session.say(b"PING\n") == b"PONG\n"


async def test_a_silent_client_holds_no_messages() -> None:
    """A connection releases its decoded messages when the client is idle."""
    session = await connect()
    await add_topic(session.broker, "t")
    await put(session.broker, T0, b"one", b"two")
    await session.say(b"CONSUME t 0\n")
    await session.say(b"CONSUME t 7\n")
    assert session.broker.store.reads == 1
    session.time.advance(11)
    assert await session.say(b"CONSUME t 7\n") == b"MESSAGE 7 3 two\n"
    assert session.broker.store.reads == 2


async def test_a_waiting_follower_holds_no_messages() -> None:
    """While it waits for new ones, nothing is kept of those that it has received."""
    session = await connect()
    await add_topic(session.broker, "t")
    await put(session.broker, T0, bytes(1 << 20))
    tracemalloc.start()
    await session.say(b"FOLLOW t 0\n")
    session.transport.written = bytearray()
    kept = tracemalloc.get_traced_memory()[0]
    tracemalloc.stop()
    assert kept < 1 << 19, kept


async def test_each_connection_has_one_timer() -> None:
    """A connection has one timer, however many requests it gets."""
    session = await connect()
    for _ in range(20):
        await session.say(b"PRODUCE t a\nCONSUME t 0\nWRITE t 1\nx\nPING\n")
    assert session.time.timer_count == 1


async def test_a_short_timeout_is_checked_often() -> None:
    """It is noticed at most a quarter late."""
    session = await connect(config=replace(CONFIG, write_body_timeout_ms=2000))
    await session.say(b"WRITE t 10\n")
    session.time.advance(2.5)
    assert (await session.hear()).startswith(b"ERR TIMEOUT the rest of the request did not arrive within 2 seconds")


async def test_small_messages_are_sent_in_parts() -> None:
    """A read can hold 50,000 messages; other clients have their turn after a few thousand."""
    broker = await start_broker()
    await add_topic(broker, "t")
    await put(broker, T0, *[b""] * 50_000)
    busy, other = Session(broker), Session(broker)
    busy.connection.data_received(b"CONSUME t 0 50000\n")
    assert 0 < busy.transport.written.count(b"\n") < 10_000
    assert await other.say(b"PING\n") == b"PONG\n"
    for _ in range(100):
        await settle()
    lines = bytes(busy.transport.written).splitlines()
    assert len(lines) == 50_001 and lines[-2:] == [b"MESSAGE 199996 0 ", b"END 200000"]
