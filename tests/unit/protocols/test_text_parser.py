"""The parser, with chunks cut anywhere, lines of any length and bytes of any kind."""

import random
import sys
import tracemalloc
from collections.abc import Iterable
from itertools import pairwise

import pytest
from hypothesis import example, given
from hypothesis import strategies as st
from tests.support.growth import assert_time_grows_little

from logmq.errors import LogMQError
from logmq.limits import COMMAND_LINE_SIZE_MAX
from logmq.model import TopicPartition
from logmq.protocols.text.commands import parse_line
from logmq.protocols.text.parser import Parser
from logmq.protocols.text.requests import Blank, Consume, Invalid, Ping, ProduceMessages, Request

MESSAGE_SIZE_MAX = 50
"""Small, so that lines that are too long are easily generated. A line may be `COMMAND_LINE_SIZE_MAX` longer."""


def parser(message_size_max: int = MESSAGE_SIZE_MAX) -> Parser:
    return Parser(lambda _topic: message_size_max)


def take(parsing: Parser) -> list[Request]:
    """All complete requests."""
    requests = []
    while (request := parsing.next_request()) is not None:
        requests.append(request)
    return requests


def flat(requests: Iterable[Request]) -> list[object]:
    """The same requests with one item per line, so that runs of different lengths can be compared."""
    lines: list[object] = []
    for request in requests:
        if isinstance(request, ProduceMessages):
            rest = [iter(payloads) for payloads in request.payloads]
            order = [0] * len(request.payloads[0]) if request.order is None else request.order
            lines += [("PRODUCE", request.partitions[slot], next(rest[slot])) for slot in order]
            assert not any(list(each) for each in rest)
            assert len(set(request.partitions)) == len(request.partitions)
        elif isinstance(request, Consume):
            lines += [("CONSUME", request.partition, offset) for offset in request.offsets]
        elif isinstance(request, Invalid):
            lines.append((type(request.error), str(request.error)))
        else:
            lines.append(request)
    return lines


def parse_whole(data: bytes) -> list[object]:
    parsing = parser()
    parsing.feed(data)
    return flat(take(parsing))


def parse_pieces(data: bytes, cuts: Iterable[int]) -> list[object]:
    parsing = parser()
    requests: list[Request] = []
    bounds = [0, *sorted(cut % (len(data) + 1) for cut in cuts), len(data)]
    for start, stop in pairwise(bounds):
        parsing.feed(data[start:stop])
        requests += take(parsing)
    return flat(requests)


def test_a_parsed_chunk_is_released() -> None:
    """An idle connection does not keep the last chunk, which may have 256 KiB."""
    parsing, chunk = parser(), b"PING\n" * 1000
    before = sys.getrefcount(chunk)
    parsing.feed(chunk)
    assert len(take(parsing)) == 1000
    assert sys.getrefcount(chunk) == before


_TOPICS = st.sampled_from([b"t", b"u", b"t/0", b"t/1", b"longer.topic-name_1", b"../x", b"", b"t/x", b"t\x00"])
_PAYLOADS = st.binary(max_size=60) | st.sampled_from([b"", b"\r", b"a", b"PRODUCE t x"])
_NEWLINES = st.sampled_from([b"\n", b"\n", b"\n", b"\r\n"])
_OFFSETS = st.sampled_from(
    [b"0", b"17", b"1234567890123456789", b"99999999999999999999", b"-1", b"earliest", b"x", b""]
)
_LONG = st.sampled_from([COMMAND_LINE_SIZE_MAX - 20, COMMAND_LINE_SIZE_MAX + 1, 4200, 9000]).map(
    lambda size: b"x" * size
)


def _join(*parts: object) -> st.SearchStrategy[bytes]:
    return st.tuples(*[part if isinstance(part, st.SearchStrategy) else st.just(part) for part in parts]).map(b"".join)


