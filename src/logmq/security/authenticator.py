"""Verifies who clients are, for all protocols.

A wrong password and an unknown user cost the same work and get the same answer, after the same time. Passwords are
hashed one at a time on a separate thread, so that thousands of logins do not disturb connected clients.

A user's previous password is refused like any other, but does not count as a guess. After a rotation, the processes
that still have it would otherwise lock out those at the same address that have the new one.
"""

import asyncio
from collections.abc import Awaitable, Callable
from typing import NoReturn

from logmq.diagnostics.metrics import LoginMetrics
from logmq.errors import TooManyLogins
from logmq.limits import LOGIN_FAILURE_TIME_S, LOGINS_WAITING_MAX, PASSWORD_SIZE_MAX
from logmq.runtime.clock import Clock
from logmq.security.credentials import Credential, Mechanism
from logmq.security.failures import Failures
from logmq.security.hashing import Hashing, KnownPasswords
from logmq.security.scram import ScramServer
from logmq.security.tokens import Token, Tokens
from logmq.security.users import Users
from logmq.wire.login_method import Method
from logmq.wire.principals import Principal


class Authenticator:
    """Checks passwords, tokens and SCRAM proofs against the users, and counts the outcomes."""

    def __init__(
        self,
        users: Users,
        tokens: Tokens,
        hashing: Hashing,
        clock: Clock,
        metrics: LoginMetrics,
        secret: bytes,
        refresh: Callable[[], Awaitable[None]],
        pause: Callable[[float], Awaitable[object]] = asyncio.sleep,
    ) -> None:
        """Fake credentials of unknown users are derived from `secret`, which must survive restarts.

        `refresh` loads the users and tokens that another broker has just created. It is called whether or not a user is
        known, so that its time reveals nothing.
        """
        self._refresh = refresh
        self._users = users
        self._tokens = tokens
        self._hashing = hashing
        self._clock = clock
        self._metrics = metrics
        self._secret = secret
        self._pause = pause
        self._failures = Failures(clock)
        self._known = KnownPasswords()
        self._waiting = 0
        self._turn = asyncio.Semaphore(1)

    async def password(self, name: str, password: str, address: str) -> Principal | None:
        """The user, if the password is right; None if it is wrong or there is no such user. Safe to cancel.

        Raises: TooManyLogins: too many logins have failed or are waiting.
        """
        if not self._known.holds(self.credential(name), password):
            await self._refresh()

        began = self._clock.monotonic()
        user = self._users.get(name)
        credential = self.credential(name)
        match: Credential | None = credential
        if not self._known.holds(credential, password):
            match = await self._find_match(name, credential, password, address, began)
        if match is not credential or user is None or self._users.get(name) is not user:  # deleted or changed meanwhile
            await self._fail(Method.PASSWORD, name, address, began, is_guess=match is None)
            return None
        return self._succeed(Method.PASSWORD, name, address)

    async def _find_match(
        self, name: str, credential: Credential, password: str, address: str, began: float
    ) -> Credential | None:
        """The user's current or previous credential if it has this password, checked after those that came earlier."""
        if self._waiting >= LOGINS_WAITING_MAX:
            await self._refuse(began, "too many logins are waiting")
        self._waiting += 1
        try:
            async with self._turn:
                if self._known.holds(credential, password):  # another client of this user has just logged in
                    return credential
                if self._failures.allow(name, address):
                    return await self._hash(credential, self._previous(name, credential.mechanism), password)
        finally:
            self._waiting -= 1
        return await self._refuse(began, "too many logins failed")

    async def _hash(self, credential: Credential, previous: Credential | None, password: str) -> Credential | None:
        # With another salt, the previous credential may have the same password as the current one.
        if previous is not None and previous.has_salt_of(credential) and self._known.holds(previous, password):
            return previous
        taken = password[:PASSWORD_SIZE_MAX]  # a longer text is never a password, and must not take longer to reject
        match = await self._hashing.run(lambda: credential.find_match(taken, previous))
        if match is None or taken != password:
            return None
        self._known.add(match, password)
        return match

    def _previous(self, name: str, mechanism: Mechanism) -> Credential | None:
        user = self._users.get(name)
        return None if user is None else user.previous.get(mechanism)

    async def token(self, text: str, address: str) -> Token | None:
        """The token with this text; None if it is not a valid one. Raises: TooManyLogins."""
        began = self._clock.monotonic()
        token = self._tokens.find(text)
        if token is None:
            await self._refresh()
            token = self._tokens.find(text)
        if token is not None:
            self._succeed(Method.TOKEN, token.user, address)
            return token
        if not self._failures.allow("", address):
            await self._refuse(began, "too many logins failed")
        await self._fail(Method.TOKEN, "", address, began)
        return None

    def holds(self, token: Token) -> bool:
        """Whether this token is still valid, for a client that has logged in with it."""
        return self._tokens.holds(token)

    def scram(self, mechanism: Mechanism, address: str) -> ScramConversation:
        """A SCRAM conversation with a client at `address`."""
        return ScramConversation(mechanism, address, self)

    async def scram_step(self, talk: ScramConversation, message: bytes) -> bytes | None:
        """Answer the client's next SCRAM message. None means that the message is wrong, which ends the conversation.

        Raises: TooManyLogins.
        """
        server = talk.server
        if not server.user:
            await self._refresh()

        began = self._clock.monotonic()
        if server.user and not self._failures.allow(server.user, talk.address):
            await self._refuse(began, "too many logins failed")
        answer = server.answer(message)
        # A proof of a password that has been changed meanwhile is worthless.
        if answer is None or (server.proven and self.credential(server.user, talk.mechanism) != talk.credential):
            previous = self._previous(server.user, talk.mechanism)
            is_stale = previous is not None and server.proves(message, previous)
            await self._fail(Method.SCRAM, server.user, talk.address, began, is_guess=not is_stale)
            return None
        if server.proven:
            talk.principal = self._succeed(Method.SCRAM, server.user, talk.address)
        return answer

    def credential(self, name: str, mechanism: Mechanism | None = None) -> Credential:
        """A user's credential for a SCRAM mechanism, or for a password in clear; a fake one that never matches for an
        unknown user. The fake is always computed, so that both take the same time."""
        decoy = Credential.decoy(mechanism or Mechanism.SHA_256, self._secret, name)
        user = self._users.get(name)
        kept = None if user is None else user.password if mechanism is None else user.credentials.get(mechanism)
        return kept or decoy

    def _succeed(self, method: Method, name: str, address: str) -> Principal:
        self._metrics.succeeded(method)
        self._failures.succeeded(name, address)
        return Principal(name)

    async def _fail(self, method: Method, name: str, address: str, began: float, *, is_guess: bool = True) -> None:
        self._metrics.failed(method)
        if is_guess:
            self._failures.failed(name, address)
        await self._pause(self._rest(began))

    async def _refuse(self, began: float, reason: str) -> NoReturn:
        """Count a refused login, pause, and raise TooManyLogins with this reason."""
        self._metrics.refused += 1
        await self._pause(self._rest(began))
        raise TooManyLogins(reason)

    def _rest(self, began: float) -> float:
        """Seconds until the failure of a login that began then is reported, so that its timing reveals nothing."""
        return max(0.0, began + LOGIN_FAILURE_TIME_S - self._clock.monotonic())


class ScramConversation:
    """A client's proof of who it is, message by message."""

    def __init__(self, mechanism: Mechanism, address: str, authenticator: Authenticator) -> None:
        self.mechanism = mechanism
        self.address = address
        self.principal: Principal | None = None
        """The client's user, once it is proved."""
        self.credential: Credential | None = None
        """The credential to check against, once the client has named its user."""
        self._authenticator = authenticator
        self.server = ScramServer(mechanism, self._look_up)

    def _look_up(self, name: str) -> Credential:
        self.credential = self._authenticator.credential(name, self.mechanism)
        return self.credential

    async def answer(self, message: bytes) -> bytes | None:
        """The answer to the client's next message; None if that is wrong, which ends the conversation.

        Raises: TooManyLogins.
        """
        return await self._authenticator.scram_step(self, message)
