"""Changes of durable streams: PUT creates a stream, POST appends or closes, DELETE deletes."""

from __future__ import annotations

from functools import partial
from urllib.parse import unquote

from starlette.requests import Request
from starlette.responses import Response

from logmq.broker.streams.appending import Entry, append
from logmq.broker.streams.creating import Wanted, create
from logmq.broker.streams.forking import ForkWanted
from logmq.protocols.http.access.sessions import access_of
from logmq.protocols.http.calls.auditing import audit_creation
from logmq.protocols.http.context import context_of
from logmq.protocols.http.durable import headers as said
from logmq.protocols.http.durable.calls import on_streams, streams_of
from logmq.protocols.http.durable.offsets import START, offset_text, parse_offset
from logmq.protocols.http.problems import InvalidInput
from logmq.protocols.http.records.producing import wait_for_room
from logmq.protocols.http.requests.bodies import body_of
from logmq.security.access import Operation, ResourceType


@on_streams
async def create_stream(request: Request) -> Response:
    """Create a stream, or confirm one with the same properties. Durability: it is durable once this is answered."""
    ttl_s, expires_ms = said.expiry_of(request.headers)
    content_type, closed, fork = said.content_type_of(request.headers), said.closes(request.headers), _fork_of(request)
    wanted = Wanted(content_type, ttl_s, expires_ms, closed, await body_of(request), fork)
    _check_rights(request, wanted)
    streams = streams_of(request)
    name, check_conversion = request.path_params["topic"], partial(_check_conversion, request)
    stream, is_new, topic_is_new = await create(streams, name, wanted, check_conversion)
    if topic_is_new:
        audit_creation(request)
    headers = {"Content-Type": stream.row.content_type, "Stream-Next-Offset": offset_text(streams.end(stream))}
    if is_new:
        headers["Location"] = str(request.url.replace(query="", fragment=""))
    if stream.row.closed:
        headers["Stream-Closed"] = "true"
    return Response(status_code=201 if is_new else 200, headers=headers)


def _check_rights(request: Request, wanted: Wanted) -> None:
    """Raises: NotAuthorized."""
    access, name = access_of(request), request.path_params["topic"]
    access.require_create(name)
    if wanted.body:
        access.require(Operation.WRITE, ResourceType.TOPIC, name)
    if wanted.fork is not None:
        access.require(Operation.READ, ResourceType.TOPIC, wanted.fork.source)


def _check_conversion(request: Request, expires: bool) -> None:
    """Check that the client may turn an existing topic into a stream, whose expiry would delete it.

    Raises: NotAuthorized.
    """
    access, name = access_of(request), request.path_params["topic"]
    access.require(Operation.ALTER_CONFIGS, ResourceType.TOPIC, name)
    if expires:
        access.require(Operation.DELETE, ResourceType.TOPIC, name)


def _fork_of(request: Request) -> ForkWanted | None:
    source = request.headers.get("stream-forked-from")
    offset, sub_offset = request.headers.get("stream-fork-offset"), request.headers.get("stream-fork-sub-offset")
    if source is None:
        if offset is not None or sub_offset is not None:
            raise InvalidInput("the stream to fork from is missing", "Stream-Forked-From")
        return None
    return ForkWanted(
        unquote(source.partition("?")[0]).rpartition("/")[2],
        None if offset is None else 0 if offset == START else parse_offset(offset),
        0 if sub_offset is None else said.number(sub_offset, "Stream-Fork-Sub-Offset"),
    )


@on_streams
async def delete_stream(request: Request) -> Response:
    """Delete a stream and its records. Durability: it stays deleted after a power cut once this is answered."""
    await streams_of(request).delete(request.path_params["topic"])
    return Response(status_code=204)


@on_streams
async def append_to_stream(request: Request) -> Response:
    """Append the body, close the stream, or both. Durability: it is durable once this is answered."""
    streams = streams_of(request)
    stream = await streams.find(request.path_params["topic"])
    body = await body_of(request)
    content_type = said.content_type_of(request.headers) if body else None
    producer = said.producer_of(request.headers)
    entry = Entry(body, content_type, said.closes(request.headers), producer, said.seq_of(request.headers))
    await wait_for_room(context_of(request))
    outcome = await append(streams, stream, entry)
    headers = {"Stream-Next-Offset": offset_text(outcome.next_offset)}
    if outcome.closed:
        headers["Stream-Closed"] = "true"
    if outcome.producer is not None:
        headers |= {"Producer-Epoch": str(outcome.producer.epoch), "Producer-Seq": str(outcome.producer.seq)}
    return Response(status_code=200 if body and producer and not outcome.duplicate else 204, headers=headers)