_COMMANDS = st.sampled_from([b"PRODUCE ", b"PRODUCE ", b"produce ", b"PRODUCE  ", b"PRODUCE"])
_LINES = st.one_of(
    _join(_COMMANDS, _TOPICS, b" ", _PAYLOADS, _NEWLINES),
    _join(_COMMANDS, _TOPICS, b" ", _LONG, _NEWLINES),
    _join(_COMMANDS, _LONG, b" x", _NEWLINES),
    _join(b"CONSUME ", _TOPICS, b" ", _OFFSETS, _NEWLINES),
    _join(b"CONSUME ", _TOPICS, b" ", _OFFSETS, b" 10", _NEWLINES),
    st.binary(max_size=60).flatmap(
        lambda body: _join(b"WRITE ", _TOPICS, b" %d" % len(body), _NEWLINES, body, _NEWLINES)
    ),
    _join(b"WRITE t ", st.sampled_from([b"5", b"x", b"51", b"4000", b"0"]), _NEWLINES, st.binary(max_size=8), b"\n"),
    st.sampled_from([b"PING\n", b"ping\r\n", b"\n", b"\r\n", b"TOPICS\n", b"FOLLOW t 0\n", b"WHAT is this\n", b" \n"]),
    _join(st.binary(max_size=30), _NEWLINES),
    _join(_LONG, _NEWLINES),
)
_RUNS = st.tuples(_LINES, st.sampled_from([1, 1, 1, 2, 3, 12, 40])).map(lambda run: run[0] * run[1])
_INPUTS = st.lists(_RUNS, max_size=12).map(b"".join)


@given(data=_INPUTS, cuts=st.lists(st.integers(0, 100_000), max_size=20))
@example(data=b"WRITE t 2\r\nhi\r\nPING\n", cuts=[11, 12, 13, 14, 15])
@example(data=b"PRODUCE t " + b"x" * 4200 + b"\nPING\n", cuts=[4146, 4147])
@example(data=b"PRODUCE t a\n" * 40 + b"PRODUCE t " + b"x" * 4200 + b"\n" + b"PRODUCE t a\n" * 40, cuts=[480])
def test_chunks_make_no_difference(data: bytes, cuts: list[int]) -> None:
    """The requests do not depend on how the input is cut into chunks."""
    assert parse_pieces(data, cuts) == parse_whole(data)


@given(data=_INPUTS.map(lambda data: data[:6000]))
def test_byte_by_byte(data: bytes) -> None:
    """The requests are the same for the smallest chunks."""
    assert parse_pieces(data, range(len(data))) == parse_whole(data)


def by_grammar(line: bytes) -> object:
    """A line without its newline, parsed by the grammar alone."""
    line = line.removesuffix(b"\r")
    if not line.strip():
        return Blank()
    try:
        parsed = parse_line(line)
    except LogMQError as error:
        return type(error), str(error)
    assert not isinstance(parsed, str)
    return flat([parsed])[0]  # type: ignore[list-item]


@given(
    st.lists(
        st.tuples(
            st.one_of(
                _join(_COMMANDS, _TOPICS, b" ", _PAYLOADS.map(lambda payload: payload.replace(b"\n", b""))),
                _join(b"CONSUME ", _TOPICS, b" ", _OFFSETS),
                st.integers(0, 2**63 - 1).map(lambda offset: b"CONSUME t %d" % offset),
                st.sampled_from([b"PING", b"PRODUCE t", b"CONSUME t", b"", b"CONSUME t 1 2"]),
            ),
            st.sampled_from([1, 1, 2, 9, 30]),
        ).map(lambda run: [run[0]] * run[1]),
        max_size=15,
    )
)
def test_bulk_equals_line_by_line(runs: list[list[bytes]]) -> None:
    """Runs that are parsed in one go give the same requests as the grammar does line by line."""
    lines = [line for run in runs for line in run]
    parsing = parser(100)
    parsing.feed(b"".join(line + b"\n" for line in lines))
    assert flat(take(parsing)) == [by_grammar(line) for line in lines]


@given(chunks=st.lists(st.binary(max_size=300), max_size=30))
def test_random_bytes(chunks: list[bytes]) -> None:
    """No input raises an exception, and the parser keeps a bounded part of it."""
    parsing = parser()
    for chunk in chunks:
        parsing.feed(chunk)
        take(parsing)
        assert parsing.pending_size <= COMMAND_LINE_SIZE_MAX + MESSAGE_SIZE_MAX + 300
    parsing.end()


