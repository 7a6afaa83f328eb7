"""Converts between bytes and messages, with kio's schemas.

A handler has the same code for all versions of its API. It reads fields that older requests lack with
`getattr(request, name, default)`, and returns the fields of the newest response version as nested dictionaries.
"""

from functools import cache
from typing import Any

from kio.serial import entity_reader

from logmq.errors import LogMQError
from logmq.protocols.kafka.encoding import Fields, encode
from logmq.protocols.kafka.request_bounds import check_bounds
from logmq.protocols.kafka.schemas import request_schema, response_schema

__all__ = ["Fields", "MalformedKafkaRequest", "load_schemas", "read_request", "write_response"]


class MalformedKafkaRequest(LogMQError):
    """The bytes of a request do not match the schema of its API and version."""


@cache
def _reader(key: int, version: int) -> Any:
    return entity_reader(request_schema(key, version))


def load_schemas(key: int, version: int) -> None:
    """Import now what the first request of this kind would, which takes some 10 ms."""
    _reader(key, version)
    response_schema(key, version)


def read_request(key: int, version: int, data: bytes | bytearray, position: int) -> Any:
    """Decode a request's body. Raises: MalformedKafkaRequest."""
    data = bytes(data)  # this does not copy a bytes object
    try:
        check_bounds(request_schema(key, version), data, position)
        request, _ = _reader(key, version)(data, position)
    except Exception as error:  # kio raises many kinds, which all mean the same here
        raise MalformedKafkaRequest(f"API {key} version {version}: {error}") from error
    return request


def write_response(key: int, version: int, fields: Fields) -> bytes:
    """Encode a response's body. Fields that the version does not have are left out."""
    return encode(response_schema(key, version), fields)
