"""Console logins: log in, log out, and show the current user."""

from contextlib import suppress

import msgspec
from starlette.requests import Request
from starlette.responses import Response

from logmq.errors import AuthenticationFailed, LogMQError, TooManyLogins
from logmq.protocols.http.access.sessions import access_of, challenge, operations_of, session_of
from logmq.protocols.http.context import context_of
from logmq.protocols.http.problems import AuthenticationOff, answer_error
from logmq.protocols.http.requests.bodies import answer_json, json_of
from logmq.security.access import Operation, ResourceType
from logmq.wire.http.access import NewLogin, WhoAnswer
from logmq.wire.login_method import Method


async def log_in(request: Request) -> Response:
    """Check a password, and set a cookie that lasts as long as the login."""
    context, session = context_of(request), session_of(request)
    given = await json_of(request, _NEW_LOGIN)
    if not context.security.required:
        raise AuthenticationOff
    try:
        principal = await context.security.authenticator.password(given.user, given.password, session.client_address)
        user = None if principal is None else context.security.users.get(principal.name)
        if principal is None or user is None:
            raise AuthenticationFailed
    except (AuthenticationFailed, TooManyLogins) as error:
        context.security.audit.refused(session, "login", str(error), claimed=given.user)
        answer = answer_error(error)
        answer.headers.update(challenge(request, error))
        return answer
    with suppress(LogMQError):  # the broker of the former login may just have died
        await context.logins.end_in(request)
    session.become(principal, Method.COOKIE)
    context.security.audit.done(session, "login")
    name, login = context.logins.begin(user)
    answer = answer_json(_who(request, login.expires_ms))
    context.logins.set_cookie(request, answer, name)
    return answer


async def log_out(request: Request) -> Response:
    """End the login, if there is one, and remove the cookie."""
    logins = context_of(request).logins
    await logins.end_in(request)
    answer = Response(status_code=204)
    logins.set_cookie(request, answer, "")
    return answer


async def who_am_i(request: Request) -> Response:
    """Show the client's identity, as the broker knows it."""
    session, expires_ms = session_of(request), None
    if session.method is Method.COOKIE:
        found = await context_of(request).logins.find_in(request)
        expires_ms = None if found is None else found[1].expires_ms
    return answer_json(_who(request, expires_ms))


def _who(request: Request, expires_ms: int | None) -> WhoAnswer:
    session, access = session_of(request), access_of(request)
    creates = access.may(Operation.CREATE, ResourceType.CLUSTER)
    return WhoAnswer(
        str(session.principal),
        session.method,
        expires_ms,
        operations_of(request, ResourceType.CLUSTER),
        creates or access.may_somewhere(Operation.CREATE, ResourceType.TOPIC),
    )


_NEW_LOGIN = msgspec.json.Decoder(NewLogin)