@pytest.mark.parametrize("rounds", [100, pytest.param(20_000, marks=[pytest.mark.long, pytest.mark.timeout(1200)])])
def test_random_bytes_at_length(rounds: int) -> None:
    """Megabytes of bytes that resemble commands raise no exception, and memory stays flat."""
    seed = 20240601 + rounds
    print("seed", seed)
    rng = random.Random(seed)
    words = [b"PRODUCE ", b"CONSUME ", b"WRITE ", b"t ", b"u/1 ", b"\n", b"\n", b"\r\n", b"12", b" ", b"x" * 50, b"\0"]
    parsing = parser()
    for _ in range(rounds):
        chunk = b"".join(rng.choices(words, k=rng.randrange(1, 3000)))
        parsing.feed(chunk)
        while parsing.next_request() is not None:
            pass
        assert parsing.pending_size <= COMMAND_LINE_SIZE_MAX + MESSAGE_SIZE_MAX + len(chunk)


def test_a_run_is_one_request() -> None:
    """Successive PRODUCE lines become one request, even for several topics in any order."""
    parsing = parser()
    parsing.feed(b"PRODUCE t a\n" * 100)
    assert take(parsing) == [ProduceMessages([TopicPartition("t", 0)], [[b"a"] * 100], None, 1200)]
    parsing.feed(b"PRODUCE t a\nPRODUCE u/2 b\n" * 50)
    (request,) = take(parsing)
    assert request == ProduceMessages(
        [TopicPartition("t", 0), TopicPartition("u", 2)], [[b"a"] * 50, [b"b"] * 50], [0, 1] * 50, 1300
    )
    parsing.feed(b"CONSUME t 1\nCONSUME t 2\nCONSUME u 3\n")
    assert take(parsing) == [
        Consume(TopicPartition("t", 0), [1, 2]),
        Consume(TopicPartition("u", 0), [3]),
    ]


def test_order_within_a_partition() -> None:
    """The messages of a partition keep their order, however it is spelled."""
    parsing = parser()
    parsing.feed(b"PRODUCE t a\nPRODUCE t/0 b\nproduce t c\n")
    assert take(parsing) == [ProduceMessages([TopicPartition("t", 0)], [[b"a", b"b", b"c"]], None, 38)]


def test_requests_come_one_by_one() -> None:
    """Lines stay bytes until they are asked for, and more bytes can be added before that."""
    parsing = parser()
    parsing.feed(b"PING\nPING\nPI")
    assert parsing.next_request() == Ping()
    assert parsing.has_input
    parsing.feed(b"NG\n")
    assert take(parsing) == [Ping(), Ping()]
    assert not parsing.has_input


