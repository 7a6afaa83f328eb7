"""The lines that clients read, the table of error codes, and the page that documents them."""

import asyncio
import importlib
import pkgutil
import random
import re
from pathlib import Path

import pytest
from tests.unit.protocols.error_classes import subclasses_of
from tests.unit.protocols.text_broker import add_topic, start_broker
from tests.unit.protocols.text_session import REQUESTS, Session

import logmq
from logmq.broker.consuming.values import PlainMessages, messages_of
from logmq.broker.producing.values import append_of
from logmq.errors import LogMQError, UnknownTopic
from logmq.limits import COMMAND_LINE_SIZE_MAX, CONSUME_COUNT_MAX
from logmq.model import Format, TopicPartition
from logmq.protocols.text import answers, handlers, requests
from logmq.protocols.text.commands import COMMANDS
from logmq.protocols.text.parser import Parser
from logmq.records import frames
from logmq.storage.engine import Chunk

HASHING = {"ADDUSER", "AUTH", "PASSWORD"}
"""Commands whose answers wait until a thread has hashed a password."""
SENT_BEFORE_THE_PARSER = {"TOO_MANY_CONNECTIONS", "TLS_REQUIRED", "WRONG_PROTOCOL"}
"""Codes that the listener and the protocol detector send."""
PAGE = Path(logmq.__file__).parents[2] / "docs" / "reference" / "text-protocol.md"


_ELSEWHERE = (
    "logmq.api.",
    "logmq.embedded.",
    "logmq.broker.migration.",
    "logmq.cli.",
    "logmq.client.",
    "logmq.django.",
    "logmq.load.",
    "logmq.sqlalchemy.",
    "logmq.storage.",
    "logmq.broker.streams.",
    "logmq.protocols.kafka.",
    "logmq.protocols.http.",
)


def _errors() -> set[type[LogMQError]]:
    """All errors of the broker. The command line, the client, engines, other protocols and streams have their own."""
    for module in pkgutil.walk_packages(logmq.__path__, "logmq."):
        if not f"{module.name}.".startswith(_ELSEWHERE) and not module.name.endswith("__main__"):
            importlib.import_module(module.name)
    return {
        each
        for each in subclasses_of(LogMQError)
        if each.__module__.startswith("logmq.") and not each.__module__.startswith(_ELSEWHERE)
    }


def test_every_error_has_a_code() -> None:
    """The table has a code for every error that the broker can raise."""
    missing = {each.__qualname__ for each in _errors()} - {each.__qualname__ for each in answers.CODES}
    assert not missing


def test_errors_without_a_code() -> None:
    """An error without a code gets the code of its nearest base class that has one."""

    class SurpriseError(UnknownTopic):
        pass

    assert answers.error_line(SurpriseError("x")).startswith(b"ERR UNKNOWN_TOPIC ")


def test_codes_are_words() -> None:
    """A code is one word in capitals."""
    for code in answers.CODES.values():
        assert re.fullmatch(r"[A-Z]+(_[A-Z]+)*", code)


@pytest.mark.parametrize("reason", ["two\nlines", "carriage\rreturn", "\x00 \udc80 \u2028", "long " * 500])
def test_an_error_is_one_line(reason: str) -> None:
    """The answer is one line of bounded length, whatever the reason contains."""
    line = answers.error_line(LogMQError(reason))
    assert line.count(b"\n") == 1 and line.endswith(b"\n") and b"\r" not in line and len(line) < 3000


def test_error_line() -> None:
    """ERR, the code, the reason."""
    assert answers.error_line(UnknownTopic("x")) == (
        b"ERR UNKNOWN_TOPIC there is no topic 'x'; create it, or produce to it if auto_create_topics is on\n"
    )


def test_acks() -> None:
    """Bulk answers equal those made one by one, for equal and unequal lengths."""
    seed = 7
    print("seed", seed)
    rng = random.Random(seed)
    for sizes in ([0], [5] * 40, [rng.randrange(9000) for _ in range(50)], [4100, 1]):
        _, starts = frames.encode([b"x" * size for size in sizes])
        assert answers.acks(1000, starts) == b"".join(b"OK %d\n" % (1000 + start) for start in starts)


def test_messages() -> None:
    """Payloads are unchanged in their lines, even if they contain percent signs."""
    payloads = [b"a", b"", b"%d %s %%", b"\n", b"\xff"]
    lines = answers.messages([1, 2, 3, 4, 5], payloads)
    assert lines == b"MESSAGE 1 1 a\nMESSAGE 2 0 \nMESSAGE 3 8 %d %s %%\nMESSAGE 4 1 \n\nMESSAGE 5 1 \xff\n"


