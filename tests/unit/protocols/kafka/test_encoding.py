"""Responses have the bytes that kio would write, for every API and version."""

import dataclasses
import io
from datetime import UTC, datetime, timedelta
from random import Random
from typing import Any, get_args, get_type_hints
from uuid import UUID

import pytest
from kio.schema.errors import ErrorCode
from kio.serial import entity_writer
from tests.unit.protocols.kafka.admin_session import ALL_VERSIONS

from logmq.protocols.kafka.encoding import Shared, is_small
from logmq.protocols.kafka.messages import write_response
from logmq.protocols.kafka.schemas import response_schema

_SEED = 7


def some_value(kind: str, random: Random) -> Any:
    """A value of one of kio's types; long texts need a length of two bytes."""
    match kind:
        case "string":
            return random.choice(["", "orders", "é" * 100])
        case "bytes" | "records":
            return random.randbytes(random.choice([0, 3, 200]))
        case "bool":
            return random.random() < 0.5
        case "error_code":
            return random.choice(list(ErrorCode))
        case "uuid":
            return UUID(int=random.getrandbits(128))
        case "float64":
            return random.random()
        case "timedelta_i32" | "timedelta_i64":
            return timedelta(milliseconds=random.randrange(100_000))
        case "datetime_i64":
            return datetime.fromtimestamp(random.randrange(2_000_000_000), UTC)
    return random.randrange(100) if kind.startswith("u") else random.randrange(-100, 100)


def some_message(message_type: Any, random: Random) -> tuple[dict[str, Any], Any]:
    """The fields of a message, and the message that kio would have for them."""
    hints = get_type_hints(message_type)
    fields: dict[str, Any] = {}
    values: dict[str, Any] = {}
    for field in dataclasses.fields(message_type):
        if field.default is not dataclasses.MISSING and random.random() < 0.3:
            continue
        options = [hints[field.name], *get_args(hints[field.name])]
        options += [inner for option in options for inner in get_args(option)]
        nested = next((one for one in options if dataclasses.is_dataclass(one)), None)
        is_array = any(getattr(one, "__origin__", None) is tuple for one in options)
        if type(None) in get_args(hints[field.name]) and random.random() < 0.3:
            fields[field.name] = values[field.name] = None
            continue
        count = random.randrange(4) if is_array else 1
        made = [
            (value, value) if nested is None else some_message(nested, random)
            for value in [None if nested else some_value(field.metadata["kafka_type"], random) for _ in range(count)]
        ]
        fields[field.name] = [one for one, _ in made] if is_array else made[0][0]
        values[field.name] = tuple(one for _, one in made) if is_array else made[0][1]
    return fields, message_type(**values)


@pytest.mark.parametrize("api", ALL_VERSIONS)
def test_the_bytes_are_kios(api: str) -> None:
    """Whatever the fields are, with and without those that have defaults."""
    random = Random(_SEED)
    for key, version in ALL_VERSIONS[api]:
        response_type = response_schema(key, version)
        for _ in range(5):
            fields, message = some_message(response_type, random)
            expected = io.BytesIO()
            entity_writer(response_type)(expected, message)
            written = write_response(key, version, {**fields, "unknown to this version": 1})
            assert written == expected.getvalue(), version


def test_shared_messages_are_encoded_once_for_each_version() -> None:
    """The bytes are the same as without sharing."""
    setting = {"name": "retention.ms", "value": "1", "read_only": False, "config_source": 5, "is_sensitive": False}
    shared = Shared({**setting, "synonyms": (), "config_type": 5, "documentation": None})
    for version in (1, 4, 1):
        results = [{"error_code": 0, "error_message": None, "resource_type": 2, "resource_name": "t"}]
        plain, packed = (
            write_response(
                32, version, {"throttle_time": timedelta(0), "results": [{**results[0], "configs": configs}]}
            )
            for configs in ([dict(shared)] * 3, [shared] * 3)
        )
        assert packed == plain
    assert len(shared.encoded) == 2


def test_what_is_large() -> None:
    """Hundreds of nested messages, at whatever depth."""
    item = {"name": "t", "partitions": [{"index": 0}] * 100}
    assert is_small({"error": 0, "topics": [item]})
    assert not is_small({"error": 0, "topics": [item] * 4})
    assert not is_small({"names": ["t"] * 1000})
