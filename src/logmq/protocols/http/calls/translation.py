"""Applies the translations of `wire/protocol_3.py` to the requests of its clients, and to the answers for them."""

from contextlib import suppress
from urllib.parse import parse_qsl, urlencode

import msgspec
from starlette.requests import Request
from starlette.responses import Response

from logmq.protocols.http.calls.api_route import Endpoint
from logmq.protocols.http.requests.bodies import JSON, body_of, replace_body
from logmq.wire import protocol_3

PATHS = frozenset({*protocol_3.ANSWERS, *protocol_3.JOB_LISTS, *protocol_3.JOB_CHANGES, protocol_3.KEY_RECORDS})
"""The calls that need a translation."""
_PARAMETERS = "logmq.protocol_3"
_OK = 200


async def translated(path: str, endpoint: Endpoint, request: Request) -> Response:
    """Serve a client of protocol 3 with the endpoint for one of `PATHS`."""
    if path in protocol_3.JOB_LISTS:
        given = dict(parse_qsl(request.scope["query_string"].decode(errors="replace"), keep_blank_values=True))
        request.scope[_PARAMETERS] = given
        request.scope["query_string"] = urlencode(protocol_3.translated_parameters(given)).encode()
    if path == protocol_3.KEY_RECORDS:
        request.scope["query_string"] = protocol_3.translated_key_query(request.scope["query_string"])
    if path in protocol_3.JOB_CHANGES:
        body = await body_of(request)
        with suppress(msgspec.DecodeError, UnicodeDecodeError, RecursionError):  # the endpoint says what is wrong
            body = protocol_3.translated_change(path, body)
        replace_body(request, body)

    response = await endpoint(request)
    if path in protocol_3.ANSWERS and response.status_code == _OK:
        return Response(protocol_3.translated_answer(path, bytes(response.body)), media_type=JSON)
    return response


def untranslated_parameters(request: Request) -> dict[str, str] | None:
    """The parameters with which a client of protocol 3 has asked for a list of jobs; None for any other client."""
    return request.scope.get(_PARAMETERS)
