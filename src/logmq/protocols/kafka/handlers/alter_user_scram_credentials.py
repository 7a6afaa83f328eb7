"""AlterUserScramCredentials (51): set and remove the passwords of users. Source: KIP-554.

Clients send salted passwords, never the passwords themselves. If one item for a user is invalid, none is applied.
"""

from __future__ import annotations

from collections.abc import Sequence
from typing import Any

from kio.schema.errors import ErrorCode

from logmq.errors import LogMQError
from logmq.limits import ADMIN_ITEMS_MAX
from logmq.protocols.kafka.context import Context
from logmq.protocols.kafka.errors import ApiError
from logmq.protocols.kafka.items import SUCCESS, by_key, failure, too_many
from logmq.protocols.kafka.messages import Fields
from logmq.protocols.kafka.scram_users import check_made, mechanism_of
from logmq.security.access import Operation, ResourceType
from logmq.security.credentials import Credential
from logmq.turns import in_turns

_TURN_NAME_COUNT = 5_000
"""Names sorted out before other clients get their turn, in some 5 ms."""


async def handle(request: Any, context: Context) -> Fields:
    """Return a result for each user, once the changes are durable."""
    items, repeated = await by_key([*request.deletions, *request.upsertions], lambda one: (one.name, one.mechanism))
    twice = {name async for name, _ in in_turns(repeated, _TURN_NAME_COUNT)}
    by_name: dict[str, list[Any]] = {}
    async for (name, _), item in in_turns(items.items(), _TURN_NAME_COUNT):
        by_name.setdefault(name, []).append(item)
    crowded = len(by_name) > ADMIN_ITEMS_MAX
    results = [
        await _alter(name, items, context, name in twice, crowded) async for name, items in in_turns(by_name.items())
    ]
    return {"results": results}


async def _alter(name: str, items: Sequence[Any], context: Context, twice: bool, crowded: bool) -> Fields:
    try:
        context.access.require(Operation.ALTER, ResourceType.CLUSTER)
        if twice:
            raise ApiError(ErrorCode.duplicate_resource, "A credential can be changed once in a request.")
        if crowded:
            raise too_many()
        puts = [_credential(item) for item in items if hasattr(item, "salt")]  # the others are to be deleted
        removals = [mechanism_of(item.mechanism) for item in items if not hasattr(item, "salt")]
        await context.security.users.alter_credentials(name, puts, removals)
    except LogMQError as error:
        return {"user": name, **failure(error)}
    return {"user": name, **SUCCESS}


def _credential(item: Any) -> Credential:
    mechanism = mechanism_of(item.mechanism)
    check_made(mechanism, item.iterations, item.salt, item.salted_password)
    return Credential.of_salted(mechanism, item.salt, item.iterations, item.salted_password)
