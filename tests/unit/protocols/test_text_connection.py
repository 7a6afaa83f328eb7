"""Conversations with the text protocol, byte for byte."""

import asyncio
import tracemalloc
from collections.abc import Callable

import pytest
from hypothesis import given
from hypothesis import strategies as st
from tests.unit.protocols.text_broker import add_topic, put, settle, start_broker, stored
from tests.unit.protocols.text_session import CONFIG, Session, connect

from logmq.config import Config
from logmq.errors import Damaged, DiskFull, Throttled, Unavailable
from logmq.model import TopicPartition
from logmq.protocols.text.answers import error_line
from logmq.protocols.text.connection import TextConnection

T0 = TopicPartition("t", 0)
OFFSETS_TOPIC = b"TOPIC __consumer_offsets 1 plain\n"


# -- the basic commands ------------------------------------------------------------------------------------------------


async def test_produce_consume() -> None:
    """PRODUCE item-1 is answered OK 0 and stored as a length and its bytes; CONSUME returns it."""
    session = await connect()
    assert await session.say(b"PRODUCE items item-1\n") == b"OK 0\n"
    assert await session.say(b"PRODUCE items hello-world\n") == b"OK 10\n"
    log = await stored(session.broker, TopicPartition("items", 0))
    assert log[10:] == b"\x00\x00\x00\x0bhello-world"
    assert await session.say(b"CONSUME items 0\n") == b"MESSAGE 0 6 item-1\n"
    assert await session.say(b"CONSUME items 10\n") == b"MESSAGE 10 11 hello-world\n"
    assert await session.say(b"CONSUME items 25\n") == b"EOF\n"


async def test_an_unrecognized_line_gets_an_error() -> None:
    """Anything else is answered with ERR, a code and a reason, and the connection stays usable."""
    session = await connect()
    assert (await session.say(b"FETCH x\n")).startswith(b"ERR UNKNOWN_COMMAND ")
    assert await session.say(b"PING\n") == b"PONG\n"


async def test_delete_is_called_drop() -> None:
    """The command that people try is no command, because it begins an HTTP request; the answer names the right one."""
    answer = await (await connect()).say(b"PING\nDELETE orders\n")
    assert answer == b"PONG\nERR UNKNOWN_COMMAND 'DELETE' is not a command; DROP deletes a topic, HELP lists all\n"


async def test_carriage_return() -> None:
    """One carriage return before the newline is dropped, any other is part of the message."""
    session = await connect()
    assert await session.say(b"PRODUCE t a\r\n") == b"OK 0\n"
    assert await session.say(b"PRODUCE t b\r\r\n") == b"OK 5\n"
    assert await session.say(b"CONSUME t 0\r\nCONSUME t 5\r\n") == b"MESSAGE 0 1 a\nMESSAGE 5 2 b\r\n"


async def test_verbatim_payload() -> None:
    """The payload is the rest of the line, unchanged: spaces, invalid UTF-8, NUL bytes, or nothing."""
    session = await connect()
    for payload in (b"  two  spaces ", b"\xff\xfe\x00\x80", b"", b"PRODUCE t x"):
        offset = (await session.say(b"PRODUCE t " + payload + b"\n")).split()[1]
        expected = b"MESSAGE %b %d %b\n" % (offset, len(payload), payload)
        assert await session.say(b"CONSUME t " + offset + b"\n") == expected


async def sessions(count: int) -> list[Session]:
    """Several clients of one broker."""
    broker = await start_broker()
    return [Session(broker) for _ in range(count)]


# -- every command -----------------------------------------------------------------------------------------------------

