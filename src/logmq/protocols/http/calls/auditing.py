"""Audits HTTP: each successful call that changes something for others, and refusals.

Logins are audited in handlers/logins.py, and requests without a valid login in sessions.py.
"""

from collections.abc import Iterable

from starlette.requests import Request
from starlette.responses import Response

from logmq.errors import LogMQError, NotAuthorized
from logmq.protocols.http.access.sessions import session_of
from logmq.protocols.http.calls.api_route import ApiRoute
from logmq.protocols.http.context import context_of
from logmq.runtime.turns import in_turns
from logmq.security.audit import ActorBefore
from logmq.wire.acl import Rule

_PRINCIPAL = "logmq.principal"
_TARGET = "logmq.target"
_REDIRECTED = 300


def about(request: Request, target: str) -> None:
    """Name the target of a call, if its path does not."""
    request.scope[_TARGET] = target


def note_principal(request: Request) -> None:
    """Remember who makes a call, before it is executed."""
    request.scope[_PRINCIPAL] = session_of(request).principal


def audit_change(request: Request, action: str) -> None:
    """Audit a change that only the handler knows of."""
    _done(request, action)


def audit_creation(request: Request) -> None:
    """Audit the creation of a stream's topic. Only the handler knows, as the call also accepts an existing one."""
    _done(request, "topic.create")


async def audit_rules(request: Request, change: str, rules: Iterable[Rule]) -> None:
    """Audit access rules, each by itself; `change` is `add` or `remove`."""
    async for rule in in_turns(rules):
        about(request, f"{change} {rule}")
        _done(request, "acl.change")


def audit_done(request: Request, route: ApiRoute, response: Response) -> None:
    """Audit a call that was answered, unless it was a redirect or an error, which change nothing."""
    if route.action is not None and not route.audited_by_handler and response.status_code < _REDIRECTED:
        _done(request, route.action)


def _done(request: Request, action: str) -> None:
    session = session_of(request)
    principal = request.scope.get(_PRINCIPAL, session.principal)  # requests from another broker were noted there
    actor = ActorBefore(principal, session.client_address, session.protocol)
    context_of(request).security.audit.done(actor, action, _target(request))


def audit_refused(request: Request, route: ApiRoute, error: LogMQError) -> None:
    """Audit a call that was refused."""
    if isinstance(error, NotAuthorized):
        action = route.action or route.name
        context_of(request).security.audit.refused(session_of(request), action, str(error), _target(request))


def _target(request: Request) -> str | None:
    return request.scope.get(_TARGET) or "/".join(request.path_params.values()) or None
