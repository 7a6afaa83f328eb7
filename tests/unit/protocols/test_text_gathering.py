"""Single messages of many clients are gathered, stored together and answered individually."""

import asyncio
from itertools import pairwise

import pytest
from hypothesis import given
from hypothesis import strategies as st
from tests.unit.protocols.text_broker import add_topic, settle, start_broker, stored
from tests.unit.protocols.text_session import Session

from logmq.broker.broker import BrokerCore
from logmq.config import Config
from logmq.errors import Throttled
from logmq.model import Format, TopicPartition
from logmq.protocols.text.gathering import GATHERED_COUNT_MAX, Gatherer
from logmq.runtime.clock import SYSTEM_CLOCK
from logmq.security.access import ALL

T0, U0 = TopicPartition("t", 0), TopicPartition("u", 0)


class Office:
    """Several clients of one broker that share a gatherer, as the server's connections do."""

    def __init__(self, broker: BrokerCore, client_count: int) -> None:
        self.broker = broker
        self.gatherer = Gatherer(self.broker, asyncio.get_running_loop(), SYSTEM_CLOCK)
        self.clients = [Session(self.broker, gatherer=self.gatherer) for _ in range(client_count)]

    def say(self, *chunks: bytes) -> None:
        """Let each client send one chunk, all in one turn of the loop."""
        for client, chunk in zip(self.clients, chunks, strict=False):
            client.connection.data_received(chunk)

    async def hear(self) -> list[bytes]:
        """The answers to each client."""
        return [await client.hear() for client in self.clients]


async def open_office(client_count: int, config: Config | None = None) -> Office:
    """Clients of a broker with the topics `t`, of two partitions, and `u`."""
    broker = await start_broker(config)
    await add_topic(broker, "t", count=2)
    await add_topic(broker, "u")
    return Office(broker, client_count)


async def test_one_turn_makes_one_append_for_each_partition() -> None:
    """Messages of several clients go to the broker in one call, and each client gets the offset of its own."""
    office = await open_office(4)
    office.say(b"PRODUCE t a\n", b"PRODUCE t bb\n", b"PRODUCE u c\n", b"PRODUCE t/1 d\n")
    assert await office.hear() == [b"OK 0\n", b"OK 5\n", b"OK 0\n", b"OK 0\n"]
    assert office.broker.store.calls == [3]
    assert await stored(office.broker, T0) == b"\0\0\0\1a\0\0\0\2bb"


async def test_the_next_turn_is_another_append() -> None:
    """A single message does not wait for others."""
    office = await open_office(1)
    office.say(b"PRODUCE t a\n")
    await office.hear()
    office.say(b"PRODUCE t b\n")
    assert await office.hear() == [b"OK 5\n"]
    assert office.broker.store.calls == [1, 1]


async def test_names_of_the_same_partition() -> None:
    """`t` and `t/0` name the same log, whatever the letter case of the command."""
    office = await open_office(3)
    office.say(b"PRODUCE t a\n", b"Produce t b\r\n", b"produce t/0 \n")
    assert sorted(await office.hear()) == [b"OK 0\n", b"OK 10\n", b"OK 5\n"]
    assert await stored(office.broker, T0) == b"\0\0\0\1a\0\0\0\1b\0\0\0\0"


async def test_gathered_messages_become_one_batch() -> None:
    """The messages become records of one batch with successive offsets."""
    office = await open_office(2)
    await add_topic(office.broker, "b", Format.BATCH)
    office.say(b"PRODUCE b one\n", b"PRODUCE b two\n")
    assert await office.hear() == [b"OK 0\n", b"OK 1\n"]
    assert office.broker.store.calls == [1]


@pytest.mark.parametrize(
    ("line", "code"),
    [
        (b"PRODUCE small 12345678901\n", b"MESSAGE_TOO_LARGE"),
        (b"PRODUCE t/2 x\n", b"UNKNOWN_PARTITION"),
        (b"PRODUCE __consumer_offsets x\n", b"INTERNAL_TOPIC"),
        (b"PRODUCE ../x x\n", b"BAD_TOPIC"),
        (b"PRODUCE t\n", b"MISSING_ARGUMENT"),
        (b"PRODUCT t x\n", b"UNKNOWN_COMMAND"),
    ],
)
async def test_an_error_affects_one_client(line: bytes, code: bytes) -> None:
    """A line that cannot be stored is refused as usual, and the messages of other clients are stored."""
    office = await open_office(3)
    await add_topic(office.broker, "small", overrides={"max.message.bytes": "10"})
    office.say(b"PRODUCE t a\n", line, b"PRODUCE t b\n")
    first, refused, last = await office.hear()
    assert (first, last) == (b"OK 0\n", b"OK 5\n")
    assert refused.startswith(b"ERR " + code)


async def test_a_failed_append_fails_all_its_clients() -> None:
    """When an append fails, each client with a message in it gets the error, and can continue."""
    office = await open_office(2)
    office.broker.store.append_error = Throttled("too much waits")
    office.say(b"PRODUCE t a\n", b"PRODUCE u b\n")
    assert await office.hear() == [b"ERR THROTTLED too much waits; try again in 100 ms\n"] * 2
    office.broker.store.append_error = None
    office.say(b"PRODUCE t a\n", b"PING\n")
    assert await office.hear() == [b"OK 0\n", b"PONG\n"]


async def test_one_append_does_not_grow_without_bound() -> None:
    """One append has at most GATHERED_COUNT_MAX messages."""
    count = 2 * GATHERED_COUNT_MAX + 1
    office = await open_office(count)
    office.say(*[b"PRODUCE t %d\n" % (number % 10) for number in range(count)])
    assert await office.hear() == [b"OK %d\n" % (5 * number) for number in range(count)]
    assert office.broker.store.calls == [1, 1, 1]