CONVERSATIONS = {
    "the first message at or after an offset": [
        (b"PRODUCE t one\nPRODUCE t two\n", b"OK 0\nOK 7\n"),
        (b"CONSUME t 1\n", b"MESSAGE 7 3 two\n"),
        (b"CONSUME t 8\n", b"EOF\n"),
        (b"CONSUME t 9223372036854775807\n", b"EOF\n"),
    ],
    "edges": [
        (b"PRODUCE t one\nPRODUCE t two\n", b"OK 0\nOK 7\n"),
        (b"CONSUME t earliest\n", b"MESSAGE 0 3 one\n"),
        (b"CONSUME t LATEST\n", b"EOF\n"),
        (b"CONSUME t earliest 5\n", b"MESSAGE 0 3 one\nMESSAGE 7 3 two\nEND 14\n"),
    ],
    "a count": [
        (b"PRODUCE t one\nPRODUCE t two\nPRODUCE t three\n", b"OK 0\nOK 7\nOK 14\n"),
        (b"CONSUME t 0 2\n", b"MESSAGE 0 3 one\nMESSAGE 7 3 two\nEND 14\n"),
        (b"CONSUME t 14 2\n", b"MESSAGE 14 5 three\nEND 23\n"),
        (b"CONSUME t 0 0\n", b"END 0\n"),
        (b"CONSUME t 99 2\n", b"END 99\n"),
        (b"CONSUME t 1 1\n", b"MESSAGE 7 3 two\nEND 14\n"),
    ],
    "WRITE takes any bytes": [
        (b"WRITE t 5\na\nb\r\n\n", b"OK 0\n"),
        (b"WRITE t/0 0\n\n", b"OK 9\n"),
        (b"write t 2\r\nhi\r\n", b"OK 13\n"),
        (b"CONSUME t 0 9\n", b"MESSAGE 0 5 a\nb\r\n\nMESSAGE 9 0 \nMESSAGE 13 2 hi\nEND 19\n"),
    ],
    "topics": [
        (b"TOPICS\n", OFFSETS_TOPIC + b"END 1\n"),
        (b"CREATE b 3 retention.ms=7d\n", b"OK\n"),
        (b"CREATE a\n", b"OK\n"),
        (b"TOPICS\n", OFFSETS_TOPIC + b"TOPIC a 1 plain\nTOPIC b 3 plain\nEND 3\n"),
        (b"PRODUCE b/2 x\n", b"OK 0\n"),
        (
            b"DESCRIBE b\n",
            b"TOPIC b 3 plain\n"
            b"SETTING retention.ms 604800000 topic\n"
            b"SETTING retention.bytes none default\n"
            b"SETTING segment.bytes 1073741824 default\n"
            b"SETTING max.message.bytes 1048576 default\n"
            b"SETTING message.timestamp.type CreateTime default\n"
            b"SETTING message.timestamp.before.max.ms 9223372036854775807 default\n"
            b"SETTING message.timestamp.after.max.ms 3600000 default\n"
            b"SETTING cleanup.policy delete default\n"
            b"SETTING segment.ms 604800000 default\n"
            b"SETTING delete.retention.ms 86400000 default\n"
            b"SETTING min.compaction.lag.ms 0 default\n"
            b"SETTING max.compaction.lag.ms 9223372036854775807 default\n"
            b"SETTING min.cleanable.dirty.ratio 0.5 default\n"
            b"SETTING key.encoding auto default\n"
            b"SETTING value.encoding auto default\n"
            b"SETTING compression.type producer default\n"
            b"SETTING compression.gzip.level -1 default\n"
            b"SETTING compression.lz4.level 9 default\n"
            b"SETTING compression.zstd.level 3 default\n"
            b"SETTING key.hash auto default\n"
            b"SETTING purpose auto default\n"
            b"PARTITION 0 0 0 0 1\nPARTITION 1 0 0 0 1\nPARTITION 2 0 5 5 1\n"
            b"END 3\n",
        ),
        (b"ALTER b partitions=4 retention.ms=default\n", b"OK\n"),
        (b"PRODUCE b/3 x\n", b"OK 0\n"),
        (b"DROP b\n", b"OK\n"),
        (b"TOPICS\n", OFFSETS_TOPIC + b"TOPIC a 1 plain\nEND 2\n"),
    ],
    "committed offsets": [
        (b"CREATE t 2\n", b"OK\n"),
        (b"COMMITTED g t/1\n", b"NONE\n"),
        (b"COMMIT g t/1 42\n", b"OK\n"),
        (b"COMMITTED g t/1\n", b"OFFSET 42\n"),
        (b"COMMITTED g t\n", b"NONE\n"),
    ],
    "any letter case": [
        (b"produce T a\nProduce t b\npInG\n", b"OK 0\nOK 0\nPONG\n"),
        (b"consume T 0\n", b"MESSAGE 0 1 a\n"),
    ],
    "empty lines mean nothing": [
        (b"\n\r\n  \nPING\n\n", b"PONG\n"),
        (b"PRODUCE t a\n\nPRODUCE t b\n", b"OK 0\nOK 5\n"),
    ],
    "goodbye": [(b"QUIT\nPING\n", b"BYE\n")],
}


@pytest.mark.parametrize("name", CONVERSATIONS)
async def test_conversation(name: str) -> None:
    """Each command is answered as docs/reference/text-protocol.md describes."""
    session = await connect()
    for said, heard in CONVERSATIONS[name]:
        assert await session.say(said) == heard


@pytest.mark.parametrize("name", CONVERSATIONS)
async def test_conversation_with_a_cold_page_cache(name: str) -> None:
    """The answers are the same when every read has to wait."""
    session = await connect()
    session.broker.store.cold = True
    for said, heard in CONVERSATIONS[name]:
        assert await session.say(said) == heard


async def test_help() -> None:
    """HELP answers a line with an example for each command, then END."""
    lines = (await (await connect()).say(b"HELP\n")).decode().splitlines()
    assert lines[-1] == "END"
    assert all(line.startswith("HELP ") and line.count(" | ") == 2 for line in lines[:-1])
    assert "HELP PING | checks that the broker responds | PING" in lines


async def test_quit_closes() -> None:
    """QUIT closes the connection and informs the server; lines after it are ignored."""
    session = await connect()
    assert await session.say(b"PING\n" * 255 + b"QUIT\nPING\n" + b"PING\n" * 500) == b"PONG\n" * 255 + b"BYE\n"
    assert session.transport.closed
    assert session.lost == [session.connection]
    assert session.time.timer_count == 0


# -- what is wrong -----------------------------------------------------------------------------------------------------

