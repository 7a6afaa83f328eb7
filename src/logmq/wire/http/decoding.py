"""Decodes the responses of the HTTP API, also those of a newer broker.

The types describe what this version sends. A newer broker may add fields, which are ignored, and values of
enumerations, which are kept as strings.
"""

from enum import Enum
from functools import cache
from types import NoneType
from typing import Annotated, Any, Literal, Union, get_args, get_origin

import msgspec
from msgspec import Raw, Struct, UnsetType

_fields_of = cache(msgspec.structs.fields)


def decode_answer[A](data: bytes | Raw, kind: type[A]) -> A:
    """Decode a response, or a part of one. Raises: msgspec.DecodeError: no broker would send this."""
    try:
        return msgspec.json.decode(data, type=kind)
    except msgspec.ValidationError:
        adapted: A | None = _adapted(data, _essence(kind))
        if adapted is None:
            raise
        return adapted


def _adapted(data: bytes | Raw, kind: Any) -> Any:
    """Decode JSON that does not quite have its type, one level at a time. Returns None if it is something else."""
    if _is_choice(kind):
        return msgspec.json.decode(data, type=str)
    if get_origin(kind) is list:
        return [decode_answer(item, get_args(kind)[0]) for item in msgspec.json.decode(data, type=list[Raw])]
    if _is_struct(kind):
        return _struct(kind, msgspec.json.decode(data, type=dict[str, Raw]))
    return None


def _struct(kind: Any, given: dict[str, Raw]) -> Any:
    """Decode an object field by field. Returns None if it lacks a required field."""
    values = {}
    for field in _fields_of(kind):
        if field.encode_name in given:
            values[field.name] = decode_answer(given[field.encode_name], field.type)
        elif field.required:
            return None
    return kind(**values)


def _essence(kind: Any) -> Any:
    """A type without its annotations. Of a union, the last alternative other than None and UNSET."""
    if get_origin(kind) is Annotated:
        return _essence(get_args(kind)[0])
    if get_origin(kind) is Union:
        return _essence([one for one in get_args(kind) if one not in {NoneType, UnsetType}][-1])
    return kind


def _is_struct(kind: Any) -> bool:
    return isinstance(kind, type) and issubclass(kind, Struct)


def _is_choice(kind: Any) -> bool:
    return get_origin(kind) is Literal or (isinstance(kind, type) and issubclass(kind, Enum))
