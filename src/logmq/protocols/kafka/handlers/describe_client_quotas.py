"""DescribeClientQuotas (48): the quotas that are set, by entity. Source: KIP-546."""

from __future__ import annotations

from collections.abc import Sequence
from typing import Any

from kio.schema.errors import ErrorCode
from msgspec.structs import asdict

from logmq.errors import LogMQError
from logmq.protocols.kafka.client_quotas import ENTITY_TYPES, NAMES, USER, entity_of
from logmq.protocols.kafka.context import Context
from logmq.protocols.kafka.errors import ApiError
from logmq.protocols.kafka.items import SUCCESS, failure, repeated
from logmq.protocols.kafka.messages import Fields
from logmq.security.access import Operation, ResourceType
from logmq.security.principals import Principal
from logmq.security.quotas import Quota
from logmq.turns import in_turns

_EXACT, _DEFAULT, _ANY = 0, 1, 2


async def handle(request: Any, context: Context) -> Fields:
    """Return all that match; their number is limited, so they fit into one response."""
    try:
        context.access.require(Operation.DESCRIBE_CONFIGS, ResourceType.CLUSTER)
        _check(request.components)
        found = context.security.quotas.all()
    except LogMQError as error:
        return {**failure(error), "entries": None}
    entries = [
        _entry(principal, quota) async for principal, quota in in_turns(found.items()) if _matches(request, principal)
    ]
    return {**SUCCESS, "entries": entries}


def _check(components: Sequence[Any]) -> None:
    """Check the request's filter. Raises: ApiError."""
    for one in components:
        if one.entity_type not in ENTITY_TYPES:
            raise ApiError(ErrorCode.unsupported_version, f"There is no entity type {one.entity_type[:60]!r}.")
        if one.match_type not in {_EXACT, _DEFAULT, _ANY} or (one.match_type == _EXACT and one.match is None):
            raise ApiError(ErrorCode.invalid_request, f"A match of type {one.match_type} is not possible.")
    if repeated(one.entity_type for one in components):
        raise ApiError(ErrorCode.invalid_request, "Each entity type must appear at most once.")


def _matches(request: Any, principal: Principal | None) -> bool:
    """Whether the request matches a user's quota. One that names a client id matches none, nor does an empty one with
    `strict`."""
    if not request.components:
        return not request.strict
    (first, *others) = request.components
    if others or first.entity_type != USER:
        return False
    if first.match_type == _ANY:
        return True
    if first.match_type == _DEFAULT:
        return principal is None
    return principal is not None and principal.name == first.match


def _entry(principal: Principal | None, quota: Quota) -> Fields:
    rates = asdict(quota).items()
    values = [{"key": NAMES[name], "value": float(rate)} for name, rate in rates if rate is not None]
    return {"entity": entity_of(principal), "values": values}