MISTAKES: list[tuple[bytes, bytes]] = [
    (b"FLY\n", b"UNKNOWN_COMMAND"),
    (b"\x00\xff\n", b"UNKNOWN_COMMAND"),
    (b" PING\n", b"UNKNOWN_COMMAND"),
    (b"PRODUCEt x\n", b"UNKNOWN_COMMAND"),
    (b"PRODUCE\n", b"MISSING_ARGUMENT"),
    (b"PRODUCE \n", b"MISSING_ARGUMENT"),
    (b"PRODUCE t\n", b"MISSING_ARGUMENT"),
    (b"PRODUCE t\r\n", b"MISSING_ARGUMENT"),
    (b"PRODUCE  t x\n", b"BAD_TOPIC"),
    (b"PRODUCE ../x y\n", b"BAD_TOPIC"),
    (b"PRODUCE .. y\n", b"BAD_TOPIC"),
    (b"PRODUCE t\x00 y\n", b"BAD_TOPIC"),
    (b"PRODUCE t\xff y\n", b"BAD_TOPIC"),
    (b"PRODUCE " + b"t" * 300 + b" y\n", b"BAD_TOPIC"),
    (b"PRODUCE t/ y\n", b"BAD_PARTITION"),
    (b"PRODUCE t/-1 y\n", b"BAD_PARTITION"),
    (b"PRODUCE t/x y\n", b"BAD_PARTITION"),
    (b"PRODUCE t/10000 y\n", b"BAD_PARTITION"),
    (b"PRODUCE t/" + b"9" * 100 + b" y\n", b"BAD_PARTITION"),
    (b"PRODUCE t/7 y\n", b"UNKNOWN_PARTITION"),
    (b"PRODUCE __consumer_offsets y\n", b"INTERNAL_TOPIC"),
    (b"CONSUME\n", b"MISSING_ARGUMENT"),
    (b"CONSUME t\n", b"MISSING_ARGUMENT"),
    (b"CONSUME t \n", b"MISSING_ARGUMENT"),
    (b"CONSUME t x\n", b"BAD_OFFSET"),
    (b"CONSUME t -1\n", b"BAD_OFFSET"),
    (b"CONSUME t +1\n", b"BAD_OFFSET"),
    (b"CONSUME t 1_0\n", b"BAD_OFFSET"),
    (b"CONSUME t 1.5\n", b"BAD_OFFSET"),
    (b"CONSUME t \xd9\xa1\n", b"BAD_OFFSET"),
    (b"CONSUME t 9223372036854775808\n", b"BAD_OFFSET"),
    (b"CONSUME t " + b"9" * 400 + b"\n", b"BAD_OFFSET"),
    (b"CONSUME t 0 x\n", b"BAD_COUNT"),
    (b"CONSUME t 0 -1\n", b"BAD_COUNT"),
    (b"CONSUME t 0 1000001\n", b"BAD_COUNT"),
    (b"CONSUME t 0 1 2\n", b"UNEXPECTED_ARGUMENT"),
    (b"CONSUME nowhere 0\n", b"UNKNOWN_TOPIC"),
    (b"CONSUME nowhere earliest\n", b"UNKNOWN_TOPIC"),
    (b"CONSUME nowhere 0 1\n", b"UNKNOWN_TOPIC"),
    (b"CONSUME t/7 0\n", b"UNKNOWN_PARTITION"),
    (b"CONSUME old 0\n", b"OUT_OF_RANGE"),
    (b"CONSUME old 0 1\n", b"OUT_OF_RANGE"),
    (b"FOLLOW nowhere 0\n", b"UNKNOWN_TOPIC"),
    (b"FOLLOW old 0\n", b"OUT_OF_RANGE"),
    (b"FOLLOW t\n", b"MISSING_ARGUMENT"),
    (b"FOLLOW t 0 1\n", b"UNEXPECTED_ARGUMENT"),
    (b"SEND t -- " + b"x" * 1_100_000 + b"\n", b"MESSAGE_TOO_LARGE"),
    (b"WRITE t/7 1\nx\n", b"UNKNOWN_PARTITION"),
    (b"CREATE\n", b"MISSING_ARGUMENT"),
    (b"CREATE t\n", b"TOPIC_EXISTS"),
    (b"CREATE ../x\n", b"BAD_TOPIC"),
    (b"CREATE t/1\n", b"BAD_TOPIC"),
    (b"CREATE __consumer_offsets\n", b"INTERNAL_TOPIC"),
    (b"CREATE new 0\n", b"BAD_PARTITION_COUNT"),
    (b"CREATE new 99999\n", b"BAD_PARTITION_COUNT"),
    (b"CREATE new many\n", b"BAD_COUNT"),
    (b"CREATE new 1 2\n", b"BAD_SETTING"),
    (b"CREATE new =x\n", b"BAD_SETTING"),
    (b"CREATE new colour=red\n", b"BAD_SETTING"),
    (b"CREATE new retention.ms=soon\n", b"BAD_SETTING"),
    (b"CREATE new retention.ms=1 retention.ms=2\n", b"BAD_SETTING"),
    (b"ALTER t\n", b"MISSING_ARGUMENT"),
    (b"ALTER nowhere retention.ms=1\n", b"UNKNOWN_TOPIC"),
    (b"ALTER t partitions=x\n", b"BAD_COUNT"),
    (b"ALTER t partitions=0\n", b"BAD_PARTITION_COUNT"),
    (b"TOPICS all\n", b"UNEXPECTED_ARGUMENT"),
    (b"DESCRIBE\n", b"MISSING_ARGUMENT"),
    (b"DESCRIBE nowhere\n", b"UNKNOWN_TOPIC"),
    (b"DROP nowhere\n", b"UNKNOWN_TOPIC"),
    (b"DROP __consumer_offsets\n", b"INTERNAL_TOPIC"),
    (b"COMMIT g t\n", b"MISSING_ARGUMENT"),
    (b"COMMIT g t -1\n", b"BAD_OFFSET"),
    (b"COMMIT g t latest\n", b"BAD_OFFSET"),
    (b"COMMIT g nowhere 1\n", b"UNKNOWN_TOPIC"),
    (b"COMMIT " + b"g" * 250 + b" t 1\n", b"BAD_GROUP"),
    (b"COMMIT g\x00 t 1\n", b"BAD_GROUP"),
    (b"COMMIT g\xff t 1\n", b"BAD_GROUP"),
    (b"COMMITTED g nowhere\n", b"UNKNOWN_TOPIC"),
    (b"PING me\n", b"UNEXPECTED_ARGUMENT"),
    (b"PING" + b"x" * 5000 + b"\n", b"LINE_TOO_LONG"),
    (b"CONSUME t " + b"0" * 5000 + b"\n", b"LINE_TOO_LONG"),
    (b"PRODUCE t " + b"x" * 1_048_577 + b"\n", b"MESSAGE_TOO_LARGE"),
    (b"PRODUCE t " + b"x" * 1_100_000 + b"\n", b"MESSAGE_TOO_LARGE"),
    (b"WRITE t 1048577\n" + b"x" * 1_048_577 + b"\n", b"MESSAGE_TOO_LARGE"),
    (b"SEND t length=1048577\r\n" + b"x" * 1_048_577 + b"\r\n", b"MESSAGE_TOO_LARGE"),
    (b"PRODUCE " + b"x" * 1_100_000 + b" y\n", b"BAD_TOPIC"),
]


