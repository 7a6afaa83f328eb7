"""Reads parameters and bodies, within bounds, and writes answers as JSON."""

import asyncio
import re
from collections.abc import AsyncIterable, AsyncIterator, Iterable, Mapping
from typing import Any
from urllib.parse import parse_qsl

import msgspec
from starlette.requests import ClientDisconnect, HTTPConnection, Request
from starlette.responses import Response, StreamingResponse

from logmq.limits import (
    HTTP_BODY_SILENCE_MAX_S,
    HTTP_BODY_TIME_MAX_S,
    HTTP_ITEMS_MAX,
    HTTP_OBJECTS_MAX,
    LOGIN_REQUEST_SIZE_MAX,
    TRANSIT_SMALL_SIZE,
)
from logmq.protocols.http.access.sessions import session_of
from logmq.protocols.http.complaints import with_accepted_values
from logmq.protocols.http.context import context_of
from logmq.protocols.http.problems import BodyTooLarge, BodyTooSlow, InvalidInput, invalid_input
from logmq.protocols.http.requests.body_memory import memory_of
from logmq.records.json_input import syntax_problem
from logmq.values.text import NotText, decode_text
from logmq.wire.http.call import Query

JSON = "application/json"
EVENTS = "text/event-stream"
_HELD = "logmq.body"
_STRING = re.compile(rb'"(?:[^"\\]++|\\.)*+"?', re.DOTALL)


def query_of[Q: Query](request: HTTPConnection, kind: type[Q]) -> Q:
    """The parameters of the request. Raises: InvalidInput."""
    return decoded_query(request.scope["query_string"], kind)


def decoded_query[Q: Query](query: bytes, kind: type[Q]) -> Q:
    """The parameters in a query string. Raises: InvalidInput."""
    given = _parameters(query) if query else {}
    try:
        return msgspec.convert(given, kind, strict=False)
    except msgspec.ValidationError as error:
        problem = invalid_input(error)
        if problem.field in given.keys() - set(kind.__struct_encode_fields__):
            names = ", ".join(kind.__struct_encode_fields__) or "none"
            problem = InvalidInput(
                f"there is no parameter {problem.field!r}; this endpoint takes {names}", problem.field
            )
        elif problem.field in given and (detail := with_accepted_values(kind, problem.field, given[problem.field])):
            problem = InvalidInput(detail, problem.field)
        raise problem from None


def _parameters(query: bytes) -> dict[str, str]:
    """Names to texts. Raises: InvalidInput."""
    given: dict[str, str] = {}
    try:
        pairs = parse_qsl(query.decode(), keep_blank_values=True, errors="strict")
    except UnicodeDecodeError:
        raise InvalidInput("the parameters are not UTF-8") from None
    for name, text in pairs:
        if name in given:
            raise InvalidInput("the parameter is given twice", name)
        given[name] = text
    return given


async def chunks_of(request: Request) -> AsyncIterator[bytes]:
    """The body as it arrives. Raises: BodyTooSlow, ClientDisconnect."""
    more, rates = True, session_of(request).rates
    while more:
        try:
            async with asyncio.timeout(HTTP_BODY_SILENCE_MAX_S):
                message = await request.receive()
        except TimeoutError:
            raise BodyTooSlow(
                f"timeout: no more of the body arrived within {HTTP_BODY_SILENCE_MAX_S:g} seconds"
            ) from None
        if message["type"] == "http.disconnect":
            raise ClientDisconnect
        if chunk := message.get("body"):
            if rates.produce is not None:
                rates.produce.spend(len(chunk))
            yield chunk
        more = message.get("more_body", False)


async def body_of(request: Request) -> bytes:
    """The whole body. Raises: BodyTooLarge, BodyTooSlow, ClientDisconnect."""
    held: bytes | None = request.scope.get(_HELD)
    return await _read(request) if held is None else held


async def hold_body(request: Request) -> bytes:
    """The whole body, kept so that it can be read again. Raises: as `body_of`."""
    body: bytes = request.scope.setdefault(_HELD, await body_of(request))
    return body


