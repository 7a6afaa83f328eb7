"""The schemas of Kafka's messages, and what they say of each field.

Most come from kio. The versions that are newer than kio's latest release are derived here from older ones.
Source: the message definitions of Apache Kafka 4.4.0.
"""

import dataclasses
from functools import cache
from typing import Any, NamedTuple, get_args, get_type_hints

from kio.index import load_request_schema, load_response_schema

_OFFSET_COMMIT, _API_VERSIONS, _TXN_OFFSET_COMMIT, _DELETE_GROUPS = 8, 18, 28, 42


class SchemaField(NamedTuple):
    """A field of a message; of an array, `kind` and `nested` describe its items."""

    name: str
    kind: str
    """kio's name of the type; empty for a nested message."""
    nested: Any
    """The type of a nested message, else None."""
    is_array: bool
    nullable: bool
    tag: int | None
    default: Any
    """`dataclasses.MISSING` if there is none."""


@cache
def request_schema(key: int, version: int) -> Any:
    """The dataclass that describes a request."""
    if (key, version) == (_API_VERSIONS, 5):  # KIP-1242
        added = [_added("cluster_id", str | None, "string", None), _added("node_id", int, "int32", -1)]
        return _next_version(load_request_schema(key, 4), added)
    if (key, version) == (_TXN_OFFSET_COMMIT, 6):  # KIP-1319: topics have ids, as in OffsetCommit
        topics = get_type_hints(load_request_schema(_OFFSET_COMMIT, 10))["topics"]
        return _next_version(load_request_schema(key, 5), [("topics", topics)])
    if (key, version) == (_DELETE_GROUPS, 3):
        return _next_version(load_request_schema(key, 2), [])
    return load_request_schema(key, version)


@cache
def response_schema(key: int, version: int) -> Any:
    """The dataclass that describes a response."""
    if (key, version) == (_API_VERSIONS, 5):
        return _next_version(load_response_schema(key, 4), [])
    if (key, version) == (_TXN_OFFSET_COMMIT, 6):
        topics = get_type_hints(load_response_schema(_OFFSET_COMMIT, 10))["topics"]
        return _next_version(load_response_schema(key, 5), [("topics", topics)])
    if (key, version) == (_DELETE_GROUPS, 3):
        before = load_response_schema(key, 2)
        result, _ = get_args(get_type_hints(before)["results"])
        result = _next_version(result, [_added("error_message", str | None, "string", None)])
        return _next_version(before, [("results", tuple[result, ...])])  # type: ignore[valid-type]
    return load_response_schema(key, version)


def _next_version(schema: Any, fields: list[Any]) -> Any:
    """A subclass with these fields. Each replaces the field of its name, or is added at the end."""
    namespace = {"__version__": schema.__version__ + 1}
    return dataclasses.make_dataclass(
        schema.__name__, fields, bases=(schema,), namespace=namespace, frozen=True, slots=True, kw_only=True
    )


def _added(name: str, hint: Any, kind: str, default: Any) -> tuple[str, Any, Any]:
    return name, hint, dataclasses.field(default=default, metadata={"kafka_type": kind})


def fields_of(message_type: Any) -> list[SchemaField]:
    """The fields in the order of their bytes."""
    hints = get_type_hints(message_type)
    return [_field(field, hints[field.name]) for field in dataclasses.fields(message_type)]


def _field(field: dataclasses.Field[Any], hint: Any) -> SchemaField:
    outer = [hint, *get_args(hint)]
    options = [*outer, *(inner for option in outer for inner in get_args(option))]
    return SchemaField(
        field.name,
        field.metadata.get("kafka_type", ""),
        next(filter(dataclasses.is_dataclass, options), None),
        any(getattr(option, "__origin__", None) is tuple for option in options),
        type(None) in outer,
        field.metadata.get("tag"),
        field.default,
    )
