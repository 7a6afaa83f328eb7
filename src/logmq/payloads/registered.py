"""Loads a schema from a registry, the built-in one or another, together with those that it refers to."""

import asyncio
from collections.abc import Callable, Mapping, Sequence
from typing import NamedTuple, Protocol

from logmq.limits import SCHEMA_REFERENCES_MAX
from logmq.payloads.avro import parse_avro
from logmq.payloads.budget import UndecodablePayload
from logmq.payloads.json_schema import JsonSchema
from logmq.payloads.protobuf import parse_registered
from logmq.payloads.schemas import Schema
from logmq.wire.http.registry import Reference, SchemaAnswer

_PROTOBUF = "PROTOBUF"


class SchemaSource(Protocol):
    """A registry. With `serialized`, the text of a Protobuf schema is a file descriptor in base64."""

    async def schema(self, place: str, *, serialized: bool) -> SchemaAnswer:
        """The schema at `ids/12` or `guids/...`. Raises: UndecodablePayload."""
        ...

    async def referenced(self, reference: Reference, *, serialized: bool) -> SchemaAnswer:
        """The schema that a reference names, even if it was softly deleted. Raises: UndecodablePayload."""
        ...


class Named(NamedTuple):
    """The text of a schema, and the name by which others refer to it."""

    name: str
    text: str


def _parse_avro(main: str, referenced: Sequence[Named]) -> Schema:
    return parse_avro(main, [each.text for each in referenced])


def _parse_json_schema(main: str, _: Sequence[Named]) -> Schema:
    return JsonSchema(main)


_PARSERS: Mapping[str, Callable[[str, Sequence[Named]], Schema]] = {
    "AVRO": _parse_avro,
    "JSON": _parse_json_schema,
    _PROTOBUF: parse_registered,
}


async def load_registered(source: SchemaSource, place: str) -> Schema:
    """The schema at `ids/12` or `guids/...`. Raises: UndecodablePayload."""
    found = await source.schema(place, serialized=False)
    kind = found.schema_type or "AVRO"
    parse = _PARSERS.get(kind)
    if parse is None:
        raise UndecodablePayload(f"schema {place.partition('/')[2]} is of the unknown type {kind[:40]!r}")
    if kind == _PROTOBUF:
        found = await source.schema(place, serialized=True)
    referenced = await _referenced(source, found, serialized=kind == _PROTOBUF)
    return await asyncio.to_thread(parse, found.schema, referenced)


async def _referenced(source: SchemaSource, schema: SchemaAnswer, *, serialized: bool) -> list[Named]:
    """Fetch all schemas that this one refers to, directly or not. Each comes after its own references."""
    found: dict[Reference, Named] = {}
    seen: set[Reference] = set()

    async def add(references: Sequence[Reference]) -> None:
        for reference in references:
            if reference in seen:
                continue
            seen.add(reference)
            if len(seen) > SCHEMA_REFERENCES_MAX:
                raise UndecodablePayload(f"its schema refers to more than {SCHEMA_REFERENCES_MAX} others")
            other = await source.referenced(reference, serialized=serialized)
            await add(other.references or ())
            found[reference] = Named(reference.name, other.schema)

    await add(schema.references or ())
    return list(found.values())