async def _session_with_topics() -> Session:
    broker = await start_broker()
    await add_topic(broker, "t")
    await add_topic(broker, "old")
    await put(broker, TopicPartition("old", 0), b"one", b"two")
    await broker.trim(TopicPartition("old", 0), 7)
    return Session(broker)


@pytest.mark.parametrize(("line", "code"), MISTAKES, ids=[repr(line[:30]) for line, _ in MISTAKES])
async def test_an_invalid_request_gets_an_error(line: bytes, code: bytes) -> None:
    """Each mistake gets exactly one ERR line with its code, stores nothing, and the connection stays usable."""
    session = await _session_with_topics()
    answer = await session.say(line + b"PING\n")
    first, rest = answer.split(b"\n", 1)
    assert first.startswith(b"ERR " + code + b" ")
    assert len(first) < 600
    assert rest == b"PONG\n"
    assert not await stored(session.broker, T0)


BODY = b"a\ndrop t\nb c"
NOTE = "Привет, это заметка\ndrop t"

MALFORMED = [
    (b"WRITE", b"MISSING_ARGUMENT"),
    (b"WRITE t", b"MISSING_ARGUMENT"),
    (b"WRITE  12", b"MISSING_ARGUMENT"),
    (b"WRITE t -1", b"BAD_LENGTH"),
    (b"WRITE t $12", b"BAD_LENGTH"),
    (b"WRITE t 12.0", b"BAD_LENGTH"),
    (b"WRITE my notes", b"BAD_LENGTH"),
    (b"WRITE my notes 12", b"UNEXPECTED_ARGUMENT"),
    (b"WRITE ../x 12", b"BAD_TOPIC"),
    (b"WRITE " + b"n" * 5000 + b" 12", b"LINE_TOO_LONG"),
    (b"write\tnotes\t12\r", b"UNKNOWN_COMMAND"),
    (b" WRITE notes 12", b"UNKNOWN_COMMAND"),
    (b"\xef\xbb\xbfWRITE notes 12", b"UNKNOWN_COMMAND"),
    (b"SEND", b"MISSING_ARGUMENT"),
    (b"SEND ", b"MISSING_ARGUMENT"),
    (b"SEND t 12", b"MISSING_ARGUMENT"),
    (b"SEND t lenght=12", b"MISSING_ARGUMENT"),
    (b"SEND t length:12", b"MISSING_ARGUMENT"),
    (b"SEND t length=", b"BAD_LENGTH"),
    (b"SEND t length=1 length=12", b"UNEXPECTED_ARGUMENT"),
    (b"SEND t delay=soon length=12", b"BAD_TIME"),
    (b"SEND t length=12 -- b", b"UNEXPECTED_ARGUMENT"),
    (b"SEND t size=12 -- order", b"UNEXPECTED_ARGUMENT"),
    (b"SEND my notes -- draft length=12", b"UNEXPECTED_ARGUMENT"),
    (b"SEND my:notes key=" + b"k" * 5000 + b" length=12", b"BAD_TOPIC"),
    (b"SEND t key=" + b"k" * 1_100_000 + b" length=12", b"MESSAGE_TOO_LARGE"),
    (b"SEND t lenght=12 -- " + b"x" * 1_100_000, b"MESSAGE_TOO_LARGE"),
    (b"WRITE t 3", b"MISSING_NEWLINE"),
    (b"WRITE t 13", b"MISSING_NEWLINE"),
    (b"WRITE t 3\nabc\rd", b"MISSING_NEWLINE"),
    (f"WRITE t {len(NOTE)}\n{NOTE}".encode(), b"MISSING_NEWLINE"),
    (f"SEND t length={len(NOTE)}\n{NOTE}".encode(), b"MISSING_NEWLINE"),
]


@pytest.mark.parametrize(("line", "code"), MALFORMED, ids=[repr(line[:30]) for line, _ in MALFORMED])
async def test_a_message_whose_end_is_unknown_ends_the_connection(line: bytes, code: bytes) -> None:
    """The lines before it are answered, and nothing after it is executed."""
    session = await _session_with_topics()
    answers = await session.say(b"PRODUCE t kept\nPING\n" + line + b"\n" + BODY + b"\nPING\n")
    *earlier, error = answers.splitlines()

    assert earlier == [b"OK 0", b"PONG"]
    assert error.split()[1] == code
    assert b"closing the connection" in error
    assert await session.say(b"DROP t\n") == b""
    assert await stored(session.broker, T0) == b"\0\0\0\4kept"
    session.time.advance(2 * TextConnection.LINGER_S)
    assert session.transport.closed


@pytest.mark.parametrize("rest", [b"x\n", b"\rx\n"])
async def test_a_skipped_message_that_is_longer_than_announced_ends_the_connection(rest: bytes) -> None:
    session = await _session_with_topics()
    answers = await session.say(b"WRITE t 1048577\n" + b"x" * 1_048_577 + rest[:1])
    answers += await session.say(rest[1:] + b"DROP t\n")
    assert [line.split()[1] for line in answers.splitlines()] == [b"MESSAGE_TOO_LARGE", b"MISSING_NEWLINE"]


async def test_a_malformed_write_ends_a_follow_and_the_connection() -> None:
    session = await _session_with_topics()
    await session.say(b"FOLLOW t 0\n")
    end, error = (await session.say(b"WRITE t x\n" + BODY + b"\n")).splitlines()
    assert end == b"END 0"
    assert error.startswith(b"ERR BAD_LENGTH")


async def test_a_refused_message_may_arrive_for_as_long_as_any_other() -> None:
    """Closing earlier would reset the connection of a client that has yet to read the answer."""
    session = await _session_with_topics()
    await session.say(b"WRITE t x\n")
    began = session.time.now
    while not session.transport.closed:
        assert await session.say(BODY) == b""
        session.time.advance(0.5)
    assert session.time.now - began == CONFIG.write_body_timeout_ms / 1000


