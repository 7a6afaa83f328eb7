"""The fuzz target for the text parser: however input is split, it yields the same requests and buffers little."""

from collections.abc import Callable, Iterator
from contextlib import contextmanager
from typing import Any

from tests.fuzz.target import Target

from logmq.limits import COMMAND_LINE_SIZE_MAX
from logmq.protocols.text.parser import Parser
from logmq.protocols.text.requests import Consume, Invalid, ProduceMessages

_MESSAGE_SIZE_MAX = 1000


def _requests(chunks: list[bytes]) -> list[Any]:
    """What the chunks ask for, with runs taken apart: how lines are gathered depends on where the chunks end."""
    parser = Parser(lambda topic: _MESSAGE_SIZE_MAX)
    found: list[Any] = []
    for chunk in chunks:
        parser.feed(chunk)
        while (request := parser.next_request()) is not None:
            found += _singly(request)
        assert parser.pending_size <= COMMAND_LINE_SIZE_MAX + _MESSAGE_SIZE_MAX + len(chunk)
    last = parser.end()
    return found if last is None else [*found, *_singly(last)]


def _singly(request: Any) -> list[Any]:
    if isinstance(request, ProduceMessages):
        order = request.order or [0] * len(request.payloads[0])
        streams = [iter(payloads) for payloads in request.payloads]
        return [(request.partitions[index], next(streams[index])) for index in order]
    if isinstance(request, Consume):
        return [(request.partition, offset) for offset in request.offsets]
    return [type(request.error).__name__ if isinstance(request, Invalid) else request]


def _run(data: bytes) -> None:
    size = 1 + len(data) // 7
    pieces = [data[start : start + size] for start in range(0, len(data), size)]
    whole, cut = _requests([data]), _requests(pieces)
    assert whole == cut, f"{whole} in one chunk, {cut} in pieces of {size}"


@contextmanager
def _opened() -> Iterator[Callable[[bytes], None]]:
    yield _run


TEXT = Target(
    "text",
    _opened,
    words=(
        b"\n",
        b"\r\n",
        b" ",
        b"PRODUCE ",
        b"CONSUME ",
        b"WRITE t 5\n",
        b"FOLLOW ",
        b"SEND t length=5\n",
        b" -- ",
        b"delay=",
        b"t/1",
        b"\x00",
        b"-1",
        b"9" * 30,
    ),
)
