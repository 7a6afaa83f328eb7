"""Durable streams: PUT creates one, POST appends or closes, DELETE deletes, GET reads or follows, HEAD describes."""

from collections.abc import AsyncIterator
from datetime import UTC, datetime
from functools import partial
from typing import Literal
from urllib.parse import unquote

from starlette.requests import Request
from starlette.responses import Response, StreamingResponse

from logmq.broker.streams.appending import StreamAppend, append
from logmq.broker.streams.content import joined
from logmq.broker.streams.creating import StreamSpec, create
from logmq.broker.streams.forking import ForkSpec
from logmq.broker.streams.reading import StreamChunk
from logmq.broker.streams.state import DurableStream
from logmq.broker.streams.streams import Streams
from logmq.protocols.http.access.public_url import public_url
from logmq.protocols.http.access.sessions import access_of, session_of
from logmq.protocols.http.calls.auditing import audit_creation
from logmq.protocols.http.context import context_of
from logmq.protocols.http.durable import headers as stream_headers
from logmq.protocols.http.durable.calls import on_streams, streams_of
from logmq.protocols.http.durable.offsets import NOW, START, next_cursor, offset_text, parse_offset
from logmq.protocols.http.durable.reader import DurableReader, events
from logmq.protocols.http.problems import InvalidInput
from logmq.protocols.http.requests.bodies import body_of, query_of
from logmq.protocols.http.requests.long_poll import wait_for_client
from logmq.protocols.http.requests.negotiation import etag_matches
from logmq.runtime.sources import RANDOM
from logmq.security.access import Operation, ResourceType
from logmq.storage.calls import wait_for_capacity
from logmq.wire.http.call import Query


@on_streams
async def create_stream(request: Request) -> Response:
    """Create a stream; succeeds too if an identical one exists. Durability: it is durable once this returns."""
    ttl_s, expires_ms = stream_headers.expiry_of(request.headers)
    content_type, closed, fork = (
        stream_headers.content_type_of(request.headers),
        stream_headers.closes(request.headers),
        _fork_of(request),
    )
    spec = StreamSpec(content_type, ttl_s, expires_ms, closed, await body_of(request), fork)
    _check_rights(request, spec)
    streams = streams_of(request)
    name, check_conversion = request.path_params["topic"], partial(_check_conversion, request)
    stream, is_new, topic_is_new = await create(streams, name, spec, check_conversion)
    if topic_is_new:
        audit_creation(request)
    headers = {"Content-Type": stream.row.content_type} | _next_offset(streams, stream, streams.end(stream))
    if is_new:
        headers["Location"] = public_url(request, request.url.path)
    if stream.row.closed:
        headers["Stream-Closed"] = "true"
    return Response(status_code=201 if is_new else 200, headers=headers)


def _next_offset(streams: Streams, stream: DurableStream, offset: int) -> dict[str, str]:
    return {"Stream-Next-Offset": offset_text(offset, streams.epoch_at(stream, offset))}


def _check_rights(request: Request, spec: StreamSpec) -> None:
    """Raise NotAuthorized unless the session may create the stream, write its body and read what it forks."""
    access, name = access_of(request), request.path_params["topic"]
    access.require_create(name)
    if spec.body:
        access.require(Operation.WRITE, ResourceType.TOPIC, name)
    if spec.fork is not None:
        access.require(Operation.READ, ResourceType.TOPIC, spec.fork.source)


def _check_conversion(request: Request, expires: bool) -> None:
    """Check that the client may turn an existing topic into a stream, whose expiry would delete it.

    Raises: NotAuthorized.
    """
    access, name = access_of(request), request.path_params["topic"]
    access.require(Operation.ALTER_CONFIGS, ResourceType.TOPIC, name)
    if expires:
        access.require(Operation.DELETE, ResourceType.TOPIC, name)


def _fork_of(request: Request) -> ForkSpec | None:
    source = request.headers.get("stream-forked-from")
    offset, sub_offset = request.headers.get("stream-fork-offset"), request.headers.get("stream-fork-sub-offset")
    if source is None:
        if offset is not None or sub_offset is not None:
            raise InvalidInput("the stream to fork from is missing", "Stream-Forked-From")
        return None
    at, epoch = (None, 0) if offset is None else (0, 0) if offset == START else parse_offset(offset)
    return ForkSpec(
        unquote(source.partition("?")[0]).rpartition("/")[2],
        at,
        0 if sub_offset is None else stream_headers.number(sub_offset, "Stream-Fork-Sub-Offset"),
        epoch,
    )


@on_streams
async def delete_stream(request: Request) -> Response:
    """Delete a stream and its records. Durability: it stays deleted after a power cut once this returns."""
    await streams_of(request).delete(request.path_params["topic"])
    return Response(status_code=204)


@on_streams
async def append_to_stream(request: Request) -> Response:
    """Append the body, close the stream, or both. Durability: it is durable once this returns."""
    streams = streams_of(request)
    stream = await streams.find(request.path_params["topic"])
    body = await body_of(request)
    content_type = stream_headers.content_type_of(request.headers) if body else None
    producer = stream_headers.producer_of(request.headers)
    entry = StreamAppend(
        body, content_type, stream_headers.closes(request.headers), producer, stream_headers.seq_of(request.headers)
    )
    await wait_for_capacity(context_of(request).broker.records)
    outcome = await append(streams, stream, entry)
    headers = _next_offset(streams, stream, outcome.next_offset)
    if outcome.closed:
        headers["Stream-Closed"] = "true"
    if outcome.producer is not None:
        headers |= {"Producer-Epoch": str(outcome.producer.epoch), "Producer-Seq": str(outcome.producer.seq)}
    return Response(status_code=200 if body and producer and not outcome.duplicate else 204, headers=headers)