async def test_out_of_range_names_the_range() -> None:
    """An offset before the log start is answered with the offsets that can be read."""
    session = await _session_with_topics()
    answer = await session.say(b"CONSUME old 3\n")
    assert answer == b"ERR OUT_OF_RANGE offset 3 is no longer kept: offsets 7 to 14 can be read\n"
    assert await session.say(b"CONSUME old earliest\n") == b"MESSAGE 7 3 two\n"


async def test_reason_is_one_line() -> None:
    """Whatever a client sends, an error stays one line of bounded length."""
    session = await connect()
    answer = await session.say(b"CREATE new " + b"\x0b\x0c=\xe2\x80\xa8" + b"y" * 3000 + b"\n")
    assert answer.count(b"\n") == 1 and b"\r" not in answer and len(answer) < 600


async def test_errors_of_the_broker_while_appending() -> None:
    """When an append fails, each of its lines gets the error, and later appends are tried again."""
    session = await connect()
    await session.say(b"CREATE t\n")
    for error in (DiskFull("/data"), Throttled("too much"), Unavailable("the disk failed; the broker is stopping")):
        session.broker.store.append_error = error
        assert await session.say(b"PRODUCE t a\nPRODUCE t b\n") == 2 * error_line(error)
    session.broker.store.append_error = None
    assert await session.say(b"PRODUCE t c\n") == b"OK 0\n"


async def test_damage() -> None:
    """A damaged record is an error for the line that reads it; the next record can be read."""
    session = await connect()
    await session.say(b"PRODUCE t one\nPRODUCE t two\n")
    session.broker.store.read_errors[0] = error = Damaged("t/0", 0, 7)
    assert await session.say(b"CONSUME t 0\nCONSUME t 7\n") == error_line(error) + b"MESSAGE 7 3 two\n"
    assert await session.say(b"CONSUME t 0 5\n") == error_line(error)


async def test_unexpected_failure(caplog: pytest.LogCaptureFixture) -> None:
    """A bug in the broker is an ERR INTERNAL and a line in the log, not the end of the connection."""
    session = await connect()

    async def fail(*_args: object, **_settings: object) -> None:
        raise ZeroDivisionError

    session.broker.topics.create = fail  # type: ignore[assignment]
    assert (await session.say(b"CREATE t\nPING\n")).startswith(b"ERR INTERNAL ")
    assert "ZeroDivisionError" in caplog.text


# -- producing ---------------------------------------------------------------------------------------------------------


async def test_mixed_topics_are_one_append() -> None:
    """PRODUCE lines of several topics go to the broker in one call, and are answered in the order of the lines."""
    session = await connect()
    await session.say(b"CREATE a\nCREATE b 2\n")
    said = b"PRODUCE a 1\nPRODUCE b/1 22\nPRODUCE a/0 333\nproduce b/1 4\nPRODUCE a 5\n"
    assert await session.say(said) == b"OK 0\nOK 0\nOK 5\nOK 6\nOK 12\n"
    assert session.broker.store.calls == [2]
    assert await stored(session.broker, TopicPartition("a", 0)) == b"\0\0\0\x011\0\0\0\x03333\0\0\0\x015"


async def test_bad_lines_between_good_ones() -> None:
    """Of lines for several partitions, only those that cannot be stored are refused."""
    session = await _session_with_topics()
    said = b"PRODUCE t a\nPRODUCE t/3 b\nPRODUCE __consumer_offsets c\nPRODUCE t d\n"
    answers = (await session.say(said)).splitlines()
    assert [line.split()[:2] for line in answers] == [
        [b"OK", b"0"],
        [b"ERR", b"UNKNOWN_PARTITION"],
        [b"ERR", b"INTERNAL_TOPIC"],
        [b"OK", b"5"],
    ]


async def test_topic_limit() -> None:
    """A topic's own max.message.bytes applies, whether below or above the default, in runs and in single lines."""
    session = await connect()
    await session.say(b"CREATE small max.message.bytes=3\nCREATE large max.message.bytes=3MiB\n")
    answers = await session.say(b"PRODUCE small abc\nPRODUCE small abcd\nPRODUCE small ab\n")
    assert [line.split()[1] for line in answers.splitlines()] == [b"0", b"MESSAGE_TOO_LARGE", b"7"]
    answers = await session.say(b"PRODUCE small abcd\nPRODUCE small abcde\n")
    assert [line.split()[1] for line in answers.splitlines()] == [b"MESSAGE_TOO_LARGE"] * 2
    assert (await session.say(b"WRITE small 4\nabcd\n")).startswith(b"ERR MESSAGE_TOO_LARGE")
    message = b"x" * (2 << 20)
    assert await session.say(b"PRODUCE large " + message + b"\n") == b"OK 0\n"
    for piece in (b"WRITE large %d\n" % len(message), message[:1000], message[1000:]):
        assert await session.say(piece) == b""
    assert await session.say(b"\n") == b"OK %d\n" % (4 + len(message))


async def test_first_message_creates_the_topic() -> None:
    """Runs for topics that do not exist wait for them, in order, while a second client does the same."""
    broker = await start_broker()
    broker.store.creating = asyncio.Event()
    one, two = Session(broker), Session(broker)
    assert await one.say(b"PRODUCE new a\nPRODUCE newer b\nPING\n") == b""
    assert await two.say(b"WRITE new 1\nc\nPRODUCE new d\n") == b""
    broker.store.creating.set()
    assert await one.hear() == b"OK 10\nOK 0\nPONG\n"  # its run has waited for the second topic, too
    assert await two.hear() == b"OK 0\nOK 5\n"


