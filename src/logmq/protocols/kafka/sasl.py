"""The login of a Kafka client: one SASL exchange for each connection, in exactly this order.

    (ApiVersions) -> SaslHandshake: the mechanism -> SaslAuthenticate, once or twice -> any request

A failure is answered and ends the connection. Sources: KIP-43, KIP-152; RFC 4616 (PLAIN), RFC 5802 (SCRAM).
"""

from kio.schema.errors import ErrorCode

from logmq.errors import AuthenticationFailed
from logmq.limits import SASL_MESSAGE_SIZE_MAX
from logmq.protocols.kafka.api import API_VERSIONS, SASL_AUTHENTICATE, SASL_HANDSHAKE
from logmq.protocols.kafka.errors import ApiError
from logmq.security.authenticator import Authenticator, ScramConversation
from logmq.security.credentials import Mechanism
from logmq.security.session import Session
from logmq.wire.login_method import Method
from logmq.wire.principals import Principal

PLAIN = "PLAIN"
MECHANISMS = (PLAIN, *(mechanism.value for mechanism in Mechanism))

BEFORE_LOGIN = frozenset({API_VERSIONS, SASL_HANDSHAKE, SASL_AUTHENTICATE})
"""The APIs that are open to clients which have not logged in, where a login is required."""


class Sasl:
    """The SASL exchange of one connection. If it has `failed`, the connection must be closed."""

    __slots__ = ("_done", "_mechanism", "_scram", "failed")

    def __init__(self) -> None:
        self._mechanism: str | None = None
        self._scram: ScramConversation | None = None
        self._done = False
        self.failed = False

    def choose(self, mechanism: str) -> ErrorCode:
        """Choose the mechanism that the client asks for; returns an error code."""
        if self._mechanism is not None:
            self.failed = not self._done  # a client that has logged in before stays logged in
            return ErrorCode.illegal_sasl_state
        if mechanism not in MECHANISMS:
            self.failed = True
            return ErrorCode.unsupported_sasl_mechanism
        self._mechanism = mechanism
        return ErrorCode.none

    async def answer(self, message: bytes, authenticator: Authenticator, session: Session) -> bytes:
        """Answer the client's next message, and authenticate the session if it completes the login.

        Raises: ApiError: the message is out of order. AuthenticationFailed, TooManyLogins.
        """
        if self._mechanism is None or self._done:
            self.failed = not self._done
            raise ApiError(ErrorCode.illegal_sasl_state, "Send SaslHandshake first, and log in only once.")
        self.failed = True  # until it succeeds, so that an exchange that is cancelled meanwhile has failed
        answer = b""
        principal = None
        if self._mechanism == PLAIN:
            principal = await _plain(message, authenticator, session)
        else:
            scram = self._scram = self._scram or authenticator.scram(Mechanism(self._mechanism), session.client_address)
            answer = await _scram(message, scram, session)
            principal = scram.principal
        self.failed = False
        if principal is not None:
            self._done = True
            self._scram = None
            session.become(principal, Method.PASSWORD if self._mechanism == PLAIN else Method.SCRAM)
        return answer


async def _scram(message: bytes, conversation: ScramConversation, session: Session) -> bytes:
    """The answer to a SCRAM message. Raises: AuthenticationFailed, TooManyLogins."""
    try:
        answer = await conversation.answer(message)
    finally:
        session.claimed = conversation.server.user or None
    if answer is None:
        raise AuthenticationFailed
    return answer


async def _plain(message: bytes, authenticator: Authenticator, session: Session) -> Principal:
    """The user of a PLAIN message, whose format is [authorization identity] NUL name NUL password.

    Raises: AuthenticationFailed, TooManyLogins.
    """
    parts = message.split(b"\0") if len(message) <= SASL_MESSAGE_SIZE_MAX else []
    try:
        authorization_id, name, password = [part.decode() for part in parts]
    except ValueError:  # a wrong number of parts, or invalid UTF-8
        raise AuthenticationFailed from None
    session.claimed = name
    if authorization_id not in ("", name):
        raise AuthenticationFailed
    principal = await authenticator.password(name, password, session.client_address)
    if principal is None:
        raise AuthenticationFailed
    return principal
