"""Durable streams as Server-Sent Events: a client that follows the standard gets back the text that was appended."""

import json
from collections.abc import AsyncGenerator, AsyncIterator, Awaitable, Callable
from contextlib import aclosing, asynccontextmanager
from itertools import accumulate
from typing import cast

import pytest
from tests.unit.protocols.http.http_session import HttpStage

from logmq.broker.streams.appending import StreamAppend
from logmq.broker.streams.appending import append as append_to
from logmq.protocols.http.durable.offsets import parse_offset
from logmq.protocols.http.durable.reader import DurableReader, events

TEXT = {"Content-Type": "text/plain; charset=utf-8"}
ENDS = {"Stream-Closed": "true"}


def read(body: bytes) -> tuple[str, int]:
    """The text of the events (WHATWG HTML, 9.2.6), and the offset from which the client would continue."""
    text, offset = "", 0
    for block in body.decode().removesuffix("\n\n").split("\n\n"):
        lines = [line.partition(":") for line in block.split("\n")]
        name = next(value for field, _, value in lines if field == "event").strip()
        data = "\n".join([value.removeprefix(" ") for field, _, value in lines if field == "data"])
        if name == "data":
            text += data
        else:
            offset, _ = parse_offset(json.loads(data)["streamNextOffset"])
    return text, offset


class Follower:
    """Follows the stream `s` from an offset."""

    def __init__(self, pieces: AsyncIterator[bytes], close: Callable[[], Awaitable[object]]) -> None:
        """`close` closes the stream."""
        self._pieces = pieces
        self.close = close
        self.offset = 0

    async def next(self) -> str:
        """What the next part adds to the text."""
        text, self.offset = read(await anext(self._pieces))
        return text


@asynccontextmanager
async def following(http: HttpStage, offset: int = 0) -> AsyncIterator[Follower]:
    streams = http.context.broker.streams
    stream = await streams.find("s")
    following = events(DurableReader(http.context, http.session.access, streams, stream), offset, "1")
    async with aclosing(cast(AsyncGenerator[bytes], following)) as pieces:
        yield Follower(pieces, lambda: append_to(streams, stream, StreamAppend(b"", None, True, None, None)))


async def append(http: HttpStage, data: bytes) -> None:
    answer = await http.client.post("/streams/s", content=data, headers=TEXT)
    assert answer.status_code == 204, answer.text


@pytest.mark.parametrize("text", [" word", "  two", "a\n b\n\n  c", "\n", " ", "a\n", ":x", "data: y"])
async def test_a_chunk_keeps_its_spaces(http: HttpStage, text: str) -> None:
    """Clients drop one space after the colon, which must not be one of the text."""
    await http.client.put("/streams/s", content=text.encode(), headers=TEXT | ENDS)
    answer = await http.client.get("/streams/s", params={"offset": "-1", "live": "sse"})
    assert read(answer.content)[0] == text


async def test_a_character_may_come_in_pieces(http: HttpStage) -> None:
    """Models stream bytes: a character whose rest is still to come is sent once it is whole."""
    await http.client.put("/streams/s", headers=TEXT)
    async with following(http) as reader:
        assert await reader.next() == ""
        shown = []
        for data in (b"a \xf0", b"\x9f\x98", b"\x80!", b"\r", b"\nb"):
            await append(http, data)
            shown.append(await reader.next())
    assert shown == ["a ", "", "\N{GRINNING FACE}!", "\n", "b"]


@pytest.mark.parametrize("waits", [False, True])
async def test_a_character_survives_a_reconnection(http: HttpStage, waits: bool) -> None:
    """Wherever the connection ends, the next one continues with the same text, whether it is there or yet to come."""
    pieces = [b"\xf0", b"\x9f", b"\x98", b"\x80", b"x\r", b"\n", b"\ny", "é".encode()]
    await http.client.put("/streams/s", headers=TEXT)
    text, offset = "", 0
    for data in pieces:
        if not waits:
            await append(http, data)
        async with following(http, offset) as reader:
            if waits:
                assert await reader.next() == ""
                await append(http, data)
            text, offset = text + await reader.next(), reader.offset
    assert text == "\N{GRINNING FACE}x\n\nyé"


async def test_incomplete_character_is_replaced(http: HttpStage) -> None:
    """This happens at the end of the stream, when no more bytes can follow."""
    await http.client.put("/streams/s", headers=TEXT)
    async with following(http) as reader:
        await append(http, b"caf\xc3")
        assert await reader.next() == "caf"
        await reader.close()
        assert await reader.next() == "\N{REPLACEMENT CHARACTER}"


async def test_a_large_text_is_divided_between_characters(http: HttpStage) -> None:
    """Each of its records is text for other protocols too, and every answer for a client that decodes it alone."""
    text = "a" + "\N{GRINNING FACE}" * 400_000
    await http.client.put("/streams/s", content=text.encode(), headers=TEXT | ENDS)
    page = await http.read("s", count=100)
    assert len(page["records"]) > 2
    assert all(isinstance(record["value"], str) for record in page["records"])
    ends = list(accumulate(len(record["value"]) for record in page["records"]))
    assert text.startswith("".join(record["value"] for record in page["records"])) and ends[0] > 100_000
    answer = await http.client.get("/streams/s", params={"offset": "-1", "live": "sse"})
    assert read(answer.content)[0] == text