async def test_no_topic_is_created_if_auto_creation_is_off() -> None:
    """Without auto_create_topics, a PRODUCE to an unknown topic is refused."""
    session = Session(await start_broker(Config(auto_create_topics=False)))
    answers = await session.say(b"PRODUCE new a\nPRODUCE new b\nPING\n")
    assert [line.split()[1] for line in answers.splitlines()[:2]] == [b"UNKNOWN_TOPIC"] * 2
    assert answers.endswith(b"PONG\n")


async def test_a_client_reads_its_own_writes() -> None:
    """Appends overlap, but any other request waits until they are answered."""
    session = await connect()
    await session.say(b"CREATE t\n")
    session.broker.store.held = True
    assert await session.say(b"PRODUCE t a\n") == b""
    assert await session.say(b"PRODUCE t b\n") == b""
    assert session.broker.store.calls == [1, 1]
    assert await session.say(b"CONSUME t 5\nWHAT\nPRODUCE t c\n") == b""
    assert await session.broker.store.commit(1) == 1
    assert await session.hear() == b"OK 0\n"
    await session.broker.store.commit()
    answers = (await session.hear()).splitlines()
    assert answers[:2] == [b"OK 5", b"MESSAGE 5 1 b"] and answers[2].startswith(b"ERR UNKNOWN_COMMAND")
    await session.broker.store.commit()
    assert await session.hear() == b"OK 10\n"


async def test_answers_in_order_whatever_completes_first() -> None:
    """The answer to an append that fails at once does not overtake earlier ones."""
    session = await connect()
    await session.say(b"CREATE t\n")
    session.broker.store.held = True
    await session.say(b"PRODUCE t a\n")
    session.broker.store.held, session.broker.store.append_error = False, Throttled("too much")
    assert await session.say(b"PRODUCE t b\n") == b""
    assert await session.say(b"PRODUCE t/9 c\n") == b""
    session.broker.store.append_error = None
    await session.broker.store.commit()
    assert [line.split()[0] for line in (await session.hear()).splitlines()] == [b"OK", b"ERR", b"ERR"]


async def test_answers_of_one_commit_are_one_write() -> None:
    """Answers that are ready at the same time are sent in one write."""
    session = await connect()
    await session.say(b"CREATE t\n")
    session.broker.store.held = True
    for _ in range(10):
        await session.say(b"PRODUCE t a\n")
    before = session.transport.write_count
    await session.broker.store.commit()
    assert (await session.hear()).count(b"OK ") == 10
    assert session.transport.write_count == before + 1


# -- reading -----------------------------------------------------------------------------------------------------------


async def test_pipelined_consume_is_bulk() -> None:
    """Lines for successive offsets are answered from one read."""
    session = await connect()
    await add_topic(session.broker, "t")
    payloads = [b"m%d" % number for number in range(1000)]
    offsets = await put(session.broker, T0, *payloads)
    said = b"".join(b"CONSUME t %d\n" % offset for offset in offsets)
    expected = b"".join(
        b"MESSAGE %d %d %b\n" % (offset, len(payload), payload)
        for offset, payload in zip(offsets, payloads, strict=True)
    )
    assert await session.say(said) == expected
    assert session.broker.store.reads == 1
    assert await session.say(said) == expected
    assert session.broker.store.reads == 1


@given(
    sizes=st.lists(st.integers(0, 40), min_size=1, max_size=60),
    asked=st.lists(st.integers(0, 70), min_size=1, max_size=80),
    jitter=st.booleans(),
    cold=st.booleans(),
)
def test_pipelined_consume_equals_single(sizes: list[int], asked: list[int], jitter: bool, cold: bool) -> None:
    """A run of CONSUME lines gets the same answers as the same lines one by one, whatever their offsets."""

    async def compare() -> None:
        broker = await start_broker()
        await add_topic(broker, "t")
        starts = await put(broker, T0, *[b"x" * size for size in sizes])
        broker.store.cold = cold
        starts.append(broker.records.bounds(T0).high_watermark)
        offsets = [starts[each % len(starts)] + (each % 3 if jitter else 0) for each in asked]
        lines = [b"CONSUME t %d\n" % offset for offset in offsets]
        singles = [await Session(broker).say(line) for line in lines]
        session = Session(broker)
        answers = await session.say(b"".join(lines))
        while more := await session.hear():
            answers += more
        assert answers == b"".join(singles)

    asyncio.run(compare())


async def test_successive_counts_are_one_read() -> None:
    """A client that asks for some messages at a time gets them from one chunk, each answer in one write."""
    session = await connect()
    await add_topic(session.broker, "t")
    await put(session.broker, T0, *[b"m"] * 100)
    for start, count in ((0, 40), (200, 40), (400, 20)):
        writes = session.transport.write_count
        lines = (await session.say(b"CONSUME t %d 40\n" % start)).splitlines()
        assert lines == [*(b"MESSAGE %d 1 m" % (start + 5 * number) for number in range(count)), lines[-1]]
        assert lines[-1] == b"END %d" % (start + 5 * count)
        assert session.transport.write_count == writes + 1
    assert session.broker.store.reads == 2  # the last one finds the end


async def test_cursor_never_shows_a_dropped_topic() -> None:
    """A connection does not return decoded messages of a topic that was dropped, even if it was created again."""
    session = await connect()
    await session.say(b"PRODUCE t old\n")
    assert await session.say(b"CONSUME t 0\n") == b"MESSAGE 0 3 old\n"
    await session.say(b"DROP t\n")
    assert (await session.say(b"CONSUME t 0\n")).startswith(b"ERR UNKNOWN_TOPIC")
    await session.say(b"PRODUCE t new\n")
    assert await session.say(b"CONSUME t 0\n") == b"MESSAGE 0 3 new\n"


async def test_cursor_never_shows_what_was_trimmed() -> None:
    """A connection does not return decoded messages that have been trimmed from the log."""
    session = await connect()
    await session.say(b"PRODUCE t one\nPRODUCE t two\n")
    assert await session.say(b"CONSUME t 0\n") == b"MESSAGE 0 3 one\n"
    await session.broker.trim(T0, 7)
    assert (await session.say(b"CONSUME t 0\n")).startswith(b"ERR OUT_OF_RANGE")
    assert await session.say(b"CONSUME t 7\n") == b"MESSAGE 7 3 two\n"


