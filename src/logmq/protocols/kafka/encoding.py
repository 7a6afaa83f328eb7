"""Encodes responses by kio's schemas, straight from dictionaries, in a fraction of the time that kio itself takes.

Source of the format: KIP-482.
"""

import dataclasses
import struct
from collections.abc import Callable, Mapping, Sequence
from datetime import datetime, timedelta
from functools import cache
from typing import Any
from uuid import UUID

from logmq.protocols.kafka.schemas import SchemaField, fields_of
from logmq.wire.kafka_writer import array_of, bytes_of, string_of, uvarint

type Fields = Mapping[str, Any]


class Shared(dict[str, Any]):
    """A nested message that thousands of responses contain, or one thousands of times: it is encoded once. Never
    changed."""

    __slots__ = ("encoded",)

    def __init__(self, fields: Fields) -> None:
        super().__init__(fields)
        self.encoded: dict[Any, bytes] = {}
        """By type, since versions differ."""


type Encode = Callable[[Any], bytes]

_I8, _I16, _I32, _I64 = (struct.Struct(f">{letter}").pack for letter in "bhiq")
_SMALL_COUNT = 300
_NO_ID = bytes(16)
_NULL = b"\xff"
_NOT_NULL = b"\x01"
_NOT_THROTTLED = timedelta(0)
"""Quotas apply only to Produce and Fetch, whose responses are packed by hand."""


def encode(message_type: Any, fields: Fields) -> bytes:
    """Encode a message. Fields that its type does not have are left out; those with a default, and the throttle
    time, may be missing."""
    return _message(message_type)(fields)


def is_small(fields: Fields) -> bool:
    """Whether a message has few enough nested ones to be encoded at once, in a millisecond or two."""
    return _budget_after(fields, _SMALL_COUNT) > 0


def has_nested(values: Sequence[Any]) -> bool:
    """Whether an array that is not empty has messages to look into. Shared ones have no errors and cost nothing."""
    return isinstance(values[0], Mapping) and type(values[0]) is not Shared


def _budget_after(fields: Fields, budget: int) -> int:
    """What is left of `budget` for nested messages. Stops when there is none."""
    for value in fields.values():
        if isinstance(value, Mapping):
            budget = _budget_after(value, budget - 1)
        elif isinstance(value, list | tuple) and value and type(value[0]) is not Shared:
            budget -= len(value)
            for nested in value if has_nested(value) else ():
                if budget <= 0:
                    return 0
                budget = _budget_after(nested, budget)
    return budget


@cache
def _message(message_type: Any) -> Encode:
    plain: list[tuple[str, Encode, bytes | None]] = []
    tagged: list[tuple[int, str, Encode, bytes | None]] = []
    for field in fields_of(message_type):
        encode_field = _field(field, message_type.__flexible__)
        default = _default(field, encode_field)
        if field.tag is None:
            plain.append((field.name, encode_field, default))
        else:
            tagged.append((field.tag, field.name, encode_field, default))

    def encode_message(fields: Fields) -> bytes:
        if type(fields) is Shared:
            known = fields.encoded.get(message_type)
            if known is None:
                known = fields.encoded[message_type] = encode_fields(fields)
            return known
        return encode_fields(fields)

    def encode_fields(fields: Fields) -> bytes:
        parts = [
            default if default is not None and name not in fields else encode_field(fields[name])
            for name, encode_field, default in plain
        ]
        if message_type.__flexible__:
            parts.append(_tags(tagged, fields) if tagged else b"\0")
        return b"".join(parts)

    return encode_message


def _default(field: SchemaField, encode_field: Encode) -> bytes | None:
    """The bytes of a field's default value; None if it has none."""
    default = _NOT_THROTTLED if field.name == "throttle_time" else field.default
    if default is dataclasses.MISSING:
        return None
    return encode_field(dataclasses.asdict(default) if dataclasses.is_dataclass(default) else default)  # type: ignore[arg-type]


def _tags(tagged: Sequence[tuple[int, str, Encode, bytes | None]], fields: Fields) -> bytes:
    """The tagged fields that differ from their defaults."""
    found = []
    for tag, name, encode_field, default in tagged:
        if name in fields and (data := encode_field(fields[name])) != default:
            found.append(uvarint(tag) + uvarint(len(data)) + data)
    return uvarint(len(found)) + b"".join(found)


def _field(field: SchemaField, flexible: bool) -> Encode:
    one = _item(field, flexible)
    if field.is_array:
        return lambda values: array_of(one, values, flexible)
    if field.nested and field.nullable and field.tag is None:
        return lambda value: _NULL if value is None else _NOT_NULL + one(value)
    return one


def _item(field: SchemaField, flexible: bool) -> Encode:
    """The encoder of a field's value, or of each item if it is an array."""
    if field.nested:
        return _message(field.nested)
    if field.kind in _VALUES:
        return _VALUES[field.kind]
    write = string_of if field.kind == "string" else bytes_of
    return lambda value: write(value, flexible)


def _boolean(value: bool) -> bytes:
    return b"\1" if value else b"\0"


def _duration(value: timedelta) -> int:
    """Whole milliseconds."""
    return round(value.total_seconds() * 1000)


def _duration_i32(value: timedelta) -> bytes:
    return _I32(_duration(value))


def _duration_i64(value: timedelta) -> bytes:
    return _I64(_duration(value))


def _time(value: datetime | None) -> bytes:
    return _I64(-1 if value is None else round(value.timestamp() * 1000))


def _id(value: UUID | None) -> bytes:
    return _NO_ID if value is None else value.bytes


_VALUES: Mapping[str, Encode] = {
    "bool": _boolean,
    "int8": _I8,
    "int16": _I16,
    "int32": _I32,
    "int64": _I64,
    "uint16": struct.Struct(">H").pack,
    "float64": struct.Struct(">d").pack,
    "error_code": _I16,
    "timedelta_i32": _duration_i32,
    "timedelta_i64": _duration_i64,
    "datetime_i64": _time,
    "uuid": _id,
}
"""By kio's name of the type."""
