"""Client quotas. An entity is a named user or the default for all users, and each rate has a name.

Kafka also has quotas for client ids and IP addresses. LogMQ rejects those: a client can choose its own id, and the
limits for addresses are broker settings.
"""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from typing import TYPE_CHECKING

from kio.schema.errors import ErrorCode
from msgspec.structs import asdict

from logmq.errors import LogMQError
from logmq.limits import ADMIN_ITEMS_MAX
from logmq.protocols.kafka.context import KafkaContext
from logmq.protocols.kafka.errors import ApiError
from logmq.protocols.kafka.items import SUCCESS, by_key, failure, repeated, too_many
from logmq.protocols.kafka.messages import Fields
from logmq.runtime.turns import in_turns
from logmq.security.access import Operation, ResourceType
from logmq.security.quotas import Quota
from logmq.wire.principals import Principal

if TYPE_CHECKING:
    from logmq.protocols.kafka import requests

_EXACT, _DEFAULT, _ANY = 0, 1, 2

USER = "user"
ENTITY_TYPES = frozenset({USER, "client-id", "ip"})
RATES: Mapping[str, str] = {"producer_byte_rate": "produce", "consumer_byte_rate": "fetch"}
"""Our names by Kafka's."""
NAMES: Mapping[str, str] = {ours: theirs for theirs, ours in RATES.items()}


# -- DescribeClientQuotas ----------------------------------------------------------------------------------------------


async def describe_client_quotas(request: requests.DescribeClientQuotas, context: KafkaContext) -> Fields:
    """Return the quotas that are set, by entity.

    Return all that match; their number is limited, so they fit into one response. Source: KIP-546.
    """
    await context.catch_up()
    try:
        context.access.require(Operation.DESCRIBE_CONFIGS, ResourceType.CLUSTER)
        _check_filter(request.components)
        found = context.security.quotas.all()
    except LogMQError as error:
        return {**failure(error), "entries": None}
    entries = [
        _entry(principal, quota) async for principal, quota in in_turns(found.items()) if _matches(request, principal)
    ]
    return {**SUCCESS, "entries": entries}


def _check_filter(components: Sequence[requests.QuotaFilter]) -> None:
    """Check the request's filter. Raises: ApiError."""
    for one in components:
        if one.entity_type not in ENTITY_TYPES:
            raise ApiError(ErrorCode.unsupported_version, f"Unknown entity type {one.entity_type[:60]!r}; use user.")
        if one.match_type not in {_EXACT, _DEFAULT, _ANY} or (one.match_type == _EXACT and one.match is None):
            raise ApiError(
                ErrorCode.invalid_request,
                f"Invalid match type {one.match_type}: use 0 (exact, with a name), 1 (default) or 2 (any).",
            )
    if repeated(one.entity_type for one in components):
        raise ApiError(ErrorCode.invalid_request, "Each entity type must appear at most once.")


def _matches(request: requests.DescribeClientQuotas, principal: Principal | None) -> bool:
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
    return {"entity": _entity_of(principal), "values": values}


# -- AlterClientQuotas -------------------------------------------------------------------------------------------------


async def alter_client_quotas(request: requests.AlterClientQuotas, context: KafkaContext) -> Fields:
    """Change how fast users may produce and fetch.

    Durability: stored when this returns. Source: KIP-546.
    """
    await context.catch_up()
    requested: Sequence[requests.QuotaEntry] = request.entries
    _, duplicate = await by_key(requested, _entity_key)
    entries = [
        await _alter_entry(entry, _entity_key(entry) in duplicate, number, request.validate_only, context)
        async for number, entry in in_turns(enumerate(requested))
    ]
    return {"entries": entries}


async def _alter_entry(
    entry: requests.QuotaEntry, duplicate: bool, number: int, validate_only: bool, context: KafkaContext
) -> Fields:
    entity = [{"entity_type": one.entity_type, "entity_name": one.entity_name} for one in entry.entity]
    try:
        context.access.require(Operation.ALTER_CONFIGS, ResourceType.CLUSTER)
        if number >= ADMIN_ITEMS_MAX:
            raise too_many()
        if duplicate:
            raise ApiError(ErrorCode.invalid_request, "Each entity must appear at most once.")
        principal, change = _user_of(entry.entity), _change_of(entry.ops)
        context.security.quotas.check(principal, change)
        if not validate_only:
            await context.security.quotas.change({principal: change})
    except LogMQError as error:
        return {**failure(error), "entity": entity}
    return {**SUCCESS, "entity": entity}


def _entity_key(entry: requests.QuotaEntry) -> tuple[tuple[str, str | None], ...]:
    few = entry.entity[: len(ENTITY_TYPES) + 1]  # with more, the entry is refused in any case
    return tuple(sorted(((one.entity_type, one.entity_name) for one in few), key=repr))


# -- converting between Kafka's entities and quotas --------------------------------------------------------------------


def _user_of(entity: Sequence[requests.QuotaEntity]) -> Principal | None:
    """The user that an entity names; None for the default, which applies to users without a quota. Raises: ApiError."""
    if len(entity) != 1 or entity[0].entity_type != USER:
        raise ApiError(
            ErrorCode.invalid_request,
            "Only user quotas are supported: name one entity of type user, not client-id or ip.",
        )
    name = entity[0].entity_name
    return None if name is None else Principal(name)


def _change_of(ops: Sequence[requests.QuotaOperation]) -> dict[str, int | None]:
    """The requested changes, by our names; None removes a rate. Raises: ApiError."""
    change: dict[str, int | None] = {}
    for op in ops:
        name = RATES.get(op.key)
        if name is None:
            raise ApiError(ErrorCode.invalid_request, f"Unsupported quota {op.key[:60]!r}: use {' or '.join(RATES)}.")
        if name in change:
            raise ApiError(ErrorCode.invalid_request, f"{op.key} appears twice; set it only once.")
        change[name] = None if op.remove else _integer(op.key, op.value)
    return change


def _integer(key: str, value: float) -> int:
    """The value as an integer. Raises: ApiError."""
    if not abs(value) < float("inf") or value != int(value):
        raise ApiError(ErrorCode.invalid_request, f"{key} must be a whole number of bytes per second, not {value:g}.")
    return int(value)


def _entity_of(principal: Principal | None) -> list[Fields]:
    """Kafka's quota entity for a principal. None stands for the default user."""
    return [{"entity_type": USER, "entity_name": None if principal is None else principal.name}]