async def test_cursor_sees_new_messages() -> None:
    """A message after the decoded ones is found as soon as it is stored."""
    session = await connect()
    await session.say(b"PRODUCE t one\n")
    assert await session.say(b"CONSUME t 0\nCONSUME t 7\n") == b"MESSAGE 0 3 one\nEOF\n"
    await session.say(b"PRODUCE t two\n")
    assert await session.say(b"CONSUME t 7\n") == b"MESSAGE 7 3 two\n"
    assert await session.say(b"CONSUME t 1\n") == b"MESSAGE 7 3 two\n"


@pytest.mark.parametrize("cold", [False, True])
async def test_long_count(cold: bool) -> None:
    """A count larger than a chunk is streamed chunk by chunk, and exactly that many messages are sent."""
    session = await connect()
    await add_topic(session.broker, "t")
    await put(session.broker, T0, *[b"x" * 1000] * 2000)
    session.broker.store.cold = cold
    answer = await session.say(b"CONSUME t 0 1500\n")
    assert answer.count(b"MESSAGE ") == 1500
    assert answer.endswith(b"x\nEND %d\n" % (1500 * 1004))
    assert await session.say(b"PING\n") == b"PONG\n"


# -- FOLLOW ------------------------------------------------------------------------------------------------------------


async def test_follow() -> None:
    """FOLLOW sends existing messages, then new ones. An empty line ends it, and the next command is answered."""
    session = await connect()
    await session.say(b"PRODUCE t one\n")
    assert await session.say(b"FOLLOW t earliest\n") == b"MESSAGE 0 3 one\n"
    await put(session.broker, T0, b"two")
    assert await session.hear() == b"MESSAGE 7 3 two\n"
    assert await session.say(b"\n") == b"END 14\n"
    assert await session.say(b"PING\n") == b"PONG\n"


async def test_follow_latest() -> None:
    """FOLLOW latest sends only new messages."""
    session = await connect()
    await session.say(b"PRODUCE t one\n")
    assert await session.say(b"FOLLOW t latest\n") == b""
    await put(session.broker, T0, b"two")
    assert await session.hear() == b"MESSAGE 7 3 two\n"


async def test_follow_from_inside_the_last_message() -> None:
    """A group may have committed such an offset. FOLLOW waits for the next message, and does not look all the time."""
    session = await connect()
    await session.say(b"PRODUCE t one\n")
    assert await session.say(b"FOLLOW t 1\n") == b""
    await settle()
    assert session.broker.store.reads == 1
    await put(session.broker, T0, b"two")
    assert await session.hear() == b"MESSAGE 7 3 two\n"


@pytest.mark.parametrize(
    ("line", "answer"),
    [
        (b"PING\n", b"PONG\n"),
        (b"PRODUCE t two\n", b"OK 7\n"),
        (b"QUIT\n", b"BYE\n"),
        (b"WRITE t 2\nhi\n", b"OK 7\n"),
        (b"\r\n", b""),
    ],
)
async def test_follow_ends_with_a_command(line: bytes, answer: bytes) -> None:
    """The line that ends a FOLLOW is executed, wherever it is cut."""
    for cut in range(len(line)):
        session = await connect()
        await session.say(b"PRODUCE t one\n")
        assert await session.say(b"FOLLOW t 0\n") == b"MESSAGE 0 3 one\n"
        heard = await session.say(line[:cut]) if cut else b""
        assert heard + await session.say(line[cut:]) == b"END 7\n" + answer


async def test_follow_with_a_line_after_it() -> None:
    """A FOLLOW that another line already follows sends everything available first, however much that is."""
    session = await connect()
    await session.say(b"CREATE t\n")
    await put(session.broker, T0, *[b"x" * 1000] * 3000)
    answer = await session.say(b"FOLLOW t earliest\nPING\n")
    assert answer.count(b"MESSAGE ") == 3000 and answer.endswith(b"\nEND 3012000\nPONG\n")
    assert await session.say(b"FOLLOW t latest\n\nPING\n") == b"END 3012000\nPONG\n"


async def test_follow_of_a_topic_that_is_dropped() -> None:
    """A FOLLOW ends with an error when its topic is dropped."""
    session, other = await sessions(2)
    await other.say(b"PRODUCE t one\n")
    assert await session.say(b"FOLLOW t 0\n") == b"MESSAGE 0 3 one\n"
    await other.say(b"DROP t\n")
    assert (await session.hear()).startswith(b"ERR UNKNOWN_TOPIC")
    assert await session.say(b"\nPING\n") == b"PONG\n"


async def test_follow_of_a_topic_that_is_replaced() -> None:
    """A FOLLOW does not continue in a new topic of the same name, whose offsets are unrelated."""
    session, other = await sessions(2)
    await other.say(b"CREATE t\n")
    await put(other.broker, T0, *[b"x" * 1000] * 1000)
    session.transport.room = 1000
    assert (await session.say(b"FOLLOW t 0\n")).startswith(b"MESSAGE 0 1000 xxx")
    await other.say(b"DROP t\nCREATE t\n")
    await put(other.broker, T0, *[b"y" * 1000] * 1000)
    session.transport.read()
    assert (await session.hear()).startswith(b"ERR UNKNOWN_TOPIC topic 't' was dropped")


# -- the end of a connection -------------------------------------------------------------------------------------------


