"""The common part of DescribeUserScramCredentials and AlterUserScramCredentials. Source: KIP-554."""

from __future__ import annotations

from collections.abc import Mapping

from kio.schema.errors import ErrorCode

from logmq.limits import PASSWORD_ITERATIONS, PASSWORD_ITERATIONS_MIN, SALT_SIZE_MIN
from logmq.protocols.kafka.errors import ApiError
from logmq.security.credentials import Mechanism

NUMBERS: Mapping[Mechanism, int] = {Mechanism.SHA_256: 1, Mechanism.SHA_512: 2}
"""Kafka's numbers (ScramMechanism.java)."""
_BY_NUMBER = {number: mechanism for mechanism, number in NUMBERS.items()}


def mechanism_of(number: int) -> Mechanism:
    """The mechanism with this number of Kafka's. Raises: ApiError."""
    mechanism = _BY_NUMBER.get(number)
    if mechanism is None:
        raise ApiError(ErrorCode.unsupported_sasl_mechanism, f"There is no SCRAM mechanism {number} here.")
    return mechanism


def check_made(mechanism: Mechanism, iterations: int, salt: bytes, salted: bytes) -> None:
    """Refuse a salted password that is too weak, or one that nobody could log in with. Raises: ApiError."""
    if not PASSWORD_ITERATIONS_MIN <= iterations <= PASSWORD_ITERATIONS:
        reason = f"Use {PASSWORD_ITERATIONS_MIN} to {PASSWORD_ITERATIONS} iterations, not {iterations}."
    elif len(salt) < SALT_SIZE_MIN:
        reason = f"A salt has at least {SALT_SIZE_MIN} byte."
    elif len(salted) != mechanism.size:
        reason = f"A salted password of {mechanism} has {mechanism.size} bytes."
    else:
        return
    raise ApiError(ErrorCode.unacceptable_credential, reason)
