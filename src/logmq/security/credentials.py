"""What the broker stores of a password: enough to check it and to answer SCRAM, not enough to use it elsewhere.

    salted password = PBKDF2(password, salt, iterations)
    stored key      = H(HMAC(salted password, "Client Key"))
    server key      = HMAC(salted password, "Server Key")

Passwords are taken as UTF-8 without SASLprep, as Kafka's clients send them. Source: RFC 5802, RFC 7677.
"""

import hashlib
import hmac
import secrets
from base64 import b64decode, b64encode
from enum import StrEnum
from typing import Any

from msgspec import Struct

from logmq.limits import PASSWORD_ITERATIONS

SALT_SIZE = 32


class Mechanism(StrEnum):
    """The SCRAM mechanisms, by their SASL names."""

    SHA_256 = "SCRAM-SHA-256"
    SHA_512 = "SCRAM-SHA-512"

    @property
    def hash(self) -> str:
        """The hash function, as `hashlib` calls it."""
        return self.value.removeprefix("SCRAM-").replace("-", "").lower()

    @property
    def size(self) -> int:
        """Bytes of each key."""
        return hashlib.new(self.hash).digest_size


class Credential(Struct, frozen=True):
    """A user's password for one mechanism."""

    mechanism: Mechanism
    salt: bytes
    iterations: int
    stored_key: bytes
    server_key: bytes

    @classmethod
    def of_password(cls, mechanism: Mechanism, password: str, former: Credential | None = None) -> Credential:
        """A new credential. Takes some 10 ms of a processor, without the interpreter's lock.

        It keeps the salt of the `former` one, since only then does a SCRAM proof show that a client has that password.
        """
        salt = former.salt if former and len(former.salt) == SALT_SIZE else secrets.token_bytes(SALT_SIZE)
        salted = _salted(mechanism, password, salt, PASSWORD_ITERATIONS)
        return cls.of_salted(mechanism, salt, PASSWORD_ITERATIONS, salted)

    @classmethod
    def of_salted(cls, mechanism: Mechanism, salt: bytes, iterations: int, salted: bytes) -> Credential:
        """A credential whose password a client has already salted."""
        stored_key = hashlib.new(mechanism.hash, hmac.digest(salted, b"Client Key", mechanism.hash)).digest()
        return cls(mechanism, salt, iterations, stored_key, hmac.digest(salted, b"Server Key", mechanism.hash))

    @classmethod
    def decoy(cls, mechanism: Mechanism, secret: bytes, name: str) -> Credential:
        """A fake credential for an unknown user: always the same, and no password matches it."""

        def made(part: str, size: int) -> bytes:
            return hmac.digest(secret, f"{part} {mechanism} {name}".encode(), "sha512")[:size]

        stored_key, server_key = made("stored key", mechanism.size), made("server key", mechanism.size)
        return cls(mechanism, made("salt", SALT_SIZE), PASSWORD_ITERATIONS, stored_key, server_key)

    def find_match(self, password: str, previous: Credential | None = None) -> Credential | None:
        """This credential or the `previous` one, if it has this password. Compares in constant time.

        Takes as long as `of_password`, or twice that if a Kafka client has given the two different salts.
        """
        salted = _salted(self.mechanism, password, self.salt, self.iterations)
        made = Credential.of_salted(self.mechanism, self.salt, self.iterations, salted)
        if hmac.compare_digest(made.stored_key, self.stored_key):
            return self
        if previous is None:
            return None
        if not previous.has_salt_of(self):
            return previous.find_match(password)
        return previous if hmac.compare_digest(made.stored_key, previous.stored_key) else None

    def has_salt_of(self, other: Credential) -> bool:
        """Whether one password would give both the same keys."""
        return (self.salt, self.iterations) == (other.salt, other.iterations)

    def to_fields(self) -> dict[str, Any]:
        """The credential as stored in JSON."""
        keys = {"salt": self.salt, "stored_key": self.stored_key, "server_key": self.server_key}
        return {"iterations": self.iterations} | {name: b64encode(key).decode() for name, key in keys.items()}

    @classmethod
    def from_fields(cls, mechanism: Mechanism, fields: dict[str, Any]) -> Credential:
        """Rebuild a credential from the stored fields that `to_fields` has made."""
        salt, stored_key, server_key = [b64decode(fields[name]) for name in ("salt", "stored_key", "server_key")]
        return cls(mechanism, salt, fields["iterations"], stored_key, server_key)


def _salted(mechanism: Mechanism, password: str, salt: bytes, iterations: int) -> bytes:
    return hashlib.pbkdf2_hmac(mechanism.hash, password.encode(), salt, iterations)
