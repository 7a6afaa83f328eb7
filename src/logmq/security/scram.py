"""The server's side of a SCRAM conversation: two messages each way, after which both sides are authenticated.

    client first    n,,n=alice,r=<client's random>
    server first    r=<client's and server's random>,s=<salt>,i=<iterations>
    client final    c=biws,r=<both randoms>,p=<proof>
    server final    v=<the server's own proof>

The server's random is new each time, so that a recorded conversation proves nothing. Source: RFC 5802.
"""

import hashlib
import hmac
import re
from base64 import b64decode
from collections.abc import Callable

from logmq.limits import SASL_MESSAGE_SIZE_MAX
from logmq.security.credentials import Credential, Mechanism

_FIRST_MESSAGE = re.compile(r"[ny],,n=[^,]")
"""Names a user, and nobody else to act as. Older releases of scramp check neither."""


class ScramServer:
    """The conversation. The answer to a wrong message is None, which ends it."""

    def __init__(self, mechanism: Mechanism, credential_of: Callable[[str], Credential]) -> None:
        """`credential_of` returns a credential for any name, even if there is no such user."""
        from scramp import ScramMechanism  # noqa: PLC0415 - loaded by the first client that speaks SCRAM

        self.user = ""
        """The user that the client claims to be, once it has sent the name."""
        self.proven = False
        """Whether the client has proved it."""
        self._credential_of = credential_of
        self._first_messages = b""
        """The part of the signed text that precedes the client's final message."""
        self._server = ScramMechanism(mechanism.value).make_server(self._look_up)

    def _look_up(self, name: str) -> tuple[bytes, bytes, bytes, int]:
        self.user = name
        found = self._credential_of(name)
        return found.salt, found.stored_key, found.server_key, found.iterations

    def answer(self, message: bytes) -> bytes | None:
        """The server's answer to the client's next message."""
        from scramp import ScramException  # noqa: PLC0415

        if len(message) > SASL_MESSAGE_SIZE_MAX:
            return None
        try:
            text = message.decode()
            if not self.user:
                if not _FIRST_MESSAGE.match(text):
                    return None
                self._server.set_client_first(text)
                answer = str(self._server.get_server_first()).encode()
                self._first_messages = b"%b,%b," % (message[len("n,,") :], answer)
                return answer
            self._take_final(text)
            self.proven = True
            return str(self._server.get_server_final()).encode()
        except ScramException, ValueError:  # scramp 1.4 does not wrap the errors of base64
            return None

    def proves(self, final_message: bytes, credential: Credential) -> bool:
        """Whether the client has made its final message with the password of another credential of the same salt."""
        signed, _, encoded = final_message.rpartition(b",p=")
        hash = credential.mechanism.hash
        signature = hmac.digest(credential.stored_key, self._first_messages + signed, hash)
        try:
            client_key = bytes([one ^ other for one, other in zip(b64decode(encoded), signature, strict=True)])
        except ValueError:
            return False
        return hmac.compare_digest(hashlib.new(hash, client_key).digest(), credential.stored_key)

    def _take_final(self, text: str) -> None:
        """Pass the client's final message, which has its proof, to the SCRAM library. Raises: ScramException."""
        server = self._server
        # librdkafka before 2.6.1, as in Debian's kcat, repeats its own random before both. The server's is included all
        # the same, and the proof is about what was said, so this proves as much. Kafka accepts it, too.
        both = server.nonce  # a string, or in later releases an object around one
        doubled = str(both).removesuffix(str(server.s_nonce)) + str(both)
        if f",r={doubled}," in text:
            server.nonce = type(both)(doubled)
        server.set_client_final(text)