@pytest.mark.parametrize(
    ("head", "size"),
    [(b"PRODUCE t ", 3 << 20), (b"WHAT ", 3 << 20), (b"PRODUCE " + b"t" * 300, 3 << 20), (b"", 3 << 20)],
)
def test_a_line_too_long_is_not_kept(head: bytes, size: int) -> None:
    """A line that is too long is refused once, as soon as that is known, and skipped without being stored."""
    parsing = parser()
    parsing.feed(head)
    requests: list[Request] = []
    tracemalloc.start()
    for _ in range(size // 65536):
        parsing.feed(b"x" * 65536)
        requests += take(parsing)
        assert parsing.pending_size == 0
    peak = tracemalloc.get_traced_memory()[1]
    tracemalloc.stop()
    assert len(requests) == 1 and isinstance(requests[0], Invalid)
    assert peak < 500_000
    parsing.feed(b"\nPING\n")
    assert take(parsing) == [Ping()]


def test_a_body_too_long_is_not_kept() -> None:
    """The bytes of a WRITE that is refused are skipped exactly, without being stored."""
    parsing = parser()
    parsing.feed(b"WRITE t 3000000\r\n")
    (refusal,) = take(parsing)
    assert isinstance(refusal, Invalid)
    for _ in range(3):
        parsing.feed(b"PING\n" * 200_000)
        assert take(parsing) == [] and parsing.pending_size == 0
    parsing.feed(b"\nPING\n")
    assert take(parsing) == [Ping()]


def test_a_huge_length_is_only_counted() -> None:
    """A WRITE may announce more bytes than fit into memory; nothing is allocated for them."""
    parsing = parser(1 << 40)
    parsing.feed(b"WRITE t 1000000000000\nabc")
    assert take(parsing) == [] and parsing.awaits_body
    assert parsing.pending_size == 3


def test_long_names_are_not_remembered() -> None:
    """The cache of parsed prefixes does not keep those that are too long."""
    tracemalloc.start()
    before = tracemalloc.get_traced_memory()[0]
    for number in range(40):
        for command in (b"PRODUCE", b"CONSUME"):
            parsing = parser(1 << 20)
            parsing.feed(b"%b %d%b x\n" % (command, number, b"x" * 50_000))
            assert isinstance(parsing.next_request(), Invalid)
    grown = tracemalloc.get_traced_memory()[0] - before
    tracemalloc.stop()
    assert grown < 200_000


def test_limits_are_exact() -> None:
    """A line may be exactly as long as the limits allow, and not a byte longer."""
    longest = COMMAND_LINE_SIZE_MAX + MESSAGE_SIZE_MAX
    for size, fits in ((longest, True), (longest + 1, False)):
        line = b"PRODUCE t " + b"x" * (size - 10)
        for chunks in ([line + b"\n"], [line, b"\n"], [line[:4097], line[4097:] + b"\n"]):
            parsing = parser()
            requests = []
            for chunk in chunks:
                parsing.feed(chunk)
                requests += take(parsing)
            assert [isinstance(request, ProduceMessages) for request in requests] == [fits]
    for size, fits in ((COMMAND_LINE_SIZE_MAX, True), (COMMAND_LINE_SIZE_MAX + 1, False)):
        parsing = parser()
        parsing.feed(b"CREATE t a=" + b"x" * (size - 11) + b"\n")
        assert [isinstance(request, Invalid) for request in take(parsing)] == [not fits]


ATTACKS = {
    "alternating topics": b"PRODUCE t x\nPRODUCE u x\n",
    "runs just too short to be runs": b"PRODUCE t x\n" * 5 + b"PRODUCE u x\n",
    "runs cut by another command": b"PRODUCE t x\n" * 20 + b"PING\n",
    "consume runs with a spoiler": b"CONSUME t 1\n" * 10 + b"CONSUME t x\n",
    "consume with a count": b"CONSUME t 1 1\n",
    "alternating consumes": b"CONSUME t 1\nCONSUME u 1\n",
    "bodies": b"WRITE t 1\nx\n",
    "nothing": b"\n",
    "errors": b"x\n",
    "produce and ping": b"PRODUCE t x\nPING\n",
    "produce and no space": b"PRODUCE\n",
    "many topics": b"".join(b"PRODUCE topic%d x\n" % number for number in range(6000)),
    "many short runs": b"".join(b"PRODUCE topic%d x\n" % number * 6 for number in range(1000)),
}


@pytest.mark.parametrize("name", ATTACKS)
def test_time_grows_with_the_input_only(name: str) -> None:
    """No pattern of lines makes the time grow faster than the input: 12 times as much takes less than 12 squared."""

    def run(size: int) -> None:
        data = (ATTACKS[name] * (size // len(ATTACKS[name]) + 1))[:size]
        parsing = parser(1 << 20)
        parsing.feed(b"PRODUCE t x\n" * 5000)  # so that it expects long runs
        assert parsing.next_request() is not None
        parsing.feed(data)
        while parsing.next_request() is not None:
            pass

    assert_time_grows_little(run, 10_000)


def test_small_pieces_of_a_large_line() -> None:
    """A large message in small chunks is not scanned again for each chunk."""

    def run(count: int) -> None:
        parsing = parser(4 << 20)
        parsing.feed(b"PRODUCE t ")
        for _ in range(count):
            parsing.feed(b"x" * 50)
            assert parsing.next_request() is None
        parsing.feed(b"\n")
        (request,) = take(parsing)
        assert isinstance(request, ProduceMessages) and len(request.payloads[0][0]) == 50 * count

    assert_time_grows_little(run, 2_500)