async def test_eof_answers_everything() -> None:
    """A client that closes its side (nc < file) gets all its answers before the connection closes."""
    session = await connect()
    await session.say(b"CREATE t\n")
    session.broker.store.held = True
    session.connection.data_received(b"PRODUCE t a\nPRODUCE t b\nPING\n")
    assert session.connection.eof_received() is True
    assert await session.hear() == b"" and not session.transport.closed
    await session.broker.store.commit()
    assert await session.hear() == b"OK 0\nOK 5\nPONG\n"
    assert session.transport.closed


@pytest.mark.parametrize("rest", [b"PRODUCE t half", b"WRITE t 10\nhalf", b"WRITE t 4\nhalf", b"P"])
async def test_eof_within_a_request(rest: bytes) -> None:
    """An unfinished line or message is not executed, and the client gets an error before the connection closes."""
    session = await connect()
    await session.say(b"CREATE t\n")
    session.connection.data_received(rest)
    session.connection.eof_received()
    assert (await session.hear()).startswith(b"ERR UNFINISHED_LINE ")
    assert session.transport.closed and not await stored(session.broker, T0)


async def test_eof_lets_follow_finish() -> None:
    """A FOLLOW whose client has closed its side sends the existing messages and ends."""
    session = await connect()
    await session.say(b"PRODUCE t one\nPRODUCE t two\n")
    session.connection.data_received(b"FOLLOW t 0\n")
    session.connection.eof_received()
    assert await session.hear() == b"MESSAGE 0 3 one\nMESSAGE 7 3 two\nEND 14\n"
    assert session.transport.closed
    session = Session(session.broker)
    assert await session.say(b"FOLLOW t 14\n") == b""
    session.connection.eof_received()
    assert await session.hear() == b"END 14\n"
    assert session.transport.closed


async def test_eof_before_follow_begins() -> None:
    """A FOLLOW that begins after its client has closed its side ends, too. TLS reports this even if nobody reads."""
    session = await connect()
    await session.say(b"CREATE t\n")
    session.broker.store.held = True
    session.connection.data_received(b"PRODUCE t one\nFOLLOW t 0\n")
    session.connection.eof_received()
    await session.broker.store.commit()
    assert await session.hear() == b"OK 0\nMESSAGE 0 3 one\nEND 7\n"
    assert session.transport.closed


async def test_connection_lost_within_a_request() -> None:
    """A lost connection leaves no task or timer, and requests that had not begun are not executed."""
    session = await connect()
    await session.say(b"CREATE t\n")
    session.broker.store.held = True
    await session.say(b"PRODUCE t a\nDROP t\n")
    session.connection.connection_lost(ConnectionResetError())
    await session.broker.store.commit()
    await settle()
    assert session.broker.topics.get("t") and await stored(session.broker, T0) == b"\0\0\0\x01a"
    assert session.lost == [session.connection] and session.time.timer_count == 0


LOST_DURING: list[Callable[[Session], object]] = [
    lambda session: session.connection.data_received(b"FOLLOW t latest\n"),
    lambda session: session.connection.data_received(b"CONSUME t 0 100000\n"),
]


@pytest.mark.parametrize("number", range(len(LOST_DURING)))
async def test_lost_while_reading(number: int) -> None:
    """A reading ends with its connection."""
    session = await connect()
    await session.say(b"CREATE t\n")
    await put(session.broker, T0, *[b"x" * 1000] * 3000)
    session.transport.room = 10_000
    LOST_DURING[number](session)
    await settle()
    session.transport.written.clear()
    session.connection.connection_lost(None)
    await settle()
    assert session.connection._task is None
    assert not session.transport.written


async def test_drain_finishes_requests_in_progress() -> None:
    """Draining answers the appends in progress, accepts no more requests, and closes."""
    session = await connect()
    await session.say(b"CREATE t\n")
    session.broker.store.held = True
    await session.say(b"PRODUCE t a\nPING\n")
    drained = asyncio.create_task(session.connection.drain())
    await settle()
    session.connection.data_received(b"PRODUCE t b\n")
    assert not drained.done()
    await session.broker.store.commit()
    assert await session.hear() == b"OK 0\n"
    await drained
    assert session.transport.closed and session.lost


async def test_drain_of_a_client_that_has_sent_more() -> None:
    """A socket with unread lines is not closed at once, which would reset it and lose answers."""
    session = await connect()
    eofs: list[bool] = []
    session.transport.can_write_eof = lambda: True  # type: ignore[method-assign]
    session.transport.write_eof = lambda: eofs.append(session.transport.closed)  # type: ignore[method-assign]
    await session.say(b"CREATE t\n")
    session.broker.store.held = True
    await session.say(b"PRODUCE t a\nPING\n")
    assert not session.transport.reading
    session.time.advance(20)
    drained = asyncio.create_task(session.connection.drain())
    await settle()
    await session.broker.store.commit()
    assert await session.hear() == b"OK 0\n"
    assert eofs == [False] and session.transport.reading and not session.transport.closed
    session.time.advance(2)
    await drained


async def test_drain_idle_and_following() -> None:
    """Draining closes an idle connection at once, and ends a FOLLOW with END."""
    session = await connect()
    await session.connection.drain()
    assert session.transport.closed
    await session.connection.drain()
    session = await connect()
    await session.say(b"CREATE t\n")
    await session.say(b"FOLLOW t 0\n")
    await session.connection.drain()
    assert await session.hear() == b"END 0\n"


async def test_a_connection_is_small() -> None:
    """An idle connection uses less than 10 KB, so that 1,000 of them stay far below 20 MB."""
    broker = await start_broker()
    loop, session = asyncio.get_running_loop(), Session(broker)
    tracemalloc.start()
    before = tracemalloc.get_traced_memory()[0]
    connections = [TextConnection(broker, CONFIG, session.security, loop=loop, clock=session.time) for _ in range(100)]
    for connection in connections:
        connection.connection_made(session.transport)
    size = (tracemalloc.get_traced_memory()[0] - before) / len(connections)
    tracemalloc.stop()
    for connection in connections:
        connection.connection_lost(None)
    assert size < 10_000, size
