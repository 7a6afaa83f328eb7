"""Users and their tokens. Passwords are never returned, and a token only once, when it is created.

Users may change their own password and tokens without any right.
"""

import msgspec
from starlette.requests import Request
from starlette.responses import Response

from logmq.protocols.http.access.sessions import session_of
from logmq.protocols.http.calls.auditing import about
from logmq.protocols.http.context import context_of
from logmq.protocols.http.requests.bodies import answer_json, json_of
from logmq.security.tokens import Token
from logmq.security.users import User
from logmq.wire.http.access import (
    MadeToken,
    NewPassword,
    NewToken,
    NewUser,
    TokenAnswer,
    TokensAnswer,
    UserAnswer,
    UsersAnswer,
)
from logmq.wire.principals import Principal

_NO_CONTENT = 204
_CREATED = 201


# -- users -----------------------------------------------------------------------------------------------------------


async def list_users(request: Request) -> Response:
    """List all users."""
    return answer_json(UsersAnswer([_user(request, each) for each in context_of(request).security.users.all()]))


async def create_user(request: Request) -> Response:
    """Create a user. Durability: it survives a power cut once this returns."""
    users, new = context_of(request).security.users, await json_of(request, _NEW_USER)
    about(request, new.user)
    await users.add(new.user, new.password, superuser=new.superuser)
    made = users.get(new.user)
    assert made is not None
    return answer_json(_user(request, made), _CREATED)


async def change_password(request: Request) -> Response:
    """Change a user's password, which ends its console logins. Durability: as `create_user`."""
    name = request.path_params["user"]
    session_of(request).require_own(name)
    new = await json_of(request, _NEW_PASSWORD)
    await context_of(request).security.users.set_password(name, new.password)
    return Response(status_code=_NO_CONTENT)


async def delete_user(request: Request) -> Response:
    """Delete a user and its tokens, and log out its connections."""
    await context_of(request).security.delete_user(request.path_params["user"])
    return Response(status_code=_NO_CONTENT)


# -- tokens ----------------------------------------------------------------------------------------------------------


async def list_tokens(request: Request) -> Response:
    """List all tokens, or only one's own without the right to see others."""
    session, tokens = session_of(request), context_of(request).security.tokens.all()
    return answer_json(TokensAnswer([_token(each) for each in tokens if session.may_see_tokens(each.user)]))


async def create_token(request: Request) -> Response:
    """Create a token for a user. Durability: as `create_user`."""
    new = await json_of(request, _NEW_TOKEN)
    about(request, f"{new.user}/{new.name}")
    session_of(request).require_own(new.user)
    text = await context_of(request).security.tokens.create(new.user, new.name, new.expires_ms)
    return answer_json(MadeToken(new.user, new.name, new.expires_ms, text), _CREATED)


async def revoke_token(request: Request) -> Response:
    """Revoke a token, which is invalid from then on."""
    user = request.path_params["user"]
    session_of(request).require_own(user)
    await context_of(request).security.tokens.revoke(user, request.path_params["name"])
    return Response(status_code=_NO_CONTENT)


def _user(request: Request, user: User) -> UserAnswer:
    is_superuser = context_of(request).security.is_superuser(Principal(user.name))
    return UserAnswer(user.name, is_superuser, user.created_ms, [str(each) for each in user.credentials])


def _token(token: Token) -> TokenAnswer:
    return TokenAnswer(token.user, token.name, token.created_ms, token.expires_ms)


_NEW_USER = msgspec.json.Decoder(NewUser)
_NEW_PASSWORD = msgspec.json.Decoder(NewPassword)
_NEW_TOKEN = msgspec.json.Decoder(NewToken)
