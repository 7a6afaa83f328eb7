"""Webhooks: stores any request as one record, for senders whose requests the user cannot change."""

import hashlib
import re
from urllib.parse import unquote_to_bytes

import msgspec
from starlette.requests import Request
from starlette.responses import PlainTextResponse, Response

from logmq.broker.producing.contents import Content, Headers
from logmq.limits import JOB_DEDUP_ID_SIZE_MAX, KIB
from logmq.model import Format
from logmq.protocols.http.access.sessions import secret_in, session_of
from logmq.protocols.http.context import context_of
from logmq.protocols.http.problems import InvalidInput
from logmq.protocols.http.records.new_records import only_record
from logmq.protocols.http.records.producing import produce_contents, topic_for
from logmq.protocols.http.requests.bodies import body_of, decoded_query
from logmq.records.job_headers import DEDUP_ID
from logmq.wire.http.producing import WebhookQuery

_CREDENTIALS = frozenset({"authorization", "proxy-authorization", "cookie"})
_QUERY_HEADER = "logmq-query"
_OWN_PARAMETERS = frozenset(name.encode() for name in WebhookQuery.__struct_encode_fields__)
_HEADER_NAME = re.compile(r"[a-z0-9_.-]+")
_CHALLENGE_SIZE_MAX = 64 * KIB
"""Larger bodies are not searched for Slack's challenge, which is short."""


class _SlackEvent(msgspec.Struct, frozen=True):
    type: str
    challenge: str


async def store_webhook(request: Request) -> Response:
    """Store the body unchanged as one record, with the chosen request headers. The answer is empty.

    Durability: the record survives as the sync mode promises once this returns.
    """
    context, session = context_of(request), session_of(request)
    query, senders_query = _split_query(request.scope["query_string"])
    names = [_header_name(name, "headers") for name in query.headers.split(",")] if query.headers else []
    dedup_name = None if query.dedup_header is None else _header_name(query.dedup_header, "dedup_header")
    body = await body_of(request)

    topic = await topic_for(context, session, request.path_params["topic"])
    topic = await context.broker.choose_format(topic, lambda _: True)
    is_plain = topic.format is Format.PLAIN  # it refuses all headers, and the body can do without its type
    headers = _headers(request, [*(() if is_plain else ("content-type",)), "content-encoding", *names])
    if senders_query:
        headers += ((_QUERY_HEADER, senders_query),)
    if dedup_name is not None:
        headers += _dedup_header(request, dedup_name)
    (placed,) = await produce_contents(context, session, topic.name, [Content(body, None, headers)], names=only_record)

    # Some senders show the body of the answer to their users, and some accept no status but 200.
    place = {"LogMQ-Partition": str(placed.partition), "LogMQ-Offset": str(placed.offset)}
    return PlainTextResponse(_slack_challenge(request, body), headers=place)


def _split_query(query: bytes) -> tuple[WebhookQuery, bytes]:
    """This URL's own parameters, and the sender's as they came, but without secrets. Raises: InvalidInput."""
    own = []
    senders = []
    for parameter in filter(None, query.split(b"&")):
        if unquote_to_bytes(parameter.partition(b"=")[0]) in _OWN_PARAMETERS:
            own.append(parameter)
        elif secret_in(parameter) is None:
            senders.append(parameter)
    return decoded_query(b"&".join(own), WebhookQuery), b"&".join(senders)


def _header_name(given: str, field: str) -> str:
    """The name in lower case, if the header may be stored. Raises: InvalidInput."""
    name = given.strip().lower()
    if not _HEADER_NAME.fullmatch(name):
        raise InvalidInput(f"{given[:80]!r} is not the name of a header; write each name in full", field)
    if name in _CREDENTIALS:
        raise InvalidInput(f"the header {name} contains credentials, and is never stored", field)
    return name


def _headers(request: Request, names: list[str]) -> Headers:
    return tuple([(name, value) for name in dict.fromkeys(names) for value in _values(request, name)])


def _values(request: Request, name: str) -> list[bytes]:
    return [value.encode("latin-1") for value in request.headers.getlist(name)]


def _dedup_header(request: Request, name: str) -> Headers:
    """The deduplication id, if the request has one. Its sender cannot correct it, so nothing here is refused."""
    dedup_id = b",".join(_values(request, name))
    if len(dedup_id) > JOB_DEDUP_ID_SIZE_MAX:
        dedup_id = hashlib.sha256(dedup_id).hexdigest().encode()
    return ((DEDUP_ID, dedup_id),) if dedup_id else ()


def _slack_challenge(request: Request, body: bytes) -> str:
    """The text that Slack wants back before it sends events to a new URL; empty for any other request."""
    if "x-slack-signature" not in request.headers or len(body) > _CHALLENGE_SIZE_MAX:
        return ""
    try:
        event = msgspec.json.decode(body, type=_SlackEvent)
    except msgspec.DecodeError, UnicodeDecodeError, RecursionError:
        return ""
    return event.challenge if event.type == "url_verification" else ""
