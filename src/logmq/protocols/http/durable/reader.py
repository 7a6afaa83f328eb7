"""Reads a durable stream for one client, and encodes it as Server-Sent Events.

New content is sent as `data`, followed by the reader's position as `control`:

    event: data                 event: control
    data:[                      data:{"streamNextOffset": "...", "streamCursor": "...", "upToDate": true}
    data:{"a": 1},
    data:{"b": 2}
    data:]

Content types other than text and JSON are sent as base64.
"""

import asyncio
import re
from base64 import b64encode
from collections.abc import AsyncIterator, Iterator
from contextlib import contextmanager
from typing import Any

import msgspec

from logmq.broker.streams.content import joined
from logmq.broker.streams.reading import StreamChunk, read, wait_for_more
from logmq.broker.streams.refusals import StreamRefusal
from logmq.broker.streams.state import DurableStream
from logmq.broker.streams.streams import Streams
from logmq.broker.streams.text import CUT_SIZE_MAX, PartialText, may_continue
from logmq.errors import LogMQError
from logmq.limits import STREAM_EVENTS_TIME_MAX_S, STREAM_READ_SIZE
from logmq.protocols.http.context import HttpContext
from logmq.protocols.http.durable.calls import StreamProblem
from logmq.protocols.http.durable.offsets import offset_text
from logmq.protocols.http.problems import problem_of
from logmq.protocols.http.requests.bodies import event_of
from logmq.security.access import Access, Operation, ResourceType


class DurableReader:
    """Reads one stream for one client."""

    def __init__(self, context: HttpContext, access: Access, streams: Streams, stream: DurableStream) -> None:
        self.streams = streams
        self.stream = stream
        self._access = access
        self._stopping = context.stopping

    async def read(self, offset: int, size_max: int = STREAM_READ_SIZE) -> StreamChunk:
        """Read about `size_max` bytes of the stream that follow `offset`.

        Raises: UnknownStream, OffsetGone, Damaged; NotAuthorized: the right was revoked while the client waited for
        more.
        """
        self._access.require(Operation.READ, ResourceType.TOPIC, self.stream.name)
        return await read(self.streams, self.stream, offset, size_max)

    async def wait_for_more(self, offset: int, timeout_s: float) -> None:
        """Wait until there is more after an offset, until the stream, the client's right or the broker ends, or for
        `timeout_s`."""
        revoked = self._access.revoked(Operation.READ, ResourceType.TOPIC, self.stream.name)
        await wait_for_more(self.streams, self.stream, offset, timeout_s, self._stopping.wait(), revoked)

    def is_stopping(self) -> bool:
        """Whether the broker stops."""
        return self._stopping.is_set()

    def is_gone(self) -> bool:
        """Whether the stream was deleted, or has moved to another broker."""
        return self.stream.ended.is_set() and not self.streams.has(self.stream)

    @contextmanager
    def following(self) -> Iterator[None]:
        """Keep the stream from expiring meanwhile, and restart its idle time afterwards."""
        self.stream.readers += 1
        try:
            yield
        finally:
            self.stream.readers -= 1
            self.stream.touched_ms = self.streams.now_ms()


_LINE_END = re.compile(rb"\r\n|\r|\n")


async def events(reader: DurableReader, offset: int, cursor: str) -> AsyncIterator[bytes]:
    """The pieces of the response, for about a minute or until the stream has ended."""
    loop = asyncio.get_running_loop()
    deadline = loop.time() + STREAM_EVENTS_TIME_MAX_S
    content = _Content(reader)
    try:
        while True:
            part = await reader.read(offset)
            yield _data(await content.of(part, offset)) + _control(part, cursor)
            offset, left_s = part.next_offset, deadline - loop.time()
            if part.closed or left_s <= 0 or reader.is_stopping():
                return
            if part.up_to_date:
                await reader.wait_for_more(offset, left_s)
                if loop.time() >= deadline or reader.is_gone():
                    return
    except LogMQError as error:
        problem = problem_of(StreamProblem(error) if isinstance(error, StreamRefusal) else error)
        yield event_of("error", problem)


class _Content:
    """Encodes the parts of a stream as event data. A character may span two parts."""

    def __init__(self, reader: DurableReader) -> None:
        self._reader = reader
        self._text: PartialText | None = None

    async def of(self, part: StreamChunk, offset: int) -> bytes:
        """The data for the part at an offset."""
        stream = self._reader.stream
        content = joined(stream, part.values) if part.values else b""
        if stream.is_json:
            return content
        if not stream.is_text:
            return b64encode(content)
        if self._text is None:
            if not content:
                return b""
            self._text = PartialText(await self._before(offset, content))
        return self._text.add(content, ends=part.closed)

    async def _before(self, offset: int, content: bytes) -> bytes:
        """The bytes before the offset that may belong to the first character of the content."""
        reader, found = self._reader, b""
        for earlier in range(offset - 1, max(reader.streams.start(reader.stream), offset - CUT_SIZE_MAX) - 1, -1):
            if not may_continue(found or content):
                break
            try:
                part = await reader.read(earlier, size_max=1)
            except LogMQError:  # what follows can be read nevertheless
                break
            found = joined(reader.stream, part.values[:1]) + found
        return found


def _data(content: bytes) -> bytes:
    if not content:
        return b""
    # Clients drop one space after the colon.
    lines = [(b"data: " if line.startswith(b" ") else b"data:") + line for line in _LINE_END.split(content)]
    return b"event: data\n" + b"\n".join(lines) + b"\n\n"


def _control(part: StreamChunk, cursor: str) -> bytes:
    control: dict[str, Any] = {"streamNextOffset": offset_text(part.next_offset, part.epoch)}
    if part.closed:
        control["streamClosed"] = True
    else:
        control["streamCursor"] = cursor
    if part.up_to_date:
        control["upToDate"] = True
    return b"event: control\ndata:" + msgspec.json.encode(control) + b"\n\n"