_CACHED = {
    "Cache-Control": "private, max-age=60, stale-while-revalidate=300",
    "Vary": "Authorization, Cookie",  # there may be a proxy that asks for a login
}
_NEVER_CACHED = {"Cache-Control": "no-store"}
_JITTER_MAX = 180
_CONTENT_IS_NO_PAGE = {"Content-Security-Policy": "sandbox; default-src 'none'"}
"""A stream has whatever type its creator chose; opened as a page, it must not act with the broker's origin."""


class DurableStreamQuery(Query, frozen=True, forbid_unknown_fields=False):
    """Where to read from, and how."""

    offset: str | None = None
    live: Literal["long-poll", "sse"] | None = None
    cursor: str | None = None


@on_streams
async def read_stream(request: Request) -> Response:
    """Read a stream from an offset. With `live`, also wait for new data."""
    streams = streams_of(request)
    if request.method == "HEAD":
        stream = await streams.find(request.path_params["topic"], touch=False)
        await streams.sync(stream)
        return _describe(streams, stream)
    query = query_of(request, DurableStreamQuery)
    if query.live is not None and query.offset is None:
        raise InvalidInput("following a stream needs a start: an offset, -1, or now", "offset")
    stream = await streams.find(request.path_params["topic"])
    reader, offset = (
        DurableReader(context_of(request), access_of(request), streams, stream),
        _offset_of(query, streams, stream),
    )
    if query.live is None:
        return await _catch_up(request, reader, query, offset)
    if query.live == "long-poll":
        return await _long_poll(request, reader, query, offset)
    return _events(request, reader, query, offset)


def _offset_of(query: DurableStreamQuery, streams: Streams, stream: DurableStream) -> int:
    if query.offset in {None, START}:
        return streams.start(stream)
    if query.offset == NOW:
        return streams.end(stream)
    offset, epoch = parse_offset(query.offset or "")
    streams.check_not_lost(stream, offset, epoch)
    return offset


def _describe(streams: Streams, stream: DurableStream) -> Response:
    row = stream.row
    headers = {"Content-Type": row.content_type} | _next_offset(streams, stream, streams.end(stream))
    if row.ttl_s is not None:
        headers["Stream-TTL"] = str(row.ttl_s)
    if row.expires_ms is not None:
        moment = datetime.fromtimestamp(row.expires_ms / 1000, UTC)
        headers["Stream-Expires-At"] = moment.isoformat(timespec="milliseconds").replace("+00:00", "Z")
    if row.closed:
        headers["Stream-Closed"] = "true"
    return Response(headers=headers | _NEVER_CACHED | _CONTENT_IS_NO_PAGE)


async def _catch_up(request: Request, reader: DurableReader, query: DurableStreamQuery, offset: int) -> Response:
    part = await reader.read(offset)
    if part.up_to_date and part.next_offset < reader.streams.acknowledged_end(reader.stream):
        await reader.streams.sync(reader.stream)
        part = await reader.read(reader.streams.end(reader.stream) if query.offset == NOW else offset)
    if query.offset == NOW:
        return _answer(reader.stream, part._replace(values=[]), _NEVER_CACHED)
    headers = _tag(reader.stream, part, offset) | _caching(request)
    if etag_matches(request, headers["ETag"]):
        return Response(status_code=304, headers=headers | _where(part))
    return _answer(reader.stream, part, headers)


async def _long_poll(request: Request, reader: DurableReader, query: DurableStreamQuery, offset: int) -> Response:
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


def _events(request: Request, reader: DurableReader, query: DurableStreamQuery, offset: int) -> Response:
    cursor = _cursor(request, query)

    async def pieces() -> AsyncIterator[bytes]:
        with reader.following():
            async for piece in events(reader, offset, cursor):
                yield piece

    headers = {"Content-Type": "text/event-stream", "Cache-Control": "no-cache, no-store", "X-Accel-Buffering": "no"}
    if not reader.stream.is_text:
        headers["Stream-SSE-Data-Encoding"] = "base64"
    return StreamingResponse(pieces(), headers=headers)


def _cursor(request: Request, query: DurableStreamQuery) -> str:
    return next_cursor(query.cursor, context_of(request).clock.now_ms(), RANDOM.randint(1, _JITTER_MAX))


def _caching(request: Request) -> dict[str, str]:
    """Cache headers. Authenticated reads are never cached, so that the browser's next user cannot see them."""
    return _CACHED if session_of(request).method is None else _NEVER_CACHED


def _tag(stream: DurableStream, part: StreamChunk, offset: int) -> dict[str, str]:
    return {"ETag": f'"{stream.row.log_id}:{offset}:{part.next_offset}:{part.epoch}{":c" if part.closed else ""}"'}


def _answer(stream: DurableStream, part: StreamChunk, headers: dict[str, str]) -> Response:
    about = {"Content-Type": stream.row.content_type} | headers | _where(part) | _CONTENT_IS_NO_PAGE
    return Response(joined(stream, part.values), headers=about)


def _where(part: StreamChunk) -> dict[str, str]:
    headers = {"Stream-Next-Offset": offset_text(part.next_offset, part.epoch)}
    if part.up_to_date:
        headers["Stream-Up-To-Date"] = "true"
    if part.closed:
        headers["Stream-Closed"] = "true"
    return headers