async def test_later_lines_are_answered_after_a_gathered_one() -> None:
    """Later lines of a client, in whatever chunks, are stored and answered after its gathered message."""
    office = await open_office(1)
    office.broker.store.held = True
    client = office.clients[0]
    for chunk in (b"PRODUCE t a\n", b"PRODUCE t b\n", b"PRODUCE t c\nPRODUCE u d\n", b"WRITE t 1\ne\n", b"PI", b"NG\n"):
        client.connection.data_received(chunk)
    await settle()
    assert bytes(client.transport.written) == b""
    while await office.broker.store.commit(1):
        await settle()
    assert await client.hear() == b"OK 0\nOK 5\nOK 10\nOK 0\nOK 15\nPONG\n"
    assert await stored(office.broker, T0) == b"\0\0\0\1a\0\0\0\1b\0\0\0\1c\0\0\0\1e"


async def test_a_client_that_is_gone() -> None:
    """A client that disconnects before its answer does not affect the others; its message is stored."""
    office = await open_office(3)
    office.broker.store.held = True
    office.say(*[b"PRODUCE t a\n"] * 3)
    office.clients[1].connection.connection_lost(None)
    await settle()
    await office.broker.store.commit()
    assert await office.hear() == [b"OK 0\n", b"", b"OK 10\n"]


async def test_an_exception_in_one_connection(caplog: pytest.LogCaptureFixture) -> None:
    """An exception while one client is answered is logged, and the others are answered."""
    office = await open_office(2)

    class _Broken:
        def answered(self, answer: bytes) -> None:
            raise ZeroDivisionError

    assert office.gatherer.take(b"PRODUCE t a\n", _Broken(), ALL)
    office.say(b"PRODUCE t b\n")
    assert (await office.hear())[0] == b"OK 5\n"
    assert "ZeroDivisionError" in caplog.text


async def test_end_and_drain_wait_for_the_answer() -> None:
    """The answer is sent before the connection closes, whether the client closes its side or the broker stops."""
    office = await open_office(2)
    office.broker.store.held = True
    office.say(b"PRODUCE t a\n", b"PRODUCE t b\n")
    office.clients[0].connection.eof_received()
    drained = asyncio.ensure_future(office.clients[1].connection.drain())
    await settle()
    assert not any(client.transport.closed for client in office.clients)
    await office.broker.store.commit()
    assert await office.hear() == [b"OK 0\n", b"OK 5\n"]
    assert all(client.transport.closed for client in office.clients)
    await drained


async def test_nothing_is_gathered_under_backpressure() -> None:
    """While the broker has no room, nothing is gathered: the message waits in its own connection."""
    office = await open_office(1)
    office.broker.store.full = asyncio.get_running_loop().create_future()
    office.say(b"PRODUCE t a\n")
    assert await office.hear() == [b""]
    assert not office.broker.store.calls
    office.broker.store.full.set_result(None)
    assert await office.hear() == [b"OK 0\n"]


async def test_a_topic_that_changes_is_looked_up_each_turn() -> None:
    """A new limit or a deletion of the topic takes effect from the next turn on."""
    office = await open_office(1, Config(auto_create_topics=False))
    office.say(b"PRODUCE u 12345678901\n")
    assert await office.hear() == [b"OK 0\n"]
    await office.broker.topics.alter("u", overrides={"max.message.bytes": "10"})
    office.say(b"PRODUCE u 12345678901\n")
    assert (await office.hear())[0].startswith(b"ERR MESSAGE_TOO_LARGE")
    await office.broker.drop_topic("u")
    office.say(b"PRODUCE u x\n")
    assert (await office.hear())[0].startswith(b"ERR UNKNOWN_TOPIC")


LINES = st.sampled_from(
    [
        b"PRODUCE t a",
        b"PRODUCE t/1 bb",
        b"PRODUCE u ",
        b"produce t/0 c\r",
        b"PRODUCE new d",
        b"PRODUCE t/7 e",
        b"PRODUCE t",
        b"P",
        b"",
        b"PING",
        b"WRITE t 2\nxy",
        b"CONSUME t 0",
        b"CONSUME t/1 earliest",
    ]
)


@given(
    lines=st.lists(LINES, min_size=1, max_size=12), cuts=st.sets(st.integers(0, 150), max_size=6), pauses=st.booleans()
)
@pytest.mark.slow
def test_gathering_does_not_change_answers_or_logs(lines: list[bytes], cuts: set[int], pauses: bool) -> None:
    """Whether lines are sent singly, cut anywhere, or all at once, the answers and the logs are the same."""
    whole = b"".join(line + b"\n" for line in lines)
    marks = sorted({0, len(whole), *(cut for cut in cuts if cut < len(whole))})
    pieces = [whole[start:end] for start, end in pairwise(marks)]

    async def converse(chunks: list[bytes]) -> tuple[bytes, dict[TopicPartition, bytes]]:
        office = await open_office(1)
        (client,) = office.clients
        heard = b""
        for chunk in chunks:
            client.connection.data_received(chunk)
            if pauses:
                heard += await client.hear()
        heard += await client.hear()
        partitions = [partition for topic in office.broker.topics for partition in topic.partitions()]
        return heard, {partition: await stored(office.broker, partition) for partition in partitions}

    at_once = asyncio.run(converse([whole]))
    assert asyncio.run(converse([line + b"\n" for line in lines])) == at_once
    assert asyncio.run(converse(pieces)) == at_once
