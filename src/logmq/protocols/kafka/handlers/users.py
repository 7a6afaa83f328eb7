"""Users and their SCRAM credentials."""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from typing import TYPE_CHECKING, TypeGuard

from kio.schema.errors import ErrorCode

from logmq.errors import LogMQError
from logmq.limits import ADMIN_ITEMS_MAX, PASSWORD_ITERATIONS, PASSWORD_ITERATIONS_MIN, SALT_SIZE_MIN
from logmq.protocols.kafka.context import KafkaContext
from logmq.protocols.kafka.errors import ApiError
from logmq.protocols.kafka.items import SUCCESS, by_key, failure, too_many
from logmq.protocols.kafka.messages import Fields
from logmq.runtime.turns import in_turns
from logmq.security.access import Operation, ResourceType
from logmq.security.credentials import Credential, Mechanism

if TYPE_CHECKING:
    from logmq.protocols.kafka import requests

_TURN_NAME_COUNT = 5_000
"""Names sorted out before other clients get their turn, in some 5 ms."""

NUMBERS: Mapping[Mechanism, int] = {Mechanism.SHA_256: 1, Mechanism.SHA_512: 2}
"""Kafka's numbers (ScramMechanism.java)."""
_BY_NUMBER = {number: mechanism for mechanism, number in NUMBERS.items()}


# -- DescribeUserScramCredentials --------------------------------------------------------------------------------------


async def describe_user_scram_credentials(
    request: requests.DescribeUserScramCredentials, context: KafkaContext
) -> Fields:
    """Return the users and their SCRAM mechanisms.

    Return all users, or those in the request. Salted passwords are never sent. Source: KIP-554.
    """
    await context.catch_up()
    try:
        context.access.require(Operation.DESCRIBE, ResourceType.CLUSTER)
    except LogMQError as error:
        return {"results": (), **failure(error)}
    requested, duplicates = await by_key(request.users or (), lambda one: str(one.name))
    names = requested or [user.name for user in context.security.users.all()]
    results = [_duplicate(name) if name in duplicates else _describe(name, context) async for name in in_turns(names)]
    return {"results": results, **SUCCESS}


def _describe(name: str, context: KafkaContext) -> Fields:
    user = context.security.users.get(name)
    if user is None:
        missing = ApiError(ErrorCode.resource_not_found, f"There is no user {name!r}.")
        return {"user": name, "credential_infos": (), **failure(missing)}
    infos = [{"mechanism": NUMBERS[one], "iterations": kept.iterations} for one, kept in user.credentials.items()]
    return {"user": name, "credential_infos": infos, **SUCCESS}


def _duplicate(name: str) -> Fields:
    duplicates = ApiError(ErrorCode.duplicate_resource, "Each user must appear at most once in a request.")
    return {"user": name, "credential_infos": (), **failure(duplicates)}


# -- AlterUserScramCredentials -----------------------------------------------------------------------------------------


async def alter_user_scram_credentials(request: requests.AlterUserScramCredentials, context: KafkaContext) -> Fields:
    """Set and remove the passwords of users. Source: KIP-554.

    Return a result for each user, once the changes are durable. Clients send salted passwords, never the passwords
    themselves. If one item for a user is invalid, none is applied.
    """
    await context.catch_up()
    changes: list[requests.ScramChange] = [*request.deletions, *request.upsertions]
    items, repeated = await by_key(changes, lambda one: (one.name, one.mechanism))
    duplicate = {name async for name, _ in in_turns(repeated, _TURN_NAME_COUNT)}
    by_name: dict[str, list[requests.ScramChange]] = {}
    async for (name, _), item in in_turns(items.items(), _TURN_NAME_COUNT):
        by_name.setdefault(name, []).append(item)
    is_over_limit = len(by_name) > ADMIN_ITEMS_MAX
    results = [
        await _alter(name, items, context, name in duplicate, is_over_limit)
        async for name, items in in_turns(by_name.items())
    ]
    return {"results": results}


async def _alter(
    name: str, items: Sequence[requests.ScramChange], context: KafkaContext, duplicate: bool, is_over_limit: bool
) -> Fields:
    try:
        context.access.require(Operation.ALTER, ResourceType.CLUSTER)
        if duplicate:
            raise ApiError(ErrorCode.duplicate_resource, "Each credential must appear at most once in a request.")
        if is_over_limit:
            raise too_many()
        puts = [_credential(item) for item in items if _is_upsertion(item)]
        removals = [_mechanism_of(item.mechanism) for item in items if not _is_upsertion(item)]
        await context.security.users.alter_credentials(name, puts, removals)
    except LogMQError as error:
        return {"user": name, **failure(error)}
    return {"user": name, **SUCCESS}


def _is_upsertion(item: requests.ScramChange) -> TypeGuard[requests.ScramUpsertion]:
    """Whether an item sets a credential. The others delete one."""
    return hasattr(item, "salt")


def _credential(item: requests.ScramUpsertion) -> Credential:
    mechanism = _mechanism_of(item.mechanism)
    _check_credential(mechanism, item.iterations, item.salt, item.salted_password)
    return Credential.of_salted(mechanism, item.salt, item.iterations, item.salted_password)


# -- mechanisms and credentials ----------------------------------------------------------------------------------------


def _mechanism_of(number: int) -> Mechanism:
    """The mechanism with this number of Kafka's. Raises: ApiError."""
    mechanism = _BY_NUMBER.get(number)
    if mechanism is None:
        raise ApiError(
            ErrorCode.unsupported_sasl_mechanism,
            f"Unknown SCRAM mechanism {number}: use 1 (SCRAM-SHA-256) or 2 (SCRAM-SHA-512).",
        )
    return mechanism


def _check_credential(mechanism: Mechanism, iterations: int, salt: bytes, salted: bytes) -> None:
    """Refuse a salted password that is too weak, or one that nobody could log in with. Raises: ApiError."""
    if not PASSWORD_ITERATIONS_MIN <= iterations <= PASSWORD_ITERATIONS:
        reason = f"Use {PASSWORD_ITERATIONS_MIN} to {PASSWORD_ITERATIONS} iterations, not {iterations}."
    elif len(salt) < SALT_SIZE_MIN:
        reason = f"The salt must have at least {SALT_SIZE_MIN} byte."
    elif len(salted) != mechanism.size:
        reason = f"A salted password for {mechanism} must have {mechanism.size} bytes, not {len(salted)}."
    else:
        return
    raise ApiError(ErrorCode.unacceptable_credential, reason)
