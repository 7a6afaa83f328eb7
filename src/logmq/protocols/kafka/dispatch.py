"""Passes requests on to their handlers, and turns the results into the bytes of responses."""

import asyncio
import inspect
from collections.abc import Callable, Coroutine
from functools import cache
from importlib import import_module
from typing import Any, Protocol

from kio.schema.errors import ErrorCode

from logmq.diagnostics.log_relay import logger
from logmq.limits import KIB
from logmq.protocols.kafka.api import API_VERSIONS, APIS, OWN_APIS
from logmq.protocols.kafka.auditing import audit_done
from logmq.protocols.kafka.context import KafkaContext
from logmq.protocols.kafka.counting import count_error, count_errors, counted, errors_in
from logmq.protocols.kafka.encoding import is_small
from logmq.protocols.kafka.framing import BadFrame, Frame, respond
from logmq.protocols.kafka.messages import Fields, read_request, write_response
from logmq.protocols.kafka.named_topics import look_up, names_unknown, topics_in
from logmq.protocols.kafka.sasl import BEFORE_LOGIN
from logmq.protocols.kafka.unsupported import refusal_of_unsupported

_log = logger(__name__)

type Response = bytes | list[bytes]
"""A whole response; a large one is in pieces, which saves a copy of its records."""


class Later(Protocol):
    """A response that is not ready yet, such as an asyncio.Task."""

    def done(self) -> bool:
        """Whether the response is ready, or the request has failed."""
        ...

    def result(self) -> Response | None:
        """The response, once it is ready; None if the client wants none. Raises: BadFrame: close the connection."""
        ...

    def add_done_callback(self, callback: Callable[[Any], object], /) -> None:
        """Call `callback` when the response is ready, or the request has failed."""
        ...


class LongPoll:
    """A `Later` that waits for other clients without a task. Its connection may cancel it, as it would a task."""

    __slots__ = ("_callback", "_outcome")

    def __init__(self) -> None:
        self._outcome: Response | BaseException | None = None
        self._callback: Callable[[Any], object] | None = None

    def done(self) -> bool:
        """Whether the poll has ended, with a response or an error."""
        return self._outcome is not None

    def result(self) -> Response | None:
        """The response of the poll once it has ended. Raises the error with which it has ended, if any."""
        if isinstance(self._outcome, BaseException):
            raise self._outcome
        return self._outcome

    def add_done_callback(self, callback: Callable[[Any], object], /) -> None:
        """Call `callback` when the poll ends. A poll keeps only one callback."""
        self._callback = callback

    def finish(self, outcome: Response | BaseException) -> None:
        """Set the response, or the error that takes its place."""
        self._outcome = outcome
        if self._callback is not None:
            self._callback(self)

    def cancel(self) -> None:
        """End the wait without a response. The callback follows in the next turn."""
        if self._outcome is None:
            self.stop()
            self._outcome = asyncio.CancelledError()
            if self._callback is not None:
                asyncio.get_running_loop().call_soon(self._callback, self)

    def stop(self) -> None:
        """Stop waiting, so that `finish` is not called any more. Each subclass has to implement this.

        The method is not declared abstract, since `isinstance` is slow for abstract classes.
        """
        raise NotImplementedError


type Answer = Response | Later | Coroutine[Any, Any, Response | None] | None
"""A response, now or later; None if the client wants none (Produce with acks=0)."""

type Handler = Callable[[Any, KafkaContext], Any]
"""A function in `handlers`, where the two kinds are described."""

LARGE_REQUEST_SIZE = 8 * KIB
"""Larger requests are decoded in a thread: this size takes kio up to 5 ms, and the largest a second or more."""


@cache
def handler_of(key: int) -> tuple[Handler, bool]:
    """Import the handler of an API. Returns it, and whether it is called with the frame instead of the request."""
    module, name = (APIS.get(key) or OWN_APIS[key]).handler.split(".")
    return getattr(import_module(f"logmq.protocols.kafka.handlers.{module}"), name), name.endswith("_frame")


def load_handlers() -> None:
    """Import all handlers now, instead of each with its first request."""
    for key in APIS:
        handler_of(key)