def test_plain_messages_are_found_as_needed() -> None:
    """Frames are found only as far as they are asked for, and earlier calls do not change the result."""
    seed = 11
    print("seed", seed)
    rng = random.Random(seed)
    payloads = [b"x" * rng.choice([3, 3, 3, rng.randrange(50)]) for _ in range(300)]
    data, starts = frames.encode(payloads)
    offsets = [700 + start for start in starts]
    chunk = Chunk(700, 700 + len(data), data)
    first = PlainMessages(chunk)
    assert first.find(700, 1) == 0 and len(first.offsets) == 1
    assert first.payloads(0, 1) == payloads[:1]
    for _ in range(200):
        decoded = PlainMessages(chunk)
        for _ in range(3):
            number, count = rng.randrange(300), rng.randrange(1, 40)
            index = decoded.find(offsets[number] - rng.choice([0, 0, 1]), count)
            assert decoded.offsets[index] == offsets[number]
            stop = min(index + count, 300)
            assert len(decoded.offsets) >= stop
            assert decoded.payloads(index, stop) == payloads[number : number + count]
        assert decoded.find(offsets[-1] + 1, 5) == len(decoded.offsets) == 300


@pytest.mark.parametrize("format", list(Format))
async def test_messages_round_trip(format: Format) -> None:
    """What is appended is read, in each format."""
    topic = await add_topic(await start_broker(), "t", format)
    append = append_of(topic, TopicPartition("t", 0), [b"one", b"", b"three"], 5)
    decoded = messages_of(topic, Chunk(0, append.offset_count, bytes(append.data)))
    assert decoded.find(0, 3) == 0
    assert decoded.payloads(0, 3) == [b"one", b"", b"three"]


def test_every_request_is_answered() -> None:
    """Each kind of request is handled either by the connection itself or by exactly one of the tables."""
    own = {
        requests.ProduceMessages, requests.Consume, requests.ConsumeEdge, requests.ConsumeMany, requests.Follow,
        requests.Send, requests.Take, requests.Done, requests.Quit, requests.Blank, requests.Invalid,
    }  # fmt: skip
    assert own | set(handlers.IMMEDIATE) | set(handlers.AWAITED) == REQUESTS
    assert not set(handlers.IMMEDIATE) & set(handlers.AWAITED)


def test_examples_are_commands() -> None:
    """Each example is valid and begins with its command."""
    for command in COMMANDS.values():
        parser = Parser(lambda _topic: 1 << 20)
        parser.feed(command.example.encode() + b"\n")
        request = parser.next_request()
        assert command.example.startswith(command.name) and not isinstance(request, requests.Invalid)
        assert request is not None or parser.awaits_body


def test_the_docs_list_every_command() -> None:
    """docs/reference/text-protocol.md has each command's form, effect, answers and example."""
    page = PAGE.read_text(encoding="utf-8").replace("\\|", "|")
    for command in COMMANDS.values():
        assert f"\n| `{command.usage}` | " in page, command.usage
        assert f"\n{command.example}\n" in page or f"> {command.example}\n" in page, command.example
        for answer in re.findall(r"[A-Z]{2,}(?: <[a-z ]+>)*", command.answers):
            assert answer in page, answer


def test_the_docs_list_every_right() -> None:
    """docs/reference/text-protocol.md lists the rights of each command as the table has them."""
    page = PAGE.read_text(encoding="utf-8").replace("\\|", "|")
    needed = dict(re.findall(r"^\| `([A-Z]+)\b.*` \| .* \| (.*) \|$", page, re.MULTILINE))
    assert needed == {command.name: command.rights.words for command in COMMANDS.values()}


def test_the_docs_list_every_error_code() -> None:
    """docs/reference/text-protocol.md explains each code once, and no other."""
    errors = PAGE.read_text(encoding="utf-8").partition("## Errors")[2]
    rows = re.findall(r"^\| (`[A-Z_]+`(?:, `[A-Z_]+`)*) \|", errors, re.MULTILINE)
    documented = [code for row in rows for code in re.findall("[A-Z_]+", row)]
    assert sorted(documented) == sorted({*answers.CODES.values(), *SENT_BEFORE_THE_PARSER})


def test_the_docs_state_the_limits() -> None:
    """docs/reference/text-protocol.md has the numbers of the parser."""
    page = PAGE.read_text(encoding="utf-8")
    assert f"{COMMAND_LINE_SIZE_MAX:,} bytes" in page and f"{CONSUME_COUNT_MAX:,}" in page


async def test_the_documented_sessions_match_the_broker(monkeypatch: pytest.MonkeyPatch) -> None:
    """The conversations on the page, held in order with one broker, get the answers that it shows.

    There, `...` stands for any text.
    """
    monkeypatch.setattr("logmq.broker.queues.core.locks.RANDOM.randrange", lambda *_: 0x5F3A9C01D1)  # for the receipts
    broker = await start_broker()
    session, other = Session(broker), Session(broker)
    blocks = re.findall(r"```text\n(.*?)```", PAGE.read_text(encoding="utf-8"), re.DOTALL)
    for block in blocks:
        if not block.startswith("> "):
            continue
        expected = heard = b""
        for line in block.splitlines():
            if line.startswith("> "):
                said = await session.say(line[2:].encode() + b"\n")
                while not said and line.split()[1] in HASHING:
                    await asyncio.sleep(0.001)
                    said = await session.hear()
                heard += said
            elif line.startswith("(another client: "):
                await other.say(line.removeprefix("(another client: ").removesuffix(")").encode() + b"\n")
                heard += await session.hear()
            else:
                expected += line.encode() + b"\n"
        assert re.fullmatch(re.escape(expected).replace(rb"\.\.\.", b".*"), heard, re.DOTALL), heard.decode()
    assert session.transport.closed
    await broker.stop()
