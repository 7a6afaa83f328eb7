"""Quotas in Kafka's terms: an entity is a named user or the default for users, and rates are numbers by name.

Kafka also has quotas for client ids and addresses. These are refused with a message, since a client can choose its id,
and limits for addresses are settings here.
"""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from typing import Any

from kio.schema.errors import ErrorCode

from logmq.protocols.kafka.errors import ApiError
from logmq.protocols.kafka.messages import Fields
from logmq.security.principals import Principal

USER = "user"
ENTITY_TYPES = frozenset({USER, "client-id", "ip"})
RATES: Mapping[str, str] = {"producer_byte_rate": "produce", "consumer_byte_rate": "fetch"}
"""Our names by Kafka's."""
NAMES: Mapping[str, str] = {ours: theirs for theirs, ours in RATES.items()}


def user_of(entity: Sequence[Any]) -> Principal | None:
    """The user that an entity names; None for the default, which applies to users without a quota. Raises: ApiError."""
    if len(entity) != 1 or entity[0].entity_type != USER:
        raise ApiError(
            ErrorCode.invalid_request,
            "Quotas are for users alone here: name one entity of the type user, not client-id or ip.",
        )
    name = entity[0].entity_name
    return None if name is None else Principal(name)


def change_of(ops: Sequence[Any]) -> dict[str, int | None]:
    """The requested changes, by our names; None removes a rate. Raises: ApiError."""
    change: dict[str, int | None] = {}
    for op in ops:
        name = RATES.get(op.key)
        if name is None:
            raise ApiError(
                ErrorCode.invalid_request, f"There is no quota {op.key[:60]!r} here: use {' or '.join(RATES)}."
            )
        if name in change:
            raise ApiError(ErrorCode.invalid_request, f"{op.key} is named twice.")
        change[name] = None if op.remove else _whole(op.key, op.value)
    return change


def _whole(key: str, value: float) -> int:
    """The value as an integer. Raises: ApiError."""
    if not abs(value) < float("inf") or value != int(value):
        raise ApiError(ErrorCode.invalid_request, f"{key} is in whole bytes a second, not {value:g}.")
    return int(value)


def entity_of(principal: Principal | None) -> list[Fields]:
    """The opposite of `user_of`."""
    return [{"entity_type": USER, "entity_name": None if principal is None else principal.name}]