def answer(frame: Frame, context: KafkaContext) -> Answer:
    """Pass a request to the handler of its API, and return the response, or something that will produce it.

    The result is None if the client wants no response. An unsupported API or version is refused.

    Raises: MalformedKafkaRequest, BadFrame: the connection must be closed.
    """
    if not context.session.admitted and frame.key not in BEFORE_LOGIN:
        raise BadFrame(f"request for API {frame.key} before authentication; configure SASL in the client")
    if not frame.supported:
        return _refuse(frame, context)
    handler, gets_frame = handler_of(frame.key)
    if gets_frame:
        answered: Answer = handler(frame, context)
        return answered
    if len(frame.data) > LARGE_REQUEST_SIZE:
        return _answer_large(frame, handler, context)
    request = read_request(frame.key, frame.version, frame.data, frame.position)
    if names_unknown(request, context):
        return _later(frame, request, _refreshed(request, handler, context), context)
    fields = handler(request, context)
    if inspect.iscoroutine(fields):
        return _later(frame, request, fields, context)
    return _response(frame, counted(frame.key, fields, context))


async def _later(frame: Frame, request: object, fields: Coroutine[Any, Any, Fields], context: KafkaContext) -> bytes:
    """Await the fields of a response, add any audited changes to the audit log, and return the encoded response."""
    principal = context.session.principal  # the request may delete it
    done = await fields
    await audit_done(frame.key, request, done, context, principal)
    return await finish(frame, done, context)


async def _refreshed(request: object, handler: Handler, context: KafkaContext) -> Fields:
    """Call the handler, after a refresh if the request names topics that another broker may have just created."""
    await look_up(topics_in(request), context.broker)
    answered = handler(request, context)
    fields: Fields = await answered if inspect.iscoroutine(answered) else answered
    return fields


async def _answer_large(frame: Frame, handler: Handler, context: KafkaContext) -> bytes:
    """Decode a large request in a thread, call its handler, and return the encoded response."""
    request = await read_in_thread(frame)
    return await _later(frame, request, _refreshed(request, handler, context), context)


async def read(frame: Frame) -> Any:
    """Decode the body of a request, in a thread if it is large. Raises: MalformedKafkaRequest."""
    if len(frame.data) > LARGE_REQUEST_SIZE:
        return await read_in_thread(frame)
    return read_request(frame.key, frame.version, frame.data, frame.position)


async def read_in_thread(frame: Frame) -> Any:
    """Decode the body of a large request in a thread. Raises: MalformedKafkaRequest."""
    return await asyncio.to_thread(read_request, frame.key, frame.version, frame.data, frame.position)


async def finish(frame: Frame, fields: Fields, context: KafkaContext) -> bytes:
    """Count the errors in a response and encode it, in a thread if that takes long."""
    if is_small(fields):
        return _response(frame, counted(frame.key, fields, context))
    errors, response = await asyncio.to_thread(lambda: (errors_in(fields), _response(frame, fields)))
    count_errors(frame.key, errors, context)
    return response


def _response(frame: Frame, fields: Fields) -> bytes:
    """Encode the fields as the response to the request in `frame`, with its size and header."""
    return respond(frame, write_response(frame.key, frame.version, fields))


def _refuse(frame: Frame, context: KafkaContext) -> bytes:
    """Refuse an unsupported API or version. ApiVersions is answered in the form of version 0 (KIP-511)."""
    count_error(frame.key, ErrorCode.unsupported_version, context)
    if frame.key == API_VERSIONS:
        from logmq.protocols.kafka.handlers.handshake import versions_response  # noqa: PLC0415 - it imports this module

        return respond(frame, write_response(API_VERSIONS, 0, versions_response(ErrorCode.unsupported_version)))
    if frame.key not in APIS and frame.key < 0:
        raise BadFrame(f"invalid API key {frame.key}")
    _log.info(
        "rejected a request with an unsupported API or version",
        extra={"api": frame.key, "version": frame.version, "client": frame.client_id},
    )
    return refusal_of_unsupported(frame)
