"""The commands for users and tokens, and AUTH: each is a function from a request to the bytes of its answer.

All raise LogMQError. Users need no right to change their own password and tokens.
"""

from collections.abc import Awaitable, Callable, Mapping
from typing import Any

from logmq.errors import AuthenticationFailed, NotAuthenticated
from logmq.protocols.text.answers import OK, end
from logmq.protocols.text.context import TextContext
from logmq.protocols.text.requests import (
    AddToken,
    AddUser,
    Authenticate,
    Blank,
    DropToken,
    DropUser,
    Help,
    Invalid,
    ListTokens,
    ListUsers,
    NameProtocol,
    Ping,
    Quit,
    SetPassword,
)
from logmq.wire.login_method import Method
from logmq.wire.principals import Principal

BEFORE_LOGIN = frozenset({Authenticate, Blank, Help, Invalid, NameProtocol, Ping, Quit})
"""The requests that are answered before the client has logged in, on a broker that requires it."""


def not_authenticated() -> NotAuthenticated:
    """The error for all other requests."""
    return NotAuthenticated("AUTH <user> <password>")


async def authenticate(context: TextContext, request: Authenticate) -> bytes:
    """Check a password and answer `OK`. The connection belongs to that user from now on.

    Raises: AuthenticationFailed, TooManyLogins.
    """
    session = context.session
    principal = await context.security.authenticator.password(request.user, request.password, session.client_address)
    if principal is None:
        raise AuthenticationFailed
    session.become(principal, Method.PASSWORD)
    context.security.audit.done(session, "login")
    return OK


def list_users(context: TextContext, _request: ListUsers) -> bytes:
    """A `USER` line for each user, then `END <count>`."""
    users = context.security.users.all()
    lines = []
    for user in users:
        kind = "superuser" if context.security.is_superuser(Principal(user.name)) else "user"
        lines.append(f"USER {user.name} {kind} {user.created_ms} {','.join(user.credentials)}\n")
    return "".join(lines).encode() + end(len(users))


async def add_user(context: TextContext, request: AddUser) -> bytes:
    """Add a user, and answer `OK` once that is durable."""
    await context.security.users.add(request.user, request.password, superuser=request.superuser)
    return OK


async def set_password(context: TextContext, request: SetPassword) -> bytes:
    """Set a user's password, and answer `OK` once that is durable."""
    context.session.require_own(request.user)
    await context.security.users.set_password(request.user, request.password)
    return OK


async def drop_user(context: TextContext, request: DropUser) -> bytes:
    """Delete a user, and answer `OK` once that is durable."""
    await context.security.delete_user(request.user)
    return OK


def list_tokens(context: TextContext, _request: ListTokens) -> bytes:
    """A `TOKEN` line for each token, then `END <count>`."""
    tokens = [token for token in context.security.tokens.all() if context.session.may_see_tokens(token.user)]
    lines = [
        f"TOKEN {each.user} {each.name} {each.created_ms} {'never' if each.expires_ms is None else each.expires_ms}\n"
        for each in tokens
    ]
    return "".join(lines).encode() + end(len(tokens))


async def add_token(context: TextContext, request: AddToken) -> bytes:
    """`SECRET <token>`, once the token is durable. It is never shown again."""
    context.session.require_own(request.user)
    text = await context.security.tokens.create(request.user, request.name, request.expires_ms)
    return f"SECRET {text}\n".encode()


async def drop_token(context: TextContext, request: DropToken) -> bytes:
    """Revoke a user's token, and answer `OK` once the token is no longer valid."""
    context.session.require_own(request.user)
    await context.security.tokens.revoke(request.user, request.name)
    return OK


IMMEDIATE: Mapping[type, Callable[[TextContext, Any], bytes]] = {ListTokens: list_tokens, ListUsers: list_users}

AWAITED: Mapping[type, Callable[[TextContext, Any], Awaitable[bytes]]] = {
    AddToken: add_token,
    AddUser: add_user,
    Authenticate: authenticate,
    DropToken: drop_token,
    DropUser: drop_user,
    SetPassword: set_password,
}
