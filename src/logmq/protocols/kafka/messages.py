"""Converts between bytes and messages, with kio's schemas.

A handler has the same code for all versions of its API. It reads fields that older requests lack with
`getattr(request, name, default)`, and returns the fields of the newest response version as nested dictionaries.
"""

from __future__ import annotations

import dataclasses
from functools import cache
from typing import Any, get_args, get_type_hints

from kio.index import load_request_schema, load_response_schema
from kio.serial import entity_reader

from logmq.errors import LogMQError
from logmq.protocols.kafka.encoding import Fields, encode
from logmq.protocols.kafka.request_bounds import check_bounds

__all__ = ["Fields", "MalformedRequest", "read_request", "write_response"]


class MalformedRequest(LogMQError):
    """The bytes of a request do not match the schema of its API and version."""


@cache
def _reader(key: int, version: int) -> Any:
    return entity_reader(_request_type(key, version))


@cache
def _request_type(key: int, version: int) -> Any:
    return load_request_schema(key, version)


@cache
def _response_type(key: int, version: int) -> Any:
    return load_response_schema(key, version)


def read_request(key: int, version: int, data: bytes | bytearray, position: int) -> Any:
    """Decode a request's body. Raises: MalformedRequest."""
    data = bytes(data)  # this does not copy a bytes object
    try:
        check_bounds(_request_type(key, version), data, position)
        request, _ = _reader(key, version)(data, position)
    except Exception as error:  # kio raises many kinds, which all mean the same here
        raise MalformedRequest(f"API {key} version {version}: {error}") from error
    _check_arrays(request)
    return request


def _check_arrays(message: Any) -> None:
    """Refuse null for arrays that are not nullable, which kio decodes as None. Raises: MalformedRequest."""
    message_type: Any = type(message)
    for name, nullable, nested in _arrays(message_type):
        array = getattr(message, name)
        if array is None:
            if not nullable:
                raise MalformedRequest(f"{name} is null")
        elif nested:
            for one in array:
                _check_arrays(one)


@cache
def _arrays(message_type: Any) -> tuple[tuple[str, bool, bool], ...]:
    """The arrays of a message type: name, whether it is nullable, and whether its items contain arrays."""
    hints = get_type_hints(message_type)
    found = []
    for name, hint in hints.items():
        options = [hint, *get_args(hint)]
        options += [inner for option in options for inner in get_args(option)]
        if any(getattr(option, "__origin__", None) is tuple for option in options):
            nested: Any = next((option for option in options if dataclasses.is_dataclass(option)), None)
            found.append((name, type(None) in get_args(hint), nested is not None and bool(_arrays(nested))))
    return tuple(found)


def write_response(key: int, version: int, fields: Fields) -> bytes:
    """Encode a response's body. Fields that the version does not have are left out."""
    return encode(_response_type(key, version), fields)
