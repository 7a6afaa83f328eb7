"""Reads of durable streams: GET reads and follows, HEAD describes."""

from __future__ import annotations

import random
from collections.abc import AsyncIterator
from datetime import UTC, datetime
from typing import Literal

from starlette.requests import Request
from starlette.responses import Response, StreamingResponse

from logmq.broker.streams.content import joined
from logmq.broker.streams.reading import Part
from logmq.broker.streams.state import Stream
from logmq.broker.streams.streams import Streams
from logmq.protocols.http.access.sessions import access_of, session_of
from logmq.protocols.http.context import context_of
from logmq.protocols.http.durable.calls import on_streams, streams_of
from logmq.protocols.http.durable.events import events
from logmq.protocols.http.durable.offsets import NOW, START, next_cursor, offset_text, parse_offset
from logmq.protocols.http.durable.reader import Reader
from logmq.protocols.http.problems import InvalidInput
from logmq.protocols.http.requests.bodies import Query, query_of
from logmq.protocols.http.requests.long_poll import wait_for_client
from logmq.protocols.http.requests.negotiation import is_known

_CACHED = {
    "Cache-Control": "private, max-age=60, stale-while-revalidate=300",
    "Vary": "Authorization, Cookie",  # there may be a proxy that asks for a login
}
_NEVER_CACHED = {"Cache-Control": "no-store"}
_JITTER_MAX = 180
_CONTENT_IS_NO_PAGE = {"Content-Security-Policy": "sandbox; default-src 'none'"}
"""A stream has whatever type its creator chose; opened as a page, it must not act with the broker's origin."""


class StreamQuery(Query, frozen=True, forbid_unknown_fields=False):
    """Where to read from, and how."""

    offset: str | None = None
    live: Literal["long-poll", "sse"] | None = None
    cursor: str | None = None


@on_streams
async def read_stream(request: Request) -> Response:
    """Read what follows an offset; with `live`, also what is still to come."""
    streams = streams_of(request)
    if request.method == "HEAD":
        return _describe(streams, await streams.find(request.path_params["topic"], touch=False))
    query = query_of(request, StreamQuery)
    if query.live is not None and query.offset is None:
        raise InvalidInput("following a stream needs a start: an offset, -1, or now", "offset")
    stream = await streams.find(request.path_params["topic"])
    reader, offset = (
        Reader(context_of(request), access_of(request), streams, stream),
        _offset_of(query, streams, stream),
    )
    if query.live is None:
        return await _catch_up(request, reader, query, offset)
    if query.live == "long-poll":
        return await _long_poll(request, reader, query, offset)
    return _events(request, reader, query, offset)


def _offset_of(query: StreamQuery, streams: Streams, stream: Stream) -> int:
    if query.offset in {None, START}:
        return streams.start(stream)
    return streams.end(stream) if query.offset == NOW else parse_offset(query.offset or "")


def _describe(streams: Streams, stream: Stream) -> Response:
    row = stream.row
    headers = {"Content-Type": row.content_type, "Stream-Next-Offset": offset_text(streams.end(stream))}
    if row.ttl_s is not None:
        headers["Stream-TTL"] = str(row.ttl_s)
    if row.expires_ms is not None:
        moment = datetime.fromtimestamp(row.expires_ms / 1000, UTC)
        headers["Stream-Expires-At"] = moment.isoformat(timespec="milliseconds").replace("+00:00", "Z")
    if row.closed:
        headers["Stream-Closed"] = "true"
    return Response(headers=headers | _NEVER_CACHED | _CONTENT_IS_NO_PAGE)


async def _catch_up(request: Request, reader: Reader, query: StreamQuery, offset: int) -> Response:
    part = await reader.read(offset)
    if query.offset == NOW:
        return _answer(reader.stream, part._replace(values=[]), _NEVER_CACHED)
    headers = _tag(reader.stream, part, offset) | _caching(request)
    if is_known(request, headers["ETag"]):
        return Response(status_code=304, headers=headers | _where(part))
    return _answer(reader.stream, part, headers)


async def _long_poll(request: Request, reader: Reader, query: StreamQuery, offset: int) -> Response:
    part = await reader.read(offset)
    if not part.values and part.up_to_date and not part.closed:
        with reader.following():
            timeout_s = context_of(request).config.stream_long_poll_ms / 1000
            await wait_for_client(request, reader.wait_for_more(offset, timeout_s))
        part = await reader.read(offset)
    headers = {"Stream-Cursor": _cursor(request, query)}
    if not part.values:
        return Response(status_code=204, headers=headers | _NEVER_CACHED | _where(part))
    return _answer(reader.stream, part, headers | _tag(reader.stream, part, offset) | _caching(request))


def _events(request: Request, reader: Reader, query: StreamQuery, offset: int) -> Response:
    cursor = _cursor(request, query)

    async def pieces() -> AsyncIterator[bytes]:
        with reader.following():
            async for piece in events(reader, offset, cursor):
                yield piece

    headers = {"Content-Type": "text/event-stream", "Cache-Control": "no-cache, no-store", "X-Accel-Buffering": "no"}
    if not reader.stream.is_text:
        headers["Stream-SSE-Data-Encoding"] = "base64"
    return StreamingResponse(pieces(), headers=headers)


def _cursor(request: Request, query: StreamQuery) -> str:
    return next_cursor(query.cursor, context_of(request).clock.now_ms(), random.randint(1, _JITTER_MAX))


def _caching(request: Request) -> dict[str, str]:
    """How long a browser may keep what was read. Its next user must not find what this one had to log in for."""
    return _CACHED if session_of(request).method is None else _NEVER_CACHED


def _tag(stream: Stream, part: Part, offset: int) -> dict[str, str]:
    return {"ETag": f'"{stream.row.log_id}:{offset}:{part.next_offset}{":c" if part.closed else ""}"'}


def _answer(stream: Stream, part: Part, headers: dict[str, str]) -> Response:
    about = {"Content-Type": stream.row.content_type} | headers | _where(part) | _CONTENT_IS_NO_PAGE
    return Response(joined(stream, part.values), headers=about)


def _where(part: Part) -> dict[str, str]:
    headers = {"Stream-Next-Offset": offset_text(part.next_offset)}
    if part.up_to_date:
        headers["Stream-Up-To-Date"] = "true"
    if part.closed:
        headers["Stream-Closed"] = "true"
    return headers