async def _read(request: Request) -> bytes:
    clock = context_of(request).clock
    deadline = clock.monotonic() + HTTP_BODY_TIME_MAX_S
    size_max = _size_max(request)
    declared = request.headers.get("content-length", "")
    announced_size = int(declared) if declared.isdecimal() else None
    if announced_size is not None and announced_size > size_max:
        raise _too_large(request)

    pieces, size = [], 0
    async for chunk in chunks_of(request):
        size += len(chunk)
        if size > size_max:
            raise _too_large(request)
        pieces.append(chunk)
        if size <= TRANSIT_SMALL_SIZE:
            continue

        began_s = clock.monotonic()
        if began_s > deadline:
            raise BodyTooSlow(f"the body did not arrive within {HTTP_BODY_TIME_MAX_S:g} seconds; send less at a time")
        if size != announced_size:
            await memory_of(request).wait_to_receive(size, announced_size, size_max)
            deadline += clock.monotonic() - began_s

    if size > TRANSIT_SMALL_SIZE:
        await memory_of(request).wait_to_decode(size)
    return pieces[0] if len(pieces) == 1 else b"".join(pieces)


def _size_max(request: Request) -> int:
    """The largest body of this client, which may not have logged in yet."""
    size_max = context_of(request).config.http_body_size_max_bytes
    return size_max if session_of(request).admitted else min(size_max, LOGIN_REQUEST_SIZE_MAX)


def _too_large(request: Request) -> BodyTooLarge:
    size_max = _size_max(request)
    if session_of(request).admitted:
        return body_too_large(size_max)
    return BodyTooLarge(f"the body is larger than {size_max} bytes, the limit before logging in")


def body_too_large(size_max: int, what: str = "the body") -> BodyTooLarge:
    """The error for a body, or for a part of one that has to be held in memory."""
    return BodyTooLarge(
        f"{what} has more than {size_max} bytes (http_body_size_max_bytes); send less at a time. Records can also"
        " be sent as application/x-ndjson, which has no size limit"
    )


def media_type_of(request: Request) -> str:
    """The media type of the body, in lower case and without parameters; empty if not given."""
    return request.headers.get("content-type", "").partition(";")[0].strip().lower()


async def json_of[T](request: Request, decoder: msgspec.json.Decoder[T], item_count_max: int = HTTP_ITEMS_MAX) -> T:
    """The decoded body, unless it has too many values to decode quickly. Raises: InvalidInput, and as `body_of`."""
    data = utf8_of(await body_of(request))
    if data.count(b",") >= item_count_max and _STRING.sub(b"", data, HTTP_ITEMS_MAX).count(b",") >= item_count_max:
        raise InvalidInput(f"the body has more than {item_count_max} values; send less at a time")
    return decoded(data, decoder)


def utf8_of(body: bytes) -> bytes:
    """A body of text in UTF-8, without the byte-order mark of a file that was sent. Raises: InvalidInput."""
    try:
        return decode_text(body).encode()
    except NotText as error:
        raise wrong_encoding(error) from None


def wrong_encoding(error: NotText) -> InvalidInput:
    """The error for a body that should be text, and is not."""
    return InvalidInput(f"the body cannot be read: {error}; send text as {error.wanted}, and bytes as base64")


def decoded[T](data: bytes, decoder: msgspec.json.Decoder[T]) -> T:
    """Decode JSON. Raises: InvalidInput."""
    try:
        return decoder.decode(data)
    except msgspec.ValidationError as error:
        raise invalid_input(error) from None
    except (msgspec.DecodeError, UnicodeDecodeError) as error:
        raise InvalidInput(f"the body is not JSON: {syntax_problem(data, error)}") from None
    except RecursionError:
        raise InvalidInput("the body is nested too deeply") from None


def check_object_count(data: bytes) -> None:
    """Check the number of objects: tiny ones take many times their size once decoded. Raises: InvalidInput."""
    if data.count(b"{") > HTTP_OBJECTS_MAX:
        raise InvalidInput(f"the body has more than {HTTP_OBJECTS_MAX} objects; send less at a time")


def answer_json(content: Any, status: int = 200, headers: Mapping[str, str] | None = None) -> Response:
    """A response in JSON."""
    return Response(msgspec.json.encode(content), status, headers, JSON)


def answer_events(events: AsyncIterable[bytes] | Iterable[bytes]) -> Response:
    """A response of Server-Sent Events."""
    return StreamingResponse(events, headers={"Cache-Control": "no-store"}, media_type=EVENTS)


def event_of(name: str, data: Any) -> bytes:
    """A Server-Sent Event with JSON."""
    return b"event: %b\ndata: %b\n\n" % (name.encode(), msgspec.json.encode(data))
