"""A large request for every Kafka API, made from its schema: its arrays have many items, and its texts are names."""

import dataclasses
import struct
from collections.abc import Mapping
from datetime import timedelta
from functools import cache
from typing import Any, get_args, get_type_hints
from uuid import UUID

from bench.kafka.requests import string
from logmq.protocols.kafka.api import Api
from logmq.protocols.kafka.encoding import encode
from logmq.protocols.kafka.schemas import request_schema

_VALUES: Mapping[str, Any] = {
    "bool": False, "float64": 1.0, "uuid": UUID(int=0), "bytes": b"", "records": b"",
    "timedelta_i32": timedelta(seconds=10), "timedelta_i64": timedelta(seconds=10),
}  # fmt: skip

_RULE = {
    "resource_type": 2, "resource_pattern_type": 3, "principal": lambda number: f"User:u{number}", "host": "*",
    "operation": 3, "permission_type": 3,
}  # fmt: skip
_TOPIC = {"num_partitions": 1, "replication_factor": 1, "assignments": (), "configs": ()}
GIVEN: Mapping[str, Mapping[str, Any]] = {
    "alter_configs": {"resource_type": 2},
    "create_acls": _RULE,
    "create_topics": _TOPIC,
    "delete_acls": {
        "resource_type_filter": 2, "pattern_type_filter": 3, "principal_filter": None, "host_filter": None,
        "operation": 1, "permission_type": 1,
    },
    "delete_topics": {"name": lambda number: f"t{number}", "topic_id": None},
    "describe_acls": {
        "resource_type_filter": 1, "resource_name_filter": None, "pattern_type_filter": 1, "principal_filter": None,
        "host_filter": None, "operation": 1, "permission_type": 1,
    },
    "describe_configs": {"resource_type": 2, "configuration_keys": None},
    "describe_log_dirs": {"topics": None},
    "describe_topic_partitions": {"response_partition_limit": 2000, "cursor": None},
    "incremental_alter_configs": {"resource_type": 2},
    "join_group": {"member_id": "", "protocol_type": "consumer"},
    "produce": {"acks": 1, "transactional_id": None},
    "metadata": {"name": lambda number: f"t{number}", "topic_id": None},
}  # fmt: skip
"""By API: values without which a request would be refused as a whole."""


def large_request(api: Api, count: int, given: Mapping[str, Any]) -> bytes:
    """A whole request in the newest version, whose outer arrays have `count` items.

    `given` has values for fields at any depth; a function gets the number of its item.
    """
    schema = request_schema(api.key, api.max_version)
    body = encode(schema, _fields(schema, count, 0, given))
    head = struct.pack(">hhi", api.key, api.max_version, 1) + string(b"bench")
    if api.max_version >= api.flexible_since:
        head += b"\0"
    return struct.pack(">i", len(head) + len(body)) + head + body


def _fields(message_type: Any, count: int, number: int, given: Mapping[str, Any]) -> dict[str, Any]:
    fields = {}
    for name, kind, nested, is_array, has_default in _shape(message_type):
        if name in given:
            fields[name] = given[name](number) if callable(given[name]) else given[name]
        elif is_array:
            numbers = range(count) if count > 1 else [number]
            fields[name] = [_value(kind, nested, each, given) for each in numbers]
        elif not has_default:
            fields[name] = _value(kind, nested, number, given)
    return fields


def _value(kind: str, nested: Any, number: int, given: Mapping[str, Any]) -> Any:
    if nested is not None:
        return _fields(nested, 1, number, given)
    return f"t{number}" if kind == "string" else _VALUES.get(kind, 0)


@cache
def _shape(message_type: Any) -> list[tuple[str, str, Any, bool, bool]]:
    """For each field: its name, its type, that of a nested message, whether it is an array or has a default."""
    hints = get_type_hints(message_type)
    shape = []
    for field in dataclasses.fields(message_type):
        options = [hints[field.name], *get_args(hints[field.name])]
        options += [inner for option in options for inner in get_args(option)]
        nested = next((option for option in options if dataclasses.is_dataclass(option)), None)
        is_array = any(getattr(option, "__origin__", None) is tuple for option in options)
        kind = field.metadata.get("kafka_type", "")
        shape.append((field.name, kind, nested, is_array, field.default is not dataclasses.MISSING))
    return shape
