"""AlterClientQuotas (49): change how fast users may produce and fetch. Source: KIP-546."""

from __future__ import annotations

from typing import Any

from kio.schema.errors import ErrorCode

from logmq.errors import LogMQError
from logmq.limits import ADMIN_ITEMS_MAX
from logmq.protocols.kafka.client_quotas import ENTITY_TYPES, change_of, user_of
from logmq.protocols.kafka.context import Context
from logmq.protocols.kafka.errors import ApiError
from logmq.protocols.kafka.items import SUCCESS, by_key, failure, too_many
from logmq.protocols.kafka.messages import Fields
from logmq.security.access import Operation, ResourceType
from logmq.turns import in_turns


async def handle(request: Any, context: Context) -> Fields:
    """Change the quotas of one user after another. Durability: stored when this returns."""
    _, twice = await by_key(request.entries, _key)
    entries = [
        await _one(entry, _key(entry) in twice, number, request.validate_only, context)
        async for number, entry in in_turns(enumerate(request.entries))
    ]
    return {"entries": entries}


async def _one(entry: Any, twice: bool, number: int, validate_only: bool, context: Context) -> Fields:
    entity = [{"entity_type": one.entity_type, "entity_name": one.entity_name} for one in entry.entity]
    try:
        context.access.require(Operation.ALTER_CONFIGS, ResourceType.CLUSTER)
        if number >= ADMIN_ITEMS_MAX:
            raise too_many()
        if twice:
            raise ApiError(ErrorCode.invalid_request, "Each entity must appear at most once.")
        principal, change = user_of(entry.entity), change_of(entry.ops)
        context.security.quotas.check(principal, change)
        if not validate_only:
            await context.security.quotas.change({principal: change})
    except LogMQError as error:
        return {**failure(error), "entity": entity}
    return {**SUCCESS, "entity": entity}


def _key(entry: Any) -> tuple[Any, ...]:
    few = entry.entity[: len(ENTITY_TYPES) + 1]  # with more, the entry is refused in any case
    return tuple(sorted(((one.entity_type, one.entity_name) for one in few), key=repr))
