"""Streamed bodies, processed slice by slice: a task reads ahead while the previous slice is being processed.

    body        |....|..........|.......|....        as it arrives
    slices      | a  |   b               |           whole parts that arrived during the previous slice

A splitter defines what a part is: a line, or a JSON object.
"""

import asyncio
import re
from collections.abc import AsyncIterator, Iterator
from contextlib import asynccontextmanager, suppress
from typing import Protocol

from starlette.requests import ClientDisconnect, Request

from logmq.errors import LogMQError
from logmq.limits import HTTP_SLICE_SIZE, TRANSIT_SMALL_SIZE
from logmq.protocols.http.calls.throttling import wait_to_produce
from logmq.protocols.http.problems import InvalidInput
from logmq.protocols.http.requests.bodies import body_too_large, chunks_of, wrong_encoding
from logmq.protocols.http.requests.body_memory import memory_of
from logmq.values.text import NotText, TextDecoder

_SLICES_SIZE = 4 * HTTP_SLICE_SIZE
"""The memory for two slices, each of which may end with a whole chunk."""


class Splitter(Protocol):
    """Finds whole parts in pieces that are split anywhere. It does no I/O."""

    def add(self, data: bytes) -> Iterator[bytes]:
        """Whole parts that end in `data`. Raises: InvalidInput."""
        ...

    def end(self) -> Iterator[bytes]:
        """The rest at the end of the body, if it is a part. Raises: InvalidInput."""
        ...

    @property
    def held_size(self) -> int:
        """Bytes of the incomplete part."""
        ...


class Slices:
    """The parts of a request's body, up to about two slices of them. Created by `slices_of`."""

    def __init__(self, request: Request, splitter: Splitter, part_size_max: int) -> None:
        self._request = request
        self._memory = memory_of(request)
        self._splitter = splitter
        self._part_size_max = part_size_max
        self._parts: list[bytes] = []
        self._size = 0
        self._error: Exception | None = None
        self._ended = False
        self._changed = asyncio.Event()
        self._taken = asyncio.Event()

    async def read(self) -> None:
        """Read the body until it ends or fails, which `next` reports."""
        text = TextDecoder()
        try:
            async for chunk in chunks_of(self._request):
                self._keep(self._splitter.add(text.decode(chunk).encode()))
                if self._splitter.held_size > self._part_size_max:
                    raise body_too_large(self._part_size_max, "one record")
                await self._wait_for_memory()
                while self._size >= HTTP_SLICE_SIZE:
                    self._taken.clear()
                    await self._taken.wait()
            self._keep(self._splitter.add(text.decode(b"", last=True).encode()))
            self._keep(self._splitter.end())
        except (LogMQError, ClientDisconnect) as error:
            self._error = error
        except NotText as error:
            self._error = wrong_encoding(error)
        self._ended = True
        self._changed.set()

    async def _wait_for_memory(self) -> None:
        """Take memory for a slice that has become large, and more if one of its parts is large by itself."""
        size = self._size + self._splitter.held_size
        if self._splitter.held_size > TRANSIT_SMALL_SIZE:
            await self._memory.wait_to_receive(size, None, _SLICES_SIZE + self._part_size_max)
        elif size > TRANSIT_SMALL_SIZE:
            await self._memory.wait_to_receive(size, _SLICES_SIZE, _SLICES_SIZE)

    def _keep(self, parts: Iterator[bytes]) -> None:
        for part in parts:
            self._parts.append(part)
            self._size += len(part)
        if self._parts:
            self._changed.set()

    async def next(self) -> list[bytes]:
        """The parts that arrived since the last call, at least one; none at the end of the body.

        Raises: InvalidInput, BodyTooLarge, BodyTooSlow, ClientDisconnect: after all parts that came before. Throttled.
        """
        if self._splitter.held_size <= TRANSIT_SMALL_SIZE:
            self._memory.release_slice()  # the last slice is with the broker, and the next slice takes a new turn
        await wait_to_produce(self._request)
        while not self._parts and not self._ended:
            self._changed.clear()
            await self._changed.wait()
        if not self._parts and self._error is not None:
            raise self._error
        parts, self._parts = self._parts, []
        self._size = 0
        self._taken.set()
        return parts


