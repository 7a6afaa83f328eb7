"""Checks that a request is large enough for the arrays that it claims to have, before kio decodes it.

kio allocates memory for as many items as an array's count says, so thirty bytes could claim gigabytes and crash the
process. This module walks through the request by kio's schema without decoding it, and limits how many items it has.
"""

from __future__ import annotations

import struct
from functools import cache
from typing import Any, NamedTuple

from logmq.limits import KAFKA_REQUEST_ITEMS_MAX
from logmq.protocols.kafka.framing import BadFrame, uvarint_at
from logmq.protocols.kafka.schemas import SchemaField, fields_of

_I16 = struct.Struct(">h")
_I32 = struct.Struct(">i")
_FIXED_SIZES = {
    "bool": 1, "int8": 1, "int16": 2, "uint16": 2, "int32": 4, "int64": 8, "float64": 8, "uuid": 16,
    "timedelta_i32": 4, "timedelta_i64": 8, "error_code": 2, "datetime_i64": 8, "uint8": 1, "uint32": 4, "uint64": 8,
}  # fmt: skip
_LENGTHS = {"string": _I16, "bytes": _I32, "records": _I32}


class FieldLayout(NamedTuple):
    """One field, perhaps an array: of a fixed size, with a length in front of it, or a nested message."""

    field: SchemaField
    fixed_size: int
    length: struct.Struct | None
    nested: MessageLayout | None
    size_min: int


class MessageLayout(NamedTuple):
    """The fields of a message in order, and the tagged ones by tag; `flexible` as in KIP-482."""

    flexible: bool
    steps: tuple[FieldLayout, ...]
    tagged: dict[int, FieldLayout]
    size_min: int


def check_bounds(message_type: Any, data: bytes, position: int) -> None:
    """Check that the request's fields fit into its data. Raises: BadFrame, IndexError, struct.error."""
    _walk(_plan(message_type), data, position, _Items())


class _Items:
    """Counts the items of all arrays, and the tagged fields."""

    __slots__ = ("_left",)

    def __init__(self) -> None:
        self._left = KAFKA_REQUEST_ITEMS_MAX

    def add(self, count: int) -> None:
        """Raises: BadFrame."""
        self._left -= count
        if self._left < 0:
            raise BadFrame(f"the request has more than {KAFKA_REQUEST_ITEMS_MAX} items; split it into several")


def _walk(plan: MessageLayout, data: bytes, position: int, items: _Items) -> int:
    for step in plan.steps:
        position = _walk_field(step, plan.flexible, data, position, items)
    if not plan.flexible:
        return position
    count, position = uvarint_at(data, position)
    items.add(count)
    for _ in range(count):
        tag, position = uvarint_at(data, position)
        size, position = uvarint_at(data, position)
        if position + size > len(data):
            raise BadFrame("a tagged field reaches beyond its request")
        if tag in plan.tagged:
            _walk_field(plan.tagged[tag], plan.flexible, data, position, items)
        position += size
    return position


def _walk_field(step: FieldLayout, flexible: bool, data: bytes, position: int, items: _Items) -> int:
    if not step.field.is_array:
        return _walk_one(step, flexible, data, position, items)
    count, position = _length(_I32, flexible, data, position)
    if count < 0 and not step.field.nullable:  # kio would decode it as None
        raise BadFrame(f"{step.field.name} is null")
    if count * step.size_min > len(data) - position:
        raise BadFrame(f"an array of {count} items reaches beyond its request")
    items.add(max(count, 0))
    if step.fixed_size:
        return position + max(count, 0) * step.fixed_size
    for _ in range(count):
        position = _walk_one(step, flexible, data, position, items)
    return position


def _walk_one(step: FieldLayout, flexible: bool, data: bytes, position: int, items: _Items) -> int:
    if step.nested is not None:
        if step.field.nullable and not step.field.is_array:  # a byte in front of it is negative if it is null
            position += 1
            if data[position - 1] >= 0x80:
                return position
        return _walk(step.nested, data, position, items)
    if step.length is None:
        return position + step.fixed_size
    length, position = _length(step.length, flexible, data, position)
    if length > len(data) - position:
        raise BadFrame("a field reaches beyond its request")
    return position + max(length, 0)


def _length(fixed: struct.Struct, flexible: bool, data: bytes, position: int) -> tuple[int, int]:
    if flexible:
        length, position = uvarint_at(data, position)
        return length - 1, position
    return int(fixed.unpack_from(data, position)[0]), position + fixed.size


@cache
def _plan(message_type: Any) -> MessageLayout:
    flexible = bool(message_type.__flexible__)
    fields = fields_of(message_type)
    steps = [_step(field, flexible) for field in fields if field.tag is None]
    tagged = {field.tag: _step(field, flexible) for field in fields if field.tag is not None}
    size_min = sum((1 if flexible else 4) if step.field.is_array else step.size_min for step in steps) + flexible
    return MessageLayout(flexible, tuple(steps), tagged, max(1, size_min))


def _step(field: SchemaField, flexible: bool) -> FieldLayout:
    if field.nested is not None:
        nested = _plan(field.nested)
        return FieldLayout(field, 0, None, nested, 1 if field.nullable and not field.is_array else nested.size_min)
    length = _LENGTHS.get(field.kind)
    if length is not None:
        return FieldLayout(field, 0, length, None, 1 if flexible else length.size)
    return FieldLayout(field, _FIXED_SIZES[field.kind], None, None, _FIXED_SIZES[field.kind])
