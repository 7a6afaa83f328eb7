"""Audits the text protocol: each command that changes something for others, and refusals.

`accounts.authenticate` audits successful logins, and the connection refused PRODUCE, SEND and DONE lines.
"""

from logmq.errors import AuthenticationFailed, LogMQError, NotAuthorized, TooManyLogins
from logmq.protocols.text.commands import command_of
from logmq.protocols.text.requests import AddToken, Authenticate, Cancel, ChangeRule, DropToken, Request
from logmq.security.audit import ActorBefore, Audit
from logmq.security.session import Session
from logmq.wire.principals import Principal


def audit_done(audit: Audit, session: Session, principal: Principal, request: Request) -> None:
    """Audit a request that was executed. `principal` is who sent it, even if the session has ended since."""
    action = command_of(request).action
    if action is not None:
        audit.done(ActorBefore(principal, session.client_address, session.protocol), action, _target(request))


def audit_refused(audit: Audit, session: Session, request: Request, error: LogMQError) -> None:
    """Audit a request that was answered with an error, if that is a refusal."""
    if isinstance(error, NotAuthorized):
        action = command_of(request).action
        if action is None:
            audit.refused(session, request.command, str(error))
        else:
            audit.refused(session, action, str(error), _target(request))
    elif isinstance(request, Authenticate) and isinstance(error, AuthenticationFailed | TooManyLogins):
        audit.refused(session, "login", str(error), claimed=request.user)


def _target(request: Request) -> str | None:
    """The rule, token, job, topic, group or user that a request changes."""
    match request:
        case ChangeRule(rule, removes):
            return f"{'remove' if removes else 'add'} {rule}"
        case AddToken() | DropToken():
            return f"{request.user}/{request.name}"
        case Cancel(group, topic, job):
            return f"{group}/{topic} {job}"
        case _:
            return next((getattr(request, name) for name in ("topic", "group", "user") if hasattr(request, name)), None)
