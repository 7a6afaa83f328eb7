"""DescribeUserScramCredentials (50): the users and their SCRAM mechanisms. Source: KIP-554."""

from __future__ import annotations

from typing import Any

from kio.schema.errors import ErrorCode

from logmq.errors import LogMQError
from logmq.protocols.kafka.context import Context
from logmq.protocols.kafka.errors import ApiError
from logmq.protocols.kafka.items import SUCCESS, by_key, failure
from logmq.protocols.kafka.messages import Fields
from logmq.protocols.kafka.scram_users import NUMBERS
from logmq.security.access import Operation, ResourceType
from logmq.turns import in_turns


async def handle(request: Any, context: Context) -> Fields:
    """Return all users, or those in the request. Salted passwords are never sent."""
    try:
        context.access.require(Operation.DESCRIBE, ResourceType.CLUSTER)
    except LogMQError as error:
        return {"results": (), **failure(error)}
    asked, twice = await by_key(request.users or (), lambda one: str(one.name))
    names = asked or [user.name for user in context.security.users.all()]
    results = [_duplicate(name) if name in twice else _describe(name, context) async for name in in_turns(names)]
    return {"results": results, **SUCCESS}


def _describe(name: str, context: Context) -> Fields:
    user = context.security.users.get(name)
    if user is None:
        missing = ApiError(ErrorCode.resource_not_found, f"There is no user {name!r}.")
        return {"user": name, "credential_infos": (), **failure(missing)}
    infos = [{"mechanism": NUMBERS[one], "iterations": kept.iterations} for one, kept in user.credentials.items()]
    return {"user": name, "credential_infos": infos, **SUCCESS}


def _duplicate(name: str) -> Fields:
    twice = ApiError(ErrorCode.duplicate_resource, "A user can be asked for once in a request.")
    return {"user": name, "credential_infos": (), **failure(twice)}
