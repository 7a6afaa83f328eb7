"""Checks common to all calls, made before the handler sees the request, according to the call's row in the table."""

import re
from contextlib import suppress

from starlette.requests import Request
from starlette.responses import Response

from logmq.broker.broker import BrokerCore
from logmq.errors import AuthenticationFailed, LogMQError
from logmq.protocols.administration import catch_up
from logmq.protocols.http.access.sessions import access_of, session_of
from logmq.protocols.http.calls.api_route import ApiRoute, Endpoint
from logmq.protocols.http.context import context_of
from logmq.protocols.http.problems import ProtocolMismatch, UnsupportedMediaType
from logmq.protocols.http.requests.bodies import JSON, media_type_of, query_of
from logmq.protocols.http.requests.negotiation import negotiate_type
from logmq.protocols.rights import Rights
from logmq.wire.acl import CLUSTER_NAME, ResourceType
from logmq.wire.http.call import Query
from logmq.wire.http.registry import is_registry_path
from logmq.wire.login_method import Method
from logmq.wire.protocol import CLIENT_TOO_OLD, HTTP_PARAMETER, UNNUMBERED_PATHS, mismatch_of

_TAKEN_FOR_JSON = frozenset({"", JSON, "application/x-www-form-urlencoded"})
"""`curl -d` declares its body a form. A form sent by another site's page cannot contain JSON, unless it is declared as
`text/plain`, which is refused."""
_PROBES = frozenset({"/healthz", "/readyz"})
"""Load balancers accept all sorts of types and only look at the status."""
_PROTOCOL = re.compile(HTTP_PARAMETER.encode() + rb"=([0-9]{1,9})(?:&|\Z)")
"""Our clients put this parameter before those of the call."""
_OLD_CLIENT_HEADERS = [b"host", b"accept", b"content-type", b"content-length"]
_ADDRESS_WITHOUT_PORT = re.compile(rb"[0-9.]+|\[.+\]")
_NO_CONTENT = 204
_PARTS = {ResourceType.TOPIC: "topic", ResourceType.GROUP: "group"}
"""The part of a path that names a resource of this type."""


def admitted(route: ApiRoute, endpoint: Endpoint) -> Endpoint:
    """Wrap `endpoint` in checks of the client's permissions, the parameters and the media types."""
    takes_body = route.call.method in {"POST", "PUT", "PATCH"}
    takes_json = route.call.body is not None and route.body_types == (JSON,)
    offered = () if route.status == _NO_CONTENT or route.call.path in _PROBES else route.answer_types
    is_numbered = not (route.call.path.startswith(UNNUMBERED_PATHS) or is_registry_path(route.call.path))

    async def admitting(request: Request) -> Response:
        if named := _PROTOCOL.match(request.scope["query_string"]):
            request.scope[HTTP_PARAMETER] = number = int(named[1])
            _check_protocol(request, number)
            request.scope["query_string"] = named.string[named.end() :]
        elif is_numbered and _is_client_before_0_15(request.scope["headers"]):
            raise ProtocolMismatch(CLIENT_TOO_OLD)
        if route.action is not None or route.reads_metadata:
            await catch_up_for(request)
        _check_rights(request, route.rights)
        if route.call.query is None and request.scope["query_string"]:
            query_of(request, Query)
        if takes_body and not route.takes_encoded_body:
            check_encoding(request)
        if takes_json:
            _check_is_json(request)
        if offered:
            negotiate_type(request, offered)
        if "topic" in request.path_params:
            await _refresh_topic(request.path_params["topic"], context_of(request).broker)
        return await endpoint(request)

    return admitting


def _check_protocol(request: Request, number: int) -> None:
    """Raise ProtocolMismatch unless the cluster serves clients with this protocol number."""
    if reason := mismatch_of(number, context_of(request).broker.cluster.membership.protocol):
        raise ProtocolMismatch(reason)


def _is_client_before_0_15(headers: list[tuple[bytes, bytes]]) -> bool:
    """Whether a request without a protocol number is from LogMQ's own client, and not from `curl` or another program.

    That client would misread the states of jobs. It begins each request with the same four headers, names the broker
    by its IP address without the port, and sends no User-Agent.
    """
    if len(headers) < len(_OLD_CLIENT_HEADERS) or headers[1][0] != b"accept":  # decides for nearly all other programs
        return False
    names = [name for name, _ in headers]
    if names[: len(_OLD_CLIENT_HEADERS)] != _OLD_CLIENT_HEADERS or b"user-agent" in names:
        return False
    values = dict(headers)
    return values[b"accept"] != b"*/*" and _ADDRESS_WITHOUT_PORT.fullmatch(values[b"host"]) is not None


async def catch_up_for(request: Request) -> None:
    """Learn of other brokers' changes, which may have ended this request's login. Raises: AuthenticationFailed."""
    context, session = context_of(request), session_of(request)
    name, method, holds = session.principal.name, session.method, session.holds
    user = context.security.users.get(name)
    await catch_up(context.broker, context.security)

    has_other_password = method is Method.PASSWORD and context.security.users.get(name) is not user
    if has_other_password or (holds is not None and not holds()):
        raise AuthenticationFailed


def _check_rights(request: Request, rights: Rights) -> None:
    """Raise NotAuthorized unless the session has the rights that the call requires for the names in its path."""
    access = access_of(request)
    if access.limited:
        for operation, resource_type in rights.required:
            part = _PARTS.get(resource_type)
            access.require(operation, resource_type, CLUSTER_NAME if part is None else request.path_params[part])


async def _refresh_topic(topic: str, broker: BrokerCore) -> None:
    """Learn of a topic that another broker may have created a moment ago. If there is none, the handler reports it."""
    if not broker.alone:
        with suppress(LogMQError):
            await broker.topics.find(topic)


def check_encoding(request: Request) -> None:
    """Raise UnsupportedMediaType if the request's body is compressed."""
    encoding = request.headers.get("content-encoding", "identity").strip().lower()
    if encoding != "identity":
        raise UnsupportedMediaType(
            f"the body is compressed ({encoding[:40]}); send it uncompressed", "content-encoding"
        )


def _check_is_json(request: Request) -> None:
    """Raise UnsupportedMediaType unless the request's Content-Type counts as JSON."""
    kind = media_type_of(request)
    if kind not in _TAKEN_FOR_JSON and not kind.endswith("+json"):
        raise UnsupportedMediaType(f"unsupported Content-Type {kind[:80]}; send application/json", "content-type")