@asynccontextmanager
async def slices_of(request: Request, splitter: Splitter, part_size_max: int) -> AsyncIterator[Slices]:
    """Read ahead for as long as the context lasts."""
    slices = Slices(request, splitter, part_size_max)
    reading = asyncio.create_task(slices.read())
    try:
        yield slices
    finally:
        reading.cancel()
        with suppress(asyncio.CancelledError):
            await reading


class LineSplitter:
    """Runs of whole lines: a run is one part, so that there is no work per line."""

    def __init__(self) -> None:
        self._pieces: list[bytes] = []
        self.held_size = 0

    def add(self, data: bytes) -> Iterator[bytes]:
        """Yield the whole lines that end in `data` as one piece, and keep the rest for the next call."""
        end = data.rfind(b"\n") + 1
        if end:
            yield b"".join((*self._pieces, data[:end]))
            self._pieces.clear()
            self.held_size = 0
        self._pieces.append(data[end:])
        self.held_size += len(data) - end

    def end(self) -> Iterator[bytes]:
        """The last line, which need not have a line end."""
        if self.held_size:
            yield b"".join(self._pieces)
            self.held_size = 0


_STRUCTURE = re.compile(rb'["{}\[\]]')
_STRING_END = re.compile(rb'[^"\\]*+(?:\\.[^"\\]*+)*+"', re.DOTALL)


class ObjectSplitter:
    """JSON objects one after another, with or without white space in between (concatenated JSON).

    It only counts brackets outside strings, and leaves it to the decoder to check that an object is valid JSON.
    """

    def __init__(self) -> None:
        self._pieces: list[bytes] = []
        self._depth = 0
        self._in_string = False
        self._escaped = False
        """Whether the last byte was a backslash that escapes the next one."""
        self.held_size = 0

    def add(self, data: bytes) -> Iterator[bytes]:
        """Yield each JSON object that ends in `data`, and keep the rest for the next call. Raises: InvalidInput."""
        start = position = 0
        while (found := self._next_end(data, position)) is not None:
            position = found
            if self._depth == 0:
                yield b"".join((*self._pieces, data[start:position])).lstrip()
                self._pieces.clear()
                self.held_size = 0
                start = position
        if self._depth == 0:
            self._expect_space(data[start:])
        else:
            self._pieces.append(data[start:])
            self.held_size += len(data) - start

    def _next_end(self, data: bytes, position: int) -> int | None:
        """The position after the next bracket or string; None if none ends in `data`."""
        if self._in_string:
            return self._end_string(data, position)
        found = _STRUCTURE.search(data, position)
        if self._depth == 0:
            self._expect_space(data[position : found.start()] if found else data[position:])
        if found is None:
            return None
        mark = found[0]
        if self._depth == 0 and mark != b"{":
            raise _not_an_object(mark)
        if mark == b'"':
            self._in_string = True
            return self._end_string(data, found.end())
        self._depth += 1 if mark in b"{[" else -1
        return found.end()

    def _end_string(self, data: bytes, position: int) -> int | None:
        if self._escaped and position < len(data):
            self._escaped = False
            position += 1
        found = _STRING_END.match(data, position)
        if found is not None:
            self._in_string = False
            return found.end()
        if position < len(data):
            rest = data[position:]
            backslash_count = len(rest) - len(rest.rstrip(b"\\"))
            self._escaped = backslash_count % 2 == 1
        return None

    def end(self) -> Iterator[bytes]:
        """Check that nothing is left. Raises: InvalidInput."""
        if self.held_size:
            raise InvalidInput("the body ends in the middle of a JSON object")
        return iter(())

    def _expect_space(self, data: bytes) -> None:
        if rest := data.strip():
            raise _not_an_object(rest)


def _not_an_object(data: bytes) -> InvalidInput:
    return InvalidInput(f"expected a JSON object, found {data[:20].decode('utf-8', 'backslashreplace')!r}")
